"""How many backups a job keeps, by its own retention or by its storage's.

The API does not show vzdump.conf, which applies if neither a job nor its storage has a retention,
or the pruning that a Backup Server does itself.
"""

from ...models import Storage
from ...transport.reader import ClusterReader
from ...transport.storage_config import STORAGE_CONFIGS, StorageConfig
from .job_config import JobConfig, fetch_possible_writers
from .prune_options import KEEP_ALL, Retention, parse_retention, removes_backups


def fetch_retention(reader: ClusterReader, job: JobConfig) -> Retention:
    """Return a job's own retention, or else that of the storage that it names."""
    return job.retention or _fetch_storage_retention(reader, job.target.storage)


def probe_limited_without_pruning(reader: ClusterReader, job: JobConfig) -> bool:
    """Whether a job has remove=0 and may have counts. At that many backups, it fails."""
    if job.may_remove:
        return False
    retention = job.configured_retention or _fetch_storage_retention(reader, job.target.storage)
    return retention != KEEP_ALL


def probe_never_pruned(reader: ClusterReader, storage: str, jobs: list[JobConfig]) -> bool:
    """Whether the jobs are known to remove no backups from a storage. Their own retention wins."""
    if any(job.prunes for job in jobs):
        return False
    if all(job.retention for job in jobs):
        return True
    retention = _fetch_storage_retention(reader, storage)
    return not (reader.fetch_error(STORAGE_CONFIGS) or removes_backups(retention))


def fetch_jobs_without_pruning(reader: ClusterReader, storages: list[Storage]) -> list[JobConfig]:
    """Return the jobs that write to the storages of one space, or [] if any pruning may be set."""
    result = []
    for storage in storages:
        if "backup" not in storage.content or storage.type == "pbs":
            continue
        name = storage.storage
        jobs = [job for job in fetch_possible_writers(reader, storage) if not job.has_expired]
        # Proxmox omits the storages that the token cannot see.
        is_known = all(job.retention for job in jobs) or fetch_storage_config(reader, name)
        if not (is_known and probe_never_pruned(reader, name, jobs)):
            return []
        result += [job for job in jobs if job.target.storage == name]
    return result


def fetch_kept_count(reader: ClusterReader, job: JobConfig, storage: str) -> int:
    """Return how many backups of a guest a job keeps in the end, or 0 if no limit is known."""
    if job.protects_backups:
        return 0
    retention = job.retention or _fetch_storage_retention(reader, storage)
    return sum(retention.values()) if removes_backups(retention) else 0


def fetch_storage_config(reader: ClusterReader, name: str) -> StorageConfig:
    configs = {config.get("storage"): config for config in reader.fetch_list(STORAGE_CONFIGS)}
    return configs.get(name, {})


def _fetch_storage_retention(reader: ClusterReader, storage: str) -> Retention:
    """`storage` is empty for a job that names none."""
    config = fetch_storage_config(reader, storage) if storage else {}
    return parse_retention(config.get("prune-backups"), config.get("maxfiles"))
