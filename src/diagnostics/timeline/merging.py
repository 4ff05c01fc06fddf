"""Merges repetitions of an action into one timeline line, and limits the number of lines.

Entries are merged only if their actions are equal. Those of a burst or a regular series always
share a line, and the others do if the timeline would otherwise have too many lines.
"""

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator
from operator import attrgetter
from typing import NamedTuple

from ...cluster.history.lifetimes import START_TYPES, STOP_TYPES
from ...cluster.tasks.task_types import Importance, Operation
from ...text.formatting import group_by
from .action import BackupAction, build_action
from .entry import Entry
from .line import Line, list_entries
from .series import split_by_time

MAX_UNMERGED_REPETITIONS = 100  # an action with more entries always takes one line
MAX_IMPORTANT_LINE_SHARE = 2 / 3  # disruptions and losses are merged above this share
MAX_LIMIT_OVERFLOW_RATIO = 4 / 3  # disruptions and losses may exceed the limit by this factor


class Downtime(NamedTuple):
    """The entry in which a machine stopped, and the entry in which it started again."""

    machine: Hashable
    stop: Entry
    start: Entry | None  # None if no start has followed


def merge_entries(entries: list[Entry], limit: int) -> tuple[list[Line], list[Line]]:
    """Merge entries into about `limit` timeline lines. Return the shown and the omitted lines.

    `entries` must be sorted by time. Both results are sorted by importance, highest first.
    """
    previous = _map_entries_to_predecessors(entries)
    downtimes = list(_find_downtimes(entries))
    _raise_ranks_of_follow_ups(entries, previous, downtimes)
    lines = _split_within_limit(_merge_all_repetitions(entries), previous, limit)
    lines.sort(key=lambda line: (line.rank, line.last_time), reverse=True)
    important = sum(line.rank >= Importance.DISRUPTION for line in lines)
    count = max(limit, min(important, int(limit * MAX_LIMIT_OVERFLOW_RATIO)))
    return _cut_off_lines(lines, count, downtimes)


def _merge_all_repetitions(entries: list[Entry]) -> list[Line]:
    """Return one line for each action and rank, in the order of their first entries."""
    line_by_first_entry = {}
    for action, repeats in group_by(entries, build_action).items():
        _equalize_ranks(repeats)
        for rank, group in group_by(repeats, attrgetter("min_rank")).items():
            line_by_first_entry[group[0]] = Line(action, group, rank)
    return [line_by_first_entry[entry] for entry in entries if entry in line_by_first_entry]


def _equalize_ranks(repeats: list[Entry]) -> None:
    """Give the repetitions for one machine or backup job one rank, so that they share a line."""
    importance = repeats[0].importance  # it depends only on the action
    for group in group_by(repeats, lambda entry: entry.is_backup_job or entry.subject).values():
        rank = max(importance, *(entry.min_rank for entry in group))
        for entry in group:
            entry.min_rank = rank


def _split_within_limit(merged: list[Line], previous: dict[Entry, Entry], limit: int) -> list[Line]:
    """Split lines into their bursts and series, as far as the limit allows.

    The least important lines are the first to stay merged.
    """
    parts_by_line = {
        line: _split_line(line, previous)
        for line in sorted(merged, key=lambda line: (line.rank, -len(line.entries)))
    }
    line_counts = Counter(part.rank for parts in parts_by_line.values() for part in parts)
    lines = []
    for line, parts in parts_by_line.items():
        if _must_stay_merged(line, line_counts, limit):
            line_counts[line.rank] -= len(parts) - 1
            lines.append(line)
        else:
            lines += parts
    return lines


