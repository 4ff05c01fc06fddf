"""Fetch the details that guests report: their IP addresses and file system usage."""

from collections import defaultdict
from collections.abc import Iterable

from ..history.lifetimes import get_lifetime
from ..inventory.guest_agent import AddressResponses, fetch_addresses, fetch_file_systems
from ..inventory.guest_config import fetch_configs
from ..models import FULL, FileSystem, Machine, ProxmoxError
from ..text.formatting import format_bytes, format_names_or_ids
from ..text.sanitize import quote
from .selection import Details, Selection

MAX_ADDRESSES = 10
ROOT_MOUNTPOINTS = ("/", "C:\\")
# File systems normally cover at least this much of a VM's disks. The rest is swap or reserved.
MIN_FILE_SYSTEM_TO_DISK_RATIO = 0.8


def fetch_guest_details(selection: Selection) -> Details:
    """Fetch the addresses of running guests, and the file systems of running VMs."""
    details, reader = Details(), selection.reader
    running = [machine for machine in selection.live if machine.status == "running"]
    responses = fetch_addresses(reader, running)
    addresses = {vm_id: result for vm_id, result in responses.items() if isinstance(result, tuple)}
    for machine in running:
        known = addresses.get(machine.vm_id, ())
        shown, omitted = known[:MAX_ADDRESSES], known[MAX_ADDRESSES:]
        details.update(machine, addresses=shown, more_addresses=len(omitted))
    vms = [machine for machine in running if machine.type == "qemu"]
    without_address = [vm for vm in vms if not addresses.get(vm.vm_id)]
    details.notes += describe_missing_addresses(without_address, responses)

    with_agent = [vm for vm in vms if vm.vm_id in addresses]
    file_systems = fetch_file_systems(reader, with_agent)
    for vm in with_agent:
        mounted = file_systems[vm.vm_id]
        fullest = max(mounted, key=lambda file_system: file_system.fullness, default=None)
        details.update(vm, fullest_disk=fullest)
        for file_system in mounted:
            if file_system.mountpoint in ROOT_MOUNTPOINTS:
                details.update(vm, disk_used=file_system.used, disk_total=file_system.total)
        if fullest and fullest.fullness >= FULL:
            details.problems += _explain_unused_disk_space(selection, vm, fullest, mounted)
    return details


def _explain_unused_disk_space(
    selection: Selection, vm: Machine, fullest: FileSystem, mounted: list[FileSystem]
) -> list[str]:
    """Return a warning if a VM's virtual disk was enlarged but its file system was not."""
    config = fetch_configs(selection.reader, [vm]).get(vm.vm_id)
    disk_size = sum(disk.size or 0 for disk in config.disks) if config else 0
    mounted_size = sum(file_system.total for file_system in mounted)
    tasks = get_lifetime(selection.history, vm).current_tasks
    was_resized = any(task.type == "resize" and task.succeeded for task in tasks)
    if not was_resized or mounted_size >= MIN_FILE_SYSTEM_TO_DISK_RATIO * disk_size:
        return []
    text = (
        f"{vm.short} had a disk enlarged, but {quote(fullest.mountpoint)} is still full: its file "
        f"systems cover {format_bytes(disk_size, mounted_size)}. Extend the partition and the "
        "file system inside the guest."
    )
    return [text]


def describe_missing_addresses(
    machines: Iterable[Machine], responses: AddressResponses
) -> list[str]:
    """Say which guests have no known IP address, with one line per reason."""
    guests_by_reason: dict[str, list[Machine]] = defaultdict(list)
    for machine in machines:
        reason = _describe_why_address_is_unknown(responses.get(machine.vm_id))
        guests_by_reason[reason].append(machine)
    return [
        f"No IP address is known for {format_names_or_ids(guests)}: {reason}."
        for reason, guests in guests_by_reason.items()
    ]


def _describe_why_address_is_unknown(response: tuple[str, ...] | ProxmoxError | None) -> str:
    if response is None:
        return "not running"
    if not isinstance(response, ProxmoxError):
        return "the guest reports none"
    if "No QEMU guest agent configured" in response.detail:
        return "the QEMU Guest Agent option is disabled"
    if response.privilege == "VM.Monitor" or "VM.Monitor" in response.detail:
        return "Proxmox VE 8 requires VM.Monitor, which also allows running commands in guests"
    if response.status == 403:
        return str(response).rstrip(".")
    return "the guest agent did not respond"
