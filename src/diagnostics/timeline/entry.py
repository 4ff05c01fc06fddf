"""The timeline's record of one occurrence of an action, such as a migration or a node's reboot."""

from collections.abc import Hashable
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

from ...cluster.history.boots import Boot
from ...cluster.history.lifetimes import START_TYPES, Lifetime
from ...cluster.history.outages import Onset, Outage
from ...cluster.history.stop_times import StopWindow
from ...cluster.tasks.log_details import LogDetails
from ...cluster.tasks.task import Task
from ...cluster.tasks.task_types import Importance
from ...cluster.tasks.vzdump_log import BackupLog
from ...text.times import MINUTE


class InferredEvent(Enum):
    """The type of an event that is inferred from other data, such as a node's boot.

    Proxmox has no task type for these events.
    """

    NODE_BOOT = auto()  # includes the shutdown before it
    NODE_SHUTDOWN = auto()  # the node has not booted since
    NODE_LOSS = auto()  # the node went down without a shutdown, or its metrics ended before that
    HA_RECOVERY = auto()  # HA started a machine on another node, without a migration
    HA_RESTART = auto()  # HA started a machine that no task had stopped
    STOP_BY_BACKUP = auto()  # a backup in stop mode may not have started the machine again
    LEFT_OFF_BY_BACKUP = auto()  # such a backup shut the VM down, and its start task failed
    STOP_WITH_NODE = auto()
    STOP_BEFORE_BOOT = auto()  # with its node, or some time before
    STOP_WITHOUT_TASK = auto()
    UNEXPLAINED_STOP = auto()  # its node has no stop task, but another node may have forgotten one
    LATE_STOP = auto()  # after a shutdown or reboot had stopped waiting for the guest
    RESTART_WITHOUT_TASK = auto()


class Effect(Enum):
    """What a task did, if it succeeded. The stop of a stopped VM ends with OK too."""

    AS_REQUESTED = auto()
    NONE = auto()  # the task found the machine stopped
    UNKNOWN = auto()  # the task may have found the machine stopped


class Actor(NamedTuple):
    """Who asked for an action. The fields are those of `Entry`."""

    user: str | None
    may_be_by_ha: bool

    @property
    def certain_user(self) -> str | None:
        return None if self.may_be_by_ha else self.user or None


LONG_ACTION_SECONDS = 15 * MINUTE
# A node runs these at a random hour each night, so their failures have no fixed interval.
DAILY_TASK_TYPES = ("aptupdate", "acmerenew")
NO_DETAILS = LogDetails()
NODE_EVENT_TYPES = (InferredEvent.NODE_BOOT, InferredEvent.NODE_SHUTDOWN, InferredEvent.NODE_LOSS)
NODE_OUTAGE_TYPES = (*NODE_EVENT_TYPES, InferredEvent.HA_RECOVERY)


