"""Builds the timeline of a period from tasks, node boots and machine uptimes."""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from ...cluster.tasks.task_lists import TaskHistory
from ...models import Event, Machine
from ...text.times import HOUR
from .action import Action, BackupAction, ParentTask, TaskAction
from .backup_runs import mark_failed_runs, mark_latest_backup, may_omit_backups
from .backup_steps import detach_unrelated_subtasks
from .completeness import mark_incomplete_lines
from .entry import Entry, InferredEvent
from .line import Line, list_entries
from .logs import LogReader
from .merging import merge_entries
from .names import MachineNames
from .notes import (
    NODE_SHUTDOWN_NOTE,
    OMITTED_BACKUPS_NOTE,
    describe_omissions,
    describe_unchecked_thaws,
    explain_missing_tasks,
    explain_rrd_gap,
    has_uncertain_time,
)
from .phrases import NameFormatter
from .relevance import is_in_scope, probe_confirmed
from .scope import TimelineScope
from .sentences import describe_line
from .sources import fetch_machine_entries, fetch_node_entries

DEFAULT_MAX_EVENTS = 15  # events
RELATED_TASK_LOOKBACK = HOUR  # how far before the period to look for the other tasks of an action


class Timeline(NamedTuple):
    """The events of a period, oldest first, and notes that say which events are missing."""

    events: list[Event]
    notes: list[str]
    is_complete: bool = False  # no task of the period can be missing
    may_omit_backups: bool = False  # the logs of some successful jobs were not read

    @property
    def lines(self) -> list[str]:
        return [event.text for event in self.events] + self.notes


def fetch_timeline(
    history: TaskHistory,
    machines: Iterable[Machine],
    start: float,
    end: float,
    *,
    vm_ids: Collection[int] | None = None,
    node: str | None = None,
    limit: int = DEFAULT_MAX_EVENTS,
    include_routine_backups: bool = True,
    is_period: bool = False,
) -> Timeline:
    """Return the events that overlap a period. Times are in seconds since 1970.

    Args:
        machines: All machines of the cluster.
        start: The start of the period, or 0 for the whole history of `vm_ids`.
        vm_ids: The machines to report on. By default, the timeline covers the cluster.
        node: Report on this node and on the machines that are on it, instead of the cluster.
        limit: The maximum number of events. Important events may exceed the limit by a third,
            and the start that ended a machine's last listed stop is always added.
        include_routine_backups: Whether to include the backup jobs that succeeded.
        is_period: Whether the user chose the period. The answer then has usage figures too.
    """
    machines_by_id = {machine.vm_id: machine for machine in machines}
    scope = TimelineScope(
        history.reader, history, machines_by_id, start, end, vm_ids, node, include_routine_backups
    )
    logs = LogReader(scope)
    lines, unlisted = _fetch_lines(scope, logs, limit)
    entries = list_entries(lines)
    events = _build_events(NameFormatter(scope, MachineNames(scope, entries, logs)), lines)

    lacks_backups = may_omit_backups(scope, logs, lines)
    oldest_time = start if is_period else min((event.time for event in events), default=end)
    notes = describe_omissions(scope, unlisted) + explain_missing_tasks(scope, oldest_time)
    if lacks_backups:
        notes.append(OMITTED_BACKUPS_NOTE)
    notes += describe_unchecked_thaws(scope, logs, entries)
    if is_period or any(map(has_uncertain_time, entries)):
        notes += explain_rrd_gap(scope, entries)
    if is_period and any(entry.is_node_shutdown for entry in entries):
        notes.append(NODE_SHUTDOWN_NOTE)
    return Timeline(events, notes, scope.record_start <= start, lacks_backups)


