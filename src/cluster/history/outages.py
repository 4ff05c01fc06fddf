"""When nodes were down: from a shutdown, a crash or a power failure until the next boot.

The serving node answers from its own copy of the RRD data, which corosync feeds. A node's rows end
in the same way if it loses power, if it loses its network, if its pvestatd hangs, or if the serving
node is off. Only a boot soon afterwards shows that the node went down at that time.

Known limits:

- The cluster lists only the last 25 tasks of an offline node, and none after a restart of
  pve-cluster. Without them, a shutdown counts as a loss of the node, the last contact can be dated
  too early, and the events omit the outage.
- If a node has run tasks in the last week, its last row is looked for only in that week.
- The rows of over a month ago are read for an offline node only if it has a task of the last 300
  days in that list, or a row in the last month. Otherwise its outage has no date.
- Old rows are coarse, so the list of machines that an old crash left off is an estimate.
"""

from collections.abc import Iterable, Sequence
from enum import Enum, auto
from operator import attrgetter
from typing import NamedTuple

from ...text.period import Span
from ...text.times import DAY, MINUTE, WEEK
from ...transport.reader import OPTIONAL_NODE_STATUS
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from .boots import MAX_SHUTDOWN_DELAY, Boot, fetch_boots, fetch_last_shutdown, fetch_next_boot
from .runs import Run
from .stop_times import MAX_EXACT_WINDOW, RRD_TOLERANCE, StopQuery, StopWindow, fetch_stop_windows
from .stretches import choose_timeframes

MAX_QUICK_BOOT = 10 * MINUTE  # from the latest possible end of the metrics


class Onset(Enum):
    """What is known about the beginning of an outage, and so what its window means."""

    SHUTDOWN = auto()  # the start of the stopall task
    AT_LAST_ROW = auto()  # the node went down when its metrics ended, or is still offline
    AFTER_LAST_ROW = auto()  # the metrics ended in the window, but the node may have run on
    AFTER_LAST_TASK = auto()  # no row is known since the previous boot, so the window is wide


class SignOfLife(NamedTuple):
    """The start or the end of a task, which proves that a node ran after its metrics had ended."""

    time: int
    task: Task


class Outage(NamedTuple):
    """A time for which a node was down, or offline as seen from the cluster.

    Attributes:
        window: The time that `onset` describes. Without a shutdown, this is an estimate.
        boot: The boot that ended the outage, or None if the node is still offline.
        shutdown: The stopall task with which the outage began.
        sign_of_life: The latest one, if there is any.
    """

    node: str
    onset: Onset
    window: StopWindow
    boot: Boot | None
    shutdown: Task | None = None
    sign_of_life: SignOfLife | None = None

    @property
    def latest_onset(self) -> float:
        """The latest possible onset. For an offline node that ran on, this is its last task."""
        if self.onset is not Onset.AFTER_LAST_ROW:
            return self.window.latest
        return self.boot.time if self.boot else self.silent_since

    @property
    def silent_since(self) -> float:
        """The time after which the node has neither metrics nor a sign of life."""
        return max(self.window.cut_off.latest, self.sign_of_life.time if self.sign_of_life else 0)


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

    outages = [_build_shutdown(node, shutdown, boot) for node, shutdown, boot in ends if shutdown]
    losses = [(node, boot) for node, shutdown, boot in ends if not shutdown]
    return outages + _fetch_losses(history, losses, timeframes)


def probe_offline_at(history: TaskHistory, node: str, time: float) -> bool:
    """Whether a node was down or cut off at a time: it had shut down, or had gone silent."""
    timeframes = list(choose_timeframes(history.reader.now, 0))  # it may have begun long before
    outages = fetch_outages(history, [node], time, timeframes)
    return any(outage.silent_since <= time for outage in outages)


def fetch_ends_of_metrics(history: TaskHistory, nodes: Iterable[str]) -> dict[str, StopWindow]:
    """Return when the metrics of offline nodes ended, unless a shutdown or a task followed."""
    reader = history.reader
    lost = [(node, None) for node in nodes if not fetch_last_shutdown(reader, node)]
    outages = _fetch_losses(history, lost, list(choose_timeframes(reader.now, 0)))
    return {outage.node: outage.window for outage in outages if outage.onset is Onset.AT_LAST_ROW}


