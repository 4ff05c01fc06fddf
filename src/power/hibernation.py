"""Keep a start from loading saved memory that is older than the VM's disks.

A resume that cannot free the saved memory fails, but the VM runs and keeps the lock "suspended"
(`vm_start_nolock` in QemuServer.pm). Once it is off again, it looks like a hibernated VM, and only
its tasks tell the two apart. A VM that was only unlocked loads the memory too, and is not checked.
After more than MAX_START_LOGS failed starts, the start is refused, because some logs stay unread.
"""

from itertools import takewhile

from ..cluster.tasks.logs import build_log_endpoint
from ..cluster.tasks.task import KILLED_STATUS, Task, parse_log_lines
from ..models import ProxmoxError
from ..transport.reader import ClusterReader
from .request import PowerRequest

RESUME_TYPES = ("qmstart", "qmresume")
MAX_START_LOGS = 30
RESUMED_LINE = "Resumed VM"  # the guest runs by then
UNKNOWN_AGE_NOTE = (
    "The VM was locked as hibernated, and its tasks do not prove that it has not run since, so a "
    "start loads saved memory of unknown age."
)


def build_reboot_error(request: PowerRequest) -> ProxmoxError:
    """Return the error for the reboot of a VM that is off and locked as hibernated."""
    hibernation, later_starts = _find_last_hibernation(request.earlier_tasks)
    advice = (
        "Its tasks do not prove that its saved memory is current, so ask an administrator before "
        "you start it."
    )
    if hibernation and not later_starts:
        advice = "Call start_machine to resume it."
    cause = f"{request.before.label} is off and locked as hibernated, so it cannot be rebooted"
    return ProxmoxError(cause, advice)


def check_saved_memory(reader: ClusterReader, request: PowerRequest) -> str:
    """Return a note if the memory's age is unknown. Raises ProxmoxError if it may be outdated."""
    machine = request.before
    hibernation, later_starts = _find_last_hibernation(request.earlier_tasks)
    endpoints = {t: build_log_endpoint(t, parse_log_lines) for t in later_starts[:MAX_START_LOGS]}
    logs = [log for log in reader.fetch_many(endpoints).values() if isinstance(log, list)]
    if any(line.startswith(RESUMED_LINE) for log in logs for line in log):
        raise ProxmoxError(
            f"{machine.label} is locked as hibernated, but a task's log shows that it was resumed "
            "after its last known hibernation. A start would load saved memory that is older than "
            "the disks, which can corrupt them",
            f"An administrator can discard that memory by running qm set {machine.vm_id} --delete "
            f"vmstate on {machine.node}, and the VM can then be started. After qm unlock, Proxmox "
            "would still load the memory.",
        )
    if not request.has_read_tasks or len(logs) < len(later_starts):
        raise ProxmoxError(
            f"{machine.label} is locked as hibernated, and not all of its tasks and their logs "
            "were read, so it is unknown whether its saved memory is older than its disks",
            "Try again in a minute. If that fails too, ask an administrator to check whether the "
            "VM has run since its hibernation.",
        )
    # A task that died with its node may have lost the end of its log.
    have_failed_early = all(task.failed and task.status != KILLED_STATUS for task in later_starts)
    return "" if hibernation and have_failed_early else UNKNOWN_AGE_NOTE


def _find_last_hibernation(tasks: list[Task]) -> tuple[Task | None, list[Task]]:
    """Return the last hibernation if it is known to have succeeded, and the starts after it.

    `tasks` are newest first. A token without Sys.Audit sees only its own starts. One that succeeded
    has removed the lock of its time, so a hibernation that is not on record came after it.
    """
    starts: list[Task] = []
    for task in tasks:
        if task.type == "qmsuspend" and (task.succeeded or task.status == KILLED_STATUS):
            return task if task.succeeded else None, starts
        if task.type in RESUME_TYPES:
            starts.append(task)
    return None, list(takewhile(lambda t: t.failed or t.found_machine_running, starts))
