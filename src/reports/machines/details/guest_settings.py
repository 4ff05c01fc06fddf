"""The settings in a list of a few machines: VMs' CPU types and containers' IP settings.

IP settings are configured values, and a container can use others. For example, a file such as
/etc/.pve-ignore.resolv.conf stops Proxmox from applying them, which the API does not show. VMs have
none here, because the API does not show whether cloud-init has applied theirs.
"""

from ....cluster.guests.config import GuestConfig, fetch_machines_with_configs
from ....cluster.guests.networks import Interface
from ....cluster.nodes.name_servers import fetch_name_servers
from ....models import Machine
from ....text.formatting import join_present, join_truncated
from ....transport.endpoints import RESOURCES
from ....transport.reader import ClusterReader
from ..selection import Details, Selection

X86 = "x86_64"
# The values of `ip` and `ip6` that are not an address. If a device has neither option and no
# gateway, Debian keeps what was set inside the container. With any value, even manual, each start
# overwrites that (LXC/Setup/Debian.pm).
IPV4_MODES = {
    "": "no IPv4 address and no DHCPv4 in Proxmox",
    "dhcp": "DHCP",
    "manual": "IPv4 manual (Proxmox assigns no address)",
}
IPV6_MODES = {
    "auto": "IPv6 SLAAC",
    "dhcp": "DHCPv6",
    "manual": "IPv6 manual (Proxmox assigns no address)",
}
UNMANAGED = "left to the container, because its OS type is unmanaged"
OTHER_SETTINGS_IGNORED = "other settings are not applied, because the OS type is unmanaged"


def fetch_guest_settings(selection: Selection) -> Details:
    """Fetch each VM's CPU type and each container's IP settings."""
    details = Details()
    if not selection.has_few_machines:
        return details
    reader = selection.reader
    configs = fetch_machines_with_configs(reader, selection.live)
    guests = [(machine, config) for machine, config in configs if config.is_complete]
    containers = [(m, config) for m, config in guests if m.type == "lxc" and config.interfaces]
    nodes = {container.node for container, config in containers if _copies_name_servers(config)}
    servers_by_node = fetch_name_servers(reader, nodes)
    for container, config in containers:
        host_servers = servers_by_node.get(container.node, [])
        details.update(container, ip_settings=_format_ip_settings(config, host_servers))
    for machine, config in guests:
        if machine.type == "qemu":
            details.update(machine, cpu_type=_explain_cpu_type(reader, machine, config))
    return details


def _explain_cpu_type(reader: ClusterReader, vm: Machine, config: GuestConfig) -> str:
    """Describe a VM's CPU type. Nothing of `args` is quoted, because it can hold keys.

    The default is kvm64 only with KVM on x86 (`get_default_cpu_type` in qemu-server).
    """
    if config.has_cpu_in_args:
        return "set by the VM's args option"
    if config.cpu_type:
        return config.cpu_type
    is_x86 = (config.arch or _fetch_node_architecture(reader, vm.node)) == X86
    return "default (kvm64)" if is_x86 and not config.has_kvm_disabled else "default"


def _fetch_node_architecture(reader: ClusterReader, node: str) -> str | None:
    for row in reader.fetch_list(RESOURCES):
        if row["type"] == "node" and row["node"] == node:
            return str(row.get("host-arch", X86))  # Proxmox names only other architectures
    return None


def _format_ip_settings(config: GuestConfig, host_servers: list[str]) -> str:
    """Example: eth0: 10.0.0.5/24, gateway 10.0.0.1; name servers: 10.0.0.53, 10.0.0.54."""
    if config.ostype == "unmanaged":
        # Proxmox writes nothing into such a container, but sets up host-managed devices itself.
        interfaces = [interface for interface in config.interfaces if interface.is_host_managed]
        if not interfaces:
            return UNMANAGED
        # The node's DHCP client also writes /etc/resolv.conf (`manage_dhclient` in LXC.pm).
        name_servers = _uses_dhcp(interfaces) and "name servers: from DHCP, if it offers any"
        rest = join_present(name_servers, OTHER_SETTINGS_IGNORED, separator="; ")
    else:
        interfaces = config.interfaces
        rest = _format_name_servers(config, host_servers)
    return join_present(
        *map(_format_interface, interfaces),
        _lacks_ipv4_gateway(config.interfaces) and "no IPv4 gateway is set",
        rest,
        separator="; ",
    )


def _format_interface(interface: Interface) -> str:
    ipv4, ipv6 = interface.ipv4, interface.ipv6
    settings = join_present(
        IPV4_MODES.get(ipv4.address, ipv4.address),
        ipv4.gateway and f"gateway {ipv4.gateway}",
        ipv6.address and IPV6_MODES.get(ipv6.address, f"IPv6 {ipv6.address}"),
        ipv6.gateway and f"IPv6 gateway {ipv6.gateway}",
    )
    return f"{interface.name}: {settings}"


def _lacks_ipv4_gateway(interfaces: list[Interface]) -> bool:
    """Whether there is a static IPv4 address, but no device has a gateway or uses DHCP.

    One gateway serves the whole container. IPv6 needs none, because routers advertise theirs.
    """
    settings = [interface.ipv4 for interface in interfaces]
    has_static_address = any(ipv4.address not in IPV4_MODES for ipv4 in settings)
    may_have_gateway = any(ipv4.gateway or ipv4.address == "dhcp" for ipv4 in settings)
    return has_static_address and not may_have_gateway


def _copies_name_servers(config: GuestConfig) -> bool:
    """Without `nameserver`, each start copies the node's servers, even if `searchdomain` is set."""
    return config.ostype != "unmanaged" and not config.name_servers


def _format_name_servers(config: GuestConfig, host_servers: list[str]) -> str:
    """The API does not show which servers a running container has copied, so none is judged."""
    if config.name_servers:
        servers = join_truncated(config.name_servers)
    elif host_servers:
        present = ", ".join(host_servers)
        servers = f"copied from the host at each start, and the host now has {present}"
    else:
        servers = "copied from the host"
    remark = " (DHCP can replace them)" if _uses_dhcp(config.interfaces) else ""
    return f"name servers: {servers}{remark}"


def _uses_dhcp(interfaces: list[Interface]) -> bool:
    return any("dhcp" in (i.ipv4.address, i.ipv6.address) for i in interfaces)
