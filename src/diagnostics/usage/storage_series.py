"""Finds how full a storage was at least, in each line of the overview's table and in the period.

A row's highest usage and its highest size can be from different minutes, as on ZFS or after an
enlargement, so their ratio is only a lower bound. All rows count, even those of another disk.
"""

from bisect import bisect_left
from itertools import accumulate
from operator import attrgetter
from typing import NamedTuple

from ...cluster.storage.history import has_root_disk_size, is_jump
from ...models import FULL
from ...text.formatting import format_bytes, join_present, round_percent
from ...text.period import Span
from ...text.times import TimeFormatter
from ...transport.reader import ClusterReader
from ...transport.storage_config import DEFAULT_STORAGE
from .figures import describe_missing_data
from .intervals import Interval
from .samples import Metric, Samples
from .series import NO_DATA_CELL, Cell, Series
from .storage_records import StorageRecord

MIN_DIFFERENCE = 5  # percentage points between the lines of a storage that varied
MIN_DIFFERENCE_IF_FULL = 2


class Reading(NamedTuple):
    """How full a storage was, its size in bytes, and the start of the row that shows this."""

    percent: int
    size: float
    time: float


def build_storage_series(
    reader: ClusterReader, record: StorageRecord, intervals: list[Interval], times: TimeFormatter
) -> Series:
    storage, samples = record
    period = intervals[0].period
    readings = [
        _find_highest(samples.select_starting_in(interval.find_rows(samples.step)))
        for interval in intervals
    ]
    # The newest row is unfinished, and can be hours or days long.
    if storage.total and period.end >= int(reader.now):
        present = Reading(round_percent(storage.fullness), storage.total, period.end)
        readings[-1] = max(filter(None, [readings[-1], present]), key=attrgetter("percent"))
    highest = max(filter(None, readings), key=attrgetter("percent"))
    difference = highest.percent - min(reading.percent for reading in readings if reading)
    is_full = highest.percent >= round_percent(FULL)
    has_varied = difference >= (MIN_DIFFERENCE_IF_FULL if is_full else MIN_DIFFERENCE)

    with_size = _may_show_other_disk(reader, record, highest)
    when = "at the period's start"
    if highest.time > period.start:  # it can have been as full earlier, while it had no rows
        when = f"peak first recorded {times.format(highest.time)}"
    remarks = join_present(has_varied and when, _describe_missing_rows(samples, period))
    summary = f"{record.label} {_build_cell(highest, with_size).text}"
    return Series(
        f"highest use of {record.label}",
        [_build_cell(reading, with_size) for reading in readings],
        has_varied,
        f"{summary} ({remarks})" if remarks else summary,
    )


def _find_highest(samples: Samples) -> Reading | None:
    """Return the first row with the highest whole percentage, or None if there are no rows."""
    if not samples.starts:
        return None
    peaks = list(accumulate([ratio or 0 for ratio in samples.values[Metric.STORAGE_RATIO]], max))
    percent = round_percent(peaks[-1])
    index = bisect_left(peaks, percent, key=round_percent)
    return Reading(percent, samples.values[Metric.STORAGE_SIZE][index] or 0, samples.starts[index])


def _may_show_other_disk(reader: ClusterReader, record: StorageRecord, highest: Reading) -> bool:
    """While a directory's disk is not mounted, the storage has the figures of the root disk."""
    storage, samples = record
    sizes = list(filter(None, [*samples.values[Metric.STORAGE_SIZE], storage.total]))
    if is_jump(min(sizes), max(sizes)):
        return True
    return storage.storage != DEFAULT_STORAGE and any(
        has_root_disk_size(reader, storage, size) for size in (highest.size, sizes[-1])
    )


def _build_cell(reading: Reading | None, with_size: bool) -> Cell:
    if not reading:
        return NO_DATA_CELL
    size = f" of {format_bytes(reading.size)}" if with_size else ""
    return Cell(f"{reading.percent}%{size}", reading.percent)


def _describe_missing_rows(samples: Samples, period: Span) -> str:
    """A storage has no rows while it is inactive, so it may have been fuller then."""
    coverage = (sum(samples.ends) - sum(samples.starts)) / period.duration
    return describe_missing_data(coverage, period.duration, samples.step)
