"""A guest's network devices and addresses."""

import re
from ipaddress import ip_interface
from typing import NamedTuple

from ...text.formatting import join_present
from ...text.sanitize import sanitize
from ...transport.values import Row, parse_bool
from .properties import MAX_VALUE_CHARS, Properties, parse_properties

INTERFACE_OPTION = re.compile(r"(net|ipconfig)(\d+)")
MAC_ADDRESS = re.compile(r"([0-9a-f]{2}:){5}[0-9a-f]{2}", re.IGNORECASE)  # as Proxmox stores it


class IpSettings(NamedTuple):
    """The IPv4 or IPv6 settings of a network device, as configured. Unset values are empty."""

    address: str  # with its prefix, or dhcp, auto (only IPv6) or manual
    gateway: str


class Interface(NamedTuple):
    """A guest's network device."""

    name: str  # inside a container, or else the option. Examples: eth0, net0
    bridge: str
    network: str  # the bridge and the VLAN, or "" without a bridge. Example: vmbr0 VLAN 20
    trunks: str  # the tagged VLANs. Example: 30;40
    is_link_down: bool
    mac_address: str
    ip_addresses: tuple[str, ...]  # only static ones
    has_static_address: bool  # for IPv4, or for IPv6 if it has no IPv4
    ipv4: IpSettings
    ipv6: IpSettings
    is_host_managed: bool  # the node applies the IP settings, instead of the container

    @property
    def is_connected(self) -> bool:
        return bool(self.network) and not self.is_link_down

    @property
    def label(self) -> str:
        """Example: vmbr0 VLAN 20 with tagged VLANs 30/40 (disconnected)"""
        return join_present(
            self.network,
            self.trunks and f"with tagged VLANs {self.trunks.replace(';', '/')}",
            self.is_link_down and "(disconnected)",
            separator=" ",
        )


def parse_interfaces(config: Row) -> list[Interface]:
    """A container's IP addresses are in netN. A VM's are in ipconfigN, if it uses cloud-init."""
    numbers = {match[2] for option in config if (match := INTERFACE_OPTION.fullmatch(option))}
    return [
        _parse_interface(
            f"net{number}",
            parse_properties(config.get(f"net{number}", ""))
            | parse_properties(config.get(f"ipconfig{number}", "")),
        )
        for number in sorted(numbers)
    ]


def _parse_interface(option: str, properties: Properties) -> Interface:
    network = join_present(properties.get("bridge"), properties.get("tag"), separator=" VLAN ")
    ip_addresses = (parse_ip(properties.get(key)) for key in ("ip", "ip6"))
    # The key of a VM's MAC address is the model of its network device.
    mac_address = next((text for text in properties.values() if MAC_ADDRESS.fullmatch(text)), "")
    return Interface(
        name=sanitize(properties.get("name", option), MAX_VALUE_CHARS),
        bridge=sanitize(properties.get("bridge", ""), MAX_VALUE_CHARS),
        network=sanitize(network, MAX_VALUE_CHARS) if "bridge" in properties else "",
        trunks=sanitize(properties.get("trunks", ""), MAX_VALUE_CHARS),
        is_link_down=parse_bool(properties.get("link_down")),
        mac_address=mac_address.upper(),
        ip_addresses=tuple(filter(None, ip_addresses)),
        has_static_address=bool(parse_ip(properties.get("ip", properties.get("ip6")))),
        ipv4=_parse_ip_settings(properties, "ip", "gw"),
        ipv6=_parse_ip_settings(properties, "ip6", "gw6"),
        is_host_managed=parse_bool(properties.get("host-managed")),
    )


def _parse_ip_settings(properties: Properties, address_key: str, gateway_key: str) -> IpSettings:
    """Return the values as configured. `parse_ip` would drop a prefix, and the gateway fe80::1."""
    return IpSettings(
        address=sanitize(properties.get(address_key, ""), MAX_VALUE_CHARS),
        gateway=sanitize(properties.get(gateway_key, ""), MAX_VALUE_CHARS),
    )


def parse_mac(value: object) -> str | None:
    """Normalise a MAC address, or return None if the value is not one.

    Example: BC:24:11:00:00:01, bc-24-11-00-00-01 and bc24.1100.0001 are the same address.
    """
    text = str(value).lower()
    return re.sub(r"\W", "", text) if re.fullmatch(r"([0-9a-f]{2}[:.-]?){6}", text) else None


def parse_ip(value: object) -> str | None:
    """Normalise an IP address. Returns None if it is invalid, loopback or link-local.

    Example: 10.0.0.12, 10.0.0.13/24 and 2001:DB8:0::12%eth0 are accepted.
    """
    try:
        address = ip_interface(str(value).partition("%")[0]).ip
    except ValueError:
        return None
    if address.is_loopback or address.is_link_local or address.is_unspecified:
        return None
    return str(getattr(address, "ipv4_mapped", None) or address)  # as in ::ffff:10.0.0.12
