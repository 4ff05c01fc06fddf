"""Warn of a backup job that is set to delete the backups that another job would keep.

The advice only raises counts, and names every job to change, because a change of only some of them
can delete more. So the warning is never cut: with over 500 linked jobs, it may not fit into an
answer. Protection comes first, because even a new Keep Weekly can delete a month's last backup.

Many such warnings would displace other problems, so only those for the largest sets of machines are
given in full. A short list has them all, because a search for an ID also matches names with it.
"""

from collections import Counter
from collections.abc import Iterator

from ....cluster.backups.backups import BackupJob
from ....cluster.backups.job_config import BACKUP_JOBS
from ....cluster.backups.prune_options import KEEP_ALL, Retention
from ....cluster.backups.retention import fetch_retention, probe_limited_without_pruning
from ....cluster.backups.retention_conflicts import RetentionConflict
from ....text.formatting import group_by, inflect, join_present, join_with_and, pluralize
from ....text.names import format_names_or_count, format_names_or_ids
from ....text.sanitize import quote
from ....transport.reader import ClusterReader
from ...explanations.backup_jobs import format_schedule
from ...explanations.backup_targets import format_target
from ...explanations.retentions import explain_setting
from ..base import Finding, RuleContext, Severity

MAX_DESCRIBED_JOBS = 6
MAX_DESCRIBED_MACHINE_SETS = 3
EXPLANATION = (
    "A job counts and prunes all of a machine's backups there, whichever job made them, except "
    "those marked Protected."
)
CHANGE_ALL_ADVICE = "Shared machines link these jobs, so changing only some can delete more."
ASK_AGAIN_ADVICE = (
    "Then ask again before you change a retention: the counts depend on a job's schedule or "
    "retention that could not be read."
)

type JobNames = dict[BackupJob, str]


def check_pruned_backups(
    context: RuleContext, conflicts: list[RetentionConflict]
) -> Iterator[Finding]:
    by_machines = group_by(conflicts, lambda conflict: tuple(m.vm_id for m in conflict.machines))
    groups = sorted(by_machines.values(), key=lambda group: -len(group[0].machines))
    limit = len(groups) if context.short_list else MAX_DESCRIBED_MACHINE_SETS
    yield from _check_conflicts(context.reader, [*group for group in groups[:limit]])
    if omitted := [*group for group in groups[limit:]]:
        yield Finding(Severity.WARNING, _describe_omitted_conflicts(omitted), may_be_cut=False)


def _describe_omitted_conflicts(conflicts: list[RetentionConflict]) -> str:
    """A bare ID, or "VM 100", also matches names such as vm1001, and a long list has no counts."""
    by_id = {machine.vm_id: machine for conflict in conflicts for machine in conflict.machines}
    machines = [by_id[vm_id] for vm_id in sorted(by_id)]
    return (
        f"Backup jobs are set to delete backups of {format_names_or_ids(machines)} that other jobs "
        "would keep if they ran alone. For the retentions to set, look up each machine: call "
        f'list_machines with a name such as "ID {machines[0].vm_id}".'
    )


def _check_conflicts(
    reader: ClusterReader, conflicts: list[RetentionConflict]
) -> Iterator[Finding]:
    name_counts = Counter(job.name for job in reader.fetch_list(BACKUP_JOBS))
    for conflict in conflicts:
        jobs = conflict.jobs
        names = {job: _format_unique_name(job, name_counts) for job in jobs + conflict.uncompared}
        text = join_present(
            f"One backup job is set to delete backups of {format_names_or_count(conflict.machines)}"
            f" from {format_target(jobs[0].target)} that another job would keep if it ran alone.",
            "Older backups may be gone already.",
            *_explain_jobs(reader, jobs, names),
            EXPLANATION,
            "To fix this, first mark any backup that must stay as Protected.",
            *_explain_next_steps(reader, conflict, names),
            separator=" ",
        )
        yield Finding(Severity.WARNING, text, may_be_cut=False)


