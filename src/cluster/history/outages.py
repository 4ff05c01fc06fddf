"""When nodes were down: from a shutdown, a crash or a power failure until the next boot.

The cluster lists only the last 25 tasks of an offline node, and none after a restart of
pve-cluster. Without them, a shutdown counts as a loss of the node, the last contact can be dated
too early, and the events omit the outage.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ...text.times import DAY
from ...transport.reader import OPTIONAL_NODE_STATUS, ClusterReader
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from .boots import MAX_SHUTDOWN_DELAY, Boot, fetch_boots, fetch_last_shutdown
from .lost_contact import probe_may_have_kept_running
from .runs import Run
from .stop_times import RRD_TOLERANCE, StopQuery, StopWindow, fetch_stop_windows
from .stretches import build_stretches_endpoint, choose_timeframes


class Outage(NamedTuple):
    """A time for which a node was down, or offline as seen from the cluster.

    Attributes:
        shutdown: The stopall task with which the outage began. None after a crash.
        window: When the outage began. Without a shutdown, this is an estimate. If it is
            open-ended, the node may only have lost contact then.
        boot: The boot that ended the outage, or None if the node is still offline.
    """

    node: str
    shutdown: Task | None
    window: StopWindow
    boot: Boot | None


def fetch_outages(
    history: TaskHistory, nodes: Iterable[str], since: float, timeframes: Sequence[str] = ()
) -> list[Outage]:
    """Return the outages of the given nodes that ended after `since` or have not ended.

    The start of an outage without a shutdown is estimated from the node's RRD data in `timeframes`.
    """
    reader = history.reader
    ends: list[tuple[str, Task | None, Boot | None]] = []
    for node in nodes:
        boots = [boot for boot in fetch_boots(history, node) if boot.time > since]
        ends += [(node, boot.shutdown, boot) for boot in boots if boot.shutdown or boot.is_crash]
        shutdown = fetch_last_shutdown(reader, node)
        # The cluster reports a node as offline only some time after it has shut down.
        is_recent = shutdown and shutdown.start_time > reader.now - MAX_SHUTDOWN_DELAY
        is_down = node in reader.offline or (
            is_recent
            and node not in history.indexes
            and reader.fetch_error(OPTIONAL_NODE_STATUS, node)
        )
        if is_down and history.list_node_tasks(node):  # otherwise a shutdown would not show
            ends.append((node, shutdown, None))

    queries = [_build_query(history, node, boot) for node, shutdown, boot in ends if not shutdown]
    windows = iter(fetch_stop_windows(reader, queries, timeframes))
    outages = []
    for node, shutdown, boot in ends:
        if shutdown:
            time = shutdown.start_time
            window = StopWindow(time, time, time, time)
        elif boot:
            window = _fetch_crash_window(history, node, next(windows))
        else:
            window = next(windows).cut_off
        outages.append(Outage(node, shutdown, window, boot))
    return outages


def _fetch_crash_window(history: TaskHistory, node: str, window: StopWindow) -> StopWindow:
    """Return when a node's metrics ended or, after a later task, the time from it to the boot."""
    if window.begins_after_metrics:
        return window
    if probe_may_have_kept_running(history, node, window):
        # The last task proves that the node still ran, but not that it still had contact.
        return window.cut_off._replace(earliest=window.measured_until, is_open_ended=True)
    return window.cut_off


def probe_offline_at(history: TaskHistory, node: str, time: float) -> bool:
    """Whether a node was down or cut off at a time: it had shut down, or had gone silent."""
    timeframes = list(choose_timeframes(history.reader.now, 0))  # it may have begun long before
    outages = fetch_outages(history, [node], time, timeframes)
    return any(outage.window.metrics_end <= time for outage in outages)


def fetch_contact_losses(history: TaskHistory, nodes: Iterable[str]) -> dict[str, StopWindow]:
    """Return when offline nodes were lost, if RRD data shows that and no shutdown is listed."""
    reader = history.reader
    timeframes = list(choose_timeframes(reader.now, 0))
    lost = [node for node in nodes if not fetch_last_shutdown(reader, node)]
    queries = [_build_query(history, node, None) for node in lost]
    windows = fetch_stop_windows(reader, queries, timeframes)
    return {
        node: window.cut_off
        for node, window in zip(lost, windows, strict=True)
        if _probe_metrics_end_at(reader, node, window.time, timeframes)
    }


def _probe_metrics_end_at(
    reader: ClusterReader, node: str, time: float, timeframes: Sequence[str]
) -> bool:
    """Whether a node's metrics end at a time. A window can rest on a task alone."""
    endpoints = (build_stretches_endpoint(f"nodes/{node}", name) for name in timeframes)
    return any(
        stretch.is_running and abs(stretch.end - time) <= stretch.step + RRD_TOLERANCE
        for endpoint in filter(reader.has_requested, endpoints)
        for stretch in reader.fetch_list(endpoint)
    )


def _build_query(history: TaskHistory, node: str, boot: Boot | None) -> StopQuery:
    """Ask when a node stopped running, between its last task and its next boot."""
    end = boot.time if boot else history.reader.now
    # The last day nearly always has a task, and is much quicker to list.
    tasks = history.list_node_tasks(node, end - DAY, end) or history.list_node_tasks(node, end=end)
    run = Run(node, tasks[-1].start_time, tasks[-1], end=end) if tasks else Run(node, 0, end=end)
    return StopQuery(f"nodes/{node}", run)
