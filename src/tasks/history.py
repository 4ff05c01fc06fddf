"""The task history of machines and nodes, merged from all of Proxmox's task lists."""

import math
import re
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from functools import cached_property
from itertools import chain
from typing import NamedTuple

from ..models import Machine
from ..transport.cache import Ttl
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.endpoints import RESOURCES
from ..transport.reader import ClusterReader
from ..transport.values import parse_number, parse_rows
from .task import Task, parse_task
from .task_types import Operation

CONSOLE_TYPES = ("vncproxy", "vncshell", "termproxy", "spiceproxy", "spiceshell")
# After one of these operations, the ID belongs to a different machine.
ID_REASSIGNING_OPERATIONS = (Operation.CREATE, Operation.RESTORE, Operation.DESTROY)
# What a migration runs on its target node.
MIGRATION_SUBTASK_TYPES = ("qmstart", "qmstop", "vzstart")
TYPES_LEAVING_MACHINE_RUNNING = ("qmstart", "vzstart", "qmresume", "vzreboot")
TYPES_LEAVING_MACHINE_STOPPED = (
    *("qmshutdown", "vzshutdown", "qmstop", "vzstop", "hastop", "qmreboot", "qmsuspend"),
    *("qmrollback", "vzrollback"),
)
# The types whose failures become findings. Other failures have their own rule, or are seen by
# the user who started the task, as with uploads.
REPORTED_FAILURE_TYPES = re.compile(
    r"(qm|vz)start|vzdump|.*(migrate|restore|clone|snapshot|rollback)|startall|bulk.*|prune.*"
    r"|qmmove|move_volume|resize|(qm|vz)(create|destroy|template)|acme.*|ceph.*"
)
MIN_RETAINED_TASKS = 400  # a node with at most this many tasks has not discarded any


class NodeTaskIndex(NamedTuple):
    """All tasks that one node retains, indexed by task ID.

    Attributes:
        tasks: The tasks for each ID, newest first.
        complete_since: The end time of the oldest task, or 0 if the node has discarded no tasks.
        failed_ids: The IDs that have a failed task.
        join_time: When the node joined the cluster. Older tasks belong to other machines.
    """

    tasks: dict[str, list[Task]]
    complete_since: int = 0
    failed_ids: frozenset[str] = frozenset()
    join_time: int = 0


def parse_tasks(data: object) -> list[Task]:
    """Parse a task list, newest first, omitting console sessions."""
    tasks = map(parse_task, parse_rows(data))
    return [task for task in tasks if task.type not in CONSOLE_TYPES]


def parse_task_index(data: object) -> NodeTaskIndex:
    """Parse a node's full task list into an index."""
    tasks = parse_tasks(data)
    by_id: dict[str, list[Task]] = defaultdict(list)
    for task in tasks:
        by_id[task.id].append(task)
    may_be_truncated = len(parse_rows(data)) > MIN_RETAINED_TASKS
    since = tasks[-1].end_time if tasks and may_be_truncated else 0
    failed = frozenset(task.id for task in tasks if task.failed)
    joins = (task.start_time for task in tasks if task.type == "clusterjoin" and task.succeeded)
    return NodeTaskIndex(dict(by_id), since, failed, join_time=next(joins, 0))


# All running tasks, and the last 25 finished tasks of each node, including offline nodes.
CLUSTER_TASKS: Endpoint[list[Task]] = Endpoint("cluster/tasks", "tasks", parse=parse_tasks)
# A node retains its last 500 to 1,200 tasks. Tasks that are newer than a cached response are in
# CLUSTER_TASKS, unless more than 25 have finished since.
NODE_TASKS: Endpoint[NodeTaskIndex] = Endpoint(
    "nodes/{node}/tasks?source=all&limit=2000",
    "older tasks and backups",
    timeout=DETAIL_TIMEOUT,
    cache_ttl=Ttl.NODE_TASKS,
    parse=parse_task_index,
)


