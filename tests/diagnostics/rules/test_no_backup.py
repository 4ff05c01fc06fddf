"""Test what is said about machines that have no backup, with and without a backup job."""

import pytest

from tests.support.events import add_task_at
from tests.support.overrides import set_response, set_row
from tests.support.periods import list_section
from tests.support.tasks import DAY

NO_JOB = "NOTICE: Proxmox has no enabled backup job. Backups by other software cannot be seen here."
NO_BACKUPS = (
    set_response("/nodes/pve1/tasks?source=all", []),
    set_response("/cluster/tasks", []),
    add_task_at(-DAY, "qmstart", 100),
)


@pytest.mark.parametrize("call", [{}, {"tool": "list_machines", "name": "100"}], ids=str)
@pytest.mark.parametrize(
    "jobs",
    [set_response("/cluster/backup", []), set_row("/cluster/backup", "enabled", 1, enabled=0)],
    ids=["none", "disabled"],
)
def test_without_an_enabled_job_one_notice_replaces_the_names(ask, jobs, call):
    answer = ask(*NO_BACKUPS, jobs, **call)
    assert list_section(answer, "Problems").count(NO_JOB) == 1
    assert "not in any" not in answer.text
    assert "No backup of" not in answer.text


@pytest.mark.parametrize(
    "jobs",
    [
        set_row("/cluster/backup", "enabled", 1, exclude="100"),
        set_response("/cluster/backup", None, 500),
    ],
    ids=["for other machines", "unknown"],
)
def test_a_machine_without_a_backup_is_named_if_there_may_be_a_job(ask, jobs):
    text = ask(*NO_BACKUPS, jobs, tool="list_machines", name="100").text
    assert NO_JOB not in text
    assert "No backup of VM 100 (web) is on record" in text
