"""Infers from the task history which node hosted a machine at a past time.

A machine's RRD data does not name the node, but its tasks do. A task runs on the node that hosts
the machine. A node also records a start task whenever a machine begins to run there, even after a
live migration or an HA recovery.
"""

import math
from collections.abc import Collection
from itertools import pairwise
from typing import NamedTuple

from ..models import Machine
from ..tasks.history import ID_REASSIGNING_OPERATIONS, TaskHistory
from ..tasks.task import Task
from ..tasks.task_types import Operation
from ..text.period import Span

GUEST_TASK_PREFIXES = ("qm", "vz")  # excludes HA requests, which can run on any node


class Placement(NamedTuple):
    """A span of time for which a machine was on a node."""

    node: str
    span: Span


class _KnownLocation(NamedTuple):
    """A point in time at which a task shows that a machine was on a certain node."""

    time: float
    node: str
    is_start: bool = False  # the machine may have just arrived
    is_departure: bool = False


def list_placements(
    machine: Machine, history: TaskHistory, nodes: Collection[str], now: float
) -> list[Placement]:
    """Return the nodes that hosted a machine, with the time span on each, oldest first.

    Times for which the node is uncertain are omitted. `nodes` are all nodes of the cluster.
    """
    locations = [*_list_known_locations(machine, history), _KnownLocation(math.inf, machine.node)]
    first = locations[0]
    since = min(first.time, _infer_first_placement_start(machine, first, history, nodes, now))
    placements = [Placement(first.node, Span(since, first.time))]
    for earlier, later in pairwise(locations):
        node = _infer_node_between(earlier, later)
        if node == placements[-1].node and placements[-1].span.end == earlier.time:
            placements[-1] = Placement(node, Span(placements[-1].span.start, later.time))
        elif node:
            placements.append(Placement(node, Span(earlier.time, later.time)))
    return [placement for placement in placements if placement.span.start < placement.span.end]


def _list_known_locations(machine: Machine, history: TaskHistory) -> list[_KnownLocation]:
    tasks = _list_guest_tasks(machine, history)
    migrations = [task for task in tasks if task.operation is Operation.MIGRATE]
    locations = []
    for task in tasks:
        migration = next((m for m in migrations if _ran_on_migration_target(task, m)), None)
        is_start = task.operation in (Operation.START, *ID_REASSIGNING_OPERATIONS)
        if not migration:
            locations.append(_KnownLocation(task.start_time, task.node, is_start))
        elif migration.succeeded:  # the guest runs on the source until the migration ends
            locations.append(_KnownLocation(migration.end_time, task.node, is_start))
    for migration in migrations:
        if migration.succeeded:
            locations.append(_KnownLocation(migration.end_time, migration.node, is_departure=True))
    return sorted(locations, key=lambda location: (location.time, not location.is_departure))


def _list_guest_tasks(machine: Machine, history: TaskHistory) -> list[Task]:
    """Return a machine's tasks on all nodes, including the subtasks of its migrations."""
    # A backup task can be started on a node that does not have the machine.
    return [
        task
        for task in history.list_tasks_with_subtasks(str(machine.vm_id))
        if task.type.startswith(GUEST_TASK_PREFIXES) and task.operation is not Operation.BACKUP
    ]


def _ran_on_migration_target(task: Task, migration: Task) -> bool:
    is_during = migration.start_time <= task.start_time <= (migration.end_time or math.inf)
    return is_during and task.node != migration.node


def _infer_node_between(earlier: _KnownLocation, later: _KnownLocation) -> str | None:
    """Return the node that hosted a machine between two known locations, or None if uncertain."""
    if earlier.is_departure:
        return None if later.is_start else later.node
    # A start on another node without a migration is a recovery, which ends the previous placement.
    return earlier.node if earlier.node == later.node or later.is_start else None


def _infer_first_placement_start(
    machine: Machine,
    first: _KnownLocation,
    history: TaskHistory,
    nodes: Collection[str],
    now: float,
) -> float:
    """Return the earliest time at which a machine was certainly on its first known node."""
    if first.is_start:
        # The start may be a recovery by HA, or part of a migration whose own task has expired.
        if machine.managed and len(nodes) > 1:
            return first.time
        return max(_get_history_start_time(history, node) for node in nodes)
    # An arrival would have left a start task, and would have reset the uptime.
    since = _get_history_start_time(history, first.node)
    if machine.uptime and first.node == machine.node:
        return min(since, now - machine.uptime)
    return since


def _get_history_start_time(history: TaskHistory, node: str) -> float:
    """Return the time from which all tasks of a node are known."""
    index = history.indexes.get(node)
    return index.complete_since if index and not history.is_empty else math.inf
