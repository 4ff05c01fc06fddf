"""The total size of the guests' disks on each storage, for a list with `details`.

Only a guest's configuration has the sizes of all its disks. A total therefore needs the
configuration of every guest on a local storage's node, or in a shared storage's cluster. Two
storages on one thin pool or ZFS pool each have their own total, which names the other. A volume
of two guests counts once. For hidden guests, see `can_audit_all_guests`.

Known limit: a stopped container's configuration shows a pending mount point in place of the current
one, and so can lack its size. Proxmox applies such a change at each stop, unless the node crashes.
"""

from collections import defaultdict
from typing import NamedTuple

from ....cluster.guests.config import fetch_configs
from ....cluster.guests.machines import CREATION_LOCKS, probe_sees_all_guests
from ....cluster.guests.pending_changes import (
    EXISTING_VOLUME,
    build_pending_changes_endpoint,
    list_pending_disks,
)
from ....cluster.guests.volumes import Volume
from ....cluster.storage.shared_space import (
    fetch_storages_in_same_space,
    fetch_zfs_pool_name,
    is_same_file_system,
    list_possible_sharers,
)
from ....cluster.storage.storages import (
    fetch_falsely_shared_names,
    fetch_merged_storages,
    holds_guest_disks,
    list_node_storages,
)
from ....cluster.storage.thin_pools import fetch_storages_on_same_thin_pool
from ....models import Machine, Storage
from ....text.formatting import (
    format_bytes,
    format_percent,
    group_by,
    inflect,
    join_present,
    join_truncated,
)
from ....text.names import format_storage_names, join_machine_names
from ....text.sanitize import quote
from ....transport.reader import ClusterReader
from ....transport.storage_config import CLUSTER_STORAGE
from ....transport.values import parse_rows
from ..selection import Details, Selection


class GuestDisk(NamedTuple):
    machine: Machine
    volume: Volume


class StorageDisks(NamedTuple):
    """The known disks on a storage. With `is_complete`, no guest on its nodes is unread."""

    storage: Storage
    disks: list[GuestDisk]
    is_complete: bool

    @property
    def sizeless(self) -> list[GuestDisk]:
        """The size 0 means that a container's volume has no limit.

        A pending change to a mount point can lack the size that its current value has.
        """
        with_size = {disk.volume.name for disk in self.disks if disk.volume.size}
        return [disk for disk in self.disks if disk.volume.name not in with_size]

    @property
    def has_total(self) -> bool:
        return bool(self.storage.type) and self.is_complete and not self.sizeless


type DisksByStorage = dict[tuple[str, str], list[GuestDisk]]  # by the names of node and storage

COVERAGE_NOTE = (
    "These are sizes, and list_storage has the usage. Stopped guests and templates are counted, "
    "but not snapshots, unused disks or replicas."
)


def fetch_storage_totals(selection: Selection) -> Details:
    """Add up the disks on each storage, and name the storages whose total would be incomplete."""
    reader = selection.reader
    shown_nodes = {machine.node for machine in selection.shown}
    filtered_nodes = {m.node for m in selection.all_machines if m.vm_id not in selection.shown_ids}
    if shown_nodes <= filtered_nodes:
        return Details()
    if reader.fetch_error(CLUSTER_STORAGE):
        return Details(storage_totals=["No storage has a total: their list could not be read."])
    entries = _fetch_storage_disks(selection, shown_nodes, filtered_nodes)
    return Details(storage_totals=_explain_totals(reader, entries))


def _fetch_storage_disks(
    selection: Selection, shown_nodes: set[str], filtered_nodes: set[str]
) -> list[StorageDisks]:
    """Return the storages that may have disks, unless the filter hides a guest of their nodes."""
    disks_by_storage, incomplete_nodes = _fetch_disks(selection)
    entries = []
    for storage in _fetch_storages(selection.reader, disks_by_storage):
        # HA can move a guest to a node that a shared storage excludes, and its disks stay there.
        nodes = shown_nodes | filtered_nodes if storage.shared else set(storage.nodes)
        disks = [*disks_by_storage[node, storage.storage] for node in nodes]
        may_have_disks = disks or nodes & shown_nodes & incomplete_nodes
        if may_have_disks and nodes.isdisjoint(filtered_nodes):
            entries.append(StorageDisks(storage, disks, nodes.isdisjoint(incomplete_nodes)))
    return entries


def _explain_totals(reader: ClusterReader, entries: list[StorageDisks]) -> list[str]:
    falsely_shared = fetch_falsely_shared_names(reader)
    with_disks = [entry.storage for entry in entries if entry.disks]
    lines = []
    without_total = []
    for entry in entries:
        storage = entry.storage
        if storage.storage in falsely_shared:
            lines.append(_describe_falsely_shared(storage))
        elif entry.has_total:
            sharing = _explain_sharing(reader, storage, with_disks)
            lines.append(join_present(_describe_total(entry), sharing, separator=" "))
        elif entry.disks or holds_guest_disks(storage):
            without_total.append(storage)
    if lines:
        lines.append(COVERAGE_NOTE)
    if without_total:
        sizeless = [*entry.sizeless for entry in entries]
        lines.append(_describe_missing_totals(without_total, sizeless))
    return lines