class TaskHistory:
    """A snapshot of the tasks of all machines and nodes, taken for one tool call."""

    def __init__(
        self,
        recent: Iterable[Task],
        indexes: Mapping[str, NodeTaskIndex] | None = None,
        creation_times: Mapping[str, float] | None = None,
    ) -> None:
        """Merge each node's cached task list with the newer rows of /cluster/tasks.

        `creation_times` maps machine IDs to the time of the machine's creation or restore. Proxmox
        VE reports these times since version 9.3.
        """
        self.indexes = indexes or {}
        recent = sorted(recent, key=lambda task: -task.start_time)
        self.running = [task for task in recent if task.is_running]  # newest first
        # The IDs that have a failed task. The empty ID stands for node-level tasks.
        self.failed_ids = {task.id for task in recent if task.failed}
        self.failed_ids = self.failed_ids.union(
            *(index.failed_ids for index in self.indexes.values())
        )
        # Without Sys.Audit, /cluster/tasks is empty, but a node still lists the token's own tasks.
        self.is_empty = not recent
        self._creation_times = creation_times or {}
        self._recent: dict[str, dict[str, list[Task]]] = defaultdict(dict)  # by node and ID
        self._tasks_by_id: dict[str, list[Task]] = {}
        self._tasks_since_creation: dict[str, list[Task]] = {}
        for task in recent:
            self._recent[task.node].setdefault(task.id, []).append(task)

    def list_tasks(self, id_: str) -> list[Task]:
        """Return the tasks whose `id` field is `id_`, sorted by end time.

        The ID is usually a machine's ID. The start and stop tasks that a migration ran on its
        target node are omitted.
        """
        if id_ not in self._tasks_by_id:
            tasks = _drop_migration_subtasks(self.list_tasks_with_subtasks(id_))
            tasks.sort(key=lambda task: (task.end_time or math.inf, task.start_time))
            self._tasks_by_id[id_] = tasks
        return self._tasks_by_id[id_]

    def list_tasks_with_subtasks(self, id_: str) -> list[Task]:
        """Return the tasks whose `id` field is `id_`, including the subtasks of migrations."""
        nodes = {node for node, tasks in self._recent.items() if id_ in tasks}
        nodes |= {node for node, index in self.indexes.items() if id_ in index.tasks}
        return [task for node in sorted(nodes) for task in self._merge_node_tasks(node, id_)]

    @property
    def ids(self) -> set[str]:
        """The distinct values of `Task.id` in the history. Most of them are machine IDs."""
        return set().union(*self._recent.values(), *(i.tasks for i in self.indexes.values()))

    def _merge_node_tasks(self, node: str, id_: str) -> list[Task]:
        """Merge a node's own task list with /cluster/tasks, for one VMID or other subject."""
        index = self.indexes.get(node, NodeTaskIndex({}))
        indexed = index.tasks.get(id_, [])
        recent = self._recent.get(node, {}).get(id_, [])
        finished_upids = {task.upid for task in indexed if not task.is_running}
        tasks = [task for task in recent if task.upid not in finished_upids]
        for task in indexed:
            if task.is_running and node in self._recent:
                continue  # /cluster/tasks has a fresher row, or the task has ended
            # An old task carries the name that the node had before it was renamed.
            tasks.append(task if task.node == node else task._replace(node=node))
        return [task for task in tasks if task.start_time >= index.join_time]

    def list_tasks_active_since(self, time: float, types: Collection[str] = ()) -> list[Task]:
        """Return the tasks that ended after `time` or are running, in no particular order.

        If `types` is given, only tasks of these types are returned.
        """
        by_upid: dict[str, Task] = {}
        for node in sorted(self._recent.keys() | self.indexes.keys()):
            index = self.indexes.get(node, NodeTaskIndex({}))
            recent = chain.from_iterable(self._recent.get(node, {}).values())
            indexed = chain.from_iterable(index.tasks.values())
            # The index comes last: it may have the end of a task that the cluster lists as running.
            tasks = [task for task in recent if not types or task.type in types]
            tasks += [
                task
                for task in indexed
                if (task.type in types if types else task.end_time >= time) and not task.is_running
            ]
            for task in tasks:
                if task.start_time >= index.join_time and (task.end_time or math.inf) >= time:
                    by_upid[task.upid] = task if task.node == node else task._replace(node=node)
        return list(by_upid.values())

    def list_tasks_since_creation(self, id_: str) -> list[Task]:
        """Return a machine's tasks since its creation or last restore, sorted by end time."""
        if id_ not in self._tasks_since_creation:
            tasks = self.list_tasks(id_)
            resets = [
                position for position, task in enumerate(tasks) if _reassigns_machine_id(task)
            ]
            created = self._creation_times.get(id_, 0)
            self._tasks_since_creation[id_] = [
                task
                for task in tasks[max(resets, default=0) :]
                if (task.end_time or math.inf) >= created
            ]
        return self._tasks_since_creation[id_]

    def list_machine_tasks(self, machine: Machine) -> list[Task]:
        """Return the uninterrupted part of a machine's task history, oldest first.

        The result begins no earlier than the machine's creation or last restore.
        """
        since = self.indexes.get(machine.node, NodeTaskIndex({})).complete_since
        tasks = self.list_tasks_since_creation(str(machine.vm_id))
        # The current node may have discarded tasks that followed an old task on another node.
        return [
            task for task in tasks if task.node == machine.node or not 0 < task.end_time < since
        ]

    def is_complete(self, nodes: Iterable[str]) -> bool:
        """Whether the history contains every task that the given nodes have ever run."""
        return not self.is_empty and all(
            node in self.indexes and not self.indexes[node].complete_since for node in nodes
        )

    @cached_property
    def node_level_tasks(self) -> dict[str, list[Task]]:
        """Each node's tasks that have an empty `id`, sorted by end time. Example: backup jobs."""
        by_node: dict[str, list[Task]] = defaultdict(list)
        for task in self.list_tasks(""):
            by_node[task.node].append(task)
        return by_node

    def list_node_tasks_since(self, node: str, time: float) -> list[Task]:
        """Return the node-level tasks, such as backup jobs, that were active after `time`."""
        tasks = self.node_level_tasks.get(node, [])
        return tasks[bisect_left(tasks, time, key=lambda task: task.end_time or math.inf) :]

    def list_backup_tasks(self, machine: Machine) -> list[Task]:
        """Return the backup tasks that may have included a machine, newest first."""
        tasks = list(self.list_tasks(str(machine.vm_id)))
        for node in {machine.node, *(task.node for task in tasks)}:
            tasks += self.node_level_tasks.get(node, ())
        backups = [task for task in tasks if task.type == "vzdump"]
        return sorted(backups, key=lambda task: (-task.start_time, task.upid))

    def was_destroyed_at(self, machine: Machine, time: float) -> bool:
        """Whether a machine had been destroyed, and not yet restored, at `time`."""
        tasks = self.list_tasks(str(machine.vm_id))
        earlier = [task for task in tasks if task.succeeded and task.end_time <= time]
        return bool(earlier) and earlier[-1].operation is Operation.DESTROY

    def owns_backup(self, machine: Machine, name: str, end_time: float) -> bool:
        """Whether a backup belongs to this machine and not to an earlier one with the same ID.

        `name` is the machine name in the backup's log, or empty if the log has none.
        """
        id_ = str(machine.vm_id)
        first = next(iter(self.list_tasks_since_creation(id_)), None)
        origin = first if first and _reassigns_machine_id(first) else None
        if end_time >= max(self._creation_times.get(id_, 0), origin.end_time if origin else 0):
            return True
        # The backup is older than the machine. It can only belong to a restored machine.
        was_restored = origin is not None and origin.operation is Operation.RESTORE
        return was_restored and name in ("", machine.name)


