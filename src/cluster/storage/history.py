"""A storage's RRD data, and which of its rows show another disk than the current one.

Proxmox does not say which disk a storage is on, so `_probe_disk_change` infers a change from the
size and the usage. Known limits:

- A replacement disk looks like the old one if it has about the same size or usage, or if it holds
  more data and is less than twice as large. Its history then includes the old disk, and the step
  between the two looks like a copy.
- A directory or a share on ZFS seems to change its disk if its usage falls just when its size
  jumps. So does a volume that gets more data just when it is enlarged to twice its size.
"""

import math
from itertools import groupby, pairwise
from typing import NamedTuple

from ...models import ProxmoxError, Storage, share
from ...text.times import DAY, WEEK
from ...transport.cache import Ttl
from ...transport.endpoint import DETAIL_TIMEOUT, NO_GAP, Endpoint
from ...transport.reader import ClusterReader
from ...transport.storage_config import CLUSTER_STORAGE, DEFAULT_STORAGE
from ...transport.values import parse_number, parse_rows

JUMP_RATIO = 0.1  # of the size or the usage, from one row to the next
RESIZE_FACTOR = 2  # a size that changes by more than this is unlikely to be the same disk's
SAME_FIGURE_RATIO = 0.01  # of the smaller size; a node measures its storages in turn
POOL_TYPES = ("zfspool", "zfs", "rbd", "cephfs")  # their size depends on what else fills the pool
MIN_REGULAR_MOUNTS = 3  # in a week; two can be a failing disk that came back once
MAX_AGE_IN_WEEKS_ROWS = 6 * DAY
MAX_MISSING_DURATION = DAY  # at a period's start, so that the week's rows suffice for a nightly job
OVERDUE_MOUNT_FACTOR = 1.5  # of the longest interval between a disk's earlier mounts


class Measurement(NamedTuple):
    """A storage's size and usage in bytes. `time` is the end of the RRD row that averages them."""

    time: float
    total: float
    used: float

    @property
    def free(self) -> float:
        return self.total - self.used

    @property
    def fullness(self) -> float:
        return share(self.used, self.total)


type History = list[Measurement]  # oldest first


class LostDisk(NamedTuple):
    """The disk that a storage was on before it moved to the root disk.

    Attributes:
        size: In bytes, or None if every row may be an average of both disks.
        time: The end of the last RRD row that shows the disk.
    """

    size: float | None
    time: float


def build_history_endpoint(storage: Storage, timeframe: str = "week") -> Endpoint[History]:
    return _build_endpoint(storage.nodes[0], storage.storage, timeframe)


def _build_endpoint(node: str, name: str, timeframe: str) -> Endpoint[History]:
    return Endpoint(
        f"nodes/{node}/storage/{name}/rrddata?timeframe={timeframe}",
        "storage forecasts" if timeframe == "week" else NO_GAP,  # the forecast needs no other
        timeout=DETAIL_TIMEOUT,
        cache_ttl=Ttl.STORAGE_GROWTH,
        parse=parse_history,
    )


def parse_history(rows: object) -> History:
    """Parse a storage's RRD rows. A row has no figures if the storage was inactive."""
    return [
        Measurement(row["time"], total, used)
        for row in parse_rows(rows)
        if (total := parse_number(row.get("total")))
        if (used := parse_number(row.get("used"))) is not None
    ]


def get_current_measurement(storage: Storage, now: float) -> Measurement:
    """Return the live figures, which can be hours newer than the last RRD row."""
    return Measurement(now, storage.total or 0, storage.used or 0)


def fetch_history(reader: ClusterReader, storage: Storage, timeframe: str = "week") -> History:
    """Return the RRD rows that show a storage's current disk, or [] if the request fails."""
    history = reader.fetch_list(build_history_endpoint(storage, timeframe))
    if storage.type in POOL_TYPES:
        return history
    is_on_root_disk = has_root_disk_size(reader, storage, storage.total or 0)
    foreign = _fetch_foreign_positions(reader, storage, history, timeframe, is_on_root_disk)
    return [
        row
        for position, row in enumerate(history)
        # The rows next to another disk's may be averages of both disks.
        if foreign.isdisjoint((position - 1, position, position + 1))
    ]


def fetch_history_before(
    reader: ClusterReader, storage: Storage, time: float, duration: float, gap_label: str
) -> History:
    """Return the rows of a duration that ends with the last row with figures before a time.

    The rows of another disk are left out. A failed request is a gap with the given label.
    """
    age = reader.now - time
    is_in_week = age <= MAX_AGE_IN_WEEKS_ROWS and age + duration <= WEEK + MAX_MISSING_DURATION
    timeframe = "week" if is_in_week else "month"
    rows = reader.fetch(build_history_endpoint(storage, timeframe))
    if isinstance(rows, ProxmoxError):
        reader.gaps.add(gap_label, rows, storage.nodes[0])
        return []
    end = max((row.time for row in rows if row.time <= time), default=0)
    history = fetch_history(reader, storage, timeframe)
    return [row for row in history if end - duration < row.time <= end]


