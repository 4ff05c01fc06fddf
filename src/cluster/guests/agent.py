"""Fetch data from inside guests: IP addresses and, for VMs, file system usage.

CDs, read-only images such as snaps, the pseudo file systems of BSD, and Windows volumes without a
drive letter or mount point are ignored.
"""

import re
from collections.abc import Callable, Collection, Iterable
from ipaddress import ip_address, ip_network

from ...models import FileSystem, Machine, ProxmoxError
from ...text.sanitize import quote, sanitize
from ...transport.agent_queue import build_silence_entry
from ...transport.cache import Ttl
from ...transport.endpoint import NO_GAP, Endpoint
from ...transport.reader import ClusterReader
from ...transport.values import Row, parse_int, parse_rows
from ..tasks.task import Task
from .config import fetch_machines_with_configs
from .networks import parse_ip, parse_mac
from .quiescing import fetch_quiescing_risks

AGENT_TIMEOUT = 16.0  # includes the wait in the node's queue, where a silent agent takes 3 s
CONTAINER_TIMEOUT = 3.4
ADDRESS_SEARCH_TIMEOUT = 8.0
REFUSED = 200  # the HTTP status with which Proxmox passes on a guest agent's refusal
# Interfaces for containers and VMs inside a guest are not reachable from outside. Docker,
# Kubernetes and Windows reuse their addresses everywhere, so a search would find the wrong machine.
# So do the tunnels of 464XLAT (clat) and of Cloudflare WARP (wgcf).
INTERNAL_INTERFACE_PATTERN = re.compile(
    r"docker|podman|hassio|br-[0-9a-f]{12}$|virbr|lxc|lxd|incus|pterodactyl|clat|wgcf"
    r"|cilium|cni|flannel|kube|nodelocaldns|tunl|vxlan\.calico|vEthernet \((WSL|Default Switch)"
)
# Every host that uses 464XLAT takes an address from this range (RFC 7335), on any interface.
INTERNAL_NETWORK = ip_network("192.0.0.0/29")
# WARP's own client can instead have a unique address, at which an organisation's devices reach it.
WARP_INTERFACE, SHARED_WARP_ADDRESS = "CloudflareWARP", "172.16.0.2"
VLAN_INTERFACE_PATTERN = re.compile(r"\.\d|vlan", re.IGNORECASE)  # Examples: eth0.20, vlan20
READ_ONLY_FILE_SYSTEMS = ("cd9660", "cdfs", "erofs", "iso9660", "squashfs", "udf")
PSEUDO_FILE_SYSTEMS = ("devfs", "fdescfs", "kernfs", "linprocfs", "linsysfs", "procfs", "ptyfs")
ALWAYS_FULL_FILE_SYSTEMS = READ_ONLY_FILE_SYSTEMS + PSEUDO_FILE_SYSTEMS
WINDOWS_RESERVED_PARTITION = "System Reserved"  # for boot and recovery; always nearly full
NEEDS_VM_MONITOR = (
    "Proxmox VE 8 shows a VM's addresses and disk usage only with VM.Monitor, which also allows "
    "running commands in guests"
)

type AddressResponses = dict[int, tuple[str, ...] | ProxmoxError]  # by vm_id
type FileSystemResponses = dict[int, list[FileSystem] | ProxmoxError]  # by vm_id
type MacsByAddress = dict[str, set[str]]  # of the interfaces that have an IP address


def fetch_addresses(
    reader: ClusterReader,
    machines: Iterable[Machine],
    timeout: float | None = None,
    throttle: bool = False,
    tasks: list[Task] | None = None,
) -> AddressResponses:
    """Fetch IP addresses from each VM's guest agent and from each container's node.

    A VM that may be quiesced is not asked, and gets an error that says so. A caller that has the
    machines' latest `tasks` saves a request. `throttle` limits the concurrent requests for
    containers; those for VMs always wait in a queue.
    """
    guests = sorted(machines, key=lambda machine: machine.type)  # containers respond at once
    skipped = fetch_quiescing_risks(reader, guests, tasks)
    endpoints = {
        machine.vm_id: build_addresses_endpoint(machine, timeout, throttle)
        for machine in guests
        if machine.vm_id not in skipped
    }
    responses = {
        vm_id: tuple(response) if isinstance(response, dict) else response
        for vm_id, response in reader.fetch_many(endpoints).items()
    }
    return {**responses, **skipped}


def build_addresses_endpoint(
    machine: Machine, timeout: float | None = None, throttle: bool = False
) -> Endpoint[MacsByAddress]:
    """Return the API endpoint that lists a guest's IP addresses."""
    if machine.type == "qemu":
        return _build_query(machine, "network-get-interfaces", parse_addresses, timeout)
    return Endpoint(
        f"{machine.path}/interfaces",
        NO_GAP,
        timeout or CONTAINER_TIMEOUT,
        throttle_per_node=throttle,
        parse=parse_addresses,
    )


def _build_query[T](
    vm: Machine, command: str, parse: Callable[[object], T], timeout: float | None = None
) -> Endpoint[T]:
    """Return a query's endpoint. A silent agent is remembered, unless the VM has just started."""
    return Endpoint(
        f"{vm.path}/agent/{command}",
        NO_GAP,  # many guests have no agent
        timeout or AGENT_TIMEOUT,
        cache_ttl=Ttl.SILENT_AGENT if (vm.uptime or 0) > Ttl.SILENT_AGENT else 0,
        parse=parse,
    )


