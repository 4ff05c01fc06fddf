"""Match the device names in a ZFS pool or a volume group with a node's disks."""

import re
from collections.abc import Iterator
from typing import TypedDict

from ...transport.values import Flag, Number, parse_bool, parse_rows
from .disks import DiskRow, parse_disk_attribute


class DeviceTree(TypedDict, total=False):
    """An entry in the device tree of a ZFS pool or an LVM volume group, such as a disk."""

    name: str
    leaf: Flag
    children: list[DeviceTree]
    # ZFS only
    state: str
    status: str
    action: str
    errors: str
    scan: str  # the last scrub or resilver
    msg: str
    read: Number
    write: Number
    cksum: Number


# Such a name may lack a disk's device path and its serial number. Example: /dev/disk/by-path/...
DEVICE_ALIAS = re.compile(r"/dev/(mapper/|dm-|md|disk/(?!by-id/(ata|scsi|nvme|wwn)-))")


def iter_leaf_devices(group: DeviceTree) -> Iterator[DeviceTree]:
    """Yield the disks in the nested device tree of a ZFS pool or a volume group."""
    if parse_bool(group.get("leaf")):
        yield group
    for child in parse_rows(group.get("children")):
        yield from iter_leaf_devices(child)


def _has_disk_id(name: str, disk: DiskRow) -> bool:
    """Whether a name, such as a path in /dev/disk/by-id, has a disk's serial number or WWN."""
    ids = {str(disk.get(key) or "unknown") for key in ("serial", "wwn")} - {"unknown"}
    return any(disk_id in name for disk_id in ids)


def has_device_path(name: str, disk: DiskRow) -> bool:
    """Whether a name is the device path of a disk, such as /dev/sda, or of a partition of it."""
    path = str(disk.get("devpath"))
    partition = r"p\d+" if path[-1:].isdigit() else r"\d+"  # as in nvme0n1p2 and sda2
    return bool(re.fullmatch(f"{re.escape(path)}({partition})?", name))


def names_disk(name: str, disk: DiskRow) -> bool:
    """Whether a name is the device path or an ID of a disk, or of one of its partitions."""
    return has_device_path(name, disk) or _has_disk_id(name, disk)


def has_disk(tree: DeviceTree, disk: DiskRow) -> bool:
    return any(names_disk(str(device.get("name")), disk) for device in iter_leaf_devices(tree))


def has_unique_serial(disk: DiskRow) -> bool:
    """A USB enclosure can give all its disks one serial number, and no WWN or `by_id_link`."""
    has_own_id = disk.get("by_id_link") or parse_disk_attribute(disk.get("wwn"))
    return bool(has_own_id and parse_disk_attribute(disk.get("serial")))


def identify_disk(disk: DiskRow) -> str:
    """Return a key that is equal for the rows of one disk on a node, as with multipath.

    Both the WWN and the serial number must agree. The bays of a USB enclosure can share a serial
    number, and some models give every disk the same WWN.
    """
    wwn = parse_disk_attribute(disk.get("wwn"))
    return f"{wwn} {disk.get('serial')}" if wwn else str(disk.get("devpath"))


def find_named_disks(name: str, disks: list[DiskRow]) -> set[str]:
    """Return the result of `identify_disk` for each of a node's disks that a name may refer to."""
    return {identify_disk(disk) for disk in disks if names_disk(name, disk)}


def is_certain_member(tree: DeviceTree, disk: DiskRow, disks: list[DiskRow]) -> bool:
    """Like `has_disk`, but a name does not count if it also fits another of the node's `disks`."""
    names = (str(device.get("name")) for device in iter_leaf_devices(tree))
    return any(find_named_disks(name, disks) == {identify_disk(disk)} for name in names)
