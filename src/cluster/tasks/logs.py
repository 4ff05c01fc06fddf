"""Requests for the logs of tasks."""

from collections.abc import Callable, Iterable
from functools import partial

from ...models import ProxmoxError
from ...transport.cache import Ttl
from ...transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ...transport.errors import is_unanswered
from ...transport.reader import ClusterReader
from .log_details import LOG_HEAD_LINES, LogDetails, parse_log_details
from .task import Task, parse_log_lines
from .vzdump_log import BackupLog, parse_backup_log

WHOLE_LOG = 0


def build_log_endpoint[T](
    task: Task,
    parse: Callable[[object], T],
    max_lines: int = WHOLE_LOG,
    gap_label: str | None = "task logs",
) -> Endpoint[T]:
    """Return the endpoint for a task's log. The log of a finished task is cached."""
    return Endpoint(
        f"{task.path}/log?limit={max_lines}",
        gap_label,
        timeout=DETAIL_TIMEOUT,
        cache_ttl=0 if task.is_running else Ttl.IMMUTABLE,
        throttle_per_node=True,
        parse=parse,
    )


def fetch_log_details(reader: ClusterReader, tasks: Iterable[Task]) -> list[LogDetails]:
    """Fetch and parse the first lines of each task's log. A failed request gives empty details."""
    endpoints = {task: build_log_endpoint(task, parse_log_lines, LOG_HEAD_LINES) for task in tasks}
    reader.prefetch(*endpoints.values())
    return [
        parse_log_details(task, reader.fetch_list(endpoint)) for task, endpoint in endpoints.items()
    ]


def probe_log_details_lost(reader: ClusterReader, task: Task) -> bool:
    """Whether the request of `fetch_log_details` got no response from the task's node."""
    error = reader.fetch_error(build_log_endpoint(task, parse_log_lines, LOG_HEAD_LINES))
    return is_unanswered(error)


def fetch_vzdump_logs(
    reader: ClusterReader, tasks: Iterable[Task], gap_label: str | None = "backups"
) -> dict[Task, BackupLog]:
    """Fetch and parse the log of each backup task. A failed request sets `fetch_error`."""
    endpoints = {
        task: build_log_endpoint(task, partial(parse_backup_log, task), gap_label=gap_label)
        for task in tasks
    }
    return {
        task: BackupLog(task, (), {}, "", set(), log) if isinstance(log, ProxmoxError) else log
        for task, log in reader.fetch_many(endpoints).items()
    }
