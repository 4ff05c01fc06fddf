"""How many backups a job keeps, and which other jobs prune them.

The API does not show vzdump.conf, which applies if neither a job nor its storage has a retention,
or the pruning that a Backup Server does itself. The texts therefore say only what is set where.
"""

import re
from collections.abc import Collection, Iterator, Mapping

from ...models import Machine
from ...text.formatting import inflect, join_truncated
from ...text.sanitize import quote, sanitize
from ...transport.reader import ClusterReader
from ...transport.storage_config import CLUSTER_STORAGE, STORAGE_CONFIGS, StorageConfig
from ...transport.values import parse_bool, parse_int
from ..tasks.backup_targets import LOCAL_AS_DEFAULT, Target
from .backups import (
    BackupJobRow,
    fetch_enabled_jobs,
    get_job_name,
    get_job_target,
    job_includes_machine,
)

type Retention = dict[str, int]  # empty if none is set. Example: {"daily": 7, "weekly": 4}

KEEP_ALL = {"all": 1}
NO_PRUNING = "prunes nothing"
NO_PRUNING_ON_BACKUP_SERVER = f"{NO_PRUNING} (the Backup Server may prune by itself)"


def fetch_retentions(reader: ClusterReader, machine: Machine) -> Iterator[str]:
    """Describe the retention of each enabled job that covers a machine.

    Example: job "nightly" keeps daily 7, weekly 4
    """
    for job in fetch_enabled_jobs(reader):
        if job_includes_machine(job, machine):
            yield f"job {quote(get_job_name(job))} {explain_retention(reader, job, [machine])}"


def explain_retention(
    reader: ClusterReader,
    job: BackupJobRow,
    machines: Collection[Machine],
    reads_storage: bool = True,
) -> str:
    """Describe a job's retention, and name the other jobs that shorten it for `machines`.

    Without `reads_storage`, the storage's own retention is not requested.
    """
    if parse_bool(job.get("protected")) and not job.get("dumpdir"):  # only a storage can do that
        return "protects its backups from pruning"
    setting = _explain_setting(reader, job, reads_storage)
    retention = _fetch_retention(reader, job, reads_storage)
    pruning = []
    counted = []  # keep-last counts the backups of all jobs, except protected ones
    for other in _fetch_jobs_with_same_backups(reader, job, machines):
        if _may_prune_more(
            _fetch_retention(reader, other, reads_storage), retention, reads_storage
        ):
            pruning.append(other)
        elif "last" in retention and not parse_bool(other.get("protected")):
            counted.append(other)
    if counted:
        verb = "count" if _have_same_target(job, counted) else "may count"
        setting += f", but the backups of {_format_jobs(counted)} {verb} towards that too"
    if not pruning:
        return setting
    subject = f"{'and' if counted else 'but'} {_format_jobs(pruning)}"
    is_known = all(_fetch_retention(reader, other, reads_storage) for other in pruning)
    if not (is_known and _have_same_target(job, pruning)):
        return f"{setting}, {subject} may prune the same backups by another retention"
    verb = inflect(pruning, "prunes", "prune")
    owner = inflect(pruning, "its", "their")
    return f"{setting}, {subject} {verb} the same backups by {owner} own retention"


def probe_never_pruned(reader: ClusterReader, storage: str, jobs: list[BackupJobRow]) -> bool:
    """Whether the jobs are known to remove no backups from a storage. Their own retention wins."""
    retentions = [_parse_job_retention(job) for job in jobs]
    if any(map(_removes_backups, retentions)):
        return False
    if all(retentions):
        return True
    retention = _parse_retention(_fetch_storage_config(reader, storage))
    return not (reader.fetch_error(STORAGE_CONFIGS) or _removes_backups(retention))


def fetch_kept_count(reader: ClusterReader, job: BackupJobRow, storage: str) -> int:
    """Return how many backups of a guest a job keeps in the end, or 0 if no limit is known."""
    if parse_bool(job.get("protected")):
        return 0
    retention = _parse_job_retention(job) or _parse_retention(
        _fetch_storage_config(reader, storage)
    )
    return sum(retention.values()) if _removes_backups(retention) else 0


