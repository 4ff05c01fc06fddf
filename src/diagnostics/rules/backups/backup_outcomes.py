"""Decide whether the last backup of each machine succeeded, failed or was missed.

Backups are evaluated per storage, not per job. Any successful backup to a storage counts, whether
it was scheduled or manual.
"""

from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

from ....cluster.backups.backups import (
    NO_BACKUP,
    BackupJob,
    command_includes_machine,
    command_names_machine,
    find_last_good_backup,
    get_backup_results,
    job_matches_log,
    parse_selection,
)
from ....cluster.backups.job_config import fetch_enabled_jobs
from ....cluster.backups.record import BackupRecord
from ....cluster.backups.runs import fetch_runs_of_other_jobs, find_blocking_backup, may_be_stuck
from ....cluster.history.lifetimes import existed_at, get_lifetime
from ....cluster.history.locations import find_node_at, was_on_node_at
from ....cluster.tasks.backup_targets import (
    DEFAULT_TARGET,
    LOCAL_TARGET,
    UNKNOWN_TARGET,
    Target,
    TargetKind,
    resolve_target,
)
from ....cluster.tasks.task import Task
from ....cluster.tasks.task_lists import TaskHistory
from ....cluster.tasks.vzdump_log import BackupLog, BackupResult
from ....models import Machine
from ....text.times import DAY, HOUR
from ....transport.reader import ClusterReader
from ...explanations.backup_targets import format_target

# A job's own task excuses the runs that it holds up, until it has outlasted both of these.
OVERRUN_DURATION = 6 * HOUR
OVERRUN_DUE_TIMES = 2
RECENT_FAILURE_AGE = DAY  # a failed backup that no job will repeat is reported for this long


class BackupOutcome(NamedTuple):
    """The result of a machine's last backup to one target."""

    machine: Machine
    target: Target  # unknown if the task failed before it logged its target
    shown_target: Target  # the same, but "local" if the logs prove that to be the default storage
    last: BackupResult  # for a missed backup, `end_time` is when it was due
    last_good_time: int  # 0 if no good backup is known
    was_missed: bool = False
    is_up_to_date: bool = False  # the job's latest run is covered by a good backup
    may_be_outdated: bool = False  # the job has been due since `last`, with an unknown result

    @property
    def is_problem(self) -> bool:
        return self.was_missed or bool(self.last.error)


def format_common_target(outcomes: list[BackupOutcome]) -> str:
    """Name the target of outcomes that have the same one. Nodes can differ in their default."""
    names = {outcome.shown_target for outcome in outcomes}
    return format_target(names.pop() if len(names) == 1 else outcomes[0].target)


def may_have_later_backup(record: BackupRecord, outcome: BackupOutcome) -> bool:
    """Whether a good backup may have reached the same storage under another name.

    An unnamed default may be any storage except "local", which an archive's path would show.
    """
    target = outcome.shown_target
    if target.kind is not TargetKind.STORAGE or target == LOCAL_TARGET:
        return target == DEFAULT_TARGET
    unnamed = (log for log in record.list_logs(outcome.machine) if log.target == DEFAULT_TARGET)
    good = find_last_good_backup(get_backup_results(unnamed, outcome.machine.vm_id))
    return good.archive_time > outcome.last_good_time


