"""Report storages that are full or filling up, and full ZFS pools and root disks.

- A storage gets a notice if it will be full within 30 days, and a warning within 7 days or at 90%
  (except thick LVM). It is critical if it can hold guest disks and has no room left.
- A storage that grew on each of the last two days by more than is free counts as full within a day.
- A root disk gets a warning at 90%. It is critical at 99.5%, or with no room left.
- A ZFS pool gets a notice at 85% allocated, and a warning at 90%. For a pool without a storage, the
  finding gives only the usage and the next step.

From 85%, a ZFS pool's finding includes the findings and forecasts of its storages, and takes the
highest severity. A storage can be fuller than its pool, because it also counts reservations and
quotas. A forecast for a pool's root dataset also appears for the containers that bind-mount the
pool.
"""

import math
from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from ...cluster.ceph.storages import CEPH_TYPES
from ...cluster.disks.disks import ZFS_POOLS, ZfsPoolUsage, fetch_nearly_full_zfs_pools
from ...cluster.guests.bind_mounts import fetch_mounted_storages
from ...cluster.guests.config import VolumeKind, fetch_configs, fetch_machines_with_configs
from ...cluster.storage.forecasts import TREND_MIN_USAGE_RATIO, fetch_forecasts
from ...cluster.storage.growth import FORECAST_NOTICE_DAYS, Surge
from ...cluster.storage.shared_space import (
    ROOT_DISK,
    ROOT_POOL,
    build_root_disk,
    fetch_sharers,
    fetch_zfs_pool_name,
    group_by_file_system,
    is_on_root_disk,
    probe_fits_in_pool,
)
from ...cluster.storage.storages import (
    NODE_STORAGE,
    fetch_merged_storages,
    fetch_untraced_storages,
    has_run_out,
    holds_guest_disks,
    list_node_storages,
)
from ...cluster.storage.thin_pools import (
    THIN_POOLS,
    fetch_storages_on_thin_pool,
    fetch_thin_pools,
)
from ...models import FULL, Machine, Storage
from ...text.formatting import (
    format_bytes,
    format_percent,
    join_truncated,
)
from ...text.names import format_storage_names
from ...text.sanitize import quote
from ...transport.endpoints import RESOURCES
from ...transport.reader import ClusterReader
from ...transport.storage_config import CLUSTER_STORAGE, DEFAULT_STORAGE, STORAGE_CONFIGS
from ..explanations.space import ZFS_ADVICE, advise_on_space, describe_effects
from ..explanations.storages import format_days_left, format_usage_trend
from .base import Finding, Rule, RuleContext, Severity, Topic, identify_pool

TYPES_WITHOUT_SIZE = ("iscsi", "iscsidirect", "nvmeof", "esxi")  # they only pass on LUNs or guests
CRITICAL_ROOT_DISK_RATIO = 0.995
FORECAST_WARNING_DAYS = 7
MAX_MACHINES_LISTED = 3
NO_GUEST_DISKS = "It holds no guest disks."


class Shortage(NamedTuple):
    """Storages that share a space which is nearly full or filling up. The first is the fullest."""

    severity: Severity
    storages: list[Storage]
    surge: Surge | None  # of the first storage

    def concerns(self, storages: list[Storage]) -> bool:
        return not set(list_node_storages(storages)).isdisjoint(list_node_storages(self.storages))


def check_storage_usage(context: RuleContext) -> Iterator[Finding]:
    """Report each space that is nearly full, or that will be full within a month.

    On ZFS, a storage's size is its own usage plus the pool's free space. Its percentage does not
    show what else fills the pool, so each pool is judged too.
    """
    reader = context.reader
    storages = fetch_merged_storages(reader, context.online, context.storage_endpoint)
    if context.is_cluster_wide:
        _record_unknown_sizes(reader, storages)
    storages += list(_find_full_root_disks(context, storages))
    shortages = list(_fetch_shortages(context, storages))
    for pool in fetch_nearly_full_zfs_pools(reader, context.online):
        members = _fetch_pool_members(reader, pool, storages)
        in_pool = [shortage for shortage in shortages if shortage.concerns(members)]
        shortages = [shortage for shortage in shortages if shortage not in in_pool]
        finding = _build_pool_finding(context, pool, members, in_pool)
        yield finding._replace(suspects=_fetch_possible_members(reader, pool, members, storages))
    for shortage in shortages:
        if not _probe_on_failed_thin_pool(reader, shortage.storages[0]):
            yield _build_storage_finding(context, shortage)


def _probe_on_failed_thin_pool(reader: ClusterReader, storage: Storage) -> bool:
    """Whether `check_thin_pools` reports the storage. Its pool needs a repair before more space."""
    return storage.type == "lvmthin" and any(
        (pool.node, storage.storage) in fetch_storages_on_thin_pool(reader, pool)
        for pool in fetch_thin_pools(reader, storage.nodes)
        if pool.has_failed
    )


