"""Report the progress of running backup tasks, and whether they appear to be stuck."""

from collections.abc import Iterator

from ..inventory.backups import BackupJob, find_last_good_backup, get_backup_results
from ..models import Machine
from ..tasks.task import Task
from ..tasks.task_types import Operation
from ..tasks.vzdump_log import BackupLog, CurrentBackup
from ..text.formatting import format_duration, join_truncated
from ..text.times import DAY, HOUR, MINUTE
from ..transport.reader import ClusterReader
from ..transport.time_zone import NODE_TIME
from ..transport.values import parse_int
from .backup_outcomes import JOB_START_TOLERANCE
from .base import (
    Finding,
    RuleContext,
    Severity,
    build_machine_finding,
    inflect,
)

# A machine's backup is overdue after this multiple of its last duration, plus the margin. The
# margin also covers a daylight saving change, since the log has local times.
OVERDUE_DURATION_FACTOR = 4
OVERDUE_MARGIN = HOUR
MAX_PROGRESS_INTERVAL = 30 * MINUTE  # vzdump logs each further percent of a VM's backup
STUCK_BACKUP_ADVICE = "It may be stuck. Check its task log."


def check_running_backups(
    context: RuleContext, jobs: list[BackupJob], logs: list[BackupLog]
) -> Iterator[Finding]:
    """Report running backups. list_machines gets only the slow or stuck ones of its machines."""
    reader, history = context.reader, context.fetch_history()
    machines = context.fetch_machines_by_id()
    logs_by_upid = {log.task.upid: log for log in logs}
    for task in history.running:
        log = logs_by_upid.get(task.upid)
        if log and log.current and (machine := machines.get(log.current.vm_id)):
            finding = _check_machine_backup_duration(reader, log, log.current, machine, jobs, logs)
            if context.is_cluster_wide or finding.severity is not Severity.OK:
                yield finding
        elif task.operation is Operation.BACKUP and context.is_cluster_wide:
            yield _check_backup_task_age(reader, task, task in history.waiting)


def _check_backup_task_age(reader: ClusterReader, task: Task, is_waiting: bool) -> Finding:
    """Report a running backup task, with a warning if it started more than a day ago.

    This check is used when the task's log does not show which machine is being backed up.
    """
    activity = "waiting for another backup" if is_waiting else "running"
    since = reader.fetch_time_formatter().format_with_age(task.start_time)
    text = f"A backup on {task.node} has been {activity} since {since}."
    if task.start_time < reader.now - DAY and not is_waiting:
        return Finding(Severity.WARNING, f"{text} {STUCK_BACKUP_ADVICE}", nodes=[task.node])
    return Finding(Severity.OK, text, nodes=[task.node])


def _check_machine_backup_duration(
    reader: ClusterReader,
    log: BackupLog,
    current: CurrentBackup,
    machine: Machine,
    jobs: list[BackupJob],
    logs: list[BackupLog],
) -> Finding:
    """Report a machine's running backup, with a warning if it takes much longer than last time."""
    elapsed = _fetch_elapsed_seconds(reader, log.task.node, current)
    last_duration = find_last_good_backup(
        get_backup_results(logs, machine.vm_id, log.storage)
    ).duration
    is_progressing = _is_progressing(current, elapsed)
    if (
        elapsed
        and last_duration is not None
        and elapsed > OVERDUE_DURATION_FACTOR * last_duration + OVERDUE_MARGIN
    ):
        # A slow backup that progresses is normal after a VM has lost its dirty bitmap.
        severity = Severity.NOTICE if is_progressing else Severity.WARNING
        progress = f"It is progressing: {current.percent}% done."
        text = (
            f"The backup of {machine.label} has been running for {format_duration(elapsed)}, "
            f"but took {format_duration(last_duration)} last time. "
            f"{progress if is_progressing else STUCK_BACKUP_ADVICE} "
            f"{_describe_waiting_machines(log, machine, jobs)}"
        )
        return build_machine_finding(severity, text.rstrip(), [machine])
    position = machine.short
    if current.percent is not None:
        position += f", {current.percent}% done"
    since = reader.fetch_time_formatter().format_with_age(log.task.start_time)
    text = f"A backup on {log.task.node} has been running since {since} and is now at {position}."
    if log.task.start_time < reader.now - DAY and not is_progressing:
        return build_machine_finding(Severity.WARNING, f"{text} {STUCK_BACKUP_ADVICE}", [machine])
    return build_machine_finding(Severity.OK, text, [machine])


def _fetch_elapsed_seconds(reader: ClusterReader, node: str, current: CurrentBackup) -> int | None:
    """Return the seconds since a machine's running backup started, or None if unknown."""
    if current.local_start_time is None:
        return None
    if current.utc_offset is not None:
        return int(reader.now) - current.local_start_time - current.utc_offset
    local_now = parse_int(reader.fetch_dict(NODE_TIME, node).get("localtime"))
    return local_now - current.local_start_time if local_now else None


def _is_progressing(current: CurrentBackup, elapsed: int | None) -> bool:
    """Return True if a running backup has recently logged an increase in its percentage done."""
    if current.percent is None or elapsed is None:
        return False
    return elapsed - current.seconds_to_percent < MAX_PROGRESS_INTERVAL


def _describe_waiting_machines(log: BackupLog, current: Machine, jobs: list[BackupJob]) -> str:
    """Name the machines that a running backup job has yet to back up.

    vzdump backs up a node's machines in ascending order of ID.
    """
    if log.task.id:  # the task has only one machine
        return ""
    for job in jobs:
        delay = log.task.start_time - job.last_due
        if (
            job.storage == log.storage
            and 0 <= delay < JOB_START_TOLERANCE
            and current in job.machines
        ):
            waiting = [
                machine.short
                for machine in job.machines
                if machine.node == log.task.node and machine.vm_id > current.vm_id
            ]
            verb = inflect(waiting, "is", "are")
            return (
                f"{join_truncated(waiting)} {verb} still waiting for a backup." if waiting else ""
            )
    return "Any machines after it in the job are still waiting."
