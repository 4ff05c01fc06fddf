"""Describes backup tasks for the timeline, using the per-machine results in their logs."""

from collections import Counter
from typing import NamedTuple

from ...cluster.tasks.vzdump_log import parse_storage_name
from ...text.formatting import inflect, join_truncated, pluralize
from ...text.sanitize import quote, sanitize
from .entry import Entry
from .merging import MAX_BURST_INTERVAL, EntryGroup, group_into_bursts
from .phrases import (
    MAX_NAMES_IN_ROUTINE_EVENT,
    STILL_RUNNING_SUFFIX,
    NameFormatter,
    format_count,
    format_error,
    format_nodes,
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
    has_thaw_error: bool


def describe_backups(formatter: NameFormatter, group: EntryGroup) -> str:
    """Describe backup tasks: the failed machines, then the others, then how the tasks ended.

    A line may cover only some runs or nodes of a job, so it gives no ratio.
    """
    first = group[0]
    results = [
        MachineBackup(vm_id, entry, result.is_good, result.error, bool(result.thaw_error))
        for entry in group
        if entry.backup
        for vm_id, result in entry.backup.results.items()
    ]
    if not all(entry.backup and entry.backup.results for entry in group):
        return _describe_backups_without_results(formatter, group)
    text = _describe_results(formatter, group, results) + _format_stop_mode_note(group, results)
    if late_failures := [result for result in results if result.is_complete and result.error]:
        names = f" for {_format_machine_names(formatter, late_failures)}" if results[1:] else ""
        text += f"; a step after the backup failed{names}{_format_errors(late_failures)}"
    if first.is_running:
        return text + STILL_RUNNING_SUFFIX
    if first.failed and not any(result.error for result in results):
        return f"{text}; then the task failed{format_task_error(group)}"
    return text


def _describe_results(
    formatter: NameFormatter, group: EntryGroup, results: list[MachineBackup]
) -> str:
    actor = _format_backup_initiator(formatter, group[0])
    successes = [result for result in results if result.is_complete]
    if failures := [result for result in results if not result.is_complete]:
        text = f"{actor} failed to back up {_format_backups(formatter, group, failures)}"
        text += _format_errors(failures)
        if successes:
            machines = _format_other_machines(formatter, successes)
            text += f"; backed up {machines}{_format_nodes(formatter, group)}"
        return text + _format_failed_thaws(formatter, results)
    is_large = len({result.vm_id for result in results}) > MAX_NAMES_IN_ROUTINE_EVENT
    if is_large and group[0].is_backup_job and all(e.task and e.task.succeeded for e in group):
        return _describe_task_status(formatter, group)
    latest = "; this is the latest backup" if group[0].is_latest_backup else ""
    text = f"{actor} backed up {_format_backups(formatter, group, successes)}"
    return text + _format_failed_thaws(formatter, results) + latest


def _format_other_machines(formatter: NameFormatter, successes: list[MachineBackup]) -> str:
    if formatter.is_filtered:
        return _format_machine_names(formatter, successes)
    return pluralize(_count_machines(formatter, successes), "machine")


def _format_failed_thaws(formatter: NameFormatter, results: list[MachineBackup]) -> str:
    failures = [result for result in results if result.has_thaw_error]
    if not failures:
        return ""
    return f"; the thaw command failed for {_format_machine_names(formatter, failures)}"


def _describe_task_status(formatter: NameFormatter, group: EntryGroup) -> str:
    """Give the status of tasks that did not fail. Even with OK, their logs can have errors."""
    title = _format_backup_title(formatter, group)
    text = f"{title}{_format_storage(group)} ended {_format_status(group)}"
    text += _format_run_times(formatter, group)
    return f"{text}; at least one thaw command failed" if group[0].has_thaw_error else text


def _format_status(group: EntryGroup) -> str:
    are_ok = [bool(entry.task and entry.task.status == "OK") for entry in group]
    if all(are_ok):
        return "with OK"
    return "partly with OK and partly with warnings" if any(are_ok) else "with warnings"


def _format_run_times(formatter: NameFormatter, group: EntryGroup) -> str:
    if _format_run_count(group) and group[0].has_failed_runs:
        return f" in these runs: {_format_runs(formatter, group)}"
    text = _format_nodes(formatter, group)
    if _format_run_count(group):
        time = group[-1].time
        day = "today " if formatter.is_today(time) else ""
        latest = [entry for entry in group if entry.time >= time - MAX_BURST_INTERVAL]
        text += ", most recently"
        if _format_status(latest) != _format_status(group):
            text += f" {_format_status(latest)}"
        text += f" {day}{formatter.times.format_moment(time)}"
        if format_nodes(latest) != format_nodes(group):
            text += f" on {format_nodes(latest)}"
    return text


def _format_runs(formatter: NameFormatter, group: EntryGroup) -> str:
    """List a job's runs, newest first. A run names its nodes unless it had all of the cluster's."""
    labels = []
    for run in reversed(group_into_bursts(group, {})):
        time = formatter.times.format_with_day(run[0].time)
        is_everywhere = {entry.node for entry in run} >= formatter.nodes
        labels.append(time if is_everywhere else f"{time} (on {format_nodes(run)})")
    return join_truncated(labels)


def _format_backups(
    formatter: NameFormatter, group: EntryGroup, results: list[MachineBackup]
) -> str:
    """Name machines and their storage. Only the backups of a single machine are counted."""
    text = _format_machine_names(formatter, results) + _format_storage(group)
    machine_count = _count_machines(formatter, results)
    if machine_count == 1:
        return text + format_count(len(results), group)
    return f"{text} repeatedly" if len(results) >= 2 * machine_count else text


def _describe_backups_without_results(formatter: NameFormatter, group: EntryGroup) -> str:
    """Describe backup tasks without per-machine results, for example because a log is missing."""
    first = group[0]
    error = format_task_error(group) if first.failed else ""
    title = _format_backup_title(formatter, group)
    place = _format_storage(group) + _format_nodes(formatter, group)
    names_machines = all(entry.vm_id for entry in group)
    if first.is_waiting:
        subject = f" of {formatter.format_machines(group)}" if names_machines else ""
        return f"{title}{subject}{place} is waiting for another backup to finish"
    if names_machines:
        verb = "failed to back up" if first.failed else "backed up"
        verb = "began to back up" if first.is_running else verb
        machines = (
            f"{formatter.format_machines(group)}{_format_storage(group)}{format_repetitions(group)}"
        )
        state = STILL_RUNNING_SUFFIX if first.is_running else error
        return f"{_format_backup_initiator(formatter, first)} {verb} {machines}{state}"
    if first.is_running:
        return f"{title}{place} began{STILL_RUNNING_SUFFIX}"
    if first.failed:
        return f"{title}{place} failed{_format_run_count(group)}{error}"
    return _describe_task_status(formatter, group)


def _format_run_count(group: EntryGroup) -> str:
    """Say how often a backup job ran, or "" for once. Each run creates one task on every node."""
    counts = set(Counter(entry.node for entry in group).values())
    return format_count(max(counts), group) if len(counts) == 1 else " repeatedly"


def _count_machines(formatter: NameFormatter, results: list[MachineBackup]) -> int:
    return len(formatter.list_names((result.vm_id, result.entry) for result in results))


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
        if first.backup and first.backup.command:
            noun = "A manual backup" if is_single else "Manual backups"
        else:  # it may be a job's run for one machine
            noun = "A backup" if is_single else "Backups"
        return f"{noun} by {formatter.format_actor(first)}"
    return _format_backup_initiator(formatter, first) if first.job or is_single else "Backup jobs"


def _format_nodes(formatter: NameFormatter, group: EntryGroup) -> str:
    return f" on {format_nodes(group)}" if formatter.is_cluster else ""


def _format_storage(group: EntryGroup) -> str:
    """Name the storage that the backups were written to.

    Return "" if the backup job has a name, or if the backups used different storages.
    """
    storages = {e.backup.storage if e.backup else parse_storage_name([e.error]) for e in group}
    if group[0].job or len(storages) > 1 or "" in storages:
        return ""
    return f" to storage {quote(sanitize(storages.pop(), 80))}"


def _format_stop_mode_note(group: EntryGroup, results: list[MachineBackup]) -> str:
    logs = [entry.backup for entry in group if entry.backup]
    stopped = {*log.confirmed_stopped_ids for log in logs}
    if not stopped:
        return ""
    vm_ids = stopped | {result.vm_id for result in results}
    subject = "it" if len(vm_ids) == 1 else len(stopped)
    # The task ends with OK even if it cannot start the machine again (`exec_backup_task`).
    return f"; {subject} {inflect(stopped, 'was', 'were')} stopped for the backup (stop mode)"


def _format_errors(failures: list[MachineBackup]) -> str:
    return format_error([result.error for result in failures])
