"""Fetches a limited number of task logs, and adds their details to the timeline's entries."""

from collections.abc import Iterable
from itertools import zip_longest

from ...cluster.backups.backups import fetch_backup_job_name, probe_lone_guest_of_job
from ...cluster.history.lifetimes import MIGRATION_TYPES, may_have_created
from ...cluster.history.runs import list_backup_jobs
from ...cluster.tasks.failure_reasons import is_status_vague, parse_failure_reason
from ...cluster.tasks.log_details import (
    CLONE_TYPES,
    LOG_HEAD_LINES,
    TYPES_WITH_DETAILS,
    parse_log_details,
)
from ...cluster.tasks.logs import WHOLE_LOG, build_log_endpoint, fetch_vzdump_logs
from ...cluster.tasks.task import Task, parse_log_lines
from ...cluster.tasks.task_types import Operation
from ...cluster.tasks.vzdump_log import BackupLog
from ...transport.endpoint import NO_GAP, Endpoint
from .entry import Entry
from .line import Line
from .scope import TimelineScope

MAX_LOG_REQUESTS = 20  # per call
MAX_FAILED_BACKUP_LOGS = 30  # in addition
MAX_CLONE_LOG_REQUESTS = 10  # to find the clones that created the selected machines
MAX_MACHINES_WITH_OWN_BACKUP_LINES = 3
LOG_REQUESTS_FOR_DESTROYED_MACHINES = 2  # the names of destroyed machines are looked up last


