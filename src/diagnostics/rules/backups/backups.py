"""Report failed, missed and successful backups."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator

from ....cluster.backups.archives import fetch_backup_storages
from ....cluster.backups.backups import (
    fetch_backup_jobs,
    find_due_backups,
    probe_backup_covered,
)
from ....cluster.backups.job_config import BACKUP_JOBS
from ....cluster.backups.record import BackupRecord, fetch_backup_record
from ....cluster.backups.retention_conflicts import fetch_retention_conflicts
from ....cluster.backups.runs import find_blocking_backup
from ....cluster.history.locations import find_node_at
from ....cluster.tasks.backup_targets import UNKNOWN_TARGET, Target
from ....cluster.tasks.failure_reasons import normalize_error
from ....cluster.tasks.task_lists import CLUSTER_TASKS, NODE_TASKS
from ....cluster.tasks.vzdump_log import LOCK_ERROR, BackupLog
from ....models import Machine
from ....text.formatting import group_by, inflect, join_truncated, pluralize
from ....text.names import format_names_or_count
from ....text.sanitize import quote
from ....text.times import DAY, HOUR, TimeFormatter
from ....transport.endpoints import PERMISSIONS
from ...explanations.backup_jobs import explain_all_jobs, explain_blocking_backup
from ...explanations.backup_targets import format_target
from ..base import Finding, Rule, RuleContext, Severity, Topic, Trait
from .backup_jobs import check_backup_jobs
from .backup_outcomes import (
    RECENT_FAILURE_AGE,
    BackupOutcome,
    fetch_backup_outcome,
    find_failed_outcomes,
    find_failed_task_logs,
    format_common_target,
    may_have_later_backup,
)
from .backup_sizes import check_backup_sizes
from .backup_space import check_backup_space
from .empty_backups import check_empty_backups, describe_empty_backups
from .failed_thaws import check_failed_thaws
from .missed_runs import check_missed_runs
from .missing_backups import check_missing_backups
from .notifications import check_notifications
from .pruned_backups import check_pruned_backups
from .running_backups import check_running_backups
from .slower_backups import check_slower_backups
from .unscheduled_backups import check_unscheduled_backups

SAME_RUN_PERIOD = 12 * HOUR  # backups that are further apart count as different runs
LOCK_EXPLANATION = "Another backup was running, and a node runs only one at a time."
# A hibernated VM must keep this lock: a start resumes the VM and removes it. A running VM can have
# it too, so it does not prove hibernation.
HIBERNATION_ERROR = "VM is locked (suspended)"
HIBERNATION_EXPLANATION = (
    "Hibernation sets that lock, and Proxmox does not back up a hibernated VM until a start "
    "resumes it."
)
QEMU_IO_ERROR = "job failed with err -5 "  # QEMU does not say whether it was reading or writing
IO_ERROR_ADVICE = (
    "The cause can be either the VM's own storage or the backup's target. See the node's kernel "
    "log (journalctl -k)."
)
# In suspend mode, rsync copies a container to the temporary directory, and tar always opens it as
# the container's root user. Without tmpdir, it is a .tmp folder on a POSIX storage, such as NFS
# (VZDump.pm). A write that fails there is a fault of that storage, which tmpdir does not fix.
TMPDIR_ERROR = re.compile(
    r"""write failed on ["'][^"']*/vzdumptmp\d+_\d+/"""
    r"|/(vzdumptmp\d+_\d+/?|vzdump-lxc-[\d_-]+\.tmp): Cannot open: Permission denied"
)
TMPDIR_EXPLANATION = (
    "The error is about vzdump's temporary directory, which tmpdir in /etc/vzdump.conf sets."
)


def check_backups(context: RuleContext) -> Iterator[Finding]:
    machines = [machine for machine in context.fetch_machines() if not machine.template]
    jobs = fetch_backup_jobs(context.reader, machines)
    # This may wait for the storages' configuration, which must not delay the logs.
    conflicts = context.reader.api.submit(
        fetch_retention_conflicts, context.reader, jobs, context.fetch_all_machines()
    )
    due = find_due_backups(jobs)
    history = context.fetch_history()
    record = fetch_backup_record(history, context.fetch_machines(), due)
    outcomes = [
        outcome
        for job, machine in due.values()
        if (outcome := fetch_backup_outcome(record, job, machine))
    ]
    yield from check_running_backups(context, record)
    yield from _check_last_backups(context, record, outcomes)
    yield from check_missing_backups(context, due, outcomes)
    yield from check_empty_backups(context, record)
    yield from check_failed_thaws(context, record)
    yield from check_pruned_backups(context, conflicts.result())
    if not due:
        yield from check_unscheduled_backups(record, machines)
    yield from check_backup_jobs(context, jobs, machines, record, outcomes)
    if context.is_cluster_wide:
        yield from check_notifications(record)
        yield from check_slower_backups(history, jobs)
        yield from (Finding(Severity.OK, line) for line in explain_all_jobs(history, machines))
    storages = fetch_backup_storages(
        record, context.fetch_machines(), context.online, context.storage_endpoint
    )
    if context.is_cluster_wide:
        yield from check_backup_sizes(record, storages)
    yield from check_backup_space(context, record, storages)


