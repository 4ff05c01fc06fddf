"""Report running backup tasks."""

from collections.abc import Iterator

from ...cluster.tasks.task_types import Operation
from ...text.times import DAY
from .base import Finding, RuleContext, Severity


def check_running_backups(context: RuleContext) -> Iterator[Finding]:
    """Report each running backup, with a warning if it started more than a day ago.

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
        yield Finding(severity, text)