class LogReader:
    """Fetches the task logs for one timeline, with at most MAX_LOG_REQUESTS requests.

    If a log cannot be fetched, the timeline still shows the event, but with fewer details.
    """

    def __init__(self, scope: TimelineScope) -> None:
        self._scope = scope
        self._reader = scope.reader
        self._reserved: set[Task] = set()
        self._read_backups: set[Task] = set()
        self._failed_backups: set[Task] = set()  # those that may concern the timeline
        # A tool call about a destroyed machine uses two LogReaders, for its name and its history.
        self._budget = MAX_LOG_REQUESTS if scope.selected_machines else MAX_LOG_REQUESTS // 2

    def reserve_requests(self, tasks: Iterable[Task], spare: int = 0) -> bool:
        """Count the logs of `tasks` against the request limit, and return True if they fit.

        If fewer than `spare` requests would remain, count nothing and return False.
        """
        reserved = self._reserved.union(tasks)
        if len(reserved) + spare > self._budget:
            return False
        self._reserved = reserved
        return True

    def fetch_clone_tasks_that_created_machines(self) -> list[Task]:
        """Return the clone tasks that created, or failed to create, a selected machine."""
        scope = self._scope
        uncreated = {
            vm_id: lifetimes[0]
            for vm_id, lifetimes in scope.lifetimes.items()
            if not any(
                task.operation is Operation.CREATE and task.succeeded for task in lifetimes[0].tasks
            )
        }
        if not uncreated:
            return []
        clones = scope.history.list_tasks_active_since(scope.start, CLONE_TYPES)
        candidates = {
            vm_id: [clone for clone in reversed(clones) if may_have_created(clone, lifetime)]
            for vm_id, lifetime in uncreated.items()
        }
        nearest_first = [task for row in zip_longest(*candidates.values()) for task in row if task]
        tasks = list(dict.fromkeys(nearest_first))[:MAX_CLONE_LOG_REQUESTS]
        if not self.reserve_requests(tasks):
            return []
        return [
            task
            for task, lines in self._fetch_log_lines(tasks).items()
            if task in candidates.get(parse_log_details(task, lines).new_vm_id or 0, ())
        ]

    def fetch_failed_backups(self, backups: list[Entry]) -> None:
        """Add the logs of the newest failed backups. Only a log names the machines that failed."""
        failed = {entry.task: entry for entry in backups if entry.task and entry.failed}
        self._failed_backups.update(failed)
        for task, log in self.fetch_backup_logs(list(failed)[-MAX_FAILED_BACKUP_LOGS:]).items():
            self._add_backup_log(failed[task], log)

    def fetch_entry_details(self, lines: Iterable[Line]) -> None:
        """Fetch task logs and add their details to the timeline entries.

        The lines are handled in order, until the request limit is reached.
        """
        entries: dict[Task, Entry] = {}
        skipped: dict[Task, Entry] = {}
        for line in lines:
            members = [entry for entry in line.entries if _may_need_log(entry)]
            members += _list_migrations_with_unknown_target(line)
            wanted = {entry.task: entry for entry in members if entry.task}
            counted = [task for task in wanted if not self._is_latest_backup_job(task)]
            # Fetch all of a line's logs or none. Entries with different details would no longer
            # share the line. A long series of daily failures gets its last error.
            if not counted or self.reserve_requests(
                counted, spare=LOG_REQUESTS_FOR_DESTROYED_MACHINES
            ):
                entries |= wanted
            elif line.is_daily_failure and self.reserve_requests(
                counted[-1:], spare=LOG_REQUESTS_FOR_DESTROYED_MACHINES
            ):
                entries[counted[-1]] = wanted[counted[-1]]
                wanted[counted[-1]].is_sample = True
            else:
                skipped |= wanted
        backups = [task for task in entries if task.type == "vzdump"]
        others = [task for task in entries if task.type != "vzdump"]
        self._reader.prefetch(
            *map(_build_log_endpoint, self._keep_tasks_of_reachable_nodes(others))
        )
        for task, log in self.fetch_backup_logs(backups).items():
            self._add_backup_log(entries[task], log)
        for task, log_lines in self._fetch_log_lines(others).items():
            _add_log_details(entries[task], task, log_lines)
        self._add_failed_thaws(skipped)

    def _add_failed_thaws(self, entries: dict[Task, Entry]) -> None:
        """Keep a run from being called free of errors while a finding quotes its log."""
        latest = [task for task in entries if self._is_latest_backup_job(task)]
        for task, log in self.fetch_backup_logs(latest).items():
            if log.has_thaw_error:
                self._add_backup_log(entries[task], log)

    def fetch_backup_logs(self, tasks: Iterable[Task]) -> dict[Task, BackupLog]:
        """Fetch the logs of backup tasks. A log that cannot be fetched is omitted.

        The caller must limit the number of tasks, usually with `reserve_requests`.
        """
        logs = fetch_vzdump_logs(self._reader, self._keep_tasks_of_reachable_nodes(tasks), NO_GAP)
        return {task: log for task, log in logs.items() if not log.fetch_error}

    def has_unread_backup_jobs(self, since: float) -> bool:
        """Whether a job after `since` may have backed up a selected machine unseen.

        A job that failed for one machine can have backed up the others.
        """
        scope = self._scope
        created = min((lifetimes[0].start for lifetimes in scope.lifetimes.values()), default=0)
        return any(
            (job.succeeded or job in self._failed_backups)
            and job.overlaps(max(since, created), scope.end)
            and job not in self._read_backups
            for node in scope.nodes
            for job in list_backup_jobs(scope.history, node)
        )

    def has_unread_failed_backups(self, start: float, end: float) -> bool:
        """Whether a backup between two times failed for machines that no log has named."""
        unread = self._failed_backups - self._read_backups
        return any(not task.vm_id and task.overlaps(start, end) for task in unread)

    def _keep_tasks_of_reachable_nodes(self, tasks: Iterable[Task]) -> list[Task]:
        """Drop the tasks of nodes that are offline or did not return their task list."""
        return [task for task in tasks if task.node in self._scope.history.indexes]

    def _is_latest_backup_job(self, task: Task) -> bool:
        """Whether a task is the latest backup job on its node.

        The backup rules fetch that log anyway, so it does not count against the request limit.
        """
        return task in list_backup_jobs(self._scope.history, task.node)[-1:]

    def _fetch_log_lines(self, tasks: list[Task]) -> dict[Task, list[str]]:
        endpoints = {
            task: _build_log_endpoint(task) for task in self._keep_tasks_of_reachable_nodes(tasks)
        }
        responses = self._reader.fetch_many(endpoints)
        return {task: lines for task, lines in responses.items() if isinstance(lines, list)}

    def _add_backup_log(self, entry: Entry, log: BackupLog) -> None:
        self._read_backups.add(log.task)
        self._identify_initiator(entry, log)
        if self._scope.vm_ids is not None:
            log = self._keep_selected_machines(log, entry.end_time)
            self._use_times_of_machines(entry, log)
        entry.backup = log
        _add_backup_error(entry, log)

    def _identify_initiator(self, entry: Entry, log: BackupLog) -> None:
        """Decide whether a user or a backup job started a backup. A job has no user."""
        if log.command:
            entry.user = None if log.is_scheduled else log.task.user
            entry.job = fetch_backup_job_name(self._reader, log) if log.is_scheduled else ""
        elif probe_lone_guest_of_job(self._reader, log, self._scope.machines.values()):
            entry.user = None

    def _keep_selected_machines(self, log: BackupLog, end_time: int) -> BackupLog:
        """Drop the results of other machines, and of earlier machines with the same ID."""
        lifetimes = self._scope.lifetimes
        ids = {vm_id for vm_id in lifetimes if lifetimes[vm_id][0].start <= end_time}
        results = {
            vm_id: result
            for vm_id, result in log.results.items()
            if vm_id in ids and lifetimes[vm_id][0].start <= result.end_time
        }
        return log._replace(results=results, stopped_ids=log.stopped_ids & ids)

    def _use_times_of_machines(self, entry: Entry, log: BackupLog) -> None:
        """Show when the machines were backed up, once the task has ended without its own error."""
        results = log.results.values()
        if results and log.task.end_time and not log.error:
            entry.time = min(result.start_time or result.end_time for result in results)
            entry.end_time = max(result.end_time for result in results)
            entry.has_own_times = len(self._scope.lifetimes) <= MAX_MACHINES_WITH_OWN_BACKUP_LINES


