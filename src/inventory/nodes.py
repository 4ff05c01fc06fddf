"""Nodes: their live figures, and when they booted and were shut down."""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from ..models import Node
from ..tasks.history import TaskHistory
from ..tasks.task import Task
from ..text.sanitize import sanitize
from ..text.times import DAY, MINUTE
from ..transport.endpoints import NODE_STATUS, RESOURCES
from ..transport.reader import ClusterReader
from .disks import ZFS_POOLS
from .parsing import parse_node

# A node starts its machines when it boots, and shuts them down before it goes down, as this user.
START, SHUTDOWN, ROOT_USER = "startall", "stopall", "root@pam"
BOOT_TOLERANCE = (
    5 * MINUTE
)  # what the cluster knows of a node may be that old, or its clock be wrong


def fetch_nodes(reader: ClusterReader, names: Collection[str]) -> list[Node]:
    """Return these nodes. Whether one answers counts more than what the cluster says."""
    reader.prefetch(NODE_STATUS, nodes=names)
    rows = {row["node"]: row for row in reader.fetch_list(RESOURCES) if row["type"] == "node"}
    nodes = []
    for name in sorted(names):
        own = reader.fetch_dict(NODE_STATUS, name) if name in reader.online else {}
        node = parse_node(reader.nodes[name], own)
        if probe_unreachable(reader, name):
            node = Node(name, "unknown")
        elif node.status == "unknown" and own:
            node.status = "online"
            node.cpu = None  # only statistics tell: what it says itself begins with 0
        node.status = sanitize(node.status, 20)
        node.maintenance = rows.get(name, {}).get("hastate") == "maintenance"
        nodes.append(node)
    return nodes


def probe_unreachable(reader: ClusterReader, node: str) -> bool:
    """Whether a node did not answer. An error of its own is an answer."""
    error = reader.fetch_error(NODE_STATUS, node) if node in reader.online else None
    return error is not None and (error.lost or error.status == 595)


def probe_unresponsive(reader: ClusterReader, node: str) -> bool:
    """Whether a node does not answer: its pveproxy, which tells its status, or its pvedaemon."""
    error = reader.fetch_error(ZFS_POOLS, node)
    return probe_unreachable(reader, node) or bool(error and error.lost)


def final_shutdown(jobs: Iterable[Task]) -> Task | None:
    """Return the shutdown with which a node's jobs end, if they do."""
    last = max(jobs, key=lambda job: job.start_time, default=None)
    return last if last and last.type == SHUTDOWN and last.user == ROOT_USER else None


def fetch_startall_task(reader: ClusterReader, history: TaskHistory, node: str) -> Task | None:
    """Return the task with which a node started its machines after its last boot."""
    booted = reader.fetch_boot_time(node)
    starts = [task for task in history.node_level_tasks.get(node, ()) if task.type == START]
    near = [task for task in starts if abs(task.start_time - booted) < BOOT_TOLERANCE]
    return min(near, key=lambda task: task.start_time, default=None)  # somebody may start more


def probe_booting(reader: ClusterReader, history: TaskHistory, node: str) -> bool:
    """Whether a node still starts its machines after a boot, or is about to."""
    start = fetch_startall_task(reader, history, node)
    return start.is_running if start else reader.fetch_boot_time(node) > reader.now - 2 * MINUTE


class Boot(NamedTuple):
    """The last boot of a node, in seconds since 1970."""

    node: str
    time: float
    is_crash: bool  # whether nothing had shut it down


def fetch_recent_boots(
    reader: ClusterReader, history: TaskHistory, nodes: Iterable[str]
) -> list[Boot]:
    """Return the nodes that booted in the last day."""
    boots = []
    for node in sorted(nodes):
        start, booted = fetch_startall_task(reader, history, node), reader.fetch_boot_time(node)
        if booted > reader.now - DAY:
            first = start.start_time if start else booted
            before = [
                job for job in history.node_level_tasks.get(node, ()) if job.start_time < first
            ]
            has_run = any(
                job.start_time < first - 2 * BOOT_TOLERANCE for job in before
            )  # else it is new
            is_crash = has_run and not final_shutdown(before)
            boots.append(Boot(node, booted, is_crash))
    return boots
