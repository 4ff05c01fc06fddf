"""Nodes: their live figures, and when they booted and were shut down."""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from ..models import Node
from ..tasks.history import History
from ..tasks.task import Task
from ..text.sanitize import clean
from ..text.times import DAY, MINUTE
from ..transport.endpoints import LIVE, RESOURCES
from ..transport.reader import View
from .disks import ZFS_POOLS
from .parsing import read_node

# A node starts its machines when it boots, and shuts them down before it goes down, as this user.
START, SHUTDOWN, ITSELF = "startall", "stopall", "root@pam"
NEAR = 5 * MINUTE  # what the cluster knows of a node may be that old, or its clock be wrong


def read_nodes(view: View, names: Collection[str]) -> list[Node]:
    """Return these nodes. Whether one answers counts more than what the cluster says."""
    view.ask(LIVE, nodes=names)
    rows = {row["node"]: row for row in view.rows(RESOURCES) if row["type"] == "node"}
    nodes = []
    for name in sorted(names):
        own = view.row(LIVE, name) if name in view.online else {}
        node = read_node(view.nodes[name], own)
        if is_silent(view, name):
            node = Node(name, "unknown")
        elif node.status == "unknown" and own:
            node.status = "online"
            node.cpu = None  # only statistics tell: what it says itself begins with 0
        node.status = clean(node.status, 20)
        node.maintenance = rows.get(name, {}).get("hastate") == "maintenance"
        nodes.append(node)
    return nodes


def is_silent(view: View, node: str) -> bool:
    """Whether a node did not answer. An error of its own is an answer."""
    error = view.error(LIVE, node) if node in view.online else None
    return error is not None and (error.lost or error.status == 595)


def hangs(view: View, node: str) -> bool:
    """Whether a node does not answer: its pveproxy, which tells its status, or its pvedaemon."""
    error = view.error(ZFS_POOLS, node)
    return is_silent(view, node) or bool(error and error.lost)


def find_shutdown(jobs: Iterable[Task]) -> Task | None:
    """Return the shutdown with which a node's jobs end, if they do."""
    last = max(jobs, key=lambda job: job.began, default=None)
    return last if last and last.type == SHUTDOWN and last.user == ITSELF else None


def find_start(view: View, history: History, node: str) -> Task | None:
    """Return the task with which a node started its machines after its last boot."""
    booted = view.find_boot(node)
    starts = [task for task in history.jobs.get(node, ()) if task.type == START]
    near = [task for task in starts if abs(task.began - booted) < NEAR]
    return min(near, key=lambda task: task.began, default=None)  # somebody may start more


def is_starting(view: View, history: History, node: str) -> bool:
    """Whether a node still starts its machines after a boot, or is about to."""
    start = find_start(view, history, node)
    return start.runs if start else view.find_boot(node) > view.now - 2 * MINUTE


class Boot(NamedTuple):
    """The last boot of a node, in seconds since 1970."""

    node: str
    time: float
    is_crash: bool  # whether nothing had shut it down


def find_boots(view: View, history: History, nodes: Iterable[str]) -> list[Boot]:
    """Return the nodes that booted in the last day."""
    boots = []
    for node in sorted(nodes):
        start, booted = find_start(view, history, node), view.find_boot(node)
        if booted > view.now - DAY:
            first = start.began if start else booted
            before = [job for job in history.jobs.get(node, ()) if job.began < first]
            has_run = any(job.began < first - 2 * NEAR for job in before)  # else it is new
            is_crash = has_run and not find_shutdown(before)
            boots.append(Boot(node, booted, is_crash))
    return boots
