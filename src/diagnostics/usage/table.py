"""Formats a machine's usage over time as a table, from the same samples as its summary.

A time without load has "no data", even if its RRD rows show a stopped machine, because a short run
leaves no trace. For the same reason, a stop of less than half a row does not make a line partial.
"""

from datetime import time
from itertools import groupby
from typing import NamedTuple

from ...models import Machine
from ...text.formatting import format_bytes, format_percent, format_rate, join_present, pluralize
from ...text.period import Span
from ...text.times import DAY, HOUR, MINUTE, TimeFormatter
from .figures import FRACTION_DIGITS, ON_NODE
from .intervals import Interval, Scale, choose_scale, divide_period
from .records import Record
from .samples import Metric, Samples, UsageSummary, summarize

MIN_LINES = 3
# The newest RRD row is unfinished. A line that is marked as cut needs no second remark for that
# row, unless the row is more than this share of the line.
MAX_UNMENTIONED_SHARE = 0.1
UNKNOWN = "unknown"
ZERO_CELLS = {"0%", "0% (0%)", format_bytes(0), format_rate(0), UNKNOWN}


class Line(NamedTuple):
    """A machine's usage in one interval."""

    interval: Interval
    summary: UsageSummary


def format_usage_table(
    machine: Machine,
    record: Record,
    period: Span,
    times: TimeFormatter,
    may_include_backups: bool = False,
) -> str:
    """Return a title, a heading and the lines. Return "" if there is too little to show."""
    samples = record.samples
    if not (samples and record.summary.running_seconds):
        return ""
    scale = choose_scale(period, samples.step)
    lines = [
        _summarize_interval(interval, samples, record.maxima)
        for interval in divide_period(samples.span, scale, samples.step, times)
    ]
    columns = _build_columns(machine, record.summary, samples, lines)
    texts = _format_lines(lines, columns, scale, times)
    if not columns or len(texts) < MIN_LINES:
        return ""
    heading = " | ".join([scale.heading, *columns])
    title = f"{machine.short}: averages while it ran"
    if may_include_backups:
        title += ", or was backed up while off"
    return "\n  ".join([title, heading, *texts])


def _summarize_interval(interval: Interval, samples: Samples, maxima: Samples | None) -> Line:
    summary = summarize(samples.select_starting_in(interval.rows))
    if maxima:
        highest = summarize(maxima.select_starting_in(interval.rows))
        # Only the whole period's summary decides whether the disk rates have a glitch.
        highest.statistics.pop(Metric.DISK, None)
        summary = summary.with_maxima(highest)
    return Line(interval, summary)


def _build_columns(
    machine: Machine, total: UsageSummary, samples: Samples, lines: list[Line]
) -> dict[str, list[str]]:
    """Return a cell for each line by heading, without the columns that have only zeros."""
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
    columns = {
        heading: [_format_cell(line.summary, metric) for line in lines]
        for metric, heading in headings.items()
        if metric in total.statistics
    }
    return {heading: cells for heading, cells in columns.items() if set(cells) - ZERO_CELLS}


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
        case _:
            text = format_rate(average)
            return "under 1 KiB/s" if average and text == format_rate(0) else text


def _format_lines(
    lines: list[Line], columns: dict[str, list[str]], scale: Scale, times: TimeFormatter
) -> list[str]:
    """Format the lines, and join consecutive ones that have no data.

    A last line without data is omitted if it has only the unfinished RRD row.
    """
    texts = []
    rows = zip(lines, *columns.values(), strict=True)
    for has_data, group in groupby(rows, lambda row: bool(row[0].summary.running_seconds)):
        if has_data:
            texts += [_format_line(line, cells, scale, times) for line, *cells in group]
            continue
        empty = [line for line, *_ in group]
        first, last = empty[0], empty[-1]
        is_unfinished_row = first is lines[-1] and first.interval.rows.duration < first.summary.step
        if not is_unfinished_row:
            span = Span(first.interval.part.start, last.interval.part.end)
            texts.append(f"{_format_span(span, scale, times)} | no data")
    return texts


def _format_line(line: Line, cells: list[str], scale: Scale, times: TimeFormatter) -> str:
    start = line.interval.whole.start
    label = times.format_full(start) if scale.length < DAY else times.format_full_date(start)
    remarks = join_present(_describe_cut(line.interval, scale, times), _describe_coverage(line))
    return join_present(label, *cells, remarks, separator=" | ")


def _describe_cut(interval: Interval, scale: Scale, times: TimeFormatter) -> str:
    """Name the part of an interval that lies within the period, unless that is all of it."""
    if not interval.is_cut:
        return ""
    if scale.length > DAY:
        return f"{_format_span(interval.part, scale, times)} only"
    return f"{' to '.join(map(times.format_clock, interval.part))} only"


def _describe_coverage(line: Line) -> str:
    """Say for how long a line has data, if that is not all of its time within the period."""
    interval = line.interval
    expected = min(interval.part.duration, interval.rows.duration)
    seconds = line.summary.running_seconds
    missing = expected - seconds
    tolerance = min(line.summary.step, MAX_UNMENTIONED_SHARE * expected) if interval.is_cut else 0
    if missing < max(tolerance, MINUTE):
        return ""
    return f"data for only {_format_exact_duration(seconds)}"


def _format_span(span: Span, scale: Scale, times: TimeFormatter) -> str:
    """Examples: Mon 2027-01-04 to Wed 2027-01-06, Mon 2027-01-04 03:00 to 11:45."""
    start, end = map(times.to_local, span)
    if scale.length >= DAY and start.time() == end.time() == time():
        days = dict.fromkeys(map(times.format_full_date, (span.start, span.end - 1)))
        return " to ".join(days)
    format_end = times.format_clock if start.date() == end.date() else times.format_full
    return f"{times.format_full(span.start)} to {format_end(span.end)}"


def _format_exact_duration(seconds: float) -> str:
    """Format a duration without rounding it up to a whole line. Example: 23 h 30 min."""
    days = int(seconds // DAY) if seconds >= 2 * DAY else 0
    hours, minutes = divmod(int(seconds - days * DAY) // MINUTE, HOUR // MINUTE)
    parts = days and pluralize(days, "day"), hours and f"{hours} h", minutes and f"{minutes} min"
    return join_present(*parts, separator=" ") or f"{seconds:.0f} s"
