"""Predict how rebooting a node would affect its machines, HA and the cluster's quorum."""

import re
from collections.abc import Iterable
from enum import Enum, auto
from typing import TypedDict

from ...models import Machine
from ...transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ...transport.endpoints import HA_STATUS, PERMISSIONS, QDEVICE
from ...transport.reader import ClusterReader
from ...transport.values import Flag, Number, parse_bool, parse_int
from .guest_config import GuestConfig, VolumeKind
from .storages import fetch_node_storages, probe_lacks_storage_privilege


class ClusterOptions(TypedDict, total=False):
    """The response of cluster/options."""

    ha: dict[str, str]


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


class CorosyncNode(TypedDict, total=False):
    """A row of cluster/config/nodes."""

    node: str
    quorum_votes: Number


CLUSTER_OPTIONS: Endpoint[ClusterOptions] = Endpoint("cluster/options", timeout=DETAIL_TIMEOUT)
HA_RULES: Endpoint[list[HaRule]] = Endpoint("cluster/ha/rules", timeout=DETAIL_TIMEOUT)
# Proxmox VE 8 has HA groups instead of rules.
HA_GROUPS: Endpoint[list[HaGroup]] = Endpoint("cluster/ha/groups", timeout=DETAIL_TIMEOUT)
HA_RESOURCES: Endpoint[list[HaResource]] = Endpoint("cluster/ha/resources", timeout=DETAIL_TIMEOUT)
COROSYNC_NODES: Endpoint[list[CorosyncNode]] = Endpoint(
    "cluster/config/nodes", timeout=DETAIL_TIMEOUT
)
REBOOT_ENDPOINTS = (CLUSTER_OPTIONS, HA_RULES, COROSYNC_NODES, QDEVICE, PERMISSIONS)
# In the status of a node's LRM. Older versions do not mention the watchdog, which an active LRM
# always holds. An LRM stays active while its HA machines are stopped.
ACTIVE_WATCHDOG_PATTERN = re.compile(r"watchdog active|\(active,")

GuestConfigs = dict[int, GuestConfig]  # by vm_id


class RebootOutcome(Enum):
    """What would happen to a machine if its node were rebooted."""

    IS_LOCKED = auto()  # the node does not start a locked machine
    LACKS_STORAGE = auto()  # a storage that it needs is unavailable
    LOSES_POWER = auto()  # it is paused or frozen, so it cannot shut down
    RESTARTS = auto()
    GOES_DOWN = auto()  # whether it starts again is unknown
    STAYS_OFF = auto()
    STARTS = auto()  # it is stopped now, but has `onboot`


OUTCOME_BY_RUNNING_AND_ONBOOT = {  # None means that `onboot` is unknown
    (True, True): RebootOutcome.RESTARTS,
    (True, None): RebootOutcome.GOES_DOWN,
    (True, False): RebootOutcome.STAYS_OFF,
    (False, True): RebootOutcome.STARTS,
}


def fetch_predicted_reboot_outcomes(
    reader: ClusterReader,
    node: str,
    machines: list[Machine],
    configs: GuestConfigs,
) -> tuple[dict[RebootOutcome, list[Machine]], list[str]]:
    """Predict what would happen to each machine if its node were rebooted.

    Returns the machines grouped by outcome, and the names of the unavailable storages that would
    prevent machines from starting.
    """
    missing = _fetch_missing_storages(reader, node, configs)
    outcomes: dict[RebootOutcome, list[Machine]] = {outcome: [] for outcome in RebootOutcome}
    for machine in machines:
        onboot = configs[machine.vm_id].starts_at_boot if machine.vm_id in configs else None
        if machine.trouble:
            outcomes[RebootOutcome.LOSES_POWER].append(machine)
        # Before a node starts its machines, Proxmox removes the locks of backups.
        if onboot and machine.lock_without_task and machine.lock != "backup":
            outcomes[RebootOutcome.IS_LOCKED].append(machine)
        elif machine.managed:
            continue
        elif onboot and missing[machine.vm_id]:
            outcomes[RebootOutcome.LACKS_STORAGE].append(machine)
        elif outcome := OUTCOME_BY_RUNNING_AND_ONBOOT.get((machine.runs, onboot)):
            outcomes[outcome].append(machine)
    blocked = outcomes[RebootOutcome.LACKS_STORAGE]
    return outcomes, sorted({storage for machine in blocked for storage in missing[machine.vm_id]})


