"""Describes backup tasks for the timeline, using the per-machine results in their logs."""

from collections import Counter
from typing import NamedTuple

from ...cluster.tasks.vzdump_log import JOB_ERRORS_STATUS, parse_storage_name
from ...text.formatting import inflect, join_truncated, pluralize
from ...text.sanitize import quote, sanitize
from .action import BackupAction
from .entry import Entry
from .line import Line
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
from .series import MAX_BURST_INTERVAL, group_into_bursts


class MachineBackup(NamedTuple):
    """The result of one machine's backup in one task.

    If the archive was completed and a later step failed, both `is_complete` and `error` are set.
    """

    vm_id: int
    entry: Entry
    is_complete: bool
    error: str
    has_thaw_error: bool


def describe_backups(formatter: NameFormatter, line: Line, action: BackupAction) -> str:
    """Describe backup tasks: the failed machines, then the others, then how the tasks ended.

    A line may cover only some runs or nodes of a job, so it gives no ratio.
    """
    if not all(entry.backup and entry.backup.results for entry in line.entries):
        return _describe_backups_without_results(formatter, line, action)
    results = [
        MachineBackup(vm_id, entry, result.is_good, result.error, bool(result.thaw_error))
        for entry in line.entries
        if entry.backup
        for vm_id, result in entry.backup.results.items()
    ]
    text = _describe_results(formatter, line, action, results)
    text += _format_stop_mode_note(line, results)
    if late_failures := [result for result in results if result.is_complete and result.error]:
        names = f" for {_format_machine_names(formatter, late_failures)}" if results[1:] else ""
        prefix = "each time, " if _has_failed_each_time(late_failures, results) else ""
        text += f"; {prefix}a step after the backup failed{names}{_format_errors(late_failures)}"
    if action.is_running:
        return text + STILL_RUNNING_SUFFIX
    if action.failed and not any(result.error for result in results):
        is_repeated = len(line.entries) > 1
        ending = "each time, the task failed afterwards" if is_repeated else "then the task failed"
        return f"{text}; {ending}{format_task_error(line)}"
    return text


def _has_failed_each_time(failures: list[MachineBackup], results: list[MachineBackup]) -> bool:
    """Whether the failures are repeated, and are all the results of their machines."""
    vm_ids = {failure.vm_id for failure in failures}
    return len(vm_ids) < len(failures) == sum(result.vm_id in vm_ids for result in results)


def _describe_results(
    formatter: NameFormatter, line: Line, action: BackupAction, results: list[MachineBackup]
) -> str:
    actor = _format_initiator(formatter, action)
    successes = [result for result in results if result.is_complete]
    if failures := [result for result in results if not result.is_complete]:
        text = f"{actor} failed to back up {_format_backups(formatter, line, action, failures)}"
        text += _format_errors(failures)
        if successes:
            machines = _format_other_machines(formatter, successes)
            text += f"; backed up {machines}{_format_nodes(formatter, line)}"
        return text + _format_failed_thaws(formatter, results)
    is_large = len({result.vm_id for result in results}) > MAX_NAMES_IN_ROUTINE_EVENT
    if is_large and action.is_job and all(e.task and e.task.succeeded for e in line.entries):
        return _describe_task_status(formatter, line, action)
    latest = "; this is the latest backup" if line.is_latest_backup else ""
    text = f"{actor} backed up {_format_backups(formatter, line, action, successes)}"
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


def _describe_task_status(formatter: NameFormatter, line: Line, action: BackupAction) -> str:
    """Give the status of tasks that did not fail. Even with OK, their logs can have errors."""
    title = _format_title(formatter, line, action)
    text = f"{title}{_format_storage(line, action)} ended {_format_status(line.entries)}"
    text += _format_run_times(formatter, line)
    return f"{text}; at least one thaw command failed" if action.has_thaw_error else text


def _format_status(entries: list[Entry]) -> str:
    are_ok = [bool(entry.task and entry.task.status == "OK") for entry in entries]
    if all(are_ok):
        return "with OK"
    return "partly with OK and partly with warnings" if any(are_ok) else "with warnings"


def _format_run_times(formatter: NameFormatter, line: Line) -> str:
    if _format_run_count(line) and line.has_failed_runs:
        return f" in these runs: {_format_runs(formatter, line)}"
    text = _format_nodes(formatter, line)
    if _format_run_count(line):
        # In a list of some machines, an entry has the time of their turn within the task.
        time = max(entry.task.start_time for entry in line.entries if entry.task)
        day = "today " if formatter.is_today(time) else ""
        latest = [entry for entry in line.entries if entry.time >= time - MAX_BURST_INTERVAL]
        text += f"; the last of these runs began {day}{formatter.times.format_moment(time)}"
        if format_nodes(latest) != format_nodes(line.entries):
            text += f" on {format_nodes(latest)}"
        if _format_status(latest) != _format_status(line.entries):
            text += f" and ended {_format_status(latest)}"
    return text


def _format_runs(formatter: NameFormatter, line: Line) -> str:
    """List a job's runs, newest first. A run names its nodes unless it had all of the cluster's."""
    labels = []
    for run in reversed(group_into_bursts(line.entries, {})):
        time = formatter.times.format_with_day(run[0].time)
        is_everywhere = {entry.node for entry in run} >= formatter.nodes
        labels.append(time if is_everywhere else f"{time} (on {format_nodes(run)})")
    return join_truncated(labels)