def _reassigns_machine_id(task: Task) -> bool:
    return task.operation in ID_REASSIGNING_OPERATIONS and task.succeeded


def _drop_migration_subtasks(tasks: list[Task]) -> list[Task]:
    migrations = [task for task in tasks if task.id and task.operation is Operation.MIGRATE]
    if not migrations:
        return tasks
    return [
        task
        for task in tasks
        if not any(_is_migration_subtask(task, migration) for migration in migrations)
    ]


def _is_migration_subtask(task: Task, migration: Task) -> bool:
    """Whether a task started or stopped the machine on the target node of a migration."""
    # The target's qmstart ends while a live migration is still running.
    return (
        task.node != migration.node
        and task.type in MIGRATION_SUBTASK_TYPES
        and task.succeeded
        and migration.start_time <= task.start_time <= (migration.end_time or math.inf)
    )


def fetch_history(reader: ClusterReader, nodes: Collection[str] = ()) -> TaskHistory:
    """Fetch /cluster/tasks and the full task lists of the given nodes."""
    reader.prefetch(CLUSTER_TASKS, NODE_TASKS, nodes=nodes)
    recent = [
        task
        for task in reader.fetch_list(CLUSTER_TASKS)
        if not (task.is_running and _probe_orphaned_task(reader, task))
    ]
    responses = {node: reader.fetch(NODE_TASKS, node) for node in nodes}
    indexes = {node: index for node, index in responses.items() if isinstance(index, NodeTaskIndex)}
    creation_times = {
        str(row["vmid"]): (parse_number(row["rtime"]) or 0) / 1000
        for row in reader.fetch_list(RESOURCES)
        if "rtime" in row
    }
    return TaskHistory(recent, indexes, creation_times)


def _probe_orphaned_task(reader: ClusterReader, task: Task) -> bool:
    """Whether a task that is listed as running was cut off when its node went down."""
    return task.node in reader.offline or task.start_time < reader.fetch_boot_time(task.node)


def find_unresolved_failures(tasks: Iterable[Task], machine: Machine | None) -> list[Task]:
    """Return the failed tasks that no later task of the same kind has superseded.

    `tasks` must be sorted by end time. A failed start is ignored if the machine is running,
    because HA retries the start on another node.
    """
    failed: dict[tuple[Operation | str, str], Task] = {}
    for task in tasks:
        if (
            task.type in TYPES_LEAVING_MACHINE_STOPPED and task.succeeded
        ):  # a later stop supersedes a failed start
            failed.pop((Operation.START, ""), None)
        if REPORTED_FAILURE_TYPES.fullmatch(task.type):
            key = (task.equivalence_key, "" if task.id else task.node)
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


def fetch_machine_tasks(reader: ClusterReader, machine: Machine) -> list[Task]:
    """Fetch a machine's latest tasks, newest first, from its current node. Bypasses the cache."""
    path = f"nodes/{machine.node}/tasks?vmid={machine.vm_id}&source=all&limit=20"
    tasks = reader.fetch_list(Endpoint(path, timeout=5.0, parse=parse_tasks))
    return sorted(tasks, key=lambda task: -task.start_time)
