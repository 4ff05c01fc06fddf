"""HA's affinity rules, and the nodes to which they let HA move a machine."""

import re
from typing import TypedDict

from ...models import Machine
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


def fetch_ha_rules(reader: ClusterReader, machines: list[Machine]) -> list[HaRule]:
    """Return the active HA rules that apply to any of the machines.

    The HA groups of Proxmox VE 8 are converted to node affinity rules.
    """
    has_groups = _probe_has_groups(reader)
    rules = _fetch_ha_groups_as_rules(reader) if has_groups else reader.fetch_list(HA_RULES)
    return [
        rule
        for rule in rules
        if not (parse_bool(rule.get("disable")) or rule.get("errors"))
        and any(_is_in_rule(machine, rule) for machine in machines)
    ]


def probe_ha_rules_known(reader: ClusterReader) -> bool:
    """Whether `fetch_ha_rules` has all rules. After a failed request, it returns none."""
    endpoints = (HA_GROUPS, HA_RESOURCES) if _probe_has_groups(reader) else (HA_RULES,)
    reader.prefetch(*endpoints)
    return not any(map(reader.fetch_error, endpoints))


def _probe_has_groups(reader: ClusterReader) -> bool:
    """Whether this version lacks the endpoint for rules. Any other failure is recorded as a gap."""
    error = reader.fetch_error(HA_RULES)
    if error and not is_unsupported(error):
        reader.gaps.add("HA rules", error)
    return error is not None and is_unsupported(error)


def _fetch_ha_groups_as_rules(reader: ClusterReader) -> list[HaRule]:
    reader.prefetch(HA_GROUPS, HA_RESOURCES)
    resources = reader.fetch_list(HA_RESOURCES)
    return [
        HaRule(
            resources=",".join(
                row["sid"] for row in resources if row.get("group") == group["group"]
            ),
            nodes=group["nodes"],
            strict=group.get("restricted", 0),
        )
        for group in reader.fetch_list(HA_GROUPS)
    ]


def _is_in_rule(machine: Machine, rule: HaRule) -> bool:
    return str(machine.vm_id) in re.findall(r"\d+", str(rule.get("resources")))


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
            group += (other for other in all_machines if _is_in_rule(other, rule))
    occupied: set[str] = set()
    for rule in fetch_ha_rules(reader, group):
        if rule.get("type") != "resource-affinity":
            nodes = _select_preferred_nodes(rule, nodes)
        elif rule.get("affinity") == "negative":
            occupied |= {m.node for m in all_machines if _occupies_node(m) and _is_in_rule(m, rule)}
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