def _format_backups(
    formatter: NameFormatter, line: Line, action: BackupAction, results: list[MachineBackup]
) -> str:
    """Name machines and their storage. Only the backups of a single machine are counted."""
    text = _format_machine_names(formatter, results) + _format_storage(line, action)
    machine_count = _count_machines(formatter, results)
    if machine_count == 1:
        return text + format_count(len(results), line)
    return f"{text} repeatedly" if len(results) >= 2 * machine_count else text


def _describe_backups_without_results(
    formatter: NameFormatter, line: Line, action: BackupAction
) -> str:
    """Describe backup tasks without per-machine results, for example because a log is missing."""
    error = format_task_error(line) if action.failed else ""
    title = _format_title(formatter, line, action)
    storage = _format_storage(line, action)
    place = storage + _format_nodes(formatter, line)
    names_machines = all(entry.vm_id for entry in line.entries)
    if action.is_waiting:
        subject = f" of {formatter.format_machines(line.entries)}" if names_machines else ""
        return f"{title}{subject}{place} is waiting for another backup to finish"
    if names_machines:
        verb = "failed to back up" if action.failed else "backed up"
        verb = "began to back up" if action.is_running else verb
        machines = formatter.format_machines(line.entries)
        count = format_repetitions(formatter, line)
        state = STILL_RUNNING_SUFFIX if action.is_running else error
        return f"{_format_initiator(formatter, action)} {verb} {machines}{storage}{count}{state}"
    if action.is_running:
        return f"{title}{place} began{STILL_RUNNING_SUFFIX}"
    if action.error == JOB_ERRORS_STATUS:
        ending = f"ended with {quote(JOB_ERRORS_STATUS)}{_format_run_count(line)}"
        return f"{title}{place} {ending}; {_describe_unknown_results(line)}"
    if action.failed:
        return f"{title}{place} failed{_format_run_count(line)}{error}"
    return _describe_task_status(formatter, line, action)


def _describe_unknown_results(line: Line) -> str:
    text = "it is unknown which machines failed and which were backed up"
    if any(entry.backup for entry in line.entries):  # a log was read, but names no machine
        return text
    return f"the {inflect(line.entries, 'log was', 'logs were')} not read, so {text}"


def _format_run_count(line: Line) -> str:
    """Say how often a backup job ran, or "" for once. Each run creates one task on every node."""
    counts = set(Counter(entry.node for entry in line.entries).values())
    return format_count(max(counts), line) if len(counts) == 1 else " repeatedly"


def _count_machines(formatter: NameFormatter, results: list[MachineBackup]) -> int:
    return len(formatter.list_names((result.vm_id, result.entry) for result in results))


def _format_machine_names(formatter: NameFormatter, results: list[MachineBackup]) -> str:
    return formatter.format_names((result.vm_id, result.entry) for result in results)


def _format_initiator(formatter: NameFormatter, action: BackupAction) -> str:
    if not action.is_job:
        return formatter.format_actor(action.actor)
    return f"Backup job {quote(action.job)}" if action.job else "A backup job"


def _format_title(formatter: NameFormatter, line: Line, action: BackupAction) -> str:
    """Name a line's backups. Examples: Backup job "nightly", Manual backups by anna@pve."""
    is_single = not _format_run_count(line)
    if action.is_job:
        return _format_initiator(formatter, action) if action.job or is_single else "Backup jobs"
    if all(entry.backup and entry.backup.command for entry in line.entries):
        noun = "A manual backup" if is_single else "Manual backups"
    else:  # it may be a job's run for one machine
        noun = "A backup" if is_single else "Backups"
    return f"{noun} by {formatter.format_actor(action.actor)}"


def _format_nodes(formatter: NameFormatter, line: Line) -> str:
    return f" on {format_nodes(line.entries)}" if formatter.is_cluster else ""


def _format_storage(line: Line, action: BackupAction) -> str:
    """Name the storage that the backups were written to.

    Return "" if the backup job has a name, or if the backups used different storages.
    """
    storages = {
        entry.backup.storage if entry.backup else parse_storage_name([entry.error])
        for entry in line.entries
    }
    if action.job or len(storages) > 1 or "" in storages:
        return ""
    return f" to storage {quote(sanitize(storages.pop(), 80))}"


def _format_stop_mode_note(line: Line, results: list[MachineBackup]) -> str:
    logs = [entry.backup for entry in line.entries if entry.backup]
    stopped = {*log.confirmed_stopped_ids for log in logs}
    if not stopped:
        return ""
    vm_ids = stopped | {result.vm_id for result in results}
    subject = "it" if len(vm_ids) == 1 else len(stopped)
    not_stopped = {*(log.results.keys() - log.confirmed_stopped_ids) for log in logs}
    backups = "some of the backups" if stopped & not_stopped else "the backup"
    # The task ends with OK even if it cannot start the machine again (`exec_backup_task`).
    return f"; {subject} {inflect(stopped, 'was', 'were')} stopped for {backups} (stop mode)"


def _format_errors(failures: list[MachineBackup]) -> str:
    return format_error([result.error for result in failures])
