"""When a VM may have been paused or frozen.

The process of such a VM runs, so its uptime and its RRD data do not show the pause. QEMU also
freezes a guest without a task, as when its storage is full. Only the resume task is then on record.
"""

from ...text.period import Span
from .lifetimes import Lifetime

# A pause cannot have begun before the last task of one of these types.
STATE_CHANGE_TYPES = ("qmstart", "qmpause", "qmresume", "qmsuspend")


def list_possible_pauses(lifetime: Lifetime) -> list[Span]:
    """Return each pause that a resume task ended, from its earliest possible start."""
    pauses = []
    since = lifetime.start
    is_hibernated = False  # the VM then has no process, and a resume task starts it
    for task in lifetime.tasks:
        is_change = task.type in STATE_CHANGE_TYPES and task.succeeded
        if not is_change or task.found_machine_running or task in lifetime.migration_by_step:
            continue
        if task.type == "qmresume" and not is_hibernated:
            pauses.append(Span(since, task.end_time))
        since = task.start_time
        is_hibernated = task.type == "qmsuspend"
    return pauses
