"""Test what is said about machines that have no backup, with and without a backup job."""

import pytest

from tests.support.backup_nights import LAST_NIGHT, PVE1_MACHINES, call_this_morning
from tests.support.events import add_task_at
from tests.support.overrides import set_response, set_row
from tests.support.periods import list_section
from tests.support.tasks import DAY, add_backup_job, add_backup_task

NO_JOB = "NOTICE: Proxmox has no enabled backup job"
OTHER_SOFTWARE = "Backups by other software cannot be seen here."
DISABLED_JOB = set_row("/cluster/backup", "enabled", 1, enabled=0)
NO_BACKUPS = (
    set_response("/nodes/pve1/tasks?source=all", []),
    set_response("/cluster/tasks", []),
    add_task_at(-DAY, "qmstart", 100),
)


@pytest.mark.parametrize("call", [{}, {"tool": "list_machines", "name": "100"}], ids=str)
@pytest.mark.parametrize(
    ("jobs", "remark"),
    [(set_response("/cluster/backup", []), ""), (DISABLED_JOB, ": backup-nightly is disabled")],
    ids=["none", "disabled"],
)
def test_without_an_enabled_job_one_notice_replaces_the_names(ask, jobs, remark, call):
    answer = ask(*NO_BACKUPS, jobs, **call)
    notices = [line for line in list_section(answer, "Problems") if "ackup job" in line]
    assert notices == [f"{NO_JOB}{remark}. {OTHER_SOFTWARE}"]
    assert "not in any" not in answer.text
    assert "No backup of" not in answer.text


OLD_BACKUPS = (
    add_backup_task(LAST_NIGHT - 17 * DAY, *PVE1_MACHINES),
    add_backup_job(LAST_NIGHT, all=1, enabled=0),
)


@pytest.mark.parametrize(
    ("others", "call", "dates"),
    [
        ([], {}, "on 2026-11-30 (17 days ago), and 1 of 7 machines has none on record"),
        (
            [add_backup_task(LAST_NIGHT - 3 * DAY, 300, node="pve2", by="user", id="300")],
            {},
            "between 2026-11-30 and 2026-12-14 (17 days to 3 days ago)",
        ),
        (
            [set_response("/nodes/pve2/tasks?source=all", status=500)],
            {},
            "on 2026-11-30 (17 days ago), and 1 of 7 machines has none in the logs that were read",
        ),
        ([add_backup_task(LAST_NIGHT, *PVE1_MACHINES)], {}, ""),
        ([], {"tool": "list_machines", "name": "100"}, ""),
    ],
    ids=["one date", "a manual backup", "unread tasks", "dated under Backups", "a lookup"],
)
def test_the_overviews_notice_dates_old_backups(monkeypatch, others, call, dates):
    answer = call_this_morning(monkeypatch, *OLD_BACKUPS, *others, **call)
    sentence = dates and f"The last known backups were made {dates}. "
    notice = f"{NO_JOB}: backup-nightly is disabled. {sentence}{OTHER_SOFTWARE}"
    assert notice in list_section(answer, "Problems")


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
