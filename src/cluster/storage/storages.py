"""Storages: their state on each node, and the pools that they are in."""

import math
from collections.abc import Collection, Iterable
from dataclasses import replace

from ...models import Storage
from ...text.formatting import group_by
from ...transport.cache import Ttl
from ...transport.endpoint import Cost, Endpoint
from ...transport.endpoints import RESOURCES, ResourceRow
from ...transport.pvestatd import lacks_storage_report
from ...transport.reader import ClusterReader
from ...transport.storage_config import (
    CLUSTER_STORAGE,
    DIRECTORY_TYPES,
    GUEST_CONTENT_TYPES,
    STORAGE_CONFIGS,
    has_content,
    is_configured_for,
    parse_pool,
)
from ...transport.values import parse_bool
from ..disks.zfs_pools import ZFS_POOLS
from ..parsing import StorageRow, parse_storage, parse_storage_resource

type StorageEndpoint = Endpoint[list[StorageRow]]

# A node checks its storages one by one. It needs 4 to 6 s to find out that an NFS server is gone,
# and 7 s for each Backup Server that drops packets.
NODE_STORAGE: StorageEndpoint = Endpoint(
    "nodes/{node}/storage",
    "storage status",
    timeout=9.0,
    cache_ttl=Ttl.STORAGE_STATUS,
    cost=Cost.SLOW,
)
# With `content`, the node does not touch other storages. It also omits those that are disabled.
GUEST_DISK_STORAGE = replace(NODE_STORAGE, path="nodes/{node}/storage?content=images,rootdir")
# A file system refuses writes slightly before its usage reaches its size: ext4 keeps 16 MiB.
EXHAUSTED_RATIO = 0.99
EXHAUSTED_FREE_BYTES = 32 << 20
SAME_SIZE_RATIO = 0.01  # the size of a share on ZFS changes between the nodes' reports
SAME_USAGE_POINTS = 5
TYPES_WITHOUT_SIZE = ("iscsi", "iscsidirect", "nvmeof", "esxi")  # they only pass on LUNs or guests


def fetch_node_storages(
    reader: ClusterReader, nodes: Collection[str], endpoint: StorageEndpoint = NODE_STORAGE
) -> list[Storage]:
    """Return one Storage per node for each storage that is enabled on that node.

    The given `nodes` are queried directly. The data for other nodes, and for the storages that
    `endpoint` omits, comes from /cluster/resources.
    """
    live_rows = {
        (node, str(row["storage"])): row for node, row in reader.fetch_node_rows(endpoint, nodes)
    }
    storages = [
        parse_storage(node, row)
        for (node, _), row in live_rows.items()
        if parse_bool(row.get("enabled", 1))  # 0 if disabled or restricted to other nodes
    ]
    rows = [row for row in reader.fetch_list(CLUSTER_STORAGE) if row["type"] == "storage"]
    measured = _find_measured_nodes(reader, rows)
    for row in rows:
        if (row["node"], row["storage"]) not in live_rows:
            storage = parse_storage_resource(row)
            # /cluster/resources shows a lost storage as "available" for five more minutes, so that
            # status leaves `active` as None.
            if row.get("status") != "available" and row["node"] in measured:
                storage.active = False
            storages.append(storage)
    return storages


def _find_measured_nodes(reader: ClusterReader, storage_rows: list[ResourceRow]) -> set[str]:
    """Return the nodes for which /cluster/resources shows which storages were active."""
    if not reader.nodes:  # a power action does not request the list of nodes
        return {row["node"] for row in storage_rows if row.get("status") == "available"}
    by_node = group_by(storage_rows, lambda row: row["node"])
    return {node for node in reader.reporting if not lacks_storage_report(by_node.get(node, []))}


def choose_endpoint(storage: Storage) -> StorageEndpoint:
    """Return a list that has a storage, and that touches no Backup Server if it can avoid that."""
    if holds_guest_disks(storage):
        return GUEST_DISK_STORAGE
    if not storage.content:
        return NODE_STORAGE
    content = min(storage.content, key=lambda name: (name != "iso", name == "backup"))
    return replace(NODE_STORAGE, path=f"{NODE_STORAGE.path}?content={content}")


def fetch_live_storage(reader: ClusterReader, storage: Storage, node: str) -> Storage:
    """Return a storage from a node's own list, which alone has the available space.

    At most one list is requested, preferably from `node`. If it is late, `storage` is returned.
    """
    reported = list_node_storages(s for s in fetch_node_storages(reader, []) if s.total)
    node = node if (node, storage.storage) in reported else storage.nodes[0]
    if storage.active is not None or reader.has_requested(NODE_STORAGE, node):
        return storage
    rows = reader.peek(choose_endpoint(storage), node) or []
    live = (parse_storage(node, row) for row in rows if row["storage"] == storage.storage)
    return replace(next(live, storage), shared=storage.shared)


def list_node_storages(storages: Iterable[Storage]) -> list[tuple[str, str]]:
    return [(node, storage.storage) for storage in storages for node in storage.nodes]


def holds_guest_disks(storage: Storage) -> bool:
    return has_content(storage.content, GUEST_CONTENT_TYPES)


