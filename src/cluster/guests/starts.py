"""Whether the start of a machine has worked. The power tools and the lists both ask here.

The status "running" only means that a process exists. If QEMU hangs while it opens a disk, the
start task times out, but Proxmox goes on reporting the VM as running.
"""

import math
import re
from collections.abc import Iterable, Sequence
from enum import Enum, auto
from typing import NamedTuple

from ...models import Machine
from ..parsing import GuestStatus
from ..tasks.task import ALREADY_RUNNING, Task, is_success

LOCK_ERROR = re.compile("is locked|can't lock")  # on the machine, or on a storage
MAX_UPTIME_LAG = 15  # seconds, in /cluster/resources


class StartResult(Enum):
    """Whether a start has worked. BOOTED says nothing about the guest's operating system."""

    BOOTED = auto()
    FAILED = auto()
    UNCONFIRMED = auto()


class StartEvidence(NamedTuple):
    """What is known about the start of a machine that has a process.

    Attributes:
        exit_statuses: Those of the start tasks that were seen, with None for a running task. A
            task can be missing: its list may be lost, and a token without Sys.Audit does not see
            the start that root runs after a reboot or for HA.
        qemu_responds: Whether QEMU or the guest agent answered after the tasks were read.
    """

    exit_statuses: Sequence[str | None]
    qemu_responds: bool = False


def judge_start(machine: Machine, evidence: StartEvidence) -> StartResult:
    """Decide whether the start of a machine that has a process has worked."""
    # A start that found the process already there says nothing about it.
    ended = [
        status
        for status in evidence.exit_statuses
        if status is not None and not status.endswith(ALREADY_RUNNING)
    ]
    if any(map(is_success, ended)):
        return StartResult.BOOTED
    if None in evidence.exit_statuses:
        return StartResult.UNCONFIRMED
    if evidence.qemu_responds:  # with slow storage, a VM can boot after its task has timed out
        return StartResult.BOOTED
    if ended:
        return StartResult.FAILED
    if machine.type == "lxc" and machine.uptime:  # it has an uptime only once its init runs
        return StartResult.BOOTED
    return StartResult.UNCONFIRMED


def has_qemu_responded(status: GuestStatus) -> bool:
    """Whether QEMU answered for this status/current response. `qmpstatus` does not show that."""
    return "running-qemu" in status


def list_starts_of_process(tasks: Iterable[Task], machine: Machine, now: float) -> list[Task]:
    """Return the start tasks that say something about a VM's process.

    These are the starts that may have launched it, and later ones that have not failed.
    """
    if not machine.uptime:
        return []
    launch = now - machine.uptime
    return [
        task
        for task in tasks
        if task.type == "qmstart" and task.overlaps(launch - MAX_UPTIME_LAG, math.inf)
        if not (task.failed and _was_unable_to_launch(task, launch))
    ]


def _was_unable_to_launch(task: Task, launch: float) -> bool:
    is_later = task.start_time > launch + MAX_UPTIME_LAG
    return is_later or bool(LOCK_ERROR.search(task.status or ""))