def _fetch_missing_storages(
    reader: ClusterReader, node: str, configs: GuestConfigs
) -> dict[int, set[str]]:
    """Return each machine's required storages that are unavailable on `node`, by vm_id."""
    storages = (s for s in fetch_node_storages(reader, [node]) if s.nodes[0] == node)
    is_usable = {storage.storage: storage.active is not False for storage in storages}
    # A storage that a complete list lacks has been removed. An empty list is a failed request.
    may_be_hidden = not is_usable or probe_lacks_storage_privilege(reader)
    return {
        vm_id: {name for name in config.required_storages if not is_usable.get(name, may_be_hidden)}
        for vm_id, config in configs.items()
    }


def fetch_migration_obstacles(
    reader: ClusterReader, machine: Machine, config: GuestConfig | None, unshared: set[str]
) -> list[str]:
    """Name what may keep a machine from migrating. An empty list does not prove that it can.

    `unshared` has the storages that other nodes cannot use.
    """
    if not config:
        return ["a configuration that could not be read"]
    obstacles = [device.label for device in config.devices]
    # An administrator can move disks to another storage during a migration, but HA cannot.
    obstacles += [
        f"{volume.kind.value} on unshared storage {volume.storage}"
        for volume in config.volumes
        if volume.storage in unshared and (machine.managed or volume.kind is VolumeKind.ISO)
    ]
    rules = fetch_ha_rules(reader, [machine]) if machine.managed else []
    if any(parse_bool(r.get("strict")) or r.get("type") == "resource-affinity" for r in rules):
        obstacles.append("an HA rule")
    return list(dict.fromkeys(obstacles))


def fetch_unshared_storages(reader: ClusterReader, node: str, targets: set[str]) -> set[str]:
    """Return the storages of `node` that are local, or that one of the `targets` cannot use."""
    storages = fetch_node_storages(reader, [])
    usable = {(s.storage, s.nodes[0]) for s in storages if s.shared and s.active is not False}
    return {
        storage.storage
        for storage in storages
        if any((storage.storage, name) not in usable for name in {node, *targets})
    }


def fetch_quorum_votes(reader: ClusterReader, node: str) -> tuple[int, int, int]:
    """Count the cluster's quorum votes, to predict the effect of shutting down `node`.

    Returns (votes that would remain, votes of `node`, total votes).
    """
    votes = {
        row["node"]: parse_int(row.get("quorum_votes", 1)) or 0
        for row in reader.fetch_list(COROSYNC_NODES)
    }
    total = sum(votes.values())
    remaining = sum(votes[name] for name in votes if name not in {node, *reader.offline})
    if qdevice := reader.fetch_dict(QDEVICE):
        # With "LMS" (last man standing), the QDevice has enough votes to keep one node quorate.
        qdevice_votes = total - 1 if "LMS" in qdevice.get("Algorithm", "") else 1
        total += qdevice_votes
        remaining += qdevice_votes if qdevice.get("State") == "Connected" else 0
    return remaining, votes.get(node, 0), total


def fetch_nodes_with_active_watchdog(reader: ClusterReader) -> set[str]:
    """Return the online nodes that reset themselves about a minute after they lose quorum."""
    return {
        row["node"]
        for row in reader.fetch_list(HA_STATUS)
        if row.get("type") == "lrm" and ACTIVE_WATCHDOG_PATTERN.search(row["status"])
    }.intersection(reader.online)


def fetch_ha_rules(reader: ClusterReader, machines: Iterable[Machine]) -> list[HaRule]:
    """Return the active HA rules that apply to any of the machines.

    The HA groups of Proxmox VE 8 are converted to node affinity rules.
    """
    rules = reader.fetch_list(HA_RULES)
    if (error := reader.fetch_error(HA_RULES)) and error.status == 501:
        rules = _fetch_ha_groups_as_rules(reader)
    ids = {str(machine.vm_id) for machine in machines}
    return [
        rule
        for rule in rules
        if not (parse_bool(rule.get("disable")) or rule.get("errors"))
        and ids.intersection(re.findall(r"\d+", str(rule.get("resources"))))
    ]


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
