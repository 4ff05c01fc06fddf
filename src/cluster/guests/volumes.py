"""A guest's volumes, and the devices and directories that its node passes through to it."""

import re
from enum import Enum
from typing import NamedTuple

from ...text.formatting import join_present
from ...text.sanitize import sanitize
from ...transport.values import Row, parse_bool
from .properties import Properties, parse_properties


class VolumeKind(Enum):
    """What a guest uses a volume for. Each value is the text that is shown to the user."""

    DISK = "disk"
    UNUSED = "unused disk"  # detached, but a snapshot may still need it
    SAVED_MEMORY = "saved memory"  # of a hibernated VM
    ISO = "ISO"
    CLOUD_INIT = "cloud-init drive"


class DeviceKind(Enum):
    """The type of a passed-through device. Each value is the text that is shown to the user."""

    PCI = "PCI device"
    USB = "USB device"
    SERIAL = "serial port"
    PARALLEL = "parallel port"
    DIRECTORY = "directory"
    DISK = "disk"
    CD_DRIVE = "CD drive"
    DEVICE_FILE = "device"


DRIVE_BUSES = ("scsi", "virtio", "sata", "ide")  # only their drives have the option `discard`
# Both tables are keyed by the name of a configuration option without its number.
VOLUME_KINDS = {
    **dict.fromkeys((*DRIVE_BUSES, "efidisk", "tpmstate"), VolumeKind.DISK),
    **dict.fromkeys(("rootfs", "mp"), VolumeKind.DISK),
    "unused": VolumeKind.UNUSED,
    "vmstate": VolumeKind.SAVED_MEMORY,
}
DEVICE_KINDS = {
    "hostpci": DeviceKind.PCI,
    "usb": DeviceKind.USB,
    "serial": DeviceKind.SERIAL,
    "parallel": DeviceKind.PARALLEL,
    "virtiofs": DeviceKind.DIRECTORY,
    "dev": DeviceKind.DEVICE_FILE,
}
# Values that do not tie a guest to its node: no device, a virtual one, or one that all nodes have.
NODE_INDEPENDENT_DEVICES = (
    "none",
    "socket",
    "spice",
    "/dev/fuse",
    "/dev/kvm",
    "/dev/net/tun",
    "/lib/modules",
)
# The keys under which an option's main value may appear. Usually it has no key.
MAIN_VALUE_KEYS = ("", "file", "volume", "host", "path", "dirid", "mapping")
LXC_MOUNT_OPTION = "lxc.mount.entry"
# Proxmox goes by the name, with or without media=cdrom (`drive_is_cloudinit` in Drive.pm).
CLOUD_INIT_VOLUME = re.compile(r"[:/](vm-\d+-)?cloudinit(\.(raw|qcow2?|qed|vmdk|cloop))?$")
SIZE_UNITS = ("", "K", "M", "G", "T")


class Volume(NamedTuple):
    """A storage volume that a machine uses: a disk, an ISO image or a saved memory state."""

    option: str  # Example: scsi0, ide2, rootfs
    name: str  # Example: local:100/vm-100-disk-0.qcow2
    storage: str
    kind: VolumeKind
    size: int | None  # as configured, in bytes
    replicate: bool = True  # False if replication jobs skip the volume
    lacks_discard: bool = False  # a VM's drive that does not pass trims on to the storage


class Device(NamedTuple):
    """A host device, disk or directory that is passed through to a guest."""

    kind: DeviceKind
    name: str = ""
    is_mapping: bool = False  # see Datacenter > Resource Mappings; other nodes may have it too
    is_optional: bool = False  # the guest also starts if it is missing
    serial: str = ""  # a disk's option `serial`
    size: int | None = None  # of a disk as configured, in bytes
    option: str = ""  # of a disk. Example: scsi1
    is_shared: bool = False  # the path is marked as one that exists on all nodes

    @property
    def label(self) -> str:
        """The device's kind and name, for display. Example: PCI device 0000:01:00.0"""
        return join_present(
            self.kind.value, self.is_mapping and "mapping", self.name, separator=" "
        )


class BindMount(NamedTuple):
    """A directory of the node that a container mounts."""

    option: str  # Example: mp0, lxc.mount.entry
    path: str  # on the node


class Resource(NamedTuple):
    """A configuration option that gives a guest a volume or a device."""

    option: str  # Example: scsi0
    prefix: str  # the option without its number
    properties: Properties
    key: str  # of the main value
    name: str  # the main value: a volume, a path or a device

    @property
    def is_volume(self) -> bool:
        is_device = self.name.startswith("/") or self.name in ("cdrom", *NODE_INDEPENDENT_DEVICES)
        return self.prefix in VOLUME_KINDS and not is_device


