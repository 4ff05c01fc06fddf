"""Whether a VM's boot order leaves out its disks.

The firmware boots only the devices in `boot: order=` (`device_bootorder` in QemuServer.pm). Proxmox
removes a detached disk from that order, and never adds an attached one, only a new CD drive.
"""

from ...transport.values import Row, parse_list
from .properties import parse_properties
from .volumes import CLOUD_INIT_VOLUME, DRIVE_BUSES, Resource

PASSTHROUGH_PREFIXES = ("usb", "hostpci")  # such a device can be a disk, or a disk controller


def lacks_disk_in_boot_order(config: Row, resources: list[Resource]) -> bool:
    """Whether a VM has a disk, and its boot order certainly has no disk and no inserted CD.

    An unused disk counts, because an import leaves the disk unused. The API does not show whether a
    physical CD drive has a disc, so it counts as having one.
    """
    # A blank, legacy or missing order is not translated, so any device counts as being in it.
    order = _parse_boot_order(config) or [resource.option for resource in resources]
    if any(device.startswith(PASSTHROUGH_PREFIXES) for device in order):
        return False
    if config.get("args"):  # they can add a boot device, or a kernel
        return False
    drives = [resource for resource in resources if _may_be_bootable(resource)]
    has_unused_disk = any(resource.prefix == "unused" for resource in resources)
    has_disk = has_unused_disk or not all(map(_is_cd_drive, drives))
    return has_disk and not any(drive.option in order for drive in drives)


def _parse_boot_order(config: Row) -> list[str]:
    """Return nothing for a legacy value such as "cdn". It wins over `order`, despite the manual."""
    boot = parse_properties(config.get("boot") or "")
    return [] if boot.get("") or boot.get("legacy") else parse_list(boot.get("order", ""))


def _may_be_bootable(resource: Resource) -> bool:
    is_empty = resource.name == "none"
    is_cloud_init = CLOUD_INIT_VOLUME.search(resource.name)
    return resource.prefix in DRIVE_BUSES and not (is_empty or is_cloud_init)


def _is_cd_drive(drive: Resource) -> bool:
    return drive.properties.get("media") == "cdrom" or drive.name == "cdrom"
