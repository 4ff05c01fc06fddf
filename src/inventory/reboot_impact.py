"""What a reboot of a node does to its machines, what HA does with them, and if quorum remains."""

import re
from collections.abc import Collection, Iterable
from enum import Enum, auto
from typing import NamedTuple

from ..models import Machine
from ..tasks.history import TaskHistory, last_failed_start
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.endpoints import PERMISSIONS, QDEVICE, REPLICATION_JOBS, RESOURCES
from ..transport.permissions import missing_privileges
from ..transport.reader import ClusterReader
from ..transport.values import Row, parse_bool, parse_int
from .guest_config import Device, GuestConfig, VolumeKind
from .storages import fetch_local_storage_names, fetch_node_storages

CLUSTER_OPTIONS = Endpoint("cluster/options", timeout=DETAIL_TIMEOUT)
HA_RULES = Endpoint("cluster/ha/rules", timeout=DETAIL_TIMEOUT)
# Proxmox VE 8 has these instead.
HA_GROUPS = Endpoint("cluster/ha/groups", timeout=DETAIL_TIMEOUT)
HA_RESOURCES = Endpoint("cluster/ha/resources", timeout=DETAIL_TIMEOUT)
COROSYNC_NODES = Endpoint("cluster/config/nodes", timeout=DETAIL_TIMEOUT)
REBOOT_ENDPOINTS = (CLUSTER_OPTIONS, HA_RULES, COROSYNC_NODES, QDEVICE, PERMISSIONS)

GuestConfigs = dict[int, GuestConfig]  # by vm_id


class RebootOutcome(Enum):
    """What a reboot of its node does to a machine that HA does not manage."""

    IS_LOCKED = auto()  # so that the node does not start it
    LACKS_STORAGE = auto()  # the same
    LOSES_POWER = auto()  # its guest stands still, and hears no shutdown
    MAY_FAIL = auto()  # it should start, but its last start failed
    RESTARTS = auto()
    GOES_DOWN = auto()  # whether it starts again is unknown
    STAYS_OFF = auto()
    STARTS = auto()  # although it is off now


BY_BOOT = {  # by whether a machine runs, and whether it starts at boot. None is unknown
    (True, True): RebootOutcome.RESTARTS,
    (True, None): RebootOutcome.GOES_DOWN,
    (True, False): RebootOutcome.STAYS_OFF,
    (False, True): RebootOutcome.STARTS,
}


class NodeDependencies(NamedTuple):
    """What ties a machine to its node."""

    devices: tuple[Device, ...]
    iso_storages: tuple[str, ...]  # the local storage of each ISO in its drives

    @property
    def label(self) -> str:
        devices = [device.label for device in self.devices]
        return ", ".join(devices + [f"ISO on {storage}" for storage in self.iso_storages])


def fetch_reboot_outcomes(
    reader: ClusterReader,
    node: str,
    machines: list[Machine],
    history: TaskHistory,
    found: GuestConfigs,
) -> tuple[dict[RebootOutcome, list[Machine]], list[str]]:
    """Return what happens to a node's machines, and the storages that some lack for their start."""
    lacking = _find_lacking(reader, node, found)
    fates: dict[RebootOutcome, list[Machine]] = {fate: [] for fate in RebootOutcome}
    for machine in machines:
        boots = found[machine.vm_id].starts_at_boot if machine.vm_id in found else None
        if machine.trouble:
            fates[RebootOutcome.LOSES_POWER].append(machine)
        # Before a node starts its machines, Proxmox removes the locks of backups.
        if boots and machine.lock_without_task and machine.lock != "backup":
            fates[RebootOutcome.IS_LOCKED].append(machine)
        elif machine.managed:
            continue
        elif boots and lacking[machine.vm_id]:
            fates[RebootOutcome.LACKS_STORAGE].append(machine)
        elif boots and not machine.runs and last_failed_start(history.for_machine(machine)):
            fates[RebootOutcome.MAY_FAIL].append(machine)
        elif fate := BY_BOOT.get((machine.runs, boots)):
            fates[fate].append(machine)
    lost = (lacking[machine.vm_id] for machine in fates[RebootOutcome.LACKS_STORAGE])
    return fates, sorted(set[str]().union(*lost))


