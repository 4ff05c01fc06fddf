"""The tasks of machines and nodes, merged from all of Proxmox's task lists."""

import math
import re
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping
from copy import copy
from functools import cached_property, wraps
from itertools import chain
from operator import attrgetter
from typing import Any, NamedTuple, cast

from ...models import HIBERNATION_LOCK, Machine, ProxmoxError
from ...text.formatting import group_by
from ...transport.cache import Ttl
from ...transport.endpoint import DETAIL_TIMEOUT, NO_GAP, Endpoint
from ...transport.errors import is_unsupported
from ...transport.reader import OPTIONAL_NODE_STATUS, ClusterReader
from ...transport.values import parse_int, parse_rows
from .logs import fetch_vzdump_logs
from .task import Task, parse_task
from .task_types import Operation

CONSOLE_TYPES = ("vncproxy", "vncshell", "termproxy", "spiceproxy", "spiceshell")
TYPES_LEAVING_MACHINE_RUNNING = ("qmstart", "vzstart", "qmresume", "vzreboot")
TYPES_LEAVING_MACHINE_STOPPED = (
    *("qmshutdown", "vzshutdown", "qmstop", "vzstop", "hastop", "qmreboot", "qmsuspend"),
    *("qmrollback", "vzrollback"),
)
# The types whose failures become findings. Other failures have their own rule, or are seen by
# the user who started the task, as with uploads.
REPORTED_FAILURE_TYPES = re.compile(
    r"(qm|vz)start|vzdump|.*(migrate|restore|clone|snapshot|rollback)|startall|bulk.*|prune.*"
    r"|qmmove|move_volume|resize|(qm|vz)(create|destroy|template)|acme.*|ceph.*|auth-realm-sync"
)
# A node rotates its task index at this size and keeps one old file, so a smaller list has lost no
# tasks. A line of the index has the UPID, the end time in eight digits, and the exit status.
INDEX_ROTATION_BYTES = 50_000
INDEX_LINE_OVERHEAD = len(" 00000000 \n")


class NodeTaskIndex(NamedTuple):
    """All tasks that one node retains.

    Attributes:
        tasks: The tasks by `Task.vm_id`, newest first.
        complete_since: The end time of the oldest task, or 0 if the node has discarded no tasks.
        failed_ids: The `vm_id` of each failed task.
        join_time: When the node joined the cluster. Older tasks belong to other machines.
        update_times: When a task began, or several tasks ended. The consoles that `tasks` omits
            count too.
    """

    tasks: dict[int | None, list[Task]]
    complete_since: int = 0
    failed_ids: frozenset[int | None] = frozenset()
    join_time: int = 0
    update_times: frozenset[int | None] = frozenset()


NO_INDEX = NodeTaskIndex({})


def parse_tasks(data: object) -> list[Task]:
    """Parse a task list, newest first, omitting console sessions."""
    return [parse_task(row) for row in parse_rows(data) if row.get("type") not in CONSOLE_TYPES]


def parse_task_index(data: object) -> NodeTaskIndex:
    """Parse a node's full task list into an index."""
    tasks = parse_tasks(data)
    rows = parse_rows(data)
    lines = [f"{row.get('upid')}{row.get('status')}".encode() for row in rows]
    size = sum(map(len, lines)) + len(lines) * INDEX_LINE_OVERHEAD
    since = parse_task(rows[-1]).end_time if size >= INDEX_ROTATION_BYTES else 0
    failed = frozenset(task.vm_id for task in tasks if task.failed)
    joins = (task.start_time for task in tasks if task.type == "clusterjoin" and task.succeeded)
    start_times = frozenset(parse_int(row.get("starttime")) for row in rows)
    end_counts = Counter(parse_int(row.get("endtime")) for row in rows)
    update_times = start_times | {time for time, count in end_counts.items() if count > 1}
    by_vm_id = group_by(tasks, attrgetter("vm_id"))
    return NodeTaskIndex(by_vm_id, since, failed, next(joins, 0), update_times)


