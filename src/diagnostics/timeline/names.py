"""Finds the name that a machine had at the time of an event. The machine may no longer exist."""

from collections.abc import Callable, Iterable

from ...cluster.history.lifetimes import Lifetime, find_lifetime, may_be_former_machine
from ...cluster.history.runs import fetch_backups
from ...cluster.tasks.task import Task
from ...cluster.tasks.task_lists import TaskHistory
from ...models import KINDS
from .entry import Entry
from .logs import LogReader
from .scope import TimelineScope

MAX_BACKUP_LOGS_PER_NAME = 2  # how many backup logs to search for the name of a destroyed machine
DESTROY_TYPES = ("qmdestroy", "vzdestroy")


class MachineNames:
    """Formats machine names for the timeline, including machines whose ID was later reused."""

    def __init__(self, scope: TimelineScope, entries: Iterable[Entry], logs: LogReader) -> None:
        """Fetch the names of the destroyed machines that `entries` refer to."""
        self._scope = scope
        lifetimes = (
            self._find_lifetime(vm_id, entry)
            for entry in entries
            for vm_id in (entry.vm_id, entry.details.new_vm_id)
            if vm_id
        )
        self._former_names = _fetch_former_names(scope.history, filter(None, lifetimes), logs)

    def format(self, vm_id: int, entry: Entry) -> str:
        """Name a machine that an entry mentions. Examples: VM 100 (web), CT 102, machine 103."""
        lifetime = self._find_lifetime(vm_id, entry)
        kind = (entry.task and entry.task.guest_type) or (lifetime and lifetime.kind)
        machine = self._scope.machines.get(vm_id)
        if (
            machine
            and lifetime
            and lifetime.is_current
            and kind in (None, machine.type)
            and not may_be_former_machine(self._scope.history, machine, entry.node, entry.end_time)
        ):
            return machine.short
        name = self._former_names.get(lifetime) if lifetime else None
        return f"{KINDS[kind].noun if kind else 'machine'} {vm_id}{f' ({name})' if name else ''}"

    def _find_lifetime(self, vm_id: int, entry: Entry) -> Lifetime | None:
        # A machine may have been created during a long action, such as a backup job.
        time = entry.time if entry.vm_id == vm_id else entry.end_time
        if entry.backup and vm_id in entry.backup.results:
            time = entry.backup.results[vm_id].end_time
        return find_lifetime(self._scope.history, vm_id, time, entry.task)


def fetch_destroyed_machine_ids(history: TaskHistory, matches: Callable[[str], bool]) -> list[int]:
    """Return the IDs of the destroyed machines whose name satisfies `matches`, newest first.

    The name of a destroyed machine is only known from the logs of its backups.
    """
    deletions = history.list_tasks_active_since(0, DESTROY_TYPES)
    lifetimes = (
        find_lifetime(history, task.vm_id, task.start_time, task)
        for task in reversed(deletions)
        if task.vm_id
    )
    logs = LogReader(TimelineScope(history.reader, history, {}, 0, history.reader.now))
    names = _fetch_former_names(history, filter(None, lifetimes), logs)
    return [lifetime.vm_id for lifetime, name in names.items() if matches(name)]


def _fetch_former_names(
    history: TaskHistory, lifetimes: Iterable[Lifetime], logs: LogReader
) -> dict[Lifetime, str]:
    """Look up the names of the destroyed machines among `lifetimes` in their backup logs."""
    backups = {
        lifetime: _fetch_backups_before_deletion(history, lifetime, lifetime.deletion)
        for lifetime in dict.fromkeys(lifetimes)
        if lifetime.deletion
    }
    names: dict[Lifetime, str] = {}
    for position in range(MAX_BACKUP_LOGS_PER_NAME):
        wanted = {
            lifetime: tasks[position]
            for lifetime, tasks in backups.items()
            if lifetime not in names
            and position < len(tasks)
            and logs.reserve_requests([tasks[position]])
        }
        backup_logs = logs.fetch_backup_logs(wanted.values())
        for lifetime, backup in wanted.items():
            result = backup in backup_logs and backup_logs[backup].results.get(lifetime.vm_id)
            if result and result.name and lifetime.start <= result.end_time <= lifetime.end:
                names[lifetime] = result.name
    return names


def _fetch_backups_before_deletion(
    history: TaskHistory, lifetime: Lifetime, deletion: Task
) -> list[Task]:
    """Return the backup tasks that may have included a destroyed machine, newest first."""
    since = lifetime.origin.end_time if lifetime.origin else lifetime.start
    since = max(since, history.complete_since)  # before that, the ID may have changed hands
    backups = {
        *fetch_backups(history, lifetime, node, since, deletion.start_time)
        for node in {task.node for task in lifetime.tasks}
    }
    return sorted(
        backups, key=lambda task: (-task.start_time, task.node != deletion.node, task.upid)
    )
