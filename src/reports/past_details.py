"""Fetch the details about a machine's past: its last stop, failed start and backup."""

from ..explanations.start_failures import explain_start_error
from ..explanations.stops import describe_stop
from ..inventory.backups import (
    NO_BACKUP,
    fetch_backup_logs,
    find_last_good_backup,
    get_backup_results,
)
from ..inventory.nodes import probe_booting
from ..inventory.stops import RRD_TIMEFRAMES, StopCause, fetch_last_runs, fetch_stops
from ..models import Machine
from ..tasks.failure_reasons import fetch_failure_reason
from ..tasks.history import find_last_failed_start
from ..tasks.task import Task
from ..text.formatting import join_present, join_truncated
from ..transport.reader import ClusterReader
from .selection import Details, Selection


def fetch_stop_details(selection: Selection) -> Details:
    """Find out when and why each stopped machine stopped.

    If `selection.is_detailed` is true, also report failed starts.
    """
    details, reader, history = Details(), selection.reader, selection.history
    stopped = [m for m in selection.shown if m.status == "stopped" and not m.template]
    runs = fetch_last_runs(reader, history, stopped)
    # If no task recorded a stop, the RRD timeframes are used to estimate the time of the stop.
    stops = fetch_stops(reader, runs, RRD_TIMEFRAMES if selection.is_detailed else ())
    nodes = {machine.node for machine in stopped}
    booting_nodes = {node for node in nodes if probe_booting(reader, history, node)}
    for run in runs:
        machine, stop = run.machine, stops[run.machine.vm_id]
        cause = join_present(
            describe_stop(run, stop, reader.times),
            machine.node in booting_nodes and f"{machine.node} is still starting its machines",
            separator="; ",
        )
        details.update(machine, stopped_by=cause or None)
        if stop.time:
            prefix = "about " if stop.is_time_estimated else ""
            stop_time = prefix + reader.times.format_with_age(stop.time)
            details.update(machine, off_since=stop.time, off_since_time=stop_time)
    if selection.is_detailed:
        for run in runs:
            if start := find_last_failed_start(run.later_tasks):
                details.merge(_fetch_failed_start(reader, run.machine, start))
    unexplained = join_truncated(
        machine.short
        for machine in stopped
        if stops[machine.vm_id].cause is StopCause.UNKNOWN and machine.lock != "suspended"
    )
    if unexplained and (selection.filters.selects_stopped_machines or selection.filters.name):
        details.notes.append(
            f"No task shows who stopped {unexplained}. Nodes keep only recent tasks, and a machine "
            "that never ran has none."
        )
    return details


def _fetch_failed_start(reader: ClusterReader, machine: Machine, start: Task) -> Details:
    """Fetch the error of a failed start, and check whether its cause still exists."""
    details = Details()
    error = fetch_failure_reason(reader, start.path, start.status)
    error_time = reader.times.format_with_age(start.end_time)
    details.update(machine, start_error=error, start_error_time=error_time)
    explanation = explain_start_error(reader, machine, error)
    if explanation or start.node != machine.node:
        text = f"{machine.short} failed to start on {start.node}. {explanation}"
        details.problems.append(text.strip())
    return details


def fetch_backup_details(selection: Selection) -> Details:
    """Find each machine's last successful backup. If a later backup failed, add its error."""
    details, reader = Details(), selection.reader
    machines = [machine for machine in selection.shown if not machine.template]
    logs = fetch_backup_logs(reader, selection.history, machines)
    without_backup = []
    for machine in machines:
        results = get_backup_results(logs, machine.vm_id)
        good, latest = find_last_good_backup(results), results[0] if results else NO_BACKUP
        if good.is_good:
            details.update(
                machine,
                last_backup=good.end_time,
                last_backup_time=reader.times.format_with_age(good.end_time),
                backup_leaves_out=good.excluded_disks,
            )
        if latest.error and not latest.is_good:
            error_time = reader.times.format_with_age(latest.end_time)
            details.update(machine, backup_error=latest.error, backup_error_time=error_time)
        if not results and machine.node in selection.history.indexes:
            without_backup.append(machine.short)
    if without_backup:
        details.notes.append(f"No backup of {join_truncated(without_backup)} is on record.")
    return details
