"""Finds a lasting rise in a machine's daily CPU usage, in a month of RRD data."""

from collections.abc import Sequence
from statistics import fmean, median_low
from typing import NamedTuple

from ...text.period import Span
from ...text.times import DAY, HOUR
from ...transport.values import parse_int, parse_rows
from .samples import Metric, parse_cpu_samples, summarize

MAX_DAYS = 35  # Proxmox VE 8 has that many in a month's data, and version 9 has 30
MAX_IGNORED_SECONDS = 4 * HOUR  # of running time in a day; a stopped VM runs for its backup
FULL_DAY_SHARE = 0.6  # the same work in fewer hours must not double the average
MIN_EARLIER_DAYS = 7  # full ones; they include the peak of a weekly rhythm
# The days since a rise exceed the highest earlier day by this factor, and by this share of CPUs.
MIN_RATIO = 2
MIN_DIFFERENCE = 0.1


class DailyCpu(NamedTuple):
    """A machine's average CPU usage while it ran, during 24 hours."""

    span: Span
    share: float  # of its CPUs
    cores: float
    is_full: bool  # it ran for most of the day


class CpuRise(NamedTuple):
    """The average shares of a machine's CPUs before and since a rise."""

    time: float  # to within a day
    before: float
    since: float
    last_calm_day: float  # the start of the last day that counts for `before`


def parse_daily_cpu(data: object) -> list[DailyCpu]:
    """Return the days on which a machine ran for more than a few hours, oldest first.

    The days are counted back from the end of the rows, so the result can be cached.
    """
    rows = parse_rows(data)
    end = parse_int(rows[-1].get("time")) if rows else None
    if not end:
        return []
    samples = parse_cpu_samples(rows, Span(end - MAX_DAYS * DAY, end))
    days = []
    for start in range(end - MAX_DAYS * DAY, end, DAY):
        span = Span(start, start + DAY)
        summary = summarize(samples.select_starting_in(span))
        cores = summary.statistics.get(Metric.CORES)
        if cores and summary.running_seconds > MAX_IGNORED_SECONDS:
            share = summary.statistics[Metric.CPU].average
            is_full = summary.running_seconds >= FULL_DAY_SHARE * DAY
            days.append(DailyCpu(span, share, cores.average, is_full))
    return days


def find_last_cpu_rise(days: Sequence[DailyCpu]) -> CpuRise | None:
    """Compare the full days since a rise with all earlier days.

    The day of the rise can have both levels, so it counts for neither.
    """
    for index in reversed(range(MIN_EARLIER_DAYS, len(days) - 1)):
        earlier, later = days[:index], [day for day in days[index + 1 :] if day.is_full]
        if not days[index + 1].is_full or sum(day.is_full for day in earlier) < MIN_EARLIER_DAYS:
            continue
        highest_share = max(day.share for day in earlier)
        min_share = max(MIN_RATIO * highest_share, highest_share + MIN_DIFFERENCE)
        min_cores = MIN_RATIO * max(day.cores for day in earlier)  # it may have fewer CPUs now
        shares = [day.share for day in later]
        if _stays_above(shares, min_share) and _stays_above([d.cores for d in later], min_cores):
            first = next(day for day in days[index:] if day.share >= min_share)
            before = fmean(day.share for day in earlier)
            return CpuRise(first.span.start, before, fmean(shares), earlier[-1].span.start)
    return None


def _stays_above(values: list[float], limit: float) -> bool:
    return min(values[0], median_low(values), values[-1]) >= limit
