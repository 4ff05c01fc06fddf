"""Whether the memory that a hibernation has saved (the option `vmstate`) is known to be current.

Each start loads that memory, with or without the lock "suspended". A resume removes the option and
the lock only as its last step, so a VM keeps both if a resume fails or times out after QEMU has
started (`vm_start_nolock` in QemuServer.pm). The memory is then older than the disks.

A token without Sys.Audit sees only its own tasks. It has no proof of another user's hibernation,
and misses another user's resume after a hibernation of its own.
"""

from collections.abc import Iterable
from operator import attrgetter

from ...models import Machine
from ...transport.values import Row
from ..history.lifetimes import LIFECYCLE_TYPES
from ..tasks.task import Task
from .starts import MAX_UPTIME_LAG, had_no_effect

HIBERNATION_LOCK = "suspended"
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


def runs_with_leftover_memory(vm: Machine, tasks: Iterable[Task]) -> bool:
    """Whether a VM runs with the lock of a hibernation, after a failed or forgotten resume.

    The `tasks` must include every running one.
    """
    if not vm.runs or vm.lock != HIBERNATION_LOCK or vm.task:
        return False
    if last := _find_deciding_task(task for task in tasks if not task.found_machine_running):
        return last.failed
    return (vm.uptime or 0) > MAX_UPTIME_LAG  # a resume may have begun since the tasks were read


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
