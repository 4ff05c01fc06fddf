"""A Proxmox task, as the task lists report it."""

import math
import re
from functools import lru_cache
from typing import NamedTuple, TypedDict

from ...models import KINDS
from ...text.sanitize import sanitize, shorten
from ...transport.values import Number, parse_int, parse_rows
from .task_types import MACHINE_SUBJECT, OPERATION_BY_TYPE, Operation, TaskType, look_up_task_type

MAX_STATUS_CHARS = 1_000  # generous, because a long exit status may end with advice
MAX_LINE_CHARS = 32_000  # limits the time that the patterns take
ROOT_USER = "root@pam"  # a person, a script, or Proxmox itself
HA_OR_ROOT = f"HA or {ROOT_USER}"
KILLED_STATUS = "unexpected status"  # Proxmox read no exit status in the log, as after a kill
ALREADY_RUNNING = "already running"
ERRORS_WITHOUT_EFFECT = (
    "start failed: QEMU exited with code",
    "VM is locked",
    "can't lock file '/var/lock/qemu-server/",  # a resume locks its storage after the guest has run
)
GUEST_TYPE_BY_PREFIX = {kind.task: guest_type for guest_type, kind in KINDS.items()}
QEMU_OPTIONS = re.compile(r" -id \d+ -name .*")
COMMAND_FAILED = "' failed: "
UPTIME_TICKS_PER_SECOND = 100
VM_ID_IN_TASK_ID = re.compile(r"(\d+)(?:$|@|-\w+>)", re.ASCII)


class TaskRow(TypedDict, total=False):
    """A row of /cluster/tasks or nodes/{node}/tasks."""

    upid: str
    type: str
    status: str
    starttime: Number
    endtime: Number
    node: str
    id: str
    user: str
    tokenid: str


class Task(NamedTuple):
    """A running or finished Proxmox task.

    Attributes:
        status: The exit status, or None while the task is running.
        start_time: Seconds since 1970, by the node's clock.
        end_time: Seconds since 1970, or 0 while the task is running.
        id: What the task works on, usually a machine's ID. Empty for a job on several machines.
        user: A user, or an API token as user@realm!token.
    """

    upid: str
    type: str
    status: str | None
    start_time: int
    end_time: int
    node: str
    id: str
    user: str

    @property
    def path(self) -> str:
        return f"nodes/{self.node}/tasks/{_escape_upid(self.upid)}"

    @property
    def is_by_root(self) -> bool:
        return self.user == ROOT_USER

    @property
    def is_running(self) -> bool:
        return self.status is None

    @property
    def succeeded(self) -> bool:
        return self.status is not None and is_success(self.status)

    @property
    def failed(self) -> bool:
        return self.status is not None and not is_success(self.status)

    @property
    def end_bounds(self) -> tuple[int, int]:
        """A task that dies, as with its node, gets its `end_time` only when Proxmox notices."""
        return self.start_time if self.status == KILLED_STATUS else self.end_time, self.end_time

    @property
    def found_machine_running(self) -> bool:
        """Whether this is a start that had nothing to do."""
        return self.status is not None and self.status.endswith(ALREADY_RUNNING)

    @property
    def operation(self) -> Operation:
        return OPERATION_BY_TYPE.get(self.type, Operation.OTHER)

    @property
    def equivalence_key(self) -> Operation | str:
        """A key that is equal for equivalent task types, such as qmstart, vzstart and hastart."""
        return OPERATION_BY_TYPE.get(self.type, self.type)

    @property
    def type_info(self) -> TaskType:
        """The display text and the importance of this task's type."""
        return look_up_task_type(self.type, self.id)

    @property
    def label(self) -> str:
        """The task type as a noun for display, such as "backup". Use `operation` in logic."""
        return self.type_info.label

    @property
    def vm_id(self) -> int | None:
        """The ID of the machine that the task works on, if there is one."""
        return _parse_vm_id(self.type, self.id)

    @property
    def guest_type(self) -> str | None:
        """The type of the machine, qemu or lxc, if the task's type shows it."""
        return None if self.type == "vzdump" else GUEST_TYPE_BY_PREFIX.get(self.type[:2])

    @property
    def node_uptime(self) -> float:
        """The node's uptime in seconds when the task started, or infinity if it is unknown.

        The fourth field of a UPID is the start time of the task's process, in ticks since the boot.
        It has eight or nine digits (PVE/UPID.pm).
        """
        match = re.match(r"UPID:[^:]+:\w+:([0-9A-F]{8,9}):", self.upid)
        return int(match[1], 16) / UPTIME_TICKS_PER_SECOND if match else math.inf

    def overlaps(self, start: float, end: float) -> bool:
        """Whether the task was running at any time from `start` to `end`, both included."""
        return self.start_time <= end and (self.end_time or math.inf) >= start


