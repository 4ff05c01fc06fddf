"""Finds the patterns in the times at which an action was repeated.

A burst is a run of entries in quick succession. A regular series is a run of entries at a fixed
interval. All lists of entries are sorted by time.
"""

from collections.abc import Iterator
from itertools import pairwise
from operator import attrgetter

from ...text.formatting import group_by
from ...text.times import DAY, MINUTE
from .entry import Entry

MAX_BURST_INTERVAL = 2 * MINUTE  # between consecutive entries of a burst
MIN_SERIES_LENGTH = 3
SERIES_INTERVAL_TOLERANCE = 0.1  # as a fraction of the interval of a series, or at most of a day


def split_by_time(entries: list[Entry], previous: dict[Entry, Entry]) -> list[list[Entry]]:
    """Return the regular series, and then the bursts of the other entries.

    `previous` maps an entry to the one before it that has the same subject, whatever its action.
    """
    series = list(_find_regular_series(entries))
    in_series = {*group for group in series}
    return series + group_into_bursts([e for e in entries if e not in in_series], previous)


def _find_regular_series(entries: list[Entry]) -> Iterator[list[Entry]]:
    """Yield each run of entries that repeats at a fixed interval for one machine or resource."""
    for repeats in group_by(entries, attrgetter("subject")).values():
        if len(repeats) > 1 and all(entry.is_daily_failure for entry in repeats):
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


def find_regular_interval(entries: list[Entry]) -> float | None:
    """Return the seconds between entries if they are evenly spaced, otherwise None."""
    intervals = [later.time - earlier.time for earlier, later in pairwise(entries)]
    if len(entries) < MIN_SERIES_LENGTH or not all(
        _matches_series_interval(intervals[0], elapsed) for elapsed in intervals
    ):
        return None
    return sum(intervals) / len(intervals)


def _matches_series_interval(interval: int, elapsed: int) -> bool:
    return (
        interval > MAX_BURST_INTERVAL
        and abs(elapsed - interval) <= min(interval, DAY) * SERIES_INTERVAL_TOLERANCE
    )


def group_into_bursts(entries: list[Entry], previous: dict[Entry, Entry]) -> list[list[Entry]]:
    """Group entries that are at most MAX_BURST_INTERVAL apart."""
    bursts: list[list[Entry]] = []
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
