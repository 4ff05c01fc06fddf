"""Report storages that are full or filling up, and nodes with a full root disk."""

from collections.abc import Iterator

from ...cluster.inventory.ceph_storages import CEPH_TYPES
from ...cluster.inventory.guest_config import VolumeKind, fetch_machines_with_configs
from ...cluster.inventory.parsing import parse_node
from ...cluster.inventory.storage_config import CLUSTER_STORAGE
from ...cluster.inventory.storages import (
    NODE_STORAGE,
    TREND_MIN_USAGE_RATIO,
    fetch_merged_storages,
    fetch_sharers,
    fetch_storages_with_forecasts,
    group_by_file_system,
    holds_guest_disks,
    list_node_storages,
)
from ...models import Machine, Storage
from ...text.formatting import (
    format_bytes,
    format_percent,
    join_truncated,
)
from ...text.sanitize import quote
from ...transport.reader import ClusterReader
from ..explanations.storages import format_days_left, format_usage_trend
from .base import ROOT_DISK, Finding, Rule, RuleContext, Severity, Topic

TYPES_WITHOUT_SIZE = ("iscsi", "iscsidirect", "esxi")  # they only pass on LUNs or guests
CRITICAL_ROOT_DISK_RATIO = 0.995
FORECAST_WARNING_DAYS = 7
FORECAST_NOTICE_DAYS = 30
MAX_DISKS_LISTED = 3


def check_storage_usage(context: RuleContext) -> Iterator[Finding]:
    """Report each file system that is nearly full, or that will be full within a month.

    The largest disks are named if it is nearly full, and by list_storage in both cases, because
    naming them takes a request for each machine.
    """
    reader = context.reader
    online = context.online
    all_storages = fetch_merged_storages(reader, online, context.storage_endpoint)
    if context.is_cluster_wide:
        _record_unknown_sizes(reader, all_storages)
    storages = [
        storage
        for storage in all_storages
        if storage.fullness >= TREND_MIN_USAGE_RATIO and not set(storage.nodes).isdisjoint(online)
    ]
    storages = [*fetch_storages_with_forecasts(reader, storages), *_find_full_root_disks(context)]
    for group in _fetch_groups_sharing_space(reader, storages, all_storages):
        severity = _choose_severity(group)
        if severity is None:
            continue
        text = _describe_usage(group)
        if group[0].is_full or context.is_storage_list:
            text = " ".join([text, *_explain_space_usage(context, group)])
        yield Finding(severity, text, storages=list_node_storages(group))


def _record_unknown_sizes(reader: ClusterReader, storages: list[Storage]) -> None:
    for storage in storages:
        if storage.active and not storage.total and storage.type not in TYPES_WITHOUT_SIZE:
            subject = f"whether storage {quote(storage.storage)} is full"
            reader.gaps.add(subject, "Proxmox does not report its size")


def _fetch_groups_sharing_space(
    reader: ClusterReader, storages: list[Storage], all_storages: list[Storage]
) -> Iterator[list[Storage]]:
    """Group the storages so that each full space is reported once, for its group's first storage.

    A node measures its storages in turn, so those that share a datastore or Ceph's OSDs may or may
    not look like one file system. Of several such groups, the one that has taken the most space
    stands for the others.
    """
    groups = list(group_by_file_system(storages))
    full = [group[0] for group in groups if group[0].is_full]
    for group in groups:
        first = group[0]
        sharers = fetch_sharers(reader, first, all_storages) if first.is_full else []
        sharer_names = {storage.storage for storage in sharers}
        rivals = [storage for storage in full if storage.storage in sharer_names]
        if min([first, *rivals], key=_rank_by_usage) is first:
            others = [storage for storage in group[1:] if storage.storage not in sharer_names]
            yield [first, *sorted(sharers, key=_rank_by_usage), *others]


def _choose_severity(group: list[Storage]) -> Severity | None:
    """Return how serious the usage of a file system is, or None if it is no problem."""
    first = group[0]
    has_root_disk = any(storage.storage == ROOT_DISK for storage in group)
    if has_root_disk and first.fullness >= CRITICAL_ROOT_DISK_RATIO:
        return Severity.CRITICAL  # the node cannot write its configuration or task logs
    if first.is_full:
        return Severity.WARNING
    if first.full_in_days is None or first.full_in_days > FORECAST_NOTICE_DAYS:
        return None
    return Severity.WARNING if first.full_in_days <= FORECAST_WARNING_DAYS else Severity.NOTICE


def _rank_by_usage(storage: Storage) -> tuple[float, int, str]:
    return -round(storage.fullness, 2), -(storage.used or 0), storage.storage


def _find_full_root_disks(context: RuleContext) -> Iterator[Storage]:
    """Yield a Storage for each node whose root file system is nearly full.

    The `type` of each such Storage is empty.
    """
    for name in context.online:
        node = parse_node(context.reader.nodes[name])
        root_disk = Storage(
            storage=ROOT_DISK, type="", nodes=[name], used=node.disk_used, total=node.disk_total
        )
        if root_disk.is_full:
            yield root_disk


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
    space = "free space" if first.type in CEPH_TYPES else "file system"
    return f"{text}. It shares its {space} with {other_names}." if others else f"{text}."


def _explain_space_usage(context: RuleContext, group: list[Storage]) -> list[str]:
    """Name the largest guest disks on a full file system, or say what else it holds."""
    names = {storage.storage for storage in group if holds_guest_disks(storage)}
    if not names:
        if "backup" in group[0].content:
            return ["Backups to it will fail when its space runs out."]
        return ["It holds no guest disks."]
    if group[0].shared and not context.is_cluster_wide:  # other nodes may have larger disks
        return ["Call list_storage to see its largest disks."]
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
    disks = []
    unused = []
    with_snapshots = []
    for machine, config in fetch_machines_with_configs(reader, machines):
        for volume in config.volumes:
            if volume.storage not in storages:
                continue
            if volume.kind is VolumeKind.UNUSED:
                unused.append(f"{volume.option} of {machine.short}")
            elif volume.kind is VolumeKind.DISK and volume.size:
                disks.append((volume.size, machine.short))
        if config.has_snapshots and storages.intersection(config.storages):
            with_snapshots.append(machine.short)
    disks.sort(key=lambda disk: -disk[0])
    sentences = []
    if unused:
        sentences.append(f"Unused disks of unknown size: {join_truncated(unused)}.")
    if disks:
        largest = (f"{name} {format_bytes(size)}" for size, name in disks[:MAX_DISKS_LISTED])
        sentences.append(f"Largest disks by configured size: {', '.join(largest)}.")
    if with_snapshots:
        sentences.append(f"Machines with snapshots: {join_truncated(with_snapshots)}.")
    return sentences


RULES = (
    Rule("storage usage", Topic.STORAGE, check_storage_usage, (CLUSTER_STORAGE, NODE_STORAGE)),
)
