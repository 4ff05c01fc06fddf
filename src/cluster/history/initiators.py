"""Whether somebody asked for a guest's shutdown, or a backup or a node ran it as a step.

Such a step is an ordinary shutdown task by root@pam, so only its time tells it from a request.
"""

from enum import Enum, auto

from ...models import Machine
from ..tasks.logs import fetch_vzdump_logs
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from ..tasks.vzdump_log import BackupLog
from .boots import fetch_next_boot
from .lifetimes import Lifetime, get_lifetime
from .runs import Run, fetch_backups, fetch_backups_during


class Initiator(Enum):
    """On whose behalf a task ran."""

    USER = auto()  # a person or a script
    NODE = auto()  # its bulk shutdown before a boot
    BACKUP = auto()  # in stop mode
    UNKNOWN = auto()  # a backup was running, and its log could not be read

    @property
    def may_be_backup(self) -> bool:
        return self in (Initiator.BACKUP, Initiator.UNKNOWN)


def fetch_initiator(history: TaskHistory, machine: Machine, task: Task) -> Initiator:
    """Return on whose behalf a machine's task ran, whether it succeeded or not."""
    if fetch_boot_time_after_step(history, task):
        return Initiator.NODE
    lifetime = get_lifetime(history, machine)
    backups = fetch_backups_during(history, lifetime, task)
    logs = fetch_vzdump_logs(history.reader, backups).values()
    if any(_probe_backup_step(history, task, lifetime, log) for log in logs):
        return Initiator.BACKUP
    return Initiator.UNKNOWN if any(log.fetch_error for log in logs) else Initiator.USER


def _probe_backup_step(
    history: TaskHistory, shutdown: Task, lifetime: Lifetime, log: BackupLog
) -> bool:
    """Whether root's shutdown began within a section of the log that shut the machine down."""
    if lifetime.vm_id not in log.stopped_ids:
        return False
    section = log.results.get(lifetime.vm_id)
    if not section:  # it has not ended yet
        return True
    work_start = _fetch_start_of_work(history, lifetime, log, shutdown)
    shutdowns = [
        task
        for task in lifetime.tasks
        if task.type == shutdown.type and task.is_by_root and task.start_time >= work_start
    ]
    steps = [
        task for task in shutdowns if section.start_time <= task.start_time <= section.end_time
    ]
    # A section without its step has wrong times, as after a long hook or a wait for the lock. The
    # job's first shutdown then counts as the step.
    return shutdown in (steps or shutdowns[:1])


def _fetch_start_of_work(
    history: TaskHistory, lifetime: Lifetime, log: BackupLog, step: Task
) -> int:
    """Return the earliest time at which a backup that may have run a `step` began its work."""
    task = log.task
    if not (log.has_waited and task.is_running):  # the end of a task dates its log's sections
        return task.start_time
    backups = fetch_backups(history, lifetime, task.node, task.start_time, step.start_time)
    return max([task.start_time, *(b.end_time for b in backups if b.end_time <= step.start_time)])


def fetch_shutdown_without_restart(history: TaskHistory, vm: Machine, run: Run) -> Task | None:
    """Return a run's last shutdown, if a backup ran it and then failed to start the VM again.

    A backup normally resumes its VM without a task. It runs a start task only if QEMU is not
    running at the end (`exec_backup_task` in VZDump.pm).
    """
    lifetime = get_lifetime(history, vm)
    tasks = [task for task in lifetime.tasks if run.start <= task.start_time < run.end]
    changes = [task for task in tasks if task.type in ("qmshutdown", "qmresume") and task.succeeded]
    if not changes:
        return None
    last = changes[-1]
    has_failed_restart = any(
        backup.overlaps(task.start_time, task.start_time)
        for backup in fetch_backups_during(history, lifetime, last)
        for task in tasks[tasks.index(last) :]
        if task.type == "qmstart" and task.is_by_root and task.failed
    )
    if has_failed_restart and fetch_initiator(history, vm, last) is Initiator.BACKUP:
        return last
    return None


def fetch_boot_time_after_step(history: TaskHistory, task: Task) -> float:
    """Return a node's next boot if a task was a step of the node's shutdown, and otherwise 0."""
    if not task.is_by_root:
        return 0
    boot = fetch_next_boot(history, task.node, task.start_time)
    if boot and boot.shutdown and boot.shutdown.overlaps(task.start_time, task.start_time):
        return boot.time
    return 0
