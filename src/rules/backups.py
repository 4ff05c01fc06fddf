"""Report failed, missed and successful backups."""

from collections import Counter, defaultdict
from collections.abc import Iterator

from ..inventory.backups import (
    BACKUP_JOBS,
    NO_BACKUP,
    fetch_backup_jobs,
    fetch_backup_logs,
    find_last_good_backup,
    get_backup_results,
    probe_backup_covered,
)
from ..inventory.storages import NODE_STORAGE
from ..models import Machine
from ..tasks.failure_reasons import normalize_error
from ..tasks.history import CLUSTER_TASKS, NODE_TASKS
from ..tasks.vzdump_log import BackupLog
from ..text.formatting import join_truncated, pluralize
from ..text.sanitize import quote
from ..text.times import DAY, TimeFormatter
from ..transport.endpoints import PERMISSIONS
from .backup_jobs import check_backup_jobs
from .backup_outcomes import (
    BackupOutcome,
    DueBackups,
    fetch_backup_outcome,
    find_due_backups,
    find_failed_outcomes,
    find_failed_task_logs,
)
from .base import Finding, Rule, RuleCategory, RuleContext, Severity, build_machine_finding, inflect
from .running_backups import check_running_backups


def check_backups(context: RuleContext) -> Iterator[Finding]:
    machines = [machine for machine in context.fetch_machines() if not machine.template]
    jobs = fetch_backup_jobs(context.reader, machines)
    jobs = [job for job in jobs if job.machines or context.is_cluster_wide]
    due = find_due_backups(jobs)
    logs = fetch_backup_logs(context.reader, context.fetch_history(), context.fetch_machines(), due)
    for finding in check_running_backups(context, jobs, logs):
        # list_machines mentions a running backup only if it is slow or stuck on a listed machine.
        if context.is_cluster_wide or (finding.vm_ids and finding.severity is not Severity.OK):
            yield finding
    yield from _check_last_backups(context, due, logs)
    if not due:
        yield from _check_unscheduled_backups(machines, logs, context.reader.fetch_time_formatter())
    yield from check_backup_jobs(context, jobs, machines)


def _check_last_backups(
    context: RuleContext, due: DueBackups, logs: list[BackupLog]
) -> Iterator[Finding]:
    """Report failed and missed backups, and the number of successful backups on each storage."""
    times = context.reader.fetch_time_formatter()
    outcomes = [
        outcome
        for job, machine in due.values()
        if (outcome := fetch_backup_outcome(context, job, machine, logs))
    ]
    # list_machines shows the failed backups of the listed machines, however old they are.
    since = times.now - DAY if context.is_cluster_wide else 0
    problems = [outcome for outcome in outcomes if outcome.is_problem]
    problems += find_failed_outcomes(context.fetch_machines(), logs, since)
    for group in _group_by_cause(problems):
        text = _describe_backup_problem(group, times)
        yield _build_outcome_finding(Severity.WARNING, text, group)
    reported_errors = {outcome.last.error for outcome in problems}
    for log in find_failed_task_logs(logs, times.now - DAY):
        is_relevant = context.is_cluster_wide or any(
            probe_backup_covered(context.fetch_history(), log.task, log, machine)
            for machine in context.fetch_machines()
        )
        if is_relevant and log.error not in reported_errors:
            yield _build_failed_task_finding(log, times)
    yield from _summarize_outcomes(context, outcomes, due)


def _group_by_cause(problems: list[BackupOutcome]) -> list[list[BackupOutcome]]:
    """Group failed and missed backups by storage and cause, so that each group is one finding."""
    groups: dict[tuple[object, ...], dict[int, BackupOutcome]] = defaultdict(dict)
    for outcome in problems:
        vm_id, last = outcome.machine.vm_id, outcome.last
        error = normalize_error(last.error, vm_id)
        key = outcome.storage, outcome.was_missed, error, last.is_good, outcome.last_good_time > 0
        groups[key].setdefault(vm_id, outcome)
    return [list(group.values()) for group in groups.values()]


def _describe_backup_problem(group: list[BackupOutcome], times: TimeFormatter) -> str:
    first = group[0]
    names = join_truncated(outcome.machine.short for outcome in group)
    target = _format_target_storage(first.storage)
    when = times.format_when(*(outcome.last.end_time for outcome in group))
    error = quote(first.last.error)
    if first.last.is_good:
        verb = inflect(group, "was", "were")
        return f"{names} {verb} backed up{target} {when}, but a later step failed: {error}."
    last_good = f"No good backup{target} is known."
    if first.last_good_time:
        good_times = times.format_range(outcome.last_good_time for outcome in group)
        last_good = f"Last known good backup{target}: {good_times}."
    if first.was_missed:
        return (
            f"{names} missed the backup{target} that was due {when}, unless added to the job "
            f'since. {last_good} The job option "Repeat missed" catches up after node downtime.'
        )
    return f"Backup of {names}{target} failed {when}: {error}. {last_good}"


