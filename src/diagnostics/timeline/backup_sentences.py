"""Describes backup tasks for the timeline, using the per-machine results in their logs."""

from collections import Counter
from typing import NamedTuple

from ...cluster.tasks.failure_reasons import normalize_error
from ...cluster.tasks.vzdump_log import parse_storage_name
from ...text.sanitize import quote, sanitize
from .entry import Entry
from .merging import EntryGroup
from .phrases import (
    MAX_NAMES_IN_ROUTINE_EVENT,
    STILL_RUNNING_SUFFIX,
    NameFormatter,
    choose_was_or_were,
    format_error,
    format_nodes,
    format_repeat_count,
    format_repetitions,
    format_task_error,
)


class MachineBackup(NamedTuple):
    """The result of one machine's backup in one task.

    If the archive was completed and a later step failed, both `is_complete` and `error` are set.
    """

    vm_id: int
    entry: Entry
    is_complete: bool
    error: str


def describe_backups(formatter: NameFormatter, group: EntryGroup) -> str:
    """Describe a group of backup tasks. Example: Backup job "daily": 7 of 7 backups ..."""
    first = group[0]
    results = [
        MachineBackup(vm_id, entry, result.is_good, result.error)
        for entry in group
        if entry.backup
        for vm_id, result in entry.backup.results.items()
    ]
    if not results or not all(entry.backup for entry in group):
        return _describe_backups_without_results(formatter, group)
    failures = [result for result in results if not result.is_complete]
    machine_count = len(formatter.list_names((result.vm_id, result.entry) for result in results))
    if machine_count <= MAX_NAMES_IN_ROUTINE_EVENT and len(failures) in (0, len(results)):
        verb = "failed to back up" if failures else "backed up"
        actor = _format_backup_initiator(formatter, first)
        text = f"{actor} {verb} {_format_machine_names(formatter, results)}{_format_storage(group)}"
        if machine_count == 1:
            text += format_repeat_count(len(results), group)
        elif len(results) > machine_count:
            text += f" (at least {len(results)} backups)"
        text += _format_failure_reason(failures) + _format_stop_mode_note(group, machine_count)
    else:
        # The backup rules do not count templates, and both counts appear in the same answer.
        total = sum(bool(r.error) or r.vm_id not in formatter.template_ids for r in results)
        text = _describe_success_count(formatter, group, total - len(failures), total)
        text += _format_stop_mode_note(group, machine_count)
        if failures:
            failed_names = _format_machine_names(formatter, failures)
            text += f"; {failed_names} failed{_format_failure_reason(failures)}"
    if late_failures := [result for result in results if result.is_complete and result.error]:
        subject = (
            "" if machine_count == 1 else f" for {_format_machine_names(formatter, late_failures)}"
        )
        text += f"; a step after the backup failed{subject}{_format_failure_reason(late_failures)}"
    if first.is_running:
        return text + STILL_RUNNING_SUFFIX
    if first.failed and not (failures or late_failures):
        return f"{text}; then the task failed{format_task_error(group)}"
    return text


def _describe_success_count(
    formatter: NameFormatter, group: EntryGroup, successes: int, total: int
) -> str:
    title = _format_backup_title(formatter, group)
    place = _format_storage_and_nodes(formatter, group)
    runs = _format_run_count(group)
    # A run that failed as a whole may not have reached all of its machines.
    minimum = "at least " if any(entry.backup and entry.backup.error for entry in group) else ""
    count = (
        f"{successes} of {minimum}{total} backups succeeded{_format_other_runs(formatter, group)}"
    )
    return f"{title}{runs and f' ran{runs}'}{place}: {count}"


def _format_other_runs(formatter: NameFormatter, group: EntryGroup) -> str:
    """Say if a line about several runs of a backup job leaves out runs that failed or lack a log.

    A run that fails on its storage does not log which job it belongs to, so any run may be one.
    """
    if len(group) == 1 or not group[0].is_backup_job:
        return ""
    others = [entry for entry in formatter.backup_jobs if entry not in group]
    if group[0].failed or not all(entry.backup or entry.failed for entry in others):
        return " (not counting other runs)"
    return (
        " (counting only the runs without errors)" if any(entry.failed for entry in others) else ""
    )


