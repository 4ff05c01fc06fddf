"""Predict how rebooting a node would affect its machines, HA and the cluster's quorum."""

import re
from collections.abc import Collection, Iterable
from enum import Enum, auto
from typing import TypedDict

from ..history.lifetimes import get_lifetime
from ..models import Machine
from ..tasks.history import TaskHistory, find_last_failed_start
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.endpoints import PERMISSIONS, QDEVICE, REPLICATION_JOBS, RESOURCES
from ..transport.reader import ClusterReader
from ..transport.values import Flag, Number, parse_bool, parse_int
from .guest_config import (
    DeviceKind,
    GuestConfig,
    VolumeKind,
    build_config_endpoint,
    parse_config,
)
from .storages import fetch_local_storage_names, fetch_node_storages, probe_lacks_storage_privilege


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

GuestConfigs = dict[int, GuestConfig]  # by vm_id


class RebootOutcome(Enum):
    """What would happen to a machine if its node were rebooted."""

    IS_LOCKED = auto()  # the node does not start a locked machine
    LACKS_STORAGE = auto()  # a storage that it needs is unavailable
    LOSES_POWER = auto()  # it is paused or frozen, so it cannot shut down
    MAY_FAIL = auto()  # it should start, but its last start failed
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
    history: TaskHistory,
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
        elif (
            onboot
            and not machine.runs
            and find_last_failed_start(get_lifetime(history, machine).current_tasks)
        ):
            outcomes[RebootOutcome.MAY_FAIL].append(machine)
        elif outcome := OUTCOME_BY_RUNNING_AND_ONBOOT.get((machine.runs, onboot)):
            outcomes[outcome].append(machine)
    blocked = outcomes[RebootOutcome.LACKS_STORAGE]
    return outcomes, sorted({storage for machine in blocked for storage in missing[machine.vm_id]})


def _fetch_missing_storages(
    reader: ClusterReader, node: str, configs: GuestConfigs
) -> dict[int, set[str]]:
    """Return each machine's required storages that are unavailable on `node`, by vm_id."""
    storages = [s for s in fetch_node_storages(reader, [node]) if s.nodes[0] == node]
    usable = {storage.storage for storage in storages if storage.active is not False}
    inactive = {storage.storage for storage in storages if storage.active is False}
    # An empty list means that the request failed.
    if not storages or probe_lacks_storage_privilege(reader):
        return {vm_id: config.required_storages & inactive for vm_id, config in configs.items()}
    # The list is complete, so a storage that is not listed has been removed.
    return {vm_id: config.required_storages - usable for vm_id, config in configs.items()}


def fetch_node_dependencies(
    reader: ClusterReader, machines: Iterable[Machine], configs: GuestConfigs
) -> dict[str, list[Machine]]:
    """Group machines by the passed-through devices and local ISOs that tie them to their node."""
    groups: dict[str, list[Machine]] = {}
    for machine in machines:
        if config := configs.get(machine.vm_id):
            labels = [device.label for device in config.devices] + _fetch_local_isos(reader, config)
            if labels:
                groups.setdefault(", ".join(labels), []).append(machine)
    return groups


def _fetch_local_isos(reader: ClusterReader, config: GuestConfig) -> list[str]:
    local = fetch_local_storage_names(reader)
    return [
        f"ISO on {volume.storage}"
        for volume in config.volumes
        if volume.kind is VolumeKind.ISO and volume.storage in local
    ]


def probe_unmovable(reader: ClusterReader, machine: Machine, targets: set[str]) -> bool:
    """Return True if HA cannot migrate a running machine to any of the nodes in `targets`."""
    for rule in fetch_ha_rules(reader, [machine]):
        if parse_bool(rule.get("strict")):
            nodes = {entry.partition(":")[0] for entry in rule["nodes"].split(",")}
            targets = targets - nodes if rule.get("affinity") == "negative" else targets & nodes
    # Proxmox migrates a container regardless of its device files and raw LXC mounts. A mapped PCI
    # device may support live migration.
    config = parse_config({**reader.fetch_dict(build_config_endpoint(machine)), "lxc": ()})
    has_local_device = any(
        device.kind is not DeviceKind.DEVICE_FILE
        and not (device.kind is DeviceKind.PCI and device.is_mapping)
        for device in config.devices
    )
    return bool(not targets or has_local_device or _fetch_local_isos(reader, config))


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


def fetch_nodes_in_maintenance(reader: ClusterReader) -> list[str]:
    """Return the names of the nodes that are in HA maintenance mode."""
    rows = [row for row in reader.fetch_list(RESOURCES) if row["type"] == "node"]
    return sorted(row["node"] for row in rows if row.get("hastate") == "maintenance")


def fetch_unreplicated_machines(
    reader: ClusterReader, machines: Collection[Machine], configs: GuestConfigs
) -> list[Machine]:
    """Return the machines that have a local disk and no enabled replication job."""
    local = fetch_local_storage_names(reader)
    with_local_disks = [
        m for m in machines if m.vm_id in configs and local.intersection(configs[m.vm_id].storages)
    ]
    if not with_local_disks or reader.fetch_error(REPLICATION_JOBS):
        return []  # the replication jobs are unknown
    replicated = {
        str(job.get("guest"))
        for job in reader.fetch_list(REPLICATION_JOBS)
        if not parse_bool(job.get("disable"))
    }
    return [machine for machine in with_local_disks if str(machine.vm_id) not in replicated]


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
