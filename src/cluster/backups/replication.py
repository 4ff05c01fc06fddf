"""Replication jobs, their status, and the disks that they leave out."""

from collections.abc import Collection

from ...models import Machine
from ...text.times import DAY, HOUR
from ...transport.errors import is_unanswered
from ...transport.quorum import fetch_quorum
from ...transport.reader import ClusterReader
from ...transport.values import parse_int
from ..guests.config import GuestConfig
from ..guests.replication_jobs import (
    REPLICATION_JOBS,
    REPLICATION_STATUS,
    ReplicationJob,
    is_disabled,
)
from ..guests.volumes import Volume
from ..storage.storages import fetch_node_storages

QUICK_RETRIES = 3
MAX_AGE_AT_RETRY = DAY + 4 * HOUR  # of a nightly job's replica


def parse_vm_id(job: ReplicationJob) -> int:
    return parse_int(job.get("guest")) or 0


def parse_last_sync(job: ReplicationJob) -> int:
    return parse_int(job.get("last_sync")) or 0


def has_retries_left(job: ReplicationJob, now: float) -> bool:
    """Whether a job has only just begun to fail. A sync that hangs keeps `fail_count` low too."""
    last_try = parse_int(job.get("last_try")) or now  # Schedule now sets it to 0
    may_have_hung = last_try < now - DAY or parse_last_sync(job) < now - MAX_AGE_AT_RETRY
    return 0 < (parse_int(job.get("fail_count")) or 0) <= QUICK_RETRIES and not may_have_hung


def is_overdue(job: ReplicationJob, now: float) -> bool:
    """Whether a sync that was due over a day ago has not finished, although there is no error."""
    if job.get("error") or job.get("remove_job") or is_disabled(job):
        return False
    last_try = parse_int(job.get("last_try"))
    is_running = bool(job.get("pid"))
    last_sync = parse_last_sync(job)
    if last_sync > now - DAY:
        return False  # Schedule now sets `last_try` to 0, and so `next_sync` to 1970
    if not last_sync and (is_running or not last_try):
        return False  # a first sync copies whole disks, or waits for another that does
    due = last_try if is_running and last_try else parse_int(job.get("next_sync"))
    return 0 < (due or 0) < now - DAY


def fetch_enabled_jobs(reader: ClusterReader) -> list[ReplicationJob]:
    return [job for job in reader.fetch_list(REPLICATION_JOBS) if not is_disabled(job)]


def fetch_jobs(reader: ClusterReader, machines: Collection[Machine]) -> list[ReplicationJob]:
    """Return the machines' enabled jobs, and the disabled jobs of those that HA manages.

    Disabling a job keeps its replica, and HA starts a machine from a replica of any age.
    """
    machines_by_id = {machine.vm_id: machine for machine in machines}
    return [
        job
        for job in reader.fetch_list(REPLICATION_JOBS)
        if (machine := machines_by_id.get(parse_vm_id(job)))
        if machine.managed or not is_disabled(job)
    ]


def fetch_job_statuses(
    reader: ClusterReader, machines: Collection[Machine]
) -> list[tuple[str, ReplicationJob]]:
    """Return the jobs, each with its node, of the nodes that have a job from `fetch_jobs`.

    If the list of jobs does not arrive, the last one says which nodes to ask.
    """
    jobs = fetch_jobs(reader, machines)
    if is_unanswered(reader.fetch_error(REPLICATION_JOBS)):
        jobs = reader.get_cached_response(REPLICATION_JOBS) or []
    vm_ids = set(map(parse_vm_id, jobs))
    nodes = sorted({m.node for m in machines if m.vm_id in vm_ids} - reader.offline)
    if nodes and fetch_quorum(reader)[1] is False:
        reader.gaps.add("replication", "the cluster has no quorum")
        return []
    members = [node for node in nodes if node in reader.nodes]  # a removed node keeps its guests
    return list(reader.fetch_node_rows(REPLICATION_STATUS, members))


def fetch_replica_nodes(reader: ClusterReader, machine: Machine) -> set[str]:
    """Return the target nodes of a machine's jobs from `fetch_jobs`."""
    return {job["target"] for job in fetch_jobs(reader, [machine])}


def fetch_nodes_with_replica(reader: ClusterReader, machine: Machine) -> set[str]:
    """Like `fetch_replica_nodes`, but without the targets that will stay empty."""
    return fetch_replica_nodes(reader, machine) - _fetch_empty_targets(reader, machine)


def fetch_unreplicated_disks(
    reader: ClusterReader, machine: Machine, config: GuestConfig
) -> list[Volume]:
    """Return the local disks of which no other node has a replica, or [] if that is unknown."""
    if reader.fetch_error(REPLICATION_JOBS):
        return []
    replicas = fetch_nodes_with_replica(reader, machine)
    storages = [storage for storage in fetch_node_storages(reader, []) if not storage.shared]
    local = {storage.storage for storage in storages}
    on_replicas = {storage.storage for storage in storages if storage.nodes[0] in replicas}
    return [
        disk
        for disk in config.disks
        if disk.storage in local and not (disk.replicate and disk.storage in on_replicas)
    ]


def _fetch_empty_targets(reader: ClusterReader, machine: Machine) -> set[str]:
    """Return the targets of the jobs that were disabled before their first sync."""
    ids = {job["id"] for job in fetch_jobs(reader, [machine]) if is_disabled(job)}
    statuses = fetch_job_statuses(reader, [machine]) if ids else []
    return {job["target"] for _, job in statuses if job["id"] in ids and not parse_last_sync(job)}
