"""Parses RRD rows into samples, and computes the averages and peaks of the samples."""

from bisect import bisect_left, bisect_right
from collections.abc import Callable
from enum import StrEnum, auto
from itertools import compress
from operator import add, mul, sub
from typing import NamedTuple

from ..inventory.rrd import RrdRow
from ..models import share
from ..text.period import Span
from ..text.times import MINUTE
from ..transport.values import parse_number, parse_rows

Column = list[float | None]
ValueCombiner = Callable[[float, float], float]


class Metric(StrEnum):
    """A quantity in the RRD data of a node or a machine."""

    CPU = auto()  # a fraction of all its cores
    CORES = auto()  # the same, as a number of cores
    IO_WAIT = auto()  # a fraction; nodes only
    MEMORY = auto()  # bytes
    MEMORY_RATIO = auto()  # a fraction, without the ZFS ARC; nodes only, since Proxmox VE 9
    DISK = auto()  # bytes per second, read and written; machines only
    NETWORK = auto()  # bytes per second, received and sent


class Samples(NamedTuple):
    """The RRD rows that have data within a period, oldest first.

    The first and last rows are clipped to the period. The values are stored by column, which is
    several times faster than an object for each row.
    """

    starts: list[float]
    ends: list[float]
    values: dict[Metric, Column]  # all None in the rows in which a machine was stopped
    step: float  # the duration of the coarsest row, or 0 if there are no rows

    def select_span(self, span: Span) -> "Samples":
        """Return the rows that lie completely within a span."""
        rows = slice(bisect_left(self.starts, span.start), bisect_right(self.ends, span.end))
        values = {metric: column[rows] for metric, column in self.values.items()}
        return Samples(self.starts[rows], self.ends[rows], values, self.step)


class Statistic(NamedTuple):
    """The average and the peak of a metric."""

    average: float
    peak: float
    peak_time: float  # the start of the first row with that value


class UsageSummary(NamedTuple):
    """The average and the peak of each metric, for one node or machine."""

    statistics: dict[Metric, Statistic]
    measured_seconds: float
    running_seconds: float
    step: float  # the resolution in seconds, or 0 without samples
    has_exact_peaks: bool  # the peaks are one-minute values, not averages of coarser rows

    def total(self, metric: Metric) -> float:
        """Return a metric's average multiplied by the running time. Return 0 without data."""
        statistic = self.statistics.get(metric)
        return statistic.average * self.running_seconds if statistic else 0

    def with_maxima(self, maxima: "UsageSummary") -> "UsageSummary":
        """Return a copy of this summary that takes its peak values from `maxima`.

        `maxima` is the summary of the RRD data that was requested with cf=MAX.
        """
        statistics = dict(self.statistics)
        for metric, statistic in self.statistics.items():
            maximum = maxima.statistics.get(metric)
            if maximum and maximum.peak > statistic.peak:
                statistics[metric] = maximum._replace(average=statistic.average)
        return self._replace(statistics=statistics, has_exact_peaks=True)


def parse_samples(data: object, period: Span, combine: ValueCombiner = add) -> Samples:
    """Parse an RRD response into samples, keeping only the rows that have data within `period`.

    `combine` turns the disk read and write rates into one value. It does the same for the incoming
    and outgoing network rates.
    """
    rows: list[RrdRow] = [row for row in parse_rows(data) if isinstance(row.get("time"), int)]
    if not rows:
        return Samples([], [], {}, 0)
    first_step = rows[1]["time"] - rows[0]["time"] if len(rows) > 1 else MINUTE
    previous_time = rows[0]["time"] - first_step
    starts, ends, measured_rows = [], [], []
    step = 0
    for row in rows:
        time = row["time"]
        # After an upgrade to Proxmox VE 9, coarse old rows precede the new ones and overlap them.
        if time <= previous_time:
            continue
        if time > period.start and previous_time < period.end and ("maxcpu" in row or "cpu" in row):
            starts.append(max(previous_time, period.start))
            ends.append(min(time, period.end))
            measured_rows.append(row if "cpu" in row else RrdRow())
            step = max(step, time - previous_time)
        previous_time = time
    return Samples(starts, ends, _parse_columns(measured_rows, combine), step)


def _parse_columns(rows: list[RrdRow], combine: ValueCombiner) -> dict[Metric, Column]:
    def parse_column(name: str) -> Column:
        values = [row.get(name) for row in rows]
        return [v if v is None or isinstance(v, (float, int)) else parse_number(v) for v in values]

    cpu = parse_column("cpu")
    columns = {
        Metric.CPU: cpu,
        Metric.CORES: _combine_columns(mul, cpu, parse_column("maxcpu")),
        Metric.NETWORK: _combine_columns(combine, parse_column("netin"), parse_column("netout")),
    }
    if any("memused" in row or "iowait" in row for row in rows):  # a node
        memory = parse_column("memused")
        without_arc = _combine_columns(sub, memory, parse_column("arcsize"))
        columns[Metric.IO_WAIT] = parse_column("iowait")
        columns[Metric.MEMORY] = memory
        columns[Metric.MEMORY_RATIO] = _combine_columns(
            share, without_arc, parse_column("memtotal")
        )
    else:
        columns[Metric.MEMORY] = parse_column("mem")
        columns[Metric.DISK] = _combine_columns(
            combine, parse_column("diskread"), parse_column("diskwrite")
        )
    return columns


def _combine_columns(combine: ValueCombiner, first: Column, second: Column) -> Column:
    """Combine two columns row by row. A row is None if either of its inputs is None."""
    pairs = zip(first, second, strict=True)
    return [None if a is None or b is None else combine(a, b) for a, b in pairs]


def summarize(samples: Samples) -> UsageSummary:
    """Compute each metric's average and peak. Rows without a value do not count for the average."""
    durations = list(map(sub, samples.ends, samples.starts))
    statistics = {}
    running_seconds = 0.0
    for metric, column in samples.values.items():
        is_known = [value is not None for value in column]
        values = [value for value in column if value is not None]
        if not values:
            continue
        weights = list(compress(durations, is_known))
        average = sum(map(mul, values, weights)) / sum(weights)
        peak = max(values)
        statistics[metric] = Statistic(average, peak, samples.starts[column.index(peak)])
        if metric is Metric.CPU:
            running_seconds = sum(weights)
    return UsageSummary(
        statistics, sum(durations), running_seconds, samples.step, samples.step <= MINUTE
    )
