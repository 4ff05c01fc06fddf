"""The nodes to which HA may move a machine, although they lack one of its disks.

HA chooses a node by its rules and load, and never looks at storages or replicas
(`select_service_node` in pve-ha-manager). If the machine then cannot start, it stays on that node
in HA state error, also after its old node is back.

Known limits:

- Only attached disks are judged, including EFI and TPM disks.
- A storage's option `shared` is trusted, even if a local storage is wrongly marked with it.
- There is no finding if the HA rules, the replication jobs or the storage cannot be read.
- With a node affinity rule, only the nodes that HA would try first count.
- A machine is skipped if it is stopped, in HA state error, or on a node that does not respond.
- The overview checks at most MAX_CONFIG_LOOKUPS machines, and can take an hour to notice a
  machine's first local disk.
"""

from operator import attrgetter
from typing import NamedTuple

from ...models import Machine, Storage
from ...text.formatting import group_by
from ...transport.reader import ClusterReader
from ..backups.included_volumes import fetch_listed_storages
from ..backups.replication import fetch_nodes_with_replica
from ..guests.config import fetch_machines_with_configs
from ..guests.config_search import (
    MAX_CONFIG_LOOKUPS,
    GuestConfigs,
    fetch_first_configs,
    record_unchecked_guests,
)
from ..guests.machines import is_node_silent
from ..guests.replication_jobs import REPLICATION_JOBS
from ..guests.volumes import Volume
from ..storage.storages import fetch_node_storages
from .ha_rules import fetch_ha_targets, probe_ha_rules_known
from .nodes import probe_unreachable
from .stale_replicas import probe_moved_by_ha

GAP_SUBJECT = "whether other nodes have the disks of HA's machines"

type StoragesByName = dict[str, list[Storage]]  # a storage is listed once for each node that has it


class MissingDisk(NamedTuple):
    """A machine's disk, and those of the nodes that HA may choose which lack it."""

    machine: Machine
    disk: Volume
    nodes: tuple[str, ...]


def fetch_missing_disks(
    reader: ClusterReader, machines: list[Machine], all_machines: list[Machine], reads_all: bool
) -> list[MissingDisk]:
    """Return the disks that a failover could leave behind, or [] if a needed fact is unknown.

    Without `reads_all`, only a limited number of configurations is read.
    """
    protected = [machine for machine in machines if _probe_protected(reader, machine)]
    if not protected:
        return []
    storages = group_by(fetch_node_storages(reader, []), attrgetter("storage"))
    if not reads_all:
        protected = _fetch_suspects(reader, protected, storages)
    if not (protected and storages and _probe_setup_known(reader)):
        return []
    # Offline nodes and those in maintenance count, or the result would change with each reboot.
    targets = {
        m.vm_id: fetch_ha_targets(reader, m, reader.nodes.keys() - {m.node}, all_machines)
        for m in protected
    }
    movable = [machine for machine in protected if targets[machine.vm_id]]
    missing = []
    for machine, config in _fetch_configs(reader, movable, reads_all):
        replicas = fetch_nodes_with_replica(reader, machine)
        for disk in config.disks:
            if disk.storage not in storages:  # it is disabled, or hidden from the token
                continue
            holders = _list_nodes_with_disk(disk, storages[disk.storage], replicas)
            if nodes := targets[machine.vm_id] - holders:
                missing.append(MissingDisk(machine, disk, tuple(sorted(nodes))))
    return missing


def _probe_protected(reader: ClusterReader, machine: Machine) -> bool:
    if len(reader.nodes) < 2 or is_node_silent(reader, machine):
        return False
    return probe_moved_by_ha(reader, machine) and not probe_unreachable(reader, machine.node)


def _probe_setup_known(reader: ClusterReader) -> bool:
    return probe_ha_rules_known(reader) and not reader.fetch_error(REPLICATION_JOBS)


def _fetch_suspects(
    reader: ClusterReader, machines: list[Machine], storages: StoragesByName
) -> list[Machine]:
    """Omit the machines that a backup job shows only on storages that all nodes share.

    That list is cached and lacks `replicate=0`, so it cannot show that a disk is missing. The
    machines that it shows on other storages come first.
    """
    shared_by_all = {
        name
        for name, copies in storages.items()
        if {copy.nodes[0] for copy in copies if copy.shared} >= reader.nodes.keys()
    }
    listed = fetch_listed_storages(reader, machines)
    unlisted = [machine for machine in machines if machine.vm_id not in listed]
    return [m for m in machines if listed.get(m.vm_id, set()) - shared_by_all] + unlisted


def _fetch_configs(reader: ClusterReader, machines: list[Machine], reads_all: bool) -> GuestConfigs:
    if reads_all:
        return fetch_machines_with_configs(reader, machines)
    configs = fetch_first_configs(reader, machines)
    if len(machines) > MAX_CONFIG_LOOKUPS:  # a failed request is a gap already
        record_unchecked_guests(reader, GAP_SUBJECT, machines, configs)
    return configs


def _list_nodes_with_disk(disk: Volume, copies: list[Storage], replicas: set[str]) -> set[str]:
    nodes = {copy.nodes[0] for copy in copies}
    if any(copy.shared for copy in copies):
        return nodes
    return nodes & replicas if disk.replicate else set()
