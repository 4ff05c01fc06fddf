"""Fetch the usage of the file systems inside guests, and name those that are not seen.

A guest agent omits ZFS on Linux, so a VM gets a note if its file systems cover under a quarter of
its disks, unless its warning has those sizes. Passed-through disks count, except with `shared=1` or
on a PCI or USB device, such as a controller. Of a container, the API reports only the root disk.
"""

from collections.abc import Iterator

from ....cluster.guests.agent import AddressResponses, fetch_file_systems, has_answered
from ....cluster.guests.config import fetch_configs, fetch_machines_with_configs
from ....diagnostics.rules.inside.file_systems import (
    ROOT_MOUNTPOINTS,
    VmFileSystems,
    build_vm_file_systems,
    check_all_file_systems,
)
from ....models import Machine, ProxmoxError
from ....text.formatting import format_bytes
from ....text.names import format_names_or_ids
from ....transport.errors import LockUnknownError, MayBeQuiescedError, is_unanswered
from ....transport.reader import ClusterReader
from ..selection import Details, Selection

FILE_SYSTEMS_GAP_LABEL = "file systems of VMs"
MAY_BE_LOCKED = "not requested, because a backup or snapshot may have locked a VM"
# Below this, a note gives the coverage. Ubuntu's default LVM leaves half of a small disk unused.
LOW_COVERAGE_RATIO = 0.25


def fetch_file_system_details(
    reader: ClusterReader, vms: list[Machine], addresses: AddressResponses
) -> Details:
    """Fetch the file systems of the VMs whose guest agents have responded to an address query."""
    asked = [vm for vm in vms if has_answered(addresses[vm.vm_id])]
    responses = fetch_file_systems(reader, asked)
    configs = fetch_configs(reader, asked)
    guests = []
    for vm in vms:
        response = responses.get(vm.vm_id, addresses[vm.vm_id])
        if isinstance(response, list) and response:
            guests.append(build_vm_file_systems(vm, response, configs.get(vm.vm_id)))
        elif isinstance(response, ProxmoxError):
            _record_gap(reader, vm, response, has_agent_answered=vm.vm_id in responses)
    details = Details()
    for guest in guests:
        _record_usage(details, guest)
    details.findings += check_all_file_systems(guests)
    # A failed request has no response, and is listed under "Not checked".
    details.notes += _describe_unknown_usage([vm for vm in vms if responses.get(vm.vm_id) == []])
    # The other VMs' warning has the sizes.
    details.notes += _describe_low_coverage([guest for guest in guests if not guest.growable])
    return details


def _record_gap(
    reader: ClusterReader, vm: Machine, error: ProxmoxError, has_agent_answered: bool
) -> None:
    """Record unknown disk usage, unless the note on the VM's missing address explains it."""
    if has_agent_answered or is_unanswered(error) or isinstance(error, LockUnknownError):
        # This error's own text also covers the addresses, which the answer may have.
        reason = MAY_BE_LOCKED if isinstance(error, MayBeQuiescedError) else error
        reader.gaps.add(FILE_SYSTEMS_GAP_LABEL, reason, vm.node)


def _record_usage(details: Details, guest: VmFileSystems) -> None:
    fullest = max(guest.listed, key=lambda file_system: file_system.fullness)
    details.update(guest.vm, fullest_disk=fullest)
    for file_system in guest.listed:
        if file_system.mountpoint in ROOT_MOUNTPOINTS:
            details.update(guest.vm, disk_used=file_system.used, disk_total=file_system.total)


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