def _record_unknown_sizes(reader: ClusterReader, storages: list[Storage]) -> None:
    for storage in storages:
        if storage.active and not storage.total and storage.type not in TYPES_WITHOUT_SIZE:
            subject = f"whether storage {quote(storage.storage)} is full"
            reader.gaps.add(subject, "Proxmox does not report its size")


def _fetch_shortages(context: RuleContext, all_storages: list[Storage]) -> Iterator[Shortage]:
    reader = context.reader
    online = set(context.online)
    storages = [
        storage
        for storage in all_storages
        if storage.fullness >= TREND_MIN_USAGE_RATIO and not online.isdisjoint(storage.nodes)
    ]
    forecasts = fetch_forecasts(reader, storages, shows_every_date=False)
    storages = [forecast.storage for forecast in forecasts]
    for group in _fetch_groups_sharing_space(reader, storages, all_storages):
        if (severity := _choose_severity(group)) is not None:
            surge = next(forecast.surge for forecast in forecasts if forecast.storage is group[0])
            root_disk = _find_endangered_root_disk(reader, group, storages)
            yield Shortage(severity, [*group, *root_disk], surge)


def _find_endangered_root_disk(
    reader: ClusterReader, group: list[Storage], storages: list[Storage]
) -> Iterator[Storage]:
    """Yield the root disk if a group will fill it within a day, and does not include it yet."""
    first = group[0]
    if first.full_in_days == 0 and not any(storage.storage == ROOT_DISK for storage in group):
        node = reader.nodes[first.nodes[0]]
        if is_on_root_disk(first, node, storages):
            yield build_root_disk(node, storages)


def _fetch_groups_sharing_space(
    reader: ClusterReader, storages: list[Storage], all_storages: list[Storage]
) -> Iterator[list[Storage]]:
    """Group the storages so that each full space is reported once, for its group's first storage.

    A node measures its storages in turn, so those that share their space may or may not look like
    one file system. Of several such groups, the fullest stands for the others.
    """
    reported: set[tuple[str, str]] = set()
    # A storage that is new, or has moved to this file system, lacks the history for a forecast.
    storages = sorted(storages, key=_rank_by_forecast)
    for group in sorted(group_by_file_system(storages), key=lambda group: _rank_by_usage(group[0])):
        first = group[0]
        if not first.is_full:
            yield group
        elif not reported.issuperset(list_node_storages(group)):
            sharers = sorted(fetch_sharers(reader, first, all_storages), key=_rank_by_usage)
            reported.update(list_node_storages(sharers))
            sharer_names = {storage.storage for storage in sharers}
            others = [storage for storage in group[1:] if storage.storage not in sharer_names]
            yield [first, *sharers, *others]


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


def _rank_by_forecast(storage: Storage) -> float:
    return math.inf if storage.full_in_days is None else storage.full_in_days


def _find_full_root_disks(context: RuleContext, storages: list[Storage]) -> Iterator[Storage]:
    for name in context.online:
        root_disk = build_root_disk(context.reader.nodes[name], storages, context.is_storage_list)
        if root_disk.is_full:
            yield root_disk


def _fetch_pool_members(
    reader: ClusterReader, pool: ZfsPoolUsage, storages: list[Storage]
) -> list[Storage]:
    local = [storage for storage in storages if storage.nodes == [pool.node]]
    return [s for s in local if fetch_zfs_pool_name(reader, s, local) == pool.name]


def _fetch_possible_members(
    reader: ClusterReader, pool: ZfsPoolUsage, members: list[Storage], storages: list[Storage]
) -> set[tuple[str, str]]:
    """Return the storages that cannot be traced, unless they have more room than the pool."""
    # Only a ZFS storage shows the free space by which other directories are traced to the pool.
    if _find_zfs_storage(members) and not reader.fetch_error(STORAGE_CONFIGS):
        return set()
    local = [storage for storage in storages if storage.nodes == [pool.node]]
    elsewhere = list_node_storages(s for s in local if not probe_fits_in_pool(reader, s, pool.name))
    return set(fetch_untraced_storages(reader, pool.node)).difference(elsewhere)


