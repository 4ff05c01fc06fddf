"""A node's network configuration: whether it has pending changes, and which bridges lack a card.

Only names are kept from the response, because its `options` and `comments` can hold a password.

Known limits:

- Proxmox does not read the files that /etc/network/interfaces includes, such as those of SDN.
- Open vSwitch is not judged, nor is a port without a row, such as a pattern after `regex`.
- A pveproxy worker keeps `exists` and `active` until the file changes, or for up to a day.
- Proxmox does not report whether a card has a link.
"""

import re
from typing import NamedTuple

from ...models import ProxmoxError
from ...text.sanitize import sanitize
from ...transport.endpoint import DETAIL_TIMEOUT, NO_GAP, Endpoint
from ...transport.errors import is_timeout
from ...transport.gaps import NO_RESPONSE, TIMEOUT_ADVICE
from ...transport.reader import ClusterReader
from ...transport.serializer import PendingRows
from ...transport.values import Row, parse_bool, parse_rows

NETWORK_GAP_LABEL = "network configuration"
VLAN_SUFFIX = re.compile(r"(\.\d+)+$")
MAX_NAME_CHARS = 128  # of an alternative name


class HostNetwork(NamedTuple):
    """What a node's network configuration shows.

    Attributes:
        has_pending_changes: Whether /etc/network/interfaces.new differs from the file in use.
        missing_cards: The cards of each bridge for which Proxmox found none. Before Proxmox VE 9,
            a present card with an alternative name can be among them.
    """

    has_pending_changes: bool
    missing_cards: dict[str, list[str]]


def parse_host_network(data: object) -> HostNetwork:
    """Parse the rows of nodes/{node}/network.

    Example, after enp1s0f0 was renamed:
        {"iface": "enp1s0f0", "type": "eth"}
        {"iface": "enp1s0f0np0", "type": "eth", "exists": 1}
        {"iface": "vmbr1", "type": "bridge", "bridge_ports": "enp1s0f0"}
    """
    if isinstance(data, PendingRows):  # they can name a card as it will be called after a boot
        return HostNetwork(has_pending_changes=True, missing_cards={})
    rows = {str(row.get("iface")): row for row in parse_rows(data)}
    missing_cards = {}
    for bridge, row in sorted(rows.items()):
        cards = _list_cards(row, rows)
        if cards and all(_is_missing(rows.get(card, {})) for card in cards):
            names = [sanitize(card, MAX_NAME_CHARS) for card in cards]
            missing_cards[sanitize(bridge, MAX_NAME_CHARS)] = names
    return HostNetwork(has_pending_changes=False, missing_cards=missing_cards)


def _list_cards(bridge: Row, rows: dict[str, Row]) -> list[str]:
    """Return a bridge's ports. A VLAN is replaced by its device, and a bond by its members."""
    cards = set()
    for port in str(bridge.get("bridge_ports") or "").split():
        device = VLAN_SUFFIX.sub("", str(rows.get(port, {}).get("vlan-raw-device") or port))
        cards.update(str(rows.get(device, {}).get("slaves") or device).split())
    return sorted(cards)


def _is_missing(card: Row) -> bool:
    """Whether Proxmox takes a name for that of a card, but has found no such card.

    InfiniBand has only `active`, and a second name of a card can have only `altnames`.
    """
    is_found = parse_bool(card.get("exists")) or parse_bool(card.get("active"))
    return card.get("type") == "eth" and not (is_found or card.get("altnames"))


HOST_NETWORK = Endpoint("nodes/{node}/network", NO_GAP, DETAIL_TIMEOUT, parse=parse_host_network)


def fetch_host_network(reader: ClusterReader, node: str) -> HostNetwork | None:
    """Return a node's network, or record a gap and return None.

    Proxmox runs `ip link` for this request, which can stall on a node that otherwise responds. A
    timeout is therefore not recorded as the node's.
    """
    network = reader.fetch_unrecorded(HOST_NETWORK, node)
    if not isinstance(network, ProxmoxError):
        return network
    if is_timeout(network):
        reader.gaps.add(NETWORK_GAP_LABEL, NO_RESPONSE, node, TIMEOUT_ADVICE)
    else:
        reader.gaps.add(NETWORK_GAP_LABEL, network, node)
    return None