def _fetch_disks(selection: Selection) -> tuple[DisksByStorage, set[str]]:
    """Return the listed guests' disks, and the nodes on which some disks may be unknown."""
    reader = selection.reader
    configs = fetch_configs(reader, selection.live)
    disks_by_storage: DisksByStorage = defaultdict(list)
    incomplete_nodes = set() if probe_sees_all_guests(reader) else set(reader.nodes)
    for machine in selection.shown:
        config = configs.get(machine.vm_id)
        has_pending = machine.live and machine.runs  # a stopped guest's configuration includes them
        pending = reader.fetch(build_pending_changes_endpoint(machine)) if has_pending else []
        is_known = config and config.is_complete and isinstance(pending, list)
        # A cached configuration can be older than the lock.
        if not is_known or machine.lock in CREATION_LOCKS:
            incomplete_nodes.add(machine.node)
        for volume in [*(config.disks if config else ()), *list_pending_disks(parse_rows(pending))]:
            if EXISTING_VOLUME.fullmatch(volume.name):
                disks_by_storage[machine.node, volume.storage].append(GuestDisk(machine, volume))
    return disks_by_storage, incomplete_nodes


def _fetch_storages(reader: ClusterReader, disks_by_storage: DisksByStorage) -> list[Storage]:
    """Return all storages except thick LVM. One that is disabled, removed or hidden has no type."""
    listed = fetch_merged_storages(reader, [])
    shared_names = {storage.storage for storage in listed if storage.shared}
    unlisted = [
        Storage(storage=name, type="", nodes=[node])
        for node, name in sorted(disks_by_storage.keys() - list_node_storages(listed))
        if name not in shared_names
    ]
    return [storage for storage in listed if storage.type != "lvm"] + unlisted


def _explain_sharing(reader: ClusterReader, storage: Storage, storages: list[Storage]) -> str:
    """Name the other `storages` whose disks fill the same pool or file system."""
    if storage.shared:
        return ""
    others = [other for other in storages if other.nodes == storage.nodes and other is not storage]
    if storage.type == "lvmthin":
        sharers = fetch_storages_on_same_thin_pool(reader, storage, others)
    else:
        candidates = list_possible_sharers(storage, others)
        candidates += (other for other in others if is_same_file_system(storage, other))
        sharers = fetch_storages_in_same_space(reader, storage, candidates) if candidates else []
        sharers += _fetch_datasets_on_same_pool(reader, storage, others)
    names = format_storage_names(other.storage for other in sharers if other is not storage)
    return names and f"The disks on {names} appear to use the same space, and are not included."


def _fetch_datasets_on_same_pool(
    reader: ClusterReader, storage: Storage, others: list[Storage]
) -> list[Storage]:
    """A quota gives a ZFS storage other figures, but does not reserve its space."""
    datasets = [other for other in others if other.type == storage.type == "zfspool"]
    return [
        other
        for other in datasets
        if fetch_zfs_pool_name(reader, other, []) == fetch_zfs_pool_name(reader, storage, [])
    ]


def _describe_falsely_shared(storage: Storage) -> str:
    return (
        f"Storage {quote(storage.storage)} ({storage.type}) has no total: it is marked as shared, "
        "but its nodes report different sizes."
    )


def _describe_total(entry: StorageDisks) -> str:
    storage = entry.storage
    volumes = (disk.volume for disk in entry.disks)
    copies_by_volume = group_by(volumes, lambda volume: volume.name)  # two guests can share one
    size = sum(max(copy.size or 0 for copy in copies) for copies in copies_by_volume.values())
    where = f"{'shared by' if storage.shared else 'on'} {join_truncated(sorted(storage.nodes))}"
    text = (
        f"Storage {quote(storage.storage)} ({storage.type}) {where}: the disks of all its guests "
        f"are configured with {format_bytes(size)}"
    )
    if storage.total:
        percent = format_percent(size / storage.total)
        text += f", which is {percent} of its {format_bytes(storage.total)}"
    return f"{text}."


def _describe_missing_totals(storages: list[Storage], sizeless: list[GuestDisk]) -> str:
    names = []
    for name, copies in group_by(storages, lambda storage: storage.storage).items():
        nodes = join_truncated(storage.nodes[0] for storage in copies if not storage.shared)
        names.append(f"{quote(name)} on {nodes}" if nodes else quote(name))
    text = (
        "These storages have no total, because some of their disks or sizes may be unknown: "
        f"{'; '.join(names)}."
    )
    guests = sorted({disk.machine.vm_id: disk.machine for disk in sizeless}.items())
    if owners := join_machine_names(machine for _, machine in guests):
        text += f" {owners} {inflect(guests, 'has', 'have')} a disk without a configured size."
    return text
