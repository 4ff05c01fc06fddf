"""Find the spaces that are nearly full or filling up, for the rule in `storages`.

A storage is judged once it is half full, or once its ZFS pool or Ceph's OSDs are. The storages that
share its space belong to the same shortage, however little they hold.

Known limits:

- On a ZFS root without a ZFS storage such as `local-zfs`, a shortage can omit the root disk until
  less than a day is left.
- A machine's details can lack the forecast for a storage that holds no guest disks, even if it is
  `local` on the root disk.
"""

from collections.abc import Iterator
from typing import NamedTuple

from ....cluster.ceph.ceph import fetch_ceph_status, parse_raw_fullness
from ....cluster.ceph.storages import CEPH_TYPES, fetch_own_ceph_storages
from ....cluster.disks.zfs_pools import fetch_zfs_pool_usages
from ....cluster.forecast.forecasts import (
    TREND_MIN_USAGE_RATIO,
    Forecast,
    fetch_forecasts,
    has_good_news,
    prefetch_histories,
    rank_by_date,
    withhold_good_news,
)
from ....cluster.forecast.growth import FORECAST_NOTICE_DAYS
from ....cluster.storage.shared_space import (
    ROOT_DISK,
    build_root_disk,
    fetch_pool_members,
    fetch_sharers,
    group_by_file_system,
    list_possible_sharers,
    probe_space_holds_root_disk,
    shares_root_disk,
)
from ....cluster.storage.storages import has_run_out, holds_guest_disks, list_node_storages
from ....models import ProxmoxError, Storage
from ....transport.reader import ClusterReader
from ..base import NodeStorages, Severity

CRITICAL_ROOT_DISK_RATIO = 0.995
FORECAST_WARNING_DAYS = 7
OBSERVATION_RATIO = 0.85


class Shortage(NamedTuple):
    """Storages that share a space which is nearly full or filling up. The first is the fullest."""

    severity: Severity
    storages: list[Storage]
    forecast: Forecast  # of the first storage, unless that is too full for a date

    @property
    def has_date_of_sharer(self) -> bool:
        return not _overlap([self.forecast.storage], self.storages[:1])

    def concerns(self, storages: list[Storage]) -> bool:
        return _overlap(storages, self.storages)

    def without_good_news(self, too_full: NodeStorages) -> Shortage:
        """Drop a distant date or a harmless trend if one of the storages is in `too_full`."""
        first, *others = self.storages
        if set(too_full).isdisjoint(list_node_storages(self.storages)):
            return self
        first = withhold_good_news(first)
        forecast = Forecast(first) if has_good_news(self.forecast.storage) else self.forecast
        return Shortage(self.severity, [first, *others], forecast)


def fetch_shortages(
    reader: ClusterReader, nodes: list[str], all_storages: list[Storage]
) -> Iterator[Shortage]:
    """Yield the shortages on these online nodes. One of Severity.INFO is no problem yet."""
    judged = _fetch_judged_storages(reader, nodes, all_storages)
    relevant = [s for s in all_storages if s in judged or list_possible_sharers(s, judged)]
    forecasts = fetch_forecasts(reader, relevant, shows_every_date=False)
    storages = [forecast.storage for forecast in forecasts if _overlap([forecast.storage], judged)]
    for group in _fetch_groups_sharing_space(reader, storages, all_storages):
        if (severity := _choose_severity(group)) is not None:
            forecast = _choose_forecast(group, forecasts)
            root_disk = _find_root_disk(reader, group, relevant, forecast)
            yield Shortage(severity, [*group, *root_disk], forecast)
        elif group[0].fullness >= OBSERVATION_RATIO and group[0].type != "lvm":
            yield Shortage(Severity.INFO, group, Forecast(group[0]))


def _fetch_judged_storages(
    reader: ClusterReader, nodes: list[str], storages: list[Storage]
) -> list[Storage]:
    on_nodes = [storage for storage in storages if not set(nodes).isdisjoint(storage.nodes)]
    judged = [storage for storage in on_nodes if storage.fullness >= TREND_MIN_USAGE_RATIO]
    prefetch_histories(reader, judged)  # the list of pools can take seconds
    for pool in fetch_zfs_pool_usages(reader, nodes):
        if pool.fullness >= TREND_MIN_USAGE_RATIO:
            judged += fetch_pool_members(reader, pool, storages)
    return judged + _fetch_on_half_full_ceph(reader, [s for s in on_nodes if s not in judged])


