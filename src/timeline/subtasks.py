"""Attaches subtasks to their parent action, so that the timeline shows the action as one event.

One action often consists of several tasks. For example, a VM's reboot is followed by a start
task. Proxmox does not record the parent of a task, and runs most subtasks as root@pam.
`Lifetime` knows the steps of migrations and the tasks that HA ran on request. For other actions,
SUBTASK_RULES recognises a subtask by its type, machine, node, user and start time.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Mapping
from enum import Flag, auto
from operator import attrgetter
from typing import NamedTuple

from ..history.lifetimes import (
    MAX_HA_DELAY,
    MIGRATION_TYPES,
    ORIGIN_TYPES,
    SHUTDOWN_TYPES,
    START_TYPES,
    STOP_TYPES,
)
from ..history.runs import MAX_RESTART_DELAY
from ..tasks.task import ROOT_USER, Task
from ..text.times import MINUTE
from .entry import Entry, InferredEvent

CREATION_TASK_TYPES = (*ORIGIN_TYPES, "qmrollback", "vzrollback")
HA_REQUEST_TYPES = ("hastart", "hastop", "hashutdown", "hamigrate")
CLUSTER_BULK_TYPES = ("bulk-start", "bulk-shutdown", "bulk-suspend", "bulk-migrate")
BULK_TYPES = ("startall", "stopall", "suspendall", "migrateall", *CLUSTER_BULK_TYPES)
STOPALL_INTERRUPTED_STATUS = "broken pipe"  # how stopall often ends when its node shuts down


class SubtaskCondition(Flag):
    """The conditions that a task must meet to count as a subtask of a given parent action."""

    SAME_MACHINE = auto()
    SAME_NODE = auto()
    OTHER_NODE = auto()
    SAME_USER = auto()
    BY_ROOT = auto()
    MANAGED = auto()  # HA manages the subtask's machine
    FIRST_OF_TYPE = auto()  # the parent has no subtask of this type for this machine yet


class SubtaskRule(NamedTuple):
    """A rule that identifies the subtasks of one kind of parent action.

    Attributes:
        after: How many seconds after the end of its parent a subtask may start.
        before: How many seconds before the start of its parent a subtask may start.
        single: Whether a parent has at most one matching subtask.
    """

    parent_types: tuple[str | InferredEvent, ...]
    subtask_types: tuple[str, ...]
    conditions: SubtaskCondition
    after: int = 0
    before: int = 0
    single: bool = False


# Proxmox runs the next step as root@pam
BY_ROOT_ON_MACHINE = SubtaskCondition.SAME_MACHINE | SubtaskCondition.BY_ROOT
BY_ROOT_ON_TARGET_NODE = BY_ROOT_ON_MACHINE | SubtaskCondition.OTHER_NODE
BY_ROOT_ON_NODE = SubtaskCondition.SAME_NODE | SubtaskCondition.BY_ROOT
ON_NODE_BY_SAME_USER = SubtaskCondition.SAME_NODE | SubtaskCondition.SAME_USER

# The order matters: an action must get its own subtasks before it joins a bulk action.
SUBTASK_RULES = (
    # HA moves a container by shutting it down, migrating it and starting it.
    SubtaskRule(
        ("vzmigrate",),
        SHUTDOWN_TYPES,
        BY_ROOT_ON_MACHINE | SubtaskCondition.MANAGED,
        before=MINUTE,
        single=True,
    ),
    SubtaskRule(
        ("vzmigrate",),
        START_TYPES,
        BY_ROOT_ON_TARGET_NODE | SubtaskCondition.MANAGED,
        after=30,
        single=True,
    ),
    # The reboot task of a VM only shuts it down. Proxmox starts it again in another task.
    SubtaskRule(
        ("qmreboot",),
        ("qmstart", "hastart"),
        BY_ROOT_ON_MACHINE,
        after=MAX_RESTART_DELAY,
        single=True,
    ),
    # These actions have an option to start the machine afterwards.
    SubtaskRule(
        CREATION_TASK_TYPES,
        START_TYPES,
        SubtaskCondition.SAME_MACHINE | SubtaskCondition.SAME_USER,
        after=2,
        single=True,
    ),
    # A backup in stop or suspend mode. Its log confirms these subtasks later.
    SubtaskRule(("vzdump",), ("qmshutdown", "qmstart", "qmpause", "qmresume"), BY_ROOT_ON_NODE),
    # A node stops and starts its machines itself, except for those that HA manages.
    SubtaskRule(
        (InferredEvent.NODE_BOOT,),
        ("stopall", "startall", *STOP_TYPES, *START_TYPES),
        BY_ROOT_ON_NODE,
    ),
    SubtaskRule(
        (InferredEvent.NODE_BOOT,),
        START_TYPES,
        BY_ROOT_ON_NODE | SubtaskCondition.MANAGED | SubtaskCondition.FIRST_OF_TYPE,
        after=MINUTE,
    ),
    SubtaskRule(
        (InferredEvent.NODE_SHUTDOWN,),
        ("stopall", *STOP_TYPES),
        BY_ROOT_ON_NODE,
        after=MAX_HA_DELAY,
    ),
    # Bulk actions on one node, and on the whole cluster. A request to HA becomes a subtask only
    # once HA carries it out.
    SubtaskRule(("startall",), START_TYPES, ON_NODE_BY_SAME_USER),
    SubtaskRule(("stopall",), SHUTDOWN_TYPES, ON_NODE_BY_SAME_USER),
    SubtaskRule(("suspendall",), ("qmsuspend",), ON_NODE_BY_SAME_USER),
    SubtaskRule(("migrateall",), MIGRATION_TYPES, ON_NODE_BY_SAME_USER),
    SubtaskRule(("bulk-start",), (*START_TYPES, "qmresume"), SubtaskCondition.SAME_USER),
    SubtaskRule(("bulk-shutdown",), SHUTDOWN_TYPES, SubtaskCondition.SAME_USER),
    SubtaskRule(("bulk-suspend",), ("qmsuspend", "qmpause"), SubtaskCondition.SAME_USER),
    SubtaskRule(("bulk-migrate",), MIGRATION_TYPES, SubtaskCondition.SAME_USER),
)
get_start_time = attrgetter("time")


def attach_subtasks(entries: list[Entry], migration_by_step: Mapping[Task, Task]) -> list[Entry]:
    """Attach each subtask to its parent action, and return the top-level entries in their order.

    A failed subtask is returned as well, because the timeline reports it on a separate line.
    """
    entries_by_task = {entry.task: entry for entry in entries if migration_by_step}
    for step, migration in migration_by_step.items():
        if step in entries_by_task and migration in entries_by_task:
            _attach_subtask(entries_by_task[migration], entries_by_task[step])
    by_type: dict[str | InferredEvent, list[Entry]] = defaultdict(list)
    for entry in entries:
        by_type[entry.type].append(entry)
    for rule in SUBTASK_RULES:
        parents = _list_entries_without_parent(by_type, rule.parent_types)
        if not parents:
            continue
        _attach_matching_subtasks(
            rule, parents, _list_entries_without_parent(by_type, rule.subtask_types)
        )
    return [entry for entry in entries if not entry.parent or entry.failed]


def _list_entries_without_parent(
    by_type: dict[str | InferredEvent, list[Entry]], types: Iterable[str | InferredEvent]
) -> list[Entry]:
    """Return the entries of the given types that are not yet attached to a parent, oldest first."""
    entries = [e for type_ in types for e in by_type[type_] if not e.parent]
    return sorted(entries, key=get_start_time)


def _attach_matching_subtasks(
    rule: SubtaskRule, parents: list[Entry], subtasks: list[Entry]
) -> None:
    shared_field = attrgetter(_choose_subtask_lookup_field(rule.conditions))
    index: dict[object, list[Entry]] = defaultdict(list)
    for subtask in subtasks:
        index[shared_field(subtask)].append(subtask)
    for parent in parents:
        candidates = index.get(shared_field(parent))
        if not candidates or (rule.single and parent.failed):
            continue
        first = bisect_left(candidates, parent.time - rule.before, key=get_start_time)
        last = bisect_right(candidates, parent.end_time + rule.after, key=get_start_time)
        for subtask in candidates[first:last]:
            if not subtask.parent and _meets_conditions(rule.conditions, parent, subtask):
                _attach_subtask(parent, subtask)
                if rule.single:
                    break


def _choose_subtask_lookup_field(conditions: SubtaskCondition) -> str:
    """Return the name of an Entry field that a subtask must share with its parent action."""
    if SubtaskCondition.SAME_MACHINE in conditions:
        return "vm_id"
    return "node" if SubtaskCondition.SAME_NODE in conditions else "user"


def _meets_conditions(conditions: SubtaskCondition, parent: Entry, subtask: Entry) -> bool:
    """Whether a candidate subtask meets a rule's conditions for the given parent.

    SAME_MACHINE and SAME_NODE are not tested here: the caller looks up candidates by those fields.
    """
    return (
        parent.vm_id in (None, subtask.vm_id)
        and not (parent.boot and subtask.type in STOP_TYPES and subtask.time > parent.boot.time)
        and (SubtaskCondition.OTHER_NODE not in conditions or subtask.node != parent.node)
        and (SubtaskCondition.SAME_USER not in conditions or subtask.user == parent.user)
        and (SubtaskCondition.BY_ROOT not in conditions or subtask.user == ROOT_USER)
        and (SubtaskCondition.MANAGED not in conditions or subtask.is_managed)
        and (
            SubtaskCondition.FIRST_OF_TYPE not in conditions
            or not any(_has_same_type_and_machine(subtask, other) for other in parent.subtasks)
        )
    )


def _has_same_type_and_machine(subtask: Entry, other: Entry) -> bool:
    return subtask.type == other.type and subtask.vm_id == other.vm_id


def _attach_subtask(parent: Entry, subtask: Entry) -> None:
    subtask.parent = parent
    if subtask.type == "stopall" and subtask.error == STOPALL_INTERRUPTED_STATUS:
        subtask.error = ""
    if not (subtask.failed or subtask.is_idle):
        parent.subtasks.append(subtask)
