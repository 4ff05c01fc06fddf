"""Report the machines that are in a backup job, but have no known backup on its storage.

Proxmox does not say how old a job is, so a new job and a broken one get the same notice. There is
none if one of the job's machines has a backup on that storage, even from another job or node. The
other machines then have "no known backup".
"""

from collections.abc import Iterator

from ....cluster.backups.backups import NO_BACKUP, BackupJob, DueBackups
from ....cluster.backups.record import fetch_backup_record
from ....cluster.backups.runs import find_blocking_backup
from ....cluster.history.lifetimes import existed_at
from ....cluster.tasks.vzdump_log import BackupLog
from ....models import Machine
from ....text.formatting import group_by, inflect, join_truncated
from ....text.names import join_machine_names
from ...explanations.backup_jobs import explain_blocking_backup
from ...explanations.backup_targets import format_target
from ..base import Finding, RuleContext, Severity
from .backup_outcomes import BackupOutcome


def check_missing_backups(
    context: RuleContext, due: DueBackups, outcomes: list[BackupOutcome]
) -> Iterator[Finding]:
    """Report the jobs without any backup. A machine that is new to a working job is no problem."""
    missing = [outcome for outcome in outcomes if outcome.last == NO_BACKUP]
    missing_by_job = group_by(missing, lambda o: due[o.machine.vm_id, o.target][0])
    waiting = []
    for job, group in missing_by_job.items():
        machines = [outcome.machine for outcome in group]
        if _probe_was_due_for(context, job, machines) and _probe_no_results(context, job):
            yield Finding(Severity.NOTICE, _explain_job_without_backups(context, job))
        else:
            waiting += group
    for target, group in group_by(waiting, lambda outcome: outcome.target).items():
        names = join_machine_names(outcome.machine for outcome in group)
        verb = inflect(group, "has", "have")
        text = f"{names} {verb} no known backup on {format_target(target)} yet."
        yield Finding(Severity.OK, text)


def _probe_was_due_for(context: RuleContext, job: BackupJob, machines: list[Machine]) -> bool:
    """Whether a job should have written a backup of one of the machines to its storage."""
    # On a real cluster, next-run has skipped a run, which then looked like the last one.
    if not 0 < job.last_due <= context.reader.now:
        return False
    history = context.fetch_history()
    return any(existed_at(history, machine, job.last_due) for machine in machines)


def _probe_no_results(context: RuleContext, job: BackupJob) -> bool:
    """Whether no machine of a job has a result on its storage, even one that is not listed."""
    machines = [
        m for m in context.fetch_all_machines() if job.config.includes(m) and not m.template
    ]
    due = {(machine.vm_id, job.target): (job, machine) for machine in machines}
    record = fetch_backup_record(context.fetch_history(), machines, due)
    if any(_may_be_run_without_results(log, job) for log in record.logs):
        return False
    return not any(record.list_results(machine, job.target) for machine in machines)


def _may_be_run_without_results(log: BackupLog, job: BackupJob) -> bool:
    """Whether a log may be of the job's last run, but is unreadable, failed or unfinished."""
    if not job.was_last_due_for(log.task):
        return False
    return not log.targets or (job.may_have_target_of(log) and not log.task.succeeded)


def _explain_job_without_backups(context: RuleContext, job: BackupJob) -> str:
    """Proxmox does not say when a job was created or edited."""
    when = context.reader.fetch_time_formatter().format_when(job.last_due)
    nodes = set(job.config.select_nodes(context.reader.nodes))
    unread = join_truncated(sorted(nodes - context.fetch_history().indexes.keys()))
    gap = f" Its runs on {unread} could not be checked." if unread else ""
    return (
        f"Backup job {job.label} was due {when}, but none of its machines has a known backup on "
        f"{format_target(job.target)}.{gap} {_explain_next_step(context, job)}"
    )


def _explain_next_step(context: RuleContext, job: BackupJob) -> str:
    for machine in job.machines:
        if blocker := find_blocking_backup(context.fetch_history(), machine.node, job.last_due):
            return explain_blocking_backup(context.fetch_history(), blocker)
    return (
        "The job may be new or changed. If it is not, check its schedule in Datacenter > Backup, "
        "and that its nodes are running at that time."
    )
