"""What the backup logs that a call has read say about each machine, and what they may lack."""

import math
from collections import defaultdict
from collections.abc import Collection, Container

from ...models import Machine
from ..history.lifetimes import get_lifetime
from ..history.runs import list_backup_jobs
from ..tasks.backup_targets import Target
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from ..tasks.task_types import Operation
from ..tasks.vzdump_log import BackupLog, BackupResult
from .backups import ANY_TARGET, BackupJob, DueBackups, find_last_good_backup, get_backup_results
from .job_config import BACKUP_JOBS
from .search import fetch_backup_logs, list_backup_tasks_since, list_known_nodes


class BackupRecord:
    """The logs that a search has read, the tasks that it searched, and the backups that were due.

    All lists of logs and results are newest first.
    """

    def __init__(self, history: TaskHistory, due: DueBackups, logs: list[BackupLog]) -> None:
        self.history = history
        self.reader = history.reader
        self.due = due
        self.logs = logs
        self._log_by_task = {log.task: log for log in logs}
        self._logs_by_vm_id: dict[int, list[BackupLog]] = defaultdict(list)
        for log in logs:
            for vm_id in log.results:
                self._logs_by_vm_id[vm_id].append(log)

    def list_logs(self, machine: Machine) -> list[BackupLog]:
        """Return the logs that have a result for a machine."""
        return self._logs_by_vm_id.get(machine.vm_id, [])

    def list_results(self, machine: Machine, target: Target = ANY_TARGET) -> list[BackupResult]:
        return get_backup_results(self.list_logs(machine), machine.vm_id, target)

    def find_last_good(self, machine: Machine, target: Target = ANY_TARGET) -> BackupResult:
        """Return a machine's newest successful backup, or NO_BACKUP."""
        return find_last_good_backup(self.list_results(machine, target))

    def find_log(self, machine: Machine, result: BackupResult) -> BackupLog:
        """Return the log that one of a machine's results is from."""
        return next(log for log in self.list_logs(machine) if log.results[machine.vm_id] is result)

    def find_due_job(self, machine: Machine, log: BackupLog) -> BackupJob | None:
        """Return the job that will repeat a machine's backup to a log's target."""
        keys = ((machine.vm_id, target) for target in log.targets)
        return next((self.due[key][0] for key in keys if key in self.due), None)

    def probe_complete_since(
        self, machine: Machine, since: float, unrelated: Container[Task] = ()
    ) -> bool:
        """Whether the logs include every backup of a machine after a time."""
        return self.fetch_start(machine, since, unrelated) == 0

    def fetch_start(
        self, machine: Machine, since: float, unrelated: Container[Task] = ()
    ) -> float | None:
        """Return the time from which the logs include every backup of a machine.

        Returns 0 if they include every backup after `since`, and None if one may be missing because
        a request failed. The logs of `unrelated` tasks are not needed.
        """
        history = self.history
        since = max(since, get_lifetime(history, machine).start)
        nodes = self._fetch_possible_nodes(machine, since)
        if history.is_hidden or not nodes <= history.indexes.keys():
            return None
        start = history.find_start_of_record(nodes)
        for task in list_backup_tasks_since(history, machine, since):
            if task in unrelated:
                continue
            if task not in self._log_by_task:  # the search ended before it got this far
                start = max(start, task.end_time)
            elif self._log_by_task[task].fetch_error:
                return None
        return start if start > since else 0

    def _fetch_possible_nodes(self, machine: Machine, since: float) -> set[str]:
        """Return the nodes that may have backed up a machine after a time."""
        history = self.history
        # A machine leaves a node with a migration task there, but may arrive without one.
        # HA recovers it with only a start task, and moves it without any task while it is stopped.
        moves = (Operation.MIGRATE, Operation.START) if machine.managed else (Operation.MIGRATE,)
        may_have_left = not self.list_logs(machine) or any(
            task.operation in moves and task.end_time > since
            for task in get_lifetime(history, machine).tasks
        )
        may_be_anywhere = machine.managed and not machine.runs
        nodes = list_known_nodes(history, machine, since)
        if (may_be_anywhere or may_have_left) and self._probe_in_any_job(machine):
            nodes.update(
                node
                for node in self.reader.nodes
                if may_be_anywhere
                or history.find_start_of_record([node]) > since
                or (machine.managed and _has_unread_job(history, node, since))
            )
        return nodes

    def _probe_in_any_job(self, machine: Machine) -> bool:
        jobs = self.reader.fetch_list(BACKUP_JOBS)
        return any(job.includes(machine) for job in jobs)


def _has_unread_job(history: TaskHistory, node: str, since: float) -> bool:
    """The cluster still lists the last tasks of an unread node, but their logs are not searched."""
    jobs = [] if node in history.indexes else list_backup_jobs(history, node)
    return any(job.overlaps(since, math.inf) for job in jobs)


def fetch_backup_record(
    history: TaskHistory,
    machines: Collection[Machine],
    due: DueBackups,
    on_any_storage: bool = False,
) -> BackupRecord:
    """Return the record of the logs that `fetch_backup_logs` finds."""
    return BackupRecord(history, due, fetch_backup_logs(history, machines, due, on_any_storage))