def _find_lacking(reader: ClusterReader, node: str, found: GuestConfigs) -> dict[int, set[str]]:
    """Return the storages that machines need and their node cannot use, by vm_id."""
    own = [storage for storage in fetch_node_storages(reader, [node]) if storage.nodes[0] == node]
    usable = {storage.storage for storage in own if storage.active is not False}
    dead = {storage.storage for storage in own if storage.active is False}
    # Those that the cluster does not have any more. Others may be hidden from the token.
    hidden = missing_privileges(reader.fetch(PERMISSIONS), {"/storage": "Datastore.Audit"})
    sees_all = own and not hidden  # a node has storages, so none means that no list came
    # A VM does not start without its ISO either.
    return {
        vm_id: each.required_storages - usable if sees_all else each.required_storages & dead
        for vm_id, each in found.items()
    }


def fetch_node_dependencies(
    reader: ClusterReader, machines: Iterable[Machine], found: GuestConfigs
) -> dict[NodeDependencies, list[Machine]]:
    """Group machines by what ties them to their node: its devices, and ISOs that only it has."""
    local, ties = fetch_local_storage_names(reader), dict[NodeDependencies, list[Machine]]()
    for machine in machines:
        if own := found.get(machine.vm_id):
            isos = [v for v in own.volumes if v.kind is VolumeKind.ISO and v.storage in local]
            if own.devices or isos:
                uses = NodeDependencies(tuple(own.devices), tuple(iso.storage for iso in isos))
                ties.setdefault(uses, []).append(machine)
    return ties


def fetch_votes(reader: ClusterReader, node: str) -> tuple[int, int, int]:
    """Return the votes that remain without a node, its own, and all, from cluster/config/nodes."""
    votes = {
        row["node"]: parse_int(row.get("quorum_votes", 1)) or 0
        for row in reader.fetch_list(COROSYNC_NODES)
    }
    total = sum(votes.values())
    remaining = sum(votes[name] for name in votes if name not in {node, *reader.offline})
    if device := reader.fetch_dict(QDEVICE):
        # With "Last man standing", it has so many votes that any node can go on alone with it.
        own = len(votes) - 1 if "last" in str(device.get("Algorithm")).lower() else 1
        total += own
        remaining += own if device.get("State") == "Connected" else 0
    return remaining, votes.get(node, 0), total


def fetch_nodes_in_maintenance(reader: ClusterReader) -> list[str]:
    """Return the nodes in HA maintenance."""
    rows = [row for row in reader.fetch_list(RESOURCES) if row["type"] == "node"]
    return sorted(row["node"] for row in rows if row.get("hastate") == "maintenance")


def fetch_unreplicated(
    reader: ClusterReader, machines: Collection[Machine], found: GuestConfigs
) -> list[Machine]:
    """Return the machines with a disk that only their node has. GETs cluster/replication."""
    local = fetch_local_storage_names(reader)
    tied = [m for m in machines if m.vm_id in found and local.intersection(found[m.vm_id].storages)]
    if not tied or reader.fetch_error(REPLICATION_JOBS):
        return []  # it is unknown what is replicated
    copied = {
        str(job.get("guest"))
        for job in reader.fetch_list(REPLICATION_JOBS)
        if not parse_bool(job.get("disable"))
    }
    return [machine for machine in tied if str(machine.vm_id) not in copied]


def fetch_ha_rules(reader: ClusterReader, machines: Iterable[Machine]) -> list[Row]:
    """Return HA's rules in force for these machines. Groups are rules that bind if restricted."""
    rules = reader.fetch_list(HA_RULES)
    if (error := reader.fetch_error(HA_RULES)) and error.status == 501:
        reader.prefetch(HA_GROUPS, HA_RESOURCES)
        rules = [
            {
                "type": "node-affinity",
                "nodes": group.get("nodes"),
                "strict": group.get("restricted"),
                "resources": ",".join(
                    str(each.get("sid"))
                    for each in reader.fetch_list(HA_RESOURCES)
                    if each.get("group") == group.get("group")
                ),
            }
            for group in reader.fetch_list(HA_GROUPS)
        ]
    ids = {str(machine.vm_id) for machine in machines}
    return [
        rule
        for rule in rules
        if not (parse_bool(rule.get("disable")) or rule.get("errors"))
        and ids.intersection(re.findall(r"\d+", str(rule.get("resources"))))
    ]
