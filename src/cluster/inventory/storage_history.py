"""What a week of a storage's RRD data shows: its growth, and whether its disk has changed."""

import math
from collections.abc import Callable
from typing import NamedTuple

from ...models import Storage
from ...text.times import DAY, HOUR
from ...transport.cache import Ttl
from ...transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ...transport.reader import ClusterReader
from ...transport.values import parse_number, parse_rows
from .parsing import RrdRow

TREND_DAYS = (1, 6)  # the RRD timeframe "week" is half an hour short of 7 days
FORECAST_HORIZON_DAYS = 365
STEADY_CHANGE_RATIO = 0.01  # of a storage's size, within a week
DISK_CHANGE_RATIO = 0.1  # of both the size and the usage, from one row to the next
SAME_FREE_SPACE_RATIO = 0.01  # of the smaller size; a node measures its storages in turn
MAX_ROW_AGE = 8 * HOUR  # on Proxmox VE 8, the last row with figures can be two steps of 3 h old
POOL_TYPES = ("zfspool", "zfs", "rbd", "cephfs")  # their size depends on what else fills the pool

Samples = list[tuple[float, float]]  # times and bytes used, oldest first


class Measurement(NamedTuple):
    """A storage's size and usage in bytes, at a time in seconds since 1970."""

    time: float
    total: float
    used: float


class DiskChange(NamedTuple):
    """A storage's move to another disk, as when its own disk was not mounted again.

    Attributes:
        time: The end of the last RRD row that shows the former disk.
        settled_time: The end of the next row, which may still be an average of both disks.
    """

    former_size: float
    time: float
    settled_time: float


class Surge(NamedTuple):
    """The bytes by which a storage grew on each of two days, and the bytes that are free now."""

    last_day: float
    day_before: float
    free: int


def build_history_endpoint(storage: Storage) -> Endpoint[list[RrdRow]]:
    return Endpoint(
        f"nodes/{storage.nodes[0]}/storage/{storage.storage}/rrddata?timeframe=week",
        "storage forecasts",
        timeout=DETAIL_TIMEOUT,
        cache_ttl=Ttl.STORAGE_GROWTH,
    )


def fetch_storage_history(reader: ClusterReader, storage: Storage) -> list[RrdRow]:
    """Return a storage's RRD rows since its last change of disk, or [] if the request fails.

    A directory or a share on ZFS seems to change its disk if its usage jumps at the same time as
    that of another dataset. Its forecast then starts again.
    """
    root_size = parse_number(reader.nodes.get(storage.nodes[0], {}).get("maxdisk")) or 0

    def is_change(before: Measurement, after: Measurement) -> bool:
        is_on_root_disk = math.isclose(after.total, root_size)
        return _have_both_jumped(before, after) or (is_on_root_disk and _has_shrunk(before, after))

    rows = _fetch_rows(reader, storage)
    change = _find_disk_change(_fetch_measurements(reader, storage), is_change)
    if not change or storage.type in POOL_TYPES:
        return rows
    return [row for row in rows if row["time"] > change.settled_time]


def fetch_move_to_root_disk(
    reader: ClusterReader, storage: Storage, local: Storage | None
) -> DiskChange | None:
    """Return when a storage that is on the root disk now left another disk, if it did in the week.

    The root disk's own figures jump too, if it is resized or its ZFS pool fills up. The storage
    then had the same free space as `local`, the node's default storage.
    """

    def is_move(before: Measurement, after: Measurement) -> bool:
        if not (_has_shrunk(before, after) or _have_both_jumped(before, after)):
            return False
        root_history = _fetch_measurements(reader, local) if local else []
        return not any(_share_free_space(before, root) for root in root_history)

    return _find_disk_change(_fetch_measurements(reader, storage), is_move)


def _fetch_rows(reader: ClusterReader, storage: Storage) -> list[RrdRow]:
    return parse_rows(reader.fetch(build_history_endpoint(storage)))


def _fetch_measurements(reader: ClusterReader, storage: Storage) -> list[Measurement]:
    """Return the rows that have figures, and then the current figures, which can be hours newer."""
    measurements = [
        Measurement(row["time"], total, parse_number(row.get("used")) or 0)
        for row in _fetch_rows(reader, storage)
        if (total := parse_number(row.get("total")))
    ]
    return [*measurements, Measurement(reader.now, storage.total or 0, storage.used or 0)]


