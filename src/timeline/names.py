"""Finds the name that a machine had at the time of an event. The machine may no longer exist."""

from collections import defaultdict
from collections.abc import Iterable

from ..tasks.history import ID_REASSIGNING_OPERATIONS, TaskHistory
from ..tasks.task import Task
from ..tasks.task_types import Operation
from .entry import Entry
from .logs import LogReader
from .scope import TimelineScope

MAX_BACKUP_LOGS_PER_NAME = 2  # how many backup logs to search for the name of a destroyed machine
NOUN_BY_TASK_PREFIX = {"qm": "VM", "vz": "CT"}  # by the prefix of a task type


class MachineNames:
    """Formats machine names for the timeline, including machines whose ID was later reused."""

    def __init__(self, scope: TimelineScope, tasks: Iterable[Task]) -> None:
        """Record when machines were destroyed.

        `tasks` must be sorted by time. They must include every deletion since the timeline's start.
        """
        self._scope = scope
        self._deletions: dict[int | None, list[Task]] = defaultdict(list)
        self._former_names: dict[Task, str] = {}
        for task in tasks:
            if task.operation is Operation.DESTROY and task.succeeded:
                self._deletions[task.vm_id].append(task)

    def fetch_former_names(self, entries: Iterable[Entry], logs: LogReader) -> None:
        """Fetch and store the names of the destroyed machines that `entries` refer to."""
        deletions = [
            self._find_next_deletion(vm_id, entry.time)
            for entry in (entries if self._deletions else ())
            for vm_id in (entry.vm_id, entry.details.new_vm_id)
        ]
        unique_deletions = dict.fromkeys(filter(None, deletions))
        self._former_names = fetch_former_names(self._scope.history, unique_deletions, logs)

    def format(self, vm_id: int, entry: Entry) -> str:
        """Name a machine that an entry mentions. Examples: VM 100 (web), CT 102, machine 103."""
        deletion = self._find_next_deletion(vm_id, entry.time)
        if not deletion and vm_id in self._scope.machines:
            return self._scope.machines[vm_id].short
        tasks = [deletion, entry.task, *reversed(self._scope.history.list_tasks(str(vm_id)))]
        nouns = (
            NOUN_BY_TASK_PREFIX.get(task.type[:2])
            for task in tasks
            if task and task.type != "vzdump"
        )
        noun = next(filter(None, nouns), "machine")
        name = self._former_names.get(deletion) if deletion else None
        return f"{noun} {vm_id}{f' ({name})' if name else ''}"

    def _find_next_deletion(self, vm_id: int | None, time: int) -> Task | None:
        return next((t for t in self._deletions.get(vm_id, ()) if t.start_time >= time), None)


def fetch_former_names(
    history: TaskHistory, deletions: Iterable[Task], logs: LogReader
) -> dict[Task, str]:
    """Look up the names of destroyed machines in backup logs. Return the names by deletion task."""
    backups = {deletion: _list_backups_before_deletion(history, deletion) for deletion in deletions}
    names: dict[Task, str] = {}
    for position in range(MAX_BACKUP_LOGS_PER_NAME):
        wanted = {
            deletion: tasks[position]
            for deletion, tasks in backups.items()
            if deletion not in names
            and position < len(tasks)
            and logs.reserve_requests([tasks[position]])
        }
        backup_logs = logs.fetch_backup_logs(wanted.values())
        for deletion, backup in wanted.items():
            results = backup_logs[backup].results if backup in backup_logs else {}
            result = results.get(deletion.vm_id or 0)
            if result and result.name:
                names[deletion] = result.name
    return names


def _list_backups_before_deletion(history: TaskHistory, deletion: Task) -> list[Task]:
    """Return the backup tasks that may have included a destroyed machine, newest first."""
    tasks = [
        task for task in history.list_tasks(deletion.id) if task.start_time < deletion.start_time
    ]
    resets = [
        t.start_time for t in tasks if t.operation in ID_REASSIGNING_OPERATIONS and t.succeeded
    ]
    created = max(resets, default=0)
    for node in {deletion.node, *(task.node for task in tasks)}:
        tasks += history.node_level_tasks.get(node, ())
    backups = [
        task
        for task in tasks
        if task.type == "vzdump" and created <= task.start_time < deletion.start_time
    ]
    return sorted(
        backups, key=lambda task: (-task.start_time, task.node != deletion.node, task.upid)
    )
