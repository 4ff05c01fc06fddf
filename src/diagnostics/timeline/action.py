"""What the entries of a line have in common. Entries share a line only if their actions are equal.

A sentence may state any field of an action, because the field is true of each of its entries.
"""

from typing import NamedTuple

from ...cluster.history.boots import Boot, Prelude
from ...cluster.history.outages import Onset, SignOfLife
from ...cluster.tasks.failure_reasons import normalize_error
from ...cluster.tasks.task import Task
from ...cluster.tasks.task_types import MACHINE_SUBJECT, Operation, TaskType
from .entry import NODE_EVENT_TYPES, Actor, Effect, Entry, InferredEvent
from .subtasks import BULK_TYPES, CREATION_TASK_TYPES, HA_REQUEST_TYPES

TYPES_THAT_NAME_THEIR_NODE = (
    InferredEvent.HA_RECOVERY,
    InferredEvent.STOP_WITH_NODE,
    InferredEvent.STOP_BEFORE_BOOT,
)

type Action = TaskAction | BackupAction | NodeEvent | MachineEvent


class ParentTask(NamedTuple):
    """The task, such as a migration or a bulk start, of which a failed task was a step."""

    type: str
    label: str
    actor: Actor
    node: str
    is_backup_job: bool


class ParentEvent(NamedTuple):
    """The boot or the shutdown of a node, of which a failed task was a step."""

    node: str
    prelude: Prelude | None  # None for a shutdown that no boot has followed
    is_before_boot: bool  # false for a reboot, which covers the steps on both sides


class TaskAction(NamedTuple):
    """A task other than a backup.

    Attributes:
        has_machine: The task acted on one machine.
        bulk_type: The type of a bulk action, which shows whether it covers a node or the cluster.
        is_ha_request: The task is a request that HA has not carried out.
        is_through_ha: HA ran the task on the actor's request.
        is_ha_start: HA may have started the machine on its own.
        includes_start: The task created a machine, or rolled it back, and then started it.
        error: The error without its IDs and times, so that it is equal for the same cause.
        parent: What the task was a step of. Only a step that failed has a line of its own.
        node: The node, or "" if the entries may be on several.
        cloned_vm_id: The source of a clone.
    """

    type_info: TaskType
    actor: Actor
    has_machine: bool
    bulk_type: str
    is_ha_request: bool
    is_through_ha: bool
    is_ha_start: bool
    includes_start: bool
    effect: Effect
    is_running: bool
    failed: bool
    error: str
    parent: ParentTask | ParentEvent | None
    node: str
    cloned_vm_id: int | None


class BackupAction(NamedTuple):
    """A manual backup, or a run of a backup job on one node.

    Attributes:
        job: The name of the backup job, if it is known.
        is_for_one_machine: A manual backup of one machine. This is false for every job, because on
            a node with only one of a job's guests, the job's task has that guest's ID.
        is_waiting: The task waits for another backup.
        error: The error without its IDs and times, so that it is equal for the same cause.
        is_partial_success: The task failed, but completed a backup. A line gives results only if
            each of its tasks has some, so other failures could hide that backup.
    """

    actor: Actor
    job: str
    is_for_one_machine: bool
    is_waiting: bool
    is_running: bool
    failed: bool
    error: str
    is_partial_success: bool
    has_thaw_error: bool

    @property
    def is_job(self) -> bool:
        """Whether the backup was scheduled."""
        return self.actor.user is None


class NodeEvent(NamedTuple):
    """A node's boot, shutdown or loss.

    Attributes:
        prelude: What came before the boot, or None if the node has not booted since.
        is_running: A start or a stop of the node's machines has not finished.
        is_exact: False if only a range of times is known.
        onset: For a loss, what its time means.
        sign_of_life: For a loss, a task that the node ran after its metrics had ended.
        later_boot: The boot that ended a loss after the period, and so has no line of its own.
    """

    type: InferredEvent
    prelude: Prelude | None
    is_running: bool
    is_exact: bool
    onset: Onset | None
    sign_of_life: SignOfLife | None
    later_boot: Boot | None

    @property
    def has_booted(self) -> bool:
        return self.prelude is not None


