"""Test a cluster on which CI clones and destroys machines all day, under a few IDs."""

import pytest

from tests.support.events import add_task_at, forget_tasks_before
from tests.support.tasks import DAY, HOUR

ERROR = "can't lock file '/var/lock/qemu-server/lock-900.conf' - got timeout"


def add_clones(outcomes, start=-10 * HOUR):
    """In `outcomes`, "x" is a clone that failed, and "." one that worked."""
    return [
        add_task_at(start + 60 * n, "qmclone", 900, status=ERROR if outcome == "x" else "OK")
        for n, outcome in enumerate(outcomes)
    ]


@pytest.mark.parametrize("outcomes", ["xx." * 5, ".xx" * 5])
def test_clones_that_keep_failing_are_one_warning_with_their_number(ask, outcomes):
    (problem,) = ask(*add_clones(outcomes)).data["attention"]
    assert problem.startswith("WARNING: Clone of VM 900")
    assert "failed 10 times in the last 24 hours" in problem
    assert f'{ERROR}". The last clone that worked ended at 08:1' in problem


def test_the_number_is_a_minimum_if_the_tasks_cover_less_than_a_day(ask):
    assert (
        "at least 10 times in" in ask(*add_clones("xx." * 5), forget_tasks_before(-DAY // 2)).text
    )


@pytest.mark.parametrize(
    "clones",
    [add_clones("." + "x" * 20 + "."), add_clones("x." * 9), add_clones("xx." * 5, -2 * DAY)],
    ids=["repaired", "a few", "over"],
)
def test_other_failed_clones_stay_quiet(ask, clones):
    assert not ask(*clones).data["attention"]


@pytest.mark.parametrize(
    ("state", "ending"),
    [
        (add_clones("x." + "x" * 37), "has failed 37 times in a row."),
        (add_clones("x" * 36, -3 * DAY) + add_clones("x"), "has failed 37 times in a row."),
        ([*add_clones("x" * 37), forget_tasks_before(-9 * DAY)], "at least 37 times in a row."),
        ([*add_clones("xxx"), add_task_at(0, "qmclone", 900, status=None)], "3 times in a row."),
        (add_clones("x.x"), f'{ERROR}".'),
    ],
)
def test_clones_that_fail_in_a_row_are_counted(ask, state, ending):
    (problem,) = ask(*state).data["attention"]
    assert problem.endswith(ending)


def test_started_and_destroyed_machines_are_counted_alike(ask):
    tasks = [
        add_task_at(-5 * HOUR + 60 * n + delay, task_type, 500 + n % 14)
        for n in range(42)
        for delay, task_type in ((0, "qmstart"), (30, "qmdestroy"))
    ]
    text = ask(*tasks).text
    assert "started 42 machines" in text
    assert "destroyed 42 machines" in text


def clone_to(vm_id, at):
    return add_task_at(at, "qmclone", 900, log=[f"creating a clone of VM 900 with ID {vm_id}"])


REUSED_ID = add_task_at(-9 * HOUR, "qmdestroy", 100), clone_to(100, -HOUR)
LOOKUP = {"tool": "list_machines", "name": "100", "since": "12h", "until": "6h"}


@pytest.mark.parametrize(
    ("other_clone", "state"),
    [
        (clone_to(501, -8 * HOUR), "did not exist yet"),
        (add_task_at(-8 * HOUR, "qmclone", 900), "has no events on record"),
    ],
)
def test_a_period_points_to_the_events_of_an_earlier_machine(ask, other_clone, state):
    text = ask(*REUSED_ID, other_clone, **LOOKUP).text
    assert f"VM 100 (web) {state} in this period" in text
    assert "earlier machine with that ID, call list_machines with node pve1" in text
    assert "No events" not in text


def test_the_list_of_the_node_has_those_events(ask):
    answer = ask(*REUSED_ID, tool="list_machines", node="pve1", since="12h", until="6h")
    assert "destroyed VM 100" in answer.text


def test_a_period_without_any_event_of_the_id_says_so(ask):
    assert "No events are on record" in ask(*REUSED_ID, **LOOKUP | {"since": "8h"}).text
