"""What guests say: their addresses and, for a VM, how full its disks are."""

import re
from collections.abc import Iterable
from typing import Any

from ..models import FileSystem, Machine
from ..text.sanitize import sanitize
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.reader import ClusterReader
from ..transport.values import Row, parse_int, parse_rows
from .guest_config import fetch_configs, parse_ip, parse_mac

SEARCH_TIMEOUT = 8.0
# Interfaces of a guest's own containers and VMs, which nobody outside reaches. Docker, Kubernetes
# and Windows give the same addresses everywhere, so a search would find the wrong machine.
INSIDE = re.compile(
    r"docker|podman|hassio|br-[0-9a-f]{12}$|virbr|lxc|lxd|incus"
    r"|cilium|cni|flannel|kube|nodelocaldns|tunl|vxlan\.calico|vEthernet \((WSL|Default Switch)"
)
IMAGES = ("cdfs", "erofs", "iso9660", "squashfs", "udf")  # read-only, so they are always full
NO_LETTER = "System Reserved"  # Windows' boot and recovery partitions, which are nearly full

AddressResponses = dict[
    int, Any
]  # by vm_id, the addresses of each guest, or the ProxmoxError instead of them


def fetch_addresses(
    reader: ClusterReader,
    machines: Iterable[Machine],
    seconds: float = DETAIL_TIMEOUT,
    is_search: bool = False,
) -> AddressResponses:
    """Ask these guests for their addresses: a VM's agent or a container's node tells them."""
    containers_first = sorted(machines, key=lambda machine: machine.type)  # they respond at once
    return reader.fetch_many(
        {m.vm_id: addresses_endpoint(m, seconds, is_search) for m in containers_first}
    )


def addresses_endpoint(
    machine: Machine, timeout: float = DETAIL_TIMEOUT, throttle: bool = False
) -> Endpoint[tuple[str, ...]]:
    """Return the endpoint for a guest's IP addresses."""
    resource = "agent/network-get-interfaces" if machine.type == "qemu" else "interfaces"
    path = f"{machine.path}/{resource}"
    return Endpoint(path, timeout=timeout, throttle_per_node=throttle, parse=parse_addresses)


def fetch_address_owners(
    reader: ClusterReader, machines: list[Machine], text: str | None
) -> tuple[list[Machine], AddressResponses]:
    """Return the machines that have an IP or MAC address, and what guests told of theirs.

    Asks nobody if the text is no address.
    """
    ip = parse_ip(text)
    if not (address := ip or parse_mac(text)):
        return [], {}
    running = [each for each in machines if each.live and each.status == "running"]
    told = fetch_addresses(reader, running, SEARCH_TIMEOUT, is_search=True) if ip else {}
    answered = {vm_id for vm_id, answer in told.items() if isinstance(answer, tuple)}
    having = [each for each in running if each.vm_id in answered and address in told[each.vm_id]]
    if not having:
        others = [each for each in machines if each.live and each.vm_id not in answered]
        found = fetch_configs(reader, others)
        having = [m for m in others if m.vm_id in found and address in found[m.vm_id].addresses]
    return having, told


def fetch_file_systems(
    reader: ClusterReader, vms: Iterable[Machine]
) -> dict[int, list[FileSystem]]:
    """Return the file systems of VMs whose agents have just answered, by vm_id.

    One that does not answer keeps one of its node's few workers busy for seconds.
    """
    endpoints = {vm.vm_id: Endpoint(f"{vm.path}/agent/get-fsinfo", timeout=1.0) for vm in vms}
    return {
        vm_id: parse_file_systems(answer) for vm_id, answer in reader.fetch_many(endpoints).items()
    }


def parse_addresses(interfaces: Any) -> tuple[str, ...]:
    """Return a guest's IP addresses, IPv4 first, from what it says about its interfaces.

    Its owner wrote that, so only addresses get through.
    """
    found: list[str | None] = []
    for interface in _rows_in(interfaces):
        if not INSIDE.match(str(interface.get("name"))):
            listed = [each.get("ip-address") for each in _rows_in(interface.get("ip-addresses"))]
            found += map(parse_ip, listed or (interface.get("inet"), interface.get("inet6")))
    return tuple(sorted(dict.fromkeys(filter(None, found)), key=lambda address: ":" in address))


def _rows_in(answer: Any) -> list[Row]:
    """Return the rows of an answer that a guest made up. An agent's are in its `result`."""
    return parse_rows(answer.get("result") if isinstance(answer, dict) else answer)


def parse_file_systems(file_systems: Any) -> list[FileSystem]:
    """Return a VM's file systems that can fill up: each device once, by its shortest mount point.

    Old agents do not tell the sizes.
    """
    found: dict[str, FileSystem] = {}
    for row in sorted(_rows_in(file_systems), key=lambda row: len(str(row.get("mountpoint")))):
        mountpoint = sanitize(row.get("mountpoint"), 80)
        used, total = parse_int(row.get("used-bytes")), parse_int(row.get("total-bytes"))
        is_disk = str(row.get("type")).lower() not in IMAGES and mountpoint != NO_LETTER
        if is_disk and used is not None and total:
            device = str(row.get("name") or mountpoint)
            found.setdefault(device, FileSystem(mountpoint, used, total))
    return list(found.values())
