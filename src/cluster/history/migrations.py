"""Whether a migration has moved its machine, and how many in a row have not."""

from itertools import takewhile
from typing import NamedTuple

from ...models import Machine
from ...text.times import DAY
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from .lifetimes import MIGRATION_TYPES, Lifetime, get_lifetime

LATE_MIGRATION_FAILURE = "migration problems"  # a migration with this status may have worked


class FailureCount(NamedTuple):
    """With `is_minimum`, the node may have forgotten earlier failures."""

    number: int
    is_minimum: bool


def has_failed_to_move(lifetime: Lifetime, migration: Task) -> bool:
    """Whether a migration failed, and not only in its clean-up after the machine had moved."""
    if migration.status != LATE_MIGRATION_FAILURE:
        return migration.failed
    # If a live migration fails, the VM's copy on the target node is stopped again.
    was_undone = "qmstop" in _find_steps_by_type(lifetime, migration)
    return was_undone or not find_start_on_target(lifetime, migration)


def find_start_on_target(lifetime: Lifetime, migration: Task) -> Task | None:
    steps = _find_steps_by_type(lifetime, migration)
    return steps.get("qmstart") or steps.get("vzstart")


def _find_steps_by_type(lifetime: Lifetime, migration: Task) -> dict[str, Task]:
    return {
        step.type: step for step, owner in lifetime.migration_by_step.items() if owner == migration
    }


def count_failed_migrations(history: TaskHistory, machine: Machine) -> FailureCount:
    """Count the failures in the last 24 hours, since the last migration that worked.

    A hamigrate task is only a request to HA, and succeeds whatever becomes of the migration.
    """
    lifetime = get_lifetime(history, machine)
    since = history.reader.now - DAY
    migrations = [
        task
        for task in lifetime.current_tasks
        if task.type in MIGRATION_TYPES and task.end_time > since
    ]
    failures = list(takewhile(lambda t: has_failed_to_move(lifetime, t), reversed(migrations)))
    last_success = max((t.end_time for t in migrations if t not in failures), default=since)
    start_of_record = history.find_start_of_record({task.node for task in failures})
    return FailureCount(len(failures), is_minimum=start_of_record > last_success)
