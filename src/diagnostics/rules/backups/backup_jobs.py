"""Report backup jobs that cannot run, and the disks that they exclude."""

from collections.abc import Iterator

from ....cluster.backups.backups import BackupJob
from ....cluster.backups.included_volumes import (
    ExcludedVolume,
    build_included_volumes_endpoint,
    is_missing_pool,
    parse_excluded_volumes,
)
from ....cluster.backups.job_config import BACKUP_JOBS, probe_no_enabled_job
from ....cluster.backups.record import BackupRecord
from ....cluster.storage.storages import fetch_disabled_storage_names
from ....models import Machine, ProxmoxError
from ....text.formatting import group_by, inflect, join_present, join_truncated
from ....text.sanitize import quote
from ....transport.reader import ClusterReader
from ....transport.storage_config import CLUSTER_STORAGE, STORAGE_CONFIGS
from ....transport.values import parse_int, parse_rows
from ..base import Finding, RuleContext, Severity
from .backup_coverage import check_backup_coverage
from .backup_exclusions import explain_exclusions
from .backup_outcomes import BackupOutcome
from .unscheduled_backups import explain_old_backups

NO_JOB = "Proxmox has no enabled backup job"
OTHER_SOFTWARE_NOTE = "Backups by other software cannot be seen here."


def check_backup_jobs(
    context: RuleContext,
    jobs: list[BackupJob],
    machines: list[Machine],
    record: BackupRecord,
    outcomes: list[BackupOutcome],
) -> Iterator[Finding]:
    relevant_jobs = [job for job in jobs if job.machines or context.is_cluster_wide]
    enabled_jobs = [job for job in relevant_jobs if job.config.enabled]
    disabled_jobs = [job for job in relevant_jobs if not job.config.enabled]
    if machines and probe_no_enabled_job(context.reader):
        problem = join_present(NO_JOB, _describe_disabled(disabled_jobs), separator=": ")
        dates = context.is_cluster_wide and explain_old_backups(record, machines)
        text = join_present(f"{problem}.", dates, OTHER_SOFTWARE_NOTE, separator=" ")
        yield Finding(Severity.NOTICE, text)
        return
    yield from _check_job_storages(context.reader, enabled_jobs, outcomes)
    if disabled_jobs:
        noun = inflect(disabled_jobs, "job", "jobs")
        yield Finding(Severity.NOTICE, f"Backup {noun} {_describe_disabled(disabled_jobs)}.")
    if not context.reader.fetch_error(BACKUP_JOBS):
        all_enabled = [job for job in jobs if job.config.enabled]
        yield from check_backup_coverage(record.history, all_enabled, machines)
    yield from _check_job_contents(context, enabled_jobs)


def _describe_disabled(jobs: list[BackupJob]) -> str:
    names = join_truncated(job.label for job in jobs)
    return names and f"{names} {inflect(jobs, 'is', 'are')} disabled"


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
        storage = (own[0].shown_target if own else job.target).storage
        if not storage or storage in storages:
            continue
        name = f"storage {quote(storage)}"
        saved = {outcome.machine.vm_id for outcome in own if outcome.is_up_to_date}
        severity = Severity.WARNING
        if storage not in fetch_disabled_storage_names(reader):
            state = "is not available" if reader.fetch_error(STORAGE_CONFIGS) else "does not exist"
            text = f"cannot run: {name} {state}. Choose another storage in Datacenter > Backup."
        elif job.config.script:
            continue  # the hook can enable the storage for each run
        elif saved and saved.issuperset(machine.vm_id for machine in job.machines):
            severity = Severity.NOTICE  # a cron job may wake the server and enable it for each run
            text = f"needs {name}, which is disabled now. Its last run succeeded."
        else:
            text = f"cannot run while {name} is disabled. Enable it in Datacenter > Storage."
        yield Finding(severity, f"Backup job {job.label} {text}")


def _check_job_contents(context: RuleContext, jobs: list[BackupJob]) -> Iterator[Finding]:
    """Report the volumes that backup jobs exclude.

    Also report each job that refers to a deleted pool or a deleted machine.
    """
    reader = context.reader
    endpoints = {job.label: build_included_volumes_endpoint(job.config.id) for job in jobs}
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
        text = explain_exclusions(context.fetch_history(), unique, context.fetch_machines())
        yield Finding(Severity.NOTICE, text)
