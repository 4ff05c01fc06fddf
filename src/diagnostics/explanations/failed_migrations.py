"""Say where failed migrations were going, and how often they have failed."""

from collections.abc import Iterator

from ...cluster.history.migrations import count_failed_migrations
from ...cluster.tasks.logs import fetch_log_details
from ...cluster.tasks.task import Task
from ...cluster.tasks.task_lists import TaskHistory
from ...models import Machine
from ...text.formatting import format_repeat_count, group_by, inflect
from ...text.names import format_names_or_count
from ...transport.reader import ClusterReader


def explain_migration_targets(reader: ClusterReader, migrations: list[Task]) -> str:
    """Name all target nodes, or return "" if one is unknown or in another cluster."""
    logs = fetch_log_details(reader, migrations)
    if any(log.is_remote or not log.target_node for log in logs):
        return ""
    return ", ".join(sorted({log.target_node for log in logs}))


def describe_repeated_failures(history: TaskHistory, machines: list[Machine]) -> Iterator[str]:
    """Count the failures of each machine. Only the last one's log is read, so no cause is given."""
    groups = group_by(machines, lambda machine: count_failed_migrations(history, machine))
    for failures, group in groups.items():
        if count := format_repeat_count(failures.number, failures.is_minimum):
            yield (
                f"{format_names_or_count(group)} {inflect(group, 'has', 'have each')} failed to "
                f"migrate{count} in a row in the last 24 hours."
            )
