"""When nodes booted, and whether a shutdown or a crash came before each boot.

Proxmox does not record reboots, so they are inferred from tasks. A node runs a stopall task when it
shuts down and a startall task when it boots, both as root@pam. Each task's UPID contains the node's
uptime.
"""

from collections.abc import Iterable
from typing import NamedTuple

from ..tasks.history import TaskHistory
from ..tasks.task import ROOT_USER, Task
from ..text.times import MINUTE
from ..transport.reader import ClusterReader
from .nodes import BULK_START_TYPE, fetch_startall_task, find_node_shutdown_task

SAME_BOOT_TOLERANCE = 30  # seconds between two estimates of one boot time
MAX_UPTIME_AT_STARTALL = 15 * MINUTE  # allows for slow hardware and the node's start delay option


class Boot(NamedTuple):
    """One boot of a node."""

    node: str
    time: float  # seconds since 1970
    is_crash: bool  # the node had run before, and no shutdown preceded the boot
    shutdown: Task | None  # the stopall before the boot
    startup: Task | None  # the startall after the boot


def fetch_boots(
    reader: ClusterReader, history: TaskHistory, nodes: Iterable[str], since: float
) -> list[Boot]:
    """Return every known boot of the given nodes after `since`, oldest first for each node."""
    boots = []
    for node in sorted(nodes):
        if node not in reader.offline and 0 < reader.fetch_boot_time(node) <= since:
            continue
        node_tasks = history.node_level_tasks.get(node, [])
        for time, startup in _fetch_boot_times_and_tasks(reader, history, node):
            if time > since:
                boots.append(_classify_boot(node, time, startup, node_tasks))
    return boots


def _fetch_boot_times_and_tasks(
    reader: ClusterReader, history: TaskHistory, node: str
) -> list[tuple[float, Task | None]]:
    """Return (boot time, startall task) for each boot of a node, oldest first."""
    node_tasks = history.node_level_tasks.get(node, ())
    bulk_starts = [t for t in node_tasks if t.type == BULK_START_TYPE and t.user == ROOT_USER]
    startups: list[tuple[float, Task | None]] = []
    previous_start = 0
    for task in sorted(bulk_starts, key=lambda task: task.start_time):
        boot_time = task.start_time - task.node_uptime
        # A second startall since the same boot is a bulk start by root.
        if task.node_uptime < MAX_UPTIME_AT_STARTALL and boot_time > previous_start:
            startups.append((boot_time, task))
        previous_start = task.start_time

    last_boot = 0 if node in reader.offline else reader.fetch_boot_time(node)
    if not last_boot or (startups and startups[-1][0] > last_boot - SAME_BOOT_TOLERANCE):
        return startups
    # The last boot has no startall yet, or one whose UPID disagrees with the node's uptime.
    last_startup = fetch_startall_task(reader, history, node)
    return [*(pair for pair in startups if pair[1] != last_startup), (last_boot, last_startup)]


def _classify_boot(node: str, time: float, startup: Task | None, node_tasks: list[Task]) -> Boot:
    up_since = startup.start_time if startup else time
    earlier_tasks = [task for task in node_tasks if task.start_time < up_since]
    shutdown = find_node_shutdown_task(earlier_tasks)
    # A newly installed node has no shutdown task either.
    ran_before = any(task.start_time < time - MINUTE for task in earlier_tasks)
    return Boot(node, time, ran_before and not shutdown, shutdown, startup)