# For each node, even an offline one: all running tasks, and as many of the finished tasks that
# started last as fit into 25 rows (`active_workers` in PVE/RESTEnvironment.pm).
CLUSTER_TASKS: Endpoint[list[Task]] = Endpoint("cluster/tasks", "tasks", parse=parse_tasks)
# A node usually retains its last 500 to 1,200 tasks. Tasks that are newer than a cached response
# are in CLUSTER_TASKS, unless they no longer fit there.
NODE_TASKS: Endpoint[NodeTaskIndex] = Endpoint(
    "nodes/{node}/tasks?source=all&limit=2000",
    "older tasks and backups",
    timeout=DETAIL_TIMEOUT,
    cache_ttl=Ttl.NODE_TASKS,
    parse=parse_task_index,
)
ENDED_NODE_TASKS = Endpoint(
    "nodes/{node}/tasks?limit=500", NO_GAP, DETAIL_TIMEOUT, parse=parse_tasks
)
RECENT_TASK_AGE = 20  # seconds; more than the age of a cached NODE_TASKS


def once_per_call[K: Hashable, T](
    derive: Callable[[TaskHistory, K], T],
) -> Callable[[TaskHistory, K], T]:
    """Store a function's result in the history, so that all parts of an answer share it.

    The function's second argument names a node or a machine. Callers must not modify the result.
    """

    @wraps(derive)
    def look_up(history: TaskHistory, subject: K) -> T:
        if (derive, subject) not in history.derived:
            history.derived.setdefault((derive, subject), derive(history, subject))
        return cast(T, history.derived[derive, subject])

    return look_up


class TaskHistory:
    """A snapshot of the tasks of all machines and nodes, taken for one tool call.

    Lists of tasks are sorted by start time, oldest first.

    Attributes:
        running: The running tasks, newest first.
        waiting: The running backups that are waiting for another backup to finish.
        is_empty: /cluster/tasks failed or is empty, so the running tasks are unknown.
        is_hidden: The token may lack Sys.Audit. It then sees only its own tasks on each node.
        horizon: The start of the period that the call is about. Older runs are not derived.
        derived: The results of the functions marked `once_per_call`.
    """

    def __init__(
        self,
        reader: ClusterReader,
        recent: Iterable[Task],
        indexes: Mapping[str, NodeTaskIndex],
        waiting: Collection[Task] = (),
        horizon: float = 0,
    ) -> None:
        """Combine each node's cached task list with the newer rows of /cluster/tasks."""
        recent = sorted(recent, key=lambda task: -task.start_time)
        self.reader = reader
        self.indexes = indexes
        self.running = [task for task in recent if task.is_running]
        self.waiting = waiting
        self.horizon = horizon
        self.is_empty = not recent
        self.is_hidden = not recent and not any(
            _shows_other_users(index, reader.settings.token_id) for index in indexes.values()
        )
        self.derived: dict[Hashable, Any] = {}
        self.failed_ids = {task.vm_id for task in recent if task.failed}
        self.failed_ids.update(*(index.failed_ids for index in indexes.values()))
        self._recent = {
            node: group_by(tasks, attrgetter("vm_id"))
            for node, tasks in group_by(recent, attrgetter("node")).items()
        }
        self._nodes = sorted(self._recent.keys() | indexes.keys())

    def extend_to(self, horizon: float) -> TaskHistory:
        """Return a history of the same tasks, whose runs reach back at least to `horizon`."""
        if self.horizon <= horizon:
            return self
        history = copy(self)
        history.horizon = horizon
        history.derived = {}
        return history

    @once_per_call
    def list_tasks(self, vm_id: int | None) -> list[Task]:
        """Return the tasks of all machines that had an ID. None selects the tasks of no machine."""
        tasks = []
        for node in self._nodes:
            indexed = self.indexes.get(node, NO_INDEX).tasks.get(vm_id, ())
            recent = self._recent.get(node, {}).get(vm_id, ())
            if indexed or recent:
                tasks += self._merge(node, indexed, recent)
        return _sort_by_start(tasks)

    def list_node_tasks(
        self, node: str, start: float = 0, end: float = math.inf, types: Collection[str] = ()
    ) -> list[Task]:
        """Return the tasks of a node and its machines that ran after `start` and before `end`."""
        indexed, recent = (
            [
                task
                for tasks in by_vm_id.values()
                for task in tasks
                if (task.end_time or math.inf) >= start and task.start_time < end
                if not types or task.type in types
            ]
            for by_vm_id in (self.indexes.get(node, NO_INDEX).tasks, self._recent.get(node, {}))
        )
        return _sort_by_start(self._merge(node, indexed, recent))

    @once_per_call
    def list_jobs(self, node: str) -> list[Task]:
        """Return a node's tasks that have an empty `id`, such as backup jobs and bulk actions."""
        indexed = self.indexes.get(node, NO_INDEX).tasks.get(None, ())
        tasks = self._merge(node, indexed, self._recent.get(node, {}).get(None, ()))
        return _sort_by_start(task for task in tasks if not task.id)

    def list_tasks_active_since(self, time: float, types: Collection[str] = ()) -> list[Task]:
        """Return the tasks that ended after `time` or are running, optionally only some types."""
        return _sort_by_start(
            task for node in self._nodes for task in self.list_node_tasks(node, time, types=types)
        )

    def _merge(self, node: str, indexed: Iterable[Task], recent: Iterable[Task]) -> list[Task]:
        """Merge tasks from a node's own list with the node's tasks in /cluster/tasks."""
        by_upid = {task.upid: task for task in recent}
        for task in indexed:
            # For a running task, /cluster/tasks has a fresher row, or the task has ended.
            if not (task.status is None and node in self._recent):
                # An old task carries the name that the node had before it was renamed.
                by_upid[task.upid] = task if task.node == node else task._replace(node=node)
        join_time = self.indexes.get(node, NO_INDEX).join_time
        return [task for task in by_upid.values() if task.start_time >= join_time]

    @property
    def unread_nodes(self) -> set[str]:
        """The nodes whose own task lists failed, or were not requested."""
        return self.reader.nodes.keys() - self.indexes.keys()

    @cached_property
    def complete_since(self) -> float:
        """The time from which no task of any node is missing."""
        return self.find_start_of_record(self.reader.nodes)

    def find_start_of_record(self, nodes: Iterable[str]) -> float:
        """Return the time from which no task of the given nodes is missing.

        The result is 0 if the nodes have discarded no tasks, and infinite if no time qualifies.
        """
        return max(map(self._find_start_of_node_record, nodes), default=0)

    @once_per_call
    def _find_start_of_node_record(self, node: str) -> float:
        if node in self.indexes and not self.is_hidden:
            return self.indexes[node].complete_since
        recent = chain.from_iterable(self._recent.get(node, {}).values())
        return min((task.end_time for task in recent if task.end_time), default=math.inf)