def fetch_lost_disk(reader: ClusterReader, storage: Storage) -> LostDisk | None:
    """Return the disk that a storage on the root disk has left within the week, if any."""
    history = reader.fetch_list(build_history_endpoint(storage))
    foreign = _fetch_foreign_positions(reader, storage, history, "week", is_on_root_disk=True)
    mounts = [
        [history[position] for position in positions]
        for is_foreign, positions in groupby(range(len(history)), foreign.__contains__)
        if is_foreign
    ]
    if not mounts or _is_mounted_regularly(mounts, reader.now):
        return None
    rows = mounts[-1]
    # The rows in which the disk was mounted and unmounted are averages of both disks.
    has_pure_row = len(rows) > 2 or rows == history
    last_pure_row = rows[-2] if len(rows) > 1 else rows[0]
    return LostDisk(last_pure_row.total if has_pure_row else None, rows[-1].time)


def _is_mounted_regularly(mounts: list[History], now: float) -> bool:
    """Whether a disk is only ever mounted briefly, as by a backup's hook script, and still is."""
    are_brief = all(mount[-1].time - mount[0].time < DAY for mount in mounts)
    if len(mounts) < MIN_REGULAR_MOUNTS or not are_brief:
        return False
    interval = max(second[0].time - first[0].time for first, second in pairwise(mounts))
    return now - mounts[-1][-1].time <= OVERDUE_MOUNT_FACTOR * interval


def _fetch_foreign_positions(
    reader: ClusterReader, storage: Storage, history: History, timeframe: str, is_on_root_disk: bool
) -> set[int]:
    """Return the positions of the rows that show another disk.

    Going back from now, they begin at a change of disk, and end where the storage had about its
    current size, as before a disk was unmounted for a while.
    """
    rows = [*history, get_current_measurement(storage, reader.now)]
    positions = set()
    is_foreign = False
    for position in reversed(range(len(history))):
        if not is_jump(rows[position].total, rows[-1].total):
            is_foreign = False
        elif not is_foreign:
            is_foreign = _probe_disk_change(
                reader, storage, rows[: position + 2], timeframe, is_on_root_disk
            )
        if is_foreign:
            positions.add(position)
    return positions


def _probe_disk_change(
    reader: ClusterReader, storage: Storage, rows: History, timeframe: str, is_on_root_disk: bool
) -> bool:
    """Whether the last two rows show different disks.

    Both the size and the usage must jump, without another explanation. The size alone also jumps
    if a disk is enlarged, or if a directory or a share is on ZFS.
    """
    before, after = rows[-2:]
    have_both_jumped = is_jump(before.total, after.total) and is_jump(before.used, after.used)
    if is_on_root_disk:
        has_shrunk = after.total * RESIZE_FACTOR < before.total  # the usages can be similar
        is_suspect = have_both_jumped or has_shrunk
        return is_suspect and not _probe_was_on_root_disk(reader, storage, before, timeframe)
    if not have_both_jumped:
        return False
    if after.used < before.used or has_root_disk_size(reader, storage, before.total):
        return True
    has_pool_filled = after.total < before.total  # with the data of another ZFS dataset
    return not (has_pool_filled or _was_enlarged(rows, storage.total or 0))


def _was_enlarged(rows: History, current_size: float) -> bool:
    """Whether the last row's size is new, and the storage has not doubled since the row before."""
    *earlier, last = rows
    is_new = all(is_jump(row.total, last.total) for row in earlier)
    return is_new and current_size < earlier[-1].total * RESIZE_FACTOR


def _probe_was_on_root_disk(
    reader: ClusterReader, storage: Storage, row: Measurement, timeframe: str
) -> bool:
    """Whether a row has the same free space as `local`, the node's default storage, had then.

    The root disk's own figures jump too, if it is resized or its ZFS pool fills up.
    """
    node = storage.nodes[0]
    storages = {
        (entry["node"], entry.get("storage")) for entry in reader.fetch_list(CLUSTER_STORAGE)
    }
    if (node, DEFAULT_STORAGE) not in storages:
        return False
    return any(
        abs(row.free - root.free) <= SAME_FIGURE_RATIO * min(row.total, root.total)
        for root in reader.fetch_list(_build_endpoint(node, DEFAULT_STORAGE, timeframe))
        if root.time == row.time
    )


def has_root_disk_size(reader: ClusterReader, storage: Storage, size: float) -> bool:
    """Whether a directory of this size may be on its node's root disk."""
    root_size = parse_number(reader.nodes.get(storage.nodes[0], {}).get("maxdisk")) or 0
    return storage.type == "dir" and math.isclose(size, root_size, rel_tol=SAME_FIGURE_RATIO)


def is_jump(before: float, after: float) -> bool:
    """Whether two sizes or usages differ by too much for the usual drift."""
    return abs(after - before) > JUMP_RATIO * min(before, after)