class MachineEvent(NamedTuple):
    """A stop or a restart of a machine that no task shows, or a start that was HA's own decision.

    Attributes:
        is_estimate: The event is a stop, whose time comes from RRD data or from its bounds.
        is_exact: False if only a range of times is known.
        node: The node, or "" if the entries may be on several.
        lost_node: The node from which HA recovered the machine.
        cause: For a LATE_STOP, the phrase that names the shutdown or reboot.
    """

    type: InferredEvent
    is_running: bool
    is_estimate: bool
    is_exact: bool
    node: str
    lost_node: str
    cause: str


def build_action(entry: Entry) -> Action:
    """Return a value that is equal for the same action by the same actor with the same outcome."""
    if entry.task and not isinstance(entry.type, InferredEvent):
        if entry.type == "vzdump":
            return _build_backup_action(entry, entry.task)
        return _build_task_action(entry, entry.task)
    if entry.type in NODE_EVENT_TYPES:
        return _build_node_event(entry)
    return _build_machine_event(entry)


def _build_task_action(entry: Entry, task: Task) -> TaskAction:
    type_info = task.type_info
    # Names such as "sdb" only mean something together with their node. HA chooses a node.
    needs_node = type_info.subject not in ("", MACHINE_SUBJECT) or entry.is_ha_start
    return TaskAction(
        type_info=type_info,
        actor=entry.actor,
        has_machine=entry.vm_id is not None,
        bulk_type=task.type if task.type in BULK_TYPES else "",
        is_ha_request=task.type in HA_REQUEST_TYPES,
        is_through_ha=entry.request is not None,
        is_ha_start=entry.is_ha_start,
        includes_start=task.type in CREATION_TASK_TYPES and bool(entry.subtasks),
        effect=entry.effect,
        is_running=entry.is_running,
        failed=entry.failed,
        error=_normalize_error(entry, task),
        parent=_build_parent(entry.parent, task) if entry.parent else None,
        node=entry.node if needs_node else "",
        cloned_vm_id=entry.vm_id if type_info.operation is Operation.CLONE else None,
    )


def _build_parent(parent: Entry, step: Task) -> ParentTask | ParentEvent:
    if task := parent.task:
        return ParentTask(task.type, task.label, parent.actor, parent.node, parent.is_backup_job)
    if not (boot := parent.boot):
        return ParentEvent(parent.node, None, is_before_boot=False)
    is_before_boot = boot.prelude is not Prelude.REBOOT and step.start_time < boot.up_since
    return ParentEvent(parent.node, boot.prelude, is_before_boot)


def _build_backup_action(entry: Entry, task: Task) -> BackupAction:
    results = entry.backup.results.values() if entry.backup else ()
    return BackupAction(
        actor=entry.actor,
        job=entry.job,
        is_for_one_machine=entry.vm_id is not None and not entry.is_backup_job,
        is_waiting=entry.is_waiting,
        is_running=entry.is_running,
        failed=entry.failed,
        error=_normalize_error(entry, task),
        is_partial_success=entry.failed and any(result.is_good for result in results),
        has_thaw_error=entry.has_thaw_error,
    )


def _normalize_error(entry: Entry, task: Task) -> str:
    # The rest of a sample's series has only its exit status.
    error = str(task.status) if entry.is_sample else entry.error
    return error and normalize_error(error, entry.vm_id or entry.failed_vm_id)


def _build_node_event(entry: Entry) -> NodeEvent:
    return NodeEvent(
        type=InferredEvent(entry.type),
        prelude=entry.boot.prelude if entry.boot else None,
        is_running=entry.is_running,
        is_exact=entry.is_exact,
        onset=entry.outage.onset if entry.outage else None,
        sign_of_life=entry.outage.sign_of_life if entry.outage else None,
        later_boot=entry.boot if entry.outlasts_period else None,
    )


def _build_machine_event(entry: Entry) -> MachineEvent:
    return MachineEvent(
        type=InferredEvent(entry.type),
        is_running=entry.is_running,
        is_estimate=entry.window is not None,
        is_exact=entry.is_exact,
        node=entry.node if entry.type in TYPES_THAT_NAME_THEIR_NODE else "",
        lost_node=entry.lost_node,
        cause=entry.cause,
    )
