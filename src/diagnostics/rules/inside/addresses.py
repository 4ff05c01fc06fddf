"""Compare the IP and MAC addresses in the configurations of guests. No request is sent."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from ....cluster.guests.config import GuestConfig
from ....cluster.guests.config_search import GuestConfigs
from ....cluster.nodes.reboot_impact import is_locked_at_boot
from ....models import Machine
from ....text.formatting import group_by, inflect, join_truncated
from ....text.names import join_machine_labels, join_machine_names
from ..base import Finding, Severity

type NetworkAddress = tuple[str, str]  # Example: ("vmbr0 VLAN 20", "IP address 10.0.0.53")


class StartConflict(NamedTuple):
    """A stopped machine, and the running guests that are configured with some of its addresses."""

    machine: Machine
    holders: list[Machine]
    addresses: str
    starts_at_boot: bool

    def describe_holders(self) -> str:
        verb = inflect(self.holders, "is", "are")
        return (
            f"{join_machine_labels(self.holders)} {verb} running, and {verb} also configured with "
            f"{self.addresses}"
        )

    def describe(self) -> str:
        machine = self.machine
        text = (
            f"Starting {machine.short} can cause an address conflict: {self.describe_holders()}. "
            f"Ask the user before starting {machine.short}."
        )
        if self.starts_at_boot and not (machine.managed or is_locked_at_boot(machine)):
            text += (
                f" Start at boot is on, so the next boot of {machine.node} can cause the conflict "
                "too."
            )
        return text


def may_start_at_boot(machine: Machine) -> bool:
    """Whether a machine is stopped, and neither HA nor a lock overrides its Start at boot."""
    return machine.status == "stopped" and not (machine.managed or machine.lock)


def check_running_guests(running: GuestConfigs) -> Iterator[Finding]:
    """Report the guests that share a configured address on one node and network.

    A VM's IP address does not count, because a clone keeps cloud-init settings that it may not use.
    Bridges of one name on different nodes can be separate networks.
    """
    guests = {guest.vm_id: guest for guest, _ in running}
    ids_by_address: dict[tuple[str, NetworkAddress], set[int]] = defaultdict(set)
    for guest, config in running:
        for address in list_addresses(config, with_ips=guest.type == "lxc"):
            ids_by_address[guest.node, address].add(guest.vm_id)
    for ids, keys in group_by(ids_by_address, lambda key: frozenset(ids_by_address[key])).items():
        if len(ids) > 1:
            group = [guests[vm_id] for vm_id in sorted(ids)]
            pair = f"{group[0].short} and {group[1].short}"
            names = pair if len(group) == 2 else join_machine_names(group)
            text = (
                f"{names} are running on {group[0].node}, and each is configured with "
                f"{_format_addresses(address for _, address in keys)}. This can be an address "
                "conflict. Check their network settings."
            )
            yield Finding(Severity.WARNING, text, machines=group)


def check_starts_at_boot(guests: GuestConfigs, running: GuestConfigs) -> Iterator[Finding]:
    """Report the stopped guests that their node's boot would start with an address in use."""
    for guest, config in guests:
        if may_start_at_boot(guest) and config.starts_at_boot:
            for conflict in find_start_conflicts(guest, config, running):
                yield Finding(Severity.NOTICE, conflict.describe())


def find_start_conflicts(
    machine: Machine, config: GuestConfig, running: GuestConfigs
) -> list[StartConflict]:
    groups = group_by(running, lambda pair: describe_shared_addresses(config, pair[1]))
    return [
        StartConflict(machine, [guest for guest, _ in group], addresses, config.starts_at_boot)
        for addresses, group in groups.items()
        if addresses
    ]


def describe_shared_addresses(first: GuestConfig, second: GuestConfig) -> str:
    """Name the addresses that two guests have on one bridge and VLAN, or return "".

    Example: IP address 10.0.0.53 and MAC address BC:24:11:00:00:01 on vmbr0 VLAN 20
    """
    taken = set(list_addresses(second))
    return _format_addresses(pair for pair in list_addresses(first) if pair in taken)


def _format_addresses(pairs: Iterable[NetworkAddress]) -> str:
    shared = dict.fromkeys(pairs)
    return join_truncated(
        f"{' and '.join(address for _, address in group)} on {network}"
        for network, group in group_by(shared, lambda pair: pair[0]).items()
    )


def list_addresses(config: GuestConfig, with_ips: bool = True) -> Iterator[NetworkAddress]:
    """Yield the network and the labelled address for each address of a connected interface."""
    for interface in config.interfaces:
        if interface.is_connected:
            for address in interface.ip_addresses if with_ips else ():
                yield interface.network, f"IP address {address}"
            if interface.mac_address:
                yield interface.network, f"MAC address {interface.mac_address}"
