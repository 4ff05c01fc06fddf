"""Test the time of a machine's last backup."""

import pytest

from tests.support.backup_nights import LAST_NIGHT, PVE1_MACHINES, THIS_MORNING
from tests.support.events import add_task_at
from tests.support.faults import add_finished_task
from tests.support.overrides import set_resource, set_response
from tests.support.periods import list_section
from tests.support.scenarios import NOW
from tests.support.tasks import DAY, HOUR, add_backup_job, add_backup_task


@pytest.mark.parametrize("has_stop_task", [False, True])
def test_a_stopped_ha_machine_has_the_same_last_good_backup_as_in_the_overview(
    ask_in_the_morning, has_stop_task
):
    """HA has moved it from pve2 without a task, and its second job has failed for ten nights."""
    offsite = {"options": "--all 1 --storage offsite"}
    overrides = [
        set_resource("qemu/100", status="stopped", hastate="stopped"),
        set_response("/nodes/pve1/qemu", []),
        add_backup_job(LAST_NIGHT + HOUR, id="offsite", storage="offsite", schedule="22:00", all=1),
        add_backup_task(LAST_NIGHT + HOUR - 10 * DAY, 100, 300, node="pve2", **offsite),
        *([add_finished_task("hastop", 100, 20 * 24 * 60)] if has_stop_task else []),
    ]
    for night in range(LAST_NIGHT - 9 * DAY, THIS_MORNING, DAY):
        for node, vm_id in (("pve1", 100), ("pve2", 300)):
            error = {f"_{vm_id}": "No space left on device"}
            overrides.append(add_backup_task(night, vm_id, node=node))
            overrides.append(add_backup_task(night + HOUR, vm_id, node=node, **offsite, **error))
    for call in ({"tool": "list_infrastructure"}, {"name": "db"}):
        (line,) = list_section(ask_in_the_morning(*overrides, **call), "Problems")
        assert 'Last known good backup to storage "offsite": 2026-12-07' in line


def test_a_template_has_its_last_backup(ask_in_the_morning):
    template = set_resource("qemu/102", template=1, status="stopped")
    run = add_backup_task(LAST_NIGHT, *PVE1_MACHINES)
    (machine,) = ask_in_the_morning(template, run, name="lab").data["machines"]
    assert machine["template"]
    assert machine["last_backup"] == LAST_NIGHT + 180


@pytest.mark.parametrize("filters", [{"name": "301"}, {"node": "pve2"}])
def test_a_stopped_ha_machine_has_its_last_backup(ask, filters):
    other_jobs = [add_backup_task(NOW - HOUR + n, 100) for n in range(3)]
    stop = add_task_at(-2 * DAY, "hastop", 301, node="pve2")
    managed = set_resource("qemu/301", hastate="stopped")
    answer = ask(*other_jobs, stop, managed, tool="list_machines", **filters)
    (machine,) = (row for row in answer.data["machines"] if row["vm_id"] == 301)
    assert machine["last_backup"] == NOW - 2 * HOUR + 120
    assert "under the ID" not in answer.text


def test_an_old_backup_belongs_to_the_machine_if_no_task_is_missing(ask):
    later = [add_backup_task(NOW - hours * HOUR, 103) for hours in range(2, 40)]
    text = ask(
        add_backup_task(NOW - 2 * DAY, 100, id="100"), *later, tool="list_machines", name="web"
    ).text
    assert "A backup of VM 100 (web) was made" in text


def add_backups_due_together(later_storage, **later_changes):
    """Two tasks start in the same second. One waits for the lock for half an hour."""
    (earlier_storage,) = {"local", "pbs"} - {later_storage}
    return [
        add_backup_task(
            NOW - HOUR,
            100,
            options=f"--all 1 --storage {storage}",
            upid=f"UPID:pve1:{storage}:vzdump::root@pam:",
            **changes,
        )
        for storage, changes in (
            (earlier_storage, {}),
            (later_storage, {"waited": 1800} | later_changes),
        )
    ]


@pytest.mark.parametrize("storage", ["local", "pbs"])
def test_the_last_of_two_backups_that_were_due_together_is_the_one_that_waited(ask, storage):
    answer = ask(*add_backups_due_together(storage), tool="list_machines", name="100")
    (machine,) = answer.data["machines"]
    assert machine["last_backup"] == NOW - HOUR + 1860
    assert machine["last_backup_storage"] == storage


STILL_RUNNING = {
    "status": None,
    "endtime": None,
    "end": ("INFO: Starting Backup of VM 101 (qemu)",),
}


@pytest.mark.parametrize("task", [{}, STILL_RUNNING])
def test_the_failure_of_the_backup_that_waited_is_the_latest_result(ask, task):
    backups = add_backups_due_together("pbs", _100="got timeout", **task)
    (machine,) = ask(*backups, tool="list_machines", name="100").data["machines"]
    assert machine["last_backup_storage"] == "local"
    assert machine["backup_error"] == "got timeout"
