"""Report the listed machines whose IP or MAC address also belongs to a running guest.

Proxmox allows that, and restored or cloned guests often have the original's addresses. No result
rules a conflict out.

Known limits:

- Only addresses on the same bridge name and VLAN tag are compared. That omits paused or frozen
  guests, the nodes, and other devices.
- A DHCP lease, or an address set inside a guest, counts only if running guests on one node report
  it. One of them must have it configured, or as the only IPv4 address of its only network device.
  A guest's interface is matched to a device by its MAC address, which a bridge or a bond inside
  the guest may lack. An address on a tunnel or a VLAN interface inside a guest is not compared.
- A running machine is compared only with the listed ones, so that a lookup stays quick. Only a list
  of up to three compares configured addresses across nodes, and the cloud-init addresses that no VM
  reports.
- A list of up to ten, and the advice on a reboot, also compare the stopped machines with up to 30
  other running guests, beginning with those of a similar name and size.
- If that leaves guests out, or their configurations cannot be read, the answer has a gap only for
  a machine with a static IP address.
"""

from collections.abc import Iterator
from functools import partial
from itertools import chain, combinations, starmap, takewhile
from typing import NamedTuple

from ....cluster.guests.agent import build_addresses_endpoint
from ....cluster.guests.config import GuestConfig, fetch_machines_with_configs
from ....cluster.guests.config_search import (
    GuestConfigs,
    fetch_first_optional_configs,
    record_unchecked_guests,
)
from ....cluster.guests.consistent_state import probe_outdated
from ....cluster.guests.machines import fetch_machines
from ....cluster.guests.networks import parse_mac
from ....diagnostics.rules.base import Finding, Severity
from ....diagnostics.rules.inside.addresses import (
    StartConflict,
    check_running_guests,
    check_starts_at_boot,
    describe_shared_addresses,
    find_start_conflicts,
    list_addresses,
)
from ....models import Machine
from ....text.formatting import group_by, inflect
from ....text.names import join_machine_names
from ....transport.reader import ClusterReader
from ..selection import Details, Selection


class ReportedAddress(NamedTuple):
    """An IP address that a running guest reports, and the network that it is on."""

    machine: Machine
    config: GuestConfig
    network: str
    address: str
    is_own: bool  # configured, or the only IPv4 address of the guest's only network device


def fetch_address_conflicts(selection: Selection) -> Details:
    """Compare the running machines of a list with details, and warn of starts.

    A long list warns only of the starts at boot. The machines must have their addresses.
    """
    reader = selection.reader
    guests = fetch_machines_with_configs(reader, [m for m in selection.live if not m.template])
    running = [(guest, config) for guest, config in guests if guest.status == "running"]
    findings = list(_check_running_machines(running)) if selection.has_few_machines else []
    findings += _check_reported_addresses(selection, running)
    reported_pairs = {*_list_pairs(finding) for finding in findings}
    for finding in check_running_guests(running):
        if not reported_pairs.issuperset(_list_pairs(finding)):
            findings.append(finding)
    if selection.has_many_machines:
        findings += check_starts_at_boot(guests, running)
    else:
        findings += [
            Finding(Severity.NOTICE, conflict.describe())
            for conflict in fetch_start_conflicts(selection)
            if conflict.machine.vm_id in selection.shown_ids
        ]
    return Details(findings=findings)


def _list_pairs(finding: Finding) -> Iterator[tuple[int, int]]:
    return combinations(sorted(guest.vm_id for guest in finding.machines), 2)


def _check_running_machines(running: GuestConfigs) -> Iterator[Finding]:
    for (first, first_config), (second, second_config) in combinations(running, 2):
        if addresses := describe_shared_addresses(first_config, second_config):
            text = (
                f"{first.label} and {second.label} are both running, and both are configured with "
                f"{addresses}. If they are on the same network, this can be an address conflict. "
                "Check the network settings of both."
            )
            yield Finding(Severity.WARNING, text, machines=[first, second])


def _check_reported_addresses(selection: Selection, running: GuestConfigs) -> Iterator[Finding]:
    """Warn of each IP address that several guests report, if one of them has it as its own.

    A clone keeps unused cloud-init settings, and keepalived or CARP share a further address on
    purpose. Bridges of one name on different nodes can be separate networks.
    """
    reports = _fetch_reported_addresses(selection.reader, running)
    groups = group_by(reports, lambda report: (report.machine.node, report.network, report.address))
    for (node, network, address), group in groups.items():
        guests = {report.machine.vm_id: report for report in group}.values()
        pairs = combinations((report.config for report in guests), 2)
        if selection.has_few_machines and all(starmap(describe_shared_addresses, pairs)):
            continue  # `_check_running_machines` warns of these guests
        if len(guests) > 1 and any(report.is_own for report in group):
            text = (
                f"{join_machine_names(report.machine for report in guests)} are running on {node} "
                f"and connected to {network}, and each reports IP address {address}. This can be "
                "an address conflict. Check their network settings, also inside the guests."
            )
            yield Finding(Severity.WARNING, text, machines=[report.machine for report in guests])


