"""Report running backup tasks."""

from collections.abc import Iterator

from ....cluster.backups.job_config import fetch_enabled_jobs
from ....cluster.backups.record import BackupRecord
from ....cluster.backups.runs import may_be_stuck
from ....cluster.tasks.logs import fetch_vzdump_logs
from ....cluster.tasks.task_types import Operation
from ....cluster.tasks.vzdump_log import BackupLog
from ....models import ProxmoxError
from ....text.formatting import format_duration
from ....text.sanitize import quote
from ....text.times import HOUR
from ....transport.reader import ClusterReader
from ...explanations.backup_jobs import INTERRUPTING_MODES
from ..base import Finding, RuleContext, Severity

MIN_SLOW_BACKUP_DURATION = 2 * HOUR
SLOW_BACKUP_RATIO = 10  # compared with the last backup of the same container to the same storage
STUCK_BACKUP_ADVICE = (
    "It may be stuck. Check its task log. A container's log can be silent while its archive grows, "
    "so stop the task only if its log, its archive and any hook script all make no progress. A "
    "stop can leave a guest locked, and a task on a hung disk or share may not stop."
)


def check_running_backups(context: RuleContext, record: BackupRecord) -> Iterator[Finding]:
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
        log = fetch_vzdump_logs(reader, [task])[task]
        severity = Severity.OK if context.is_cluster_wide else Severity.INFO
        if may_be_stuck(history, task):
            severity = Severity.WARNING
            text += f"{_explain_progress(context, log)} {STUCK_BACKUP_ADVICE}"
            text += _explain_interrupting_jobs(reader, task.node)
        elif delay := _explain_slow_container(context, log, record):
            severity = Severity.WARNING
            text += f" {delay} Check the task log."
        elif not is_waiting:
            text += _explain_progress(context, log)
        yield Finding(severity, text)


def _explain_interrupting_jobs(reader: ClusterReader, node: str) -> str:
    """A stuck task's own job is due again (`run_jobs` in Jobs.pm), and any other may be waiting."""
    jobs = (job for job in fetch_enabled_jobs(reader) if job.runs_on(node))
    modes = sorted({job.mode for job in jobs if job.mode in INTERRUPTING_MODES})
    if not modes:
        return ""
    return (
        f" When the task ends, a job in {' or '.join(modes)} mode may run at once, and interrupt "
        "its running machines."
    )


def _explain_progress(context: RuleContext, log: BackupLog) -> str:
    """Say which machine a backup is at and how far it is, with a leading space, or return ""."""
    if not (log.current_id and log.task.is_running):
        return ""
    names = {machine.vm_id: machine.short for machine in context.fetch_all_machines()}
    name = names.get(log.current_id, f"machine {log.current_id}")
    if not log.progress:
        return f" It is at {name}."
    start = _fetch_current_start(context.reader, log)
    if start is None:
        return f" It is at {name}. Last progress line, of unknown age: {quote(log.progress)}."
    since = context.reader.fetch_time_formatter().format_with_age(start)
    return (
        f" It has been at {name} since {since}. Last progress line, timed from about then: "
        f"{quote(log.progress)}."
    )


def _fetch_current_start(reader: ClusterReader, log: BackupLog) -> float | None:
    """Return when the current machine's backup began, or None if that is unknown."""
    task = log.task
    zone = reader.fetch_time_zone()
    if log.current_start and not (isinstance(zone, ProxmoxError) or task.node in zone.other_zones):
        start = log.current_start.replace(tzinfo=zone.zone).timestamp()
        if task.start_time <= start <= reader.now:
            return start
    return None if log.has_waited else _find_end_of_previous_machine(log)


def _find_end_of_previous_machine(log: BackupLog) -> int:
    return max((result.end_time for result in log.results.values()), default=log.task.start_time)


def _explain_slow_container(context: RuleContext, log: BackupLog, record: BackupRecord) -> str:
    """Name the container that a backup is at, if that takes hours, and much longer than last time.

    A VM's backup can be that much slower for a good reason: it is no longer incremental.
    """
    machine = context.fetch_machines_by_id().get(log.current_id)
    if not machine or machine.type != "lxc" or log.has_waited:
        return ""
    seconds = int(context.reader.now) - _find_end_of_previous_machine(log)
    for earlier in record.list_logs(machine):
        result = earlier.results[machine.vm_id]
        if result.is_good and result.start_time and earlier.target == log.target:
            usual = result.end_time - result.start_time
            if seconds >= max(MIN_SLOW_BACKUP_DURATION, SLOW_BACKUP_RATIO * usual):
                return (
                    f"It has spent {format_duration(seconds)} on {machine.short}, whose earlier "
                    f"backup to that storage took {format_duration(usual)}."
                )
            if not result.error:  # otherwise that run may have hung too
                break
    return ""