def _check_last_backups(
    context: RuleContext, record: BackupRecord, outcomes: list[BackupOutcome]
) -> Iterator[Finding]:
    """Report failed and missed backups, and the number of successful backups on each storage."""
    times = context.reader.fetch_time_formatter()
    problems = [outcome for outcome in outcomes if outcome.last.error]
    since = times.now - RECENT_FAILURE_AGE
    failures = find_failed_outcomes(
        record, context.fetch_machines(), since, with_unresolved=not context.is_cluster_wide
    )
    # A job's failure is in both lists, but its log may have another name for the target, or none.
    known = {(o.machine.vm_id, o.last.end_time, o.last.error) for o in problems}
    problems += (
        f for f in failures if (f.machine.vm_id, f.last.end_time, f.last.error) not in known
    )
    for group in _group_by_cause(problems):
        text = _explain_backup_problem(record, group) + _explain_lock_holder(context, group)
        failure_times = [outcome.last.end_time for outcome in group]
        yield Finding(Severity.WARNING, text, failure_times)
    yield from check_missed_runs(context, record, outcomes)
    reported_errors = {outcome.last.error for outcome in problems}
    failed_logs = [
        log
        for log in find_failed_task_logs(record, context.fetch_all_machines(), since)
        if log.error not in reported_errors and _probe_relevant(context, log)
    ]
    for log_group in group_by(failed_logs, lambda log: (log.target, log.error)).values():
        yield _build_failed_task_finding(log_group, times)
    yield from _summarize_outcomes(record, outcomes)


def _probe_relevant(context: RuleContext, log: BackupLog) -> bool:
    return context.is_cluster_wide or any(
        probe_backup_covered(context.fetch_history(), log.task, log, machine, _assume_node(machine))
        for machine in context.fetch_machines()
    )


def _assume_node(machine: Machine) -> str:
    """A stopped guest of HA has no tasks to place it. A running one may have just arrived."""
    return machine.node if machine.managed and not machine.runs else ""


def _group_by_cause(problems: list[BackupOutcome]) -> list[list[BackupOutcome]]:
    """Group failed backups by storage and cause, so that each group is one finding."""
    groups: dict[tuple[object, ...], dict[int, BackupOutcome]] = defaultdict(dict)
    for outcome in problems:
        vm_id = outcome.machine.vm_id
        last = outcome.last
        error = normalize_error(last.error, vm_id)
        key = outcome.shown_target, error, last.is_good, outcome.last_good_time > 0
        groups[key].setdefault(vm_id, outcome)
    return [list(group.values()) for group in groups.values()]


def _explain_backup_problem(record: BackupRecord, group: list[BackupOutcome]) -> str:
    times = record.reader.fetch_time_formatter()
    first = group[0]
    names = format_names_or_count(outcome.machine for outcome in group)
    target = _format_destination(first.shown_target)
    when = times.format_when(*(time for outcome in group for time in outcome.last.end_bounds))
    error = quote(first.last.error)
    if first.last.is_good:
        verb = inflect(group, "was", "were")
        archived = times.format_when(*(outcome.last.archive_time for outcome in group))
        has_hung = any(o.last.end_time > o.last.archive_time + HOUR for o in group)
        failed = f"failed {when}" if has_hung else "failed"
        return f"{names} {verb} backed up{target} {archived}, but a later step {failed}: {error}."
    last_good = f"No good backup{target} was found in the latest logs."
    if first.last_good_time:
        good_times = times.format_range(outcome.last_good_time for outcome in group)
        last_good = f"Last known good backup{target}: {good_times}.{_describe_oldest(group)}"
    elif any(may_have_later_backup(record, outcome) for outcome in group):
        last_good = (
            "The last good backup there is unknown, because not all logs name their storage."
        )
    text = f"Backup of {names}{target} failed {when}: {error}. {last_good}"
    if HIBERNATION_ERROR in first.last.error:
        return f"{text} {HIBERNATION_EXPLANATION}"
    if TMPDIR_ERROR.search(first.last.error):
        return f"{text} {TMPDIR_EXPLANATION}"
    return f"{text} {IO_ERROR_ADVICE}" if QEMU_IO_ERROR in first.last.error else text