def _removes_backups(retention: Retention) -> bool:
    return bool(retention) and "all" not in retention


def _have_same_target(job: BackupJobRow, others: list[BackupJobRow]) -> bool:
    return all(get_job_target(other) == get_job_target(job) for other in others)


def _format_jobs(jobs: list[BackupJobRow]) -> str:
    names = join_truncated(quote(get_job_name(job)) for job in jobs)
    return f"{inflect(jobs, 'job', 'jobs')} {names}"


def _explain_setting(reader: ClusterReader, job: BackupJobRow, reads_storage: bool) -> str:
    if retention := _parse_job_retention(job):
        types = {
            row.get("storage"): row.get("plugintype") for row in reader.fetch_list(CLUSTER_STORAGE)
        }
        return _format_retention(retention, types.get(get_job_target(job).storage))
    if job.get("dumpdir"):
        return "sets no retention"
    if not (reads_storage and job.get("storage")):
        return "sets no retention (its storage may)"
    storage = _fetch_storage_config(reader, get_job_target(job).storage)
    if retention := _parse_retention(storage):
        name = quote(sanitize(storage["storage"], 80))
        setting = _format_retention(retention, storage.get("type"))
        return f"sets no retention, and the setting of storage {name} {setting}"
    return "sets no retention"


def _fetch_jobs_with_same_backups(
    reader: ClusterReader, job: BackupJobRow, machines: Collection[Machine]
) -> list[BackupJobRow]:
    """Proxmox prunes all of a guest's backups on a storage, whichever job made them (VZDump.pm)."""
    return [
        other
        for other in fetch_enabled_jobs(reader)
        if _may_be_same_target(get_job_target(other), get_job_target(job))
        if other["id"] != job["id"]
        if any(job_includes_machine(job, m) and job_includes_machine(other, m) for m in machines)
    ]


def _may_be_same_target(first: Target, second: Target) -> bool:
    return first == second or {first, second} == set(LOCAL_AS_DEFAULT)


def _may_prune_more(other: Retention, own: Retention, reads_storage: bool) -> bool:
    if not other:  # the storage's setting applies, and without one Proxmox keeps all backups
        return bool(own) and not reads_storage
    if "all" in other:
        return False
    return not own or any(other.get(unit, 0) < count for unit, count in own.items())


def _fetch_retention(reader: ClusterReader, job: BackupJobRow, reads_storage: bool) -> Retention:
    retention = _parse_job_retention(job)
    if retention or not reads_storage:
        return retention
    return _parse_retention(_fetch_storage_config(reader, get_job_target(job).storage))


def _fetch_storage_config(reader: ClusterReader, name: str) -> StorageConfig:
    configs = {config.get("storage"): config for config in reader.fetch_list(STORAGE_CONFIGS)}
    return configs.get(name, {})


def _parse_job_retention(job: BackupJobRow) -> Retention:
    return _parse_retention(job) if parse_bool(job["remove"]) else KEEP_ALL


def _parse_retention(config: Mapping[str, object]) -> Retention:
    """Parse the option prune-backups, which is an object in a job and a string in a storage.

    Proxmox VE 8 falls back to the option maxfiles.
    """
    max_files = parse_int(config.get("maxfiles"))
    if "prune-backups" not in config and max_files is not None:
        return {"last": max_files} if max_files else KEEP_ALL
    counts = re.findall(r"keep-([a-z]+)\W+([1-9]\d*)", str(config.get("prune-backups")))
    return {unit: int(count) for unit, count in counts}


def _format_retention(counts: Retention, storage_type: str | None) -> str:
    if "all" in counts:
        return NO_PRUNING_ON_BACKUP_SERVER if storage_type == "pbs" else NO_PRUNING
    return "keeps " + ", ".join(f"{unit} {count}" for unit, count in sorted(counts.items()))
