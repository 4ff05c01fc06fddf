"""Which VMs a clone or replication may be quiescing, so that their guest agents must not be asked.

To quiesce a VM, Proxmox blocks the writes to its file systems with `fs-freeze`. A "frozen" VM is
one whose kernel has stopped. `transport/agent_queue` says what a query can do meanwhile, and checks
the lock of a backup or a snapshot. Replication and a clone take no lock.

Their quiescing is missed if it was not due when the call checked, or if it is that of a clone whose
task cannot be read.
"""

from collections.abc import Collection
from dataclasses import replace

from ...models import Machine, ProxmoxError
from ...transport.agent_queue import NOT_REQUESTED
from ...transport.errors import MayBeQuiescedError, is_unsupported
from ...transport.quorum import fetch_quorum
from ...transport.reader import ClusterReader
from ...transport.values import parse_int, parse_rows
from ..tasks.task import Task
from ..tasks.task_lists import CLUSTER_TASKS, NODE_TASKS, NodeTaskIndex
from .replication_jobs import REPLICATION_JOBS, REPLICATION_STATUS, ReplicationJob, is_disabled

SYNC_MARGIN = 35  # seconds; a call can send a query for 25 s, and the agent can respond late
# The parser gives this endpoint a key of its own, for a call that has a cached status already.
LIVE_REPLICATION_STATUS = replace(REPLICATION_STATUS, cache_ttl=0, parse=parse_rows)
PAUSES_WRITES = "can pause the guest's writes"
SYNC_IS_NEAR = f"a replication that is running or due {PAUSES_WRITES}, {NOT_REQUESTED} now"
CLONE_IS_RUNNING = f"a clone {PAUSES_WRITES}, {NOT_REQUESTED} while that task is running"
SYNC_IS_UNKNOWN = f"replication {PAUSES_WRITES}, and its status is unknown, {NOT_REQUESTED}"


def fetch_quiescing_risks(
    reader: ClusterReader, machines: Collection[Machine], tasks: list[Task] | None = None
) -> dict[int, MayBeQuiescedError]:
    """Return the reason for each VM whose agent must not be asked now, by vm_id.

    Without the machines' latest `tasks`, those of the cluster are read.
    """
    vms = [machine for machine in machines if machine.type == "qemu"]
    reasons = _fetch_replication_risks(reader, vms)
    if tasks is None:
        tasks = _fetch_tasks(reader, vms) if vms else []
    # A task that has died with its node stays listed as running.
    sources = {(t.node, t.vm_id) for t in tasks if t.type == "qmclone" and t.is_running}
    for vm in vms:
        if (vm.node, vm.vm_id) in sources:
            reasons[vm.vm_id] = CLONE_IS_RUNNING
    return {vm_id: MayBeQuiescedError(reason) for vm_id, reason in reasons.items()}


def _fetch_tasks(reader: ClusterReader, vms: list[Machine]) -> list[Task]:
    """The nodes' own lists are only a substitute, because they are cached."""
    if not reader.fetch_error(CLUSTER_TASKS):
        return reader.fetch_list(CLUSTER_TASKS)
    indexes = reader.fetch_many({vm.node: NODE_TASKS.for_node(vm.node) for vm in vms})
    return [
        *index.tasks.get(vm.vm_id, [])
        for vm in vms
        if isinstance(index := indexes[vm.node], NodeTaskIndex)
    ]


def _fetch_replication_risks(reader: ClusterReader, vms: list[Machine]) -> dict[int, str]:
    jobs = reader.fetch(REPLICATION_JOBS) if vms else []
    if isinstance(jobs, ProxmoxError):
        return {} if is_unsupported(jobs) else {vm.vm_id: SYNC_IS_UNKNOWN for vm in vms}
    vm_ids = {parse_int(job.get("guest")) for job in _select_enabled(parse_rows(jobs))}
    replicated = [vm for vm in vms if vm.vm_id in vm_ids]
    # Without quorum, a request for the status would occupy a worker for 10 s, and then fail.
    if not replicated or fetch_quorum(reader)[1] is False:
        return {vm.vm_id: SYNC_IS_UNKNOWN for vm in replicated}
    rows = _fetch_new_statuses(reader, sorted({vm.node for vm in replicated}))
    known_ids = {parse_int(job.get("guest")) for job in rows}
    near_ids = {
        parse_int(job.get("guest")) for job in _select_enabled(rows) if _is_near(job, reader.now)
    }
    return {
        vm.vm_id: SYNC_IS_NEAR if vm.vm_id in near_ids else SYNC_IS_UNKNOWN
        for vm in replicated
        if vm.vm_id in near_ids or vm.vm_id not in known_ids
    }


def _fetch_new_statuses(reader: ClusterReader, nodes: list[str]) -> list[ReplicationJob]:
    """Share the health checks' request if it is new, because each takes a cluster-wide lock."""
    endpoints = []
    for node in nodes:
        is_cached = reader.shares_earlier_request(REPLICATION_STATUS, node)
        endpoints.append(
            (LIVE_REPLICATION_STATUS if is_cached else REPLICATION_STATUS).for_node(node)
        )
    reader.prefetch(*endpoints)
    # Unlike `fetch`, `peek` lets no old response stand in after a timeout.
    return [*parse_rows(reader.peek(e, timeout=e.timeout)) for e in endpoints]


def _select_enabled(jobs: list[ReplicationJob]) -> list[ReplicationJob]:
    return [job for job in jobs if not is_disabled(job)]


def _is_near(job: ReplicationJob, now: float) -> bool:
    """`next_sync` is 0 if no sync is planned, as while a failed job's target is offline."""
    next_sync = parse_int(job.get("next_sync")) or 0
    return bool(job.get("pid")) or 0 < next_sync <= now + SYNC_MARGIN
