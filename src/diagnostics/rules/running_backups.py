"""Report running backup tasks."""

from collections.abc import Iterator

from ...cluster.tasks.logs import fetch_vzdump_logs
from ...cluster.tasks.task import Task
from ...cluster.tasks.task_types import Operation
from ...cluster.tasks.vzdump_log import BackupLog
from ...text.formatting import format_duration
from ...text.times import DAY, HOUR
from .base import Finding, RuleContext, Severity

MIN_SLOW_BACKUP_DURATION = 2 * HOUR
SLOW_BACKUP_RATIO = 10  # compared with the last backup of the same container to the same storage


def check_running_backups(context: RuleContext, logs: list[BackupLog]) -> Iterator[Finding]:
    """Report each running backup, with a warning if it takes far too long.

    list_machines gets only the backups that are working on one of its machines.
    """
    reader = context.reader
    history = context.fetch_history()
    for task in history.running:
        if task.operation is not Operation.BACKUP:
            continue
        if not context.is_cluster_wide and not any(
            machine.node == task.node and machine.task and machine.task.since == task.start_time
            for machine in context.fetch_machines()
        ):
            continue
        is_waiting = task in history.waiting
        activity = "waiting for another backup" if is_waiting else "running"
        since = reader.fetch_time_formatter().format_with_age(task.start_time)
        text = f"A backup on {task.node} has been {activity} since {since}."
        severity = Severity.OK
        if task.start_time < reader.now - DAY and not is_waiting:
            severity = Severity.WARNING
            text += " It may be stuck. Check its task log."
        elif delay := _explain_slow_container(context, task, logs):
            severity = Severity.WARNING
            text += f" {delay} Check the task log."
        yield Finding(severity, text)


def _explain_slow_container(context: RuleContext, task: Task, logs: list[BackupLog]) -> str:
    """Name the container that a backup is at, if that takes hours, and much longer than last time.

    A VM's backup can be that much slower for a good reason: it is no longer incremental.
    """
    log = fetch_vzdump_logs(context.reader, [task])[task]
    machine = context.fetch_machines_by_id().get(log.current_id)
    if not machine or machine.type != "lxc":
        return ""
    start = max((result.end_time for result in log.results.values()), default=task.start_time)
    seconds = int(context.reader.now) - start
    for earlier in logs:
        result = earlier.results.get(machine.vm_id)
        if result and result.is_good and result.start_time and earlier.storage == log.storage:
            usual = result.end_time - result.start_time
            if seconds < max(MIN_SLOW_BACKUP_DURATION, SLOW_BACKUP_RATIO * usual):
                break
            return (
                f"It has spent {format_duration(seconds)} on {machine.short}, whose last backup "
                f"to that storage took {format_duration(usual)}."
            )
    return ""
