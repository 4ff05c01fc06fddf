"""The failovers that a machine's runs alone do not show as a recovery.

The cluster lists only the last 25 tasks of an offline node, and none after a restart of
pve-cluster. The start of a machine that went down with the node is therefore often missing, and
only the time of HA's start links it to the loss.

At a node's shutdown, HA by default stops its machines, fences the node, and starts them elsewhere.
It does not sync their replicas first (`shutdown_request` in pve-ha-manager).

Known limits:

- A start is linked to a node's loss only one to ten minutes after it, and only while that node is
  offline. If two nodes were lost at once, the machine's previous start is needed.
- Any unexplained start in those minutes passes for a recovery: a restart in place whose previous
  start is no longer listed, or a request through `ha-manager` or the HA panel, which leave no task.
- A late takeover needs the new node's tasks to reach back to the stop. If another node's do not, it
  counts only within an hour of the new node's boot.
- After a shutdown of the whole cluster, HA takes over the machines of a node that returns late.
  That is recognised only once the node is back, and not for a machine that was stopped before its
  node began to shut down, as by a UPS script.
"""

from ...models import Machine
from ...text.times import HOUR, MINUTE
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
    Lifetime,
    existed_at,
    get_lifetime,
)
from .runs import Ending, Run, has_moved_without_migration

MIN_RECOVERY_DELAY = MINUTE  # HA waits this long before it fences a node
MAX_QUORUM_DELAY = HOUR  # from a node's boot after an outage until enough nodes are back
TYPES_EXPLAINING_START = (
    *("hastart", "hamigrate"),
    *ARRIVAL_TYPES,
    *MIGRATION_TYPES,
    *TYPES_LEAVING_MACHINE_STOPPED,
)


def fetch_node_left_after_stop(
    history: TaskHistory, machine: Machine, previous: Run, run: Run
) -> str:
    """Return the node on which a machine was stopped before HA took it over, or ""."""
    start = _get_start_by_root(run)
    if not start or previous.ending is not Ending.BY_TASK:
        return ""
    lifetime = get_lifetime(history, machine)
    if has_moved_without_migration(lifetime, previous, start):
        return previous.node
    return previous.node if _probe_late_takeover(history, lifetime, previous, start) else ""


def _probe_late_takeover(
    history: TaskHistory, lifetime: Lifetime, previous: Run, start: Task
) -> bool:
    """Whether a node shut down with a machine, and was not back in time to keep it.

    If the whole cluster was shut down, HA fences the missing node only once there is quorum again.
    """
    was_moved_by_task = any(
        task.type in (*MIGRATION_TYPES, *ARRIVAL_TYPES)
        and task.overlaps(previous.end, start.start_time)
        for task in lifetime.tasks
    )
    if previous.node == start.node or was_moved_by_task:
        return False
    if history.find_start_of_record([start.node]) > previous.end:  # it may have run there since
        return False
    boot = fetch_next_boot(history, previous.node, previous.end)
    # HA stops its machines after the stopall task has ended, so the two need not overlap.
    if not (boot and boot.shutdown and boot.shutdown.start_time <= previous.end):
        return False
    if boot.time < start.start_time - MAX_HA_DELAY:  # the node had time to sync the replica
        return False
    # If the cluster kept running, the machine may have come by way of a node whose tasks are gone.
    since = max(previous.end, start.start_time - MAX_QUORUM_DELAY)
    return history.complete_since <= previous.end or _probe_boot_before(history, start, since)


def _probe_boot_before(history: TaskHistory, start: Task, since: float) -> bool:
    """Whether the node of a start has booted between `since` and that start."""
    boot = fetch_next_boot(history, start.node, since)
    return bool(boot and boot.time <= start.start_time)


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
    if _probe_boot_before(history, start, loss_time):  # as after a power cut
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
