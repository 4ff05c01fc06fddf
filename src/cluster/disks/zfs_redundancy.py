"""What a ZFS pool's device tree says about its redundancy."""

import re
from collections.abc import Iterator

from ...transport.values import parse_bool, parse_rows
from .device_names import DeviceTree, has_disk, has_unique_serial, iter_leaf_devices
from .disks import DiskRow
from .zfs_pools import iter_zfs_sections

REDUNDANT_VDEV_NAME = re.compile(r"(mirror|raidz\d)-\d+")
LOST_STATES = ("OFFLINE", "FAULTED", "UNAVAIL", "REMOVED")  # a DEGRADED disk is still in use
ESSENTIAL_ROLES = ("", "special device", "dedup device")  # a pool survives the loss of the others


def iter_redundant_vdevs(pool: DeviceTree, role: str = "") -> Iterator[DeviceTree]:
    """Yield the mirrors and RAIDZ groups that have a role, by default those with the data."""
    for section_role, section in iter_zfs_sections(pool):
        for vdev in parse_rows(section.get("children")):
            if section_role == role and REDUNDANT_VDEV_NAME.fullmatch(str(vdev.get("name"))):
                yield vdev


def iter_unprotected_disks(pool: DeviceTree) -> Iterator[DeviceTree]:
    """Yield the working disks that a pool needs, and that have neither a mirror nor parity."""
    for role, section in iter_zfs_sections(pool):
        for vdev in parse_rows(section.get("children")):
            # Until a replacement has finished, only its first disk has all the data.
            is_replacement = str(vdev.get("name")).startswith("replacing-")
            disk = next(iter_leaf_devices(vdev)) if is_replacement else vdev
            is_working = parse_bool(disk.get("leaf")) and disk.get("state") not in LOST_STATES
            if is_working and role in ESSENTIAL_ROLES:
                yield disk


def find_vdevs_without_redundancy(pool: DeviceTree) -> list[DeviceTree]:
    """Return the mirrors and RAIDZ groups in which one more lost disk would destroy the pool."""
    return [
        vdev
        for role in ESSENTIAL_ROLES
        for vdev in iter_redundant_vdevs(pool, role)
        if _has_lost_all_redundancy(vdev)
    ]


def _has_lost_all_redundancy(vdev: DeviceTree) -> bool:
    members = parse_rows(vdev.get("children"))
    # A spare in use or a replacement is a nested group, which may or may not have all the data yet.
    if not all(parse_bool(member.get("leaf")) for member in members):
        return False
    parity = re.match(r"raidz(\d)", vdev["name"])
    tolerated = int(parity[1]) if parity else len(members) - 1
    return sum(member.get("state") in LOST_STATES for member in members) == tolerated


def is_resilvering(device: DeviceTree) -> bool:
    return "resilver" in str(device.get("msg"))


def has_resilvering_disk(pool: DeviceTree) -> bool:
    return any(map(is_resilvering, iter_leaf_devices(pool)))


def is_needed_by_degraded_vdev(pool: DeviceTree, disk: DiskRow) -> bool:
    """Whether a disk still works in a mirror or RAIDZ group beside one that lacks data."""
    for role in ESSENTIAL_ROLES:
        for vdev in iter_redundant_vdevs(pool, role):
            members = list(iter_leaf_devices(vdev))
            others = [member for member in members if not has_disk(member, disk)]
            own_states = {member.get("state") for member in members if member not in others}
            if own_states.difference(LOST_STATES) and any(map(_lacks_data, others)):
                return True
    return False


def may_be_lost_or_needed(pool: DeviceTree, disk: DiskRow) -> bool:
    """Whether a disk's serial number fits both a complete member and one that lacks data."""
    return not has_unique_serial(disk) and any(
        {_lacks_data(m) for m in iter_leaf_devices(vdev) if has_disk(m, disk)} == {True, False}
        for role in ESSENTIAL_ROLES
        for vdev in iter_redundant_vdevs(pool, role)
    )


def _lacks_data(device: DeviceTree) -> bool:
    return device.get("state") in LOST_STATES or is_resilvering(device)
