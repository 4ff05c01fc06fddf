"""Report the file systems inside guests: their usage, the full ones, and those that are not seen.

A guest agent does not list every file system: on Linux, it omits ZFS. Its list also does not show
unused space, so an omitted file system, a spare disk and a partition that was not extended all look
the same. Of a container, Proxmox reports only the root disk.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from ..cluster.guests.agent import fetch_file_systems
from ..cluster.guests.config import fetch_configs, fetch_machines_with_configs
from ..cluster.history.lifetimes import get_lifetime
from ..diagnostics.rules.base import Finding, Severity
from ..diagnostics.rules.machines import FULL_FILE_SYSTEM_NOTES, check_file_systems
from ..models import FULL, FileSystem, Machine
from ..text.formatting import format_bytes, format_percent, inflect, join_truncated
from ..text.names import format_names_or_ids
from ..text.sanitize import quote
from .selection import Details, Selection

ROOT_MOUNTPOINTS = ("/", "C:\\")
# File systems normally cover at least this much of a VM's disks. The rest is swap or reserved.
NORMAL_COVERAGE_RATIO = 0.8
# Below this, a note gives the coverage. Ubuntu's default LVM leaves half of a small disk unused.
LOW_COVERAGE_RATIO = 0.25


class VmFileSystems(NamedTuple):
    """The file systems that a VM's guest agent lists, and the size of the VM's disks."""

    vm: Machine
    listed: list[FileSystem]  # never empty
    disk_size: int  # in bytes, or 0 if unknown

    @property
    def listed_size(self) -> int:
        return sum(file_system.total for file_system in self.listed)

    @property
    def full(self) -> list[FileSystem]:
        """The nearly full file systems. The root is first, because a long list is cut off."""
        full = [file_system for file_system in self.listed if file_system.fullness >= FULL]
        return sorted(full, key=lambda fs: (fs.mountpoint not in ROOT_MOUNTPOINTS, -fs.fullness))

    def covers_less_than(self, ratio: float) -> bool:
        return self.listed_size < ratio * self.disk_size


def fetch_file_system_details(selection: Selection, vms: list[Machine]) -> Details:
    """Fetch the file systems of VMs whose guest agents have just responded."""
    responses = fetch_file_systems(selection.reader, vms)
    configs = fetch_configs(selection.reader, vms)
    guests = [
        VmFileSystems(vm, listed, configs[vm.vm_id].disk_size if vm.vm_id in configs else 0)
        for vm in vms
        if (listed := responses.get(vm.vm_id))
    ]
    details = Details()
    for guest in guests:
        _record_usage(details, guest)
    details.findings += _check_full_file_systems(guests)
    for guest in guests:
        details.findings += _check_enlarged_disk(selection, guest)
    # A failed request has no response, and is listed under "Not checked".
    details.notes += _describe_unknown_usage([vm for vm in vms if responses.get(vm.vm_id) == []])
    details.notes += _describe_low_coverage(guests)
    return details


def _record_usage(details: Details, guest: VmFileSystems) -> None:
    fullest = max(guest.listed, key=lambda file_system: file_system.fullness)
    details.update(guest.vm, fullest_disk=fullest)
    for file_system in guest.listed:
        if file_system.mountpoint in ROOT_MOUNTPOINTS:
            details.update(guest.vm, disk_used=file_system.used, disk_total=file_system.total)


def _check_full_file_systems(guests: list[VmFileSystems]) -> Iterator[Finding]:
    """Put each VM into one warning. VMs share it if each has only the same file system full."""
    yield from check_file_systems(
        [replace(guest.vm, fullest_disk=guest.full[0]) for guest in guests if len(guest.full) == 1]
    )
    for guest in guests:
        if len(guest.full) > 1:
            usages = join_truncated(
                f"{quote(file_system.mountpoint)} at {format_percent(file_system.fullness)}"
                for file_system in guest.full
            )
            text = f"{guest.vm.label} has {len(guest.full)} nearly full file systems: {usages}."
            yield Finding(Severity.WARNING, f"{text} {FULL_FILE_SYSTEM_NOTES['qemu']}")


def _check_enlarged_disk(selection: Selection, guest: VmFileSystems) -> Iterator[Finding]:
    """Warn if a disk may have been enlarged without the full file system on it.

    The task does not say which disk grew.
    """
    if not (guest.full and guest.covers_less_than(NORMAL_COVERAGE_RATIO)):
        return
    tasks = get_lifetime(selection.history, guest.vm).current_tasks
    if any(task.type == "resize" and task.succeeded for task in tasks):
        names = join_truncated(quote(file_system.mountpoint) for file_system in guest.full)
        text = (
            f"{guest.vm.short} had a disk enlarged, but {names} {inflect(guest.full, 'is', 'are')} "
            "still full. The file systems that its guest agent lists cover "
            f"{_format_coverage(guest)} of disk space. Check inside the guest whether the disk "
            "that holds a full file system has unallocated space. If so, extend the partition and "
            "the file system."
        )
        yield Finding(Severity.WARNING, text)


def _describe_unknown_usage(vms: list[Machine]) -> Iterator[str]:
    if vms:
        yield (
            f"File system usage is unknown for {format_names_or_ids(vms)}: the guest agent "
            "responds, but does not report it."
        )


def _describe_low_coverage(guests: list[VmFileSystems]) -> Iterator[str]:
    coverages = [
        f"{_format_coverage(guest)} in {guest.vm.short}"
        for guest in guests
        if guest.covers_less_than(LOW_COVERAGE_RATIO)
    ]
    if coverages:
        yield (
            "The file systems that the guest agent lists cover little of the VM's disk space: "
            f"{join_truncated(coverages)}. The rest is not checked. It may be unused, or hold a "
            "file system that the agent omits, such as ZFS."
        )


def _format_coverage(guest: VmFileSystems) -> str:
    """Each size has its own unit, or an EFI partition would be 0.0 of 4.0 TiB."""
    return f"{format_bytes(guest.listed_size)} of {format_bytes(guest.disk_size)}"


def fetch_mount_point_details(selection: Selection) -> Details:
    """Name the running containers that have mount points, whose usage Proxmox does not report."""
    running = [m for m in selection.live if m.type == "lxc" and m.status == "running"]
    configs = fetch_machines_with_configs(selection.reader, running)
    containers = [container for container, config in configs if config.has_mount_points]
    if not containers:
        return Details()
    note = (
        f"The usage of mount points is not checked for {format_names_or_ids(containers)}: Proxmox "
        "reports only a container's root disk."
    )
    return Details(notes=[note])
