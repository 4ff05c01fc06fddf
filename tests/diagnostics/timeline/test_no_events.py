"""Test that a period without listed events does not deny those that were left out."""

import pytest

from tests.support.backup_nights import LAST_NIGHT, PVE1_MACHINES
from tests.support.events import ROOT, add_task_at
from tests.support.periods import list_section
from tests.support.tasks import DAY, HOUR, add_backup_task

NIGHTLY_BACKUPS = [add_backup_task(LAST_NIGHT - n * DAY, *PVE1_MACHINES) for n in range(1, 29)]
NOT_SHOWN = (
    "Consoles, shells and Proxmox's successful daily update of the package lists are not shown."
)
TWO_DESTROYED_MACHINES = (
    add_task_at(-10 * HOUR, "qmcreate", 500, node="pve2"),
    add_task_at(-9 * HOUR, "qmdestroy", 500, node="pve2"),
    add_task_at(-3 * HOUR, "qmcreate", 500),
    add_task_at(-2 * HOUR, "qmdestroy", 500),
)


def list_activity(ask, overrides, **arguments):
    return list_section(ask(*overrides, tool="list_machines", **arguments), "Activity")


def test_backups_that_are_left_out_are_not_denied(ask):
    first, second = list_activity(ask, NIGHTLY_BACKUPS, name="100", since="29d", until="6h")
    assert "No events are on record for this period, apart from any successful backups." in first
    assert second == "Not every successful backup job is listed."


def test_nor_are_they_denied_for_a_reused_id(ask):
    reuse = add_task_at(-28 * DAY, "qmdestroy", 100), add_task_at(-27 * DAY, "qmclone", 900)
    lines = list_activity(ask, [*NIGHTLY_BACKUPS, *reuse], name="100", since="29d", until="6h")
    assert "has no events on record in this period, apart from any successful backups." in lines[0]


def test_a_period_without_backups_has_the_plain_sentence(ask):
    (line,) = list_activity(ask, NIGHTLY_BACKUPS, name="100", since="9h", until="6h")
    assert line.startswith("No events are on record for this period. ")


def test_a_free_id_points_to_the_events_of_an_earlier_machine(ask):
    period = {"since": "12h", "until": "6h"}
    (line,) = list_activity(ask, TWO_DESTROYED_MACHINES, name="500", **period)
    assert line == (
        f"The last machine with ID 500 has no events on record in this period. {NOT_SHOWN} For the "
        "events of an earlier machine with that ID, call list_machines with node pve2 and the same "
        "period."
    )
    events = list_activity(ask, TWO_DESTROYED_MACHINES, node="pve2", **period)
    assert "destroyed VM 500" in " ".join(events)


def test_a_free_id_has_no_pointer_between_its_machines(ask):
    (line,) = list_activity(ask, TWO_DESTROYED_MACHINES, name="500", since="8h", until="6h")
    assert line.startswith("No events are on record for this period. ")


def test_the_last_machine_of_a_free_id_is_not_called_an_earlier_one(ask):
    unlisted_start = add_task_at(-7 * HOUR, "qmstart", 500, status="VM 500 already running")
    tasks = unlisted_start, add_task_at(-2 * HOUR, "qmdestroy", 500)
    (line,) = list_activity(ask, tasks, name="500", since="12h", until="6h")
    assert line.startswith("No events are on record for this period. ")


@pytest.mark.parametrize(
    ("task", "arguments"),
    [
        (add_task_at(-7 * HOUR, "aptupdate", user=ROOT), {}),
        (add_task_at(-7 * HOUR, "vncshell"), {"tool": "list_machines", "node": "pve1"}),
        (add_task_at(-7 * HOUR, "vncproxy", 100), {"tool": "list_machines", "name": "100"}),
    ],
    ids=["package lists", "shell", "console"],
)
def test_tasks_that_are_never_shown_are_not_denied(ask, task, arguments):
    answer = ask(task, since="9h", until="6h", **arguments)
    (line,) = list_section(answer, "Activity")
    assert line.startswith(f"No events are on record for this period. {NOT_SHOWN} ")
    assert line in answer.data.get("done", answer.data["notes"])


@pytest.mark.parametrize(
    "task",
    [
        add_task_at(-7 * HOUR, "qmreset", 100),
        add_task_at(-7 * HOUR, "aptupdate", user=ROOT, status="received interrupt"),
    ],
    ids=["reset", "failed update"],
)
def test_a_period_with_an_event_has_only_that_line(ask, task):
    answer = ask(task, add_task_at(-8 * HOUR, "vncproxy", 100), since="9h", until="6h")
    assert list_section(answer, "Activity") == [event["text"] for event in answer.data["timeline"]]
    assert len(answer.data["timeline"]) == 1
