"""What guests say: their addresses and, for a VM, how full its disks are."""

import re
from collections.abc import Iterable
from typing import Any

from ..models import FileSystem, Machine
from ..text.sanitize import clean
from ..transport.endpoint import DETAIL_TIMEOUT, Source
from ..transport.reader import View
from ..transport.values import Row, integer, rows_of
from .guest_config import get_configurations, read_ip, read_mac

SEARCH_TIMEOUT = 8.0
# Interfaces of a guest's own containers and VMs, which nobody outside reaches. Docker, Kubernetes
# and Windows give the same addresses everywhere, so a search would find the wrong machine.
INSIDE = re.compile(
    r"docker|podman|hassio|br-[0-9a-f]{12}$|virbr|lxc|lxd|incus"
    r"|cilium|cni|flannel|kube|nodelocaldns|tunl|vxlan\.calico|vEthernet \((WSL|Default Switch)"
)
IMAGES = ("cdfs", "erofs", "iso9660", "squashfs", "udf")  # read-only, so they are always full
NO_LETTER = "System Reserved"  # Windows' boot and recovery partitions, which are nearly full

Told = dict[int, Any]  # by vm_id, the addresses of each guest, or the ProxmoxError instead of them


def ask_addresses(
    view: View,
    machines: Iterable[Machine],
    seconds: float = DETAIL_TIMEOUT,
    is_search: bool = False,
) -> Told:
    """Ask these guests for their addresses: a VM's agent or a container's node tells them."""
    sources = {}
    for machine in sorted(machines, key=lambda machine: machine.type):  # containers answer at once
        what = "agent/network-get-interfaces" if machine.type == "qemu" else "interfaces"
        path = f"{machine.path}/{what}"
        source = Source(path, seconds=seconds, is_single=is_search, read=read_addresses)
        sources[machine.vm_id] = source
    return view.read(sources)


def find_address(
    view: View, machines: list[Machine], text: str | None
) -> tuple[list[Machine], Told]:
    """Return the machines that have an IP or MAC address, and what guests told of theirs.

    Asks nobody if the text is no address.
    """
    ip = read_ip(text)
    if not (address := ip or read_mac(text)):
        return [], {}
    running = [each for each in machines if each.live and each.status == "running"]
    told = ask_addresses(view, running, SEARCH_TIMEOUT, is_search=True) if ip else {}
    answered = {vm_id for vm_id, answer in told.items() if isinstance(answer, tuple)}
    having = [each for each in running if each.vm_id in answered and address in told[each.vm_id]]
    if not having:
        others = [each for each in machines if each.live and each.vm_id not in answered]
        found = get_configurations(view, others)
        having = [m for m in others if m.vm_id in found and address in found[m.vm_id].addresses]
    return having, told


def ask_disks(view: View, vms: Iterable[Machine]) -> dict[int, list[FileSystem]]:
    """Return the file systems of VMs whose agents have just answered, by vm_id.

    One that does not answer keeps one of its node's few workers busy for seconds.
    """
    sources = {vm.vm_id: Source(f"{vm.path}/agent/get-fsinfo", seconds=1.0) for vm in vms}
    return {vm_id: read_disks(answer) for vm_id, answer in view.read(sources).items()}


def read_addresses(interfaces: Any) -> tuple[str, ...]:
    """Return a guest's IP addresses, IPv4 first, from what it says about its interfaces.

    Its owner wrote that, so only addresses get through.
    """
    found: list[str | None] = []
    for interface in _rows_in(interfaces):
        if not INSIDE.match(str(interface.get("name"))):
            listed = [each.get("ip-address") for each in _rows_in(interface.get("ip-addresses"))]
            found += map(read_ip, listed or (interface.get("inet"), interface.get("inet6")))
    return tuple(sorted(dict.fromkeys(filter(None, found)), key=lambda address: ":" in address))


def _rows_in(answer: Any) -> list[Row]:
    """Return the rows of an answer that a guest made up. An agent's are in its `result`."""
    return rows_of(answer.get("result") if isinstance(answer, dict) else answer)


def read_disks(file_systems: Any) -> list[FileSystem]:
    """Return a VM's file systems that can fill up: each device once, by its shortest mount point.

    Old agents do not tell the sizes.
    """
    found: dict[str, FileSystem] = {}
    for row in sorted(_rows_in(file_systems), key=lambda row: len(str(row.get("mountpoint")))):
        mountpoint = clean(row.get("mountpoint"), 80)
        used, total = integer(row.get("used-bytes")), integer(row.get("total-bytes"))
        is_disk = str(row.get("type")).lower() not in IMAGES and mountpoint != NO_LETTER
        if is_disk and used is not None and total:
            device = str(row.get("name") or mountpoint)
            found.setdefault(device, FileSystem(mountpoint, used, total))
    return list(found.values())
