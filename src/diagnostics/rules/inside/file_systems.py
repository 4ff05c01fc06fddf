"""Report the nearly full file systems that VMs' guest agents list.

A guest agent does not list every file system: on Linux, it omits ZFS. Its list also does not show
unused space, so an omitted file system, a spare disk and a partition that was not extended all look
the same.

The advice on room to grow gives the sizes of the file systems and disks. It skips `/boot`,
`/boot/efi` and `/efi`. It also skips a file system that has 80 to 100% of any virtual disk's size,
which probably fills that disk already. The advice can be missing if the VM has a much larger data
disk, or if one of two equal disks was enlarged.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from ....cluster.guests.config import GuestConfig
from ....models import FULL, FileSystem, Machine
from ....text.formatting import format_bytes, format_percent, group_by, inflect, join_truncated
from ....text.names import describe_shared_problem
from ....text.sanitize import quote
from ..base import Finding, Severity
from ..guests.machines import FULL_FILE_SYSTEM_NOTES, check_file_systems, describe_full_file_system

ROOT_MOUNTPOINTS = ("/", "C:\\")
# If the root is a read-only image, the system writes here: /mnt/data in Home Assistant, and the
# others in bootc, Fedora CoreOS and Kairos.
ROOTLESS_SYSTEM_MOUNTPOINTS = ("/mnt/data", "/sysroot", "/etc", "/var", "/usr/local", "/opt")
MAY_BE_INTENDED = (
    "At 100%, writes there fail. Unless the disk is kept this full on purpose, as on a recorder, "
    "check inside the guest what uses the space."
)
BOOT_MOUNTPOINTS = ("/boot", "/boot/efi", "/efi")  # small on purpose, and rarely last on their disk
# File systems normally cover at least this much of a VM's disks. The rest is swap or reserved.
NORMAL_COVERAGE_RATIO = 0.8


class VmFileSystems(NamedTuple):
    """The file systems that a VM's guest agent lists, and the VM's disks. Sizes are in bytes."""

    vm: Machine
    listed: list[FileSystem]
    full: list[FileSystem]  # the nearly full ones that a finding is about
    config: GuestConfig | None  # without it, the disks' sizes count as 0

    @property
    def virtual_disk_sizes(self) -> list[int]:
        return [disk.size or 0 for disk in self.config.disks] if self.config else []

    @property
    def disk_size(self) -> int:
        """The size of the virtual disks and of those that are passed through."""
        devices = self.config.devices if self.config else []
        return sum(self.virtual_disk_sizes) + sum(device.size or 0 for device in devices)

    @property
    def listed_size(self) -> int:
        return sum(file_system.total for file_system in self.listed)

    @property
    def system_mountpoints(self) -> tuple[str, ...]:
        """The mount points at which the operating system's own file system can be."""
        has_root = any(fs.mountpoint in ROOT_MOUNTPOINTS for fs in self.listed)
        return ROOT_MOUNTPOINTS if has_root else ROOTLESS_SYSTEM_MOUNTPOINTS

    @property
    def note(self) -> str:
        """The effect and the next step. Nobody keeps a system disk full on purpose."""
        mountpoints = self.system_mountpoints
        has_full_system_disk = any(fs.mountpoint in mountpoints for fs in self.full)
        return FULL_FILE_SYSTEM_NOTES["qemu"] if has_full_system_disk else MAY_BE_INTENDED

    @property
    def growable(self) -> tuple[str, ...]:
        """The mount points of the full file systems that may have room to grow, sorted."""
        if self.listed_size >= NORMAL_COVERAGE_RATIO * sum(self.virtual_disk_sizes):
            return ()
        mountpoints = {fs.mountpoint for fs in self.full if not self._has_size_of_a_disk(fs)}
        return tuple(sorted(mountpoints.difference(BOOT_MOUNTPOINTS)))

    def _has_size_of_a_disk(self, file_system: FileSystem) -> bool:
        return any(
            NORMAL_COVERAGE_RATIO * size <= file_system.total <= size
            for size in self.virtual_disk_sizes
        )


