"""When a VM may have been paused or frozen.

The process of such a VM runs, so its uptime and its RRD data do not show the pause. QEMU also
freezes a guest without a task, as when its storage is full. Only the resume task is then on record.

A backup in suspend mode pauses a VM for seconds, and lets it continue without a task. Its resume
task comes only when the VM's backup ends (PVE/VZDump.pm).
"""

from typing import NamedTuple

from ...text.period import Span
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from .lifetimes import Lifetime
from .runs import fetch_backups

# A pause cannot have begun before the last task of one of these types.
STATE_CHANGE_TYPES = ("qmstart", "qmpause", "qmresume", "qmsuspend")


class Pause(NamedTuple):
    """A pause from its earliest possible start, and the backup that may have caused it."""

    span: Span
    backup: Task | None


def fetch_possible_pauses(history: TaskHistory, lifetime: Lifetime) -> list[Pause]:
    """Return each pause that a resume task ended."""
    pauses = []
    previous: Task | None = None
    for task in lifetime.tasks:
        is_change = task.type in STATE_CHANGE_TYPES and task.succeeded
        if not is_change or task.found_machine_running or task in lifetime.migration_by_step:
            continue
        # A hibernated VM has no process, and a resume task starts it.
        if task.type == "qmresume" and not (previous and previous.type == "qmsuspend"):
            span = Span(previous.start_time if previous else lifetime.start, task.end_time)
            pauses.append(Pause(span, _fetch_backup(history, lifetime, previous, task)))
        previous = task
    return pauses


def _fetch_backup(
    history: TaskHistory, lifetime: Lifetime, previous: Task | None, resume: Task
) -> Task | None:
    """Return the backup task within which root both paused and resumed a VM."""
    if not (previous and previous.type == "qmpause" and previous.is_by_root and resume.is_by_root):
        return None
    backups = fetch_backups(history, lifetime, resume.node, resume.start_time, resume.start_time)
    return next((backup for backup in backups if backup.start_time <= previous.start_time), None)
