"""The stopped copies that migrations to another cluster leave behind.

Without the option `delete`, a remote migration keeps its source, stopped and locked with `migrate`.
Its task has the type of an ordinary migration, and ends with OK (QemuMigrate.pm, LXC/Migrate.pm).

Known limits:

- A copy is recognised only while its node still has that task.
- After a migration with `delete`, a clone can take the ID. Before qemu-server 9.1.6, its log may
  not name that ID, so an unlocked machine is then only a possible copy.
"""

import math
from collections.abc import Sequence

from ...models import Machine
from ...text.period import Span
from ...transport.reader import ClusterReader
from ..tasks.logs import fetch_log_details, probe_log_details_lost
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from .clones import fetch_cloned_ids, probe_clone_log_lost
from .lifetimes import (
    INCOMING_MIGRATION_TYPES,
    LIFECYCLE_TYPES,
    MIGRATION_TYPES,
    START_TYPES,
    get_lifetime,
)
from .migrations import LATE_MIGRATION_FAILURE

TYPES_ENDING_COPY = (*START_TYPES, *LIFECYCLE_TYPES, *INCOMING_MIGRATION_TYPES)
ABORTED_MIGRATION = "migration aborted"  # the machine has not moved, as when a lock prevents it


def fetch_remote_migration(history: TaskHistory, machine: Machine) -> Task | None:
    """Return the migration that left a machine behind as a copy, or None if nothing proves that."""
    migration = _fetch_departure(history, machine)
    if not migration or machine.lock == "migrate":
        return migration
    cloned_ids = _fetch_ids_cloned_after(history, machine, migration)
    return migration if cloned_ids.isdisjoint({machine.vm_id, None}) else None


def probe_copy_or_clone(history: TaskHistory, machine: Machine) -> bool:
    """Whether an unlocked machine is either a copy or a new clone, and no log shows which."""
    migration = None if machine.lock == "migrate" else _fetch_departure(history, machine)
    if not migration:
        return False
    cloned_ids = _fetch_ids_cloned_after(history, machine, migration)
    return None in cloned_ids and machine.vm_id not in cloned_ids


def probe_migration_unread(history: TaskHistory, machine: Machine) -> bool:
    """Whether a log did not arrive that would tell a copy from a clone or a returned machine."""
    migration = find_migration_without_move(machine, get_lifetime(history, machine).tasks)
    if not migration:
        return False
    if probe_copy_or_clone(history, machine):
        return probe_clone_log_lost(
            history, machine, _find_free_period(history, machine, migration)
        )
    if not probe_log_details_lost(history.reader, migration):
        return False
    return machine.vm_id not in _fetch_ids_cloned_after(history, machine, migration)


def probe_may_run_elsewhere(history: TaskHistory, machine: Machine) -> bool:
    """Whether a machine may be the stopped copy of a guest on another cluster."""
    return (
        fetch_remote_migration(history, machine) is not None
        or probe_copy_or_clone(history, machine)
        or probe_migration_unread(history, machine)
        or has_lock_of_unknown_migration(history, machine)
    )


def _fetch_departure(history: TaskHistory, machine: Machine) -> Task | None:
    """Return the last migration of a machine's ID if that went to another cluster."""
    migration = find_migration_without_move(machine, get_lifetime(history, machine).tasks)
    return migration if migration and _probe_remote(history.reader, machine, migration) else None


def probe_local_migration(reader: ClusterReader, machine: Machine, migration: Task) -> bool:
    """Whether a migration's log has arrived, and rules out that it went to another cluster."""
    is_remote = _probe_remote(reader, machine, migration)
    return not (is_remote or probe_log_details_lost(reader, migration))


def _probe_remote(reader: ClusterReader, machine: Machine, migration: Task) -> bool:
    (log,) = fetch_log_details(reader, [migration])
    # Without a log, the lock decides: a local migration that succeeds removes it.
    has_kept_lock = migration.succeeded and machine.lock == "migrate" and not log.target_node
    return log.is_remote or has_kept_lock


def _fetch_ids_cloned_after(
    history: TaskHistory, machine: Machine, migration: Task
) -> set[int | None]:
    return fetch_cloned_ids(history, machine, *_find_free_period(history, machine, migration))


def _find_free_period(history: TaskHistory, machine: Machine, migration: Task) -> Span:
    """Return when a clone may have taken the ID: from the migration until the ID's next task."""
    later_times = (
        task.start_time
        for task in get_lifetime(history, machine).tasks
        if task.start_time > migration.end_time and task.succeeded and task.guest_type
    )
    return Span(migration.end_time, next(later_times, math.inf))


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
            is_in_place = task.node == machine.node and task.guest_type == machine.type
            return task if is_complete and is_in_place else None
    return None


def has_lock_of_unknown_migration(history: TaskHistory, machine: Machine) -> bool:
    """Whether a machine looks like a copy, but no task shows how its migration ended."""
    if machine.lock != "migrate" or machine.runs:
        return False
    return not any(task.type in MIGRATION_TYPES for task in get_lifetime(history, machine).tasks)
