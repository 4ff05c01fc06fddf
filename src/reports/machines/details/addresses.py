"""Fetch the running guests' IP addresses, or say why they are unknown."""

from collections.abc import Iterable

from ....cluster.guests.agent import (
    NEEDS_VM_MONITOR,
    AddressResponses,
    fetch_addresses,
    lacks_vm_monitor,
)
from ....cluster.guests.config import fetch_machines_with_configs
from ....models import Machine, ProxmoxError
from ....text.formatting import group_by
from ....text.names import format_names_or_ids
from ....transport.errors import is_timeout
from ..selection import Details, Selection
from .file_systems import fetch_file_system_details

MAX_ADDRESSES = 10


def fetch_guest_details(selection: Selection) -> Details:
    """Fetch the addresses of running guests, and the file systems of running VMs.

    In a short list, a VM that reports no address gets its configured ones. The guest may not use
    them: an edit shows in the configuration at once, and `cicustom` can override them.
    """
    details = Details()
    reader = selection.reader
    running = [machine for machine in selection.live if machine.status == "running"]
    responses = fetch_addresses(reader, running)
    addresses = {vm_id: result for vm_id, result in responses.items() if isinstance(result, tuple)}
    for machine in running:
        known = addresses.get(machine.vm_id, ())
        shown = known[:MAX_ADDRESSES]
        omitted = known[MAX_ADDRESSES:]
        details.update(machine, addresses=shown, more_addresses=len(omitted))
    without_address = [machine for machine in running if not addresses.get(machine.vm_id)]
    details.notes += describe_missing_addresses(without_address, responses)
    if not selection.has_many_machines:
        for machine, config in fetch_machines_with_configs(reader, without_address):
            if config.has_cloud_init_drive:  # without one, Proxmox does not apply `ipconfig`
                details.update(machine, configured_addresses=config.ip_addresses)

    vms = [machine for machine in running if machine.type == "qemu"]
    details.merge(fetch_file_system_details(reader, vms, responses))
    return details


def describe_missing_addresses(
    machines: Iterable[Machine], responses: AddressResponses
) -> list[str]:
    """Say which guests have no known IP address, with one line per reason."""
    guests_by_reason = group_by(
        machines, lambda machine: _describe_why_address_is_unknown(machine, responses)
    )
    return [
        f"No IP address is known for {format_names_or_ids(guests)}: {reason}."
        for reason, guests in guests_by_reason.items()
    ]


def _describe_why_address_is_unknown(machine: Machine, responses: AddressResponses) -> str:
    response = responses.get(machine.vm_id)
    if not machine.live:
        return "the node did not respond"
    if response is None:
        return "the status is unknown" if machine.status == "unknown" else "not running"
    if not isinstance(response, ProxmoxError):
        return "the guest reports none"
    if "No QEMU guest agent configured" in response.detail:
        return "the QEMU Guest Agent option is disabled"
    if lacks_vm_monitor(response):
        return NEEDS_VM_MONITOR
    if is_timeout(response):
        return "Proxmox did not respond in time"
    return (str(response) if response.status == 403 else response.cause).rstrip(".")
