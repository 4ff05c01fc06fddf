"""Attaches subtasks to their parent action, so that the timeline shows the action as one event.

One action often consists of several tasks. For example, a VM's reboot is followed by a start
task. Proxmox does not record the parent of a task, and runs most subtasks as root@pam.
`Lifetime` knows the steps of migrations and the tasks that HA ran on request. For other actions,
SUBTASK_RULES recognises a subtask by its type, machine, node, user and start time.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Mapping
from operator import attrgetter
from typing import NamedTuple

from ...cluster.history.lifetimes import (
    MAX_HA_DELAY,
    MIGRATION_TYPES,
    ORIGIN_TYPES,
    SHUTDOWN_TYPES,
    START_TYPES,
    STOP_TYPES,
)
from ...cluster.history.runs import MAX_RESTART_DELAY
from ...cluster.tasks.task import ROOT_USER
from ...text.formatting import group_by
from ...text.times import MINUTE
from .entry import Effect, Entry, InferredEvent

CREATION_TASK_TYPES = (*ORIGIN_TYPES, "qmrollback", "vzrollback")
HA_REQUEST_TYPES = ("hastart", "hastop", "hashutdown", "hamigrate")
CLUSTER_BULK_TYPES = ("bulk-start", "bulk-shutdown", "bulk-suspend", "bulk-migrate")
BULK_TYPES = ("startall", "stopall", "suspendall", "migrateall", *CLUSTER_BULK_TYPES)
STOPALL_INTERRUPTED_STATUS = "broken pipe"  # how stopall often ends when its node shuts down


class SubtaskRule(NamedTuple):
    """A rule that identifies the subtasks of one kind of parent action.

    Attributes:
        shared_field: The field of Entry that a subtask shares with its parent. If that is the
            machine, a parent has at most one matching subtask.
        by_root: Whether Proxmox runs the subtask as root@pam, rather than as the parent's user.
        by_ha: Whether HA runs the subtask. It does so once for each machine that it manages.
        after: How many seconds after the end of its parent a subtask may start.
        before: How many seconds before the start of its parent a subtask may start.
    """

    parent_types: tuple[str | InferredEvent, ...]
    subtask_types: tuple[str, ...]
    shared_field: str
    by_root: bool = True
    by_ha: bool = False
    after: int = 0
    before: int = 0


MACHINE = "vm_id"
NODE = "node"
USER = "user"
# The order matters: an action must get its own subtasks before it joins a bulk action.
SUBTASK_RULES = (
    # HA moves a container by shutting it down, migrating it and starting it.
    SubtaskRule(("vzmigrate",), SHUTDOWN_TYPES, MACHINE, by_ha=True, before=MINUTE),
    SubtaskRule(("vzmigrate",), START_TYPES, MACHINE, by_ha=True, after=30),
    # The reboot task of a VM only shuts it down. Proxmox starts it again in another task.
    SubtaskRule(("qmreboot",), ("qmstart", "hastart"), MACHINE, after=MAX_RESTART_DELAY),
    # HA can see a container as stopped in the middle of its reboot, and start it itself.
    SubtaskRule(("vzreboot",), ("vzstart",), MACHINE),
    # These actions have an option to start the machine afterwards.
    SubtaskRule(CREATION_TASK_TYPES, START_TYPES, MACHINE, by_root=False, after=2),
    # A node stops and starts its machines itself, except for those that HA manages.
    SubtaskRule(
        (InferredEvent.NODE_BOOT,), ("stopall", "startall", *STOP_TYPES, *START_TYPES), NODE
    ),
    SubtaskRule((InferredEvent.NODE_BOOT,), START_TYPES, NODE, by_ha=True, after=MINUTE),
    SubtaskRule((InferredEvent.NODE_SHUTDOWN,), ("stopall", *STOP_TYPES), NODE, after=MAX_HA_DELAY),
    # A backup in stop or suspend mode. Its log confirms these subtasks later. A backup that a crash
    # cut off ends only after the boot, so the node's own starts come first.
    SubtaskRule(("vzdump",), ("qmshutdown", "qmstart", "qmpause", "qmresume"), NODE),
    # Bulk actions on one node, and on the whole cluster. A request to HA becomes a subtask only
    # once HA carries it out.
    SubtaskRule(("startall",), START_TYPES, NODE, by_root=False),
    SubtaskRule(("stopall",), SHUTDOWN_TYPES, NODE, by_root=False),
    SubtaskRule(("suspendall",), ("qmsuspend",), NODE, by_root=False),
    SubtaskRule(("migrateall",), MIGRATION_TYPES, NODE, by_root=False),
    SubtaskRule(("bulk-start",), (*START_TYPES, "qmresume"), USER, by_root=False),
    SubtaskRule(("bulk-shutdown",), SHUTDOWN_TYPES, USER, by_root=False),
    SubtaskRule(("bulk-suspend",), ("qmsuspend", "qmpause"), USER, by_root=False),
    SubtaskRule(("bulk-migrate",), MIGRATION_TYPES, USER, by_root=False),
)
get_start_time = attrgetter("time")


def attach_subtasks(entries: list[Entry], clock_offsets: Mapping[str, float]) -> list[Entry]:
    """Attach each subtask to its parent action, and return the top-level entries in their order.

    A failed subtask is returned as well, because the timeline reports it on a separate line.
    """
    by_type = group_by(entries, attrgetter("type"))
    for rule in SUBTASK_RULES:
        if parents := _list_entries_without_parent(by_type, rule.parent_types):
            subtasks = _list_entries_without_parent(by_type, rule.subtask_types)
            _attach_matching_subtasks(rule, parents, subtasks, clock_offsets)
    return [entry for entry in entries if not entry.parent or entry.failed]


def _list_entries_without_parent(
    by_type: dict[str | InferredEvent, list[Entry]], types: Iterable[str | InferredEvent]
) -> list[Entry]:
    """Return the entries of the given types that are not yet attached to a parent, oldest first."""
    entries = [e for type_ in types for e in by_type.get(type_, ()) if not e.parent]
    return sorted(entries, key=get_start_time)


def _attach_matching_subtasks(
    rule: SubtaskRule, parents: list[Entry], subtasks: list[Entry], offsets: Mapping[str, float]
) -> None:
    shared_field = attrgetter(rule.shared_field)
    is_single = rule.shared_field == MACHINE
    index = group_by(subtasks, shared_field)
    for parent in parents:
        candidates = index.get(shared_field(parent))
        if not candidates or (is_single and parent.failed):
            continue
        first = bisect_left(candidates, parent.time - rule.before, key=get_start_time)
        end = parent.end_time + rule.after
        # A machine's subtask can run on a node whose clock is ahead of the parent's.
        leads = _compute_leads(offsets, parent.node) if is_single else {}
        last = bisect_right(candidates, end + max(leads.values(), default=0), key=get_start_time)
        for subtask in candidates[first:last]:
            is_in_time = subtask.time <= end + leads.get(subtask.node, 0)
            if is_in_time and not subtask.parent and _meets_conditions(rule, parent, subtask):
                attach_subtask(parent, subtask)
                if is_single:
                    break


def _compute_leads(offsets: Mapping[str, float], node: str) -> dict[str, float]:
    """Return by how many seconds each node's clock is ahead of this node's, or 0 if it is not."""
    return {other: max(offset - offsets.get(node, 0), 0) for other, offset in offsets.items()}


def _meets_conditions(rule: SubtaskRule, parent: Entry, subtask: Entry) -> bool:
    """Whether a task that ran at the right time and has the shared field is a subtask."""
    if parent.boot and subtask.type in STOP_TYPES and subtask.time > parent.boot.time:
        return False
    steps = ((other.type, other.vm_id) for other in parent.subtasks)
    if rule.by_ha and (not subtask.is_managed or (subtask.type, subtask.vm_id) in steps):
        return False
    if rule.by_ha and parent.is_node_shutdown and subtask.vm_id not in parent.vm_ids:
        return False  # HA is bringing the machine back from another node
    user = ROOT_USER if rule.by_root else parent.user
    return parent.vm_id in (None, subtask.vm_id) and subtask.user == user


def attach_subtask(parent: Entry, subtask: Entry) -> None:
    subtask.parent = parent
    if subtask.type == "stopall" and subtask.error == STOPALL_INTERRUPTED_STATUS:
        subtask.error = ""
    if not subtask.failed and subtask.effect is Effect.AS_REQUESTED:
        parent.subtasks.append(subtask)
