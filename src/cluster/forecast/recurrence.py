"""The test for recurring growth: the peak usage has risen in several periods in a row.

Peaks ignore the time of day at which a job runs, and the space that it frees afterwards. A single
copy raises the peak of one period, or of two if it crosses a boundary, so each scale needs three.
"""

from itertools import pairwise
from statistics import median
from typing import NamedTuple

from ...text.times import DAY, HOUR, WEEK
from ..storage.history import History
from .series import count_rows_until, find_lasting_peak, find_past_usages

MIN_RISE_RATIO = 0.2  # of the largest rise; the guests' slow growth does not repeat a copy
MIN_KEPT_RATIO = 0.2  # of the growth; with less of it left, a clean-up or pruning has undone it
MIN_STEP_RATIO = 0.25  # of a week's rise, in one day; a job on each weeknight adds a fifth


class Scale(NamedTuple):
    """The periods in which growth must have recurred.

    Attributes:
        period: In seconds.
        periods: How many are judged, up to the last row.
        min_latest_ratio: The last period's rise, as a fraction of the largest. Below it, the growth
            has ended.
        exceptions: How many periods may lack a rise. As many of the largest rises are passed over.
        one_off_factor: A rise of more times the median includes a copy, and counts as the median.
    """

    period: int
    periods: int
    min_latest_ratio: float
    exceptions: int = 0
    one_off_factor: float = 2


# A guest writes less at night. A copy must take about 15 hours to pass.
HOURS = Scale(6 * HOUR, periods=4, min_latest_ratio=1 / 3)
# A copy or a backfill must take about 40 hours to pass. Growth that doubles daily is no one-off.
DAYS = Scale(DAY, periods=3, min_latest_ratio=1 / 2, one_off_factor=2.5)
PAIRS_OF_DAYS = Scale(2 * DAY, periods=3, min_latest_ratio=1 / 2)
# A job may pause at the weekend. The RRD timeframe "week" is half an hour short of a seventh day.
MOST_DAYS = Scale(DAY, periods=6, min_latest_ratio=0, exceptions=2)
WEEKS = Scale(WEEK, periods=3, min_latest_ratio=1 / 2)


def measure_recurring_rate(history: History, scale: Scale) -> float:
    """Return the growth in bytes per day without one-off rises, or 0 if it has not recurred."""
    rises = _list_rises(history, scale.period, scale.periods)
    if not _has_recurred(rises, scale):
        return 0
    usual = median(rises)
    rises = [usual if rise > scale.one_off_factor * usual else rise for rise in rises]
    days = scale.periods * scale.period / DAY
    return sum(rises) / days if _is_kept(history, sum(rises), days) else 0


def measure_rate_of_weekly_steps(month: History) -> float:
    """Return the growth in bytes per day if it has come in steps in each week, or else 0.

    Daily growth is left to the shorter scales, which see its end within three days.
    """
    rises = _list_rises(month, WEEKS.period, WEEKS.periods)
    # The first backup that is pruned still raises the peak, because vzdump prunes afterwards.
    if not (_has_recurred(rises, WEEKS) and _has_lasted(month, median(rises))):
        return 0
    # On Proxmox VE 8, a step can be spread over two rows of half a day. The first rise is
    # dropped, because the half day before it may lack the peak of a nightly backup.
    half_days = _list_rises(month, DAY // 2, periods=15)[1:]
    largest_step = max(first + second for first, second in pairwise(half_days))
    return median(rises) * DAY / WEEK if largest_step > MIN_STEP_RATIO * max(rises) else 0


def _has_lasted(month: History, step: float) -> bool:
    """Whether the last week's step is still there, or was for half a day."""
    (before,) = find_past_usages(month, [7])
    return find_lasting_peak(month, days=7) - before > MIN_KEPT_RATIO * step


def _is_kept(history: History, growth: float, days: float) -> bool:
    """Whether the usage still shows the `growth` of the last `days`."""
    before, after = find_past_usages(history, (days, 0))
    return after - before > MIN_KEPT_RATIO * growth


def _has_recurred(rises: list[float], scale: Scale) -> bool:
    if not rises:
        return False
    largest = sorted(rises, reverse=True)[scale.exceptions]
    pauses = sum(rise <= MIN_RISE_RATIO * largest for rise in rises)
    return pauses <= scale.exceptions and rises[-1] >= scale.min_latest_ratio * largest


def _list_rises(history: History, period: int, periods: int) -> list[float]:
    return [after - before for before, after in pairwise(list_peaks(history, period, periods))]


def list_peaks(history: History, period: int, periods: int) -> list[float]:
    """Return the peak usage of the period before the last `periods`, and up to the end of each.

    Returns [] if the history begins later. A period without rows has the peak of the one before.
    """
    if not history:
        return []
    start = history[-1].time - periods * period
    earlier = count_rows_until(history, start)
    if not earlier:
        return []
    first = count_rows_until(history, history[earlier - 1].time - period)
    usages = [row.used for row in history[first:]]
    ends = (start + number * period for number in range(periods + 1))
    return [max(usages[: count_rows_until(history, end) - first]) for end in ends]