def _shows_other_users(index: NodeTaskIndex, token_id: str) -> bool:
    is_full_of_consoles = bool(index.complete_since) and not index.tasks
    tasks = chain.from_iterable(index.tasks.values())
    return is_full_of_consoles or any(task.user != token_id for task in tasks)


def _sort_by_start(tasks: Iterable[Task]) -> list[Task]:
    """Sort tasks by start time. Within one second, the process ID in the UPID gives the order."""
    return sorted(tasks, key=attrgetter("start_time", "upid"))


def fetch_history(
    reader: ClusterReader,
    nodes: Collection[str] = (),
    horizon: float = 0,
    latest: Collection[Task] = (),
) -> TaskHistory:
    """Fetch /cluster/tasks, unless `latest` has them, and the full task lists of the nodes."""
    reader.prefetch(CLUSTER_TASKS, NODE_TASKS, nodes=nodes)
    listed = latest or reader.fetch_list(CLUSTER_TASKS)
    running = [task for task in listed if task.is_running]
    # All requests are sent together, so that the waits for hung nodes do not add up.
    reader.prefetch(OPTIONAL_NODE_STATUS, nodes={task.node for task in running})
    # While pvestatd is stopped, a finished backup stays listed as running. Its log shows the end.
    backups = [task for task in running if task.type == "vzdump" and task.upid]
    logs = fetch_vzdump_logs(reader, backups, NO_GAP)
    orphans = {task for task in running if _probe_orphaned_task(reader, task)}
    recent = [logs[task].task if task in logs else task for task in listed if task not in orphans]
    waiting = [task for task, log in logs.items() if log.is_waiting]
    indexes = _fetch_indexes(reader, nodes)
    return TaskHistory(reader, recent, indexes, waiting, horizon)


