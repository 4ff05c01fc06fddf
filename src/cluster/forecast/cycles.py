"""Growth that is given back at least once a week, as by fstrim or a garbage collection.

Usage that fell back in each of the last three weeks gets a forecast only if it peaked at 90% or
more, if its growth has sped up, or if its peaks would fill the storage within a month. A slight
speed-up can take a few days to show, and a large daily swing can pass for one.
"""

from ...models import FULL
from ...text.times import DAY, HOUR, WEEK
from ..storage.history import History, Measurement
from .series import measure_largest_fall
from .trends import STEADY_CHANGE_RATIO

CYCLE_WEEKS = 3  # the usage must have fallen in each of them
CYCLE_TOLERANCE = 3 * HOUR  # a weekly job does not end at the same minute each week
SPEED_UP_PERIOD = 2 * DAY
SPEED_UP_FACTOR = 1.25


def is_harmless_cycle(week: History, month: History, current: Measurement, days: int) -> bool:
    """Whether the usage falls back every week, and its peaks will stay below the size for `days`.

    Within one week, such a cycle looks like steady growth after a single clean-up.
    """
    now = current.time
    recent = [row.used for row in [*week, current] if row.time >= now - WEEK]
    # A storage that runs out every week has flat peaks too, and they can be well below its size.
    if max(recent) >= FULL * current.total:
        return False
    # Smaller falls, such as a nightly pruning, do not undo the growth.
    min_fall = max((max(recent) - min(recent)) / 2, STEADY_CHANGE_RATIO * current.total)
    if measure_weekly_fall(month, now) < min_fall or _has_sped_up(week, month, current):
        return False
    weekly_rise = _measure_weekly_rise(week, month, current)
    return max(recent) + weekly_rise * days * DAY / WEEK < current.total


def measure_weekly_fall(month: History, now: float) -> float:
    """Return the bytes by which the usage has fallen in each of the last three weeks."""
    return min(map(measure_largest_fall, _list_usages_by_week(month, now)))


def _list_usages_by_week(month: History, now: float) -> list[list[float]]:
    """Return the latest week first. The weeks overlap by a day, so that no fall is split."""
    return [
        [row.used for row in month if age * WEEK <= now - row.time <= (age + 1) * WEEK + DAY]
        for age in range(CYCLE_WEEKS)
    ]


def _measure_weekly_rise(week: History, month: History, current: Measurement) -> float:
    """Return the bytes by which a cycle as a whole rises in a week."""
    latest, previous, earliest = _list_usages_by_week(month, current.time)
    rise_of_peaks = (max(latest) - max(earliest)) / (CYCLE_WEEKS - 1)
    rise_since_last_week = current.used - _find_usage_a_week_ago(week, month, current.time)
    # A cycle of a few days was in another phase a week ago, but its lows are the same.
    rise_of_lows = min(latest) - min(previous)
    return max(rise_of_peaks, min(rise_since_last_week, rise_of_lows), 0)


def _has_sped_up(week: History, month: History, current: Measurement) -> bool:
    """Whether the last two days added much more than any two days before the last week."""
    usages = [row.used for row in week if row.time >= week[-1].time - SPEED_UP_PERIOD]
    earlier = {row.time: row.used for row in month if row.time < current.time - WEEK}
    rises = (used - earlier.get(time - SPEED_UP_PERIOD, used) for time, used in earlier.items())
    limit = SPEED_UP_FACTOR * max(rises, default=0) + STEADY_CHANGE_RATIO * current.total
    return usages[-1] - min(usages) > limit


def _find_usage_a_week_ago(week: History, month: History, now: float) -> float:
    """Return the highest usage at about that time. On Proxmox VE 8, the week has finer rows."""
    rows = [row for row in month if row.time < week[0].time] + week
    earlier = [row.used for row in rows if row.time < now - WEEK - CYCLE_TOLERANCE]
    around = [row.used for row in rows if abs(now - WEEK - row.time) <= CYCLE_TOLERANCE]
    return max(earlier[-1:] + around, default=0)
