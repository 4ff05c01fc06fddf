"""Test on which node a machine is taken to have been at a time in the past."""

import pytest

from src.models import Machine
from src.tasks.history import NodeTaskIndex, TaskHistory
from src.tasks.task import Task
from src.usage.placement import list_stays

NODES = ("a", "b", "c")
NOW = 1000
TIMES = (50, 150, 250, 350)


def task(task_type, node, start, end=None, status="OK"):
    upid = f"UPID:{node}:{start}:{task_type}"
    return Task(upid, task_type, status, start, end or start + 1, node, "100", "root@pam")


def nodes_at_times(tasks, node, known_since=None, **fields):
    """Return the machine's node at each of TIMES, with "?" for unknown.

    `known_since` has the start of each node's task history. A missing node's is unavailable.
    """
    indexes = {
        name: NodeTaskIndex({"100": [t for t in tasks if t.node == name]}, since)
        for name, since in (known_since or dict.fromkeys(NODES, 0)).items()
    }
    other_machine = task("qmstart", "a", 900)._replace(id="999")
    machine = Machine(vm_id=100, node=node, type="qemu", status="running", **fields)
    stays = list_stays(machine, TaskHistory([other_machine], indexes), NODES, NOW)
    return "".join(next((s.node for s in stays if s.span.overlap(t, t + 1)), "?") for t in TIMES)


LIVE_MIGRATION = [task("qmigrate", "a", 100, 200), task("qmstart", "b", 101)]
CASES = {
    "no tasks": ([], "b", "bbbb"),
    "a live migration counts from its end": (LIVE_MIGRATION, "b", "aabb"),
    "there and back": (
        [*LIVE_MIGRATION, task("qmigrate", "b", 300, 310), task("qmstart", "a", 301)],
        "a",
        "aaba",
    ),
    "a failed migration": (
        [task("qmigrate", "a", 100, 200, "aborted"), task("qmstart", "b", 101)],
        "a",
        "aaaa",
    ),
    "a recovery": ([task("qmstart", "a", 10), task("qmstart", "b", 200)], "b", "aabb"),
    "a migration, then a recovery": ([*LIVE_MIGRATION, task("qmstart", "c", 300)], "c", "aabc"),
    "a request to HA on another node": ([task("hastart", "a", 100)], "b", "bbbb"),
    "a move without any task": ([task("qmstart", "a", 100)], "b", "a???"),
}


@pytest.mark.parametrize(("tasks", "node", "expected"), CASES.values(), ids=CASES)
def test_the_task_history_shows_where_a_machine_was(tasks, node, expected):
    assert nodes_at_times(tasks, node) == expected


def test_the_first_known_start_of_an_ha_machine_may_be_a_recovery():
    tasks = [task("qmstart", "b", 200)]
    assert nodes_at_times(tasks, "b") == "bbbb"
    assert nodes_at_times(tasks, "b", ha="started") == "??bb"


def test_a_start_may_be_part_of_a_migration_from_a_node_whose_tasks_are_unavailable():
    assert nodes_at_times(LIVE_MIGRATION, "b", {"b": 0, "c": 0}) == "?bbb"


def test_only_the_uptime_reaches_back_beyond_the_task_history():
    known_since = dict.fromkeys(NODES, 300)
    assert nodes_at_times([], "b", known_since) == "???b"
    assert nodes_at_times([], "b", known_since, uptime=NOW - 100) == "?bbb"
