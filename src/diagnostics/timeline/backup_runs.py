"""Keeps a line of good backups from looking like the whole story, or like its end."""

from dataclasses import replace

from ...cluster.tasks.backup_targets import UNKNOWN_TARGET
from ...text.formatting import group_by
from .action import BackupAction
from .entry import Entry
from .line import Line
from .logs import LogReader
from .scope import TimelineScope


def mark_failed_runs(lines: list[Line], entries: list[Entry]) -> list[Line]:
    """Return the lines, with `has_failed_runs` set from the backup jobs among `entries`."""
    failures = [e for e in entries if e.is_backup_job and (e.failed or e.has_thaw_error)]
    return [
        replace(line, has_failed_runs=True) if _has_later_run(line, failures) else line
        for line in lines
    ]


def _has_later_run(line: Line, runs: list[Entry]) -> bool:
    if not isinstance(line.action, BackupAction):
        return False
    # A line can merge the runs of several jobs that have no name.
    by_target = group_by(line.entries, lambda entry: entry.backup and entry.backup.target)
    return any(_may_be_later_run(run, series[0]) for series in by_target.values() for run in runs)


def _may_be_later_run(later: Entry, run: Entry) -> bool:
    """Whether an entry may be a later run of the same job.

    A run has no job name if it failed early, or if its log was not read.
    """
    if (
        run.backup
        and later.backup
        and later.backup.target not in (UNKNOWN_TARGET, *run.backup.targets)
    ):
        return False
    may_be_same_job = later.job == run.job or not (later.job and run.job)
    return may_be_same_job and later.end_time >= run.time


def may_omit_backups(scope: TimelineScope, logs: LogReader, lines: list[Line]) -> bool:
    """Whether an unread job of the period may have backed up a selected machine.

    A whole history has only the last day's jobs, which matter only if it lists a good backup.
    """
    if not (_lists_good_backups_of_machines(scope) and (scope.start or _select_good(lines))):
        return False
    return logs.has_unread_backup_jobs(scope.routine_event_cutoff)


def mark_latest_backup(scope: TimelineScope, logs: LogReader, lines: list[Line]) -> list[Line]:
    """Return the lines, with the latest backup marked if only older jobs were not read."""
    backups = _select_good(lines)
    if not (backups and _lists_good_backups_of_machines(scope)):
        return lines
    latest = max(backups, key=lambda line: line.last_time)
    is_latest = (
        len(latest.entries) == 1
        and latest.time >= scope.routine_event_cutoff
        and not logs.has_unread_backup_jobs(scope.routine_event_cutoff)
        and logs.has_unread_backup_jobs(scope.start)
    )
    return [replace(line, is_latest_backup=is_latest) if line is latest else line for line in lines]


def _lists_good_backups_of_machines(scope: TimelineScope) -> bool:
    return scope.vm_ids is not None and scope.include_routine_backups


def _select_good(lines: list[Line]) -> list[Line]:
    return [line for line in lines if isinstance(line.action, BackupAction) and not line.failed]
