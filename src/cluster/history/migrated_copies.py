"""The stopped copies that migrations to another cluster leave behind.

Without the option `delete`, a remote migration keeps its source, stopped and locked with `migrate`.
Its task has the type of an ordinary migration, and ends with OK (QemuMigrate.pm, LXC/Migrate.pm).

Known limits:

- A copy is recognised only while its node still has that task.
- After a migration with `delete`, a clone that takes the ID looks like a copy until its first
  start, unless the clone's log names that ID. Some logs of Proxmox VE 8 do not.
"""

from collections.abc import Sequence

from ...models import Machine
from ..tasks.log_details import CLONE_TYPES
from ..tasks.logs import fetch_log_details
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from .lifetimes import LIFECYCLE_TYPES, MIGRATION_TYPES, START_TYPES, get_lifetime
from .runs import LATE_MIGRATION_FAILURE

INCOMING_MIGRATION_TYPES = ("qmtunnel", "vzmtunnel")
TYPES_ENDING_COPY = (*START_TYPES, *LIFECYCLE_TYPES, *INCOMING_MIGRATION_TYPES)
ABORTED_MIGRATION = "migration aborted"  # the machine has not moved, as when a lock prevents it
MAX_CLONE_LOGS = 10  # Proxmox offers the lowest free ID, so one of the next clones would take it


def fetch_remote_migration(history: TaskHistory, machine: Machine) -> Task | None:
    """Return the migration that left a machine behind as a copy, or None if it is no copy."""
    tasks = get_lifetime(history, machine).tasks
    migration = find_migration_without_move(machine, tasks)
    if not migration or machine.task:
        return None
    last_attempt = next(task for task in reversed(tasks) if task.type in MIGRATION_TYPES)
    if last_attempt.succeeded and machine.lock == "migrate" and machine.lock_without_task:
        return migration
    if _probe_remote(history, machine, migration) and not _probe_clone(history, machine, migration):
        return migration
    return None


def find_migration_without_move(machine: Machine, tasks: Sequence[Task]) -> Task | None:
    """Return a machine's last migration if it completed, but the machine is still off on that node.

    `tasks` are the machine's, oldest first. An aborted migration does not count.
    """
    if machine.status != "stopped" or machine.template:
        return None
    for task in reversed(tasks):
        if task.type in TYPES_ENDING_COPY and task.succeeded:
            return None
        if task.type in MIGRATION_TYPES and task.status != ABORTED_MIGRATION:
            # A failure before the switch-over has that status too, but removes the lock.
            has_failed_cleanup = task.status == LATE_MIGRATION_FAILURE and machine.lock == "migrate"
            is_complete = task.succeeded or has_failed_cleanup
            return task if is_complete and task.node == machine.node else None
    return None


def has_lock_of_unknown_migration(history: TaskHistory, machine: Machine) -> bool:
    """Whether a machine looks like a copy, but no task shows how its migration ended."""
    if machine.lock != "migrate" or machine.runs:
        return False
    return not any(task.type in MIGRATION_TYPES for task in get_lifetime(history, machine).tasks)


def _probe_remote(history: TaskHistory, machine: Machine, migration: Task) -> bool:
    """Whether a migration went to another cluster. Otherwise the machine has come back unseen."""
    (log,) = fetch_log_details(history.reader, [migration])
    if log.is_remote or log.target_node or migration.failed:
        return log.is_remote
    # The task of the way back may be missing, and HA moves a stopped machine without one.
    return not machine.managed and history.complete_since <= migration.end_time


def _probe_clone(history: TaskHistory, machine: Machine, migration: Task) -> bool:
    """Whether a clone has taken the ID. Neither it nor `delete` leaves a task under the ID."""
    tasks = history.list_tasks_active_since(migration.end_time, CLONE_TYPES)
    clones = [task for task in tasks if task.succeeded and task.vm_id != machine.vm_id]
    logs = fetch_log_details(history.reader, clones[:MAX_CLONE_LOGS])
    return any(log.new_vm_id == machine.vm_id for log in logs)
