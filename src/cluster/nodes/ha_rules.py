"""HA's affinity rules, and the nodes to which they let HA move a machine."""

import re
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator
from operator import attrgetter
from typing import NamedTuple, TypedDict

from ...models import Machine
from ...text.formatting import group_by
from ...transport.endpoint import DETAIL_TIMEOUT, NO_GAP, Endpoint
from ...transport.errors import is_unsupported
from ...transport.reader import ClusterReader
from ...transport.values import Flag, parse_bool


class HaRule(TypedDict, total=False):
    """A row of cluster/ha/rules."""

    type: str  # node-affinity or resource-affinity
    resources: str  # Example: vm:100,ct:200
    nodes: str  # with optional priorities. Example: pve1:2,pve2
    affinity: str  # positive or negative
    strict: Flag
    disable: Flag
    errors: object


class HaGroup(TypedDict, total=False):
    """A row of cluster/ha/groups."""

    group: str
    nodes: str
    restricted: Flag


class HaResource(TypedDict, total=False):
    """A row of cluster/ha/resources."""

    sid: str
    group: str


HA_RULES: Endpoint[list[HaRule]] = Endpoint("cluster/ha/rules", NO_GAP, DETAIL_TIMEOUT)
# Proxmox VE 8 has HA groups instead of rules.
HA_GROUPS: Endpoint[list[HaGroup]] = Endpoint("cluster/ha/groups", "HA rules", DETAIL_TIMEOUT)
HA_RESOURCES: Endpoint[list[HaResource]] = Endpoint(
    "cluster/ha/resources", "HA rules", DETAIL_TIMEOUT
)
INACTIVE_HA_STATES = ("error", "freeze")  # freeze: HA is disarmed, or the node is rebooting
# In these states, even a stopped machine keeps others away (`get_used_service_nodes`).
HA_STATES_OCCUPYING_NODE = (
    "started",
    "request_stop",
    "fence",
    "freeze",
    "error",
    "recovery",
    "migrate",
    "relocate",
)


class RuleIndex(NamedTuple):
    """The active rules. `positions` has the indexes of each machine's rules, by vm_id."""

    rules: list[HaRule]
    positions: dict[int, list[int]]
    is_complete: bool


def fetch_ha_rules(reader: ClusterReader, machines: list[Machine]) -> list[HaRule]:
    """Return the active HA rules that apply to any of the machines.

    The HA groups of Proxmox VE 8 are converted to node affinity rules.
    """
    index = reader.derive(_fetch_rule_index)
    positions = {*index.positions.get(machine.vm_id, ()) for machine in machines}
    return [index.rules[position] for position in sorted(positions)]


def probe_ha_rules_known(reader: ClusterReader) -> bool:
    """Whether `fetch_ha_rules` has all rules. After a failed request, it returns none."""
    return reader.derive(_fetch_rule_index).is_complete


def _fetch_rule_index(reader: ClusterReader) -> RuleIndex:
    rules = _fetch_rules(reader)
    active = [r for r in rules or [] if not (parse_bool(r.get("disable")) or r.get("errors"))]
    positions = defaultdict(list)
    for position, rule in enumerate(active):
        for vm_id in _parse_vm_ids(rule):
            positions[vm_id].append(position)
    return RuleIndex(active, positions, is_complete=rules is not None)


def _fetch_rules(reader: ClusterReader) -> list[HaRule] | None:
    """Return all rules, or None after a failed request, which is recorded as a gap."""
    error = reader.fetch_error(HA_RULES)
    if not error:
        return reader.fetch_list(HA_RULES)
    if is_unsupported(error):
        return _fetch_ha_groups_as_rules(reader)
    reader.gaps.add("HA rules", error)
    return None


def _fetch_ha_groups_as_rules(reader: ClusterReader) -> list[HaRule] | None:
    reader.prefetch(HA_GROUPS, HA_RESOURCES)
    if reader.fetch_error(HA_GROUPS) or reader.fetch_error(HA_RESOURCES):
        return None
    members = group_by(reader.fetch_list(HA_RESOURCES), lambda row: row.get("group"))
    return [
        HaRule(
            resources=",".join(row["sid"] for row in members.get(group["group"], [])),
            nodes=group["nodes"],
            strict=group.get("restricted", 0),
        )
        for group in reader.fetch_list(HA_GROUPS)
    ]


def _parse_vm_ids(rule: HaRule) -> Iterator[int]:
    return map(int, re.findall(r"\d+", str(rule.get("resources"))))


def _list_members(rule: HaRule, all_machines: list[Machine]) -> Iterator[Machine]:
    """Yield a rule's machines. `all_machines` is sorted by vm_id, as from `fetch_machines`."""
    for vm_id in _parse_vm_ids(rule):
        position = bisect_left(all_machines, vm_id, key=attrgetter("vm_id"))
        yield from (m for m in all_machines[position : position + 1] if m.vm_id == vm_id)


def parse_node_priorities(rule: HaRule) -> dict[str, int]:
    """Return the priority of each node in a node affinity rule. A higher number is preferred."""
    entries = re.findall(r"([\w-]+)(?::(\d+))?", rule.get("nodes", ""))
    return {node: int(priority or 0) for node, priority in entries}


def fetch_ha_targets(
    reader: ClusterReader, machine: Machine, nodes: set[str], all_machines: list[Machine]
) -> set[str]:
    """Return those of the `nodes` that HA may choose for a machine.

    HA takes the nodes with the highest priority, and only then removes those that have a machine
    which must be kept apart (`select_service_node` in pve-ha-manager). Machines that HA keeps
    together share their rules.
    """
    group = [machine]
    for rule in fetch_ha_rules(reader, [machine]):
        if rule.get("type") == "resource-affinity" and rule.get("affinity") != "negative":
            group += _list_members(rule, all_machines)
    occupied: set[str] = set()
    for rule in fetch_ha_rules(reader, group):
        if rule.get("type") != "resource-affinity":
            nodes = _select_preferred_nodes(rule, nodes)
        elif rule.get("affinity") == "negative":
            occupied |= {m.node for m in _list_members(rule, all_machines) if _occupies_node(m)}
    return nodes - occupied


def _occupies_node(machine: Machine) -> bool:
    return (machine.runs and machine.ha != "ignored") or machine.ha in HA_STATES_OCCUPYING_NODE


def _select_preferred_nodes(rule: HaRule, nodes: set[str]) -> set[str]:
    priorities = parse_node_priorities(rule)
    if rule.get("affinity") == "negative":
        preferred = nodes - priorities.keys()
    else:
        named = nodes & priorities.keys()
        highest = max((priorities[node] for node in named), default=0)
        preferred = {node for node in named if priorities[node] == highest}
    if preferred or parse_bool(rule.get("strict")):
        return preferred
    return nodes
