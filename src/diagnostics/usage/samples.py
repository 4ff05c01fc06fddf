"""Parses RRD rows into samples, and computes the averages and peaks of the samples."""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from enum import StrEnum, auto
from functools import partial
from itertools import compress, pairwise
from operator import add, mul, ne, sub, truediv
from statistics import median
from types import NoneType
from typing import Any, NamedTuple

from ...cluster.parsing import PRESSURE_KEYS, RrdRow
from ...models import share
from ...text.period import Span
from ...text.times import MINUTE
from ...transport.values import parse_number, parse_rows

MIN_ROWS_TO_CLIP = 4  # in a shorter period, the parts of rows outside it can dominate the figures
# If QEMU does not answer in time, older versions record a VM's disk counters as 0. All the IO since
# the VM's start then appears in the next minute.
MIN_GLITCH_RATE = 4 * 1024**3  # bytes per second
MAX_GLITCH_ROWS = 2  # a reading can be split between two rows
# A VM's memory on the node omits huge pages. It says nothing about the guest if it is usually less
# than this fraction of the guest's own figure.
MIN_ON_NODE_RATIO = 0.5
MAX_BACKUP_MEMORY = 1024**3  # a guess at what the buffers of a stopped VM's backup can hold

type Column = list[float | None]
type ValueCombiner = Callable[[float, float], float]


class Metric(StrEnum):
    """A quantity in the RRD data of a node, a machine or a storage."""

    CPU = auto()  # a fraction of all its cores
    CORES = auto()  # the same, as a number of cores
    IO_WAIT = auto()  # a fraction; nodes only
    MEMORY = auto()  # bytes
    MEMORY_ON_NODE = auto()  # bytes; VMs only, since Proxmox VE 9
    ZFS_CACHE = auto()  # bytes; nodes only, since Proxmox VE 9
    MEMORY_RATIO = auto()  # a fraction, without the ZFS ARC; nodes only, since Proxmox VE 9
    DISK = auto()  # bytes per second, read and written; machines only
    NETWORK = auto()  # bytes per second, received and sent
    NETWORK_OUT = auto()  # bytes per second, sent
    STORAGE_SIZE = auto()  # bytes; storages only
    STORAGE_RATIO = auto()  # the fraction of that size in use
    # These are parsed only for a machine's table.
    CORE_COUNT = auto()
    ROOT_DISK = auto()  # bytes in use; containers only
    DISK_PRESSURE = auto()  # the percentage of the time spent waiting, since Proxmox VE 9
    CPU_PRESSURE = auto()
    MEMORY_PRESSURE = auto()


FIELD_BY_TABLE_METRIC = {
    Metric.CORE_COUNT: "maxcpu",
    Metric.ROOT_DISK: "disk",
    Metric.DISK_PRESSURE: PRESSURE_KEYS["disk"],
    Metric.CPU_PRESSURE: PRESSURE_KEYS["CPU"],
    Metric.MEMORY_PRESSURE: PRESSURE_KEYS["memory"],
}


