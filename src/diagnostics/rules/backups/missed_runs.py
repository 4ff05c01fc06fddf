"""Report the machines that have had no backup since their job was last due.

Proxmox does not say when a job was edited or enabled, so a changed job looks like a dead one. The
finding is worded to be true for both.
"""

from collections.abc import Iterator

from ....cluster.backups.backups import BackupJob
from ....cluster.backups.record import BackupRecord
from ....cluster.backups.runs import fetch_runs_of_other_jobs, find_blocking_backup
from ....cluster.history.locations import find_node_at
from ....cluster.history.outages import probe_offline_at
from ....cluster.tasks.task import Task
from ....cluster.tasks.task_lists import TaskHistory
from ....text.formatting import group_by, inflect, join_present, join_truncated
from ....text.names import format_names_or_count
from ....text.times import DAY
from ...explanations.backup_jobs import (
    INTERRUPTING_MODES,
    explain_blocking_backup,
)
from ..base import Finding, RuleContext, Severity
from .backup_outcomes import BackupOutcome, format_common_target, may_have_later_backup

RUN_NOW_STEP = 'select the job in Datacenter > Backup and click "Run now".'


def check_missed_runs(
    context: RuleContext, record: BackupRecord, outcomes: list[BackupOutcome]
) -> Iterator[Finding]:
    history = context.fetch_history()
    times = context.reader.fetch_time_formatter()

    def get_group_key(outcome: BackupOutcome) -> tuple[BackupJob, Task | None, bool]:
        job, _ = record.due[outcome.machine.vm_id, outcome.target]
        blocker = find_blocking_backup(history, outcome.machine.node, job.last_due)
        return job, blocker, outcome.last_good_time > 0

    missed = (outcome for outcome in outcomes if outcome.was_missed)
    for (job, blocker, _), group in group_by(missed, get_group_key).items():
        if blocker:
            next_step = explain_blocking_backup(history, blocker)
        else:
            next_step = join_present(
                _advise_on_catching_up(context, job),
                _explain_downtime(history, job, group),
                separator=" ",
            )
        text = join_present(
            _explain_last_backups(record, job, group),
            f"The schedule of job {job.label} was last due {times.format_when(job.last_due)}, and "
            "that run was missed unless the job has changed since.",
            next_step,
            separator=" ",
        )
        yield Finding(Severity.WARNING, text)


def _explain_last_backups(record: BackupRecord, job: BackupJob, group: list[BackupOutcome]) -> str:
    names = format_names_or_count(outcome.machine for outcome in group)
    subject = f"{names} {inflect(group, 'has', 'have')}"
    target = format_common_target(group)
    oldest = min(outcome.last_good_time for outcome in group)
    newest = max(outcome.last_good_time for outcome in group)
    is_uncertain = any(may_have_later_backup(record, outcome) for outcome in group)
    if not newest and is_uncertain:
        return f"{subject} no known backup on {target}."
    if not newest:
        return f"{subject} no good backup on {target} in the latest logs."
    other_runs = fetch_runs_of_other_jobs(record.history, job)
    is_complete = all(
        record.probe_complete_since(o.machine, o.last_good_time, other_runs) for o in group
    )
    times = record.reader.fetch_time_formatter()
    since = times.format_with_age(newest)
    if oldest < newest - DAY:
        since += f", and one of them since {times.format_with_age(oldest)}"
    noun = "backup" if is_complete and not is_uncertain else "known backup"
    return f"{subject} had no {noun} on {target} since {since}."


def _advise_on_catching_up(context: RuleContext, job: BackupJob) -> str:
    """Say how to make up for the missed run.

    Without quorum, no job begins, and "Run now" fails for each guest. Once quorum returns, a node
    that has stayed up runs the job by itself, even without "Repeat missed" (`run_jobs` in Jobs.pm).
    """
    mode = job.config.mode
    mode_warning = ""
    if mode in INTERRUPTING_MODES:
        mode_warning = f"The job uses {mode} mode, so this interrupts its running machines."
    if context.fetch_quorum() is False:
        return join_present(
            "Restore quorum first. The job may then start by itself.",
            mode_warning,
            f"If no backup starts within a few minutes, {RUN_NOW_STEP}",
            separator=" ",
        )
    return join_present(f"To back up now, {RUN_NOW_STEP}", mode_warning, separator=" ")


def _explain_downtime(history: TaskHistory, job: BackupJob, group: list[BackupOutcome]) -> str:
    if job.config.repeats_missed:
        return ""
    nodes = {find_node_at(history, outcome.machine, job.last_due) for outcome in group}
    offline = sorted(n for n in nodes if n and probe_offline_at(history, n, job.last_due))
    if not offline:
        return ""
    return (
        f"{join_truncated(offline)} {inflect(offline, 'was', 'were')} offline at the due time. The "
        'job option "Repeat missed" catches up after future downtime.'
    )
