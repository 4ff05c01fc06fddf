"""Measurements on a storage's history, which the parts of the forecast share."""

from collections.abc import Sequence
from itertools import accumulate

from ...text.times import DAY
from .history import History


def find_past_usages(history: History, days_ago: Sequence[float]) -> list[float]:
    """Return the usage at these days before the last row, or [] if the history begins later."""
    if not history or history[0].time > history[-1].time - max(days_ago) * DAY:
        return []
    times = [history[-1].time - days * DAY for days in days_ago]
    return [next(row.used for row in reversed(history) if row.time <= time) for time in times]


def measure_largest_fall(values: list[float]) -> float:
    peaks = accumulate(values, max)
    return max((peak - value for peak, value in zip(peaks, values, strict=True)), default=0)
