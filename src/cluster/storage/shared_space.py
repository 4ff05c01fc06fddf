"""Which storages share their space: on a file system, a ZFS pool, Ceph's OSDs or a datastore.

Proxmox does not say which ZFS pool a directory is on. For space, these are tried in turn:

1. The pool whose name begins the path, such as `tank` for `/tank/backup`.
2. `rpool`, for the root disk and `/var/lib/vz`, if the free space is similar.
3. The pool of a ZFS storage that has the same free space. A full pool without a ZFS storage cannot
   be matched this way, so it "may concern" the directories whose path begins with no pool's name,
   unless they have more free space.
"""

from collections.abc import Callable, Iterable
from dataclasses import replace

from ...models import Storage
from ...text.formatting import group_by
from ...transport.endpoints import ResourceRow
from ...transport.reader import ClusterReader
from ...transport.storage_config import DEFAULT_STORAGE, STORAGE_CONFIGS, StorageConfig, parse_pool
from ...transport.values import parse_int
from ..ceph.ceph import CEPH_POOLS, fetch_ceph_host
from ..ceph.storages import CEPH_TYPES, fetch_ceph_pools_by_storage
from ..disks.zfs_pools import ZFS_POOLS, ZfsPoolUsage
from ..parsing import parse_node

# The types that can share a file system, and those that can be on a node's ZFS pool. "" stands for
# a node's root disk.
FILE_STORAGE_TYPES = {"", "dir", "btrfs", "nfs", "cifs", "cephfs", "pbs"}
ZFS_STORAGE_TYPES = {"", "dir", "zfspool"}
ROOT_DISK = "root disk"  # as a storage name; every start writes its task log there
# The installer puts the root disk and the storage "local" on this pool.
ROOT_POOL = "rpool"
DEFAULT_STORAGE_PATH = "/var/lib/vz"
BACKUP_SERVER_PORT = 8007
# A node measures its storages one after the other, so their free space can differ slightly.
MAX_FREE_SPACE_DIFFERENCE = 16 << 20  # bytes
MAX_FREE_SPACE_DRIFT = 1 << 30  # between a live figure and that of pvestatd, while a pool fills
# How far two measurements of a root disk can differ: in its steady figure, and in the other one.
MAX_STEADY_DIFFERENCE = 1 << 20  # bytes
MAX_DRIFT_RATIO = 0.01  # of its size


def group_by_file_system(storages: Iterable[Storage]) -> Iterable[list[Storage]]:
    """Group the storages that appear to share a file system: same nodes, size and usage."""
    return group_by(storages, _identify_file_system).values()


def is_same_file_system(first: Storage, second: Storage) -> bool:
    return _identify_file_system(first) == _identify_file_system(second)


def _identify_file_system(storage: Storage) -> object:
    own_space = "" if storage.type in FILE_STORAGE_TYPES else storage.storage
    return *storage.nodes, storage.total, round(storage.fullness, 3), own_space


def find_default_storage_on_root_disk(node: ResourceRow, storages: list[Storage]) -> Storage | None:
    """Return a node's storage "local" if it has the root disk's size.

    Its usage can be live, whereas the node's own figure is as old as pvestatd's last round.
    """
    for storage in storages:
        if storage.storage == DEFAULT_STORAGE and storage.nodes == [node["node"]]:
            return storage if storage.total == parse_int(node.get("maxdisk")) else None
    return None


def build_root_disk(row: ResourceRow, storages: list[Storage], are_fresh: bool = False) -> Storage:
    """Return a node's root file system as a Storage whose `type` is empty.

    If the storage "local" is on the root disk, the higher of their two usages counts, because
    either can be outdated. If the `storages` are fresh, that of "local" counts.
    """
    node = parse_node(row)
    local = find_default_storage_on_root_disk(row, storages)
    used = max(node.disk_used or 0, local.used or 0) if local else node.disk_used
    if local and local.active and are_fresh:
        used = local.used
    return Storage(storage=ROOT_DISK, type="", nodes=[node.node], used=used, total=node.disk_total)


def is_on_root_disk(storage: Storage, node: ResourceRow, storages: list[Storage]) -> bool:
    """Whether a directory storage has the size and usage of its node's root file system."""
    if storage.type != "dir":
        return False
    if _has_figures(storage, parse_int(node.get("disk")), parse_int(node.get("maxdisk"))):
        return True
    local = find_default_storage_on_root_disk(node, storages)
    return local is not None and _has_figures(storage, local.used, local.total)


def shares_root_disk(storage: Storage, node: ResourceRow, storages: list[Storage]) -> bool:
    """Whether a local directory is on the root file system, or on another dataset of its pool.

    The figures must be of one round of pvestatd, because a pool's free space keeps changing.
    """
    if storage.shared or storage.type != "dir":
        return False
    is_in_root_pool = _has_same_free_space(storage, build_root_disk(node, []))
    return is_in_root_pool or is_on_root_disk(storage, node, storages)