def fetch_range_until_boot(history: TaskHistory, node: str, window: StopWindow) -> Span | None:
    """Return the range of a guest's stop, if the guest may have run until an unclean boot.

    The range begins when the guest's metrics ended, or at its own later start. The result is None
    if the boot came so soon that the stop has an exact time.
    """
    boot = fetch_next_boot(history, node, window.earliest)
    if not (window.time and boot and boot.is_crash and boot.time <= window.latest + RRD_TOLERANCE):
        return None
    is_dated = window.measurement.is_exact and not window.begins_after_metrics
    if is_dated and _is_quick_boot(history, window, boot):
        return None
    span = Span(window.time if is_dated else window.earliest, boot.time)
    return span if span.duration > MAX_EXACT_WINDOW else None


def _build_shutdown(node: str, shutdown: Task, boot: Boot | None) -> Outage:
    time = shutdown.start_time
    return Outage(node, Onset.SHUTDOWN, StopWindow(time, time, time, time), boot, shutdown)


def _fetch_losses(
    history: TaskHistory, losses: Sequence[tuple[str, Boot | None]], timeframes: Sequence[str]
) -> list[Outage]:
    """Return an outage for each pair of a node and its unclean boot, or None if it is offline."""
    runs = [_build_run_since_last_task(history, node, boot) for node, boot in losses]
    stop_queries = [StopQuery(f"nodes/{run.node}", run) for run in runs]
    metrics_queries = [_fetch_metrics_query(history, run) for run in runs]
    stops = fetch_stop_windows(history.reader, stop_queries, timeframes)
    metrics = fetch_stop_windows(history.reader, metrics_queries, timeframes)
    return [
        _classify_loss(history, node, boot, stop, last_row)
        for (node, boot), stop, last_row in zip(losses, stops, metrics, strict=True)
    ]


def _build_run_since_last_task(history: TaskHistory, node: str, boot: Boot | None) -> Run:
    end = boot.time if boot else history.reader.now
    # The last day nearly always has a task, and is much quicker to list.
    tasks = history.list_node_tasks(node, end - DAY, end) or history.list_node_tasks(node, end=end)
    return Run(node, tasks[-1].start_time, tasks[-1], end=end) if tasks else Run(node, 0, end=end)


def _fetch_metrics_query(history: TaskHistory, run: Run) -> StopQuery:
    """Ask for a node's last row before the end of a run, even if that row is older than the run."""
    horizon = min(run.start, history.reader.now - WEEK)
    horizon = max(horizon, _fetch_boot_time_before(history, run.node, run.end))
    return StopQuery(f"nodes/{run.node}", Run(run.node, 0, end=run.end), horizon=horizon)


def _fetch_boot_time_before(history: TaskHistory, node: str, time: float) -> float:
    return max((boot.time for boot in fetch_boots(history, node) if boot.time < time), default=0)


def _classify_loss(
    history: TaskHistory, node: str, boot: Boot | None, stop: StopWindow, last_row: StopWindow
) -> Outage:
    """`stop` is the window that follows the node's last task. `last_row` ignores the tasks."""
    end = boot.time if boot else history.reader.now
    if not last_row.time or last_row.metrics_end < _fetch_boot_time_before(history, node, end):
        return Outage(node, Onset.AFTER_LAST_TASK, stop, boot)
    sign = _find_sign_of_life(history, node, last_row, boot)
    if sign or (boot and not _is_quick_boot(history, last_row, boot)):
        return Outage(node, Onset.AFTER_LAST_ROW, last_row.measurement, boot, sign_of_life=sign)
    window = stop.cut_off
    if boot and not window.is_exact:  # a coarse row can end long before the node went down
        window = window._replace(latest=boot.time)
    return Outage(node, Onset.AT_LAST_ROW, window, boot)


def _is_quick_boot(history: TaskHistory, window: StopWindow, boot: Boot) -> bool:
    """Whether a boot shows that its node went down when the metrics in a window ended."""
    is_soon = boot.time <= window.metrics_end + MAX_QUICK_BOOT
    return is_soon and not _find_sign_of_life(history, boot.node, window, boot)


def _find_sign_of_life(
    history: TaskHistory, node: str, window: StopWindow, boot: Boot | None
) -> SignOfLife | None:
    """Return the last start or end of a task between the end of the metrics and a boot.

    A task that the outage interrupted gets its end after the boot. The end of a short task adds
    nothing to its start.
    """
    until = boot.up_since if boot else history.reader.now
    since = window.metrics_end + RRD_TOLERANCE
    tasks = history.list_node_tasks(node, since, until)
    signs = [SignOfLife(task.start_time, task) for task in tasks]
    signs += [
        SignOfLife(task.end_time, task)
        for task in tasks
        if task.succeeded and task.end_time < until
        if task.start_time <= since or task.end_time > task.start_time + RRD_TOLERANCE
    ]
    return max((sign for sign in signs if sign.time > since), key=attrgetter("time"), default=None)