def _fetch_reported_addresses(
    reader: ClusterReader, running: GuestConfigs
) -> Iterator[ReportedAddress]:
    """Yield the addresses of each connected device. A tunnel or an inner bridge is on none."""
    for machine, config in running:
        if not machine.addresses:  # only the details ask a guest, and a row may omit some addresses
            continue
        macs_by_address = reader.fetch_dict(build_addresses_endpoint(machine))
        for device in filter(lambda interface: interface.is_connected, config.interfaces):
            addresses = [
                address
                for address, macs in macs_by_address.items()
                if parse_mac(device.mac_address) in macs or address in device.ip_addresses
            ]
            # Older nodes list only the last address of a container's interface.
            unlisted = device.ip_addresses if machine.type == "lxc" else ()
            ipv4 = {address for address in (*addresses, *unlisted) if ":" not in address}
            for address in addresses:
                is_only = len(config.interfaces) == 1 and ipv4 == {address}
                is_own = is_only or address in device.ip_addresses
                yield ReportedAddress(machine, config, device.network, address, is_own)


def fetch_start_conflicts(selection: Selection) -> list[StartConflict]:
    """Compare the stopped machines with the running guests, in one bounded search.

    A short list's problems and the advice on a reboot both call this, and share its requests.
    """
    reader = selection.reader
    known = fetch_machines_with_configs(reader, _list_described_machines(selection))
    stopped = [
        (machine, config) for machine, config in known if _may_start(selection, machine, config)
    ]
    if not stopped:
        return []
    others = _fetch_other_running_guests(selection, known, stopped)
    reachable = [guest for guest in others if guest.live or guest.node not in reader.timeouts]
    searched = fetch_first_optional_configs(reader, _sort_by_resemblance(reachable, stopped))
    running = [(machine, config) for machine, config in known if machine.status == "running"]
    conflicts = []
    unsettled = []
    for machine, config in stopped:
        if machine_conflicts := find_start_conflicts(machine, config, running + searched):
            conflicts += machine_conflicts
        elif _has_static_address(config):
            unsettled.append(machine)
    # A MAC address alone is no gap, or every stopped machine of a large cluster would have one.
    if unsettled:
        noun = inflect(unsettled, "IP address", "IP addresses")
        subject = f"whether other running guests have the {noun} of {join_machine_names(unsettled)}"
        record_unchecked_guests(reader, subject, others, searched)
    return conflicts


def _list_described_machines(selection: Selection) -> list[Machine]:
    """Return the machines whose configuration the answer reads in any case."""
    machines = selection.shown
    if selection.has_reboot_advice:
        machines = selection.filters.select_on_node(selection.all_machines)
    return [machine for machine in machines if machine.live and not machine.template]


def _may_start(selection: Selection, machine: Machine, config: GuestConfig) -> bool:
    """Whether a machine with an address is stopped, and is in a short list or starts at boot."""
    if not machine.is_off or not any(list_addresses(config)):
        return False
    is_in_short_list = machine.vm_id in selection.shown_ids and not selection.has_many_machines
    return is_in_short_list or config.starts_at_boot


def _has_static_address(config: GuestConfig) -> bool:
    return any(interface.ip_addresses for interface in config.interfaces if interface.is_connected)


def _fetch_other_running_guests(
    selection: Selection, known: GuestConfigs, stopped: GuestConfigs
) -> list[Machine]:
    """With a node filter, the selection has the other nodes' guests only as last reported.

    Their live lists would make the call wait for any hung node. Nearly every list has a stopped
    machine with a MAC address, so only a static IP address justifies that.
    """
    guests = selection.all_machines
    if (node := selection.filters.node) and any(_has_static_address(c) for _, c in stopped):
        guests = selection.filters.select_on_node(guests) + [
            guest
            for guest in fetch_machines(selection.reader, selection.reader.online)
            if guest.node != node and not probe_outdated(selection.history, guest)
        ]
    known_ids = {machine.vm_id for machine, _ in known}
    return [guest for guest in guests if guest.status == "running" and guest.vm_id not in known_ids]


def _sort_by_resemblance(guests: list[Machine], stopped: GuestConfigs) -> list[Machine]:
    """Put the likeliest original of each stopped machine first, then the second likeliest."""
    rankings = [sorted(guests, key=partial(_rank_as_original, machine)) for machine, _ in stopped]
    in_turn = chain.from_iterable(zip(*rankings, strict=True))
    return list({guest.vm_id: guest for guest in in_turn}.values())


def _rank_as_original(copy: Machine, guest: Machine) -> tuple[int, ...]:
    """A lower rank is a closer match. A copy usually keeps its size and part of its name."""
    shorter, longer = sorted([(copy.name or "").lower(), (guest.name or "").lower()], key=len)
    common_prefix = takewhile(lambda pair: pair[0] == pair[1], zip(shorter, longer, strict=False))
    return (
        shorter != longer,
        guest.type != copy.type,
        shorter not in longer,
        (guest.cpus, guest.memory_total) != (copy.cpus, copy.memory_total),
        -len(list(common_prefix)),
        guest.node != copy.node,
    )
