"""Whether a stop is known to have found its machine stopped.

A VM can run without a successful start task: a start can work although its task fails, and a live
import or restore has no such task.
"""

from itertools import takewhile

from ...models import Machine
from ..tasks.task import Task, had_no_effect
from ..tasks.task_lists import (
    TYPES_LEAVING_MACHINE_RUNNING,
    TYPES_LEAVING_MACHINE_STOPPED,
    TaskHistory,
)
from .boots import fetch_next_boot
from .lifetimes import (
    LIVE_ARRIVAL_TYPES,
    START_TYPES,
    STOP_TYPES,
    TYPES_WAITING_FOR_GUEST,
    Lifetime,
    list_own_tasks,
)


def probe_may_have_run(history: TaskHistory, lifetime: Lifetime, stop: Task) -> bool:
    """Whether a failed start or a live arrival may have left a machine running until a stop."""
    last = None
    for task in takewhile(lambda task: task != stop, lifetime.tasks):
        if task.type in TYPES_LEAVING_MACHINE_RUNNING and not had_no_effect(task.status):
            last = task if task.failed else None
        elif task.type in LIVE_ARRIVAL_TYPES and task.succeeded:
            last = task
        elif task.type in TYPES_LEAVING_MACHINE_STOPPED and task.succeeded and task.guest_type:
            last = None  # a request to HA has no guest type, and stops nothing
    if not last:
        return False
    boot = fetch_next_boot(history, stop.node, last.start_time)
    return not boot or boot.time > stop.start_time


def list_effective_shutdowns(history: TaskHistory, machine: Machine) -> list[Task]:
    """Return the finished tasks that asked a machine to shut down while it ran, oldest first."""
    shutdowns = []
    off_since = 0
    for task in list_own_tasks(history, machine):
        if task.type in START_TYPES:
            off_since = 0
        is_shutdown = task.type in TYPES_WAITING_FOR_GUEST and task.guest_type == machine.type
        # A second request finds the VM off, perhaps after a wait for the lock, and ends with OK.
        was_off = off_since and task.end_time <= max(task.start_time, off_since) + 1
        if is_shutdown and not (task.is_running or had_no_effect(task.status) or was_off):
            shutdowns.append(task)
        if task.type in STOP_TYPES and task.succeeded:
            off_since = task.end_time
    return shutdowns
