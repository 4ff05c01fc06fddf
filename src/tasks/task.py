"""A task of Proxmox: what it does, when, and how it ended."""

import re
from functools import cache
from typing import NamedTuple

from ..models import KINDS
from ..text.sanitize import sanitize
from ..transport.values import Row, parse_int

WORDS = {  # what some types of tasks do; others say it after the kind of machine, as in qmstart
    "vzdump": "backup",
    "qmigrate": "migration",
    "vzmigrate": "migration",
    "hamigrate": "migration",
    "startall": "bulk start",
    "stopall": "bulk shutdown",
    **dict.fromkeys(("qmstop", "vzstop"), "forced stop"),
    **dict.fromkeys(("qmdelsnapshot", "vzdelsnapshot"), "removal of a snapshot"),
    "hastop": "stop through HA",  # which shuts it down, or cuts its power
    "qmsuspend": "hibernation",
}
KIND = re.compile("^(ha|" + "|".join(kind.task for kind in KINDS.values()) + ")")
MAX_STATUS_CHARS = 1_000  # characters of an exit status: its end may say what to do


class Task(NamedTuple):
    """A task of Proxmox. `status` is its exit status, None while it runs. `id` is mostly a
    machine's, "" for a job of several. `user` is a user, or a token as user@realm!token. Times are
    in seconds since 1970 by the node's clock; `ended` is 0 while it runs."""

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
    def word(self) -> str:
        return word_for(self.type)


@cache
def word_for(kind: str) -> str:
    """Say what a type of task does: backup, migration, or the type without the machine's kind."""
    return WORDS.get(kind) or KIND.sub("", kind)


def is_success(status: str) -> bool:
    """Whether an exit status means success: OK, WARNINGS: 2, or VM 100 already running."""
    return status == "OK" or status.startswith("WARNINGS") or status.endswith("already running")


def parse_task(row: Row) -> Task:
    """Read a row of a list of tasks. Only `status` is free text."""
    status, user = str(row.get("status") or "RUNNING"), str(row.get("user") or "")
    if row.get("tokenid") and "!" not in user:  # while a task runs, the user has it already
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


def task_path(upid: str) -> str:
    """Return nodes/{node}/tasks/{upid}: only the node where a task ran knows it."""
    return f"nodes/{upid.split(':')[1]}/tasks/{upid}"
