"""How many migrations in a row have not moved their machine."""

from itertools import takewhile
from typing import NamedTuple

from ...models import Machine
from ...text.times import DAY
from ..tasks.task_lists import TaskHistory
from .lifetimes import MIGRATION_TYPES, get_lifetime, has_failed_to_move


class FailureCount(NamedTuple):
    """With `is_minimum`, the node may have forgotten earlier failures."""

    number: int
    is_minimum: bool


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