def _must_stay_merged(line: Line, line_counts: Counter[Importance], limit: int) -> bool:
    """Whether all repetitions of an action share a line because the timeline has too many lines."""
    if line_counts.total() <= limit or line.rank < Importance.DISRUPTION:
        return line_counts.total() > limit
    # Single actions on different machines stay apart as long as all important events fit.
    if len({entry.subject for entry in line.entries}) == len(line.entries):
        important_lines = line_counts[Importance.DISRUPTION] + line_counts[Importance.LOSS]
        return important_lines > limit * MAX_LIMIT_OVERFLOW_RATIO
    # Other important events are merged if they would otherwise take up most of the lines.
    competing_lines = sum(count for rank, count in line_counts.items() if rank >= line.rank)
    return competing_lines > limit * MAX_IMPORTANT_LINE_SHARE


def _cut_off_lines(
    lines: list[Line], count: int, downtimes: list[Downtime]
) -> tuple[list[Line], list[Line]]:
    """Show the first `count` lines, and the start that ended each machine's last shown stop.

    A line that merges several stops can be newer than a start, which the limit would then cut off.
    """
    shown = lines[:count]
    shown_entries = set(list_entries(shown))
    last_start_by_machine = {
        machine: start for machine, stop, start in downtimes if stop in shown_entries
    }
    starts = set(last_start_by_machine.values())
    omitted = []
    for line in lines[count:]:
        if starts.isdisjoint(line.entries):
            omitted.append(line)
        else:
            shown.append(line)
    return shown, omitted


def _find_downtimes(entries: list[Entry]) -> Iterator[Downtime]:
    """Yield the downtimes in the order of their starts, and then those that have not ended."""
    stop_by_machine: dict[Hashable, Entry] = {}
    for entry in entries:
        for step in () if entry.type == "vzdump" else (entry, *entry.subtasks):
            is_start = step.task and step.task.type in START_TYPES and not step.failed
            if step.type in STOP_TYPES or step.window:
                stop_by_machine[step.subject] = entry
            elif is_start and step.subject in stop_by_machine:
                yield Downtime(step.subject, stop_by_machine.pop(step.subject), entry)
    for machine, stop in stop_by_machine.items():
        yield Downtime(machine, stop, None)


def _raise_ranks_of_follow_ups(
    entries: list[Entry], previous: dict[Entry, Entry], downtimes: list[Downtime]
) -> None:
    """Rank a successful retry like the failure, and a start like the stop that it ended."""
    for entry in entries:
        if entry in previous and _is_retry(entry, previous[entry]):
            entry.min_rank = max(entry.min_rank, Importance.DISRUPTION)
    for _, stop, start in downtimes:
        if start:
            start.min_rank = max(start.min_rank, stop.rank)


def _is_retry(entry: Entry, previous: Entry) -> bool:
    """Whether an entry is a successful retry of a failed action on a machine."""
    if not (entry.vm_id and entry.task and previous.task and previous.failed) or entry.failed:
        return False
    return previous.task.equivalence_key == entry.task.equivalence_key


def _build_route_or_item_key(entry: Entry) -> Hashable:
    """Return a key for an entry's details, such as a migration's nodes or a backup's storage."""
    if entry.task and entry.task.operation is Operation.MIGRATE:
        return entry.node, entry.target_node
    machines = entry.has_own_times and frozenset(entry.vm_ids)
    return entry.details.item, entry.backup and entry.backup.target, machines


def _map_entries_to_predecessors(entries: Iterable[Entry]) -> dict[Entry, Entry]:
    """Map each entry to the previous entry about the same machine, disk or other subject."""
    latest: dict[Hashable, Entry] = {}
    previous = {}
    for entry in entries:
        subject = entry.subject
        if subject in latest:
            previous[entry] = latest[subject]
        latest[subject] = entry
    return previous


def _split_line(line: Line, previous: dict[Entry, Entry]) -> list[Line]:
    """Split a line by its details. A burst, a regular series or a backup job stays on one line."""
    if len(line.entries) > MAX_UNMERGED_REPETITIONS:
        return [line]
    groups = list(group_by(line.entries, _build_route_or_item_key).values())
    if not (isinstance(line.action, BackupAction) and line.action.is_job):
        groups = [*split_by_time(group, previous) for group in groups]
    return [Line(line.action, group, line.rank) for group in groups]
