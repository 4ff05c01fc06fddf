"""Fetch each machine's last stop, and any failed start since."""

from ....cluster.guests.machines import ignore_backup_processes
from ....cluster.guests.unwanted_stops import fetch_lasting_stops, fetch_unwanted_stops
from ....cluster.history.boots import probe_booting
from ....cluster.history.stops import Stop, StopCause, fetch_last_stops, probe_hibernated
from ....cluster.history.stretches import REACH_BY_TIMEFRAME
from ....cluster.tasks.failure_reasons import fetch_failure_reason
from ....cluster.tasks.task import Task
from ....cluster.tasks.task_lists import TaskHistory
from ....diagnostics.explanations.start_failures import explain_start_error
from ....diagnostics.explanations.stops import explain_stop, format_stop_uncertainty
from ....diagnostics.rules.base import Finding, Severity
from ....models import Machine
from ....text.formatting import join_present, join_truncated
from ....text.times import DAY, TimeFormatter
from ..selection import Details, Selection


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
