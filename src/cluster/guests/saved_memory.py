"""Whether the memory that a hibernation has saved (the option `vmstate`) is known to be current.

Each start loads that memory, with or without the lock "suspended". A resume removes the option and
the lock only as its last step, so a VM keeps both if a resume fails or times out after QEMU has
started (`vm_start_nolock` in QemuServer.pm). The memory is then older than the disks.

A token without Sys.Audit sees only its own tasks. It has no proof of another user's hibernation,
and misses another user's resume after a hibernation of its own.
"""

from collections.abc import Iterable
from operator import attrgetter

from ...models import HIBERNATION_LOCK, Machine
from ...transport.endpoints import PERMISSIONS
from ...transport.permissions import has_privilege
from ...transport.pvestatd import REPORT_LIFETIME
from ...transport.values import Row
from ..history.lifetimes import LIFECYCLE_TYPES, get_lifetime
from ..tasks.task import Task, had_no_effect
from ..tasks.task_lists import TaskHistory
from .starts import MAX_UPTIME_LAG

SAVING_LOCK = "suspending"  # set with `vmstate`, before the memory is written
HIBERNATION_TYPE = "qmsuspend"  # a suspend to RAM is a qmpause
MEMORY_TASK_TYPES = (HIBERNATION_TYPE, "qmstart", "qmresume")
QEMU_EXIT_SECONDS = 30  # a hibernation ends without waiting for its QEMU process to exit


def has_saved_memory(pending_rows: Iterable[Row]) -> bool:
    return any(row.get("key") == "vmstate" for row in pending_rows)


def is_memory_current(vm: Machine, tasks: Iterable[Task]) -> bool:
    """Whether a VM is off and locked as hibernated, and its tasks show no run since then."""
    is_off_and_locked = vm.status == "stopped" and vm.lock == HIBERNATION_LOCK
    return is_off_and_locked and _find_final_hibernation(tasks) is not None


def is_memory_in_use(vm: Machine, tasks: list[Task], now: float) -> bool:
    """Whether a VM is in the middle of a hibernation or a resume."""
    if any(task.is_running and task.type in MEMORY_TASK_TYPES for task in tasks):
        return True
    hibernation = _find_final_hibernation(tasks)
    return bool(vm.runs and hibernation and now - hibernation.end_time < QEMU_EXIT_SECONDS)


def has_failed_resume(tasks: Iterable[Task]) -> bool:
    """Whether the last task that may have loaded or saved a VM's memory has failed."""
    last = _find_last_attempt(tasks)
    return bool(last and last.failed)


def probe_leftover_memory(history: TaskHistory, vm: Machine) -> bool:
    """Whether a VM runs with the lock of a hibernation, after a failed or forgotten resume.

    The status can be minutes old, and the memory of a VM that has gone off since may be current.
    """
    if not vm.runs or vm.lock != HIBERNATION_LOCK or vm.task or history.is_empty:
        return False
    uptime = vm.uptime or 0
    sees_all_tasks = has_privilege(history.reader.fetch_dict(PERMISSIONS), "/", "Sys.Audit")
    if last := _find_last_attempt(get_lifetime(history, vm).tasks):
        has_outlived_task = uptime > last.end_time - last.start_time
        # A QEMU process that began after the task shows that the token has missed a start.
        is_later_process = history.reader.now - uptime > last.end_time + REPORT_LIFETIME
        return last.failed and has_outlived_task and (sees_all_tasks or not is_later_process)
    may_miss_hibernation = not sees_all_tasks or (not vm.live and vm.node not in history.indexes)
    may_miss_resume = uptime <= MAX_UPTIME_LAG
    return not (may_miss_hibernation or may_miss_resume)


def _find_last_attempt(tasks: Iterable[Task]) -> Task | None:
    return _find_deciding_task(task for task in tasks if not task.found_machine_running)


def _find_final_hibernation(tasks: Iterable[Task]) -> Task | None:
    """Return the last hibernation if it has succeeded, and no later task may have run the guest."""
    last = _find_deciding_task(tasks)
    return last if last and last.type == HIBERNATION_TYPE and last.succeeded else None


def _find_deciding_task(tasks: Iterable[Task]) -> Task | None:
    deciding = filter(_decides_on_memory, tasks)
    return max(deciding, key=attrgetter("start_time", "upid"), default=None)


def _decides_on_memory(task: Task) -> bool:
    if task.type in LIFECYCLE_TYPES:  # an earlier hibernation was another VM's
        return task.succeeded
    return task.type in MEMORY_TASK_TYPES and not had_no_effect(task.status)
