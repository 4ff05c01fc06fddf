"""Say where failed migrations were going, and how often they have failed."""

from ....cluster.history.migrations import count_failed_migrations
from ....cluster.tasks.logs import fetch_log_details
from ....cluster.tasks.task import Task
from ....cluster.tasks.task_lists import TaskHistory
from ....models import Machine
from ....text.formatting import format_repeat_count, join_truncated
from ....transport.reader import ClusterReader


def explain_migration_targets(reader: ClusterReader, migrations: list[Task]) -> str:
    """Name all target nodes, or return "" if one is unknown or in another cluster."""
    logs = fetch_log_details(reader, migrations)
    if any(log.is_remote or not log.target_node for log in logs):
        return ""
    return ", ".join(sorted({log.target_node for log in logs}))


def describe_repeated_failures(history: TaskHistory, machines: list[Machine]) -> str:
    """Count the failures of each machine that has several. Their causes may differ."""
    counts = []
    for machine in machines:
        failures = count_failed_migrations(history, machine)
        if count := format_repeat_count(failures.number, failures.is_minimum):
            counts.append(f"{count.strip()} in a row for {machine.short}")
    if not counts:
        return ""
    return f"In the last 24 hours, migration has failed {join_truncated(counts)}."
