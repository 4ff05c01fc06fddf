"""Merges repetitions of an action into one timeline line, and limits the number of lines.

Entries are merged only if they have the same action, actor and outcome. A burst is a run of entries
in quick succession. A regular series is a run of entries at a fixed interval.
"""

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

from ...cluster.history.lifetimes import START_TYPES, STOP_TYPES
from ...cluster.tasks.failure_reasons import normalize_error
from ...cluster.tasks.task_types import MACHINE_SUBJECT, Importance, Operation
from ...text.formatting import group_by
from ...text.times import DAY, MINUTE
from .entry import Entry, InferredEvent
from .subtasks import CREATION_TASK_TYPES, HA_REQUEST_TYPES

type EntryGroup = list[Entry]  # the entries of one line, oldest first

MAX_BURST_INTERVAL = 2 * MINUTE  # between consecutive entries of a burst
MIN_SERIES_LENGTH = 3
SERIES_INTERVAL_TOLERANCE = 0.1  # as a fraction of the interval of a series, or at most of a day
MAX_UNMERGED_REPETITIONS = 100  # an action with more entries always takes one line
MAX_IMPORTANT_LINE_SHARE = 2 / 3  # disruptions and losses are merged above this share
MAX_LIMIT_OVERFLOW_RATIO = 4 / 3  # disruptions and losses may exceed the limit by this factor
TYPES_THAT_NAME_THEIR_NODE = (
    InferredEvent.HA_RECOVERY,
    InferredEvent.STOP_WITH_NODE,
    InferredEvent.STOP_BEFORE_BOOT,
)


class Downtime(NamedTuple):
    """The entry in which a machine stopped, and the entry in which it started again."""

    machine: Hashable
    stop: Entry
    start: Entry | None  # None if no start has followed


def group_and_limit_entries(
    entries: list[Entry], limit: int
) -> tuple[list[EntryGroup], list[EntryGroup]]:
    """Group entries into about `limit` timeline lines. Return the shown and the omitted groups.

    `entries` must be sorted by time. Both results are sorted by importance, highest first.
    """
    previous = _map_entries_to_predecessors(entries)
    downtimes = list(_find_downtimes(entries))
    _raise_ranks_of_follow_ups(entries, previous, downtimes)
    # All repetitions for one machine or backup job get the same rank, so that they share a line.
    keys = {entry: _build_action_key(entry) for entry in entries}
    for group in group_by(entries, lambda e: (keys[e], e.is_backup_job or e.subject)).values():
        rank = max(entry.rank for entry in group)
        for entry in group:
            entry.min_rank = rank
    actions = list(group_by(entries, lambda entry: (keys[entry], entry.min_rank)).values())
    actions.sort(key=lambda action: (action[0].rank, -len(action)))

    # Repetitions in quick succession or at a fixed interval always share a line.
    lines = [
        _split_into_groups(action, previous)
        if len(action) <= MAX_UNMERGED_REPETITIONS
        else [action]
        for action in actions
    ]
    line_counts = Counter[Importance]()
    for action, action_lines in zip(actions, lines, strict=True):
        line_counts[action[0].rank] += len(action_lines)
    # While there are too many lines, merge the other repetitions, least important first.
    for position, action in enumerate(actions):
        if _must_merge_repetitions(action, line_counts, limit):
            line_counts[action[0].rank] -= len(lines[position]) - 1
            lines[position] = [action]

    groups = [*action_lines for action_lines in lines]
    groups.sort(key=lambda group: (group[0].rank, group[-1].time), reverse=True)
    important = sum(group[0].rank >= Importance.DISRUPTION for group in groups)
    count = max(limit, min(important, int(limit * MAX_LIMIT_OVERFLOW_RATIO)))
    return _cut_off_groups(groups, count, downtimes)


def _cut_off_groups(
    groups: list[EntryGroup], count: int, downtimes: list[Downtime]
) -> tuple[list[EntryGroup], list[EntryGroup]]:
    """Show the first `count` groups, and the start that ended each machine's last shown stop.

    A line that merges several stops can be newer than a start, which the limit would then cut off.
    """
    shown = groups[:count]
    shown_entries = {*group for group in shown}
    last_start_by_machine = {
        machine: start for machine, stop, start in downtimes if stop in shown_entries
    }
    starts = set(last_start_by_machine.values())
    omitted = []
    for group in groups[count:]:
        if starts.isdisjoint(group):
            omitted.append(group)
        else:
            shown.append(group)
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


def _must_merge_repetitions(
    action: EntryGroup, line_counts: Counter[Importance], limit: int
) -> bool:
    """Whether to merge all repetitions of an action because the timeline has too many lines."""
    importance = action[0].rank
    if line_counts.total() <= limit or importance < Importance.DISRUPTION:
        return line_counts.total() > limit
    # Single actions on different machines stay apart as long as all important events fit.
    if len({entry.subject for entry in action}) == len(action):
        important_lines = line_counts[Importance.DISRUPTION] + line_counts[Importance.LOSS]
        return important_lines > limit * MAX_LIMIT_OVERFLOW_RATIO
    # Other important events are merged if they would otherwise take up most of the lines.
    competing_lines = sum(count for other, count in line_counts.items() if other >= importance)
    return competing_lines > limit * MAX_IMPORTANT_LINE_SHARE


