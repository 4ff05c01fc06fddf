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
BULK_START_TYPE = "startall"
BULK_STOP_TYPE = "stopall"
ROOT_USER = "root@pam"
BOOT_TOLERANCE = (
    5 * MINUTE
)  # what the cluster knows of a node may be that old, or its clock be wrong


def fetch_nodes(reader: ClusterReader, names: Collection[str]) -> list[Node]:
    """Return these nodes. Whether one answers counts more than what the cluster says."""
    reader.prefetch(NODE_STATUS, nodes=names)
    rows = {row["node"]: row for row in reader.fetch_list(RESOURCES) if row["type"] == "node"}
    nodes = []
    for name in sorted(names):
        status = reader.fetch_dict(NODE_STATUS, name) if name in reader.online else {}
        node = parse_node(reader.nodes[name], status)
        if probe_unreachable(reader, name):
            node = Node(name, "unknown")
        elif node.status == "unknown" and status:
            node.status = "online"
            node.cpu = None  # only statistics tell: what it says itself begins with 0
        node.status = sanitize(node.status, 20)
        node.maintenance = rows.get(name, {}).get("hastate") == "maintenance"
        nodes.append(node)
    return nodes


def probe_unreachable(reader: ClusterReader, node: str) -> bool:
    """Whether a node did not answer. An error of its status is an answer."""
    error = reader.fetch_error(NODE_STATUS, node) if node in reader.online else None
    return error is not None and (error.lost or error.status == 595)


def probe_unresponsive(reader: ClusterReader, node: str) -> bool:
    """Whether a node does not answer: its pveproxy, which tells its status, or its pvedaemon."""
    error = reader.fetch_error(ZFS_POOLS, node)
    return probe_unreachable(reader, node) or bool(error and error.lost)


def final_shutdown(node_tasks: Iterable[Task]) -> Task | None:
    """Return the shutdown with which a node's jobs end, if they do."""
    last = max(node_tasks, key=lambda task: task.start_time, default=None)
    return last if last and last.type == BULK_STOP_TYPE and last.user == ROOT_USER else None


def fetch_startall_task(reader: ClusterReader, history: TaskHistory, node: str) -> Task | None:
    """Return the task with which a node started its machines after its last boot."""
    boot_time = reader.fetch_boot_time(node)
    starts = [t for t in history.node_level_tasks.get(node, ()) if t.type == BULK_START_TYPE]
    boot_starts = [task for task in starts if abs(task.start_time - boot_time) < BOOT_TOLERANCE]
    return min(
        boot_starts, key=lambda task: task.start_time, default=None
    )  # somebody may start more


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
        start_task = fetch_startall_task(reader, history, node)
        boot_time = reader.fetch_boot_time(node)
        if boot_time <= reader.now - DAY:
            continue
        up_since = start_task.start_time if start_task else boot_time
        node_tasks = history.node_level_tasks.get(node, ())
        earlier_tasks = [task for task in node_tasks if task.start_time < up_since]
        # A newly installed node has no shutdown task either.
        ran_before = any(task.start_time < up_since - 2 * BOOT_TOLERANCE for task in earlier_tasks)
        is_crash = ran_before and not final_shutdown(earlier_tasks)
        boots.append(Boot(node, boot_time, is_crash))
    return boots
