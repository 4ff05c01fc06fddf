"""Measurements on a storage's history, which the parts of the forecast share."""

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate, pairwise
from operator import attrgetter, sub
from typing import NamedTuple

from ...text.times import DAY
from ..storage.history import History, Measurement


class Basis(NamedTuple):
    """What a date rests on.

    Attributes:
        amount: The bytes by which the usage rose in the last `days`.
        rate: The bytes per day that the date assumes.
        level_days: The whole days for which the usage has been level since.
        is_loss: Whether the figures are a loss of free space, whatever took it.
        is_of_peaks: Whether only the peaks rose by `amount`, because space has been freed since.
    """

    amount: float
    days: float
    rate: float
    level_days: int = 0
    is_loss: bool = False
    is_of_peaks: bool = False


def count_rows_until(history: History, time: float) -> int:
    return bisect_right(history, time, key=attrgetter("time"))


def find_past_row(history: History, days_ago: float) -> Measurement:
    """Return the row at these days before the last row. It is older if the rows have a gap."""
    time = history[-1].time - days_ago * DAY
    return history[: count_rows_until(history, time)][-1]


def find_past_usages(history: History, days_ago: Sequence[float]) -> list[float]:
    """Return the usage at these days before the last row, or [] if the history begins later."""
    if not history or history[0].time > history[-1].time - max(days_ago) * DAY:
        return []
    return [find_past_row(history, days).used for days in days_ago]


def find_lasting_peak(history: History, days: float) -> float:
    """Return the highest usage of the last `days` that lasted half a day, or is still there.

    This includes a backup that somebody removed later, but not one that its job pruned at once.
    Returns 0 if the history begins later.
    """
    usages = find_past_usages(history, [half_days / 2 for half_days in range(int(2 * days) + 1)])
    return max([*usages[:1], *map(min, pairwise(usages))], default=0)


def measure_largest_fall(values: list[float]) -> float:
    return max(map(sub, accumulate(values, max), values, strict=True), default=0)
