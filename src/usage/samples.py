"""Conversion of RRD rows into samples, and of samples into averages and peaks."""

from collections import defaultdict
from collections.abc import Callable, Iterable
from enum import StrEnum, auto
from typing import NamedTuple

from ..inventory.rrd import RrdRow
from ..text.period import Span
from ..text.times import MINUTE
from ..transport.values import parse_number, parse_rows

Combine = Callable[[list[float]], float]


class Metric(StrEnum):
    """A quantity in the RRD data of a node or a machine."""

    CPU = auto()  # a fraction of all its cores
    CORES = auto()  # the same, as a number of cores
    IO_WAIT = auto()  # a fraction; nodes only
    MEMORY = auto()  # bytes
    MEMORY_RATIO = auto()  # a fraction, without the ZFS ARC; nodes only, since Proxmox VE 9
    DISK = auto()  # bytes per second, read and written; machines only
    NETWORK = auto()  # bytes per second, received and sent


class Sample(NamedTuple):
    """The part of an RRD row that lies in the period. A stopped machine has no values."""

    start: float
    end: float
    step: float  # the duration of the whole row
    values: dict[Metric, float]


class Statistic(NamedTuple):
    """The average and the peak of a metric."""

    average: float
    peak: float
    peak_time: float  # the start of the first sample with that value


class Summary(NamedTuple):
    """Samples reduced to a statistic for each metric that has any value."""

    statistics: dict[Metric, Statistic]
    measured_seconds: float
    running_seconds: float
    step: float  # the resolution in seconds, or 0 without samples
    has_exact_peaks: bool  # the peaks are one-minute values, not averages of coarser rows

    def total(self, metric: Metric) -> float:
        """Return a metric's average multiplied by the running time, or 0 if it is unknown."""
        statistic = self.statistics.get(metric)
        return statistic.average * self.running_seconds if statistic else 0

    def with_maxima(self, maxima: "Summary") -> "Summary":
        """Return a copy with the peaks from a summary of the rows' maxima."""
        statistics = dict(self.statistics)
        for metric, statistic in self.statistics.items():
            maximum = maxima.statistics.get(metric)
            if maximum and maximum.peak > statistic.peak:
                statistics[metric] = maximum._replace(average=statistic.average)
        return self._replace(statistics=statistics, has_exact_peaks=True)


def parse_samples(data: object, period: Span, combine: Combine = sum) -> list[Sample]:
    """Return the measured parts of a period. Times without RRD data have no sample.

    `combine` makes one value of the two directions of disk and network traffic.
    """
    rows: list[RrdRow] = [row for row in parse_rows(data) if isinstance(row.get("time"), int)]
    if not rows:
        return []
    first_step = rows[1]["time"] - rows[0]["time"] if len(rows) > 1 else MINUTE
    previous_time = rows[0]["time"] - first_step
    samples = []
    # After an upgrade to Proxmox VE 9, coarse old rows precede the new ones and may overlap them.
    for row in rows:
        start = max(previous_time, period.start)
        end = min(row["time"], period.end)
        if start < end and ("maxcpu" in row or "cpu" in row):
            step = row["time"] - previous_time
            samples.append(Sample(start, end, step, _parse_values(row, combine)))
        previous_time = max(previous_time, row["time"])
    return samples


def _parse_values(row: RrdRow, combine: Combine) -> dict[Metric, float]:
    cpu = parse_number(row.get("cpu"))
    if cpu is None:
        return {}
    cores = parse_number(row.get("maxcpu"))
    memory = parse_number(row.get("mem", row.get("memused")))
    values = {
        Metric.CPU: cpu,
        Metric.CORES: cpu * cores if cores else None,
        Metric.IO_WAIT: parse_number(row.get("iowait")),
        Metric.MEMORY: memory,
        Metric.DISK: _parse_traffic(row.get("diskread"), row.get("diskwrite"), combine),
        Metric.NETWORK: _parse_traffic(row.get("netin"), row.get("netout"), combine),
    }
    arc_size = parse_number(row.get("arcsize"))
    if memory and arc_size is not None and (total := parse_number(row.get("memtotal"))):
        values[Metric.MEMORY_RATIO] = (memory - arc_size) / total
    return {metric: value for metric, value in values.items() if value is not None}


def _parse_traffic(inbound: object, outbound: object, combine: Combine) -> float | None:
    first, second = parse_number(inbound), parse_number(outbound)
    return None if first is None or second is None else combine([first, second])


def summarize(samples: Iterable[Sample]) -> Summary:
    """Reduce samples. A metric's average counts only the time for which it has a value."""
    totals: dict[Metric, float] = defaultdict(float)
    durations: dict[Metric, float] = defaultdict(float)
    peaks: dict[Metric, Sample] = {}
    measured_seconds = step = 0.0
    for sample in samples:
        duration = sample.end - sample.start
        measured_seconds += duration
        step = max(step, sample.step)
        for metric, value in sample.values.items():
            totals[metric] += value * duration
            durations[metric] += duration
            if metric not in peaks or value > peaks[metric].values[metric]:
                peaks[metric] = sample
    statistics = {
        metric: Statistic(totals[metric] / durations[metric], peak.values[metric], peak.start)
        for metric, peak in peaks.items()
    }
    return Summary(statistics, measured_seconds, durations[Metric.CPU], step, step <= MINUTE)