def fetch_backup_outcome(
    record: BackupRecord, job: BackupJob, machine: Machine
) -> BackupOutcome | None:
    """Return the outcome of a machine's last backup to the job's storage.

    Returns None if the outcome is unknown, for example because a backup is still running or a
    node's task list is unavailable.
    """
    own_logs = [log for log in record.list_logs(machine) if job.target in log.targets]
    shown_target = own_logs[0].target if own_logs and job.target == DEFAULT_TARGET else job.target
    build_outcome = partial(BackupOutcome, machine, job.target, shown_target)
    results = get_backup_results(own_logs, machine.vm_id)
    last = results[0] if results else NO_BACKUP
    last_good_time = find_last_good_backup(results).archive_time
    is_up_to_date = last_good_time > job.last_due
    run = _find_unfinished_run(record, job, machine, last)
    if run and run.error:
        last = BackupResult(run.task.end_time, run.error, earliest_end=run.earliest_end)
    elif last == NO_BACKUP or last.end_time < job.missed_before:
        if run and run.task.is_running:
            record.reader.gaps.add("backup results", "a backup is still running", machine.node)
        if run or not _probe_last_run_on_record(record, job, machine, last):
            return None
        if last != NO_BACKUP and get_lifetime(record.history, machine).start <= job.last_due:
            missed = BackupResult(job.last_due, "")
            return build_outcome(missed, last_good_time, True, is_up_to_date)
    has_hung = bool(last.error) and last.archive_time < job.missed_before
    is_up_to_date |= last.is_good and not has_hung
    may_be_outdated = (
        bool(last.error)
        and last.end_time < job.last_due
        and not _probe_last_run_on_record(record, job, machine, last)
    )
    return build_outcome(
        last, last_good_time, is_up_to_date=is_up_to_date, may_be_outdated=may_be_outdated
    )


def _probe_last_run_on_record(
    record: BackupRecord, job: BackupJob, machine: Machine, last: BackupResult
) -> bool:
    """Whether the record would show a backup of the machine since the job was last due."""
    other_runs = fetch_runs_of_other_jobs(record.history, job)
    record_start = record.fetch_start(machine, last.end_time, other_runs)
    if record_start is None:  # the failed request is a gap already
        return False
    if record_start > job.last_due:
        subject = f"backups to {format_target(job.target)}"
        reason = "the search of tasks and logs does not reach back far enough"
        record.reader.gaps.add(subject, reason, machine.node)
        return False
    return True


def _find_unfinished_run(
    record: BackupRecord, job: BackupJob, machine: Machine, last: BackupResult
) -> BackupLog | None:
    """Return the log of the job's latest run if that run has not backed up the machine.

    Only a run that failed or may still be running counts. The machine must have been on the run's
    node at that time, except that a failed run also counts if the machine's node then is unknown.
    """
    if last.end_time >= job.last_due:
        return None
    history, logs = record.history, record.logs
    blocker = find_blocking_backup(history, machine.node, job.last_due)
    if blocker and _has_run_too_long(history, blocker, job):
        logs = [log for log in logs if not log.is_waiting]  # it will not get its turn
    for log in sorted(logs, key=job.lacks_target_of):  # those logs are the weakest evidence
        if (
            _is_unfinished_run(log, job, machine)
            and was_on_node_at(history, machine, log.task.node, log.task.start_time, last.end_time)
            and not _probe_run_of_other_job(history, log, job, logs)
        ):
            return log
    for log in logs:
        if _is_overrunning(history, log, job, machine) and not _was_behind(job, last, log):
            return log
    return _find_failed_run_on_possible_node(record, job, machine, last)


def _find_failed_run_on_possible_node(
    record: BackupRecord, job: BackupJob, machine: Machine, last: BackupResult
) -> BackupLog | None:
    """Return the job's latest run if it failed while the machine's node was unknown.

    The task on the machine's present node decides. Without one, another node's task counts for a
    machine of HA, which moves a stopped machine without a task. None counts if an unread task may
    have backed the machine up.
    """
    history = record.history
    if last == NO_BACKUP and history.unread_nodes:
        return None  # all of its backups may be on an unread node
    runs = [log for log in record.logs if _is_unfinished_run(log, job, machine)]
    on_own_node = [log for log in runs if log.task.node == machine.node]
    for log in on_own_node or (runs if machine.managed else []):
        time = log.task.start_time
        if (
            log.error
            and not find_node_at(history, machine, time)
            and existed_at(history, machine, time, last.end_time)
            and not _probe_run_of_other_job(history, log, job, record.logs)
        ):
            other_runs = fetch_runs_of_other_jobs(history, job)
            return log if record.probe_complete_since(machine, job.last_due, other_runs) else None
    return None


