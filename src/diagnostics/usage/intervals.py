"""Divides a period into the intervals of a table, which follow the cluster's local time.

RRD rows follow UTC, and a row's peak cannot be split. Each row therefore belongs to the interval
that has most of its time, so an interval's figures can be shifted by up to half a row.
"""

from calendar import MONDAY, THURSDAY
from datetime import datetime, time, timedelta
from itertools import pairwise, starmap
from math import inf
from typing import NamedTuple

from ...text.period import Span
from ...text.times import DAY, HOUR, MINUTE, WEEK, TimeFormatter


class Scale(NamedTuple):
    """The length of a table's intervals, and the heading of the column that names them."""

    max_period: float
    length: int  # in seconds of the local clock
    heading: str


SCALES = (
    Scale(3 * HOUR, 10 * MINUTE, "10-minute interval starting at"),
    Scale(30 * HOUR, HOUR, "hour starting at"),
    Scale(4 * DAY, 6 * HOUR, "6-hour interval starting at"),
    Scale(5 * WEEK, DAY, "day"),
    Scale(35 * WEEK, WEEK, "week starting on"),
    Scale(inf, 4 * WEEK, "4-week interval starting on"),
)


class Interval(NamedTuple):
    """The time of one line of a table.

    Attributes:
        whole: The time on the local clock, such as a day from midnight to midnight.
        period: The time of the whole table.
    """

    whole: Span
    period: Span

    @property
    def part(self) -> Span:
        """The part of `whole` that lies within the period."""
        return Span(*map(self._clip, self.whole))

    @property
    def is_cut(self) -> bool:
        """Whether the period lacks a part of the interval. A start's seconds do not count."""
        return self.part.start >= self.whole.start + MINUTE or self.part.end < self.whole.end

    def find_rows(self, step: int) -> Span:
        """Return the time of the interval's RRD rows, within the period. It can be empty."""
        return Span(*(self._round_to_row(moment, step) for moment in self.whole))

    def _round_to_row(self, moment: float, step: int) -> float:
        is_inside = self.period.start < moment < self.period.end
        return self._clip((moment + step / 2) // step * step if is_inside else moment)

    def _clip(self, moment: float) -> float:
        return min(max(moment, self.period.start), self.period.end)


def choose_scale(period: Span, step: int) -> Scale:
    """Return the scale for a period, or a coarser one if RRD rows of `step` seconds need it."""
    fitting = (s for s in SCALES if period.duration <= s.max_period and step <= s.length)
    return next(fitting, SCALES[-1])


def divide_period(period: Span, scale: Scale, step: int, times: TimeFormatter) -> list[Interval]:
    """Return the intervals that overlap a period, oldest first."""
    spans = starmap(Span, pairwise(_list_boundaries(period, scale, step, times)))
    return [Interval(span, period) for span in spans if period.overlap(*span)]


def _list_boundaries(period: Span, scale: Scale, step: int, times: TimeFormatter) -> list[float]:
    """Return the starts of intervals, from before the period to after it."""
    first_day = times.to_local(period.start).date()
    if scale.length >= WEEK:
        # The weekly rows of Proxmox VE 8 begin on Thursdays, like Unix time.
        weekday = THURSDAY if step >= WEEK else MONDAY
        first_day -= timedelta(days=(first_day.weekday() - weekday) % 7)
    clocks = [datetime.combine(first_day, time(), times.zone)]
    while clocks[-1].timestamp() < period.end:
        clocks.append(clocks[-1] + timedelta(seconds=scale.length))
    boundaries = {clock.timestamp() for clock in clocks}
    if scale.length <= HOUR:
        # With fold=1, a time is later only if the clocks go back.
        boundaries |= {max(c.timestamp(), c.replace(fold=1).timestamp()) for c in clocks}
    return sorted(boundaries)
