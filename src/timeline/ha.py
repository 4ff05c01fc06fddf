"""Detects the start tasks with which HA recovered or restarted a machine.

HA runs its tasks as root@pam, so they look like an administrator's tasks. This module recognises
HA's tasks from the order of each machine's tasks.
"""

from collections import defaultdict
from collections.abc import Iterable

from ..inventory.stops import fetch_ha_restart_times
from ..tasks.history import ID_REASSIGNING_OPERATIONS, TYPES_LEAVING_MACHINE_STOPPED, TaskHistory
from ..tasks.task import ROOT_USER, Task
from ..tasks.task_types import Operation
from .entry import Entry, InferredEvent
from .scope import TimelineScope
from .subtasks import START_TASK_TYPES


def mark_ha_recoveries(scope: TimelineScope, entries: Iterable[Entry]) -> None:
    """Mark a start as an HA recovery if the HA-managed machine was last running on another node."""
    for vm_id, starts in _group_possible_ha_starts(entries).items():
        lost_nodes = find_ha_recoveries(scope.history, vm_id)
        for entry in starts:
            if entry.task in lost_nodes:
                entry.type, entry.lost_node = InferredEvent.HA_RECOVERY, lost_nodes[entry.task]
                entry.user, entry.by_ha = None, True


def mark_ha_restarts(scope: TimelineScope, entries: Iterable[Entry]) -> None:
    """Mark a start as an HA restart if the HA-managed machine had stopped without a stop task.

    Call this after `attach_subtasks`, which identifies the starts that users requested from HA.
    """
    for vm_id, starts in _group_possible_ha_starts(entries).items():
        times = fetch_ha_restart_times(scope.reader, scope.history, scope.machines[vm_id])
        for entry in starts:
            if entry.time in times:
                entry.type, entry.user, entry.by_ha = InferredEvent.HA_RESTART, None, True


def _group_possible_ha_starts(entries: Iterable[Entry]) -> dict[int, list[Entry]]:
    """Return the machine starts that HA may have initiated, grouped by vm_id.

    Such a start ran as root@pam on an HA-managed machine, and no user requested it from HA.
    """
    starts = defaultdict(list)
    for entry in entries:
        is_root_start = (
            entry.type in START_TASK_TYPES and entry.user == ROOT_USER and not entry.request
        )
        if entry.is_managed and entry.vm_id and is_root_start and not entry.failed:
            starts[entry.vm_id].append(entry)
    return starts


def find_ha_recoveries(history: TaskHistory, vm_id: int) -> dict[Task, str]:
    """Find the start tasks with which HA recovered a machine from a failed node.

    The result maps each of these tasks to the failed node. A start counts as a recovery if the
    machine was last running on another node and was not stopped or migrated since.
    """
    lost_nodes = {}
    running_on = ""  # empty if the machine was stopped or its node is unknown
    migration: Task | None = None
    for task in sorted(
        history.list_tasks_with_subtasks(str(vm_id)), key=lambda task: task.start_time
    ):
        if task.type == "hamigrate":
            continue
        if task.operation is Operation.MIGRATE:
            migration = task
            if task.status != "migration aborted":  # any other migration may have moved it
                running_on = ""
        elif migration and (migration.is_running or task.start_time <= migration.end_time):
            if task.type in START_TASK_TYPES and migration.succeeded:
                running_on = task.node
        elif task.type in START_TASK_TYPES and task.succeeded:
            if running_on not in ("", task.node):
                lost_nodes[task] = running_on
            running_on = task.node
        elif task.succeeded and (
            task.type in TYPES_LEAVING_MACHINE_STOPPED
            or task.operation in ID_REASSIGNING_OPERATIONS
        ):
            running_on = ""
    return lost_nodes
