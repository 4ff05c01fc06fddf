"""The loss of a storage's free space, restated as usage so that the same tests apply to both.

On ZFS and Ceph, a storage's size is its own usage plus the pool's free space, so it shrinks when
something else fills the pool. So does the size of a share or a Backup Server on ZFS.

Proxmox does not show quotas, so a new one is inferred from the size. Known limits:

- A sudden copy that takes over three quarters of the free space looks like a new quota, and hides
  the date from other data's growth for three days.
- A quota that takes less looks like a copy, so its dataset keeps the pool's rate for up to three
  days.
"""

from .history import History, Measurement
from .series import measure_largest_fall

MIN_SHRINKAGE_RATIO = 0.1  # of the loss; below it, the storage's own usage decides
# Of the free space that is left. Also of the earlier falls, because the last night before a pool
# is full takes most of the free space too.
MIN_QUOTA_FACTOR = 3


def restate_loss_as_usage(
    week: History, month: History, current: Measurement
) -> tuple[History, History, Measurement]:
    """Return the figures of a storage of a fixed size that had the same free space.

    They have no rows from before a new quota, and none at all if other data took no space.
    """
    week = _select_since_quota(week, current)
    month = _select_since_quota(month, current)
    if not _has_shrunk(week):
        return [], [], current
    # With this size, the storages of a pool get the same result, however much each of them holds.
    size = max(row.free for row in [*week, current])

    def restate(row: Measurement) -> Measurement:
        return Measurement(row.time, size, size - row.free)

    return list(map(restate, week)), list(map(restate, month)), restate(current)


def _has_shrunk(history: History) -> bool:
    """Whether the size fell, and so other data took a part of the free space."""
    shrinkage = measure_largest_fall([row.total for row in history])
    return shrinkage > MIN_SHRINKAGE_RATIO * measure_largest_fall([row.free for row in history])


def _select_since_quota(history: History, current: Measurement) -> History:
    """Drop the rows up to a new quota, under which the pool's earlier loss no longer applies."""
    rows = [*history, current]
    # The rows are averages, so a step can be spread over two of them.
    falls = [before.total - after.total for before, after in zip(rows, rows[2:], strict=False)]
    if not falls:
        return history
    start = falls.index(max(falls))
    end = start + 2
    earlier_falls = falls[: max(start - 1, 0)]
    is_quota = falls[start] > MIN_QUOTA_FACTOR * max([rows[end].free, *earlier_falls])
    return history[end:] if is_quota else history
