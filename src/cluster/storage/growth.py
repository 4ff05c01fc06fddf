"""What a storage's history shows: steady growth, a surge, a weekly cycle, or none of them.

Known limits:

- A forecast knows no retention, so it takes the first weeks of a backup job for lasting growth.
- Growth that comes in one step a week is not steady, and gets no forecast.
- Usage that fell back in each of the last three weeks, as after fstrim, gets a forecast only if it
  peaked at 90% or more, if its growth has sped up, or if its peaks would fill the storage within a
  month. A slight speed-up can take a few days to show, and a large daily swing can pass for one.
"""

from collections.abc import Sequence
from itertools import accumulate
from typing import NamedTuple

from ...models import FULL, PastUsage, Storage
from ...text.times import DAY, HOUR, WEEK
from .history import History, Measurement

TREND_DAYS = (1, 6)  # the RRD timeframe "week" is half an hour short of 7 days
FORECAST_HORIZON_DAYS = 365
FORECAST_NOTICE_DAYS = 30  # a storage that will be full within this time gets a finding
STEADY_CHANGE_RATIO = 0.01  # of a storage's size, within a week
STEADY_RANGE_RATIO = 0.05  # of its size; a backup comes before the pruning that frees its space
MAX_ROW_AGE = 8 * HOUR  # on Proxmox VE 8, the last row with figures can be two steps of 3 h old
CYCLE_WEEKS = 3  # the usage must have fallen in each of them
CYCLE_TOLERANCE = 3 * HOUR  # a weekly job does not end at the same minute each week
SPEED_UP_PERIOD = 2 * DAY
SPEED_UP_FACTOR = 1.25


class Surge(NamedTuple):
    """The bytes by which a storage grew on each of two days, and the bytes that are free now.

    Without `is_own`, the figures are the loss of its free space, whatever took it.
    """

    last_day: float
    day_before: float
    free: int
    is_own: bool = True


def find_surge(history: History, storage: Storage, now: float) -> Surge | None:
    """Return a storage's growth if it exceeded the free space on each of the last two days.

    Nightly backups grow in steps, which `forecast_days_left` does not take for steady growth.
    """
    if storage.type == "lvm":  # thick LVM may be wholly allocated
        return None
    usages = find_past_usages(history, (2, 1.5, 1, 0.5, 0))
    if not usages or history[-1].time < now - MAX_ROW_AGE:
        return None
    first, before_midpoint, midpoint, after_midpoint, last = usages
    last = min(last, storage.used or 0)  # space may have been freed since the last row
    # A single jump at the midpoint would count for both days, but not for the two outer half days.
    outer_growth = (before_midpoint - first) + (last - after_midpoint)
    unused = (storage.total or 0) - (storage.used or 0)
    free = unused if storage.available is None else storage.available
    # `available` omits root's reserve on ext4. Near 0, even a trickle would exceed it.
    limit = unused if storage.is_full else free
    if min(last - midpoint, midpoint - first, outer_growth) <= limit:
        return None
    return Surge(last - midpoint, midpoint - first, free)


def forecast_days_left(history: History, free: float) -> int | None:
    """Estimate in how many days a storage will have used up its `free` bytes.

    The growth rate is measured over the last day and the last six days, and the higher rate is
    used. Returns None if the growth was not steady, or if the space will last for more than a year.
    """
    rate = max(_calculate_steady_growth_rate(history, days) for days in TREND_DAYS)
    return calculate_days_left(free, rate)


def calculate_days_left(free: float, daily_loss: float) -> int | None:
    """Return the days for which the free space lasts, or None if that is more than a year."""
    return int(free / daily_loss) if daily_loss * FORECAST_HORIZON_DAYS > free else None


def measure_daily_growth(history: History) -> float | None:
    """Return the higher of the two rates in `forecast_days_left`, steady or not, if it is known."""
    rates = [
        (usages[1] - usages[0]) / days
        for days in TREND_DAYS
        if (usages := find_past_usages(history, (days, 0)))
    ]
    return max(rates, default=None)


def _calculate_steady_growth_rate(history: History, days: int) -> float:
    """Return a storage's growth in bytes per day over the last `days` days.

    Returns 0 if the growth was not steady.
    """
    if not (usages := find_past_usages(history, (days, days / 2, 0))):
        return 0
    first, midpoint, last = usages
    growth = last - first
    # Growth is steady if 20% to 80% of it happened in the first half of the period. This excludes
    # one-off jumps, such as the creation of a disk.
    return growth / days if growth / 5 < midpoint - first < growth * 4 / 5 else 0


