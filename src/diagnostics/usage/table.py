"""Formats a machine's usage over time as a table, from the same samples as its summary.

A time without load has "no data", even if its RRD rows show a stopped machine, because a short run
leaves no trace. For the same reason, a stop of less than half a row does not make a line partial.
"""

from collections.abc import Iterable
from typing import NamedTuple

from ...models import Machine
from ...text.formatting import (
    format_bytes,
    format_percent,
    format_rate,
    join_present,
    round_percent,
)
from ...text.period import Span
from ...text.times import TimeFormatter
from .figures import FRACTION_DIGITS, ON_NODE
from .intervals import Interval, choose_scale, divide_period
from .records import Record
from .samples import Metric, Samples, UsageSummary, summarize
from .table_lines import NO_DATA, Line, describe_coverage, format_table

UNKNOWN = "unknown"
ZERO_CELLS = {"0%", "0% (0%)", format_bytes(0), format_rate(0), UNKNOWN}
WAIT_HEADINGS = {
    Metric.DISK_PRESSURE: "waits for disk",
    Metric.CPU_PRESSURE: "waits for CPU",
    Metric.MEMORY_PRESSURE: "waits for memory",
}
MIN_WAIT_PERCENT = 5  # a wait gets a column if one of its lines reaches this


class UsageTable(NamedTuple):
    """A title, a heading and the lines, and the highest wait for disk of a line, as a fraction."""

    text: str
    disk_wait: float


def format_usage_table(
    machine: Machine,
    record: Record,
    period: Span,
    times: TimeFormatter,
    was_off: bool = False,
) -> UsageTable | None:
    """Return a machine's table, or None if there is too little to show."""
    samples = record.samples
    if not (samples and record.summary.running_seconds):
        return None
    scale = choose_scale(period, samples.step)
    summaries = {
        interval: _summarize_rows(interval.find_rows(samples.step), samples, record.maxima)
        for interval in divide_period(samples.span, scale, samples.step, times)
    }
    headings = _choose_headings(machine, record.summary, samples, list(summaries.values()))
    if not headings:
        return None
    title = f"{machine.short}: averages while it ran"
    if was_off and machine.type == "qemu":  # a backup starts QEMU, which has RRD data
        title += ". A backup of a stopped VM counts as running."
    lines = [_build_line(interval, summary, headings) for interval, summary in summaries.items()]
    text = format_table(title, headings.values(), lines, scale, samples.step, times)
    disk_wait = _find_highest_wait(summaries.values(), Metric.DISK_PRESSURE)
    return UsageTable(text, disk_wait) if text else None


def _summarize_rows(rows: Span, samples: Samples, maxima: Samples | None) -> UsageSummary:
    summary = summarize(samples.select_starting_in(rows))
    if not maxima:
        return summary
    highest = summarize(maxima.select_starting_in(rows))
    # Only the whole period's summary decides whether the disk rates have a glitch.
    highest.statistics.pop(Metric.DISK, None)
    return summary.with_maxima(highest)


def _choose_headings(
    machine: Machine, total: UsageSummary, samples: Samples, summaries: list[UsageSummary]
) -> dict[Metric, str]:
    """Return the heading of each column, except for those that would have only zeros."""
    headings = {
        Metric.CPU: join_present(
            "CPU (peak)" if total.has_exact_peaks else "CPU", _describe_cores(samples)
        ),
        Metric.MEMORY: f"memory {ON_NODE}" if total.is_memory_on_node else "memory",
        Metric.DISK: "disk I/O",
        Metric.NETWORK: "network",
    }
    if machine.type == "lxc":
        headings[Metric.ROOT_DISK] = "root disk (highest use)"
    for metric, heading in WAIT_HEADINGS.items():
        if round_percent(_find_highest_wait(summaries, metric)) >= MIN_WAIT_PERCENT:
            headings[metric] = heading
    return {
        metric: heading
        for metric, heading in headings.items()
        if metric in total.statistics
        if any(_format_cell(summary, metric) not in ZERO_CELLS for summary in summaries)
    }


def _find_highest_wait(summaries: Iterable[UsageSummary], metric: Metric) -> float:
    """Return the highest average of a pressure metric as a fraction, or 0 without data."""
    averages = (s.statistics[metric].average for s in summaries if metric in s.statistics)
    return max(averages, default=0) / 100


def _build_line(interval: Interval, summary: UsageSummary, metrics: Iterable[Metric]) -> Line:
    if not summary.running_seconds:
        return Line(interval, [NO_DATA], has_figure=False)
    cells = [_format_cell(summary, metric) for metric in metrics]
    remark = describe_coverage(interval, summary.running_seconds, summary.step)
    return Line(interval, cells, has_figure=True, remark=remark)


def _describe_cores(samples: Samples) -> str:
    """Name the number of cores if it never changed. A CPU limit can make it a fraction."""
    counts = {round(count, 3) for count in samples.values[Metric.CORE_COUNT] if count}
    if len(counts) != 1:
        return ""
    (count,) = counts
    return f"of {count:g} {'core' if count == 1 else 'cores'}"


def _format_cell(summary: UsageSummary, metric: Metric) -> str:
    if metric not in summary.statistics:
        return UNKNOWN
    average, peak, _ = summary.statistics[metric]
    match metric:
        case Metric.CPU:
            text, peak_text = (format_percent(round(v, FRACTION_DIGITS)) for v in (average, peak))
            return f"{text} ({peak_text})" if summary.has_exact_peaks else text
        case Metric.MEMORY:
            return format_bytes(average)
        case Metric.ROOT_DISK:
            return format_bytes(peak) if summary.has_exact_peaks else UNKNOWN
        case _ if metric in WAIT_HEADINGS:
            return format_percent(average / 100)
        case _:
            text = format_rate(average)
            return "under 1 KiB/s" if average and text == format_rate(0) else text
