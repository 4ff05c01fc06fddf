"""What the log of a successful start or shutdown says that its exit status does not."""

from ...cluster.history.lifetimes import START_TYPES, list_own_tasks
from ...cluster.tasks.failure_reasons import parse_failure_reason
from ...cluster.tasks.logs import build_log_endpoint
from ...cluster.tasks.task import Task, parse_log_lines
from ...cluster.tasks.task_lists import TaskHistory
from ...models import Machine
from ...text.period import Span
from ...text.sanitize import quote
from ...transport.endpoint import NO_GAP
from .kills import explain_kills_of_machines


def explain_successful_tasks(
    history: TaskHistory, machines: list[Machine], period: Span | None
) -> list[str]:
    """Name the kills of the machines, and quote the warning of each machine's last start."""
    reader = history.reader
    machines_by_start = {
        start: machine
        for machine in machines
        if (start := _find_start_with_warning(history, machine))
        and (not period or start.overlaps(*period))
    }
    logs = {
        start: build_log_endpoint(start, parse_log_lines, gap_label=NO_GAP)
        for start in machines_by_start
    }
    reader.prefetch(*logs.values())
    remarks = explain_kills_of_machines(history, machines, period)
    for start, machine in machines_by_start.items():
        when = reader.fetch_time_formatter().format_moment(start.start_time)
        warning = parse_failure_reason(str(start.status), reader.fetch_list(logs[start]))
        remarks.append(f"The start of {machine.short} {when} logged a warning: {quote(warning)}.")
    return remarks


def _find_start_with_warning(history: TaskHistory, machine: Machine) -> Task | None:
    """Return a machine's last start if it ended with warnings."""
    starts = [
        task
        for task in list_own_tasks(history, machine)
        if task.type in (*START_TYPES, "vzreboot") and not task.found_machine_running
    ]
    return starts[-1] if starts and str(starts[-1].status).startswith("WARNINGS") else None