def find_past_usages(history: History, days_ago: Sequence[float]) -> list[float]:
    """Return the usage at these days before the last row, or [] if the history begins later."""
    if not history or history[0].time > history[-1].time - max(days_ago) * DAY:
        return []
    times = [history[-1].time - days * DAY for days in days_ago]
    return [next(row.used for row in reversed(history) if row.time <= time) for time in times]


def is_harmless_cycle(week: History, month: History, current: Measurement) -> bool:
    """Whether the usage falls back every week, and its peaks will stay below the size for a month.

    A weekly fstrim or garbage collection does that. Within one week, it looks like steady growth
    after a single clean-up.
    """
    now = current.time
    recent = [row.used for row in [*week, current] if row.time >= now - WEEK]
    # A storage that runs out every week has flat peaks too, and they can be well below its size.
    if max(recent) >= FULL * current.total:
        return False
    # The weeks overlap by a day, so that a fall at the end of one is not split.
    weeks = [
        [row.used for row in month if age * WEEK <= now - row.time <= (age + 1) * WEEK + DAY]
        for age in range(CYCLE_WEEKS)
    ]
    # Smaller falls, such as a nightly pruning, do not undo the growth.
    min_fall = max((max(recent) - min(recent)) / 2, STEADY_CHANGE_RATIO * current.total)
    if any(measure_largest_fall(usages) < min_fall for usages in weeks):
        return False
    if _has_sped_up(week, month, current):
        return False
    rise_of_peaks = (max(weeks[0]) - max(weeks[-1])) / (CYCLE_WEEKS - 1)
    rise_since_last_week = current.used - _find_usage_a_week_ago(week, month, now)
    weekly_rise = max(rise_of_peaks, rise_since_last_week, 0)
    return max(recent) + weekly_rise * FORECAST_NOTICE_DAYS * DAY / WEEK < current.total


def _has_sped_up(week: History, month: History, current: Measurement) -> bool:
    """Whether the last two days added much more than any two days before the last week."""
    usages = [row.used for row in week if row.time >= week[-1].time - SPEED_UP_PERIOD]
    earlier = {row.time: row.used for row in month if row.time < current.time - WEEK}
    rises = (used - earlier.get(time - SPEED_UP_PERIOD, used) for time, used in earlier.items())
    limit = SPEED_UP_FACTOR * max(rises, default=0) + STEADY_CHANGE_RATIO * current.total
    return usages[-1] - min(usages) > limit


def measure_largest_fall(values: list[float]) -> float:
    peaks = accumulate(values, max)
    return max((peak - value for peak, value in zip(peaks, values, strict=True)), default=0)


def _find_usage_a_week_ago(week: History, month: History, now: float) -> float:
    """Return the highest usage at about that time. On Proxmox VE 8, the week has finer rows."""
    rows = [row for row in month if row.time < week[0].time] + week
    earlier = [row.used for row in rows if row.time < now - WEEK - CYCLE_TOLERANCE]
    around = [row.used for row in rows if abs(now - WEEK - row.time) <= CYCLE_TOLERANCE]
    return max(earlier[-1:] + around, default=0)


def select_last_week(history: History, current: Measurement) -> History:
    """Return the last week's rows and the current figures, or [] if the rows span under a day."""
    rows = [row for row in history if row.time >= current.time - WEEK]
    return [*rows, current] if rows and rows[-1].time - rows[0].time >= DAY else []


def classify_usage_trend(week: History) -> str:
    """Classify the last week of a storage that has no forecast.

    Returns "steady", "falling", "irregular" or "unknown". The first two are good news, so they
    must hold for the whole week, and for the free space too: on ZFS, other datasets can take that.
    """
    if not week:
        return "unknown"
    first = week[0]
    current = week[-1]
    tolerance = STEADY_CHANGE_RATIO * current.total
    usages = [row.used for row in week]
    if current.used > first.used + tolerance or current.free < first.free - tolerance:
        return "irregular"
    if current.used < first.used - tolerance:
        return "falling" if current.used <= min(usages) + tolerance else "irregular"
    is_steady = max(usages) - min(usages) <= STEADY_RANGE_RATIO * current.total
    return "steady" if is_steady else "irregular"


def summarize_past_usage(week: History) -> PastUsage:
    fullness = [round(row.fullness, 4) for row in week]
    return PastUsage(
        days_ago=round((week[-1].time - week[0].time) / DAY),
        used=int(week[0].used),
        total=int(week[0].total),
        lowest=min(fullness),
        highest=max(fullness),
    )
