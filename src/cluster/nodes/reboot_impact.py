"""Predict how rebooting a node would affect its machines."""

from collections.abc import Collection, Iterator
from dataclasses import replace
from enum import Enum, auto
from typing import NamedTuple, TypedDict

from ...models import Machine, Storage
from ...transport.endpoint import DETAIL_TIMEOUT, NO_GAP, Endpoint
from ...transport.endpoints import HA_STATUS, PERMISSIONS
from ...transport.reader import ClusterReader
from ..ceph.ceph import CEPH_STATUS
from ..guests.bind_mounts import fetch_needed_storages, fetch_storage_mounts
from ..guests.config import GuestConfig
from ..storage.served_storages import ServedStorage, fetch_dependent_storages
from ..storage.shared_space import build_root_disk
from ..storage.status import fetch_storage_statuses
from ..storage.storages import has_run_out, list_node_storages
from ..storage.thin_pools import (
    THIN_POOLS,
    fetch_storages_on_thin_pool,
    fetch_thin_pools,
    fetch_untraced_thin_storages,
)
from ..storage.unlisted_disks import fetch_needed_disks, fetch_unlisted_disks
from .ha_rules import HA_RULES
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

type GuestConfigs = dict[int, GuestConfig]  # by vm_id


class RebootOutcome(Enum):
    """What would happen to a machine if its node were rebooted."""

    IS_LOCKED = auto()  # the node does not start a locked machine
    LACKS_STORAGE = auto()  # a storage that it needs is unavailable
    HAS_BROKEN_POOL = auto()  # it has a disk on a thin pool that is full or has failed
    HAS_FULL_ROOT_DISK = auto()  # its node cannot write tasks
    LACKS_DISK = auto()  # its node does not list a disk that is passed through to it
    MAY_LACK_STORAGE = auto()  # a storage that it needs may be hanging
    NEEDS_SERVING_GUEST = auto()  # a guest of the same node serves a storage that it needs
    HAS_EMPTY_MOUNT = auto()  # the storage of a bind mount is unavailable, but it may start
    MOUNTS_SERVED_STORAGE = auto()  # a guest of the same node serves such a bind mount
    HAS_UNREAD_POOL = auto()  # it has a disk on a thin pool whose state is unknown
    HAS_UNCHECKED_DISK = auto()  # whether its node lists its passed-through disks is unknown
    LOSES_POWER = auto()  # it cannot shut down in its QEMU state, such as paused or io-error
    RESTARTS = auto()
    GOES_DOWN = auto()  # whether it starts again is unknown
    STAYS_OFF = auto()
    STARTS = auto()  # it is stopped now, but has `onboot`
    STARTS_FROM_UNKNOWN = auto()  # its status is unknown, and it has `onboot`


SERVED_STORAGE_OUTCOMES = (RebootOutcome.NEEDS_SERVING_GUEST, RebootOutcome.MOUNTS_SERVED_STORAGE)
OUTCOME_BY_RUNNING_AND_ONBOOT = {  # None means that `onboot` is unknown
    (True, True): RebootOutcome.RESTARTS,
    (True, None): RebootOutcome.GOES_DOWN,
    (True, False): RebootOutcome.STAYS_OFF,
    (False, True): RebootOutcome.STARTS,
}


class Prediction(NamedTuple):
    """An outcome for one machine, with the storages that cause it."""

    outcome: RebootOutcome
    machine: Machine
    storages: Collection[str] = ()


class _StorageTrouble(NamedTuple):
    """What is wrong with a node's storages and disks. The sets of strings hold storages' names."""

    missing: set[str]
    on_broken_pool: set[str]
    on_unread_pool: set[str]
    hanging: set[str]
    served_by_guest: set[str]
    is_root_disk_full: bool
    vm_ids_without_disk: set[int]
    vm_ids_with_unchecked_disk: set[int]


def fetch_reboot_predictions(
    reader: ClusterReader,
    node: str,
    machines: list[Machine],
    configs: GuestConfigs,
    served: list[ServedStorage],
) -> Iterator[Prediction]:
    """Predict what would happen to each machine if its node were rebooted.

    `served` has the storages whose serving guest goes down with the node.
    """
    trouble = _fetch_storage_trouble(reader, node, machines, configs, served)
    for machine in machines:
        config = configs.get(machine.vm_id)
        onboot = config.starts_at_boot if config else None
        obstacle = _fetch_obstacle(reader, machine, config, trouble) if config else None
        unknowns = list(_iter_unknowns(machine, config, trouble)) if config and machine.runs else []
        if machine.is_halted:
            yield Prediction(RebootOutcome.LOSES_POWER, machine)
        if onboot and is_locked_at_boot(machine):
            yield Prediction(RebootOutcome.IS_LOCKED, machine)
        elif machine.managed:
            if machine.runs and obstacle:
                yield obstacle
            else:
                yield from unknowns
        elif onboot and obstacle:
            yield obstacle
            # The storage is healthy, so a machine that was stopped on purpose may well come up.
            if machine.status == "stopped" and obstacle.outcome in SERVED_STORAGE_OUTCOMES:
                yield Prediction(RebootOutcome.STARTS, machine)
        elif onboot and unknowns:
            yield from unknowns
        elif onboot and machine.status == "unknown":
            yield Prediction(RebootOutcome.STARTS_FROM_UNKNOWN, machine)
        elif outcome := OUTCOME_BY_RUNNING_AND_ONBOOT.get((machine.runs, onboot)):
            yield Prediction(outcome, machine)


