"""Decides which entries belong to a timeline: those of its period that concern its machines."""

from ...cluster.backups.backups import probe_backup_covered
from ...cluster.history.locations import was_on_node_at
from ...cluster.tasks.task_lists import TaskHistory
from ...models import Machine
from .entry import NODE_EVENT_TYPES, Entry
from .scope import TimelineScope


def is_in_scope(scope: TimelineScope, entry: Entry) -> bool:
    """Whether an entry overlaps the period and may concern the selected machines."""
    start, end = entry.bounds
    if end < scope.start or (start > scope.end and scope.end < scope.reader.now):
        return False  # a period that ends now includes tasks from a clock that is ahead
    if not scope.include_routine_backups and _is_routine_backup(entry):
        return False
    if scope.node:
        nodes = {step.node for step in (entry, *entry.subtasks)} | {entry.lost_node}
        machine = scope.machines.get(entry.vm_id or 0)
        return scope.node in nodes or bool(machine and machine.node == scope.node)
    return scope.vm_ids is None or bool(entry.vm_id) or _may_involve_selected_machines(scope, entry)


def _may_involve_selected_machines(scope: TimelineScope, entry: Entry) -> bool:
    """Whether a backup job, a bulk action or a node's event may involve the selected machines.

    Such an event counts if it names one of them. A recent one also counts if it may have affected
    them: a backup that failed or is still unread, or an outage of their node.
    """
    end = entry.bounds[1]
    if all(end < lifetimes[0].start for lifetimes in scope.lifetimes.values()):
        return False
    is_recent = end >= scope.routine_event_cutoff
    if entry.type == "vzdump" and not entry.backup:
        return is_recent or entry.failed or not entry.is_backup_job
    if entry.vm_ids or not is_recent:
        return bool(entry.vm_ids)
    if entry.backup:
        return bool(entry.backup.error)
    return entry.type in NODE_EVENT_TYPES and any(
        _was_present(scope.history, machine, entry) for machine in scope.selected_machines
    )


def _was_present(history: TaskHistory, machine: Machine, event: Entry) -> bool:
    """Whether a machine that a node's boot or outage does not involve was on that node."""
    if machine.managed:  # HA moves stopped machines off and back onto a node without a task
        return machine.node == event.node and not event.boot
    return was_on_node_at(
        history, machine, event.node, event.end_time if event.window else event.time
    )


def _is_routine_backup(entry: Entry) -> bool:
    """Whether an entry is a successful scheduled backup, which the timeline may omit."""
    is_successful_job = entry.is_backup_job and not (entry.failed or entry.is_running)
    # The subtasks might be unrelated events. Only the backup's log shows whether it caused them.
    return is_successful_job and bool(entry.backup or not entry.subtasks)


def probe_confirmed(scope: TimelineScope, entry: Entry) -> bool:
    """False for a backup that is not known to concern any of the selected machines."""
    if scope.vm_ids is None or entry.type != "vzdump" or entry.vm_ids or not entry.task:
        return True
    return not entry.task.succeeded and any(
        probe_backup_covered(scope.history, entry.task, entry.backup, machine)
        for machine in scope.selected_machines
    )
