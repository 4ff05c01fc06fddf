"""How the usage of a storage without a forecast has changed in the last week."""

from ...models import PastUsage
from ...text.times import DAY, WEEK
from ..storage.history import History, Measurement

STEADY_CHANGE_RATIO = 0.01  # of a storage's size, within a week
STEADY_RANGE_RATIO = 0.05  # of its size; a backup comes before the pruning that frees its space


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
