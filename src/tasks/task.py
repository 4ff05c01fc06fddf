"""A Proxmox task and the operations that tasks perform."""

import re
from enum import Enum
from typing import NamedTuple, TypedDict

from ..text.sanitize import sanitize
from ..transport.values import Number, parse_int, parse_rows

MAX_STATUS_CHARS = 1_000  # generous, because a long exit status may end with advice


class Operation(Enum):
    """What a task does, whether to a VM, to a container or through HA."""

    START = ("qmstart", "vzstart", "hastart")
    SHUTDOWN = ("qmshutdown", "vzshutdown")
    STOP = ("qmstop", "vzstop")
    HA_STOP = ("hastop",)  # a shutdown or a forced stop: the task does not say which
    REBOOT = ("qmreboot", "vzreboot")
    HIBERNATE = ("qmsuspend",)
    BULK_START = ("startall",)
    BULK_SHUTDOWN = ("stopall",)
    BACKUP = ("vzdump",)
    RESTORE = ("qmrestore", "vzrestore")
    MIGRATE = ("qmigrate", "vzmigrate", "hamigrate")
    CREATE = ("qmcreate", "vzcreate")
    CLONE = ("qmclone", "vzclone")
    DESTROY = ("qmdestroy", "vzdestroy")
    CONVERT_TO_TEMPLATE = ("qmtemplate", "vztemplate")
    SNAPSHOT = ("qmsnapshot", "vzsnapshot")
    DELETE_SNAPSHOT = ("qmdelsnapshot", "vzdelsnapshot")
    ROLLBACK = ("qmrollback", "vzrollback")
    OTHER = ()


OPERATIONS = {type_: operation for operation in Operation for type_ in operation.value}
LABELS = {  # any other task is labelled with its type, minus the prefix
    Operation.BACKUP: "backup",
    Operation.MIGRATE: "migration",
    Operation.BULK_START: "bulk start",
    Operation.BULK_SHUTDOWN: "bulk shutdown",
    Operation.STOP: "forced stop",
    Operation.DELETE_SNAPSHOT: "removal of a snapshot",
    Operation.HA_STOP: "stop through HA",
    Operation.HIBERNATE: "hibernation",
}
TYPE_PREFIX = re.compile("^(ha|qm|vz)")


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
        return f"nodes/{self.node}/tasks/{self.upid}"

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
    def operation(self) -> Operation:
        return OPERATIONS.get(self.type, Operation.OTHER)

    @property
    def kind(self) -> Operation | str:
        """A key that is equal for tasks that do the same thing."""
        return OPERATIONS.get(self.type, self.type)

    @property
    def label(self) -> str:
        """A noun for display, such as "backup". Logic uses `operation` instead."""
        return LABELS.get(self.operation) or TYPE_PREFIX.sub("", self.type)


def is_success(status: str) -> bool:
    """Whether an exit status means success.

    Examples: "OK", "WARNINGS: 2", "VM 100 already running".
    """
    return status == "OK" or status.startswith("WARNINGS") or status.endswith("already running")


def parse_task(row: TaskRow) -> Task:
    """Parse a row of a task list. Only `status` is free text that needs sanitising."""
    status = str(row.get("status") or "RUNNING")
    user = str(row.get("user") or "")
    if row.get("tokenid") and "!" not in user:  # a running task's user includes the token
        user += f"!{row['tokenid']}"
    return Task(
        upid=str(row.get("upid") or ""),
        type=str(row.get("type") or ""),
        status=None if status == "RUNNING" else sanitize(status, MAX_STATUS_CHARS),
        start_time=parse_int(row.get("starttime")) or 0,
        end_time=parse_int(row.get("endtime")) or 0,
        node=str(row.get("node") or ""),
        id=str(row.get("id") or ""),
        user=user,
    )


def parse_log_lines(data: object) -> list[str]:
    """Parse the log of a task or a replication job into its lines."""
    return [str(row.get("t")) for row in parse_rows(data)]


def task_path(upid: str) -> str:
    """Return the API path of a task. Only the node that ran a task can report on it."""
    return f"nodes/{upid.split(':')[1]}/tasks/{upid}"