@lru_cache(maxsize=8192)  # a cluster has thousands of tasks, but few distinct pairs
def _parse_vm_id(task_type: str, task_id: str) -> int | None:
    """Extract the machine ID from a task ID such as "104", "104@usb" or "104-scsi1>105-scsi1"."""
    match = VM_ID_IN_TASK_ID.match(task_id)
    # A pool, a storage or a Ceph OSD may have a number as its name.
    names_machine = (
        "@" in task_id or look_up_task_type(task_type, task_id).subject == MACHINE_SUBJECT
    )
    return int(match[1]) if match and names_machine else None


def is_success(status: str) -> bool:
    """Whether an exit status means success.

    Examples: "OK", "WARNINGS: 2", "VM 100 already running".
    """
    return status == "OK" or status.startswith("WARNINGS") or status.endswith(ALREADY_RUNNING)


def had_no_effect(exit_status: str | None) -> bool:
    """Whether a VM's task has failed with an error which shows that it did not run the guest."""
    return exit_status is not None and exit_status.startswith(ERRORS_WITHOUT_EFFECT)


def parse_task(row: TaskRow) -> Task:
    """Parse a row of a task list. The exit status and the user are sanitised."""
    user = str(row.get("user") or "")
    if row.get("tokenid") and "!" not in user:  # a running task's user includes the token
        user += f"!{row['tokenid']}"
    return Task(  # keyword arguments are slow, and a call can parse 20,000 tasks
        str(row.get("upid") or ""),
        str(row.get("type") or ""),
        _parse_status(shorten(str(row.get("status") or "RUNNING"), MAX_LINE_CHARS)),
        parse_int(row.get("starttime")) or 0,
        parse_int(row.get("endtime")) or 0,
        str(row.get("node") or ""),
        str(row.get("id") or ""),
        _parse_user(user),
    )


_parse_user = lru_cache(maxsize=256)(sanitize)  # a cluster has few users


@lru_cache(maxsize=256)  # nearly all tasks have the same few
def _parse_status(status: str) -> str | None:
    return None if status == "RUNNING" else parse_exit_status(status)


def parse_exit_status(status: str) -> str:
    """Sanitise an exit status. QEMU's options would bury the reason, which comes after them."""
    command, separator, reason = status.rpartition(COMMAND_FAILED)
    return sanitize(QEMU_OPTIONS.sub(" ...", command) + separator + reason, MAX_STATUS_CHARS)


def parse_log_lines(data: object) -> list[str]:
    """Parse the log of a task or a replication job into its lines, and cut very long ones."""
    return [str(row.get("t"))[:MAX_LINE_CHARS] for row in parse_rows(data)]


def build_task_path(upid: str) -> str:
    """Return the API path of a task. Only the node that ran the task can serve this path."""
    return f"nodes/{upid.split(':')[1]}/tasks/{_escape_upid(upid)}"


def _escape_upid(upid: str) -> str:
    """A user's name can have these characters, such as the # of a guest in Entra ID."""
    return upid.replace("%", "%25").replace("#", "%23").replace("?", "%3F")


def parse_task_type(upid: str) -> str:
    """Return a UPID's task type. Do not search the whole UPID, which has the user's name too."""
    return upid.split(":")[5]


def parse_start_time(upid: str) -> int:
    return int(upid.split(":")[4], 16)
