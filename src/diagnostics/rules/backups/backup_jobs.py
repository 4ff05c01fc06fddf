"""Report backup jobs that cannot run, and the disks that they exclude."""

from collections.abc import Iterator

from ....cluster.backups.backups import BackupJob
from ....cluster.backups.included_volumes import (
    ExcludedVolume,
    build_included_volumes_endpoint,
    is_missing_pool,
    parse_excluded_volumes,
)
from ....cluster.storage.storages import fetch_disabled_storage_names
from ....cluster.tasks.backup_targets import get_storage_name
from ....models import Machine, ProxmoxError
from ....text.formatting import group_by, inflect, join_truncated
from ....text.sanitize import quote
from ....transport.reader import ClusterReader
from ....transport.storage_config import CLUSTER_STORAGE, STORAGE_CONFIGS
from ....transport.values import parse_int, parse_rows
from ..base import Finding, RuleContext, Severity
from .backup_coverage import check_backup_coverage
from .backup_exclusions import explain_exclusions
from .backup_outcomes import BackupOutcome


def check_backup_jobs(
    context: RuleContext,
    jobs: list[BackupJob],
    machines: list[Machine],
    outcomes: list[BackupOutcome],
) -> Iterator[Finding]:
    relevant_jobs = [job for job in jobs if job.machines or context.is_cluster_wide]
    enabled_jobs = [job for job in relevant_jobs if job.enabled]
    yield from _check_job_storages(context.reader, enabled_jobs, outcomes)
    if disabled := [job.name for job in relevant_jobs if not job.enabled]:
        noun = inflect(disabled, "job", "jobs")
        verb = inflect(disabled, "is", "are")
        text = f"Backup {noun} {join_truncated(disabled)} {verb} disabled."
        yield Finding(Severity.NOTICE, text)
    yield from check_backup_coverage(context.fetch_history(), jobs, machines)
    yield from _check_job_contents(context, enabled_jobs)


def _check_job_storages(
    reader: ClusterReader, jobs: list[BackupJob], outcomes: list[BackupOutcome]
) -> Iterator[Finding]:
    """Report the backup jobs whose storage was renamed, removed or disabled."""
    storages = {
        row["storage"] for row in reader.fetch_list(CLUSTER_STORAGE) if row["type"] == "storage"
    }
    if not storages or reader.probe_lacks_privilege("/storage", "Datastore.Audit"):
        return
    outcomes_by_target = group_by(outcomes, lambda outcome: outcome.target)
    for job in jobs:
        own = outcomes_by_target.get(job.target, [])
        storage = get_storage_name(own[0].shown_target if own else job.target)
        if not storage or storage in storages:
            continue
        name = f"storage {quote(storage)}"
        saved = {outcome.machine.vm_id for outcome in own if outcome.is_up_to_date}
        severity = Severity.WARNING
        if storage not in fetch_disabled_storage_names(reader):
            state = "is not available" if reader.fetch_error(STORAGE_CONFIGS) else "does not exist"
            text = f"cannot run: {name} {state}. Choose another storage in Datacenter > Backup."
        elif job.row.get("script"):
            continue  # the hook can enable the storage for each run
        elif saved and saved.issuperset(machine.vm_id for machine in job.machines):
            severity = Severity.NOTICE  # a cron job may wake the server and enable it for each run
            text = f"needs {name}, which is disabled now. Its last run succeeded."
        else:
            text = f"cannot run while {name} is disabled. Enable it in Datacenter > Storage."
        yield Finding(severity, f"Backup job {job.name} {text}")


def _check_job_contents(context: RuleContext, jobs: list[BackupJob]) -> Iterator[Finding]:
    """Report the volumes that backup jobs exclude.

    Also report each job that refers to a deleted pool or a deleted machine.
    """
    reader = context.reader
    endpoints = {job.name: build_included_volumes_endpoint(job.id) for job in jobs}
    excluded: list[ExcludedVolume] = []
    for job_name, tree in reader.fetch_many(endpoints).items():
        if isinstance(tree, ProxmoxError):
            if is_missing_pool(tree):
                text = (
                    f"Backup job {job_name} cannot run: {quote(tree.detail)}. Edit or remove the "
                    "job in Datacenter > Backup."
                )
                yield Finding(Severity.WARNING, text)
            else:
                reader.gaps.add("disks excluded from backups", tree)
            continue
        for guest in parse_rows(tree.get("children") if tree else None):
            vm_id = parse_int(guest.get("id")) or 0
            if not context.covers(vm_id):
                continue
            if guest.get("type") == "unknown":
                text = (
                    f"Backup job {job_name} fails for machine {vm_id}, which no longer exists. "
                    "Remove the machine from the job in Datacenter > Backup."
                )
                yield Finding(Severity.NOTICE, text)
            excluded += parse_excluded_volumes(guest)
    if excluded:
        unique = list(dict.fromkeys(excluded))  # several jobs may exclude the same volume
        yield Finding(Severity.NOTICE, explain_exclusions(reader, unique, context.fetch_machines()))
