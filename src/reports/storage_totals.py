"""The total size of the guests' disks on each storage, for a list with `details`.

Only a guest's configuration has the sizes of all its disks. A total therefore needs the
configuration of every guest on a local storage's node, or in a shared storage's cluster. Two
storages on one thin pool or ZFS pool each have their own total.
"""

from collections import defaultdict

from ..cluster.guests.config import Volume, fetch_configs
from ..cluster.guests.machines import CREATION_LOCKS, probe_sees_all_guests
from ..cluster.storage.storages import fetch_merged_storages, holds_guest_disks, list_node_storages
from ..models import Storage
from ..text.formatting import format_bytes, format_percent, group_by, join_truncated
from ..text.sanitize import quote
from ..transport.reader import ClusterReader
from ..transport.storage_config import CLUSTER_STORAGE
from .selection import Details, Selection

DisksByStorage = dict[tuple[str, str], list[Volume]]  # by the names of the node and the storage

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
    disks_by_storage, incomplete_nodes = _fetch_disks(selection)
    lines = []
    without_total = []
    for storage in _fetch_storages(reader, disks_by_storage):
        # HA can move a guest to a node that a shared storage excludes, and its disks stay there.
        nodes = shown_nodes | filtered_nodes if storage.shared else set(storage.nodes)
        disks = [disk for node in nodes for disk in disks_by_storage[node, storage.storage]]
        if nodes & filtered_nodes or not (disks or nodes & shown_nodes & incomplete_nodes):
            continue
        # The size 0 means that a container's volume has no limit.
        if storage.type and all(disk.size for disk in disks) and not nodes & incomplete_nodes:
            lines.append(_describe_total(storage, disks))
        elif disks or holds_guest_disks(storage):
            without_total.append(storage)
    if lines:
        lines.append(COVERAGE_NOTE)
    if without_total:
        lines.append(_describe_missing_totals(without_total))
    return Details(storage_totals=lines)


def _fetch_disks(selection: Selection) -> tuple[DisksByStorage, set[str]]:
    """Return the listed guests' disks, and the nodes on which some disks may be unknown."""
    reader = selection.reader
    configs = fetch_configs(reader, selection.live)
    disks_by_storage: DisksByStorage = defaultdict(list)
    incomplete_nodes = set() if probe_sees_all_guests(reader) else set(reader.nodes)
    for machine in selection.shown:
        config = configs.get(machine.vm_id)
        # A cached configuration can be older than the lock.
        if not (config and config.is_complete) or machine.lock in CREATION_LOCKS:
            incomplete_nodes.add(machine.node)
        for disk in config.disks if config else ():
            disks_by_storage[machine.node, disk.storage].append(disk)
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


def _describe_total(storage: Storage, disks: list[Volume]) -> str:
    copies_by_volume = group_by(disks, lambda disk: disk.name)  # two guests can share a volume
    size = sum(max(disk.size or 0 for disk in copies) for copies in copies_by_volume.values())
    where = f"{'shared by' if storage.shared else 'on'} {join_truncated(sorted(storage.nodes))}"
    text = (
        f"Storage {quote(storage.storage)} ({storage.type}) {where}: the disks of all its guests "
        f"are configured with {format_bytes(size)}"
    )
    if storage.total:
        percent = format_percent(size / storage.total)
        text += f", which is {percent} of its {format_bytes(storage.total)}"
    return f"{text}."


def _describe_missing_totals(storages: list[Storage]) -> str:
    names = []
    for name, copies in group_by(storages, lambda storage: storage.storage).items():
        nodes = join_truncated(storage.nodes[0] for storage in copies if not storage.shared)
        names.append(f"{quote(name)} on {nodes}" if nodes else quote(name))
    return (
        "These storages have no total, because some of their disks or sizes may be unknown: "
        f"{'; '.join(names)}."
    )
