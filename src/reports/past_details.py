"""Fetch the details about a machine's past: its last stop, failed start and backup."""

from collections import defaultdict

from ..cluster.backups.backups import NO_BACKUP, fetch_backup_jobs, find_due_backups
from ..cluster.backups.job_config import probe_no_enabled_job
from ..cluster.backups.record import fetch_backup_record
from ..cluster.backups.search import list_backup_tasks_since
from ..cluster.guests.machines import ignore_backup_processes
from ..cluster.guests.unwanted_stops import fetch_lasting_stops, fetch_unwanted_stops
from ..cluster.history.boots import probe_booting
from ..cluster.history.stops import Stop, StopCause, fetch_last_stops, probe_hibernated
from ..cluster.history.stretches import REACH_BY_TIMEFRAME
from ..cluster.tasks.failure_reasons import fetch_failure_reason
from ..cluster.tasks.task import Task
from ..cluster.tasks.task_lists import TaskHistory
from ..diagnostics.explanations.backup_jobs import explain_jobs_of_machines
from ..diagnostics.explanations.retentions import explain_retentions_of_machine
from ..diagnostics.explanations.start_failures import explain_start_error
from ..diagnostics.explanations.stops import explain_stop, format_stop_uncertainty
from ..diagnostics.rules.base import Finding, Severity
from ..models import Machine
from ..text.formatting import join_present, join_truncated
from ..text.times import DAY, TimeFormatter
from ..transport.values import parse_text
from .selection import Details, Selection


def fetch_stop_details(selection: Selection) -> Details:
    """Say when and why each stopped machine stopped. A list with details adds failed starts."""
    details = Details()
    history = selection.history
    stopped = ignore_backup_processes(m for m in selection.without_templates if m.is_off)
    timeframes = list(REACH_BY_TIMEFRAME) if selection.is_detailed else []
    stops = fetch_last_stops(history, stopped, timeframes)
    for stop in stops:
        _add_stop(details, selection, stop)
        if selection.is_detailed:
            _add_failed_start(details, history, stop)
    unexplained = join_truncated(
        stop.machine.short
        for stop in stops
        if stop.cause is StopCause.UNKNOWN and not probe_hibernated(history, stop)
    )
    wants_cause = selection.filters.selects_stopped_machines or selection.filters.name
    if unexplained and wants_cause and not _probe_tasks_hidden(history):
        details.notes.append(
            f"No task shows who stopped {unexplained}. Nodes keep only recent tasks, and a machine "
            "that never ran has none."
        )
    return details


def _probe_tasks_hidden(history: TaskHistory) -> bool:
    """Without Sys.Audit, a token still sees its own tasks, so the history need not be empty."""
    return history.is_hidden or history.reader.probe_lacks_privilege("/", "Sys.Audit")


def _add_stop(details: Details, selection: Selection, stop: Stop) -> None:
    history = selection.history
    reader = history.reader
    machine = stop.machine
    is_booting = probe_booting(history, machine.node)
    cause = join_present(
        explain_stop(reader, stop, reads_log=selection.has_few_machines),
        is_booting and f"{machine.node} has not finished the bulk start after its boot",
        separator="; ",
    )
    details.update(machine, stopped_by=cause or None)
    if stop.time and not (stop.is_only_request or (stop.window and stop.window.may_have_run_later)):
        stop_time = _format_stop_time(stop, reader.fetch_time_formatter())
        details.update(machine, off_since=stop.time, off_since_time=stop_time)
        details.update(machine, off_since_is_estimate=bool(stop.window or stop.time_range))


def _format_stop_time(stop: Stop, times: TimeFormatter) -> str:
    """Format a time that can follow "since"."""
    if stop.time_range:
        return f"some time {times.format_when(*stop.time_range)}{format_stop_uncertainty(stop)}"
    if not stop.window:
        return times.format_with_age(stop.time)
    return f"about {times.format_with_age(stop.time)}{format_stop_uncertainty(stop)}"