def fetch_later_tasks(reader: ClusterReader) -> list[Task]:
    """Read /cluster/tasks again, and add the ended tasks that a busy node may have dropped."""
    listed = ClusterReader(reader.api, DETAIL_TIMEOUT).fetch_list(CLUSTER_TASKS)
    since = reader.now - RECENT_TASK_AGE
    quiet_nodes = {task.node for task in listed if 0 < task.end_time < since}
    busy_nodes = {task.node for task in listed}.intersection(reader.online) - quiet_nodes
    reader.prefetch(ENDED_NODE_TASKS, nodes=busy_nodes)
    ended = {
        task.upid: task for node in sorted(busy_nodes) for task in _fetch_ended_tasks(reader, node)
    }
    return [*(task for task in listed if task.upid not in ended), *ended.values()]


def _fetch_ended_tasks(reader: ClusterReader, node: str) -> list[Task]:
    """Return a node's latest ended tasks, or record a gap.

    A timeout is not held against the node, because that would end the checks inside guests.
    """
    tasks = reader.fetch_unrecorded(ENDED_NODE_TASKS, node)
    if isinstance(tasks, ProxmoxError):
        reader.gaps.add("latest tasks", tasks, node)
        return []
    return [task for task in tasks if task.node == node]  # an old one can have a former name


def fetch_node_history(reader: ClusterReader, nodes: Collection[str]) -> TaskHistory:
    """Fetch only the nodes' own task lists, for a caller that must not wait for /cluster/tasks."""
    reader.prefetch(NODE_TASKS, nodes=nodes)
    return TaskHistory(reader, [], _fetch_indexes(reader, nodes))


def _fetch_indexes(reader: ClusterReader, nodes: Collection[str]) -> dict[str, NodeTaskIndex]:
    responses = {node: reader.fetch(NODE_TASKS, node) for node in nodes}
    return {node: index for node, index in responses.items() if isinstance(index, NodeTaskIndex)}


def _probe_orphaned_task(reader: ClusterReader, task: Task) -> bool:
    """Whether a task that is listed as running was cut off when its node went down."""
    node = task.node
    return node in reader.offline or task.start_time < reader.fetch_earliest_boot_time(node)


def find_unresolved_failures(tasks: Iterable[Task], machine: Machine | None) -> list[Task]:
    """Return the failed tasks that no later task of the same kind has superseded.

    A failed start is ignored if the machine is running, because HA retries the start on another
    node.
    """
    failed: dict[tuple[Operation | str, str], Task] = {}
    for task in sorted(tasks, key=lambda task: task.end_time or math.inf):
        if task.type in TYPES_LEAVING_MACHINE_STOPPED and task.succeeded:
            failed.pop((Operation.START, task.id), None)  # a later stop supersedes a failed start
        if REPORTED_FAILURE_TYPES.fullmatch(task.type):
            key = (task.equivalence_key, task.id or task.node)
            earlier = failed.pop(key, None)
            if task.failed and not (task.operation is Operation.START and machine and machine.runs):
                # A lock left by the first failure makes retries fail, so report the first.
                failed[key] = earlier if earlier and "is locked" in str(task.status) else task
    return list(failed.values())


def find_last_failed_start(tasks: Iterable[Task]) -> Task | None:
    """Return a machine's last start task if that start failed and the machine has not run since."""
    finished = [task for task in tasks if task.status]
    starts = [task for task in finished if task.type in TYPES_LEAVING_MACHINE_RUNNING]
    stops = [
        task for task in finished if task.type in TYPES_LEAVING_MACHINE_STOPPED and task.succeeded
    ]
    last = max(starts + stops, key=lambda task: task.start_time, default=None)
    return last if last and last.failed else None


def fetch_machine_tasks(reader: ClusterReader, machine: Machine) -> list[Task] | None:
    """Fetch a machine's latest tasks, newest first, from its current node. Bypasses the cache.

    Returns None if the request fails, unless the API has no task list at all.
    """
    limit = 2000 if machine.lock == HIBERNATION_LOCK else 20  # many consoles can follow a resume
    path = f"nodes/{machine.node}/tasks?vmid={machine.vm_id}&source=all&limit={limit}"
    tasks = reader.fetch(Endpoint(path, timeout=5.0, parse=parse_tasks))
    if isinstance(tasks, ProxmoxError):
        return [] if is_unsupported(tasks) else None
    return sorted(tasks, key=lambda task: -task.start_time)
