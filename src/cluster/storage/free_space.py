"""When a storage will be full if other data takes its free space.

On ZFS and Ceph, a storage's size is its own usage plus the pool's free space, so it shrinks when
something else fills the pool. So does the size of a share or a Backup Server on ZFS. The free space
also falls once, with a copy, a new quota or Ceph's backfill, so only a lasting loss gives a date.

Known limits:

- A backfill or a copy of several days looks like a lasting loss.
- A loss that comes less often than every other day gets no date.
- A sudden loss of over three times the week's earlier loss looks like a new quota, and hides a date
  or a surge until the size falls again. A quota that takes less looks like a copy, so its dataset
  keeps the pool's rate for up to three days.
- After a pool is enlarged or cleaned up, the loss gets no date for up to a week.
"""

from itertools import pairwise

from ...models import Storage
from ...text.times import DAY
from .growth import (
    Surge,
    calculate_days_left,
    find_past_usages,
    find_surge,
    is_harmless_cycle,
    measure_largest_fall,
)
from .history import History, Measurement

LOSS_DAYS = 6
# A weekend's pause leaves four days with a loss. A loss that takes under two days touches three.
MIN_DAYS_WITH_LOSS = 4
MAX_AVERAGE_FACTOR = 1.5  # of the usual daily loss; a higher average includes a one-off loss
MIN_SHRINKAGE_RATIO = 0.1  # of the loss; below it, the storage's own usage decides
MIN_QUOTA_FACTOR = 3  # of what the size had lost in the week before its largest step
MAX_DRIFT_RATIO = 0.05  # of that loss; snapshots still lower a directory's size under its quota


def find_surge_of_loss(week: History, storage: Storage, now: float) -> Surge | None:
    """Return the loss of free space if it exceeded what is left on each of the last two days."""
    if not _has_shrunk(week) or _has_new_quota(week, storage.total or 0):
        return None
    surge = find_surge(_restate_as_usage(week, storage.total or 0), storage, now)
    return surge._replace(is_own=False) if surge else None


def forecast_days_from_loss(week: History, month: History, current: Measurement) -> int | None:
    """Estimate in how many days a lasting loss will have used up the free space.

    Returns None if there is no such loss, or if the `month` shows that it is undone every week.
    """
    if not _has_shrunk(week) or _has_new_quota(week, current.total):
        return None
    # With this size, the storages of a pool get the same result, however much each of them holds.
    size = max(row.free for row in [*week, current])
    week = _restate_as_usage(week, size)
    days = calculate_days_left(current.free, _calculate_lasting_rate(week))
    if days is None:
        return None
    (current,) = _restate_as_usage([current], size)
    return None if is_harmless_cycle(week, _restate_as_usage(month, size), current) else days


def _has_shrunk(history: History) -> bool:
    """Whether the size fell, and so other data took a part of the free space."""
    shrinkage = measure_largest_fall([row.total for row in history])
    return shrinkage > MIN_SHRINKAGE_RATIO * measure_largest_fall([row.free for row in history])


def _has_new_quota(week: History, current_size: float) -> bool:
    """Whether the size fell in one large step, and has hardly fallen since.

    Under a quota, the pool's earlier loss no longer applies.
    """
    sizes = [*(row.total for row in week), current_size]
    falls = [before - after for before, after in pairwise(sizes)]
    step = falls.index(max(falls))
    # The rows are averages, so the step can reach into the rows next to it.
    earlier_sizes = sizes[: max(step, 1)]
    later_sizes = sizes[step + 2 :]
    earlier_loss = measure_largest_fall(earlier_sizes)
    is_large = earlier_sizes[-1] - current_size > MIN_QUOTA_FACTOR * earlier_loss
    return is_large and measure_largest_fall(later_sizes) <= MAX_DRIFT_RATIO * earlier_loss


def _restate_as_usage(history: History, size: float) -> History:
    """Return the history of a storage of a fixed size that had the same free space."""
    return [Measurement(row.time, size, size - row.free) for row in history]


def _calculate_lasting_rate(history: History) -> float:
    """Return the bytes lost per day over the last six days, without one-off losses."""
    usages = find_past_usages(history, range(LOSS_DAYS, -1, -1))
    if not usages:
        return 0
    average = (usages[-1] - usages[0]) / LOSS_DAYS
    usual = _calculate_usual_daily_loss(usages)
    rate = average if average <= MAX_AVERAGE_FACTOR * usual else usual
    # Space that comes back every few days is lost on most days too, but reaches no new low.
    return rate if _measure_rise_of_peaks(history) > rate / 2 else 0


def _calculate_usual_daily_loss(usages: list[float]) -> float:
    """Return the daily loss that was reached on most days, or else in each pair of days."""
    daily_losses = sorted((after - before for before, after in pairwise(usages)), reverse=True)
    smallest_two_day_loss = min(after - before for before, after in pairwise(usages[::2]))
    return max(daily_losses[MIN_DAYS_WITH_LOSS - 1], smallest_two_day_loss / 2)


def _measure_rise_of_peaks(history: History) -> float:
    """Return by how much the highest usage of the last three days exceeds all earlier usage."""
    midpoint = history[-1].time - LOSS_DAYS / 2 * DAY
    earlier_peak = max(row.used for row in history if row.time <= midpoint)
    return max(row.used for row in history if row.time > midpoint) - earlier_peak
