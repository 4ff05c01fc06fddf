"""The task lists that Proxmox keeps (PVE/RESTEnvironment.pm) and serves (PVE/API2/Tasks.pm)."""

from tests.support.replay import Row
from tests.truth.cluster.history import History, Task

MAX_INDEX_BYTES = 50_000  # a larger index replaces index.1
MAX_BROADCAST_TASKS = 25  # of each node
DEFAULT_LIMIT = 50


def list_retained_tasks(history: History, node: str) -> list[Task]:
    """Return a node's running tasks, and then those in `index` and `index.1`, last ended first.

    No response has the tasks that a node has run since it went offline.
    """
    until = history.nodes[node].offline_since
    tasks = [task for task in history.tasks if task.node == node and task.span.start <= until]
    finished = [task for task in tasks if task.status]
    finished.sort(key=lambda task: (task.span.end, -task.span.start))
    older: list[Task] = []
    index: list[Task] = []
    size = 0
    for task in finished:
        index.append(task)
        size += _measure_index_line(task)
        if size > MAX_INDEX_BYTES:
            older, index, size = index, [], 0
    return [task for task in tasks if not task.status] + (older + index)[::-1]


def _measure_index_line(task: Task) -> int:
    return len(f"{task.upid} {task.span.end:08X} {task.status}\n")


def may_be_cut(retained: list[Task]) -> bool:
    """Whether a node has rotated its index, so that a reader cannot tell if tasks are missing."""
    return sum(map(_measure_index_line, retained)) >= MAX_INDEX_BYTES


def list_broadcast_tasks(retained: list[Task]) -> list[Task]:
    """Return a node's share of /cluster/tasks. The share of an offline node stays as it was."""
    newest = sorted(retained, key=lambda task: (bool(task.status), -task.span.start))
    return newest[:MAX_BROADCAST_TASKS]


def render_node_tasks(retained: list[Task], query: dict[str, str]) -> list[Row]:
    """Answer nodes/{node}/tasks. `since` and `until` compare a task's start."""
    source = query.get("source", "archive")
    since, until = int(query.get("since", 0)), int(query.get("until", 2**40))
    assert not query.keys() - {"source", "since", "until", "typefilter", "vmid", "start", "limit"}
    tasks = [
        task
        for task in retained
        if source in ("all", "archive" if task.status else "active")
        and query.get("typefilter", task.type) == task.type
        and query.get("vmid", task.id) == task.id
        and since <= task.span.start <= until
    ]
    tasks = tasks[int(query.get("start", 0)) :][: int(query.get("limit", DEFAULT_LIMIT))]
    return [
        _render_task(task, splits_token=bool(task.status))
        | {"pid": task.pid, "pstart": task.pstart}
        | ({} if task.status else {"status": "RUNNING", "saved": "0"})
        for task in tasks
    ]


def render_cluster_tasks(tasks: list[Task]) -> list[Row]:
    return [
        _render_task(task) | ({"saved": "1"} if task.status else {"saved": "0", "pid": task.pid})
        for task in sorted(tasks, key=lambda task: -task.span.start)
    ]


def render_task_status(task: Task) -> Row:
    row = _render_task(task) | {"pid": task.pid, "pstart": task.pstart, "status": "running"}
    row.pop("endtime", None)
    return row | {"status": "stopped", "exitstatus": task.status} if task.status else row


def render_log(task: Task, query: dict[str, str]) -> list[Row]:
    rows = [{"n": n, "t": line} for n, line in enumerate(task.log or ["no content"], start=1)]
    return rows[int(query.get("start", 0)) :][: int(query.get("limit", DEFAULT_LIMIT)) or None]


def _render_task(task: Task, splits_token: bool = True) -> Row:
    row: Row = {"upid": task.upid, "node": task.node, "type": task.type, "id": task.id}
    row |= {"user": task.user, "starttime": task.span.start}
    if splits_token and "!" in task.user:
        row["user"], row["tokenid"] = task.user.split("!")
    return row | {"endtime": task.span.end, "status": task.status} if task.status else row
