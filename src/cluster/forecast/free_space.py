"""The loss of a storage's free space, restated as usage so that the same tests apply to both.

On ZFS and Ceph, a storage's size is its own usage plus the pool's free space, so it shrinks when
something else fills the pool. So does the size of a share or a Backup Server on ZFS.

Proxmox does not show quotas, so a new one is inferred from the size. Known limits:

- A sudden copy that takes over three quarters of the free space looks like a new quota, and hides
  the date from other data's growth for three days. One of over three times the week's earlier loss
  hides it until the size falls again.
- A quota that takes less looks like a copy, so its dataset keeps the pool's rate for up to three
  days, or the pool's weekly steps for a week.
"""

from ..storage.history import History, Measurement
from .recurrence import measure_rate_of_weekly_steps
from .series import measure_largest_fall

MIN_SHRINKAGE_RATIO = 0.1  # of the loss; below it, the storage's own usage decides
MIN_QUOTA_FACTOR = 3  # of the earlier loss, or of the free space that is left
MAX_DRIFT_RATIO = 0.05  # of the earlier loss; snapshots still lower the size under a quota


def restate_loss_as_usage(
    week: History, month: History, current: Measurement
) -> tuple[History, History, Measurement]:
    """Return the figures of a storage of a fixed size that had the same free space.

    They have no rows from before a new quota, and none at all if other data took no space.
    """
    month = _select_since_quota(month, current)
    # Within one week, a weekly step can look like a quota.
    weekly_step = 7 * measure_rate_of_weekly_steps(_restate(month, current.total))
    week = _select_since_quota(week, current, weekly_step)
    if not _has_shrunk(week):
        return [], [], current
    # With this size, the storages of a pool get the same result, however much each of them holds.
    size = max(row.free for row in [*week, current])
    *week, current = _restate([*week, current], size)
    return week, _restate(month, size), current


def _restate(history: History, size: float) -> History:
    return [Measurement(row.time, size, size - row.free) for row in history]


def _has_shrunk(history: History) -> bool:
    """Whether the size fell, and so other data took a part of the free space."""
    shrinkage = measure_largest_fall([row.total for row in history])
    return shrinkage > MIN_SHRINKAGE_RATIO * measure_largest_fall([row.free for row in history])


def _select_since_quota(history: History, current: Measurement, weekly_step: float = 0) -> History:
    """Drop the rows up to a new quota, under which the pool's earlier loss no longer applies."""
    rows = [*history, current]
    # The rows are averages, so a step can be spread over two of them.
    falls = [before.total - after.total for before, after in zip(rows, rows[2:], strict=False)]
    if not falls:
        return history
    start = falls.index(max(falls))
    end = start + 2
    limit = falls[start] / MIN_QUOTA_FACTOR
    if weekly_step >= limit:
        return history
    # The last night before a pool is full leaves little too, but is like the nights before it.
    has_left_little = max([rows[end].free, *falls[: max(start - 1, 0)]]) < limit
    earlier_loss = measure_largest_fall([row.total for row in rows[: start + 1]])
    later_loss = measure_largest_fall([row.total for row in rows[end + 1 :]])
    has_ended_loss = earlier_loss < limit and later_loss <= MAX_DRIFT_RATIO * earlier_loss
    return history[end:] if has_left_little or has_ended_loss else history
