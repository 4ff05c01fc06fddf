"""When a VM may have been paused or frozen.

The process of such a VM runs, so its uptime and its RRD data do not show the pause. QEMU also
freezes a guest without a task, as when its storage is full. Only the resume task is then on record.

A backup in suspend mode pauses a VM for seconds, and lets it continue without a task. Its resume
task comes only when the backup ends (PVE/VZDump.pm). That does not count as a pause.
"""

from ...text.period import Span
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from .lifetimes import Lifetime
from .runs import list_backups

# A pause cannot have begun before the last task of one of these types.
STATE_CHANGE_TYPES = ("qmstart", "qmpause", "qmresume", "qmsuspend")


def list_possible_pauses(history: TaskHistory, lifetime: Lifetime) -> list[Span]:
    """Return each pause that a resume task ended, from its earliest possible start."""
    pauses = []
    previous: Task | None = None
    for task in lifetime.tasks:
        is_change = task.type in STATE_CHANGE_TYPES and task.succeeded
        if not is_change or task.found_machine_running or task in lifetime.migration_by_step:
            continue
        if task.type == "qmresume" and _ends_pause(history, lifetime, previous, task):
            pauses.append(Span(previous.start_time if previous else lifetime.start, task.end_time))
        previous = task
    return pauses


def _ends_pause(
    history: TaskHistory, lifetime: Lifetime, previous: Task | None, resume: Task
) -> bool:
    if not previous:
        return True
    if previous.type == "qmsuspend":  # a hibernated VM has no process, and a resume task starts it
        return False
    if previous.type == "qmpause" and previous.is_by_root and resume.is_by_root:
        backups = list_backups(
            history, lifetime, previous.node, previous.start_time, previous.start_time
        )
        return not any(backup.overlaps(resume.start_time, resume.start_time) for backup in backups)
    return True
