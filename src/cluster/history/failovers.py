"""The failovers that a machine's runs alone do not show as a recovery.

The cluster lists only the last 25 tasks of an offline node, and none after a restart of
pve-cluster. The start of a machine that went down with the node is therefore often missing, and
only the time of HA's start links it to the loss.

At a node's shutdown, HA by default stops its machines, fences the node, and starts them elsewhere.
It does not sync their replicas first (`shutdown_request` in pve-ha-manager).
"""

from ...models import Machine
from ...text.times import MINUTE
from ...transport.endpoints import HA_STATUS
from ...transport.reader import ClusterReader
from ..tasks.task import Task
from ..tasks.task_lists import TYPES_LEAVING_MACHINE_STOPPED, TaskHistory
from .boots import fetch_last_shutdown, fetch_next_boot
from .lifetimes import (
    ARRIVAL_TYPES,
    MAX_HA_DELAY,
    MIGRATION_TYPES,
    START_TYPES,
    existed_at,
    get_lifetime,
)
from .runs import Ending, Run, has_moved_without_migration

MIN_RECOVERY_DELAY = MINUTE  # HA waits this long before it fences a node
TYPES_EXPLAINING_START = (
    *("hastart", "hamigrate"),
    *ARRIVAL_TYPES,
    *MIGRATION_TYPES,
    *TYPES_LEAVING_MACHINE_STOPPED,
)


def find_node_left_after_stop(
    history: TaskHistory, machine: Machine, previous: Run, run: Run
) -> str:
    """Return the node on which a machine was stopped just before HA took it over, or ""."""
    start = _get_start_by_root(run)
    if not start or previous.ending is not Ending.BY_TASK:
        return ""
    has_moved = has_moved_without_migration(get_lifetime(history, machine), previous, start)
    return previous.node if has_moved else ""


def fetch_node_lost_before(
    history: TaskHistory, machine: Machine, previous: Run | None, run: Run
) -> str:
    """Return the offline node whose loss is the only explanation of a run's start, or ""."""
    start = _get_start_by_root(run)
    if not start:
        return ""
    losses = _fetch_losses_before(history.reader, start)
    if len(losses) != 1:  # of two nodes, either may have had the machine
        return ""
    ((node, loss_time),) = losses.items()
    boot = fetch_next_boot(history, start.node, loss_time)
    if boot and boot.time <= start.start_time:  # as after a power cut
        return ""
    if _is_explained_by_task(history, machine, start):
        return ""
    return node if _may_have_run_on(history, machine, node, previous, start) else ""


def _get_start_by_root(run: Run) -> Task | None:
    task = run.start_task
    return task if task and task.type in START_TYPES and task.is_by_root else None


def _fetch_losses_before(reader: ClusterReader, start: Task) -> dict[str, int]:
    """Return the offline nodes that were lost in the minutes before a start, with the times.

    A node's LRM writes a timestamp every 10 s, and the last one stays in the HA status.
    """
    if not reader.offline:
        return {}
    return {
        row["node"]: row["timestamp"]
        for row in reader.fetch_list(HA_STATUS)
        if row.get("type") == "lrm" and row["node"] in reader.offline and "timestamp" in row
        if MIN_RECOVERY_DELAY <= start.start_time - row["timestamp"] <= MAX_HA_DELAY
        if not fetch_last_shutdown(reader, row["node"])
    }


def _is_explained_by_task(history: TaskHistory, machine: Machine, start: Task) -> bool:
    since = start.start_time - MAX_HA_DELAY
    is_new = not existed_at(history, machine, since)  # a clone has no task of its own
    return is_new or any(
        task.type in TYPES_EXPLAINING_START and task.overlaps(since, start.start_time)
        for task in get_lifetime(history, machine).tasks
    )


def _may_have_run_on(
    history: TaskHistory, machine: Machine, node: str, previous: Run | None, start: Task
) -> bool:
    """Whether the tasks allow that a machine was running on a node until the node was lost.

    Tasks that are older than the node's list show nothing: the machine may have moved there since.
    """
    since = min(history.find_start_of_record([node]), start.start_time - MAX_HA_DELAY)
    if previous and previous.end >= since:
        return False
    return not any(
        task.guest_type and task.node != node and since <= task.start_time < start.start_time
        for task in get_lifetime(history, machine).tasks
        if not task.failed  # HA repeats a start that fails
    )
