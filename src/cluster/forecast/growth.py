"""When recurring growth will fill a storage.

Known limits:

- A forecast knows no retention, so it takes the first weeks of a backup job for lasting growth.
- Growth that comes less often than once a week gets no date.
- Thick LVM gets a date only if its usage has risen on at least four of the last six days.
- A node that is off at night needs about three days to show new growth.
- A date can stay for three days after the growth has ended, or for a week after the last step of a
  weekly job to a Backup Server.
- A day-long copy, a Ceph backfill of over 36 hours, or new VMs on three days or weeks in a row look
  like growth. One sudden loss can turn a notice into a warning for a day.
"""

import math
from collections.abc import Iterable
from itertools import takewhile
from typing import NamedTuple

from ...models import Storage
from ...text.times import DAY, WEEK
from ..storage.history import History, Measurement
from .cycles import is_harmless_cycle, measure_weekly_fall
from .free_space import restate_loss_as_usage
from .recurrence import (
    DAYS,
    HOURS,
    MOST_DAYS,
    PAIRS_OF_DAYS,
    WEEKS,
    Scale,
    list_peaks,
    measure_rate_of_weekly_steps,
    measure_recurring_rate,
)
from .series import Basis, find_past_row

FORECAST_HORIZON_DAYS = 365
FORECAST_NOTICE_DAYS = 30  # a storage that will be full within this time gets a finding
FAST_DAY_FACTOR = 3  # of the daily rate; a job that runs every other night reaches twice that rate
# Of the daily rate. A smaller weekly step moves the date by under two days, and is no fast day.
WEEKLY_RATE_FACTOR = 1.25
LEVEL_RATIO = 0.2  # of the daily rate; usage that changes by less is level
FREED_RATIO = 0.1  # of a rise; if more has been freed since, only the peaks rose by that much
# For some hours, Ceph's backfill takes free space just as a runaway guest does.
LOSS_SCALES = (DAYS, PAIRS_OF_DAYS, MOST_DAYS)
USAGE_SCALES = (HOURS, *LOSS_SCALES)
LAST_DAY = Scale(DAY, periods=1, min_latest_ratio=0)


class Growth(NamedTuple):
    """Growth that will fill a storage.

    Attributes:
        days: The whole days that are left.
        pace: The fraction of today's free space that it takes per day. Unlike bytes, this can be
            compared between Ceph pools with different numbers of copies.
        basis: What was measured.
        is_weekly: Whether the date rests on weekly steps.
    """

    days: int
    pace: float
    basis: Basis
    is_weekly: bool = False


def find_own_growth(
    storage: Storage, week: History, month: History, current: Measurement
) -> Growth | None:
    """Return the recurring growth of a storage's usage. Weekly patterns need the `month`."""
    if storage.type == "lvm":  # thick LVM grows only by new disks, and a few of those are no trend
        return _find_growth(week, [], current, [MOST_DAYS])
    return _find_growth(week, month, current, USAGE_SCALES)


def find_loss(week: History, month: History, current: Measurement) -> Growth | None:
    """Return the recurring loss of a storage's free space, if other data has a part in it."""
    loss = _find_growth(*restate_loss_as_usage(week, month, current), LOSS_SCALES)
    return loss._replace(basis=loss.basis._replace(is_loss=True)) if loss else None


def _find_growth(
    week: History, month: History, current: Measurement, scales: Iterable[Scale]
) -> Growth | None:
    if not week or is_harmless_cycle(week, month, current, FORECAST_NOTICE_DAYS):
        return None
    rate, scale = max((measure_recurring_rate(week, scale), scale) for scale in scales)
    days = calculate_days_left(current, rate)
    weekly_rate = measure_rate_of_weekly_steps(month)
    has_weekly_steps = weekly_rate > WEEKLY_RATE_FACTOR * rate
    if has_weekly_steps:
        days_to_overflow = _calculate_days_to_overflow(week, month, current, weekly_rate)
        if days_to_overflow <= days:
            rate, scale, days = weekly_rate, WEEKS, days_to_overflow
    elif days < FORECAST_NOTICE_DAYS + 1 and (fast := _measure_fast_day(week, current, rate)):
        rate, scale, days = fast, LAST_DAY, calculate_days_left(current, fast)
    if days >= FORECAST_HORIZON_DAYS:
        return None
    pace = (weekly_rate if has_weekly_steps else rate) / current.free
    if scale is WEEKS:
        return Growth(int(days), pace, _measure_basis(month, current, scale, rate), is_weekly=True)
    basis = _measure_basis(week, current, scale, rate)
    level_days = _count_level_days(week, current, rate)
    return Growth(int(days), pace, basis._replace(level_days=level_days))


def _measure_basis(history: History, current: Measurement, scale: Scale, rate: float) -> Basis:
    """Measure the rise of the peak from the start of a scale's periods until now."""
    first, *later = list_peaks(history, scale.period, scale.periods)
    start = find_past_row(history, scale.periods * scale.period / DAY)
    peak = max(*later, current.used)
    amount = peak - first
    is_of_peaks = peak - current.used > FREED_RATIO * amount
    return Basis(amount, (current.time - start.time) / DAY, rate, is_of_peaks=is_of_peaks)


def _count_level_days(week: History, current: Measurement, rate: float) -> int:
    level = takewhile(lambda row: abs(row.used - current.used) < LEVEL_RATIO * rate, reversed(week))
    return int(max((current.time - row.time for row in level), default=0) / DAY)


def calculate_days_left(current: Measurement, rate: float) -> float:
    return current.free / rate if rate > 0 else math.inf


def _measure_fast_day(week: History, current: Measurement, rate: float) -> float:
    """Return the last day's growth if it was much faster than the `rate`, or else 0."""
    before, after = list_peaks(week, LAST_DAY.period, LAST_DAY.periods)
    last_day = min(after, current.used) - before  # space may have been freed since the peak
    if last_day < FAST_DAY_FACTOR * rate:
        return 0
    # After a gap in the rows, that is the growth of several days. The gap also lowers the `rate`.
    days = (week[-1].time - find_past_row(week, 1).time) / DAY
    return max(last_day / days, rate)


def _calculate_days_to_overflow(
    week: History, month: History, current: Measurement, rate: float
) -> float:
    """Repeat the last week, each time at a higher level, up to the first step that does not fit."""
    weekly_rise = rate * WEEK / DAY
    rows = [row for row in [*week, current] if row.time > current.time - WEEK]
    fall = max(row.used for row in rows) - current.used
    cleaned_up = max(fall - measure_weekly_fall(month, current.time), 0)

    def find_overflow(row: Measurement) -> float:
        free = max(current.total - row.used + cleaned_up, 0)
        return row.time + (free // weekly_rise + 1) * WEEK

    return (min(map(find_overflow, rows)) - current.time) / DAY