@dataclass(eq=False, slots=True)
class Entry:
    """One action on the timeline, with its task and subtasks. Times are in seconds since 1970.

    Attributes:
        type: The type of `task`, or an InferredEvent.
        end_time: The current time if the action is still running.
        user: Who asked for the action, or None if nobody is known to have asked.
        is_managed: HA manages the machine now.
        may_be_by_ha: Either HA or root ran the task, and no log has shown which.
        is_waiting: The task is a backup that waits for another backup.
        min_rank: The rank of the failure or stop that this action ended.
        may_lack_steps: The action began before the oldest task that was read.
        is_sample: The log of this entry was read in place of those of a long series of failures.
        has_own_times: The times are those of the backups of a few selected machines.
        outlasts_period: The node was still down at the end of the timeline's period.
        former_machine: The machine that was acted on, if it has been destroyed since.
        window: The bounds of `time`, if that is an estimate.
        outage: The outage that a NODE_LOSS began.
        listed_after: The start of the last task that must be listed before this entry.
        request: The HA request that `task` carried out.
        cause: For a LATE_STOP, the phrase that names the shutdown or reboot.
        subtasks: The successful or running tasks that ran as steps of this action. For the loss of
            a node, the stops of its machines.
        earlier_steps: The steps of a node's event that ended before the period, and are not shown.
        parent: The action of which this entry is a subtask.
        lost_node: The node from which HA recovered the machine.
        job: The name of the backup job, if it is known.
        error: Why the task failed, in Proxmox's words.
    """

    type: str | InferredEvent
    time: int
    end_time: int
    node: str
    vm_id: int | None = None
    task: Task | None = None
    user: str | None = None
    is_managed: bool = False
    may_be_by_ha: bool = False
    effect: Effect = Effect.AS_REQUESTED
    is_waiting: bool = False
    min_rank: Importance = Importance.ROUTINE
    may_lack_steps: bool = False
    is_sample: bool = False
    has_own_times: bool = False
    outlasts_period: bool = False
    former_machine: Lifetime | None = None
    window: StopWindow | None = None
    outage: Outage | None = None
    listed_after: int = 0
    request: Task | None = None
    cause: str = ""
    subtasks: list[Entry] = field(default_factory=list)
    earlier_steps: list[Entry] = field(default_factory=list)
    parent: Entry | None = None
    boot: Boot | None = None
    lost_node: str = ""
    details: LogDetails = NO_DETAILS
    backup: BackupLog | None = None
    job: str = ""
    error: str = ""

    @property
    def actor(self) -> Actor:
        return Actor(self.user, self.may_be_by_ha)

    @property
    def failed(self) -> bool:
        return bool(self.error)

    @property
    def failed_vm_id(self) -> int | None:
        """The first machine whose backup has an error."""
        results = self.backup.results if self.backup else {}
        return next((vm_id for vm_id, result in results.items() if result.error), None)

    @property
    def has_thaw_error(self) -> bool:
        """Whether a backup's log shows a failed thaw. The task can still end with OK."""
        return bool(self.backup and self.backup.has_thaw_error)

    @property
    def is_daily_failure(self) -> bool:
        return self.failed and self.type in DAILY_TASK_TYPES

    @property
    def is_running(self) -> bool:
        if self.task and self.task.is_running:
            return True
        # A bulk action can end before HA has carried out its subtasks.
        return self.vm_id is None and any(subtask.is_running for subtask in self.subtasks)

    @property
    def bounds(self) -> tuple[float, float]:
        """The earliest and the latest time at which the action may have been in progress."""
        if self.outage:
            return self.outage.window.earliest, self.outage.latest_onset
        if self.window:
            return self.window.earliest, self.window.latest
        return self.time, self.end_time

    @property
    def is_exact(self) -> bool:
        """False if only a range of times is known."""
        return not self.window or self.window.is_exact

    @property
    def is_measurement(self) -> bool:
        """Whether the time is only that at which a node's metrics ended."""
        return bool(self.outage and self.outage.onset is Onset.AFTER_LAST_ROW)

    @property
    def is_long(self) -> bool:
        """Whether the action has ended, and took long enough for its end time to matter."""
        return self.end_time - self.time >= LONG_ACTION_SECONDS and not self.is_running

    @property
    def has_unknown_end(self) -> bool:
        """Whether the task was killed, so that `end_time` is only when Proxmox noticed that."""
        if not (self.task and self.failed):
            return False
        earliest_end = self.backup.earliest_end if self.backup else self.task.end_bounds[0]
        return earliest_end < self.end_time

    @property
    def is_node_shutdown(self) -> bool:
        """Whether this entry is a node's shutdown, or a reboot that began with one."""
        return self.type is InferredEvent.NODE_SHUTDOWN or bool(self.boot and self.boot.shutdown)

    @property
    def is_ha_start(self) -> bool:
        """Whether HA may have started a machine on its own, as it does after a node's shutdown."""
        return self.type in START_TYPES and (self.may_be_by_ha or self.user is None)

    @property
    def is_backup_job(self) -> bool:
        """Whether this entry is a scheduled backup, as opposed to a manual one."""
        return self.type == "vzdump" and self.user is None

    @property
    def subject(self) -> Hashable:
        """A key that identifies the machine, node, disk or other resource that was acted on."""
        return self.former_machine or self.vm_id or (self.node, self.task and self.task.id)

    @property
    def target_node(self) -> str:
        """The node that a migration went to, or an empty string if that is unknown."""
        other_nodes = (subtask.node for subtask in self.subtasks if subtask.node != self.node)
        return self.details.target_node or next(other_nodes, "")

    @property
    def importance(self) -> Importance:
        if self.task is None or isinstance(self.type, InferredEvent):
            return Importance.LOSS if self.type in NODE_OUTAGE_TYPES else Importance.DISRUPTION
        is_idle = self.effect is Effect.NONE
        importance = Importance.ROUTINE if is_idle else self.task.type_info.importance
        has_error = self.failed or self.has_thaw_error
        return max(importance, Importance.DISRUPTION) if has_error else importance

    @property
    def rank(self) -> Importance:
        """The priority for a place in the timeline. A failure or stop misleads without its end."""
        return max(self.importance, self.min_rank)

    @property
    def vm_ids(self) -> set[int]:
        """The IDs of all machines that the action is known to involve."""
        ids = {self.vm_id, self.details.new_vm_id, *(subtask.vm_id for subtask in self.subtasks)}
        if self.backup:
            ids.update(self.backup.results, self.backup.stopped_ids)
        return {vm_id for vm_id in ids if vm_id}
