"""Text about a backup job's retention, and about the other jobs that prune its backups.

Some pruning cannot be seen (`cluster/backups/retention`), so the texts say only what is set where.
"""

from collections.abc import Collection, Iterable, Iterator
from functools import cached_property, lru_cache

from ...cluster.backups.job_config import JobConfig, fetch_enabled_jobs
from ...cluster.backups.prune_options import Retention
from ...cluster.backups.retention import (
    fetch_jobs_without_pruning,
    fetch_retention,
    fetch_storage_config,
)
from ...cluster.tasks.backup_targets import LOCAL_AS_DEFAULT
from ...models import Machine, Storage
from ...text.formatting import inflect, join_truncated
from ...text.sanitize import quote, sanitize
from ...transport.reader import ClusterReader
from ...transport.storage_config import CLUSTER_STORAGE

UNREAD_STORAGE = "sets no retention (its storage may)"
NO_PRUNING = "prunes nothing"
NO_PRUNING_ON_BACKUP_SERVER = f"{NO_PRUNING} (the Backup Server may prune by itself)"


class JobScope:
    """What a job backs up to where, computed once for its comparisons with all other jobs."""

    def __init__(
        self, reader: ClusterReader, job: JobConfig, machines: Collection[Machine]
    ) -> None:
        self.job = job
        self.name = quote(job.name)
        self.target = job.target
        self._vm_ids = {machine.vm_id for machine in machines if job.includes(machine)}
        self._targets = LOCAL_AS_DEFAULT if self.target in LOCAL_AS_DEFAULT else (self.target,)
        self._reader = reader

    @cached_property
    def retention(self) -> Retention:
        """The first use may request the storages' configuration."""
        return fetch_retention(self._reader, self.job)

    def may_share_backups(self, other: JobScope) -> bool:
        is_same_target = other.target in self._targets
        return other is not self and is_same_target and not self._vm_ids.isdisjoint(other._vm_ids)


def explain_retentions_of_machine(reader: ClusterReader, machine: Machine) -> Iterator[str]:
    """Describe the retention of each enabled job that covers a machine.

    Example: job "nightly" keeps daily 7, weekly 4
    """
    jobs = [job for job in fetch_enabled_jobs(reader) if job.includes(machine)]
    for job, retention in explain_retentions(reader, jobs, [machine]):
        yield f"{format_jobs([job])} {retention}"


def explain_retentions(
    reader: ClusterReader, jobs: list[JobConfig], machines: Collection[Machine]
) -> Iterator[tuple[JobConfig, str]]:
    """Describe each enabled job's retention, and name the others that shorten it for `machines`."""
    scopes = {job.id: JobScope(reader, job, machines) for job in fetch_enabled_jobs(reader)}
    unexpired = [scope for scope in scopes.values() if not scope.job.has_expired]
    for job in jobs:
        scope = scopes[job.id]
        others = [other for other in unexpired if scope.may_share_backups(other)]
        if job.protects_backups:
            yield job, "protects its backups from pruning"
        else:
            yield job, explain_setting(reader, job) + _explain_other_jobs(scope, others)


def _explain_other_jobs(job: JobScope, others: list[JobScope]) -> str:
    """Return the clause that follows a job's setting, with a leading comma, or ""."""
    pruning = []
    counted = []  # keep-last counts the backups of all jobs, except protected ones
    for other in others:
        if may_prune := _may_prune_more(other.retention, job.retention):
            pruning.append(other)
        is_known_to_prune = may_prune and other.retention
        if "last" in job.retention and not (is_known_to_prune or other.job.protects_backups):
            counted.append(other)
    clause = ""
    if counted:
        verb = "count" if all(other.target == job.target for other in counted) else "may count"
        names = _join_job_names([other.name for other in counted])
        clause += f", but the backups of {names} {verb} towards that too"
    if pruning:
        is_known = all(other.retention and other.target == job.target for other in pruning)
        verb = inflect(pruning, "prunes", "prune") if is_known else "may prune"
        names = _join_job_names([other.name for other in pruning])
        conjunction = "and" if counted else "but"
        clause += f", {conjunction} {names} {verb} the same backups by another retention"
    return clause


def explain_setting(reader: ClusterReader, job: JobConfig) -> str:
    """Say what a job keeps, and whether its storage sets that. Example: keeps last 2."""
    storage = job.target.storage
    if retention := job.retention:
        rows = reader.fetch_list(CLUSTER_STORAGE)
        types = {row.get("storage"): row.get("plugintype") for row in rows}
        return _format_retention(retention, types.get(storage))
    if retention := fetch_retention(reader, job):
        name = quote(sanitize(storage, 80))
        setting = _format_retention(retention, fetch_storage_config(reader, storage).get("type"))
        return f"sets no retention, and the setting of storage {name} {setting}"
    # Proxmox omits the storages that the token cannot see.
    is_known = job.target.is_directory or (storage and fetch_storage_config(reader, storage))
    return "sets no retention" if is_known else UNREAD_STORAGE


def explain_missing_pruning(reader: ClusterReader, storages: list[Storage]) -> str:
    """Give old backups as a possible cause of a lack of space if no job prunes, or return ""."""
    jobs = explain_retentions(reader, fetch_jobs_without_pruning(reader, storages), [])
    settings = join_truncated((f"{format_jobs([job])} {setting}" for job, setting in jobs), "; ")
    return f"Old backups may be taking the space: {settings}." if settings else ""


def format_jobs(jobs: Iterable[JobConfig]) -> str:
    """Example: jobs "nightly", "weekly"."""
    return _join_job_names([quote(job.name) for job in jobs])


def _join_job_names(names: list[str]) -> str:
    return f"{inflect(names, 'job', 'jobs')} {join_truncated(names)}"


@lru_cache(maxsize=1024)  # each job is compared with each other job
def _may_prune_more(other: Retention, own: Retention) -> bool:
    if not other:  # vzdump.conf applies
        return bool(own)
    if "all" in other:
        return False
    return not own or any(other.get(unit, 0) < count for unit, count in own.items())


def _format_retention(counts: Retention, storage_type: str | None) -> str:
    if "all" in counts:
        return NO_PRUNING_ON_BACKUP_SERVER if storage_type == "pbs" else NO_PRUNING
    return "keeps " + ", ".join(f"{unit} {count}" for unit, count in sorted(counts.items()))