def _describe_oldest(group: list[BackupOutcome]) -> str:
    """Say whose good backups are the oldest, with a leading space, if they span over a day."""
    good_times = [outcome.last_good_time for outcome in group]
    if max(good_times) - min(good_times) <= DAY:
        return ""
    end_of_run = min(good_times) + SAME_RUN_PERIOD
    oldest = [outcome.machine for outcome in group if outcome.last_good_time < end_of_run]
    verb = inflect(oldest, "is that", "are those")
    return f" The oldest {verb} of {format_names_or_count(oldest)}."


def _explain_lock_holder(context: RuleContext, group: list[BackupOutcome]) -> str:
    """Say that another backup made these fail, with a leading space. Name it if it still runs."""
    if LOCK_ERROR not in group[0].last.error:
        return ""
    history = context.fetch_history()
    for outcome in group:
        time = outcome.last.end_time
        node = find_node_at(history, outcome.machine, time) or outcome.machine.node
        if blocker := find_blocking_backup(history, node, time):
            return f" {LOCK_EXPLANATION} {explain_blocking_backup(history, blocker)}"
    return f" {LOCK_EXPLANATION}"


def _format_destination(target: Target) -> str:
    return "" if target == UNKNOWN_TARGET else f" to {format_target(target)}"


def _build_failed_task_finding(logs: list[BackupLog], times: TimeFormatter) -> Finding:
    """Report backup tasks that failed as a whole, with the same storage and error."""
    target = _format_destination(logs[0].target)
    nodes = join_truncated(sorted({log.task.node for log in logs}))
    end_times = [log.task.end_time for log in logs]
    when = times.format_when(*(log.earliest_end for log in logs), *end_times)
    if all(log.has_failed_after_last_machine for log in logs):
        when += ", after the machines' backups"
    text = f"A backup task{target} failed on {nodes} {when}: {quote(logs[0].error)}."
    if LOCK_ERROR in logs[0].error:
        text += f" {LOCK_EXPLANATION}"
    return Finding(Severity.WARNING, text, end_times)


def _summarize_outcomes(record: BackupRecord, outcomes: list[BackupOutcome]) -> Iterator[Finding]:
    """Report for each storage how many machines are backed up."""
    reader, due = record.reader, record.due
    outcomes_by_key = {(outcome.machine.vm_id, outcome.target): outcome for outcome in outcomes}
    good = (outcome for outcome in outcomes if outcome.is_up_to_date)
    for target, group in group_by(good, lambda outcome: outcome.target).items():
        states = Counter(
            _describe_backup_state(outcomes_by_key.get(key), machine.node in reader.offline)
            for key, (job, machine) in due.items()
            if job.target == target
        )
        jobs = {job.config.id for job, _ in due.values() if job.target == target}
        count = f"{len(group)} of {pluralize(states.total(), 'machine')}"
        count += f" in the backup {inflect(jobs, 'job', 'jobs')}"
        verb = inflect(group, "was", "were")
        when = reader.fetch_time_formatter().format_when(*(o.last_good_time for o in group))
        text = f"{count} {verb} backed up to {format_common_target(group)} {when}"
        text += describe_empty_backups([record.find_last_good(o.machine, target) for o in group])
        others = ", ".join(f"{number} {state}" for state, number in states.items() if state)
        text += f"; {others}." if others else "."
        yield Finding(Severity.OK, text)


def _describe_backup_state(outcome: BackupOutcome | None, is_node_offline: bool) -> str:
    """Say why a machine lacks a current backup, to follow a count. Returns "" if it has one."""
    if outcome and outcome.is_up_to_date:
        return ""
    if not outcome or outcome.may_be_outdated:
        return "on an offline node" if is_node_offline else "with no known result"
    if outcome.is_problem:
        return "missed" if outcome.was_missed else "failed"
    return "not backed up yet"


BACKUP_ENDPOINTS = (PERMISSIONS, BACKUP_JOBS, CLUSTER_TASKS, NODE_TASKS)
RULES = (Rule("backups", Topic.MACHINE, check_backups, BACKUP_ENDPOINTS, Trait.DESCRIBES_BACKUPS),)
