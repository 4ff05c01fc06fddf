"""Test two backup jobs for different guests that are due together, and share a storage."""

import pytest

from tests.support.backup_nights import (
    LAST_NIGHT,
    PREVIOUS_NIGHT,
    add_failed_backup,
    backup_scenario,
)
from tests.support.tasks import HOUR, add_backup_job, add_backup_task
from tests.support.transcripts import run_scenario

VMS = "100 101 102 --storage nas"
CONTAINERS = "200 201 202 --storage nas"
HOOK_ERROR = "command '/usr/local/bin/hook {}' failed: exit code 1"
FAILURES = {
    "after it logged its command": add_failed_backup(
        LAST_NIGHT,
        HOOK_ERROR.format("job-start"),
        f"INFO: starting new backup job: vzdump {VMS} --quiet 1",
        f"TASK ERROR: {HOOK_ERROR.format('job-start')}",
    ),
    "before that": add_failed_backup(LAST_NIGHT, HOOK_ERROR.format("job-init")),
}


@pytest.mark.parametrize("failure", FAILURES)
def test_a_running_job_does_not_hide_the_failure_of_the_other(monkeypatch, failure):
    running = {"status": "RUNNING", "endtime": None, "end": ("INFO: status = running",)}
    scenario = backup_scenario(
        "",
        LAST_NIGHT + HOUR // 2,
        add_backup_job(LAST_NIGHT, id="vms", vmid="100,101,102"),
        add_backup_job(LAST_NIGHT, id="containers", vmid="200,201,202"),
        add_backup_task(PREVIOUS_NIGHT, 100, 101, 102, options=VMS),
        add_backup_task(PREVIOUS_NIGHT + 1, 200, 201, 202, options=CONTAINERS, waited=180),
        FAILURES[failure],
        add_backup_task(LAST_NIGHT + 1, options=CONTAINERS, **running),
    )
    answer, _ = run_scenario(scenario, monkeypatch)
    (warning,) = (line for line in answer.data["attention"] if line.startswith("WARNING"))
    assert 'Backup of VM 100 (db), VM 101 (files), VM 102 (lab) to storage "nas" failed' in warning
    assert "3 of 6 machines in the backup jobs were backed up" in answer.text