def probe_space_holds_root_disk(
    reader: ClusterReader, group: list[Storage], storages: list[Storage]
) -> bool:
    """Whether a group of storages that share a space is on the root file system or its ZFS pool."""
    node = reader.nodes[group[0].nodes[0]]
    if any(is_on_root_disk(storage, node, storages) for storage in group):
        return True
    root_disk = build_root_disk(node, storages, are_fresh=True)
    pools = {fetch_zfs_pool_name(reader, s, group) for s in group if s.type == "zfspool"}
    return bool(pools) and fetch_zfs_pool_name(reader, root_disk, group) in pools


def _has_figures(storage: Storage, used: int | None, total: int | None) -> bool:
    """Whether the figures can be those of the storage's file system at another moment.

    Writes to it change only its usage. On ZFS, writes elsewhere in the pool change only its size.
    """
    if not (storage.total and storage.used and total and used):
        return False
    smaller, larger = sorted([abs(storage.total - total), abs(storage.used - used)])
    return smaller <= MAX_STEADY_DIFFERENCE and larger <= MAX_DRIFT_RATIO * total


def is_shared_with_other_node(storage: Storage, storages: list[Storage]) -> bool:
    """Whether another node has the same figures for a storage that is marked as shared."""
    return storage.shared and any(
        abs(get_free_space(other) - get_free_space(storage)) <= MAX_FREE_SPACE_DIFFERENCE
        for other in storages
        if other.storage == storage.storage and other.nodes != storage.nodes
    )


def fetch_storages_with_shared_free_space(
    reader: ClusterReader, storages: list[Storage]
) -> list[Storage]:
    """Return the storages with the field `shares_free_space_with` filled in."""
    result = []
    for storage, neighbours in zip(storages, list_neighbours(storages, lambda s: s), strict=True):
        names = tuple(sharer.storage for sharer in fetch_sharers(reader, storage, neighbours))
        result.append(replace(storage, shares_free_space_with=names))
    return result


def list_neighbours[T](items: list[T], get_storage: Callable[[T], Storage]) -> list[list[T]]:
    """Return for each item those whose storages are in a place where they could share its space.

    Only Ceph and a Backup Server are shared between storages with different nodes. Comparing each
    other storage only within its nodes keeps the cost in proportion to the cluster.
    """
    by_nodes = group_by(items, lambda item: tuple(get_storage(item).nodes))
    return [
        items if storage.type in (*CEPH_TYPES, "pbs") else by_nodes[tuple(storage.nodes)]
        for storage in map(get_storage, items)
    ]


def list_possible_sharers(storage: Storage, storages: list[Storage]) -> list[Storage]:
    """Return the other `storages` whose type and figures allow that they share the free space.

    This needs no request. Directories on the same file system are not included.
    """
    others = (other for other in storages if other.storage != storage.storage)
    if storage.type in CEPH_TYPES:  # the free space of a pool depends on its number of copies
        return [other for other in others if other.type in CEPH_TYPES]
    if storage.type == "pbs":
        free = get_free_space(storage)
        servers = (other for other in others if other.type == "pbs")
        return [s for s in servers if abs(get_free_space(s) - free) <= MAX_FREE_SPACE_DRIFT]
    return [
        other
        for other in others
        if {storage.type, other.type} <= ZFS_STORAGE_TYPES and _has_same_free_space(storage, other)
        if not is_same_file_system(storage, other)
    ]


def fetch_sharers(
    reader: ClusterReader, storage: Storage, storages: list[Storage]
) -> list[Storage]:
    """Return the other `storages` on the same ZFS pool, Ceph OSDs or backup datastore."""
    if storage.type in ZFS_STORAGE_TYPES:
        return _fetch_zfs_sharers(reader, storage, storages)
    types = CEPH_TYPES if storage.type in CEPH_TYPES else ("pbs",)
    others = [s for s in storages if s.storage != storage.storage and s.type in types]
    if not (storage.type in types and storage.total and others):
        return []
    configs = _fetch_configs(reader)
    space = _fetch_space(reader, storage, configs)
    return [other for other in others if space and _fetch_space(reader, other, configs) == space]


def fetch_storages_in_same_space(
    reader: ClusterReader, storage: Storage, storages: list[Storage]
) -> list[Storage]:
    """Return the `storages` on a storage's file system, including itself, and its sharers."""
    if not storage.total:  # without figures, all storages look like one file system
        return [storage]
    sharers = set(map(id, fetch_sharers(reader, storage, storages)))
    return [s for s in storages if id(s) in sharers or is_same_file_system(s, storage)]