def _build_pool_finding(
    context: RuleContext, pool: ZfsPoolUsage, members: list[Storage], shortages: list[Shortage]
) -> Finding:
    """Report a nearly full pool, together with the shortages of the storages on it."""
    percent = format_percent(pool.fullness)
    sentences = [f"ZFS pool {quote(pool.name)} on {pool.node} is {percent} full."]
    if names := format_storage_names(storage.storage for storage in members if storage.type):
        sentences.append(f"It holds {names}.")
    sentences.append("ZFS refuses writes before a pool reaches 100%.")  # it keeps a reserve
    exhausted = {storage.storage for storage in members if has_run_out(storage)}
    if with_room := [s for s in _add_root_disk(pool, members) if s.storage not in exhausted]:
        sentences.append(describe_effects(with_room))
    for shortage in shortages:
        group = _omit_mere_sharers(shortage.storages)
        sentences += [_describe_usage(group), *_describe_surge(shortage.surge)]
        if any(map(has_run_out, group)):
            sentences.append(describe_effects(group, group[0].storage))
        sentences += _explain_contents(context, group)
    sentences.append(ZFS_ADVICE.format(node=pool.node))
    severity = Severity.WARNING if pool.fullness >= FULL else Severity.NOTICE
    storages = [*members, *(storage for shortage in shortages for storage in shortage.storages)]
    return Finding(
        min([severity, *(shortage.severity for shortage in shortages)]),
        " ".join(sentences),
        storages=[*list_node_storages(storages), identify_pool(pool.node, pool.name)],
    )


def _add_root_disk(pool: ZfsPoolUsage, members: list[Storage]) -> list[Storage]:
    """Add the root disk to the members of the installer's pool, however little it uses itself."""
    if pool.name == ROOT_POOL and any(storage.storage == DEFAULT_STORAGE for storage in members):
        return [*members, Storage(storage=ROOT_DISK, type="", nodes=[pool.node])]
    return members


def _build_storage_finding(context: RuleContext, shortage: Shortage) -> Finding:
    severity, group, surge = shortage
    storages = [*list_node_storages(group), *_fetch_reserved_pools(context.reader, group)]
    is_unused = _probe_unused_by_guests(context, group)
    sentences = [
        _describe_usage(group),
        *_describe_surge(surge),
        describe_effects(group, group[0].storage, has_guest_disks=not is_unused),
        *([NO_GUEST_DISKS] if is_unused else _explain_contents(context, group)),
        _explain_next_step(context, group),
    ]
    return Finding(severity, " ".join(sentences), storages=storages)


def _explain_next_step(context: RuleContext, group: list[Storage]) -> str:
    """Do not advise du in a directory that may be on a dead mount."""
    mounts = [s for status in context.fetch_storage_statuses() for s in status.mounts]
    if set(list_node_storages(mounts)).isdisjoint(list_node_storages(group[:1])):
        return advise_on_space(group, _probe_can_be_trimmed(context, group))
    return "Its status could not be read, so check that its server or disk works before using it."


def _probe_can_be_trimmed(context: RuleContext, group: list[Storage]) -> bool:
    """Whether a thin pool is known to hold containers.

    A VM's trim needs the option discard. Once the space has run out, containers can be read-only.
    """
    names = {s.storage for s in group if s.type == "lvmthin" and not has_run_out(s)}
    if not names:
        return False
    # The finding about a nearly full pool reads all configurations anyway, for the largest disks.
    machines = context.fetch_all_machines() if group[0].is_full else context.fetch_machines()
    containers = [
        machine
        for machine in machines
        if machine.type == "lxc" and machine.node in group[0].nodes and machine.status != "unknown"
    ]
    configs = fetch_configs(context.reader, containers).values()
    return any(names.intersection(config.storages) for config in configs)


def _probe_unused_by_guests(context: RuleContext, group: list[Storage]) -> bool:
    """Whether a full space allows guest disks, but all configurations show that it has none.

    Disks > Directory allows every content type, even on a disk for backups. The free space of ZFS
    and Ceph also serves other datasets and pools.
    """
    reader = context.reader
    first = group[0]
    if not (first.is_full and any(map(holds_guest_disks, group))):
        return False
    if first.type in CEPH_TYPES or _find_zfs_storage(group):
        return False
    machines = [machine for machine in context.fetch_all_machines() if machine.node in first.nodes]
    may_be_hidden = reader.fetch_error(RESOURCES) or reader.probe_lacks_privilege(
        "/vms", "VM.Audit"
    )
    if may_be_hidden or (first.shared and not context.is_cluster_wide):
        return False
    configs = fetch_configs(reader, (m for m in machines if m.status != "unknown")).values()
    used = {v.storage for config in configs for v in config.volumes if v.kind is not VolumeKind.ISO}
    for config in configs:
        used |= fetch_mounted_storages(reader, first.nodes[0], config)
    return len(configs) == len(machines) and used.isdisjoint(s.storage for s in group)


def _fetch_reserved_pools(reader: ClusterReader, group: list[Storage]) -> Iterator[tuple[str, str]]:
    """Yield the ZFS pool that is as short of space as a group, as when thick disks reserve it.

    A single storage below the pool's root dataset may only have reached its own quota.
    """
    if storage := _find_zfs_storage(group):
        pool = fetch_zfs_pool_name(reader, storage, group)
        datasets = {row["storage"]: row.get("pool") for row in reader.fetch_list(STORAGE_CONFIGS)}
        if len(group) > 1 or datasets.get(storage.storage) == pool:
            yield identify_pool(storage.nodes[0], pool)