def forget_silence(reader: ClusterReader, vm: Machine) -> None:
    """Let the next query reach a VM's guest agent, even if that was silent a short while ago."""
    reader.invalidate(build_silence_entry(build_addresses_endpoint(vm)))


def fetch_machines_with_address(
    reader: ClusterReader, machines: list[Machine], text: str | None
) -> tuple[list[Machine], AddressResponses]:
    """Find the machines that have the IP or MAC address given in `text`.

    Returns (matching machines, responses by vm_id). Each response holds a guest's IP addresses or
    an error. No request is sent if `text` is not an address.
    """
    ip = parse_ip(text)
    address = ip or parse_mac(text)
    if not address:
        return [], {}
    running = [machine for machine in machines if machine.live and machine.status == "running"]
    responses = (
        fetch_addresses(reader, running, ADDRESS_SEARCH_TIMEOUT, throttle=True) if ip else {}
    )
    reported = {vm_id: ips for vm_id, ips in responses.items() if isinstance(ips, tuple)}
    owners = [machine for machine in running if address in reported.get(machine.vm_id, ())]
    if not owners:
        others = [machine for machine in machines if machine.live and machine.vm_id not in reported]
        configs = fetch_machines_with_configs(reader, others)
        owners = [machine for machine, config in configs if address in config.addresses]
    return owners, responses


def has_answered(response: tuple[str, ...] | ProxmoxError) -> bool:
    """Whether a guest agent answered the request for addresses, even if with a refusal."""
    return isinstance(response, tuple) or response.status == REFUSED


def lacks_vm_monitor(error: ProxmoxError) -> bool:
    return "VM.Monitor" in error.detail


def fetch_file_systems(reader: ClusterReader, vms: Collection[Machine]) -> FileSystemResponses:
    """Ask each VM's guest agent. A VM that may be quiesced gets an error that says so instead."""
    skipped = fetch_quiescing_risks(reader, vms)
    queries = {
        vm.vm_id: _build_query(vm, "get-fsinfo", parse_file_systems)
        for vm in vms
        if vm.vm_id not in skipped
    }
    return {**reader.fetch_many(queries), **skipped}


def parse_addresses(interfaces: object) -> MacsByAddress:
    """Return the IP addresses in a guest's list of network interfaces, IPv4 first.

    A VLAN interface has the MAC address of its device but is on another network, so it gets none.

    The guest controls this data, so anything that is not a valid address is dropped. Raises
    ProxmoxError if a guest agent refuses the command.
    """
    result = interfaces.get("result") if isinstance(interfaces, dict) else None
    if isinstance(result, dict) and isinstance(error := result.get("error"), dict):
        reason = quote(sanitize(error.get("desc") or error.get("class")))
        raise ProxmoxError(f"the guest agent refused the request: {reason}", status=REFUSED)
    macs_by_address: MacsByAddress = {}
    for interface in _parse_agent_rows(interfaces):
        name = str(interface.get("name"))
        addresses = _parse_interface_addresses(interface)
        is_shared_tunnel = name == WARP_INTERFACE and SHARED_WARP_ADDRESS in addresses
        if is_shared_tunnel or INTERNAL_INTERFACE_PATTERN.match(name):
            continue
        mac = parse_mac(interface.get("hardware-address", interface.get("hwaddr")))
        for address in addresses:
            macs = macs_by_address.setdefault(address, set())
            if mac and not VLAN_INTERFACE_PATTERN.search(name):
                macs.add(mac)
    return dict(sorted(macs_by_address.items(), key=lambda item: ":" in item[0]))


def _parse_interface_addresses(interface: Row) -> list[str]:
    values = [row.get("ip-address") for row in _parse_agent_rows(interface.get("ip-addresses"))]
    addresses = map(parse_ip, values or (interface.get("inet"), interface.get("inet6")))
    return [ip for ip in addresses if ip and ip_address(ip) not in INTERNAL_NETWORK]


def _parse_agent_rows(data: object) -> list[Row]:
    """Return the rows of a guest's response, without the guest agent's `result` wrapper."""
    return parse_rows(data.get("result") if isinstance(data, dict) else data)


def parse_file_systems(file_systems: object) -> list[FileSystem]:
    """Parse a guest agent's get-fsinfo response into the VM's writable file systems.

    A device with several mount points is listed once, under the shortest path. Old guest agents
    report no sizes, so their file systems are omitted. A refusal gives an empty list.
    """
    rows = _parse_agent_rows(file_systems)
    root_images = {str(row["name"]) for row in rows if _is_root_image(row)}
    by_device: dict[str, FileSystem] = {}
    for row in sorted(rows, key=lambda row: len(str(row.get("mountpoint")))):
        mountpoint = sanitize(row.get("mountpoint"), 80)
        device = str(row.get("name") or mountpoint)
        used = parse_int(row.get("used-bytes"))
        total = parse_int(row.get("total-bytes"))
        is_always_full = str(row.get("type")).lower() in ALWAYS_FULL_FILE_SYSTEMS
        if is_always_full or device in root_images or mountpoint == WINDOWS_RESERVED_PARTITION:
            continue
        if used is not None and total:
            by_device.setdefault(device, FileSystem(mountpoint, used, total))
    return list(by_device.values())


def _is_root_image(row: Row) -> bool:
    """Kairos mounts such an image read-only, which a guest agent does not show."""
    is_on_loop_device = str(row.get("name")).startswith("loop")
    return is_on_loop_device and row.get("type") == "ext2" and row.get("mountpoint") == "/"
