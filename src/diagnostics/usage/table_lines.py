"""Formats the lines of a table over time: their labels, and the marks on those that are partial."""

from collections.abc import Iterable, Sequence
from datetime import time
from itertools import groupby
from typing import NamedTuple

from ...text.formatting import join_present, pluralize
from ...text.period import Span
from ...text.times import DAY, HOUR, MINUTE, TimeFormatter
from .intervals import Interval, Scale

MIN_LINES = 3
# The newest RRD row is unfinished. A line that is marked as cut needs no second remark for that
# row, unless the row is more than this share of the line.
MAX_UNMENTIONED_SHARE = 0.1
NO_DATA = "no data"
SEPARATOR = " | "


class Line(NamedTuple):
    """What a table says about one interval. Without a figure, its cells say why there is none."""

    interval: Interval
    cells: Sequence[str]
    has_figure: bool
    remark: str = ""


def format_table(
    title: str,
    headings: Iterable[str],
    lines: list[Line],
    scale: Scale,
    step: int,
    times: TimeFormatter,
) -> str:
    """Return the title, the headings and the lines, or "" if there are too few lines.

    `step` is the duration of the coarsest RRD row.
    """
    texts = _format_lines(lines, scale, step, times)
    if len(texts) < MIN_LINES:
        return ""
    return "\n  ".join([title, SEPARATOR.join([scale.heading, *headings]), *texts])


def _format_lines(lines: list[Line], scale: Scale, step: int, times: TimeFormatter) -> list[str]:
    """Format the lines, and join consecutive ones that lack a figure for the same reasons.

    A line without a figure is omitted if it is too short to get an RRD row, or if it is the last
    one and has only the unfinished row.
    """
    lines = [line for line in lines if line.has_figure or line.interval.find_rows(step).duration]
    texts = []
    for (has_figure, cells), group in groupby(lines, lambda line: (line.has_figure, line.cells)):
        if has_figure:
            texts += [_format_line(line, scale, times) for line in group]
            continue
        intervals = [line.interval for line in group]
        first, last = intervals[0], intervals[-1]
        is_unfinished_row = first is lines[-1].interval and first.find_rows(step).duration < step
        if not is_unfinished_row:
            label = _format_span(Span(first.part.start, last.part.end), scale, times)
            reasons = cells if len(set(cells)) > 1 else cells[:1]
            texts.append(SEPARATOR.join([label, *reasons]))
    return texts


def _format_line(line: Line, scale: Scale, times: TimeFormatter) -> str:
    start = line.interval.whole.start
    label = times.format_full(start) if scale.length < DAY else times.format_full_date(start)
    remarks = join_present(_describe_cut(line.interval, scale, times), line.remark)
    return join_present(label, *line.cells, remarks, separator=SEPARATOR)


def _describe_cut(interval: Interval, scale: Scale, times: TimeFormatter) -> str:
    """Name the part of an interval that lies within the period, unless that is all of it."""
    if not interval.is_cut:
        return ""
    if scale.length > DAY:
        return f"{_format_span(interval.part, scale, times)} only"
    return f"{' to '.join(map(times.format_clock, interval.part))} only"


def describe_coverage(interval: Interval, seconds: float, step: int) -> str:
    """Say for how many `seconds` a line has data, if that is not all of its time in the period."""
    expected = min(interval.part.duration, interval.find_rows(step).duration)
    missing = expected - seconds
    tolerance = min(step, MAX_UNMENTIONED_SHARE * expected) if interval.is_cut else 0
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
