"""The archives that the enabled jobs' guests have on each storage, according to the backup logs.

Only the logs that the call reads anyway are used. A backup to a Backup Server has no archive. A
guest that has left a node has none on a local storage until its first backup on the new node. A job
without a storage counts only if its logs prove that it writes to "local".
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

from ...models import Machine, Storage
from ...text.formatting import group_by
from ...transport.reader import ClusterReader
from ...transport.storage_config import DEFAULT_STORAGE
from ..storage.storages import (
    StorageEndpoint,
    fetch_falsely_shared_names,
    fetch_merged_storages,
    fetch_node_storages,
    fetch_unevenly_used_names,
    list_node_storages,
)
from ..tasks.backup_targets import DEFAULT_TARGET
from ..tasks.vzdump_log import BackupLog, BackupResult
from .job_config import JobConfig, fetch_enabled_jobs
from .record import BackupRecord
from .search import find_nodes_with_local_default


class Archive(NamedTuple):
    """The file of a machine's good backup. `size` is in bytes."""

    machine: Machine
    size: int
    result: BackupResult
    log: BackupLog


class Guest(NamedTuple):
    """A machine, its enabled jobs for one storage, and its known archives there, newest first."""

    machine: Machine
    jobs: list[JobConfig]
    archives: list[Archive]


type Guests = dict[tuple[int, str], Guest]  # by vm_id and storage


class BackupStorage(NamedTuple):
    """A shared storage, or a local one on one node, and the guests that jobs back up to it.

    With `may_be_local`, it is marked as shared, but its figures may be those of one node's disk.
    """

    storage: Storage
    guests: list[Guest]
    may_be_local: bool


def fetch_backup_storages(
    record: BackupRecord, machines: list[Machine], nodes: list[str], endpoint: StorageEndpoint
) -> list[BackupStorage]:
    """Return the storages that have a known archive. `endpoint` is requested from the `nodes`."""
    reader = record.reader
    local_default = find_nodes_with_local_default(record.logs)
    guests = _index_guests(fetch_enabled_jobs(reader), machines, local_default)
    if not guests:
        return []
    storages = _fetch_storages(reader, nodes, endpoint)
    _add_archives(guests, record, {storage.storage for storage in storages if storage.shared})
    guests_by_location = group_by(guests, lambda key: (guests[key].machine.node, key[1]))
    unevenly_used = fetch_unevenly_used_names(reader)
    backup_storages = []
    for storage in storages:
        locations = set(list_node_storages([storage]))
        keys = sorted(key for place in locations for key in guests_by_location.get(place, ()))
        if any(guests[key].archives for key in keys):
            may_be_local = storage.shared and storage.storage in unevenly_used
            backup_storages.append(BackupStorage(storage, [guests[k] for k in keys], may_be_local))
    return backup_storages


def _fetch_storages(
    reader: ClusterReader, nodes: list[str], endpoint: StorageEndpoint
) -> list[Storage]:
    """Treat a directory that is wrongly marked as shared as each node's own."""
    local_names = fetch_falsely_shared_names(reader)
    merged = fetch_merged_storages(reader, nodes, endpoint)
    copies = fetch_node_storages(reader, nodes, endpoint) if local_names else []
    return [storage for storage in merged if storage.storage not in local_names] + [
        replace(copy, shared=False) for copy in copies if copy.storage in local_names
    ]


def _index_guests(
    jobs: list[JobConfig], machines: list[Machine], nodes_with_local_default: set[str]
) -> Guests:
    guests: Guests = {}
    for job in jobs:
        for machine in filter(job.includes, machines):
            is_local = job.target == DEFAULT_TARGET and machine.node in nodes_with_local_default
            storage = DEFAULT_STORAGE if is_local else job.target.storage
            guests.setdefault((machine.vm_id, storage), Guest(machine, [], [])).jobs.append(job)
    return guests


def _add_archives(guests: Guests, record: BackupRecord, shared: set[str]) -> None:
    for log in record.logs:
        storage = log.storage
        for vm_id, result in log.results.items():
            guest = guests.get((vm_id, storage))
            if not guest or result.size is None:
                continue
            if storage in shared or log.task.node == guest.machine.node:
                guest.archives.append(Archive(guest.machine, result.size, result, log))


def probe_all_later_logs(record: BackupRecord, archives: Iterable[Archive]) -> bool:
    """Whether the record would show every backup of the same machines after these archives."""
    return all(record.probe_complete_since(a.machine, a.result.end_time) for a in archives)
