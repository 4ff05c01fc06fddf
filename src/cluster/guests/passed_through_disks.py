"""Which guests have a physical disk of their node, or a partition of it.

A guest has a disk if its configuration has a device path or an ID that fits only that disk. It may
have the disk if the name fits other disks too, or if it fits none and is a `usb-` ID, a UUID, a
label or a local bus path under `/dev/disk/`. A `usb-` ID is never taken for an NVMe device. The
bays of a USB enclosure can have one serial number: a guest with a path for every bay has them all.

No guest "may have" a disk that is traced to another guest. `rules/disks/disks` also drops that
guess for a disk that the node has mounted whole, or uses for ZFS, an LVM storage, its boot volume
group or Ceph.

A disk is not traced through a USB port, the option `args` or `shared=1`.
"""

import re
from typing import NamedTuple

from ...models import Machine
from ...text.formatting import group_by
from ...transport.reader import ClusterReader
from ..disks.device_names import find_named_disks, identify_disk
from ..disks.disks import PASSED_THROUGH_GAP_LABEL, DiskRow
from .config import GuestConfig
from .config_search import fetch_configs_in_pairs
from .volumes import Device, DeviceKind

DISK_PATH = re.compile(r"/dev/(disk/|sd|nvme)")
PARTITION_PATH = re.compile(r".*-part\d+|/dev/([a-z]+|\w+\dp)\d+")
# udev names this link after the enclosure, but Proxmox may report the inner disk's serial number.
USB_ID_PREFIX = "/dev/disk/by-id/usb-"
UNTRACEABLE_PATH = re.compile(r"/dev/disk/(by-(part)?(uuid|label)/|by-path/(?!.*\b(iscsi|fc)-)).+")


class DiskUsers(NamedTuple):
    """The guests to which a disk, or a partition of it, is passed through."""

    machines: list[Machine]
    devices: list[Device]
    possible_machines: list[Machine]  # those that may have it, if no guest is known to
    is_complete: bool  # the configurations of all guests were read

    @property
    def has_only_partitions(self) -> bool:
        return all(map(_is_partition, self.devices))

    @property
    def has_only_device_files(self) -> bool:
        """A container may have a disk's device file only to read its SMART data."""
        return all(device.kind is DeviceKind.DEVICE_FILE for device in self.devices)

    @property
    def has_whole_disk(self) -> bool:
        return any(map(_is_whole_disk, self.devices))


def fetch_disk_users(
    reader: ClusterReader, disk: DiskRow, node_disks: list[DiskRow], machines: list[Machine]
) -> DiskUsers:
    """Search the configurations of `machines`, which must be on the disk's node."""
    configs = fetch_configs_in_pairs(reader, machines, PASSED_THROUGH_GAP_LABEL)
    key = identify_disk(disk)
    users = {}
    possible_users = {}
    devices = []
    for machine, config in configs:
        groups = group_by(list_disk_devices(config), lambda d: _find_matching_disks(d, node_disks))
        for matches, group in groups.items():
            if key in matches and _has_each_disk(group, len(matches)):
                users[machine.vm_id] = machine
                devices += group
            elif key in matches or (not matches and any(may_lead_to(d.name, disk) for d in group)):
                possible_users[machine.vm_id] = machine
    return DiskUsers(
        list(users.values()),
        devices,
        possible_machines=[] if users else list(possible_users.values()),
        is_complete=len(configs) == len(machines),
    )


def _find_matching_disks(device: Device, node_disks: list[DiskRow]) -> frozenset[str]:
    """The option `serial` is free text, so it counts only if the path fits no disk."""
    by_path = find_named_disks(device.name, node_disks)
    return frozenset(by_path or find_named_disks(device.serial, node_disks))


def _has_each_disk(devices: list[Device], disk_count: int) -> bool:
    """Whether devices that fit the same disks cover them all, as with every bay of an enclosure."""
    whole_disks = {device.name for device in devices if _is_whole_disk(device)}
    return disk_count == 1 or len(whole_disks) >= disk_count


def may_lead_to(path: str, disk: DiskRow) -> bool:
    """Whether a path may be that of a disk, even without its serial number or WWN."""
    if path.startswith(USB_ID_PREFIX):
        return disk.get("type") != "nvme"  # behind USB, even an NVMe disk has another type
    return bool(UNTRACEABLE_PATH.match(path))


def list_disk_devices(config: GuestConfig) -> list[Device]:
    """Return a guest's passed-through disks and partitions, including their device files."""
    return [
        device
        for device in config.devices
        if device.kind is DeviceKind.DISK
        or (device.kind is DeviceKind.DEVICE_FILE and DISK_PATH.match(device.name))
    ]


def _is_partition(device: Device) -> bool:
    return bool(PARTITION_PATH.fullmatch(device.name))


def _is_whole_disk(device: Device) -> bool:
    return device.kind is DeviceKind.DISK and not _is_partition(device)
