"""Report network changes that a node has not applied, and bridges that have lost their cards.

The notice advises neither applying nor reverting the changes. After pve-network-interface-pinning,
they wait for a reboot on purpose, and either step can cut the node off.
"""

from collections.abc import Collection, Iterator

from ....cluster.guests.config_search import (
    MAX_CONFIG_LOOKUPS,
    GuestConfigs,
    fetch_configs_in_pairs,
    record_unchecked_guests,
)
from ....cluster.nodes.host_network import HOST_NETWORK, NETWORK_GAP_LABEL, fetch_host_network
from ....models import Machine
from ....text.formatting import inflect, join_truncated, join_with_and
from ....text.names import format_names_or_count
from ....transport.endpoints import NODE_STATUS
from ....transport.node_versions import parse_node_version
from ..base import Finding, Rule, RuleContext, Severity, Topic

CARDS_GAP_LABEL = "network cards of bridges"

type NodeBridge = tuple[str, str]  # the names of a node and of its bridge


def check_pending_network_changes(context: RuleContext) -> Iterator[Finding]:
    for node in context.online:
        network = fetch_host_network(context.reader, node)
        if network and network.has_pending_changes:
            yield Finding(
                Severity.NOTICE,
                f"Node {node} has network changes that are not applied. Its next boot applies "
                "them, and a wrong one can cut it off, so review them under System > Network "
                "before a reboot.",
            )


def check_bridges(context: RuleContext) -> Iterator[Finding]:
    """Report each bridge whose cards are all missing, if a running guest is connected to it."""
    if context.online and context.reader.probe_lacks_privilege("/sdn", "SDN.Audit"):
        context.reader.gaps.add(CARDS_GAP_LABEL, "the token needs SDN.Audit on /sdn")
    missing_cards = {
        (node, bridge): cards
        for node in context.online
        for bridge, cards in _fetch_missing_cards(context, node).items()
    }
    if not missing_cards:
        return
    configs = _fetch_running_guests(context, missing_cards.keys())
    for (node, bridge), cards in missing_cards.items():
        guests = [
            guest
            for guest, config in configs
            if guest.node == node
            and any(card.is_connected and card.bridge == bridge for card in config.interfaces)
        ]
        if guests:
            yield Finding(Severity.WARNING, _describe_bridge(node, bridge, cards, guests))


def _fetch_missing_cards(context: RuleContext, node: str) -> dict[str, list[str]]:
    """Return a node's missing cards by bridge. If its version cannot confirm them, record a gap."""
    reader = context.reader
    network = fetch_host_network(reader, node)
    if not (network and network.missing_cards):
        return {}
    version = parse_node_version(reader.fetch_dict(NODE_STATUS, node))
    if version >= (9,):
        return network.missing_cards
    reason = "not available before Proxmox VE 9" if version else "the node's version is unknown"
    reader.gaps.add(CARDS_GAP_LABEL, reason, node)
    return {}


def _fetch_running_guests(context: RuleContext, bridges: Collection[NodeBridge]) -> GuestConfigs:
    """A list with details reads all of its configurations anyway, so it has no limit."""
    nodes = {node for node, _ in bridges}
    guests = [m for m in context.fetch_machines() if m.node in nodes and m.runs and not m.is_off]
    searched = guests if context.has_details else guests[:MAX_CONFIG_LOOKUPS]
    gap_label = _format_guests_gap_label(bridges)
    configs = fetch_configs_in_pairs(context.reader, searched, gap_label)
    record_unchecked_guests(context.reader, gap_label, guests, configs)
    return configs


def _format_guests_gap_label(bridges: Collection[NodeBridge]) -> str:
    names = join_truncated(f"{bridge} on {node}" for node, bridge in bridges)
    noun = inflect(bridges, "bridge", "bridges")
    return f"guests that may use {noun} {names} (Proxmox found no network card for the {noun})"


def _describe_bridge(node: str, bridge: str, cards: list[str], guests: list[Machine]) -> str:
    return (
        f"Proxmox found no network card for bridge {bridge} on {node}, which is set to use "
        f"{join_with_and(cards)}, so {format_names_or_count(guests)} may be cut off from that "
        f"network. Check with ip link on {node}, because Proxmox's list can be a day old. One "
        "possible cause is that an upgrade or a hardware change renamed the "
        f"{inflect(cards, 'card', 'cards')}. Have console access before correcting the bridge "
        f"under System > Network: a wrong change can cut {node} off."
    )


RULES = (
    Rule(NETWORK_GAP_LABEL, Topic.MACHINE, check_bridges, (HOST_NETWORK, NODE_STATUS)),
    Rule(NETWORK_GAP_LABEL, Topic.NODE, check_pending_network_changes, (HOST_NETWORK,)),
)
