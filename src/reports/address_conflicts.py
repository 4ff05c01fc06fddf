"""Report the listed machines whose IP or MAC address is also configured on a running guest.

Proxmox allows that, and restored or cloned guests often have the original's addresses. Only the
configurations are compared, and no guest agent is asked, so no result rules a conflict out.
"""

from collections.abc import Iterator
from itertools import combinations

from ..cluster.inventory.config_search import (
    GuestConfigs,
    fetch_first_configs,
    record_unchecked_guests,
)
from ..cluster.inventory.guest_config import GuestConfig, fetch_machines_with_configs
from ..cluster.inventory.machines import fetch_machines
from ..diagnostics.rules.base import Finding, Severity
from ..models import Machine
from ..text.formatting import group_by, inflect, join_truncated
from ..text.names import join_machine_labels
from ..transport.reader import ClusterReader
from .selection import Details, Selection


def fetch_address_conflicts(selection: Selection) -> Details:
    """Compare the listed machines with each other, and stopped ones with other running guests."""
    machines = [machine for machine in selection.live if not machine.template]
    listed = fetch_machines_with_configs(selection.reader, machines)
    running = [(machine, config) for machine, config in listed if machine.status == "running"]
    findings = list(_check_running_machines(running))
    for machine, config in listed:
        if machine.status == "stopped":
            findings += _check_stopped_machine(selection.reader, machine, config, running)
    return Details(findings=findings)


def _check_running_machines(running: GuestConfigs) -> Iterator[Finding]:
    for (first, first_config), (second, second_config) in combinations(running, 2):
        if addresses := _describe_shared_addresses(first_config, second_config):
            text = (
                f"{first.label} and {second.label} are both running, and both are configured with "
                f"{addresses}. If they are on the same network, this is an address conflict. Check "
                "the network settings of both."
            )
            yield Finding(Severity.WARNING, text)


def _check_stopped_machine(
    reader: ClusterReader, machine: Machine, config: GuestConfig, listed: GuestConfigs
) -> Iterator[Finding]:
    """Compare with the `listed` running machines. Only a static IP address justifies a search."""
    has_static_address = any(i.ip_addresses for i in config.interfaces if i.is_connected)
    unlisted = _fetch_unlisted_guests(reader, machine, listed) if has_static_address else []
    searched = fetch_first_configs(reader, unlisted)
    holders = group_by(listed + searched, lambda pair: _describe_shared_addresses(config, pair[1]))
    holders.pop("", None)
    if not holders:
        subject = f"whether other running guests have the IP address of {machine.short}"
        record_unchecked_guests(reader, subject, unlisted, searched)
    for addresses, group in holders.items():
        guests = [guest for guest, _ in group]
        verb = inflect(guests, "is", "are")
        text = (
            f"Starting {machine.short} would cause an address conflict: "
            f"{join_machine_labels(guests)} {verb} running, and {verb} also configured with "
            f"{addresses}. Ask the user before starting {machine.short}."
        )
        yield Finding(Severity.NOTICE, text)


def _fetch_unlisted_guests(
    reader: ClusterReader, machine: Machine, listed: GuestConfigs
) -> list[Machine]:
    """Return the other running guests. Those that may be the machine's original come first."""
    known_ids = {machine.vm_id, *(guest.vm_id for guest, _ in listed)}
    # With a node filter, the selection has the other nodes' guests only as last reported.
    guests = [
        guest
        for guest in fetch_machines(reader, reader.online)
        if guest.status == "running" and guest.vm_id not in known_ids
    ]
    return sorted(
        guests,
        key=lambda g: (g.name != machine.name, g.type != machine.type, g.node != machine.node),
    )


def _describe_shared_addresses(first: GuestConfig, second: GuestConfig) -> str:
    """Name the addresses that two guests have on one bridge and VLAN, or return "".

    Example: IP address 10.0.0.53 and MAC address BC:24:11:00:00:01 on vmbr0 VLAN 20
    """
    taken = set(_list_addresses(second))
    shared = dict.fromkeys(pair for pair in _list_addresses(first) if pair in taken)
    return join_truncated(
        f"{' and '.join(address for _, address in group)} on {network}"
        for network, group in group_by(shared, lambda pair: pair[0]).items()
    )


def _list_addresses(config: GuestConfig) -> Iterator[tuple[str, str]]:
    """Yield the network and the labelled address for each address of a connected interface."""
    for interface in config.interfaces:
        if interface.is_connected:
            for address in interface.ip_addresses:
                yield interface.network, f"IP address {address}"
            if interface.mac_address:
                yield interface.network, f"MAC address {interface.mac_address}"