def parse_resources(config: Row) -> list[Resource]:
    resources = []
    for option, value in sorted(config.items()):
        prefix = option.rstrip("0123456789")
        if prefix in VOLUME_KINDS or prefix in DEVICE_KINDS:
            properties = parse_properties(value)
            key = next((key for key in MAIN_VALUE_KEYS if key in properties), "")
            name = sanitize(properties.get(key, ""))
            resources.append(Resource(option, prefix, properties, key, name))
    return resources


def parse_volume(resource: Resource) -> Volume:
    return Volume(
        resource.option,
        resource.name,
        storage=resource.name.partition(":")[0],
        kind=_parse_volume_kind(resource),
        size=_parse_volume_size(resource.properties),
        replicate=resource.properties.get("replicate") not in ("0", "no", "off", "false"),
        lacks_discard=resource.prefix in DRIVE_BUSES and resource.properties.get("discard") != "on",
    )


def parse_device(resource: Resource) -> Device | None:
    """Return the device, disk or directory of the node that an option passes through, if any."""
    name = resource.name
    if resource.is_volume or name in NODE_INDEPENDENT_DEVICES:
        return None
    if resource.prefix in DEVICE_KINDS:
        is_mapped = resource.prefix == "virtiofs" or resource.key == "mapping"
        return Device(DEVICE_KINDS[resource.prefix], name, is_mapped)
    if name == "cdrom":
        return Device(DeviceKind.CD_DRIVE)
    is_shared = parse_bool(resource.properties.get("shared"))
    if resource.properties.get("media") == "cdrom":
        return Device(DeviceKind.CD_DRIVE, name, is_shared=is_shared)
    is_directory = resource.prefix == "mp" and not name.startswith("/dev/")
    return Device(
        DeviceKind.DIRECTORY if is_directory else DeviceKind.DISK,
        name,
        serial=resource.properties.get("serial", ""),
        size=_parse_volume_size(resource.properties),
        option=resource.option,
        is_shared=is_shared,
    )


def is_bind_mount(option: str, source: str) -> bool:
    """Whether an option mounts a host path (`classify_mountpoint` in pve-container)."""
    is_directory = source.startswith("/") and not source.startswith("/dev/")
    return is_directory and bool(re.fullmatch(r"mp\d+", option))


def parse_bind_mounts(resources: list[Resource], lxc_mounts: list[Device]) -> list[BindMount]:
    """Return a container's mounts of a host path, even those marked as shared."""
    mounts = []
    for resource in resources:
        source = resource.properties.get("") or resource.properties.get("volume", "")
        if is_bind_mount(resource.option, source):
            mounts.append(BindMount(resource.option, source))
    directories = (mount for mount in lxc_mounts if mount.kind is DeviceKind.DIRECTORY)
    return mounts + [BindMount(LXC_MOUNT_OPTION, directory.name) for directory in directories]


def parse_lxc_mounts(config: Row) -> list[Device]:
    """Return the host paths that a container mounts through raw lxc.mount.entry options."""
    devices = []
    for key, value in config.get("lxc") or ():
        path = sanitize(str(value).partition(" ")[0])
        if (
            key == LXC_MOUNT_OPTION
            and path.startswith("/")
            and path not in NODE_INDEPENDENT_DEVICES
        ):
            kind = DeviceKind.DEVICE_FILE if path.startswith("/dev/") else DeviceKind.DIRECTORY
            # The fields are those of fstab: source, target, type and options.
            is_optional = "optional" in re.split(r"[\s,]+", str(value))[3:]
            devices.append(Device(kind, path, is_optional=is_optional))
    return devices


def _parse_volume_kind(resource: Resource) -> VolumeKind:
    if resource.prefix in DRIVE_BUSES and CLOUD_INIT_VOLUME.search(resource.name):
        return VolumeKind.CLOUD_INIT
    is_cd = resource.properties.get("media") == "cdrom"
    return VolumeKind.ISO if is_cd else VOLUME_KINDS[resource.prefix]


def _parse_volume_size(properties: Properties) -> int | None:
    match = re.fullmatch(r"(\d+(?:\.\d+)?)([KMGT]?)", properties.get("size", ""))
    return int(float(match[1]) * 1024 ** SIZE_UNITS.index(match[2])) if match else None


def parse_disk_size(config: Row, option: str) -> int | None:
    """Return the configured size of a volume or a passed-through disk, such as scsi1, in bytes."""
    return _parse_volume_size(parse_properties(config.get(option, "")))


def parse_mount_path(config: Row, option: str) -> str:
    """Return the path of a mount point, such as mp0, in its container, or "" for a VM's disk."""
    return parse_properties(config.get(option, "")).get("mp", "")