def _format_target_storage(storage: str) -> str:
    return f" to storage {quote(storage)}" if storage else ""


def _build_failed_task_finding(log: BackupLog, times: TimeFormatter) -> Finding:
    target = _format_target_storage(log.storage)
    when = times.format_when(log.task.end_time)
    text = f"A backup task{target} failed on {log.task.node} {when}: {quote(log.error)}."
    storages = [log.storage] if log.storage else []
    return Finding(Severity.WARNING, text, nodes=[log.task.node], storages=storages)


def _summarize_outcomes(
    context: RuleContext, outcomes: list[BackupOutcome], due: DueBackups
) -> Iterator[Finding]:
    """Report for each storage how many machines are backed up, and which have no backup yet."""
    good: dict[str, list[BackupOutcome]] = defaultdict(list)
    never: dict[str, list[BackupOutcome]] = defaultdict(list)
    for outcome in outcomes:
        if outcome.last == NO_BACKUP and not outcome.was_missed:
            never[outcome.storage].append(outcome)
        elif outcome.is_up_to_date:
            good[outcome.storage].append(outcome)
    due_counts = Counter(storage for _, storage in due)
    for storage, group in good.items():
        count = f"{len(group)} of {pluralize(due_counts[storage], 'machine')}"
        verb = inflect(group, "was", "were")
        when = context.reader.fetch_time_formatter().format_when(
            *(outcome.last_good_time for outcome in group)
        )
        text = f"{count} {verb} backed up{_format_target_storage(storage)} {when}"
        others = _describe_outdated_backup_counts(context, storage, outcomes, due)
        text += f"; {others}." if others else "."
        yield _build_outcome_finding(Severity.OK, text, group)
    for storage, group in never.items():
        names = join_truncated(outcome.machine.short for outcome in group)
        verb = inflect(group, "has", "have")
        text = f"{names} {verb} no known backup on storage {quote(storage)} yet."
        yield _build_outcome_finding(Severity.OK, text, group)


def _describe_outdated_backup_counts(
    context: RuleContext, storage: str, outcomes: list[BackupOutcome], due: DueBackups
) -> str:
    """Describe how many machines lack a current backup on a storage, by reason.

    Example: 1 failed, 2 missed.
    """
    outcomes_by_id = {o.machine.vm_id: o for o in outcomes if o.storage == storage}
    counts: Counter[str] = Counter()
    for (vm_id, due_storage), (_, machine) in due.items():
        outcome = outcomes_by_id.get(vm_id)
        if due_storage != storage or (outcome and outcome.is_up_to_date):
            continue
        if outcome and outcome.is_problem:
            counts["missed" if outcome.was_missed else "failed"] += 1
        elif outcome:
            counts["not backed up yet"] += 1
        elif machine.node in context.reader.offline:
            counts["on an offline node"] += 1
        else:
            counts["with no known result"] += 1
    return ", ".join(f"{count} {state}" for state, count in counts.items())


def _build_outcome_finding(severity: Severity, text: str, group: list[BackupOutcome]) -> Finding:
    storages = [group[0].storage] if group[0].storage else []
    return build_machine_finding(severity, text, [outcome.machine for outcome in group], storages)


def _check_unscheduled_backups(
    machines: list[Machine], logs: list[BackupLog], times: TimeFormatter
) -> Iterator[Finding]:
    """Report how many machines have a backup from the last week, although no job covers them.

    For example, a script may run vzdump directly.
    """
    end_times, without_backup = [], []
    for machine in machines:
        end_time = find_last_good_backup(get_backup_results(logs, machine.vm_id)).end_time
        if end_time and end_time > times.now - 7 * DAY:
            end_times.append(end_time)
        else:
            without_backup.append(machine.short)
    if end_times:
        count = f"{len(end_times)} of {pluralize(len(machines), 'machine')}"
        verb = inflect(end_times, "was", "were")
        text = f"{count} {verb} backed up in the last week, {times.format_when(*end_times)}."
        if without_backup:
            text += f" No recent backup is known for {join_truncated(without_backup)}."
        yield build_machine_finding(Severity.OK, text, machines)


BACKUP_ENDPOINTS = (PERMISSIONS, BACKUP_JOBS, NODE_STORAGE, CLUSTER_TASKS, NODE_TASKS)
RULES = (Rule(RuleCategory.BACKUPS, "backups", check_backups, BACKUP_ENDPOINTS),)