def is_locked_at_boot(machine: Machine) -> bool:
    """Whether a stale lock would keep a machine from starting at its node's next boot."""
    # Before a node starts its machines, Proxmox removes the locks of backups, but no others.
    return bool(machine.lock_without_task) and machine.lock != "backup"


def _fetch_obstacle(
    reader: ClusterReader, machine: Machine, config: GuestConfig, trouble: _StorageTrouble
) -> Prediction | None:
    """Return the most serious way in which the storages would affect a machine's start."""
    mounts = fetch_storage_mounts(reader, machine.node, config)
    mounted = {mount.storage for mount in mounts}
    required = config.required_storages | {m.storage for m in mounts if m.is_required}
    missing = set() if machine.managed else trouble.missing  # HA may start it on another node
    if names := required & missing:
        return Prediction(RebootOutcome.LACKS_STORAGE, machine, names)
    if trouble.on_broken_pool.intersection(config.storages):
        return Prediction(RebootOutcome.HAS_BROKEN_POOL, machine)
    if trouble.is_root_disk_full:
        return Prediction(RebootOutcome.HAS_FULL_ROOT_DISK, machine)
    if machine.vm_id in trouble.vm_ids_without_disk:
        return Prediction(RebootOutcome.LACKS_DISK, machine)
    if names := required & trouble.hanging:
        return Prediction(RebootOutcome.MAY_LACK_STORAGE, machine, names)
    if names := required & trouble.served_by_guest:
        return Prediction(RebootOutcome.NEEDS_SERVING_GUEST, machine, names)
    if names := mounted & (missing | trouble.hanging):
        return Prediction(RebootOutcome.HAS_EMPTY_MOUNT, machine, names)
    if names := mounted & trouble.served_by_guest:
        return Prediction(RebootOutcome.MOUNTS_SERVED_STORAGE, machine, names)
    return None


def _iter_unknowns(
    machine: Machine, config: GuestConfig, trouble: _StorageTrouble
) -> Iterator[Prediction]:
    """Yield what a machine's start needs, but was not checked. A hang in LVM can cause both."""
    if names := trouble.on_unread_pool.intersection(config.storages):
        yield Prediction(RebootOutcome.HAS_UNREAD_POOL, machine, names)
    if machine.vm_id in trouble.vm_ids_with_unchecked_disk:
        yield Prediction(RebootOutcome.HAS_UNCHECKED_DISK, machine)


def _fetch_storage_trouble(
    reader: ClusterReader,
    node: str,
    machines: list[Machine],
    configs: GuestConfigs,
    served: list[ServedStorage],
) -> _StorageTrouble:
    (status,) = fetch_storage_statuses(reader, [node])
    needed = {*fetch_needed_storages(reader, node, c) for c in configs.values()}
    is_usable = {storage.storage: storage.active is not False for storage in status.storages}
    # A storage that a complete list lacks has been removed. An empty list is a failed request.
    may_be_hidden = not is_usable or reader.probe_lacks_privilege("/storage", "Datastore.Audit")
    # An earlier healthy list explains a delay, but a share may have gone since.
    candidates = status.shares + status.mounts
    if not (candidates or status.is_slow_but_healthy):
        candidates = list(status.unread)
    needed_disks = fetch_needed_disks(reader, machines)
    unlisted = fetch_unlisted_disks(reader, node, needed_disks)
    unchecked = needed_disks if unlisted is None else []
    return _StorageTrouble(
        missing={name for name in needed if not is_usable.get(name, may_be_hidden)},
        on_broken_pool=_fetch_names_on_broken_thin_pools(reader, node, status.storages),
        on_unread_pool=_fetch_names_on_unread_thin_pools(reader, node, status.storages),
        hanging={storage.storage for storage in candidates},
        served_by_guest={*fetch_dependent_storages(reader, s.storage) for s in served},
        is_root_disk_full=has_run_out(build_root_disk(reader.nodes[node], status.storages)),
        vm_ids_without_disk={disk.vm.vm_id for disk in unlisted or ()},
        vm_ids_with_unchecked_disk={disk.vm.vm_id for disk in unchecked},
    )


def _fetch_names_on_broken_thin_pools(
    reader: ClusterReader, node: str, storages: list[Storage]
) -> set[str]:
    """Name the storages on a thin pool that is full or has failed."""
    broken = list_node_storages(s for s in storages if s.type == "lvmthin" and has_run_out(s))
    for pool in fetch_thin_pools(reader, [node]):
        if pool.has_failed:
            broken += fetch_storages_on_thin_pool(reader, pool)
            broken += fetch_untraced_thin_storages(reader, node)
    return {name for _, name in broken}


def _fetch_names_on_unread_thin_pools(
    reader: ClusterReader, node: str, storages: list[Storage]
) -> set[str]:
    if reader.peek(THIN_POOLS, node, THIN_POOLS.timeout) is not None:
        return set()
    return {storage.storage for storage in storages if storage.type == "lvmthin"}


def probe_ha_freezes_machines(reader: ClusterReader) -> bool:
    """Whether HA is disarmed in mode "freeze". An armed HA uses the HA state freeze too."""
    return any(row.get("resource_mode") == "freeze" for row in reader.fetch_list(HA_STATUS))


def probe_ha_ignores_machines(reader: ClusterReader) -> bool:
    """Whether HA is disarmed in mode "ignore". /cluster/resources keeps the HA states even then."""
    return any(row.get("resource_mode") == "ignore" for row in reader.fetch_list(HA_STATUS))
