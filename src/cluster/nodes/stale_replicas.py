"""The replicas that are no longer kept up to date, and whether HA could start a machine from them.

HA does not look at replication when it recovers a machine, so it uses a replica of any age.
"""

from enum import Enum, auto
from typing import NamedTuple

from ...models import Machine
from ...transport.reader import ClusterReader
from ..backups.replication import (
    fetch_enabled_jobs,
    fetch_job_statuses,
    fetch_jobs,
    is_overdue,
    parse_last_sync,
    parse_vm_id,
)
from ..guests.replication_jobs import REPLICATION_STATUS, ReplicationJob, is_failing
from .ha_rules import fetch_ha_targets
from .reboot_impact import probe_ha_ignores_machines

HA_STATES_WITHOUT_START = ("stopped", "request_stop", "disabled")


class JobState(Enum):
    """Why a replica is not kept up to date."""

    FAILING = auto()
    OVERDUE = auto()
    DISABLED = auto()  # like all other jobs of the machine, which HA manages


class StaleReplica(NamedTuple):
    """The replica that one job should keep up to date.

    Attributes:
        node: The node that runs the job.
        last_sync: When the replica's data was current. 0 if the node has no sync on record, and
            None if its status is unavailable.
        status_time: When `job` was read. A status that stands in can be days old.
        is_used_by_ha: Whether HA could start the machine from this replica.
    """

    machine: Machine
    node: str
    job: ReplicationJob
    state: JobState
    last_sync: int | None
    status_time: float
    is_used_by_ha: bool = False


def fetch_stale_replicas(
    reader: ClusterReader, machines: list[Machine], all_machines: list[Machine]
) -> list[StaleReplica]:
    """Return the stale replicas of `machines`. HA's rules can depend on `all_machines`."""
    machines_by_id = {machine.vm_id: machine for machine in machines}
    statuses = fetch_job_statuses(reader, machines)
    replicas = []
    for node, job in statuses:
        machine = machines_by_id.get(parse_vm_id(job))
        status_time = reader.get_response_time(REPLICATION_STATUS, node)
        if machine and (is_failing(job) or is_overdue(job, status_time)):
            state = JobState.FAILING if is_failing(job) else JobState.OVERDUE
            replicas.append(
                StaleReplica(machine, node, job, state, parse_last_sync(job), status_time)
            )

    last_syncs = {job.get("id"): parse_last_sync(job) for _, job in statuses}
    replicated_ids = set(map(parse_vm_id, fetch_enabled_jobs(reader)))
    for job in fetch_jobs(reader, [m for m in machines if m.vm_id not in replicated_ids]):
        machine = machines_by_id[parse_vm_id(job)]
        if _probe_started_by_ha(reader, machine) and not job.get("remove_job"):
            last_sync = last_syncs.get(job.get("id"))
            replicas.append(
                StaleReplica(machine, machine.node, job, JobState.DISABLED, last_sync, reader.now)
            )
    return [
        replica._replace(is_used_by_ha=_probe_used_by_ha(reader, replica, all_machines))
        for replica in replicas
    ]


def probe_moved_by_ha(reader: ClusterReader, machine: Machine) -> bool:
    """Whether HA would start a machine on another node if its own node failed."""
    return machine.ha != "error" and _probe_started_by_ha(reader, machine)


def _probe_started_by_ha(reader: ClusterReader, machine: Machine) -> bool:
    """Whether HA is set to keep a machine running."""
    should_run = machine.managed and machine.ha not in HA_STATES_WITHOUT_START
    return should_run and not probe_ha_ignores_machines(reader)


def _probe_used_by_ha(
    reader: ClusterReader, replica: StaleReplica, all_machines: list[Machine]
) -> bool:
    is_new = replica.last_sync == 0 and replica.state is not JobState.FAILING
    if is_new or not probe_moved_by_ha(reader, replica.machine):
        return False
    target = replica.job["target"]
    if target not in reader.online:
        return False
    return bool(fetch_ha_targets(reader, replica.machine, {target}, all_machines))