def _fetch_lines(
    scope: TimelineScope, logs: LogReader, limit: int
) -> tuple[list[Line], list[Entry]]:
    """Return the lines, oldest first, and the entries that exceed the limit.

    Logs are read only for failed backups and for the entries within the limit. Their details can
    change which entries belong to the scope and share a line, so the entries are merged twice.
    """
    all_entries = _fetch_entries(scope, logs)
    backups = [entry for entry in all_entries if entry.type == "vzdump"]
    logs.fetch_failed_backups(_select_in_scope(scope, backups))
    lines, omitted = merge_entries(_select_in_scope(scope, all_entries), limit)

    logs.fetch_entry_details(lines)
    entries = _reselect_with_details(scope, list_entries(lines))
    lines, more_omitted = merge_entries(entries, limit)
    unlisted = [e for e in list_entries(omitted + more_omitted) if probe_confirmed(scope, e)]

    lines.sort(key=_get_line_sort_key)
    lines = mark_incomplete_lines(scope, logs, lines, all_entries, unlisted)
    lines = mark_failed_runs(lines, entries)
    return mark_latest_backup(scope, logs, lines), unlisted


def _fetch_entries(scope: TimelineScope, logs: LogReader) -> list[Entry]:
    """Return the timeline entries in and around the period, oldest first."""
    node_entries = fetch_node_entries(scope)
    earliest = min([scope.start, *(e.time for e in node_entries if not e.window)])
    tasks = {
        *scope.list_relevant_tasks_since(earliest - RELATED_TASK_LOOKBACK),
        *logs.fetch_clone_tasks_that_created_machines(),
    }
    ordered_tasks = sorted(tasks, key=lambda task: (task.start_time, task.upid))
    return sorted(fetch_machine_entries(scope, ordered_tasks, node_entries), key=_get_time_sort_key)


def _select_in_scope(scope: TimelineScope, entries: list[Entry]) -> list[Entry]:
    return [entry for entry in entries if is_in_scope(scope, entry)]


def _reselect_with_details(scope: TimelineScope, entries: list[Entry]) -> list[Entry]:
    """Return the entries that belong to the timeline now that their logs are read, oldest first."""
    detached = [*detach_unrelated_subtasks(scope, entry) for entry in entries]
    in_scope = _select_in_scope(scope, entries + detached)
    return sorted((e for e in in_scope if probe_confirmed(scope, e)), key=_get_time_sort_key)


def _get_time_sort_key(entry: Entry) -> tuple[int, bool, str]:
    """Order by time. With equal times, a node's outage comes before its boot."""
    is_loss = entry.type is InferredEvent.NODE_LOSS
    return entry.time, not is_loss, entry.task.upid if entry.task else ""


def _get_line_sort_key(line: Line) -> tuple[int, bool, str]:
    """Order by the first entry, but list a range after the tasks that preceded its event."""
    time, is_not_loss, upid = _get_time_sort_key(line.entries[0])
    after_tasks = (entry.listed_after + 1 for entry in line.entries if entry.time == time)
    return max(time, *after_tasks), is_not_loss, upid


def _build_events(formatter: NameFormatter, lines: list[Line]) -> list[Event]:
    # After a line that names a day, a time without one would read as the same day.
    names_today = bool(lines) and not formatter.is_today(min(line.time for line in lines))
    return [_build_event(line, describe_line(formatter, line, names_today)) for line in lines]


def _build_event(line: Line, text: str) -> Event:
    is_running = line.action.is_running
    return Event(
        time=line.time,
        end_time=None if is_running else line.end_time,
        node=line.entries[0].node,
        user=_find_user(line.action),
        vm_ids=sorted({*entry.vm_ids for entry in line.entries}),
        succeeded=None if is_running and not line.failed else not line.failed,
        text=text,
    )


def _find_user(action: Action) -> str | None:
    """Return the user who certainly asked for an action, or for the one that it was a step of."""
    match action:
        case TaskAction(parent=ParentTask(actor=actor)):
            return actor.certain_user
        case TaskAction(parent=None, actor=actor) | BackupAction(actor=actor):
            return actor.certain_user
        case _:
            return None
