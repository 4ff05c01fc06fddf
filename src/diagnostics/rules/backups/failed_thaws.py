"""Report the VMs whose last backup had a failed thaw command, or found the guest's writes blocked.

Windows can thaw by itself, so a failed command does not prove that writes are blocked.

This uses only the logs that the call reads anyway, which are mainly those of the latest backups.
A blocked VM can therefore lose its finding after two more backups that cannot reach its agent.
"""

from collections.abc import Iterator

from ....cluster.backups.backups import NO_BACKUP
from ....cluster.backups.record import BackupRecord
from ....cluster.guests.disk_writes import fetch_start_of_write_pause
from ....cluster.history.lifetimes import get_lifetime
from ....cluster.tasks.failure_reasons import normalize_error
from ....cluster.tasks.task_lists import TaskHistory
from ....cluster.tasks.vzdump_log import BackupResult
from ....models import Machine
from ....text.formatting import group_by, inflect
from ....text.names import format_names_or_count
from ....text.sanitize import quote
from ....text.times import MINUTE
from ....transport.reader import ClusterReader
from ..base import Finding, RuleContext, Severity

MIN_WRITE_PAUSE = 30 * MINUTE  # after the backup, and up to now


def check_failed_thaws(context: RuleContext, record: BackupRecord) -> Iterator[Finding]:
    failed_ids = {
        vm_id
        for log in record.logs
        for vm_id, result in log.results.items()
        if result.may_leave_frozen
    }
    failures = [
        (machine, last)
        for machine in context.fetch_machines()
        if machine.vm_id in failed_ids and machine.runs
        if (last := _find_last_chance_to_thaw(record, machine)).may_leave_frozen
        if not _has_booted_since(record.history, machine, last.archive_time)
    ]
    workers = [
        context.reader.api.submit(_check_disk_writes, context.reader, machine, result)
        for machine, result in failures
    ]
    unconfirmed = []
    for failure, worker in zip(failures, workers, strict=True):
        if warning := worker.result():
            yield warning
        else:
            unconfirmed.append(failure)
    groups = group_by(unconfirmed, lambda pair: normalize_error(pair[1].thaw_error, pair[0].vm_id))
    for group in groups.values():
        text = (
            f"{_explain_failures(context.reader, group)} Writes may still be blocked, so check "
            f"that {inflect(group, 'the', 'each')} guest responds."
        )
        yield Finding(Severity.NOTICE, text)


def _find_last_chance_to_thaw(record: BackupRecord, vm: Machine) -> BackupResult:
    """A backup that gets no answer from the guest agent leaves the VM's writes blocked."""
    results = record.list_results(vm)
    return next((result for result in results if not result.was_agent_silent), NO_BACKUP)


def _check_disk_writes(reader: ClusterReader, vm: Machine, backup: BackupResult) -> Finding | None:
    """Return a warning if a VM has stopped writing. A paused VM has another reason for that."""
    latest_start = reader.now - MIN_WRITE_PAUSE
    if backup.archive_time > latest_start or vm.status != "running":
        return None
    since = fetch_start_of_write_pause(reader, vm)
    if since > latest_start:
        return None
    text = (
        f"{_explain_failures(reader, [(vm, backup)])} The VM has written nothing to its disks "
        f"since {reader.fetch_time_formatter().format_with_age(since)}. Check its console, then "
        f"try qm guest cmd {vm.vm_id} fsfreeze-thaw on {vm.node}."
    )
    return Finding(Severity.WARNING, text)


def _explain_failures(reader: ClusterReader, group: list[tuple[Machine, BackupResult]]) -> str:
    names = format_names_or_count(machine for machine, _ in group)
    when = reader.fetch_time_formatter().format_when(*(result.archive_time for _, result in group))
    if error := group[0][1].thaw_error:
        problem = f"got an error from the command to thaw the file systems: {quote(error)}"
    else:
        problem = "found that writes were already blocked, and did not thaw the file systems"
    return f"The backup of {names} {when} {problem}."


def _has_booted_since(history: TaskHistory, machine: Machine, time: float) -> bool:
    """The uptime cannot tell: a migration resets it, and leaves the guest's writes blocked."""
    lifetime = get_lifetime(history, machine)
    return any(
        task.type in ("qmstart", "qmreset") and task.succeeded and task.start_time > time
        for task in lifetime.tasks
        if not task.found_machine_running and task not in lifetime.migration_by_step
    )
