"""The names of an offline node's guests, which /cluster/resources loses after five minutes.

Two endpoints about backups read the guests' configurations from the cluster file system, on any
node (API2/Backup.pm and API2/Cluster/BackupInfo.pm). Each request occupies one of pvedaemon's three
workers, so they are sent one at a time. A failure leaves names unknown, and is no gap. So
does a token that cannot see the pool by which a job selects a guest.

The lookup needs Sys.Audit on /. It is not made for a node that is grey but not offline.
"""

from dataclasses import replace

from ...models import Machine
from ...transport.cache import Ttl
from ...transport.endpoint import DETAIL_TIMEOUT, NO_GAP, Endpoint
from ...transport.reader import ClusterReader
from ...transport.values import Row, parse_int, parse_rows, parse_text
from .included_volumes import build_included_volumes_endpoint
from .job_config import BACKUP_JOBS, JobConfig

type Names = dict[int, str | None]  # by vm_id; None if the configuration has no name

MIN_WAIT = 0.1  # seconds; with less time left, a request is not worth sending
# The guests that no job includes, not even a disabled one.
# Example of a row: {"vmid": 110, "type": "lxc", "name": "wiki"}
GUESTS_WITHOUT_JOB: Endpoint[list[Row]] = Endpoint(
    "cluster/backup-info/not-backed-up", NO_GAP, DETAIL_TIMEOUT, Ttl.GUEST_NAMES
)


def fetch_machines_with_names(reader: ClusterReader, machines: list[Machine]) -> list[Machine]:
    """Return the machines, with the missing names of those on offline nodes filled in."""
    unnamed = [m for m in machines if m.name is None and m.node in reader.offline]
    if not unnamed:
        return machines
    names = fetch_names(reader, unnamed)
    return [replace(m, name=names[m.vm_id]) if m.vm_id in names else m for m in machines]


def fetch_names(reader: ClusterReader, machines: list[Machine]) -> Names:
    """Return those of the machines' names that can be read within DETAIL_TIMEOUT."""
    deadline = reader.elapsed + DETAIL_TIMEOUT
    jobs = reader.peek(BACKUP_JOBS)
    if jobs is None:
        return {}
    names: Names = {}
    for job, vm_ids in _list_sources(jobs, machines):
        time_left = deadline - reader.elapsed
        if time_left < MIN_WAIT or reader.is_out_of_time:
            break
        if missing_ids := vm_ids - names.keys():
            listed = _fetch_listed_names(reader, job, time_left)
            names |= {vm_id: listed[vm_id] for vm_id in missing_ids & listed.keys()}
    return names


def _list_sources(
    jobs: list[JobConfig], machines: list[Machine]
) -> list[tuple[JobConfig | None, set[int]]]:
    """Return each job with the IDs that it includes, and None with the rest, the largest first."""
    sources: list[tuple[JobConfig | None, set[int]]] = []
    without_job = {machine.vm_id for machine in machines}
    for job in jobs:
        vm_ids = {machine.vm_id for machine in machines if job.includes(machine)}
        sources.append((job, vm_ids))
        without_job -= vm_ids
    sources.append((None, without_job))
    return sorted(sources, key=lambda source: -len(source[1]))


def _fetch_listed_names(reader: ClusterReader, job: JobConfig | None, timeout: float) -> Names:
    if job is None:
        return _parse_names(reader.peek(GUESTS_WITHOUT_JOB, timeout=timeout), "vmid")
    endpoint = replace(build_included_volumes_endpoint(job.id), max_age=Ttl.GUEST_NAMES)
    tree = reader.peek(endpoint, timeout=timeout)
    return _parse_names(tree.get("children"), "id") if isinstance(tree, dict) else {}


def _parse_names(data: object, id_key: str) -> Names:
    return {
        vm_id: parse_text(row.get("name"))
        for row in parse_rows(data)
        if (vm_id := parse_int(row.get(id_key)))
    }