def _format_unique_name(job: BackupJob, name_counts: Counter[str]) -> str:
    name, job_id = job.config.name, job.config.id
    return quote(name) if name_counts[name] == 1 else f"{quote(name)} (ID {quote(job_id)})"


def _format_all_jobs(jobs: list[BackupJob], names: JobNames) -> str:
    return f"{inflect(jobs, 'job', 'jobs')} {join_with_and([names[job] for job in jobs])}"


def _explain_jobs(reader: ClusterReader, jobs: list[BackupJob], names: JobNames) -> Iterator[str]:
    """Describe the jobs' settings, beginning with one job for each retention."""
    groups = group_by(jobs, lambda job: fetch_retention(reader, job.config)).values()
    ordered = list(dict.fromkeys([group[0] for group in groups] + jobs))
    for job in ordered[:MAX_DESCRIBED_JOBS]:
        schedule = format_schedule(job.config) or "no schedule"
        setting = explain_setting(reader, job.config)
        if job.config.protects_backups:
            setting = f"protects its own backups, and for the others {setting}"
        yield f"Job {names[job]}, with {schedule}, {setting}."
    if omitted := ordered[MAX_DESCRIBED_JOBS:]:
        yield f"Not described: {pluralize(len(omitted), 'more job')}."


def _explain_next_steps(
    reader: ClusterReader, conflict: RetentionConflict, names: JobNames
) -> Iterator[str]:
    if not conflict.advice:
        yield ASK_AGAIN_ADVICE
        return
    if jobs := conflict.uncompared:
        yield (
            f"Also check {_format_all_jobs(jobs, names)}, which could not be compared (a retention "
            "can come from /etc/vzdump.conf). Any job that prunes the same backups needs at least "
            "the new counts too, or more backups can be lost."
        )
    yield _format_advice(conflict, names)
    yield from _explain_jobs_without_pruning(reader, conflict.jobs, names)


def _format_advice(conflict: RetentionConflict, names: JobNames) -> str:
    has_protected = any(job.config.protects_backups for job in conflict.jobs)
    noun = "unprotected backup" if has_protected else "backup"
    advised = [job for job in conflict.jobs if job in conflict.advice]
    jobs_by_retention = group_by(advised, conflict.advice.__getitem__)
    is_for_all = len(jobs_by_retention) == 1 and len(advised) == len(names) <= MAX_DESCRIBED_JOBS
    steps = []
    for retention, jobs in jobs_by_retention.items():
        subject = "each of these jobs" if is_for_all else _format_all_jobs(jobs, names)
        total = pluralize(sum(retention.values()), noun)
        steps.append(
            f"of {subject} to {_format_options(retention)} (which keeps up to {total} of each of "
            f"{inflect(jobs, 'its', 'their')} machines)"
        )
    advice = f"Then, if there is room, set the retention {', and that '.join(steps)}."
    return advice if is_for_all or len(advised) == 1 else f"{advice} {CHANGE_ALL_ADVICE}"


def _format_options(retention: Retention) -> str:
    """Use the labels of the web interface. Example: Keep Daily 7 and Keep Weekly 8."""
    return join_with_and([f"Keep {option.title()} {count}" for option, count in retention.items()])


def _explain_jobs_without_pruning(
    reader: ClusterReader, jobs: list[BackupJob], names: JobNames
) -> Iterator[str]:
    unprotected = [job for job in jobs if not job.config.protects_backups]
    if limited := [job for job in unprotected if probe_limited_without_pruning(reader, job.config)]:
        yield (
            f'Also tick "Keep all backups" in {_format_all_jobs(limited, names)}: with remove=0, '
            "a job fails once a machine has as many backups as its retention allows."
        )
    if keeping := [job for job in unprotected if fetch_retention(reader, job.config) == KEEP_ALL]:
        yield (
            f"Even then, the older backups of {_format_all_jobs(keeping, names)} are pruned by "
            "another job. Higher counts in all jobs that prune keep more of them."
        )