class Samples(NamedTuple):
    """The RRD rows that have data within a period, oldest first.

    The values are stored by column, which is several times faster than an object for each row.
    """

    starts: list[float]
    ends: list[float]
    values: dict[Metric, Column]  # all None in the rows in which a machine was stopped
    step: int  # the duration of the coarsest row, or 0 if there are no rows
    span: Span  # the period, extended to whole rows if it is too short for their resolution
    first_step: int = 0  # the duration of the response's first row, even if that has no data
    later_ends: Sequence[float] = ()  # of the rows with data that end after the period

    def select_span(self, span: Span) -> Samples:
        """Return the rows that lie completely within a span."""
        first, end = bisect_left(self.starts, span.start), bisect_right(self.ends, span.end)
        return self._slice(slice(first, end))

    def select_starting_in(self, span: Span) -> Samples:
        """Return the rows that begin within a span. Adjacent spans neither share nor lose a row."""
        first, end = bisect_left(self.starts, span.start), bisect_left(self.starts, span.end)
        return self._slice(slice(first, end))

    def clip_to(self, span: Span) -> Samples:
        """Return the same rows without their time outside a span, which each of them overlaps."""
        starts = [*(max(start, span.start) for start in self.starts[:1]), *self.starts[1:]]
        ends = [*self.ends[:-1], *(min(end, span.end) for end in self.ends[-1:])]
        return self._replace(starts=starts, ends=ends, span=span)

    def _slice(self, rows: slice) -> Samples:
        values = {metric: column[rows] for metric, column in self.values.items()}
        return self._replace(starts=self.starts[rows], ends=self.ends[rows], values=values)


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
    state_changes: int  # how often the rows switch between running and stopped
    step: int  # the resolution in seconds, or 0 without samples
    has_exact_peaks: bool  # the peaks are one-minute values, not averages of coarser rows
    span: Span  # see Samples

    @property
    def lacks_maxima(self) -> bool:
        return bool(self.statistics) and not self.has_exact_peaks

    @property
    def is_memory_on_node(self) -> bool:
        """Whether MEMORY is known to be the node's figure, because the guest reports none."""
        on_node = self.statistics.get(Metric.MEMORY_ON_NODE)
        return on_node is not None and on_node == self.statistics.get(Metric.MEMORY)

    def prefer_on_node(self, metric: Metric) -> Metric:
        """Replace MEMORY with MEMORY_ON_NODE, if the data has that metric."""
        has_figure = metric is Metric.MEMORY and Metric.MEMORY_ON_NODE in self.statistics
        return Metric.MEMORY_ON_NODE if has_figure else metric

    def total(self, metric: Metric) -> float:
        """Return a metric's average multiplied by the running time. Return 0 without data."""
        statistic = self.statistics.get(metric)
        return statistic.average * self.running_seconds if statistic else 0

    def with_maxima(self, maxima: UsageSummary) -> UsageSummary:
        """Return a copy of this summary that takes its peak values from `maxima`.

        `maxima` is the summary of the RRD data that was requested with cf=MAX.
        """
        statistics = dict(self.statistics)
        for metric, statistic in self.statistics.items():
            maximum = maxima.statistics.get(metric)
            if maximum and maximum.peak > statistic.peak:
                statistics[metric] = maximum._replace(average=statistic.average)
            # Reads plus writes are at most twice the higher maximum. Far more is a counter glitch,
            # which can be discarded from the maxima, but not from an average.
            elif maximum and metric is Metric.DISK and statistic.peak > 3 * maximum.peak:
                del statistics[metric]
        return self._replace(statistics=statistics, has_exact_peaks=bool(maxima.statistics))


def parse_samples(
    data: object,
    period: Span,
    combine: ValueCombiner = add,
    created: float = 0,
    for_table: bool = False,
    is_memory_on_node: bool | None = None,
) -> Samples:
    """Parse an RRD response into samples, keeping only the rows that have data within `period`.

    `combine` turns the disk read and write rates into one value. It does the same for the incoming
    and outgoing network rates. The rows that begin before `created` are omitted, because a machine
    inherits the RRD data of earlier machines with its ID. `for_table` adds the metrics that only
    the usage table needs. `is_memory_on_node` chooses a VM's memory figure; by default the rows do.
    """
    samples, rows = _select_rows(data, period, lambda row: "maxcpu" in row or "cpu" in row, created)
    if is_too_coarse(period, samples.step):
        period = Span(min(samples.starts[0], period.start), max(samples.ends[-1], period.end))
    rows = [row if "cpu" in row else RrdRow() for row in rows]
    columns = _parse_columns(rows, combine, is_memory_on_node)
    if for_table:
        for metric, name in FIELD_BY_TABLE_METRIC.items():
            columns[metric] = _parse_column(rows, name)
    return samples._replace(values=columns).clip_to(period)


