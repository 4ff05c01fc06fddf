"""The status of nodes, and their boots and shutdowns."""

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

# A node runs these tasks as root when it boots and when it shuts down.
BULK_START_TYPE = "startall"
BULK_STOP_TYPE = "stopall"
ROOT_USER = "root@pam"
BOOT_TOLERANCE = 5 * MINUTE  # the cluster's data on a node may be this old, or a clock may be off


def fetch_nodes(reader: ClusterReader, names: Collection[str]) -> list[Node]:
    """Return the named nodes. A node's own response overrides the cluster's view of it."""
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
            node.cpu = None  # only pvestatd measures it; the node's own value starts at 0
        node.status = sanitize(node.status, 20)
        node.maintenance = rows.get(name, {}).get("hastate") == "maintenance"
        nodes.append(node)
    return nodes


def probe_unreachable(reader: ClusterReader, node: str) -> bool:
    """Return True if a node did not respond. An error from the node counts as a response."""
    error = reader.fetch_error(NODE_STATUS, node) if node in reader.online else None
    return error is not None and (error.lost or error.status == 595)


def probe_unresponsive(reader: ClusterReader, node: str) -> bool:
    """Return True if either pveproxy or pvedaemon does not respond on a node.

    pveproxy serves the node's status, and pvedaemon serves its list of ZFS pools.
    """
    error = reader.fetch_error(ZFS_POOLS, node)
    return probe_unreachable(reader, node) or bool(error and error.lost)


def final_shutdown(node_tasks: Iterable[Task]) -> Task | None:
    """Return the most recent node-level task if it is part of a node shutdown."""
    last = max(node_tasks, key=lambda task: task.start_time, default=None)
    return last if last and last.type == BULK_STOP_TYPE and last.user == ROOT_USER else None


def fetch_startall_task(reader: ClusterReader, history: TaskHistory, node: str) -> Task | None:
    """Return the task that started a node's machines after its last boot."""
    boot_time = reader.fetch_boot_time(node)
    starts = [t for t in history.node_level_tasks.get(node, ()) if t.type == BULK_START_TYPE]
    boot_starts = [task for task in starts if abs(task.start_time - boot_time) < BOOT_TOLERANCE]
    return min(
        boot_starts, key=lambda task: task.start_time, default=None
    )  # a user may run another


def probe_booting(reader: ClusterReader, history: TaskHistory, node: str) -> bool:
    """Return True if a node has just booted and has not finished starting its machines."""
    start = fetch_startall_task(reader, history, node)
    return start.is_running if start else reader.fetch_boot_time(node) > reader.now - 2 * MINUTE


class Boot(NamedTuple):
    """The last boot of a node."""

    node: str
    time: float  # seconds since 1970
    is_crash: bool  # no shutdown preceded the boot


def fetch_recent_boots(
    reader: ClusterReader, history: TaskHistory, nodes: Iterable[str]
) -> list[Boot]:
    """Return the boots of the last 24 hours, at most one per node."""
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