def _fetch_on_half_full_ceph(reader: ClusterReader, storages: list[Storage]) -> list[Storage]:
    """Return the `storages` on the cluster's own Ceph, if its raw usage is at least half."""
    on_ceph = [storage for storage in storages if storage.type in CEPH_TYPES and storage.total]
    status = fetch_ceph_status(reader) if on_ceph else None
    if not status or isinstance(status, ProxmoxError):  # `check_ceph` reports the error
        return []
    if parse_raw_fullness(status) < TREND_MIN_USAGE_RATIO:
        return []
    own = set(fetch_own_ceph_storages(reader, status).certain)
    return [storage for storage in on_ceph if own.intersection(list_node_storages([storage]))]


def _overlap(first: list[Storage], second: list[Storage]) -> bool:
    return not set(list_node_storages(first)).isdisjoint(list_node_storages(second))


def _choose_forecast(group: list[Storage], forecasts: list[Forecast]) -> Forecast:
    """Return the forecast of the fullest storage with a date within a week, or of the first."""
    members = [f for storage in group for f in forecasts if _overlap([f.storage], [storage])]
    urgent = (f for f in members if rank_by_date(f.storage) <= FORECAST_WARNING_DAYS)
    return next(urgent, members[0])


def _find_root_disk(
    reader: ClusterReader, group: list[Storage], storages: list[Storage], forecast: Forecast
) -> list[Storage]:
    """Return the root disk if it shares a group's space, and is not reported as full already."""
    node = reader.nodes[group[0].nodes[0]]
    root_disk = build_root_disk(node, storages, are_fresh=True)
    if _overlap([root_disk], storages):
        return []
    if probe_space_holds_root_disk(reader, group, storages):
        return [root_disk]
    # Equal free space is weaker evidence: any two full disks have it. Without a ZFS storage, the
    # next step also becomes du -x, which skips the other datasets of the root's pool.
    has_same_free_space = any(shares_root_disk(storage, node, storages) for storage in group)
    is_imminent = forecast.storage.full_in_days == 0
    return [root_disk] if has_same_free_space and is_imminent else []


def _fetch_groups_sharing_space(
    reader: ClusterReader, storages: list[Storage], all_storages: list[Storage]
) -> Iterator[list[Storage]]:
    """Group the storages so that each space is reported once, for its group's first storage.

    A node measures its storages in turn, so those that share their space may or may not look like
    one file system. Of several such groups, the fullest stands for the others.
    """
    reported: set[tuple[str, str]] = set()
    # A storage that is new, or has moved to this file system, lacks the history for a forecast.
    storages = sorted(storages, key=rank_by_date)
    for group in sorted(group_by_file_system(storages), key=lambda group: _rank_by_usage(group[0])):
        if reported.issuperset(list_node_storages(group)):
            continue
        first, *others = group
        sharers = _fetch_sharers_for_finding(reader, group, all_storages)
        reported.update(list_node_storages(sharers))
        yield [first, *sharers, *(other for other in others if not _overlap([other], sharers))]


def _fetch_sharers_for_finding(
    reader: ClusterReader, group: list[Storage], all_storages: list[Storage]
) -> list[Storage]:
    """Return the sharers of a file system, fullest first, if a finding would name them."""
    first = group[0]
    may_have_more = any(
        not _overlap([other], group) for other in list_possible_sharers(first, all_storages)
    )
    if first.is_full or (may_have_more and rank_by_date(first) <= FORECAST_NOTICE_DAYS):
        return sorted(fetch_sharers(reader, first, all_storages), key=_rank_by_usage)
    return []


def _choose_severity(group: list[Storage]) -> Severity | None:
    """Return how serious the usage of a shared space is, or None if it is no problem."""
    first = group[0]
    if any(s.storage == ROOT_DISK and s.fullness >= CRITICAL_ROOT_DISK_RATIO for s in group):
        return Severity.CRITICAL
    if any(s.storage == ROOT_DISK or holds_guest_disks(s) for s in filter(has_run_out, group)):
        return Severity.CRITICAL
    if first.is_full:
        return Severity.WARNING
    if first.full_in_days is None or first.full_in_days > FORECAST_NOTICE_DAYS:
        return None
    return Severity.WARNING if first.full_in_days <= FORECAST_WARNING_DAYS else Severity.NOTICE


def _rank_by_usage(storage: Storage) -> tuple[float, int, str]:
    return -round(storage.fullness, 2), -(storage.used or 0), storage.storage
