"""Finds the longest time for which a node has no RRD data, and gives no cause.

The node may have been off or cut off, its pvestatd may have hung, or the node that serves the data
may have been off. A coarse row can lack up to half of its time, so the gap's edges are estimates.
"""

from operator import attrgetter

from ...text.period import Span
from ...text.times import TimeFormatter
from .samples import Samples

MAX_UNMENTIONED_ROWS = 1.5  # the newest RRD row is unfinished, and the one before may be unwritten


def find_longest_gap(samples: Samples) -> Span | None:
    """Return None if the period has no row at all, or if only single rows are missing."""
    if not samples.starts:
        return None
    starts, ends = [samples.span.start, *samples.ends], [*samples.starts, samples.span.end]
    gaps = map(Span, starts, ends, strict=True)
    longest = max(gaps, key=attrgetter("duration"))
    return longest if longest.duration > MAX_UNMENTIONED_ROWS * samples.step else None


def format_gap(gap: Span, period: Span, times: TimeFormatter) -> str:
    """Examples: Fri 21:30 to Sat 08:00, today 07:00 to the period's end."""
    start = "the period's start" if gap.start <= period.start else times.format_with_day(gap.start)
    end = "the period's end" if gap.end >= period.end else times.format_with_day(gap.end)
    return f"{start} to {end}"
