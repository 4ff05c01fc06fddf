"""How many backups a job keeps, by its own retention or by its storage's.

The API does not show vzdump.conf, which applies if neither a job nor its storage has a retention,
or the pruning that a Backup Server does itself.
"""

import re
from collections.abc import Mapping

from ...transport.reader import ClusterReader
from ...transport.storage_config import STORAGE_CONFIGS, StorageConfig
from ...transport.values import parse_bool, parse_int
from .backups import BackupJobRow, get_job_target

type Retention = frozendict[str, int]  # empty if none is set. Example: {"daily": 7, "weekly": 4}

KEEP_ALL = frozendict(all=1)


def fetch_retention(reader: ClusterReader, job: BackupJobRow) -> Retention:
    """Return a job's own retention, or else that of the storage that it names."""
    return parse_job_retention(job) or _fetch_storage_retention(reader, job)


def probe_limited_without_pruning(reader: ClusterReader, job: BackupJobRow) -> bool:
    """Whether a job has remove=0 and may have counts. At that many backups, it fails."""
    if parse_bool(job["remove"]):
        return False
    return (_parse_retention(job) or _fetch_storage_retention(reader, job)) != KEEP_ALL


def probe_never_pruned(reader: ClusterReader, storage: str, jobs: list[BackupJobRow]) -> bool:
    """Whether the jobs are known to remove no backups from a storage. Their own retention wins."""
    retentions = [parse_job_retention(job) for job in jobs]
    if any(map(removes_backups, retentions)):
        return False
    if all(retentions):
        return True
    retention = _parse_retention(fetch_storage_config(reader, storage))
    return not (reader.fetch_error(STORAGE_CONFIGS) or removes_backups(retention))


def fetch_kept_count(reader: ClusterReader, job: BackupJobRow, storage: str) -> int:
    """Return how many backups of a guest a job keeps in the end, or 0 if no limit is known."""
    if protects_backups(job):
        return 0
    retention = parse_job_retention(job) or _parse_retention(fetch_storage_config(reader, storage))
    return sum(retention.values()) if removes_backups(retention) else 0


def removes_backups(retention: Retention) -> bool:
    return bool(retention) and "all" not in retention


def protects_backups(job: BackupJobRow) -> bool:
    """Whether a job marks its backups as protected, which only a storage supports.

    No retention prunes or counts such backups, but the job still prunes the others.
    """
    return parse_bool(job.get("protected")) and not job.get("dumpdir")


def parse_job_retention(job: BackupJobRow) -> Retention:
    return _parse_retention(job) if parse_bool(job["remove"]) else KEEP_ALL


def fetch_storage_config(reader: ClusterReader, name: str) -> StorageConfig:
    configs = {config.get("storage"): config for config in reader.fetch_list(STORAGE_CONFIGS)}
    return configs.get(name, {})


def _fetch_storage_retention(reader: ClusterReader, job: BackupJobRow) -> Retention:
    storage = get_job_target(job).storage
    return _parse_retention(fetch_storage_config(reader, storage) if storage else {})


def _parse_retention(config: Mapping[str, object]) -> Retention:
    """Parse the option prune-backups, which is an object in a job and a string in a storage.

    Proxmox VE 8 falls back to the option maxfiles. Without a positive count, both keep everything.
    """
    if options := config.get("prune-backups"):
        counts = re.findall(r"keep-([a-z]+)\W+0*([1-9]\d*)", str(options))
        return frozendict((option, int(count)) for option, count in counts) or KEEP_ALL
    if (max_files := parse_int(config.get("maxfiles"))) is not None:
        return frozendict(last=max_files) if max_files else KEEP_ALL
    return frozendict()