def _add_failed_start(details: Details, history: TaskHistory, stop: Stop) -> None:
    """Add the error of a start that failed after a stop, and whether its cause still exists."""
    reader = history.reader
    machine = stop.machine
    start = stop.failed_start
    if not start:
        return
    error = fetch_failure_reason(reader, start.path, start.status)
    error_time = reader.fetch_time_formatter().format_range(start.end_bounds)
    details.update(machine, start_error=error, start_error_time=error_time)
    if not _probe_reported_by_rule(history, machine, start):
        explanation = explain_start_error(reader, machine, start.node, error)
        if explanation or start.node != machine.node:
            text = f"{machine.short} failed to start on {start.node}. {explanation}"
            details.findings.append(Finding(Severity.NOTICE, text))


def _probe_reported_by_rule(history: TaskHistory, machine: Machine, start: Task) -> bool:
    """Whether `check_failed_tasks` or `check_stopped_machines` reports a failed start."""
    if start.end_time > history.reader.now - DAY:
        return True
    stops = fetch_lasting_stops(history, [machine], dates_all=True)
    return bool(fetch_unwanted_stops(history, stops).recent)


def fetch_retention_details(selection: Selection) -> Details:
    """Find the retention of the jobs that back up the machines. A note describes each job."""
    details = Details()
    if not selection.has_many_machines:
        for machine in selection.without_templates:
            retentions = tuple(explain_retentions_of_machine(selection.reader, machine))
            details.update(machine, backup_retention=retentions)
    if selection.has_few_machines or selection.wants_details:
        details.notes += explain_jobs_of_machines(selection.history, selection.shown)
    return details


def fetch_backup_details(selection: Selection) -> Details:
    """Find each machine's last successful backup. If a later backup failed, add its error."""
    details = Details()
    history = selection.history
    machines = selection.shown
    due = find_due_backups(fetch_backup_jobs(selection.reader, selection.without_templates))
    record = fetch_backup_record(history, machines, due, on_any_storage=True)
    times = selection.reader.fetch_time_formatter()
    # `check_backup_jobs` then has one notice for all machines.
    lacks_jobs = bool(selection.without_templates) and probe_no_enabled_job(selection.reader)
    unread = {log.task for log in record.logs if log.fetch_error}
    names_by_note: dict[str, list[str]] = defaultdict(list)
    for machine in machines:
        results = record.list_results(machine)
        good = record.find_last_good(machine)
        latest = results[0] if results else NO_BACKUP
        known_since = record.fetch_start(machine, good.end_time)
        if good.is_good and known_since == 0:
            log = record.find_log(machine, good)
            details.update(
                machine,
                last_backup=good.archive_time,
                last_backup_time=times.format_with_age(good.archive_time),
                last_backup_storage=parse_text(log.storage),
                last_backup_size=good.size,
                backup_leaves_out=good.excluded_disks,
                backup_has_no_disks=good.has_no_disks,
            )
        elif good.is_good or known_since is None:
            note = "The backups of {} could not be checked"
            if good.is_good:
                when = times.format_when(good.archive_time)
                # A missing task may have destroyed that machine and reused its ID.
                owner = "under the ID of" if history.complete_since > good.end_time else "of"
                note = f"A backup {owner} {{}} was made {when}. Later ones could not be checked"
            reason = _describe_missing_backups(history, machine, unread, good.end_time)
            names_by_note[f"{note}: {reason}."].append(machine.short)
        elif not (results or lacks_jobs):
            limit = f", but the backup logs were read only back to {times.format(known_since)}"
            note = f"No backup of {{}} is on record{limit if known_since else ''}."
            names_by_note[note].append(machine.short)
        if latest.error and not latest.is_good:
            error_time = times.format_range(latest.end_bounds)
            details.update(machine, backup_error=latest.error, backup_error_time=error_time)
    details.notes += [note.format(join_truncated(names)) for note, names in names_by_note.items()]
    return details


def _describe_missing_backups(
    history: TaskHistory, machine: Machine, unread: set[Task], since: float
) -> str:
    """Say why the backups since a time are unknown. `unread` has the tasks whose logs failed."""
    if history.is_hidden:
        return "the token cannot see the tasks"
    if not unread.isdisjoint(list_backup_tasks_since(history, machine, since)):
        return "a backup's log could not be read"
    if nodes := sorted({machine.node, *history.reader.nodes} - history.indexes.keys()):
        return f"the tasks of {join_truncated(nodes)} are unavailable"
    return "not all tasks and logs were read"
