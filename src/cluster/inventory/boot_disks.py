"""Which ZFS pool or disk a node boots from. Only the installer's layouts are recognised."""

from ...transport.reader import ClusterReader
from .disks import VOLUME_GROUP, DiskGroup, DiskRow
from .shared_space import ROOT_POOL, build_root_disk, fetch_zfs_pool_name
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
    return fetch_zfs_pool_name(reader, root_disk, storages) == pool


def probe_lvm_boot_disk(reader: ClusterReader, node: str, disk: DiskRow, group: DiskGroup) -> bool:
    is_from_installer = (group.kind, group.name) == (VOLUME_GROUP, ROOT_VOLUME_GROUP) and disk.get(
        "used"
    ) in BOOT_PARTITIONS
    return is_from_installer and not probe_boot_pool(reader, node, ROOT_POOL)