def parse_cpu_samples(data: object, period: Span) -> Samples:
    """Parse only the CPU usage in an RRD response, and only the rows in which a machine ran."""
    samples, rows = _select_rows(data, period, lambda row: "cpu" in row)
    return samples._replace(values=_parse_cpu_columns(rows)).clip_to(period)


def parse_storage_samples(data: object, period: Span) -> Samples:
    """Parse a storage's RRD response. A row has no figures if the storage was inactive."""
    samples, rows = _select_rows(data, period, lambda row: "used" in row and row.get("total"))
    sizes = _parse_column(rows, "total")
    ratios = _combine_columns(truediv, _parse_column(rows, "used"), sizes)
    columns = {Metric.STORAGE_SIZE: sizes, Metric.STORAGE_RATIO: ratios}
    return samples._replace(values=columns).clip_to(period)


def _select_rows(
    data: object, period: Span, has_data: Callable[[RrdRow], object], created: float = 0
) -> tuple[Samples, list[RrdRow]]:
    """Return the rows with data that overlap a period, and samples that have only their times."""
    rows: list[RrdRow] = [row for row in parse_rows(data) if isinstance(row.get("time"), int)]
    times = [row["time"] for row in rows]
    starts: list[float] = []
    ends: list[float] = []
    later_ends = []
    selected = []
    step = end = 0
    first, last = period
    for index, time in enumerate(times):  # this loop can see a million rows in a call
        if time <= first or not has_data(rows[index]):
            continue
        # After an upgrade to Proxmox VE 9, the old file's coarse rows precede the new file's. The
        # last old row is empty, and ends after the first new rows.
        duration = time - times[index - 1]
        if duration <= 0:  # the first row of a file
            duration = times[index + 1] - time if index + 1 < len(times) else MINUTE
        start = time - duration
        if ends and start < end:
            start = end
        if time > last:
            later_ends.append(time)
        if created <= start < time and start < last:
            end = time
            starts.append(start)
            ends.append(end)
            selected.append(rows[index])
            step = max(step, duration)
    first_step = times[1] - times[0] if len(times) > 1 else 0
    return Samples(starts, ends, {}, step, period, first_step, later_ends), selected


def is_too_coarse(period: Span, step: float) -> bool:
    """Whether the rows that overlap a period describe a noticeably longer time."""
    is_short = step > MINUTE and period.duration < MIN_ROWS_TO_CLIP * step
    return is_short and bool(period.start % step or period.end % step)


def _parse_column(rows: list[RrdRow], name: str) -> Column:
    values: list[Any] = [row.get(name) for row in rows]
    is_numeric = set(map(type, values)) <= {float, int, NoneType}
    return values if is_numeric else list(map(parse_number, values))


def _parse_cpu_columns(rows: list[RrdRow]) -> dict[Metric, Column]:
    cpu = _parse_column(rows, "cpu")
    cores = _combine_columns(mul, cpu, _parse_column(rows, "maxcpu"))
    return {Metric.CPU: cpu, Metric.CORES: cores}


def _parse_columns(
    rows: list[RrdRow], combine: ValueCombiner, is_memory_on_node: bool | None
) -> dict[Metric, Column]:
    parse_column = partial(_parse_column, rows)
    sent = parse_column("netout")
    columns = _parse_cpu_columns(rows) | {
        Metric.NETWORK: _combine_columns(combine, parse_column("netin"), sent),
        Metric.NETWORK_OUT: sent,
    }
    if any("memused" in row or "iowait" in row for row in rows):  # a node
        memory = parse_column("memused")
        arc = parse_column("arcsize")
        without_arc = _combine_columns(sub, memory, arc)
        return columns | {
            Metric.IO_WAIT: parse_column("iowait"),
            Metric.MEMORY: memory,
            Metric.ZFS_CACHE: arc,
            Metric.MEMORY_RATIO: _combine_columns(share, without_arc, parse_column("memtotal")),
        }
    memory = parse_column("mem")
    on_node = parse_column("memhost")
    if any(on_node):
        columns[Metric.MEMORY_ON_NODE] = on_node
        memory = _choose_vm_memory(memory, on_node, is_memory_on_node)
    disk = _combine_columns(combine, parse_column("diskread"), parse_column("diskwrite"))
    return columns | {
        Metric.MEMORY: memory,
        Metric.DISK: _discard_glitches(disk),
    }


