"""Predict how rebooting a node would affect its machines, and where they can migrate."""

import re
from enum import Enum, auto
from operator import attrgetter
from typing import TypedDict

from ...models import Machine, Storage
from ...text.formatting import group_by
from ...text.sanitize import quote
from ...transport.endpoint import DETAIL_TIMEOUT, OPTIONAL, Endpoint
from ...transport.endpoints import HA_STATUS, PERMISSIONS
from ...transport.quorum import COROSYNC_NODES, QDEVICE
from ...transport.reader import ClusterReader
from ...transport.values import Flag, parse_bool
from .guest_config import GuestConfig, Volume, VolumeKind
from .replication import fetch_replica_nodes
from .storages import fetch_node_storages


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


CLUSTER_OPTIONS: Endpoint[ClusterOptions] = Endpoint("cluster/options", OPTIONAL, DETAIL_TIMEOUT)
HA_RULES: Endpoint[list[HaRule]] = Endpoint("cluster/ha/rules", OPTIONAL, DETAIL_TIMEOUT)
# Proxmox VE 8 has HA groups instead of rules.
HA_GROUPS: Endpoint[list[HaGroup]] = Endpoint("cluster/ha/groups", "HA rules", DETAIL_TIMEOUT)
HA_RESOURCES: Endpoint[list[HaResource]] = Endpoint(
    "cluster/ha/resources", "HA rules", DETAIL_TIMEOUT
)
REBOOT_ENDPOINTS = (CLUSTER_OPTIONS, HA_RULES, HA_STATUS, COROSYNC_NODES, QDEVICE, PERMISSIONS)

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
    may_be_hidden = not is_usable or reader.probe_lacks_privilege("/storage", "Datastore.Audit")
    return {
        vm_id: {name for name in config.required_storages if not is_usable.get(name, may_be_hidden)}
        for vm_id, config in configs.items()
    }


def fetch_migration_obstacles(
    reader: ClusterReader,
    machine: Machine,
    config: GuestConfig | None,
    targets: set[str],
    all_machines: list[Machine],
) -> list[str]:
    """Name what keeps a machine from migrating to the `targets`. No obstacle is no guarantee."""
    obstacles = [f"lock {quote(machine.lock)}"] if machine.lock else []
    for rule in fetch_ha_rules(reader, [machine]) if machine.managed else ():
        targets = _apply_ha_rule(rule, targets, all_machines)
    if not targets:
        obstacles.append("HA rules that allow no available node")
    if not config:
        return [*obstacles, "a configuration that could not be read"]
    obstacles += (device.label for device in config.devices)
    storages = group_by(fetch_node_storages(reader, []), attrgetter("storage"))
    for volume in config.volumes:
        # An administrator can move disks to another storage during a migration, but HA cannot.
        if volume.storage in storages and (machine.managed or volume.kind is VolumeKind.ISO):
            copies = storages[volume.storage]
            if text := _fetch_volume_obstacle(reader, machine, config, volume, copies, targets):
                obstacles.append(f"{volume.kind.value} {text}")
    return list(dict.fromkeys(obstacles))


def _fetch_volume_obstacle(
    reader: ClusterReader,
    machine: Machine,
    config: GuestConfig,
    volume: Volume,
    storages: list[Storage],
    targets: set[str],
) -> str:
    """Say why a volume cannot move, or return "". `storages` has its storage once for each node.

    HA copies local disks and cloud-init drives to the storage of the same name on the target.
    """
    usable = targets & {storage.nodes[0] for storage in storages if storage.active is not False}
    is_shared = any(storage.shared for storage in storages)
    if is_shared and usable == targets:
        return ""
    if is_shared or volume.kind is VolumeKind.ISO:
        return f"on unshared storage {volume.storage}"
    if targets and not usable:
        return f"on storage {volume.storage} that no target node has"
    if volume.kind is VolumeKind.CLOUD_INIT:
        return ""
    replicas = fetch_replica_nodes(reader, machine)
    if replicas and not volume.replicate:
        return f"{volume.option} with replicate=0"
    # A container is stopped for its migration, so ZFS and Btrfs can send its snapshots along.
    moves_snapshots = machine.type == "lxc" and storages[0].type in ("zfspool", "btrfs")
    if config.has_snapshots and not (moves_snapshots or usable & replicas):
        return f"on local storage {volume.storage} with snapshots and no replica"
    return ""


def _apply_ha_rule(rule: HaRule, nodes: set[str], machines: list[Machine]) -> set[str]:
    """Return those of the `nodes` to which a rule lets HA move a machine."""
    is_negative = rule.get("affinity") == "negative"
    if rule.get("type") == "resource-affinity" and is_negative:
        return nodes - {machine.node for machine in machines if _is_in_rule(machine, rule)}
    if not parse_bool(rule.get("strict")):
        return nodes
    named = {entry.partition(":")[0] for entry in rule["nodes"].split(",")}
    return nodes - named if is_negative else nodes & named


def _is_in_rule(machine: Machine, rule: HaRule) -> bool:
    return str(machine.vm_id) in re.findall(r"\d+", str(rule.get("resources")))


def probe_ha_ignores_machines(reader: ClusterReader) -> bool:
    """Whether HA is disarmed in mode "ignore". /cluster/resources keeps the HA states even then."""
    return any(row.get("resource_mode") == "ignore" for row in reader.fetch_list(HA_STATUS))


def fetch_ha_rules(reader: ClusterReader, machines: list[Machine]) -> list[HaRule]:
    """Return the active HA rules that apply to any of the machines.

    The HA groups of Proxmox VE 8 are converted to node affinity rules.
    """
    rules = reader.fetch_list(HA_RULES)
    if (error := reader.fetch_error(HA_RULES)) and error.status == 501:
        rules = _fetch_ha_groups_as_rules(reader)
    elif error:
        reader.gaps.add("HA rules", error)
    return [
        rule
        for rule in rules
        if not (parse_bool(rule.get("disable")) or rule.get("errors"))
        and any(_is_in_rule(machine, rule) for machine in machines)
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
