"""What happened to machines, on whatever node. Nothing else reads lists of tasks."""

import math
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from functools import cached_property
from typing import Any, NamedTuple

from ..models import Machine
from ..transport.cache import Ttl
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.endpoints import RESOURCES
from ..transport.reader import ClusterReader
from ..transport.values import parse_number, parse_rows
from .task import Operation, Task, parse_task

CONSOLE_TYPES = ("vncproxy", "vncshell", "termproxy", "spiceproxy", "spiceshell")  # do nothing
# After one of these, the ID belongs to a different machine.
IDENTITY_RESETS = (Operation.CREATE, Operation.RESTORE, Operation.DESTROY)
# What a migration runs on its target node.
MIGRATION_SUBTASK_TYPES = ("qmstart", "qmstop", "vzstart")
START_TYPES = ("qmstart", "vzstart", "qmresume", "vzreboot")  # after these, a machine runs
STOP_TYPES = (  # after these, it does not
    *("qmshutdown", "vzshutdown", "qmstop", "vzstop", "hastop", "qmreboot", "qmsuspend"),
    *("qmrollback", "vzrollback"),
)
# Others are told of elsewhere, or somebody sees them fail, such as uploads.
REPORTED_TYPES = re.compile(
    r"(qm|vz)start|vzdump|.*(migrate|restore|clone|snapshot|rollback)|startall|bulk.*|prune.*"
    r"|qmmove|move_volume|resize|(qm|vz)(create|destroy|template)|acme.*|ceph.*"
)
MIN_RETAINED_TASKS = 400  # tasks, all of them: only a node that has more may have forgotten some


class NodeTaskIndex(NamedTuple):
    """What a node remembers."""

    tasks: dict[str, list[Task]]  # by id, the last one first
    complete_since: int = 0  # when the oldest one ended, 0 if it has forgotten none
    failed_ids: frozenset[str] = frozenset()  # the ids of tasks that failed
    join_time: int = 0  # when it joined the cluster. Before that, ids belonged to other machines


def parse_tasks(data: Any) -> list[Task]:
    """Read a list of tasks, the last one first."""
    tasks = map(parse_task, parse_rows(data))
    return [task for task in tasks if task.type not in CONSOLE_TYPES]


def parse_task_index(data: Any) -> NodeTaskIndex:
    """Read all tasks of a node."""
    tasks = parse_tasks(data)
    by_id: dict[str, list[Task]] = defaultdict(list)
    for task in tasks:
        by_id[task.id].append(task)
    may_be_truncated = len(parse_rows(data)) > MIN_RETAINED_TASKS
    since = tasks[-1].end_time if tasks and may_be_truncated else 0
    failed = frozenset(task.id for task in tasks if task.failed)
    joins = (task.start_time for task in tasks if task.type == "clusterjoin" and task.succeeded)
    return NodeTaskIndex(dict(by_id), since, failed, join_time=next(joins, 0))


# All that runs in the cluster, and the last 25 others of each node, also of one that is offline.
CLUSTER_TASKS = Endpoint("cluster/tasks", "tasks", parse=parse_tasks)
# A node remembers its last 500 to 1,200 tasks. What is newer than this answer is in RECENT,
# unless more than 25 have ended since.
NODE_TASKS = Endpoint(
    "nodes/{node}/tasks?source=all&limit=2000",
    "older tasks and backups",
    timeout=DETAIL_TIMEOUT,
    cache_ttl=Ttl.NODE_TASKS,
    parse=parse_task_index,
)