def _probe_run_of_other_job(
    history: TaskHistory, log: BackupLog, job: BackupJob, logs: list[BackupLog]
) -> bool:
    """Whether the jobs that name a log's storage account for all its tasks at `job`'s due time."""
    if not job.lacks_target_of(log):
        return False
    task_count = sum(
        (other.target, other.task.node) == (log.target, log.task.node)
        for other in logs
        if job.was_last_due_for(other.task)
    )
    return task_count <= sum(
        (other.target, other.schedule) == (log.target, job.config.schedule)
        for other in fetch_enabled_jobs(history.reader)
    )


def _was_behind(job: BackupJob, last: BackupResult, log: BackupLog) -> bool:
    """Whether a machine had already missed a run, and a day of backups, when a task began."""
    start = log.task.start_time
    due_count = sum(last.end_time < time <= start for time in job.due_times)
    return 0 < last.end_time < start - DAY and due_count > 1


def _is_overrunning(history: TaskHistory, log: BackupLog, job: BackupJob, machine: Machine) -> bool:
    """Whether an earlier run of the job is still working. The run that is due then follows it."""
    task = log.task
    return (
        task.is_running
        and task.node == machine.node
        and log.is_scheduled
        and job_matches_log(job.config, log)
        and not _has_run_too_long(history, task, job)
    )


def _has_run_too_long(history: TaskHistory, task: Task, job: BackupJob) -> bool:
    due_count = sum(time > task.start_time for time in job.due_times)
    is_long = history.reader.now - task.start_time > OVERRUN_DURATION
    return (is_long and due_count >= OVERRUN_DUE_TIMES) or may_be_stuck(history, task)


def _is_unfinished_run(log: BackupLog, job: BackupJob, machine: Machine) -> bool:
    """Return True if a log belongs to the job's latest run, and that run may not have succeeded.

    The run may have failed before it reached the machine, may still be running, or may have a log
    that could not be fetched.
    """
    return (
        log.task.start_time >= job.last_due
        and log.task.id in ("", str(machine.vm_id))
        # Another job can be due at the same time, and write to the same storage.
        and (not log.command or command_includes_machine(log, machine))
        and bool(log.error or log.fetch_error or log.task.is_running)
        and not log.has_failed_after_last_machine
        and job.may_have_target_of(log)
    )


def find_failed_outcomes(
    record: BackupRecord, machines: list[Machine], since: float, with_unresolved: bool
) -> Iterator[BackupOutcome]:
    """Yield each machine's last backup to each storage, if that backup failed after `since`.

    Manual backups are included. `with_unresolved` adds the older failures after which the machine
    has had no good backup on any storage.
    """
    for machine in machines:
        machine_logs = record.list_logs(machine)
        if not any(log.results[machine.vm_id].error for log in machine_logs):
            continue
        cutoff = min(since, record.find_last_good(machine).end_time) if with_unresolved else since
        for target in sorted({log.target for log in machine_logs}):
            results = record.list_results(machine, resolve_target(target))
            # A backup that failed before it logged its target is superseded by any later one.
            is_current = target != UNKNOWN_TARGET or not machine_logs[0].targets
            if is_current and results[0].error and results[0].end_time >= cutoff:
                last_good_time = find_last_good_backup(results).archive_time
                yield BackupOutcome(machine, target, target, results[0], last_good_time)


def fetch_current_failures(
    record: BackupRecord, machines: list[Machine]
) -> Iterator[tuple[BackupOutcome, BackupLog]]:
    """Yield the failed last backups that are recent or that a job will repeat, with their logs.

    Unlike in `fetch_backup_outcome`, a job's failure outlasts a run that was missed or is running.
    """
    for outcome in find_failed_outcomes(record, machines, since=0, with_unresolved=False):
        machine, last = outcome.machine, outcome.last
        log = record.find_log(machine, last)
        is_current = last.end_time >= record.reader.now - RECENT_FAILURE_AGE
        if job := record.find_due_job(machine, log):
            run = _find_unfinished_run(record, job, machine, last)
            if run and run.error:  # a later run has failed as a whole
                continue
            is_current |= last.end_time >= job.missed_before
            # A manual backup may be a retry of the job's run, or much older than the job.
            due_count = sum(time > last.end_time for time in job.due_times)
            if (log.is_scheduled or due_count <= 1) and not is_current:
                is_current = _probe_last_run_on_record(record, job, machine, last)
        if is_current:
            yield outcome, log


