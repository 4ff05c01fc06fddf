"""The members of a ZFS pool, their places in the pool, and the physical disks that they may be."""

import re
from collections.abc import Iterator
from typing import NamedTuple

from ...transport.values import parse_bool, parse_rows
from .device_names import DeviceTree, find_named_disks, iter_leaf_devices
from .disks import DiskRow
from .zfs_pools import ZfsPool, iter_zfs_sections
from .zfs_redundancy import LOST_STATES

# Such a group holds a disk and its successor, so it is no mirror.
TEMPORARY_VDEV_PREFIXES = ("replacing-", "spare-")
STABLE_PATH_PREFIX = "/dev/disk/by-id/"
KERNEL_NAME = re.compile(r"/dev/(sd|vd|xvd|nvme)")


class ZfsMember(NamedTuple):
    """A disk or partition in a ZFS pool.

    Attributes:
        role: A role such as "log device", or "" for a data disk.
        vdev: The name of its mirror, RAIDZ or dRAID group, or "" if it has none.
    """

    pool: ZfsPool
    role: str
    vdev: str
    device: DeviceTree


def iter_zfs_members(pool: ZfsPool) -> Iterator[ZfsMember]:
    """Yield a pool's members. A spare that is in use comes twice: in its group, and as a spare."""
    for role, section in iter_zfs_sections(pool.details):
        for vdev in parse_rows(section.get("children")):
            name = str(vdev.get("name"))
            is_single = parse_bool(vdev.get("leaf")) or name.startswith(TEMPORARY_VDEV_PREFIXES)
            for device in iter_leaf_devices(vdev):
                yield ZfsMember(pool, role, "" if is_single else name, device)


def find_possible_disks(member: ZfsMember, disks: list[DiskRow]) -> set[str]:
    """Return the result of `identify_disk` for each of a node's disks that a member may be."""
    path = _get_path(member.device)
    if member.device.get("state") in LOST_STATES:
        if not path.startswith(STABLE_PATH_PREFIX):  # it may now be the name of another disk
            return set()
        # A USB enclosure can give all its disks one serial number. They have no `by_id_link`.
        disks = [disk for disk in disks if disk.get("by_id_link")]
    # ZFS appends this to the path of a member whose replacement has the same path.
    if path.endswith("/old"):
        return set()
    return find_named_disks(path, disks)


def has_reusable_name(device: DeviceTree) -> bool:
    """Whether a lost member has a name such as /dev/sdb1, which the kernel can give to any disk."""
    return device.get("state") in LOST_STATES and bool(KERNEL_NAME.match(_get_path(device)))


def _get_path(device: DeviceTree) -> str:
    """Return a member's path.

    A member that was missing at the import has a number as its name, and "was PATH" as its message.
    """
    message = str(device.get("msg"))
    return message.removeprefix("was ") if message.startswith("was ") else str(device.get("name"))
