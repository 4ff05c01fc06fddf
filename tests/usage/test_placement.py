"""Test how the task history is used to determine which node hosted a machine in the past."""

import pytest

from src.models import Machine
from src.tasks.history import NodeTaskIndex, TaskHistory
from src.tasks.task import Task
from src.usage.placement import list_placements

NODES = ("a", "b", "c")
NOW = 1000
SAMPLE_TIMES = (50, 150, 250, 350)


def build_task(task_type, node, start, end=None, status="OK"):
    upid = f"UPID:{node}:{start}:{task_type}"
    return Task(upid, task_type, status, start, end or start + 1, node, "100", "root@pam")


def locate_machine_at_sample_times(tasks, node, known_since=None, **fields):
    """Return a string that shows which node hosted the machine at each of SAMPLE_TIMES.

    Each character is a one-letter node name, or "?" for an unknown node. `known_since` maps each
    node to the start of its task history. Omit a node to make its history unavailable.
    """
    indexes = {
        name: NodeTaskIndex({"100": [t for t in tasks if t.node == name]}, since)
        for name, since in (known_since or dict.fromkeys(NODES, 0)).items()
    }
    other_machine = build_task("qmstart", "a", 900)._replace(id="999")
    machine = Machine(vm_id=100, node=node, type="qemu", status="running", **fields)
    placements = list_placements(machine, TaskHistory([other_machine], indexes), NODES, NOW)
    return "".join(
        next((s.node for s in placements if s.span.overlap(t, t + 1)), "?") for t in SAMPLE_TIMES
    )


LIVE_MIGRATION = [build_task("qmigrate", "a", 100, 200), build_task("qmstart", "b", 101)]
CASES = {
    "no tasks": ([], "b", "bbbb"),
    "a live migration counts from its end": (LIVE_MIGRATION, "b", "aabb"),
    "there and back": (
        [*LIVE_MIGRATION, build_task("qmigrate", "b", 300, 310), build_task("qmstart", "a", 301)],
        "a",
        "aaba",
    ),
    "a failed migration": (
        [build_task("qmigrate", "a", 100, 200, "aborted"), build_task("qmstart", "b", 101)],
        "a",
        "aaaa",
    ),
    "a recovery": ([build_task("qmstart", "a", 10), build_task("qmstart", "b", 200)], "b", "aabb"),
    "a migration, then a recovery": (
        [*LIVE_MIGRATION, build_task("qmstart", "c", 300)],
        "c",
        "aabc",
    ),
    "a request to HA on another node": ([build_task("hastart", "a", 100)], "b", "bbbb"),
    "a move without any task": ([build_task("qmstart", "a", 100)], "b", "a???"),
}


@pytest.mark.parametrize(("tasks", "node", "expected"), CASES.values(), ids=CASES)
def test_the_task_history_shows_where_a_machine_was(tasks, node, expected):
    assert locate_machine_at_sample_times(tasks, node) == expected


def test_the_node_of_an_ha_machine_is_unknown_before_its_first_known_start():
    tasks = [build_task("qmstart", "b", 200)]
    assert locate_machine_at_sample_times(tasks, "b") == "bbbb"
    assert locate_machine_at_sample_times(tasks, "b", ha="started") == "??bb"


def test_the_former_node_of_a_machine_is_unknown_if_the_tasks_of_one_node_are_unavailable():
    assert locate_machine_at_sample_times(LIVE_MIGRATION, "b", {"b": 0, "c": 0}) == "?bbb"


def test_uptime_is_used_to_locate_a_machine_at_times_that_the_task_history_does_not_cover():
    known_since = dict.fromkeys(NODES, 300)
    assert locate_machine_at_sample_times([], "b", known_since) == "???b"
    assert locate_machine_at_sample_times([], "b", known_since, uptime=NOW - 100) == "?bbb"
