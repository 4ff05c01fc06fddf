"""The status of nodes, and whether they are booting or shutting down."""

from collections.abc import Collection, Iterable

from ..models import Node
from ..tasks.history import TaskHistory
from ..tasks.task import ROOT_USER, Task
from ..text.sanitize import sanitize
from ..text.times import MINUTE
from ..transport.endpoints import CLUSTER_STATUS, NODE_STATUS, RESOURCES, ClusterStatusRow
from ..transport.reader import ClusterReader
from ..transport.values import parse_bool
from .disks import ZFS_POOLS
from .parsing import parse_node

# A node runs these tasks as root when it boots and when it shuts down.
BULK_START_TYPE = "startall"
BULK_STOP_TYPE = "stopall"
BOOT_TIME_TOLERANCE = (
    5 * MINUTE
)  # the cluster's data on a node may be this old, or a clock may be off


def fetch_nodes(reader: ClusterReader, names: Collection[str]) -> list[Node]:
    """Return the status of the named nodes.

    Values from nodes/{node}/status take precedence over values from the cluster's node list.
    """
    reader.prefetch(NODE_STATUS, nodes=names)
    rows = {row["node"]: row for row in reader.fetch_list(RESOURCES) if row["type"] == "node"}
    nodes = []
    for name in sorted(names):
        status = reader.fetch_dict(NODE_STATUS, name) if name in reader.online else {}
        node = parse_node(reader.nodes[name], status)
        if probe_unreachable(reader, name):
            node = Node(name, "unknown", online_in_cluster=name in fetch_cluster_members(reader))
        elif node.status == "unknown" and status:
            node.status = "online"
            node.cpu = None  # only pvestatd measures it; the node's own value starts at 0
        node.status = sanitize(node.status, 20)
        node.maintenance = rows.get(name, {}).get("hastate") == "maintenance"
        nodes.append(node)
    return nodes


def fetch_cluster_members(reader: ClusterReader) -> dict[str, ClusterStatusRow]:
    """Return the nodes that corosync reports as online, by name."""
    rows = reader.fetch_list(CLUSTER_STATUS)
    return {row["name"]: row for row in rows if parse_bool(row.get("online"))}


def probe_unreachable(reader: ClusterReader, node: str) -> bool:
    """Return True if a node sent no response, not even an error, to a request for its status."""
    error = reader.fetch_error(NODE_STATUS, node) if node in reader.online else None
    return error is not None and (error.lost or error.status == 595)


def probe_unresponsive(reader: ClusterReader, node: str) -> bool:
    """Return True if either pveproxy or pvedaemon does not respond on a node."""
    # The request for ZFS pools tests pvedaemon. `probe_unreachable` tests pveproxy.
    error = reader.fetch_error(ZFS_POOLS, node)
    return probe_unreachable(reader, node) or bool(error and error.lost)


def find_node_shutdown_task(node_tasks: Iterable[Task]) -> Task | None:
    """Return the stopall task that a node ran to shut down, or None.

    Only the node's most recent task is considered.
    """
    last = max(node_tasks, key=lambda task: task.start_time, default=None)
    return last if last and last.type == BULK_STOP_TYPE and last.user == ROOT_USER else None


def fetch_startall_task(reader: ClusterReader, history: TaskHistory, node: str) -> Task | None:
    """Return the startall task that a node ran after its last boot, or None if none is found."""
    boot_time = reader.fetch_boot_time(node)
    node_tasks = history.node_level_tasks.get(node, ())
    nearby = [task for task in node_tasks if abs(task.start_time - boot_time) < BOOT_TIME_TOLERANCE]
    nearby.sort(key=lambda task: task.start_time)
    start_task = None
    for task in nearby:
        if task.type == BULK_START_TYPE:
            start_task = task
            if task.start_time >= boot_time:
                break  # a user may run another one
        elif task.type == BULK_STOP_TYPE and task.start_time < boot_time:
            start_task = None  # that startall belongs to the previous boot
    return start_task


def probe_booting(reader: ClusterReader, history: TaskHistory, node: str) -> bool:
    """Return True if a node has just booted and has not finished starting its machines."""
    start = fetch_startall_task(reader, history, node)
    return start.is_running if start else reader.fetch_boot_time(node) > reader.now - 2 * MINUTE