def find_failures_without_room(
    record: BackupRecord, machines: list[Machine]
) -> Iterator[tuple[Machine, BackupLog]]:
    """Yield the backups that did not fit, unless a good one to the same storage has followed.

    A retry that is refused or stopped does not show that there is room. The machine's last attempt
    must be recent, or one that a job will repeat.
    """
    for outcome in find_failed_outcomes(record, machines, since=0, with_unresolved=False):
        machine = outcome.machine
        is_recent = outcome.last.end_time >= record.reader.now - RECENT_FAILURE_AGE
        for log in record.list_logs(machine):
            result = log.results[machine.vm_id] if log.target == outcome.target else None
            if result and result.is_good:
                break
            is_relevant = result and result.full_target_error and log.storage
            if is_relevant and (is_recent or record.find_due_job(machine, log)):
                yield machine, log


def find_failed_task_logs(
    record: BackupRecord, machines: list[Machine], since: float
) -> list[BackupLog]:
    """Return the logs of backup tasks that failed entirely after the time `since`, oldest first.

    Such a failure is not specific to one machine. Examples are a failed hook script and an
    unreachable storage. A later task on the node supersedes it if that has the same target and
    machines, as far as the failed task has logged them, and the same hook script if that failed.
    So do later tasks with the same script that have together reached all of its `machines`.
    """
    failed = []
    later_scripts: dict[tuple[object, ...], set[str]] = {}
    for position, log in enumerate(record.logs):
        keys: list[tuple[object, ...]] = [(log.task.node, log.task.id)]
        for target in reversed(log.targets):
            keys.append((*keys[0], target))
            if log.command:
                keys.append((*keys[0], target, parse_selection(log.command)))
        scripts = later_scripts.get(keys[-1], set())
        if failed_script := _fetch_failed_script(record.reader, log):
            is_current = failed_script not in scripts
        else:  # a single machine's task without a target is left to `find_failed_outcomes`
            is_current = not scripts and bool(log.targets or not log.task.id)
        is_recent_failure = log.error and log.task.end_time > since
        is_open = is_recent_failure and is_current
        if is_open and not _was_repeated(record.history, log, machines, record.logs[:position]):
            failed.append(log)
        for key in keys:
            later_scripts.setdefault(key, set()).add(failed_script or log.script)
    return failed[::-1]


def _fetch_failed_script(reader: ClusterReader, log: BackupLog) -> str:
    """Return the hook script that a task's error names, unless it is that of /etc/vzdump.conf.

    The phase job-init runs before vzdump logs its command, so only a job can then supply the path.
    """
    if not log.error:
        return ""
    jobs = fetch_enabled_jobs(reader)
    scripts = [log.script] if log.command else [job.script for job in jobs]
    return max(
        (script for script in scripts if script in str(log.task.status)), key=len, default=""
    )


def _was_repeated(
    history: TaskHistory, log: BackupLog, machines: list[Machine], later_logs: list[BackupLog]
) -> bool:
    complete = [
        later
        for later in later_logs
        if log.target in later.targets and later.script == log.script
        if not (later.error or later.task.is_running)
    ]
    named = [machine for machine in machines if command_names_machine(log, machine)]
    return bool(named) and all(
        any(_has_taken_over(history, later, log, machine) for later in complete)
        for machine in named
    )


def _has_taken_over(
    history: TaskHistory, later: BackupLog, failed: BackupLog, machine: Machine
) -> bool:
    """Every node logs all IDs of a job, but backs up only its own machines."""
    was_due, was_reached = (
        was_on_node_at(history, machine, log.task.node, log.task.start_time)
        for log in (failed, later)
    )
    return command_names_machine(later, machine) and (was_reached or not was_due)
