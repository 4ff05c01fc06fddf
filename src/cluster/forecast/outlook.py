"""What one storage's own history predicts, before it is compared with that of its sharers."""

import math
from typing import NamedTuple

from ...models import Storage
from ...text.times import DAY, HOUR, WEEK
from ..storage.history import History, Measurement, get_current_measurement
from .free_space import restate_loss_as_usage
from .growth import Growth, calculate_days_left, find_loss, find_own_growth
from .series import Basis, find_lasting_peak, find_past_usages
from .surges import find_surge

# On Proxmox VE 8, a step of just under a week ago is averaged into a row of three hours.
LOSS_WEEK = WEEK + 3 * HOUR
DAYS_IN_WEEKS_ROWS = 6.5  # the RRD timeframe "week" is half an hour short of 7 days
RECENT_GROWTH_DAYS = (1, 6)


class Outlook(NamedTuple):
    """The evidence for and against a storage's date. Each pace is measured as in `Growth`.

    Attributes:
        growth: The growth of its usage or the loss of its free space, whichever fills it first.
        has_surge: Whether that growth is a surge.
        own_pace: Of the recurring growth or the surge of its own usage.
        recent_pace: Of its own usage in the last days, recurring or not. None if unknown.
        days_at_daily_loss: How long the free space lasts if every day is like the last.
        days_at_weekly_loss: The same for the last week.
    """

    storage: Storage
    growth: Growth | None = None
    has_surge: bool = False
    own_pace: float = 0
    recent_pace: float | None = None
    days_at_daily_loss: float = math.inf
    days_at_weekly_loss: float = math.inf


def build_outlook(storage: Storage, week: History, month: History, now: float) -> Outlook:
    """Without rows for the `month`, neither weekly steps nor a weekly cycle are found."""
    if not week:
        return Outlook(storage)
    current = get_current_measurement(storage, now)
    own_growth = find_own_growth(storage, week, month, current)
    growth = min(filter(None, [own_growth, find_loss(week, month, current)]), default=None)
    if surge := _find_any_surge(storage, week, current):
        growth = Growth(days=0, pace=surge.rate / current.free, basis=surge)
        own_growth = own_growth if surge.is_loss else growth
    return Outlook(
        storage,
        growth,
        has_surge=surge is not None,
        own_pace=own_growth.pace if own_growth else 0,
        recent_pace=_measure_recent_pace(week, current),
        days_at_daily_loss=calculate_days_left(current, _measure_last_day(week, current)),
        days_at_weekly_loss=calculate_days_left(current, _measure_last_week(week, current)),
    )


def _find_any_surge(storage: Storage, week: History, current: Measurement) -> Basis | None:
    if surge := find_surge(storage, week, current):
        return surge
    week, _, current = restate_loss_as_usage(week, [], current)
    surge = find_surge(storage, week, current)
    return surge._replace(is_loss=True) if surge else None


def _measure_recent_pace(week: History, current: Measurement) -> float | None:
    paces = [
        (usages[1] - usages[0]) / days / current.free
        for days in RECENT_GROWTH_DAYS
        if (usages := find_past_usages(week, (days, 0)))
    ]
    return max(paces, default=None)


def _measure_last_day(week: History, current: Measurement) -> float:
    """Return the bytes that were lost in the last 24 hours."""
    first = next((row for row in week if row.time >= current.time - DAY), current)
    return _measure_loss(first, current)


def _measure_last_week(week: History, current: Measurement) -> float:
    """Return the last week's loss in bytes per day. A clean-up does not offset it."""
    rows = [row for row in [*week, current] if row.time >= current.time - LOSS_WEEK]
    days = max((current.time - rows[0].time) / DAY, 1)
    loss_until_now = max(_measure_loss(row, current) for row in rows)
    growth_until_peak = find_lasting_peak(week, DAYS_IN_WEEKS_ROWS) - rows[0].used
    return max(loss_until_now, growth_until_peak) / days


def _measure_loss(before: Measurement, after: Measurement) -> float:
    """The usage counts too, because an enlargement hides its growth in the free space."""
    return max(before.free - after.free, after.used - before.used)
