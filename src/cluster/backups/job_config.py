"""The settings of the backup jobs. Only this module reads the rows of /cluster/backup.

All jobs are parsed together, so no value may raise an exception: it would hide the other jobs.
"""

import re
from collections.abc import Collection
from dataclasses import dataclass
from functools import lru_cache
from typing import NamedTuple

from ...models import Machine, Storage
from ...text.sanitize import sanitize
from ...transport.endpoint import Endpoint
from ...transport.reader import ClusterReader
from ...transport.values import Row, parse_bool, parse_int, parse_rows
from ..tasks.backup_targets import DEFAULT_TARGET, Target, TargetKind, parse_directory
from .prune_options import KEEP_ALL, Retention, parse_retention, removes_backups

MAX_NAME_CHARS = 60
VM_ID = re.compile(r"\d{1,18}")
YEAR = re.compile(r"\d{4}")


class GuestSelection(NamedTuple):
    """The guests that a job or a vzdump command selects. The first field that is set decides."""

    pool: str
    vm_ids: frozenset[int] | None
    has_all: bool
    excluded_ids: frozenset[int]  # only with `has_all`

    def includes(self, machine: Machine) -> bool:
        """A pool does not include the machines in nested pools."""
        if self.pool:
            return machine.pool == self.pool
        if self.vm_ids is not None:
            return machine.vm_id in self.vm_ids
        return self.has_all and machine.vm_id not in self.excluded_ids


@dataclass(frozen=True)
class JobConfig:
    """A backup job, as configured in Datacenter > Backup. An option that is not set is empty.

    Attributes:
        id: Sanitised. A row without an ID gets one from its position, such as unnamed-2.
        name: The comment or else the ID, sanitised.
        comment: Sanitised.
        next_run: In seconds since 1970, or 0 if Proxmox gives none.
        has_expired: The last date of the schedule has passed.
        node: The only node on which the job runs.
        mode: snapshot, suspend or stop.
        script: The path of a hook script.
        configured_retention: The job's own options, even if it may not remove backups.
        may_remove: False with remove=0.
        protects_backups: No retention prunes or counts the job's backups, but the job still prunes
            the others.
    """

    id: str
    name: str
    comment: str
    enabled: bool
    schedule: str
    next_run: int
    has_expired: bool
    repeats_missed: bool
    node: str
    guests: GuestSelection
    target: Target
    mode: str
    script: str
    configured_retention: Retention
    may_remove: bool
    protects_backups: bool

    @property
    def retention(self) -> Retention:
        """What the job keeps. Empty if that is left to its storage or to vzdump.conf."""
        return self.configured_retention if self.may_remove else KEEP_ALL

    @property
    def prunes(self) -> bool:
        """Whether the job removes backups by a retention of its own."""
        return removes_backups(self.retention)

    def runs_on(self, node: str) -> bool:
        return not self.node or self.node == node

    def select_nodes(self, all_nodes: Collection[str]) -> Collection[str]:
        """Return the nodes on which the job runs. Its own node may have left the cluster."""
        return [self.node] if self.node else all_nodes

    def includes(self, machine: Machine) -> bool:
        """Whether the job backs up a machine on the node that the machine is on now."""
        return self.runs_on(machine.node) and self.guests.includes(machine)

    def lists(self, machine: Machine) -> bool:
        """Whether the job selects a machine by its ID, whichever node the job is restricted to."""
        return not self.guests.pool and machine.vm_id in (self.guests.vm_ids or ())


def parse_guest_selection(options: Row) -> GuestSelection:
    """Parse vzdump's options, which have the same names in a job and on a command line."""
    vm_ids = _get_text(options, "vmid")
    return GuestSelection(
        pool=_get_text(options, "pool"),
        vm_ids=_parse_vm_ids(vm_ids) if vm_ids else None,
        has_all=parse_bool(options.get("all")),  # "Run now" adds --all 0
        excluded_ids=_parse_vm_ids(_get_text(options, "exclude")),
    )


def _parse_jobs(data: object) -> list[JobConfig]:
    return [_parse_job(row, position) for position, row in enumerate(parse_rows(data), 1)]


def _parse_job(row: Row, position: int) -> JobConfig:
    job_id = sanitize(_get_text(row, "id")) or f"unnamed-{position}"
    comment = _get_text(row, "comment")
    schedule = _get_text(row, "schedule")
    return JobConfig(
        id=job_id,
        name=sanitize(comment or job_id, MAX_NAME_CHARS),
        comment=sanitize(comment, MAX_NAME_CHARS),
        enabled=parse_bool(row.get("enabled", 1)),
        schedule=schedule,
        next_run=parse_int(row.get("next-run")) or 0,
        # A job in vzdump.cron has no next run either, but its schedule cannot have a year.
        has_expired=not row.get("next-run") and bool(YEAR.search(schedule)),
        repeats_missed=parse_bool(row.get("repeat-missed")),
        node="" if row.get("node") is None else str(row["node"]),
        guests=parse_guest_selection(row),
        target=_parse_target(row),
        mode=_get_text(row, "mode"),
        script=_get_text(row, "script"),
        configured_retention=parse_retention(row.get("prune-backups"), row.get("maxfiles")),
        may_remove=parse_bool(row.get("remove", 1)),
        # Only a storage supports protection.
        protects_backups=parse_bool(row.get("protected")) and not row.get("dumpdir"),
    )


def _parse_target(row: Row) -> Target:
    if dumpdir := _get_text(row, "dumpdir"):
        return parse_directory(dumpdir)
    storage = _get_text(row, "storage")
    return Target(TargetKind.STORAGE, storage) if storage else DEFAULT_TARGET


@lru_cache(maxsize=1024)  # each call parses each job, which can list thousands of IDs
def _parse_vm_ids(text: str) -> frozenset[int]:
    return frozenset(map(int, VM_ID.findall(text)))


def _get_text(row: Row, key: str) -> str:
    """Proxmox can send a value that consists of digits as a number."""
    return str(row.get(key) or "")


# Example of a row: {"id": "nightly", "schedule": "21:00", "next-run": 1797624000, "all": 1,
# "exclude": "100,101", "storage": "nas", "prune-backups": {"keep-daily": "7"}}
BACKUP_JOBS = Endpoint("cluster/backup", "backup jobs", parse=_parse_jobs)


def fetch_enabled_jobs(reader: ClusterReader) -> list[JobConfig]:
    return [job for job in reader.fetch_list(BACKUP_JOBS) if job.enabled]


def probe_no_enabled_job(reader: ClusterReader) -> bool:
    """Whether the cluster is known to have no enabled backup job."""
    return not (reader.fetch_error(BACKUP_JOBS) or fetch_enabled_jobs(reader))


def fetch_possible_writers(reader: ClusterReader, storage: Storage) -> list[JobConfig]:
    """Return the enabled jobs that may write to a storage, which include those that name none."""
    return [
        job
        for job in fetch_enabled_jobs(reader)
        if job.target.storage in (storage.storage, "")
        if storage.shared or any(map(job.runs_on, storage.nodes))
    ]


def probe_job_may_write_to(reader: ClusterReader, storage: Storage) -> bool:
    return bool(reader.fetch_error(BACKUP_JOBS) or fetch_possible_writers(reader, storage))