def has_run_out(storage: Storage) -> bool:
    """Whether a storage has no room left.

    `available` alone does not show that. On ext4 it is 0 while root, and so QEMU, can still write.
    """
    if not storage.is_full:
        return False
    if storage.type == "lvmthin":
        return storage.fullness >= 1
    if storage.type == "pbs" and storage.available is not None:  # it does not write as root
        return storage.available <= EXHAUSTED_FREE_BYTES
    free = (storage.total or 0) - (storage.used or 0)
    return storage.fullness >= EXHAUSTED_RATIO and free <= EXHAUSTED_FREE_BYTES


def fetch_disabled_storage_names(reader: ClusterReader) -> set[str]:
    rows = reader.fetch_list(STORAGE_CONFIGS)
    return {row["storage"] for row in rows if parse_bool(row.get("disable"))}


def fetch_shared_storage_names(reader: ClusterReader) -> set[str]:
    """Return the names of the shared storages."""
    return {row["storage"] for row in reader.fetch_list(RESOURCES) if parse_bool(row.get("shared"))}


def fetch_falsely_shared_names(reader: ClusterReader) -> set[str]:
    """Return the directories that are marked as shared, although their nodes' sizes differ."""
    names = set()
    for name, copies in _fetch_shared_directories(reader).items():
        sizes = [copy.total or 0 for copy in copies]
        if not math.isclose(min(sizes), max(sizes), rel_tol=SAME_SIZE_RATIO):
            names.add(name)
    return names


def fetch_unevenly_used_names(reader: ClusterReader) -> set[str]:
    """Return the directories that are marked as shared, but are much fuller on one node.

    They may be local disks, or a share that has changed between its nodes' reports.
    """
    names = set()
    for name, copies in _fetch_shared_directories(reader).items():
        percentages = [100 * copy.fullness for copy in copies]
        if max(percentages) - min(percentages) > SAME_USAGE_POINTS:
            names.add(name)
    return names


def _fetch_shared_directories(reader: ClusterReader) -> dict[str, list[Storage]]:
    """Return each node's report of the directories that are marked as shared, by their name."""
    directories = (
        storage
        for storage in fetch_node_storages(reader, [])
        if storage.shared and storage.total and storage.type in DIRECTORY_TYPES
    )
    return group_by(directories, lambda storage: storage.storage)


def fetch_storages_in_pool(reader: ClusterReader, node: str, name: str) -> list[tuple[str, str]]:
    """Return the node and the name of each storage in a node's ZFS pool or volume group."""
    return sorted(
        (node, str(row["storage"]))
        for row in reader.fetch_list(STORAGE_CONFIGS)
        if name == parse_pool(row) and is_configured_for(row, node)
    )


def fetch_untraced_storages(reader: ClusterReader, node: str) -> list[tuple[str, str]]:
    """Return the node and the name of each local storage that may be on any of the node's disks."""
    pools = {row.get("name") for row in reader.fetch_list(ZFS_POOLS, node)}
    traced = {
        row["storage"]
        for row in reader.fetch_list(STORAGE_CONFIGS)
        if "path" not in row or parse_pool(row) in pools
    }
    return [
        (node, storage.storage)
        for storage in fetch_node_storages(reader, [])
        if storage.nodes == [node] and not storage.shared and storage.storage not in traced
    ]


def fetch_zfs_node_names(reader: ClusterReader) -> set[str]:
    """Return the names of the nodes that have a ZFS storage."""
    return {
        row["node"] for row in reader.fetch_list(RESOURCES) if row.get("plugintype") == "zfspool"
    }


def fetch_merged_storages(
    reader: ClusterReader, nodes: Collection[str], endpoint: StorageEndpoint = NODE_STORAGE
) -> list[Storage]:
    """Return each shared storage once, and each local storage once per node.

    In a shared storage's `nodes` list, the nodes where the storage is active come first. The
    figures are those of the first node.
    """
    storages = fetch_node_storages(reader, nodes, endpoint)
    storages.sort(key=lambda storage: (storage.storage, storage.nodes))
    groups = group_by(storages, lambda s: (s.storage, s.shared or s.nodes[0]))
    merged = []
    for group in groups.values():
        group.sort(key=lambda storage: (storage.active is not True, not storage.total))
        _put_full_copy_first(group)
        inactive_on = [s.nodes[0] for s in group if s.active is False and group[0].active]
        all_nodes = [storage.nodes[0] for storage in group]
        merged.append(replace(group[0], nodes=all_nodes, inactive_on=inactive_on))
    return merged


def _put_full_copy_first(copies: list[Storage]) -> None:
    """A directory that is marked as shared can be each node's own, and be full on only one.

    It stays one storage, because the reports of a real share differ too. A figure from
    /cluster/resources can be minutes old, so it does not replace a live one.
    """
    comparable = (copy for copy in copies if copy.active == copies[0].active)
    fullest = max(comparable, key=lambda copy: copy.fullness)
    if fullest.is_full and fullest.type in DIRECTORY_TYPES:
        copies.sort(key=lambda copy: copy is not fullest)
