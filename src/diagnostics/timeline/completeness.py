"""Finds out whether a line has all repetitions of its action, so that it may count them.

A repetition can be missing because Proxmox has discarded its task, because its log was not read, or
because the timeline has left it out.
"""

from collections.abc import Hashable
from dataclasses import replace
from typing import NamedTuple

from ...cluster.history.boots import Prelude
from ...cluster.history.runs import Ending, fetch_runs, list_backup_jobs
from ...cluster.tasks.task import ROOT_USER
from .action import BackupAction, MachineEvent, NodeEvent
from .entry import Entry, InferredEvent
from .line import Line
from .logs import LogReader
from .relevance import is_in_scope
from .scope import TimelineScope

CRASH_STOP_TYPES = (InferredEvent.STOP_BEFORE_BOOT, InferredEvent.STOP_WITH_NODE)


class _Omissions(NamedTuple):
    """The entries that may repeat a line's action without being on that line.

    Attributes:
        entries: Those beyond the limit, and the subtasks of backups whose logs were not read. Such
            a backup may have taken unrelated tasks for its own steps.
        boots: The boots that did not involve the selected machines.
        crash_stops: The stops of machines that may have gone down with their node.
    """

    entries: list[Entry]
    boots: list[Entry]
    crash_stops: list[Entry]


def mark_incomplete_lines(
    scope: TimelineScope,
    logs: LogReader,
    lines: list[Line],
    all_entries: list[Entry],
    unlisted: list[Entry],
) -> list[Line]:
    """Return the lines with the fields that say what each of them may lack.

    `all_entries` includes those outside the scope. `unlisted` has those that exceed the limit.
    """
    omissions = _collect_omissions(scope, all_entries, unlisted)
    return [
        replace(
            line,
            is_countable=_is_countable(scope, logs, line, omissions),
            may_have_more=_may_have_unseen_repetitions(scope, line),
            has_omitted_boots=_is_repeated_among(line, omissions.boots),
        )
        for line in lines
    ]


def _collect_omissions(
    scope: TimelineScope, all_entries: list[Entry], unlisted: list[Entry]
) -> _Omissions:
    unread_backups = [e for e in all_entries if e.type == "vzdump" and not e.backup]
    # A timeline of some machines drops an old job once its log shows that it failed as a whole.
    failed_jobs = [
        e for e in all_entries if e.backup and e.backup.error and not is_in_scope(scope, e)
    ]
    steps = [*(entry, *entry.subtasks) for entry in all_entries]
    return _Omissions(
        entries=unlisted + failed_jobs + [*backup.subtasks for backup in unread_backups],
        boots=[entry for entry in all_entries if entry.boot and not is_in_scope(scope, entry)],
        crash_stops=[step for step in steps if step.type in CRASH_STOP_TYPES],
    )


def _may_have_unseen_repetitions(scope: TimelineScope, line: Line) -> bool:
    action = line.action
    is_ha_restart = isinstance(action, MachineEvent) and action.type is InferredEvent.HA_RESTART
    if is_ha_restart and scope.reader.timeouts:
        return True  # only the log of a start shows that it was HA's
    oldest = line.entries[0]
    may_be_elsewhere = (oldest.vm_id or oldest.backup) and scope.may_have_moved
    record_start = scope.history.complete_since if may_be_elsewhere else scope.record_start
    return oldest.time <= record_start


def _is_countable(scope: TimelineScope, logs: LogReader, line: Line, omissions: _Omissions) -> bool:
    """Whether a line's entries are all repetitions of its action within its time."""
    match action := line.action:
        case BackupAction() if _may_be_good_runs_of_job(line, action):
            # The machine may also be in runs whose lines name no machines or whose logs are unread.
            return scope.vm_ids is not None and not logs.has_unread_backup_jobs(line.time)
        case BackupAction():
            may_lack_entries = _may_lack_failed_backups(scope, logs, line, action)
        case NodeEvent():  # other outages can be part of the lines about boots
            may_lack_entries = (
                action.type is InferredEvent.NODE_LOSS or action.prelude is Prelude.SHUTDOWN
            )
        case MachineEvent(is_estimate=True):
            may_lack_entries = _may_lack_stops(scope, line, action, omissions.crash_stops)
        case _:
            may_lack_entries = False
    return not (may_lack_entries or _is_repeated_among(line, omissions.boots + omissions.entries))


def _is_repeated_among(line: Line, others: list[Entry]) -> bool:
    """Whether other entries repeat a line's action within its time."""
    start, end = line.time, line.last_time
    candidates = [entry for entry in others if start <= entry.time <= end]
    if len(line.entries) == 1 or not candidates:
        return False
    keys = set(map(_identify_repetition, line.entries))
    return not keys.isdisjoint(map(_identify_repetition, candidates))


def _identify_repetition(entry: Entry) -> Hashable:
    """A line may name a destroyed machine only by its ID, which other machines have had too."""
    return entry.type, entry.vm_id or entry.subject


def _may_be_good_runs_of_job(line: Line, action: BackupAction) -> bool:
    return action.actor.user in (None, ROOT_USER) and all(map(_has_saved, line.entries))


def _has_saved(backup: Entry) -> bool:
    """Whether a backup is listed as a success. Its task can have failed afterwards."""
    results = backup.backup.results.values() if backup.backup else ()
    return not backup.failed or (bool(results) and all(result.is_good for result in results))


def _may_lack_failed_backups(
    scope: TimelineScope, logs: LogReader, line: Line, action: BackupAction
) -> bool:
    """Whether a failure that names no machines may concern those that a line names."""
    first = line.entries[0]
    if first.vm_id and _has_failed_job_during(scope, line, action):
        return True  # a job that fails at once does not name its machines
    names_failed_machines = bool(action.failed and first.backup and first.backup.results)
    return names_failed_machines and logs.has_unread_failed_backups(line.time, line.last_time)


def _has_failed_job_during(scope: TimelineScope, line: Line, action: BackupAction) -> bool:
    user = action.actor.user or ROOT_USER  # a scheduled backup has no user, and runs as root
    return any(
        job.failed and job.user == user and job.overlaps(line.time, line.last_time)
        for node in scope.nodes
        for job in list_backup_jobs(scope.history, node)
    )


def _may_lack_stops(
    scope: TimelineScope, line: Line, event: MachineEvent, crash_stops: list[Entry]
) -> bool:
    if event.type in CRASH_STOP_TYPES:
        return True  # such a stop is listed only if RRD data dates it
    subjects = {entry.subject for entry in line.entries}
    start, end = line.time, line.end_time
    if any(s.subject in subjects and s.time <= end and s.bounds[1] >= start for s in crash_stops):
        return True  # that machine may have stopped by itself, before its node
    if scope.reader.timeouts:
        return True  # without its RRD data, any stop can be missing
    machines = [scope.machines[vm_id] for vm_id in {e.vm_id for e in line.entries if e.vm_id}]
    runs = [*fetch_runs(scope.history, machine) for machine in machines]
    ended = sum(r.ending is Ending.NO_TASK and r.start < end and r.end > start for r in runs)
    # A stop before a boot needs RRD data, and one after which HA restarted the machine appears only
    # as that restart.
    return ended > len(line.entries) or any(machine.managed for machine in machines)