class TaskHistory:
    """The tasks of machines since each was made or restored, and of nodes."""

    def __init__(
        self,
        recent: Iterable[Task],
        indexes: Mapping[str, NodeTaskIndex] | None = None,
        creation_times: Mapping[str, float] | None = None,
    ) -> None:
        """Join what the nodes remember with what the cluster has heard since.

        `creation_times` says by id when machines were made or restored, as Proxmox VE 9.3 does.
        """
        self.indexes = indexes or {}
        recent = sorted(recent, key=lambda task: -task.start_time)
        self.running = [task for task in recent if task.is_running]  # the last one first
        # The ids of tasks that failed, "" for those of several machines, or of none.
        self.failed = {task.id for task in recent if task.failed}
        self.failed = self.failed.union(*(index.failed_ids for index in self.indexes.values()))
        # As without the right to see tasks: a node tells a token its own ones even then.
        self.is_empty = not recent
        self._creation_times = creation_times or {}
        self._recent: dict[str, dict[str, list[Task]]] = defaultdict(dict)  # by node and id
        self._tasks_by_id: dict[str, list[Task]] = {}
        self._tasks_since_creation: dict[str, list[Task]] = {}
        for task in recent:
            self._recent[task.node].setdefault(task.id, []).append(task)

    def for_id(self, id_: str) -> list[Task]:
        """Return all tasks with an id, in the order in which they ended, but no parts of others."""
        if id_ not in self._tasks_by_id:
            nodes = {node for node, tasks in self._recent.items() if id_ in tasks}
            nodes |= {node for node, index in self.indexes.items() if id_ in index.tasks}
            tasks = [task for node in nodes for task in self._node_tasks(node, id_)]
            tasks = _without_migration_subtasks(tasks)
            tasks.sort(key=lambda task: (task.end_time or math.inf, task.start_time))
            self._tasks_by_id[id_] = tasks
        return self._tasks_by_id[id_]

    def _node_tasks(self, node: str, id_: str) -> list[Task]:
        """Return the tasks of a node with an id."""
        index = self.indexes.get(node, NodeTaskIndex({}))
        indexed = index.tasks.get(id_, [])
        recent = self._recent.get(node, {}).get(id_, [])
        finished_upids = {task.upid for task in indexed if not task.is_running}
        tasks = [task for task in recent if task.upid not in finished_upids]
        for task in indexed:
            if task.is_running and node in self._recent:
                continue  # RECENT has it, or it has ended
            # An old one has the name that the node had then.
            tasks.append(task if task.node == node else task._replace(node=node))
        return [task for task in tasks if task.start_time >= index.join_time]

    def since(self, time: float) -> list[Task]:
        """Return what began after a time, of all machines and nodes, the last first."""
        groups = [tasks for index in self.indexes.values() for tasks in index.tasks.values()]
        groups += [tasks for by_id in self._recent.values() for tasks in by_id.values()]
        by_upid = {task.upid: task for tasks in groups for task in tasks if task.start_time > time}
        tasks = _without_migration_subtasks(list(by_upid.values()))
        return sorted(tasks, key=lambda task: (-task.start_time, task.upid))

    def since_creation(self, id_: str) -> list[Task]:
        """Return the tasks with an id since its machine was made or restored, that one first."""
        if id_ not in self._tasks_since_creation:
            tasks = self.for_id(id_)
            resets = [position for position, task in enumerate(tasks) if _resets_identity(task)]
            created = self._creation_times.get(id_, 0)
            self._tasks_since_creation[id_] = [
                task
                for task in tasks[max(resets, default=0) :]
                if (task.end_time or math.inf) >= created
            ]
        return self._tasks_since_creation[id_]

    def for_machine(self, machine: Machine) -> list[Task]:
        """Return the tasks of a machine since it was made or restored, that one first.

        Those of a former node are left out if its present one may have forgotten later ones.
        """
        since = self.indexes.get(machine.node, NodeTaskIndex({})).complete_since
        tasks = self.since_creation(str(machine.vm_id))
        return [
            task for task in tasks if task.node == machine.node or not 0 < task.end_time < since
        ]

    def is_complete(self, nodes: Iterable[str]) -> bool:
        """Whether it has all tasks that these nodes ever ran."""
        return not self.is_empty and all(
            node in self.indexes and not self.indexes[node].complete_since for node in nodes
        )

    @cached_property
    def node_level_tasks(self) -> dict[str, list[Task]]:
        """The tasks for several machines, or for none, by node."""
        by_node: dict[str, list[Task]] = defaultdict(list)
        for task in self.for_id(""):
            by_node[task.node].append(task)
        return by_node

    def backups_of(self, machine: Machine) -> list[Task]:
        """Return the tasks that may have backed up a machine, the last one first."""
        tasks = list(self.for_id(str(machine.vm_id)))
        for node in {machine.node, *(task.node for task in tasks)}:
            tasks += self.node_level_tasks.get(node, ())
        backups = [task for task in tasks if task.type == "vzdump"]
        return sorted(backups, key=lambda task: (-task.start_time, task.upid))

    def owns_backup(self, machine: Machine, name: str, end_time: float) -> bool:
        """Whether a backup is of this machine, rather than of an earlier one with its id.

        One that is older than the machine counts if that was restored, and has the same name.
        `name` is the one in the backup's log, "" if that has none.
        """
        id_ = str(machine.vm_id)
        first = next(iter(self.since_creation(id_)), None)
        origin = first if first and _resets_identity(first) else None
        if end_time >= max(self._creation_times.get(id_, 0), origin.end_time if origin else 0):
            return True
        was_restored = origin is not None and origin.operation is Operation.RESTORE
        return was_restored and name in ("", machine.name)