def _combine_columns(combine: ValueCombiner, first: Column, second: Column) -> Column:
    """Combine two columns row by row. A row is None if either of its inputs is None."""
    pairs = zip(first, second, strict=True)
    return [None if a is None or b is None else combine(a, b) for a, b in pairs]


def _choose_vm_memory(memory: Column, on_node: Column, is_on_node: bool | None) -> Column:
    """Return a VM's memory inside the guest, or on the node if the guest mostly reported none.

    Proxmox records the node's figure whenever the guest reports none, as during its boot. Such a
    row counts for the guest only if it is below the guest's median, as when a VM no longer boots,
    and if it does not look like the backup of a stopped VM.
    """
    if is_on_node:
        return on_node
    inside = [None if a == b else a for a, b in zip(memory, on_node, strict=True)]
    if inside == memory:
        return inside
    reported = [used for used in inside if used is not None]
    low_rows = set()
    if ratios := [b / a for a, b in zip(inside, on_node, strict=True) if a and b]:
        if median(ratios) < MIN_ON_NODE_RATIO:
            return inside
        usual = median(reported)
        low_rows = {
            i for i, used in enumerate(memory) if inside[i] is None and 0 < (used or 0) < usual
        }
    high_row_count = inside.count(None) - memory.count(None) - len(low_rows)
    if is_on_node is None and high_row_count > len(reported):
        return on_node
    for index in low_rows - _find_backup_rows(memory, inside):
        inside[index] = memory[index]
    return inside


def _find_backup_rows(memory: Column, inside: Column) -> set[int]:
    """Return the indexes of the rows with little memory in runs that ended without any report."""
    stops = [index for index, used in enumerate(memory) if used is None]
    runs = (range(previous + 1, stop) for previous, stop in pairwise([-1, *stops]))
    unreported = {*run for run in runs if all(inside[index] is None for index in run)}
    return {index for index in unreported if (memory[index] or 0) < MAX_BACKUP_MEMORY}


def _discard_glitches(rates: Column) -> Column:
    """Mark the rows that belong to an isolated, implausibly high disk rate as unknown."""
    glitches = []
    for index, rate in enumerate(rates):
        if rate and rate >= MIN_GLITCH_RATE:
            nearby = range(len(rates))[max(0, index - 2) : index + 3]
            high = [other for other in nearby if (rates[other] or 0) > rate / 100]
            if len(high) <= MAX_GLITCH_ROWS:
                glitches += high
    return [None if index in glitches else rate for index, rate in enumerate(rates)]


def summarize(samples: Samples) -> UsageSummary:
    """Compute each metric's average and peak. Rows without a value do not count for the average."""
    durations = list(map(sub, samples.ends, samples.starts, strict=True))
    statistics = {}
    running_seconds = 0.0
    state_changes = 0
    for metric, column in samples.values.items():
        values = [value for value in column if value is not None]
        if not values:
            continue
        has_value = [value is not None for value in column]
        weights = list(compress(durations, has_value))
        average = sum(map(mul, values, weights, strict=True)) / sum(weights)
        peak = max(values)
        statistics[metric] = Statistic(average, peak, samples.starts[column.index(peak)])
        if metric is Metric.CPU:
            running_seconds = sum(weights)
            state_changes = sum(map(ne, has_value, has_value[1:], strict=False))
    return UsageSummary(
        statistics,
        sum(durations),
        running_seconds,
        state_changes,
        samples.step,
        samples.step <= MINUTE,
        samples.span,
    )