def _add_backup_error(entry: Entry, log: BackupLog) -> None:
    """Replace a failed task's exit status with the first machine's error, or with the job's."""
    if not log.task.failed:
        return
    if entry.failed_vm_id:
        entry.error = log.results[entry.failed_vm_id].error
    elif log.error or log.results:
        entry.error = log.error


def _may_need_log(entry: Entry) -> bool:
    """Whether the task's log may contain details that the timeline would show for this entry."""
    return (
        (entry.type == "vzdump" and not entry.backup)
        or entry.type in TYPES_WITH_DETAILS
        or entry.may_be_by_ha
        or (entry.failed and not entry.backup and is_status_vague(entry.error))
    )


def _list_migrations_with_unknown_target(line: Line) -> list[Entry]:
    """Return the migrations within a bulk migration whose target node is not known yet.

    An offline migration runs no task on the target node, so only its log names that node.
    """
    return [
        subtask
        for subtask in line.subtasks
        if subtask.type in MIGRATION_TYPES and not subtask.target_node
    ]


def _build_log_endpoint(task: Task) -> Endpoint[list[str]]:
    """Return the endpoint for the first lines of a task's log.

    If the task failed and its exit status does not give the reason, the whole log is requested.
    """
    needs_whole_log = task.failed and is_status_vague(str(task.status))
    return build_log_endpoint(
        task, parse_log_lines, WHOLE_LOG if needs_whole_log else LOG_HEAD_LINES, NO_GAP
    )


def _add_log_details(entry: Entry, task: Task, lines: list[str]) -> None:
    entry.details = parse_log_details(task, lines[:LOG_HEAD_LINES])
    if entry.failed:
        entry.error = parse_failure_reason(str(task.status), lines)
    if entry.details.by_ha is not None:
        entry.may_be_by_ha = False
    if entry.details.by_ha and not entry.request:
        entry.user = None