def _resets_identity(task: Task) -> bool:
    return task.operation in IDENTITY_RESETS and task.succeeded


def _without_migration_subtasks(tasks: list[Task]) -> list[Task]:
    migrations = [task for task in tasks if task.operation is Operation.MIGRATE]
    return [
        task
        for task in tasks
        if not any(_is_migration_subtask(task, migration) for migration in migrations)
    ]


def _is_migration_subtask(task: Task, migration: Task) -> bool:
    """Whether a task started a machine, or stopped it again, where it moved to."""
    # The target's qmstart ends while a live migration is still running.
    return (
        task.id == migration.id
        and task.node != migration.node
        and task.type in MIGRATION_SUBTASK_TYPES
        and task.succeeded
        and migration.start_time <= task.start_time <= (migration.end_time or math.inf)
    )


def fetch_history(reader: ClusterReader, nodes: Collection[str] = ()) -> TaskHistory:
    """GET /cluster/tasks, and all tasks that these nodes remember."""
    reader.prefetch(CLUSTER_TASKS, NODE_TASKS, nodes=nodes)
    recent = [
        task
        for task in reader.fetch_list(CLUSTER_TASKS)
        if not (task.is_running and _probe_orphaned(reader, task))
    ]
    responses = {node: reader.fetch(NODE_TASKS, node) for node in nodes}
    indexes = {node: index for node, index in responses.items() if isinstance(index, NodeTaskIndex)}
    creation_times = {
        str(row["vmid"]): (parse_number(row["rtime"]) or 0) / 1000
        for row in reader.fetch_list(RESOURCES)
        if "rtime" in row
    }
    return TaskHistory(recent, indexes, creation_times)


def _probe_orphaned(reader: ClusterReader, task: Task) -> bool:
    """Whether a task that seems to run has ended with its node, which nobody has noted."""
    return task.node in reader.offline or task.start_time < reader.fetch_boot_time(task.node)


def unresolved_failures(tasks: Iterable[Task], machine: Machine | None) -> list[Task]:
    """Return the last tasks of their kind if they failed, from tasks in the order of their end.

    HA goes on to start a machine elsewhere, so a start does not count if the machine runs.
    """
    failed: dict[tuple[Operation | str, str], Task] = {}
    for task in tasks:
        if task.type in STOP_TYPES and task.succeeded:  # whoever stopped it did not miss the start
            failed.pop((Operation.START, ""), None)
        if REPORTED_TYPES.fullmatch(task.type):
            key = (task.kind, "" if task.id else task.node)
            earlier = failed.pop(key, None)
            if task.failed and not (task.operation is Operation.START and machine and machine.runs):
                # The lock that is left over from the first one only stops the next.
                failed[key] = earlier if earlier and "is locked" in str(task.status) else task
    return list(failed.values())


def last_failed_start(tasks: Iterable[Task]) -> Task | None:
    """Return a machine's last start if it failed, None if it did not, or if it ran since."""
    finished = [task for task in tasks if task.status]
    starts = [task for task in finished if task.type in START_TYPES]
    stops = [task for task in finished if task.type in STOP_TYPES and task.succeeded]
    last = max(starts + stops, key=lambda task: task.start_time, default=None)
    return last if last and last.failed else None


def fetch_machine_tasks(reader: ClusterReader, machine: Machine) -> list[Task]:
    """GET /nodes/{node}/tasks: a machine's last tasks on its node now, newest first."""
    path = f"nodes/{machine.node}/tasks?vmid={machine.vm_id}&source=all&limit=20"
    rows = reader.fetch_list(Endpoint(path, timeout=5.0))
    return sorted(parse_tasks(rows), key=lambda task: -task.start_time)
