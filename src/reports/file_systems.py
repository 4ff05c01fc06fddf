"""Report the file systems inside guests: their usage, the full ones, and those that are not seen.

A guest agent does not list every file system: on Linux, it omits ZFS. Its list also does not show
unused space, so an omitted file system, a spare disk and a partition that was not extended all look
the same. Of a container, the API reports only the root disk.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from ..cluster.guests.agent import fetch_file_systems
from ..cluster.guests.config import GuestConfig, fetch_configs, fetch_machines_with_configs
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
    """The file systems that a VM's guest agent lists, and the VM's disks. Sizes are in bytes."""

    vm: Machine
    listed: list[FileSystem]  # never empty
    config: GuestConfig | None  # without it, the disks' sizes count as 0

    @property
    def virtual_disk_size(self) -> int:
        return sum(disk.size or 0 for disk in self.config.disks) if self.config else 0

    @property
    def disk_size(self) -> int:
        """The size of the virtual disks and of those that are passed through."""
        devices = self.config.devices if self.config else []
        return self.virtual_disk_size + sum(device.size or 0 for device in devices)

    @property
    def listed_size(self) -> int:
        return sum(file_system.total for file_system in self.listed)

    @property
    def full(self) -> list[FileSystem]:
        """The nearly full file systems. The root is first, because a long list is cut off."""
        full = [file_system for file_system in self.listed if file_system.fullness >= FULL]
        return sorted(full, key=lambda fs: (fs.mountpoint not in ROOT_MOUNTPOINTS, -fs.fullness))


def fetch_file_system_details(selection: Selection, vms: list[Machine]) -> Details:
    """Fetch the file systems of VMs whose guest agents have just responded."""
    responses = fetch_file_systems(selection.reader, vms)
    configs = fetch_configs(selection.reader, vms)
    guests = [
        VmFileSystems(vm, listed, configs.get(vm.vm_id))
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
    """Report the full file systems, with one warning for each VM.

    VMs share a warning if their only full file system has the same mount point.
    """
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

    The task does not say which disk grew. Proxmox cannot resize a disk that is passed through.
    """
    if not guest.full or guest.listed_size >= NORMAL_COVERAGE_RATIO * guest.virtual_disk_size:
        return
    tasks = get_lifetime(selection.history, guest.vm).current_tasks
    if any(task.type == "resize" and task.succeeded for task in tasks):
        names = join_truncated(quote(file_system.mountpoint) for file_system in guest.full)
        text = (
            f"{guest.vm.short} had a disk enlarged, but {names} {inflect(guest.full, 'is', 'are')} "
            f"nearly full. Its guest agent lists {format_bytes(guest.listed_size)} of file "
            f"systems, and its virtual disks have {format_bytes(guest.virtual_disk_size)}. Check "
            f"inside the guest whether {inflect(guest.full, names, 'one of those file systems')} "
            "has room to grow on its disk. If so, extend the partition and the file system (with "
            "LVM, also the volumes)."
        )
        yield Finding(Severity.WARNING, text)


def _describe_unknown_usage(vms: list[Machine]) -> Iterator[str]:
    if vms:
        yield (
            f"File system usage is unknown for {format_names_or_ids(vms)}: the guest agent "
            "responds, but does not report it."
        )


def _describe_low_coverage(guests: list[VmFileSystems]) -> Iterator[str]:
    """Name the VMs whose listed file systems cover little of their disks.

    The list is not cut off, because nothing else shows that their figures are incomplete.
    """
    coverages = [
        f"{format_bytes(guest.listed_size)} of file systems on {format_bytes(guest.disk_size)} of "
        f"disks in {guest.vm.short}"
        for guest in guests
        if guest.listed_size < LOW_COVERAGE_RATIO * guest.disk_size
    ]
    if coverages:
        yield (
            f"The guest agent lists only {'; '.join(coverages)}. The rest of the disk space is not "
            "checked. It may be unused, or hold a file system that the agent omits, such as ZFS."
        )


def fetch_mount_point_details(selection: Selection) -> Details:
    """Name the running containers that have mount points, whose usage the API does not report."""
    running = [m for m in selection.live if m.type == "lxc" and m.status == "running"]
    configs = fetch_machines_with_configs(selection.reader, running)
    containers = [container for container, config in configs if config.has_mount_points]
    if not containers:
        return Details()
    note = (
        f"Disk usage is not checked for the mount points of {format_names_or_ids(containers)}: the "
        "Proxmox API reports only a container's root disk."
    )
    return Details(notes=[note])