def _fetch_space(
    reader: ClusterReader, storage: Storage, configs: dict[str, StorageConfig]
) -> set[object]:
    """Identify a storage's datastore, or the CRUSH rules that choose the OSDs for its pools."""
    config = configs.get(storage.storage, {})
    if "datastore" in config:
        return {
            (config["server"], int(config.get("port", BACKUP_SERVER_PORT)), config["datastore"])
        }
    pools = fetch_ceph_pools_by_storage(reader).get(storage.storage)
    if not (pools and (host := fetch_ceph_host(reader))):
        return set()
    rows = reader.fetch_list(CEPH_POOLS, host)
    return {row["crush_rule"] for row in rows if row["pool_name"] in pools}


def _fetch_zfs_sharers(
    reader: ClusterReader, storage: Storage, storages: list[Storage]
) -> list[Storage]:
    """Return the other `storages` on the same pool, unless a quota gives them other free space."""
    others = [
        other
        for other in storages
        if other.type in ZFS_STORAGE_TYPES and other.storage != storage.storage
        if _has_same_free_space(storage, other)
    ]
    if not (others and (pool := fetch_zfs_pool_name(reader, storage, storages))):
        return []
    return _fetch_storages_on_pool(reader, pool, others, storages)


def fetch_pool_members(
    reader: ClusterReader, pool: ZfsPoolUsage, storages: list[Storage]
) -> list[Storage]:
    local = [storage for storage in storages if storage.nodes == [pool.node]]
    return _fetch_storages_on_pool(reader, pool.name, local, local)


def _fetch_storages_on_pool(
    reader: ClusterReader, pool: str, candidates: list[Storage], storages: list[Storage]
) -> list[Storage]:
    configs = _fetch_configs(reader) if any(map(_may_be_on_zfs, candidates)) else {}
    return [s for s in candidates if _fetch_pool_name(reader, s, storages, configs) == pool]


def _may_be_on_zfs(storage: Storage) -> bool:
    return not storage.shared and storage.type in ZFS_STORAGE_TYPES


def _fetch_configs(reader: ClusterReader) -> dict[str, StorageConfig]:
    return {row["storage"]: row for row in reader.fetch_list(STORAGE_CONFIGS)}


def fetch_zfs_pool_name(reader: ClusterReader, storage: Storage, storages: list[Storage]) -> str:
    """Return the ZFS pool that a storage is on, or "" if it cannot be traced to one.

    A directory is traced by its path, or to the pool where the installer puts it. Otherwise it is
    on the only pool whose `storages` have the same amount of free space.
    """
    configs = _fetch_configs(reader) if _may_be_on_zfs(storage) else {}
    return _fetch_pool_name(reader, storage, storages, configs)


def _fetch_pool_name(
    reader: ClusterReader,
    storage: Storage,
    storages: list[Storage],
    configs: dict[str, StorageConfig],
) -> str:
    if not _may_be_on_zfs(storage):
        return ""
    config = configs.get(storage.storage, {})
    name = parse_pool(config)
    if storage.type == "zfspool":
        return name or f"pool of {storage.storage}"
    if probe_fits_in_pool(reader, storage, name):
        return name
    datasets = [s for s in storages if s.type == "zfspool" and s.nodes == storage.nodes]
    is_from_installer = not storage.type or config.get("path") == DEFAULT_STORAGE_PATH
    if is_from_installer and _probe_on_root_pool(reader, storage, datasets):
        return ROOT_POOL
    pools = {
        _fetch_pool_name(reader, dataset, [], configs)
        for dataset in datasets
        if _has_same_free_space(storage, dataset)
    }
    return pools.pop() if len(pools) == 1 else ""


def _probe_on_root_pool(reader: ClusterReader, storage: Storage, datasets: list[Storage]) -> bool:
    """Whether a storage's free space fits ROOT_POOL, which may also be a mere data pool."""
    differences = [
        abs(get_free_space(storage) - get_free_space(dataset))
        for dataset in datasets
        if fetch_zfs_pool_name(reader, dataset, []) == ROOT_POOL
    ]
    is_similar = min(differences, default=0) <= MAX_FREE_SPACE_DRIFT
    return is_similar and probe_fits_in_pool(reader, storage, ROOT_POOL)


def probe_fits_in_pool(reader: ClusterReader, storage: Storage, name: str) -> bool:
    """Whether a storage's node has this pool, and the storage has no more free space than it."""
    for row in reader.fetch_list(ZFS_POOLS, storage.nodes[0]):
        if row.get("name") == name:
            raw_free = (parse_int(row.get("size")) or 0) - (parse_int(row.get("alloc")) or 0)
            return get_free_space(storage) <= raw_free
    return False


def _has_same_free_space(first: Storage, second: Storage) -> bool:
    if first.nodes != second.nodes or not (first.total and second.total):
        return False
    return abs(get_free_space(first) - get_free_space(second)) <= MAX_FREE_SPACE_DIFFERENCE


def get_free_space(storage: Storage) -> int:
    """Return the total minus the usage. On ZFS that is `available`, which not every source has."""
    return (storage.total or 0) - (storage.used or 0)