def _find_zfs_storage(group: list[Storage]) -> Storage | None:
    return next((storage for storage in group if storage.type == "zfspool"), None)


def _omit_mere_sharers(group: list[Storage]) -> list[Storage]:
    """Keep the first storage and the full ones. On ZFS, the others hold little of the data."""
    first, *others = group
    return [first, *(storage for storage in others if storage.is_full)]


def _explain_contents(context: RuleContext, group: list[Storage]) -> list[str]:
    """Say what a space holds.

    The largest disks are named if it is nearly full, and by list_storage also if it is filling up,
    because naming them takes a request for each machine.
    """
    if not (group[0].is_full or context.is_storage_list):
        return []
    holders = _omit_mere_sharers(group) if _find_zfs_storage(group) else group
    return _explain_space_usage(context, holders)


def _describe_usage(group: list[Storage]) -> str:
    """Describe how full a file system is and when it will run out of space.

    `group` holds the storages that share the file system.
    """
    first, *others = group
    name = f"Storage {quote(first.storage)}" if first.type else "The root disk"
    location = "" if first.shared else f" on {first.nodes[0]}"
    text = f"{name}{location} is {format_percent(first.fullness)} full"
    if first.full_in_days is not None:
        text += f" and will be {format_days_left(first.full_in_days)}"
    elif trend := format_usage_trend(first):
        text += f", and its {trend}"
    other_names = ", ".join(
        f"storage {quote(storage.storage)}" if storage.type else "the root disk"
        for storage in others
    )
    space = "free space" if first.type in CEPH_TYPES or _find_zfs_storage(group) else "file system"
    return f"{text}. It shares its {space} with {other_names}." if others else f"{text}."


def _describe_surge(surge: Surge | None) -> Iterator[str]:
    """Give the figures of a space that will not last another day like the last two."""
    if surge:
        yield (
            f"It grew by {format_bytes(surge.last_day)} in the last 24 hours and by "
            f"{format_bytes(surge.day_before)} in the 24 hours before, and has only "
            f"{format_bytes(surge.free)} free."
        )


def _explain_space_usage(context: RuleContext, group: list[Storage]) -> list[str]:
    """Name the largest guest disks on a full file system."""
    names = {storage.storage for storage in group if holds_guest_disks(storage)}
    if not names:
        return [] if "backup" in group[0].content else [NO_GUEST_DISKS]
    if group[0].shared and not context.is_cluster_wide:  # other nodes may have larger disks
        return ["list_storage names its largest disks."]
    machines = [
        machine
        for machine in context.fetch_all_machines()
        if machine.node in group[0].nodes and machine.status != "unknown"
    ]
    return _explain_largest_disks(context.reader, machines, names)


def _explain_largest_disks(
    reader: ClusterReader, machines: list[Machine], storages: set[str]
) -> list[str]:
    """Name the largest guest disks and the unused guest disks on the given storages."""
    # The sizes come from the configurations. To see actual disk usage and backup files, a token
    # needs write access to the storage content.
    sizes_by_machine: dict[str, list[int]] = defaultdict(list)
    unused = []
    with_snapshots = []
    for machine, config in fetch_machines_with_configs(reader, machines):
        for volume in config.volumes:
            if volume.storage not in storages:
                continue
            if volume.kind is VolumeKind.UNUSED:
                unused.append(f"{volume.option} of {machine.short}")
            elif volume.kind is VolumeKind.DISK and volume.size:
                sizes_by_machine[machine.short].append(volume.size)
        if config.has_snapshots and storages.intersection(config.storages):
            with_snapshots.append(machine.short)
    ranking = sorted(sizes_by_machine.items(), key=lambda item: -sum(item[1]))
    sentences = []
    if unused:
        sentences.append(f"Unused disks of unknown size: {join_truncated(unused)}.")
    if ranking:
        largest = (_format_disks(name, sizes) for name, sizes in ranking[:MAX_MACHINES_LISTED])
        sentences.append(f"Largest disks by configured size: {', '.join(largest)}.")
    if with_snapshots:
        sentences.append(f"Machines with snapshots: {join_truncated(with_snapshots)}.")
    return sentences


def _format_disks(machine: str, sizes: list[int]) -> str:
    text = f"{machine} {format_bytes(sum(sizes))}"
    return f"{text} in {len(sizes)} disks" if len(sizes) > 1 else text


RULES = (
    Rule(
        "storage usage",
        Topic.STORAGE,
        check_storage_usage,
        (CLUSTER_STORAGE, NODE_STORAGE, ZFS_POOLS, THIN_POOLS),
    ),
)
