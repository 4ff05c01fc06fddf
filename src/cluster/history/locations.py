"""Which node a machine was on at a time in the past, as far as its tasks show."""

import math

from ...models import Machine
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from .lifetimes import (
    MIGRATION_TYPES,
    START_TYPES,
    STOP_TYPES,
    Lifetime,
    existed_at,
    get_lifetime,
    may_be_by_ha,
)
from .migrations import find_start_on_target, has_failed_to_move


def find_node_at(history: TaskHistory, machine: Machine, time: float) -> str | None:
    """Return the node that a machine was on at `time` if it existed, or None if that is unknown.

    A machine leaves a node with a migration task there. It was therefore on the node of its next
    task, or else on its present node, unless HA has moved it or a task may be missing.
    """
    lifetime = get_lifetime(history, machine)
    before, after = _find_tasks_around(lifetime, time)
    previous_node = before.node if before else None
    next_node = after.node if after else machine.node
    has_left = before and before.type in MIGRATION_TYPES and 0 < before.end_time <= time
    # HA moves a stopped machine without a task.
    is_off_since = not (after or machine.runs)
    may_lack_stop = is_off_since and (before.end_time if before else 0) < history.complete_since
    may_move_unseen = machine.managed and (may_lack_stop or (before and before.type in STOP_TYPES))
    if may_move_unseen and (previous_node != next_node or time < history.complete_since):
        return None
    # HA recovers a machine on another node with only a start task.
    may_be_recovery = after and after.type in START_TYPES and may_be_by_ha(after, machine)
    if previous_node == next_node and not has_left:
        may_have_returned = may_be_recovery and history.unread_nodes
        return None if may_have_returned else next_node
    # A running machine that had arrived since would have a start task on its node.
    witnesses = [machine.node] if machine.runs and not after else history.reader.nodes
    if history.find_start_of_record(witnesses) > time:
        return None
    if may_be_recovery and before and has_left:
        return _find_node_after_migration(history, lifetime, before, next_node)
    return previous_node if may_be_recovery else next_node


def find_likely_node_at(history: TaskHistory, machine: Machine, time: float) -> str | None:
    """Like `find_node_at`, but if the node is unknown, use the last task before `time`."""
    if node := find_node_at(history, machine, time):
        return node
    lifetime = get_lifetime(history, machine)
    before, _ = _find_tasks_around(lifetime, time)
    return _find_node_after_task(lifetime, before) if before else None


def _find_node_after_task(lifetime: Lifetime, task: Task) -> str | None:
    """A migration's task is on its source node. Only a start shows its target."""
    if task.type not in MIGRATION_TYPES or has_failed_to_move(lifetime, task):
        return task.node
    start = find_start_on_target(lifetime, task)
    return start.node if start else None


def _find_node_after_migration(
    history: TaskHistory, lifetime: Lifetime, migration: Task, next_node: str
) -> str | None:
    """A stopped machine has no task on the target, so the node of its next task stands for that."""
    if node := _find_node_after_task(lifetime, migration):
        return node
    was_stopped = history.complete_since <= migration.start_time  # or else its start may be missing
    return next_node if was_stopped and next_node != migration.node else None


def _find_tasks_around(lifetime: Lifetime, time: float) -> tuple[Task | None, Task | None]:
    """Return the last task up to `time` and the first task after it that show a machine's node."""
    before = None
    for task in lifetime.tasks:
        if task.guest_type and task not in lifetime.migration_by_step:
            if task.start_time > time:
                return before, task
            before = task
    return before, None


def was_on_node_at(
    history: TaskHistory, machine: Machine, node: str, time: float, seen_at: float = 0
) -> bool:
    """Whether a machine existed and was on a node at `time`. See `existed_at` for `seen_at`."""
    is_on_node = find_node_at(history, machine, time) == node
    return is_on_node and existed_at(history, machine, time, seen_at)


def has_left_node_since(history: TaskHistory, machine: Machine, node: str, time: float) -> bool:
    """Whether a machine that is on another node now is known to have left `node` after `time`."""
    migrations = (t for t in get_lifetime(history, machine).tasks if t.type in MIGRATION_TYPES)
    if any(task.node == node and task.overlaps(time, math.inf) for task in migrations):
        return True
    # Only HA moves a machine without a migration.
    return machine.managed and find_node_at(history, machine, time) == node
