"""Report the VMs whose last backup could not thaw their file systems, or found them frozen.

This uses only the logs that the call reads anyway, which are mainly those of the latest backups.
"""

from collections.abc import Iterator

from ...cluster.backups.backups import get_backup_results
from ...cluster.history.lifetimes import get_lifetime
from ...cluster.tasks.failure_reasons import normalize_error
from ...cluster.tasks.task_lists import TaskHistory
from ...cluster.tasks.vzdump_log import BackupLog
from ...models import Machine
from ...text.formatting import group_by, inflect
from ...text.names import format_names_or_count
from ...text.sanitize import quote
from .base import Finding, RuleContext, Severity


def check_failed_thaws(context: RuleContext, logs: list[BackupLog]) -> Iterator[Finding]:
    history = context.fetch_history()
    failed_ids = {
        vm_id for log in logs for vm_id, result in log.results.items() if result.may_leave_frozen
    }
    failures = [
        (machine, last)
        for machine in context.fetch_machines()
        if machine.vm_id in failed_ids and machine.runs
        if (last := get_backup_results(logs, machine.vm_id)[0]).may_leave_frozen
        if not _has_booted_since(history, machine, last.archive_time)
    ]
    groups = group_by(failures, lambda pair: normalize_error(pair[1].thaw_error, pair[0].vm_id))
    for group in groups.values():
        names = format_names_or_count(machine for machine, _ in group)
        end_times = [result.archive_time for _, result in group]
        when = context.reader.fetch_time_formatter().format_when(*end_times)
        if error := group[0][1].thaw_error:
            problem = f"could not thaw the file systems: {quote(error)}"
        else:
            problem = "found the file systems already frozen, and did not thaw them"
        text = (
            f"The backup of {names} {when} {problem}. They may still be frozen, so check that "
            f"{inflect(group, 'the', 'each')} guest responds."
        )
        yield Finding(Severity.NOTICE, text)


def _has_booted_since(history: TaskHistory, machine: Machine, time: float) -> bool:
    """The uptime cannot tell: a migration resets it, and leaves the guest frozen."""
    lifetime = get_lifetime(history, machine)
    return any(
        task.type in ("qmstart", "qmreset") and task.succeeded and task.start_time > time
        for task in lifetime.tasks
        if not task.found_machine_running and task not in lifetime.migration_by_step
    )
