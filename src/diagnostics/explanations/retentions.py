"""Text about a backup job's retention, and about the other jobs that prune its backups.

Some pruning cannot be seen (`cluster/backups/retention`), so the texts say only what is set where.
"""

from collections.abc import Collection, Iterable, Iterator

from ...cluster.backups.backups import (
    BackupJobRow,
    fetch_enabled_jobs,
    get_job_name,
    get_job_target,
    job_includes_machine,
)
from ...cluster.backups.retention import (
    Retention,
    fetch_retention,
    fetch_storage_config,
    parse_job_retention,
    protects_backups,
)
from ...cluster.backups.retention_conflicts import probe_overrides
from ...cluster.tasks.backup_targets import LOCAL_AS_DEFAULT, Target
from ...models import Machine
from ...text.formatting import inflect, join_truncated
from ...text.sanitize import quote, sanitize
from ...transport.reader import ClusterReader
from ...transport.storage_config import CLUSTER_STORAGE, STORAGE_CONFIGS

UNREAD_STORAGE = "sets no retention (its storage may)"
NO_PRUNING = "prunes nothing"
NO_PRUNING_ON_BACKUP_SERVER = f"{NO_PRUNING} (the Backup Server may prune by itself)"


def explain_retentions(reader: ClusterReader, machine: Machine) -> Iterator[str]:
    """Describe the retention of each enabled job that covers a machine.

    Example: job "nightly" keeps daily 7, weekly 4
    """
    for job in fetch_enabled_jobs(reader):
        if job_includes_machine(job, machine):
            yield f"{format_jobs([job])} {explain_retention(reader, job, [machine])}"


def explain_retention(
    reader: ClusterReader,
    job: BackupJobRow,
    machines: Collection[Machine],
    reads_storage: bool = True,
) -> str:
    """Describe a job's retention, and name the other jobs that shorten it for `machines`.

    Without `reads_storage`, the storage's retention is requested only to compare jobs.
    """
    if protects_backups(job):
        return "protects its backups from pruning"
    others = _fetch_jobs_with_same_backups(reader, job, machines)
    if not (others or reads_storage or job.get("dumpdir") or parse_job_retention(job)):
        return UNREAD_STORAGE
    setting = explain_setting(reader, job)
    retention = fetch_retention(reader, job)
    pruning = []
    counted = []  # keep-last counts the backups of all jobs, except protected ones
    for other in others:
        other_retention = fetch_retention(reader, other)
        keeps_less = _may_prune_more(other_retention, retention)
        may_prune = keeps_less or probe_overrides(reader, other, job)
        if may_prune:
            pruning.append(other)
        is_known_to_prune = may_prune and other_retention
        if "last" in retention and not (is_known_to_prune or protects_backups(other)):
            counted.append(other)
    if counted:
        verb = "count" if _have_same_target(job, counted) else "may count"
        setting += f", but the backups of {format_jobs(counted)} {verb} towards that too"
    if not pruning:
        return setting
    subject = f"{'and' if counted else 'but'} {format_jobs(pruning)}"
    is_known = all(fetch_retention(reader, other) for other in pruning)
    if not (is_known and _have_same_target(job, pruning)):
        return f"{setting}, {subject} may prune the same backups by another retention"
    verb = inflect(pruning, "prunes", "prune")
    owner = inflect(pruning, "its", "their")
    return f"{setting}, {subject} {verb} the same backups by {owner} own retention"


def explain_setting(reader: ClusterReader, job: BackupJobRow) -> str:
    """Say what a job keeps, and whether its storage sets that. Example: keeps last 2."""
    storage = get_job_target(job).storage
    if retention := parse_job_retention(job):
        rows = reader.fetch_list(CLUSTER_STORAGE)
        types = {row.get("storage"): row.get("plugintype") for row in rows}
        return _format_retention(retention, types.get(storage))
    if retention := fetch_retention(reader, job):
        name = quote(sanitize(storage, 80))
        setting = _format_retention(retention, fetch_storage_config(reader, storage).get("type"))
        return f"sets no retention, and the setting of storage {name} {setting}"
    is_known = job.get("dumpdir") or (storage and not reader.fetch_error(STORAGE_CONFIGS))
    return "sets no retention" if is_known else UNREAD_STORAGE


def format_jobs(jobs: Iterable[BackupJobRow]) -> str:
    """Example: jobs "nightly", "weekly"."""
    names = [quote(get_job_name(job)) for job in jobs]
    return f"{inflect(names, 'job', 'jobs')} {join_truncated(names)}"


def _have_same_target(job: BackupJobRow, others: list[BackupJobRow]) -> bool:
    return all(get_job_target(other) == get_job_target(job) for other in others)


def _fetch_jobs_with_same_backups(
    reader: ClusterReader, job: BackupJobRow, machines: Collection[Machine]
) -> list[BackupJobRow]:
    own_machines = [machine for machine in machines if job_includes_machine(job, machine)]
    return [
        other
        for other in fetch_enabled_jobs(reader)
        if _may_be_same_target(get_job_target(other), get_job_target(job))
        if other["id"] != job["id"]
        if any(job_includes_machine(other, machine) for machine in own_machines)
    ]


def _may_be_same_target(first: Target, second: Target) -> bool:
    return first == second or {first, second} == set(LOCAL_AS_DEFAULT)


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
