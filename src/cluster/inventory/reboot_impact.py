"""Predict how rebooting a node would affect its machines."""

from dataclasses import replace
from enum import Enum, auto
from typing import TypedDict

from ...models import Machine
from ...transport.endpoint import DETAIL_TIMEOUT, NO_GAP, Endpoint
from ...transport.endpoints import HA_STATUS, PERMISSIONS
from ...transport.reader import ClusterReader
from .ceph import CEPH_STATUS
from .guest_config import GuestConfig
from .ha_rules import HA_RULES
from .storages import fetch_node_storages, has_run_out, list_node_storages
from .thin_pools import fetch_storages_on_thin_pool, fetch_thin_pools, fetch_untraced_thin_storages
from .votes import COROSYNC_NODES, QDEVICE


class ClusterOptions(TypedDict, total=False):
    """The response of cluster/options."""

    ha: dict[str, str]


CLUSTER_OPTIONS: Endpoint[ClusterOptions] = Endpoint("cluster/options", NO_GAP, DETAIL_TIMEOUT)
# The pools' rules are read anew, and an older status would not show that a new rule moves data.
# This is prefetched before the rules ask for CEPH_STATUS, so they get the same response.
FRESH_CEPH_STATUS = replace(CEPH_STATUS, max_age=0)
REBOOT_ENDPOINTS = (
    CLUSTER_OPTIONS,
    HA_RULES,
    HA_STATUS,
    COROSYNC_NODES,
    QDEVICE,
    PERMISSIONS,
    FRESH_CEPH_STATUS,
)

GuestConfigs = dict[int, GuestConfig]  # by vm_id


class RebootOutcome(Enum):
    """What would happen to a machine if its node were rebooted."""

    IS_LOCKED = auto()  # the node does not start a locked machine
    LACKS_STORAGE = auto()  # a storage that it needs is unavailable
    MAY_NOT_START = auto()  # it has a disk on a thin pool that is full or has failed
    LOSES_POWER = auto()  # it is paused or frozen, so it cannot shut down
    RESTARTS = auto()
    GOES_DOWN = auto()  # whether it starts again is unknown
    STAYS_OFF = auto()
    STARTS = auto()  # it is stopped now, but has `onboot`
    STARTS_FROM_UNKNOWN = auto()  # its status is unknown, and it has `onboot`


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
    on_broken_pool = _fetch_ids_on_broken_thin_pools(reader, node, configs)
    outcomes: dict[RebootOutcome, list[Machine]] = {outcome: [] for outcome in RebootOutcome}
    for machine in machines:
        onboot = configs[machine.vm_id].starts_at_boot if machine.vm_id in configs else None
        if machine.trouble:
            outcomes[RebootOutcome.LOSES_POWER].append(machine)
        # Before a node starts its machines, Proxmox removes the locks of backups.
        if onboot and machine.lock_without_task and machine.lock != "backup":
            outcomes[RebootOutcome.IS_LOCKED].append(machine)
        elif machine.managed:
            if machine.runs and machine.vm_id in on_broken_pool:
                outcomes[RebootOutcome.MAY_NOT_START].append(machine)
        elif onboot and missing[machine.vm_id]:
            outcomes[RebootOutcome.LACKS_STORAGE].append(machine)
        elif onboot and machine.vm_id in on_broken_pool:
            outcomes[RebootOutcome.MAY_NOT_START].append(machine)
        elif onboot and machine.status == "unknown":
            outcomes[RebootOutcome.STARTS_FROM_UNKNOWN].append(machine)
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


def _fetch_ids_on_broken_thin_pools(
    reader: ClusterReader, node: str, configs: GuestConfigs
) -> set[int]:
    """Return the machines with a disk on a thin pool that is full or has failed."""
    storages = fetch_node_storages(reader, [node])
    broken = list_node_storages(s for s in storages if s.type == "lvmthin" and has_run_out(s))
    for pool in fetch_thin_pools(reader, [node]):
        if pool.has_failed:
            broken += fetch_storages_on_thin_pool(reader, pool)
            broken += fetch_untraced_thin_storages(reader, node)
    return {
        vm_id
        for vm_id, config in configs.items()
        if any((node, storage) in broken for storage in config.storages)
    }


def probe_ha_ignores_machines(reader: ClusterReader) -> bool:
    """Whether HA is disarmed in mode "ignore". /cluster/resources keeps the HA states even then."""
    return any(row.get("resource_mode") == "ignore" for row in reader.fetch_list(HA_STATUS))