def _describe_backups_without_results(formatter: NameFormatter, group: EntryGroup) -> str:
    """Describe backup tasks without per-machine results, for example because a log is missing."""
    first = group[0]
    error = format_task_error(group) if first.failed else ""
    title = _format_backup_title(formatter, group)
    place = _format_storage_and_nodes(formatter, group)
    if first.is_waiting:
        subject = f" of {formatter.format_machines(group)}" if first.vm_id else ""
        return f"{title}{subject}{place} is waiting for another backup to finish"
    if first.vm_id:
        verb = "failed to back up" if first.failed else "backed up"
        verb = "began to back up" if first.is_running else verb
        machines = (
            f"{formatter.format_machines(group)}{_format_storage(group)}{format_repetitions(group)}"
        )
        state = STILL_RUNNING_SUFFIX if first.is_running else error
        return f"{_format_backup_initiator(formatter, first)} {verb} {machines}{state}"
    if first.is_running:
        return f"{title}{place} began{STILL_RUNNING_SUFFIX}"
    outcome = "failed" if first.failed else "succeeded"
    runs = _format_run_count(group)
    return f"{title}{place} {outcome}{runs}{runs and _format_other_runs(formatter, group)}{error}"


def _format_run_count(group: EntryGroup) -> str:
    """Say how often a backup job ran, or "" for once. Each run creates one task on every node."""
    counts = Counter(entry.node for entry in group).values()
    if min(counts) < max(counts):
        return f" at least {min(counts)} to {max(counts)} times per node"
    return format_repeat_count(max(counts), group)


def _format_machine_names(formatter: NameFormatter, results: list[MachineBackup]) -> str:
    return formatter.format_names((result.vm_id, result.entry) for result in results)


def _format_backup_initiator(formatter: NameFormatter, entry: Entry) -> str:
    if not entry.is_backup_job:
        return formatter.format_actor(entry)
    return f"Backup job {quote(entry.job)}" if entry.job else "A backup job"


def _format_backup_title(formatter: NameFormatter, group: EntryGroup) -> str:
    """Name a group of backups. Examples: Backup job "nightly", Manual backups by anna@pve."""
    first = group[0]
    is_single = not _format_run_count(group)
    if not first.is_backup_job:
        noun = "A manual backup" if is_single else "Manual backups"
        return f"{noun} by {formatter.format_actor(first)}"
    return _format_backup_initiator(formatter, first) if first.job or is_single else "Backup jobs"


def _format_storage_and_nodes(formatter: NameFormatter, group: EntryGroup) -> str:
    """Format the target storage and, in a cluster, the nodes on which the backups ran."""
    return _format_storage(group) + (f" on {format_nodes(group)}" if formatter.is_cluster else "")


def _format_storage(group: EntryGroup) -> str:
    """Name the storage that the backups were written to.

    Return "" if the backup job has a name, or if the backups used different storages.
    """
    storages = {e.backup.storage if e.backup else parse_storage_name([e.error]) for e in group}
    if group[0].job or len(storages) > 1 or "" in storages:
        return ""
    return f" to storage {quote(sanitize(storages.pop(), 80))}"


def _format_stop_mode_note(group: EntryGroup, machine_count: int) -> str:
    count = len({vm_id for entry in group if entry.backup for vm_id in entry.backup.stopped_ids})
    if not count:
        return ""
    subject = "it" if machine_count == 1 else count
    # A backup that failed or is still running may not have started the machine again.
    duration = "for the backup" if group[0].failed or group[0].is_running else "temporarily"
    return f"; {subject} {choose_was_or_were(count)} stopped {duration} (stop mode)"


def _format_failure_reason(failures: list[MachineBackup]) -> str:
    if not failures:
        return ""
    is_same = len({normalize_error(result.error, result.vm_id) for result in failures}) == 1
    reasons = "" if is_same else " for different reasons"
    return reasons + format_error([result.error for result in failures])
