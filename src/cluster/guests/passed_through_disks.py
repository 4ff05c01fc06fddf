"""Which guests have a physical disk of their node, or a partition of it.

A guest has a disk if its configuration has a device path or an ID that fits only that disk. It may
have the disk if the name fits other disks too, or if it is an UNTRACEABLE_PATH that fits none.
"""

import re
from typing import NamedTuple

from ...models import Machine
from ...transport.reader import ClusterReader
from ..disks.disks import DiskRow, find_named_disks, identify_disk
from .config import Device, DeviceKind, GuestConfig, fetch_machines_with_configs

DISK_PATH = re.compile(r"/dev/(disk/|sd|nvme)")
PARTITION_PATH = re.compile(r".*-part\d+|/dev/([a-z]+|\w+\dp)\d+")
# These can lead to a local disk without having its serial number. udev names a usb- link after the
# enclosure, whereas Proxmox may report the serial number of the disk inside.
UNTRACEABLE_PATH = re.compile(
    r"/dev/disk/(by-id/usb-|by-(part)?(uuid|label)/|by-path/(?!.*\b(iscsi|fc)-)).+"
)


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
        return any(d.kind is DeviceKind.DISK and not _is_partition(d) for d in self.devices)


def fetch_disk_users(
    reader: ClusterReader, disk: DiskRow, node_disks: list[DiskRow], machines: list[Machine]
) -> DiskUsers:
    """Search the configurations of `machines`, which must be on the disk's node."""
    configs = fetch_machines_with_configs(reader, machines)
    key = identify_disk(disk)
    users = {}
    possible_users = {}
    devices = []
    for machine, config in configs:
        for device in list_disk_devices(config):
            matches = _find_matching_disks(device, node_disks)
            if matches == {key}:
                users[machine.vm_id] = machine
                devices.append(device)
            elif key in matches or (not matches and UNTRACEABLE_PATH.match(device.name)):
                possible_users[machine.vm_id] = machine
    return DiskUsers(
        list(users.values()),
        devices,
        possible_machines=[] if users else list(possible_users.values()),
        is_complete=len(configs) == len(machines),
    )


def _find_matching_disks(device: Device, node_disks: list[DiskRow]) -> set[str]:
    """The option `serial` is free text, so it counts only if the path fits no disk."""
    return find_named_disks(device.name, node_disks) or find_named_disks(device.serial, node_disks)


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
