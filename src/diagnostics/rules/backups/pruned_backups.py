"""Warn of a backup job that is set to delete the backups that another job would keep.

The advice only adds to a retention. One retention for both jobs would delete an hourly job's
backups, and a move to another storage could leave a job's backups unpruned.
"""

from collections.abc import Iterator

from ....cluster.backups.backups import BackupJob, get_job_name
from ....cluster.backups.retention import parse_job_retention
from ....cluster.backups.retention_conflicts import RetentionConflict
from ....text.formatting import group_by, pluralize
from ....text.names import format_names_or_count
from ....text.sanitize import quote
from ....transport.reader import ClusterReader
from ...explanations.backup_jobs import format_schedule
from ...explanations.backup_targets import format_target
from ...explanations.retentions import explain_setting, format_jobs
from ..base import Finding, Severity

MAX_CONFLICTS_PER_TARGET = 3
EXPLANATION = (
    "A job counts and prunes all of a machine's backups there, whichever job made them, except "
    "those marked Protected."
)


def check_pruned_backups(
    reader: ClusterReader, conflicts: list[RetentionConflict]
) -> Iterator[Finding]:
    for group in group_by(conflicts, lambda conflict: conflict.pruner.target).values():
        shown = group[:MAX_CONFLICTS_PER_TARGET]
        sentences = [_describe_conflict(conflict) for conflict in shown]
        if omitted := len(group) - len(shown):
            sentences.append(f"Not listed: {pluralize(omitted, 'more such pair')} of jobs.")
        jobs = dict.fromkeys(
            job for conflict in shown for job in (conflict.pruner, conflict.keeper)
        )
        sentences += [_explain_job(reader, job) for job in jobs]
        yield Finding(Severity.WARNING, " ".join([*sentences, EXPLANATION, _format_advice(shown)]))


def _describe_conflict(conflict: RetentionConflict) -> str:
    return (
        f"Backup {format_jobs([conflict.pruner.row])} is set to delete backups of "
        f"{format_names_or_count(conflict.machines)} from {format_target(conflict.pruner.target)} "
        f"that {format_jobs([conflict.keeper.row])} alone would keep."
    )


def _explain_job(reader: ClusterReader, job: BackupJob) -> str:
    name = quote(get_job_name(job.row))
    return f"Job {name}, with {format_schedule(job.row)}, {explain_setting(reader, job.row)}."


def _format_advice(conflicts: list[RetentionConflict]) -> str:
    pruners = [conflict.pruner for conflict in conflicts]
    keepers = [conflict.keeper for conflict in conflicts if conflict.is_keeper_too_short]
    jobs = [job.row for job in dict.fromkeys(pruners + keepers)]
    first_step = ""
    if without_retention := [job for job in jobs if not parse_job_retention(job)]:
        first_step = (
            f"first copy the storage's counts into {format_jobs(without_retention)}, because a "
            "job's retention replaces its storage's. Then "
        )
    return (
        f"For a longer history, if there is room, {first_step}add or raise Keep Daily, Keep Weekly "
        f"or Keep Monthly in the retention of {format_jobs(jobs)}, and lower no count."
    )
