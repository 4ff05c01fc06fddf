"""Which ZFS pool or disk a node boots from. Only the installer's layouts are recognised.

A boot disk is in the pool ROOT_POOL, or has both a boot partition and ROOT_VOLUME_GROUP.
"""

from ...transport.reader import ClusterReader
from ..disks.disk_groups import ZFS_POOL, DiskGroup
from ..disks.disks import DiskRow
from ..disks.zfs_pools import ZFS_POOLS, fetch_zfs_pools
from .shared_space import (
    ROOT_POOL,
    build_root_disk,
    fetch_zfs_pool_name,
    get_free_space,
    probe_fits_in_pool,
)
from .storages import fetch_node_storages

ROOT_VOLUME_GROUP = "pve"
# A disk's `used` describes its first partition. A reused data disk can have one of these too.
BOOT_PARTITIONS = ("BIOS boot", "EFI")


def probe_boot_pool(reader: ClusterReader, node: str, pool: str) -> bool:
    """Whether a node's root file system is on this ZFS pool."""
    if pool != ROOT_POOL:
        return False
    storages = fetch_node_storages(reader, [])  # measured in the same round as the root disk
    root_disk = build_root_disk(reader.nodes[node], storages)
    if fetch_zfs_pool_name(reader, root_disk, storages) == pool:
        return True
    # A quota leaves the guests' datasets less free space than the root file system has.
    may_have_quotas = all(
        get_free_space(storage) < get_free_space(root_disk)
        for storage in storages
        if storage.type == "zfspool" and storage.nodes == [node]
        if fetch_zfs_pool_name(reader, storage, []) == pool
    )
    return may_have_quotas and probe_fits_in_pool(reader, root_disk, pool)


def probe_boots_from(reader: ClusterReader, node: str, disk: DiskRow, group: DiskGroup) -> bool:
    """Whether a node boots from a disk's part in a pool or volume group."""
    if group.kind == ZFS_POOL:
        return probe_boot_pool(reader, node, group.name)
    is_root_disk = group.name == ROOT_VOLUME_GROUP and disk.get("used") in BOOT_PARTITIONS
    return is_root_disk and not probe_boot_pool(reader, node, ROOT_POOL)


def probe_possible_boot_disk(reader: ClusterReader, node: str, disk: DiskRow) -> bool:
    """Whether a disk has a boot partition, and the disks of ROOT_POOL could not be read."""
    if disk.get("used") not in BOOT_PARTITIONS:
        return False
    if reader.fetch_error(ZFS_POOLS, node):
        return True
    pools = fetch_zfs_pools(reader, [node])
    return any(pool.name == ROOT_POOL and not pool.details for pool in pools)
