"""Whether a stop that ended no run on record is known to have found its machine stopped.

A VM can run without a successful start task: a start can work although its task fails, and a live
import or restore has no such task.
"""

from itertools import takewhile

from ..tasks.task import Task, had_no_effect
from ..tasks.task_lists import (
    TYPES_LEAVING_MACHINE_RUNNING,
    TYPES_LEAVING_MACHINE_STOPPED,
    TaskHistory,
)
from .boots import fetch_next_boot
from .lifetimes import LIVE_ARRIVAL_TYPES, Lifetime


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
