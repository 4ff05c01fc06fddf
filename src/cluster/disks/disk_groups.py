"""The ZFS pools and LVM volume groups that a disk belongs to."""

from typing import NamedTuple

from ...text.sanitize import sanitize
from ...transport.endpoint import Endpoint
from ...transport.reader import ClusterReader
from ...transport.values import parse_rows
from .device_names import DEVICE_ALIAS, DeviceTree, has_disk, iter_leaf_devices
from .disks import DiskRow
from .zfs_pools import fetch_zfs_pools

# The kinds of group that a disk can be in
ZFS_POOL = "ZFS pool"
VOLUME_GROUP = "volume group"
VOLUME_GROUPS: Endpoint[DeviceTree] = Endpoint(
    "nodes/{node}/disks/lvm", "volume groups", timeout=5.0
)


class DiskGroup(NamedTuple):
    """A ZFS pool or an LVM volume group."""

    kind: str
    name: str
    tree: DeviceTree

    @property
    def is_for_ceph(self) -> bool:
        return self.name.startswith("ceph-")


def fetch_disk_groups(reader: ClusterReader, node: str, disk: DiskRow) -> list[DiskGroup]:
    """Return the ZFS pools and LVM volume groups that have a disk or a partition of it."""
    reader.prefetch(VOLUME_GROUPS, nodes=[node])
    groups = [DiskGroup(ZFS_POOL, p.name, p.details) for p in fetch_zfs_pools(reader, [node])]
    for row in parse_rows(reader.fetch_dict(VOLUME_GROUPS, node).get("children")):
        groups.append(DiskGroup(VOLUME_GROUP, sanitize(row.get("name")), row))
    groups.sort(key=lambda group: group.is_for_ceph)  # an OSD can share the disk
    return [group for group in groups if has_disk(group.tree, disk)]


def probe_all_pool_disks_known(reader: ClusterReader, node: str, disks: list[DiskRow]) -> bool:
    """Whether a node has ZFS pools, and `has_disk` can tell which of its `disks` they use."""
    trees = [pool.details for pool in fetch_zfs_pools(reader, [node])]
    if not (trees and all(trees)):
        return False
    return all(
        any(has_disk(device, disk) for disk in disks)
        for tree in trees
        for device in iter_leaf_devices(tree)
        if DEVICE_ALIAS.match(str(device.get("name")))
    )