def find_regular_interval(group: EntryGroup) -> float | None:
    """Return the seconds between a group's entries if they are evenly spaced, otherwise None."""
    intervals = [later.time - earlier.time for earlier, later in pairwise(group)]
    if len(group) < MIN_SERIES_LENGTH or not all(
        _matches_series_interval(intervals[0], elapsed) for elapsed in intervals
    ):
        return None
    return sum(intervals) / len(intervals)


def find_irregular_subjects(group: EntryGroup) -> set[Hashable]:
    """Return the machines that only some of a node's reboots or bulk actions stopped or started."""
    irregular: set[Hashable] = set()
    for entries in group_by(group, attrgetter("node")).values():
        all_steps = {*_identify_steps(entry.subtasks) for entry in entries}
        for entry in entries:
            if not entry.may_lack_steps:
                missing = all_steps - _identify_steps(entry.subtasks + entry.earlier_steps)
                irregular.update(subject for subject, _ in missing)
    return irregular


def _identify_steps(steps: list[Entry]) -> set[tuple[Hashable, bool]]:
    return {(step.subject, step.type in START_TYPES) for step in steps}


def _has_good_result(entry: Entry) -> bool:
    return bool(entry.backup and any(result.is_good for result in entry.backup.results.values()))


def _build_action_key(entry: Entry) -> Hashable:
    """Return a key that is equal for the same action by the same actor with the same outcome."""
    task = entry.task
    parent = entry.parent
    if task is None or isinstance(entry.type, InferredEvent):
        boot = entry.boot and (
            entry.boot.is_crash,
            bool(entry.boot.shutdown),
            entry.boot.may_hide_crash,
        )
        node = entry.node if entry.type in TYPES_THAT_NAME_THEIR_NODE else None
        # If the next boot of a lost node has no line of its own, the loss's line gives its time.
        next_boot = entry.outlasts_period and entry.boot
        is_exact = not entry.window or entry.window.is_exact
        return (
            entry.type,
            entry.cause,
            boot,
            next_boot,
            entry.lost_node,
            node,
            entry.is_running,
            is_exact,
            entry.outage and entry.outage.onset,
            entry.outage and entry.outage.sign_of_life,
        )
    type_info = task.type_info
    error = task.status if entry.is_sample else entry.error  # as for the rest of its series
    return (
        type_info.label,
        type_info.phrase,
        entry.user,
        entry.job,
        task.is_running,
        entry.is_waiting,
        entry.is_idle,
        entry.may_be_idle,
        entry.may_be_by_ha,
        task.type in CREATION_TASK_TYPES and bool(entry.subtasks),
        task.type in HA_REQUEST_TYPES,
        bool(entry.request),
        error and normalize_error(error, entry.vm_id or entry.failed_vm_id),
        entry.has_thaw_error,
        # A line gives results only if each of its backups has some, so it could hide a good one.
        entry.failed and _has_good_result(entry),
        parent and (parent.type, parent.user, parent.node),
        parent and parent.boot and parent.boot.prelude,
        # Names such as "sdb" only mean something together with their node. HA chooses a node.
        entry.node if type_info.subject not in ("", MACHINE_SUBJECT) or entry.is_ha_start else None,
        entry.vm_id if type_info.operation is Operation.CLONE else None,
        # On a node with only one of a job's guests, the job's task has that guest's ID.
        entry.vm_id is None or entry.is_backup_job,
    )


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


def _split_into_groups(action: EntryGroup, previous: dict[Entry, Entry]) -> list[EntryGroup]:
    """Split the repetitions of one action into groups, each of which becomes one timeline line."""
    by_detail = group_by(action, _build_route_or_item_key)
    if action[0].is_backup_job:
        return list(by_detail.values())
    groups = []
    for entries in by_detail.values():
        series = list(_find_regular_series(entries))
        in_series = {*group for group in series}
        groups += series + group_into_bursts([e for e in entries if e not in in_series], previous)
    return groups


def _find_regular_series(entries: EntryGroup) -> Iterator[EntryGroup]:
    """Yield each run of entries that repeats at a fixed interval for one machine or resource."""
    for repeats in group_by(entries, attrgetter("subject")).values():
        if len(repeats) > 1 and repeats[0].is_daily_failure:
            yield repeats
            continue
        first = 0
        while first + MIN_SERIES_LENGTH <= len(repeats):
            interval = repeats[first + 1].time - repeats[first].time
            end = first + 2
            while end < len(repeats) and _matches_series_interval(
                interval, repeats[end].time - repeats[end - 1].time
            ):
                end += 1
            if end - first >= MIN_SERIES_LENGTH:
                yield repeats[first:end]
                first = end
            else:
                first += 1


def _matches_series_interval(interval: int, elapsed: int) -> bool:
    return (
        interval > MAX_BURST_INTERVAL
        and abs(elapsed - interval) <= min(interval, DAY) * SERIES_INTERVAL_TOLERANCE
    )


def group_into_bursts(entries: EntryGroup, previous: dict[Entry, Entry]) -> list[EntryGroup]:
    """Group entries that are at most MAX_BURST_INTERVAL apart."""
    bursts: list[EntryGroup] = []
    for entry in entries:
        burst = bursts[-1] if bursts else []
        before = previous.get(entry)
        is_close = burst and entry.time - burst[-1].time <= MAX_BURST_INTERVAL
        # An entry must not join a burst if the machine's events would then appear out of order.
        if is_close and (not before or before in burst or before.time < burst[0].time):
            burst.append(entry)
        else:
            bursts.append([entry])
    return bursts