def _find_disk_change(
    measurements: list[Measurement], is_change: Callable[[Measurement, Measurement], bool]
) -> DiskChange | None:
    """Find the last two consecutive measurements for which `is_change` is true."""
    for position in range(len(measurements) - 1, 0, -1):
        before, after = measurements[position - 1], measurements[position]
        if is_change(before, after):
            # The last row before the change may be an average of both disks too.
            sizes = [earlier.total for earlier in measurements[:position][-2:]]
            former_size = max(sizes) if before.total > after.total else min(sizes)
            return DiskChange(former_size, before.time, after.time)
    return None


def _share_free_space(first: Measurement, second: Measurement) -> bool:
    if first.time != second.time:
        return False
    difference = abs((first.total - first.used) - (second.total - second.used))
    return difference <= SAME_FREE_SPACE_RATIO * min(first.total, second.total)


def _has_shrunk(before: Measurement, after: Measurement) -> bool:
    """Whether the size fell by more than half. The usage of two disks can be similar."""
    return after.total < before.total / 2


def _have_both_jumped(before: Measurement, after: Measurement) -> bool:
    """The size alone also jumps if a disk is enlarged, or if a directory or a share is on ZFS."""
    return _is_jump(before.total, after.total) and _is_jump(before.used, after.used)


def _is_jump(before: float, after: float) -> bool:
    return abs(after - before) > DISK_CHANGE_RATIO * min(before, after)


def find_surge(history: list[RrdRow], storage: Storage, now: float) -> Surge | None:
    """Return a storage's growth if it exceeded the free space on each of the last two days.

    Nightly backups grow in steps, which `forecast_days_left` does not take for steady growth.
    """
    if storage.type == "lvm":  # thick LVM may be wholly allocated
        return None
    samples = _parse_usage_samples(history)
    usages = _find_past_usages(samples, (2, 1.5, 1, 0.5, 0))
    if not usages or samples[-1][0] < now - MAX_ROW_AGE:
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


def classify_usage_trend(history: list[RrdRow], total: int) -> str:
    """Classify a storage's usage history as "steady", "falling", "irregular" or "unknown"."""
    samples = _parse_usage_samples(history)
    if not samples or samples[-1][0] - samples[0][0] < DAY:
        return "unknown"
    change = samples[-1][1] - samples[0][1]
    if abs(change) <= STEADY_CHANGE_RATIO * total:
        return "steady"
    # Only a storage without a forecast is classified, so any growth counts as irregular.
    return "falling" if change < 0 else "irregular"


def _parse_usage_samples(history: list[RrdRow]) -> Samples:
    """Return (time, bytes used) for each RRD row, skipping rows that lack either value."""
    samples = []
    for row in history:
        time = parse_number(row.get("time"))
        used = parse_number(row.get("used"))
        if time and used is not None:
            samples.append((time, used))
    return samples


def forecast_days_left(history: list[RrdRow], free: float) -> int | None:
    """Estimate in how many days a storage will have used up its `free` bytes.

    The growth rate is measured over the last day and the last six days, and the higher rate is
    used. Returns None if the growth was not steady, or if the space will last for more than a year.
    """
    samples = _parse_usage_samples(history)
    rate = max(_calculate_steady_growth_rate(samples, days) for days in TREND_DAYS)
    return int(free / rate) if rate * FORECAST_HORIZON_DAYS > free else None


def _calculate_steady_growth_rate(samples: Samples, days: int) -> float:
    """Return a storage's growth in bytes per day over the last `days` days.

    Returns 0 if the growth was not steady.
    """
    if not (usages := _find_past_usages(samples, (days, days / 2, 0))):
        return 0
    first, midpoint, last = usages
    growth = last - first
    # Growth is steady if 20% to 80% of it happened in the first half of the period. This excludes
    # one-off jumps, such as the creation of a disk.
    return growth / days if growth / 5 < midpoint - first < growth * 4 / 5 else 0


def _find_past_usages(samples: Samples, days_ago: tuple[float, ...]) -> list[float]:
    """Return the usage at these days before the last sample, or [] if the samples begin later."""
    if not samples or samples[0][0] > samples[-1][0] - max(days_ago) * DAY:
        return []
    times = [samples[-1][0] - days * DAY for days in days_ago]
    return [next(used for time, used in reversed(samples) if time <= wanted) for wanted in times]
