"""Which guests have a physical disk of their node, or a partition of it.

A disk is recognised by its device path or its ID, but not by a UUID, a label or a bus path.
"""

import re
from typing import NamedTuple

from ...models import Machine
from ...transport.reader import ClusterReader
from ..disks.disks import DiskRow, has_disk_id, names_disk
from .config import Device, DeviceKind, GuestConfig, fetch_machines_with_configs

DISK_PATH = re.compile(r"/dev/(disk/|sd|nvme)")
PARTITION_PATH = re.compile(r".*-part\d+|/dev/([a-z]+|\w+\dp)\d+")


class DiskUsers(NamedTuple):
    """The guests to which a disk, or a partition of it, is passed through."""

    machines: list[Machine]
    devices: list[Device]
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


def fetch_disk_users(reader: ClusterReader, disk: DiskRow, machines: list[Machine]) -> DiskUsers:
    """Search the configurations of `machines`, which must be on the disk's node."""
    configs = fetch_machines_with_configs(reader, machines)
    users = {}
    devices = []
    for machine, config in configs:
        for device in list_disk_devices(config):
            if names_disk(device.name, disk) or has_disk_id(device.serial, disk):
                users[machine.vm_id] = machine
                devices.append(device)
    return DiskUsers(list(users.values()), devices, is_complete=len(configs) == len(machines))


def list_disk_devices(config: GuestConfig) -> list[Device]:
    """Return a guest's passed-through disks and partitions, including their device files."""
    return [
        device
        for device in config.devices
        if device.kind is DeviceKind.DISK or DISK_PATH.match(device.name)
    ]


def _is_partition(device: Device) -> bool:
    return bool(PARTITION_PATH.fullmatch(device.name))