def build_vm_file_systems(
    vm: Machine, listed: list[FileSystem], config: GuestConfig | None
) -> VmFileSystems:
    """Select the nearly full file systems. The root is first, because a long list is cut off."""
    full = [file_system for file_system in listed if file_system.fullness >= FULL]
    full.sort(key=lambda fs: (fs.mountpoint not in ROOT_MOUNTPOINTS, -fs.fullness))
    return VmFileSystems(vm, listed, full, config)


def check_system_disks(guests: list[VmFileSystems]) -> Iterator[Finding]:
    """Warn only of the operating system's own file system, and mention the other full ones.

    The disks of recorders, parity disks and /boot are often full by design.
    """
    systems = []
    for guest in guests:
        mountpoints = guest.system_mountpoints
        system = [fs for fs in guest.full if fs.mountpoint in mountpoints]
        systems.append(guest._replace(full=system))
        if others := [fs for fs in guest.full if fs.mountpoint not in mountpoints]:
            usage = _describe_full_file_systems(guest._replace(full=others), is_rest=bool(system))
            yield Finding(Severity.INFO, f"{usage} {MAY_BE_INTENDED}")
    yield from check_all_file_systems(systems)


def check_all_file_systems(guests: list[VmFileSystems]) -> Iterator[Finding]:
    for note, group in group_by(guests, lambda guest: guest.note).items():
        yield from _check_full_file_systems([guest for guest in group if not guest.growable], note)
        yield from _check_growable_file_systems([guest for guest in group if guest.growable], note)


def _check_full_file_systems(guests: list[VmFileSystems], note: str) -> Iterator[Finding]:
    """Report the full file systems, with one warning for each VM.

    VMs share a warning if their only full file system has the same mount point.
    """
    with_one = [guest for guest in guests if len(guest.full) == 1]
    yield from check_file_systems([replace(g.vm, fullest_disk=g.full[0]) for g in with_one], note)
    for guest in guests:
        if len(guest.full) > 1:
            yield Finding(Severity.WARNING, f"{_describe_full_file_systems(guest)} {note}")


def _check_growable_file_systems(guests: list[VmFileSystems], note: str) -> Iterator[Finding]:
    """Report the full file systems together with the sizes that suggest room to grow.

    VMs share a warning if they get the same advice.
    """
    for mountpoints, group in group_by(guests, lambda guest: guest.growable).items():
        names = join_truncated(map(quote, mountpoints))
        advice = (
            f"Before you enlarge a virtual disk, also check whether {names} "
            f"{inflect(mountpoints, 'has', 'have')} room to grow, on the disk or in an LVM volume "
            "group. If so, extend the partition and any LVM volumes as needed, and then the file "
            "system."
        )
        text = (
            f"{_describe_usage_and_coverage(group)} The rest of the disk space may be unallocated, "
            f"or hold swap or ZFS, which the guest agent does not list. {note} {advice}"
        )
        yield Finding(Severity.WARNING, text)


def _describe_usage_and_coverage(guests: list[VmFileSystems]) -> str:
    if len(guests) == 1:
        (guest,) = guests
        return f"{_describe_full_file_systems(guest)} Its guest agent lists {_format_sizes(guest)}."
    details = (f"with {_format_usages(guest)} ({_format_sizes(guest)})" for guest in guests)
    problem = "have a nearly full file system"
    return describe_shared_problem([guest.vm for guest in guests], problem, details)


def _describe_full_file_systems(guest: VmFileSystems, is_rest: bool = False) -> str:
    count = len(guest.full)
    if count == 1:
        return describe_full_file_system(guest.vm, guest.full[0])
    quantity = f"{count} more" if is_rest else count
    return f"{guest.vm.label} has {quantity} nearly full file systems: {_format_usages(guest)}."


def _format_usages(guest: VmFileSystems) -> str:
    return join_truncated(
        f"{quote(file_system.mountpoint)} at {format_percent(file_system.fullness)}"
        for file_system in guest.full
    )


def _format_sizes(guest: VmFileSystems) -> str:
    return (
        f"{format_bytes(guest.listed_size)} of file systems on "
        f"{format_bytes(sum(guest.virtual_disk_sizes))} of virtual disks"
    )
