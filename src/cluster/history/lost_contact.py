"""Whether a node may have kept running between the end of its metrics and an unclean boot.

The serving node answers from its own copy of the RRD data, which corosync feeds. If a member's
network card hangs until somebody resets the node, that copy ends just as it does at a power loss.

Known limits:

- A crash of the serving node at about that time passes for a power cut that took both nodes. With
  coarse rows, or if the serving node stayed off, the two events can be hours apart.
- HA's recovery of a guest counts only while the guest's start on the lost node is on record.
"""

from itertools import pairwise

from ...text.times import MINUTE
from ...transport.endpoints import RESOURCES
from ..parsing import parse_machine
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory, once_per_call
from .boots import fetch_next_boot, has_unclean_boot_between
from .lifetimes import (
    MAX_HA_DELAY,
    MIGRATION_TYPES,
    START_TYPES,
    STOP_TYPES,
    Lifetime,
    get_lifetime,
)
from .migrations import has_failed_to_move
from .stop_times import RRD_TOLERANCE, StopWindow

MAX_QUICK_RETURN = 10 * MINUTE  # from the last row until the boot
RUN_BOUNDARY_TYPES = (*START_TYPES, *STOP_TYPES, *MIGRATION_TYPES)


def probe_may_have_kept_running(history: TaskHistory, node: str, window: StopWindow) -> bool:
    """Whether the run of a node, or of one of its guests, may have outlasted its metrics.

    Pass the whole window, not its `cut_off`, which no longer shows how long the gap lasted.
    """
    boot = fetch_next_boot(history, node, window.earliest)
    if not (boot and boot.is_crash and window.time):
        return False
    metrics_end = window.metrics_end
    if not metrics_end < min(window.latest, boot.time) or boot.time > window.latest + RRD_TOLERANCE:
        return False  # the data has no gap that lasts until the boot
    tasks = history.list_node_tasks(node, metrics_end, boot.time)
    if any(task.start_time > metrics_end + RRD_TOLERANCE for task in tasks):
        return True
    return boot.time > window.time + MAX_QUICK_RETURN and not _probe_down(history, node, window)


def _probe_down(history: TaskHistory, node: str, window: StopWindow) -> bool:
    """Whether the end of a node's metrics shows that the node went down, not just its network."""
    serving_node = history.reader.fetch_serving_node()
    if node == serving_node or len(history.reader.nodes) == 1:
        return True
    start, end = window.earliest, window.metrics_end
    if has_unclean_boot_between(history, serving_node, start, end + MAX_QUICK_RETURN):
        return True
    # HA fences a node before it takes over the node's guests.
    return any(start < time <= end + MAX_HA_DELAY for time in _fetch_takeover_times(history, node))


@once_per_call
def _fetch_takeover_times(history: TaskHistory, node: str) -> list[int]:
    """Return when other nodes took over a node's running HA guests, without a migration."""
    rows = history.reader.fetch_list(RESOURCES)
    machines = (parse_machine(None, row) for row in rows if "vmid" in row)
    times = []
    for machine in (machine for machine in machines if machine.managed):
        for start, task in pairwise(_list_run_boundaries(get_lifetime(history, machine))):
            if start.type in START_TYPES and start.node == node and task.node != node:
                times.append(task.start_time)
    return times


def _list_run_boundaries(lifetime: Lifetime) -> list[Task]:
    """Return the starts, stops and migrations, except failed migrations and their steps."""
    migrations = (task for task in lifetime.tasks if task.type in MIGRATION_TYPES)
    failed = {task for task in migrations if has_failed_to_move(lifetime, task)}
    return [
        task
        for task in lifetime.tasks
        if task.type in RUN_BOUNDARY_TYPES
        if lifetime.migration_by_step.get(task, task) not in failed
    ]
