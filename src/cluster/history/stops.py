"""When and why machines stopped.

A VM was "shut down by a stop mode backup" if the backup stopped it and failed to start it, and RRD
data shows no later run. Without tasks that prove this, as for a container, it is known only that
such a backup ran at about that time.

If a node has forgotten a machine's start, the crash that followed is found only while the machine
is still off.

A VM's stop of at most a second does not prove a run, because the stop of a stopped VM ends with OK
too. RRD rows that end at the last stop count like a start on record, if they are not coarse and
the VM is still off.
"""

import math
import re
from collections.abc import Container, Iterable, Sequence
from enum import Enum, auto
from itertools import pairwise
from typing import NamedTuple

from ...models import HIBERNATION_LOCK, Machine
from ...text.period import Span
from ...text.times import DAY, HOUR, WEEK
from ..tasks.logs import fetch_vzdump_logs
from ..tasks.task import Task
from ..tasks.task_lists import (
    NO_INDEX,
    TYPES_LEAVING_MACHINE_STOPPED,
    TaskHistory,
    find_last_failed_start,
)
from ..tasks.task_types import Operation
from ..tasks.vzdump_log import BackupLog
from .boots import fetch_boots, fetch_next_boot, probe_booting
from .initiators import (
    Initiator,
    fetch_boot_time_after_step,
    fetch_initiator,
    fetch_shutdown_without_restart,
)
from .lifetimes import (
    LIVE_ARRIVAL_TYPES,
    MAX_HA_DELAY,
    MIGRATION_TYPES,
    SHUTDOWN_TYPES,
    START_TYPES,
    STOP_TYPES,
    get_lifetime,
    may_be_former_machine,
)
from .migrated_copies import fetch_remote_migration, probe_copy_or_clone, probe_migration_unread
from .outages import fetch_range_until_boot
from .running_tasks import probe_excused_by_task
from .runs import (
    UPTIME_TOLERANCE,
    Ending,
    Run,
    fetch_backups,
    fetch_backups_during,
    fetch_runs,
    has_bulk_shutdown,
    is_instant,
    list_backup_jobs,
)
from .stop_times import MAX_EXACT_WINDOW, RRD_TOLERANCE, StopQuery, StopWindow, fetch_stop_windows

# These tasks stop a machine without a separate stop task, and may fail to start it again.
STOP_AND_START_TASK_TYPES = ("vzmigrate", "vzreboot", "qmrollback", "vzrollback")
NO_PID_STATUS = "unable to get PID for CT"  # the container was launched, and may have run
WRONG_NODE_ERROR = re.compile("Configuration file .* does not exist")
MAX_EARLIER_STOPS = 25  # each costs a request for RRD data
MAX_LATE_SHUTDOWN = HOUR  # a guest may still obey a shutdown after its task has timed out
SHUTDOWN_TIMEOUT_STATUSES = ("VM quit/powerdown failed - got timeout", "container did not stop")
# The request to QEMU or the guest agent failed. An agent that does not answer in time is one cause.
POWERDOWN_FAILURE_STATUS = "VM quit/powerdown failed"
EXPIRED_REQUEST_STATUSES = (*SHUTDOWN_TIMEOUT_STATUSES, POWERDOWN_FAILURE_STATUS)


class StopCause(Enum):
    """Why a machine stopped."""

    UNKNOWN = auto()  # the tasks have expired or are hidden from the token
    NO_START = auto()  # neither a task nor the RRD data that was read shows a run
    RESTORED = auto()  # the same, since the machine was restored from a backup
    BY_TASK = auto()  # a stop task, or a task that failed to start it again
    IN_BULK = auto()  # a bulk shutdown, which a node also runs before it shuts down
    WITH_NODE = auto()  # the node crashed, lost power, or did not wait for the machine
    BY_BACKUP = auto()  # a backup in stop mode may not have started it again
    LEFT_OFF_BY_BACKUP = auto()  # such a backup shut it down, and its start task failed
    DURING_TASK = auto()  # a task is still running: a stop, or one that may start it again
    NO_STOP_TASK = auto()  # shut down from inside, or its process exited


class Stop(NamedTuple):
    """When and why a run ended. Times are in seconds since 1970, and 0 means unknown.

    Attributes:
        task: The task that `cause` refers to, if there is one.
        node_boot_time: The node's next boot, if that may be related. Infinite if it is offline.
        window: The bounds of `time`, if that is an estimate.
        outdated: The last known stop, if a failed start may have run the container since.
        expired_request: The shutdown or reboot that had stopped waiting for the guest by then.
        is_request_by_backup: `expired_request` was a step of a backup in stop mode.
        failed_start: A stopped machine's last start, if it failed and no run has followed.
        may_have_run: Despite NO_START or RESTORED, the machine may have arrived running.
        time_range: Set if the machine may have run until its node's unclean boot, or if its QEMU
            may have outlasted it. `time` is then that of its last RRD row, or of a failed shutdown.
        is_only_request: Nothing shows that the VM ran until `task`. `time` is that of the task.
    """

    machine: Machine
    run: Run
    cause: StopCause
    time: int = 0
    task: Task | None = None
    node_boot_time: float = 0
    window: StopWindow | None = None
    outdated: Stop | None = None
    expired_request: Task | None = None
    is_request_by_backup: bool = False
    failed_start: Task | None = None
    may_have_run: bool = False
    time_range: Span | None = None
    is_only_request: bool = False

    @property
    def bounds(self) -> tuple[float, float]:
        """The earliest and the latest possible time."""
        return (self.window.earliest, self.window.latest) if self.window else (self.time, self.time)

    @property
    def has_no_start(self) -> bool:
        return self.cause in (StopCause.NO_START, StopCause.RESTORED)

    @property
    def is_run_known(self) -> bool:
        """Whether the machine is known to have run, and how that run ended."""
        return not (self.has_no_start or self.cause is StopCause.UNKNOWN)


def fetch_last_stops(
    history: TaskHistory, machines: Iterable[Machine], timeframes: Sequence[str], since: float = 0
) -> list[Stop]:
    """Return when and why each of the given stopped machines stopped.

    `timeframes` are the RRD timeframes that may be fetched. If `since` is given, none are fetched
    for a machine that has no run on record, unless its node has booted since.
    """
    traced = []
    others = []
    for machine in machines:
        run = _fetch_last_run(history, machine)
        has_record = run.start_task or run.stop_task or run.start > since
        if has_record or (not history.is_hidden and fetch_next_boot(history, run.node, since)):
            traced.append((machine, run))
        else:
            others.append((machine, run))
    stops = _fetch_stops(history, traced, timeframes)
    stops += _fetch_stops(history, others, () if since else timeframes)
    resumed = [(s.machine, later) for s in stops if (later := find_run_after_rollback(history, s))]
    stops += [stop for stop in _fetch_stops(history, resumed, timeframes) if stop.time]
    stops += _fetch_stops_after_failures(history, stops, timeframes)
    by_vm_id = {stop.machine.vm_id: stop for stop in stops}
    if "hour" in timeframes:
        by_vm_id |= _fetch_ranges_from_day(history, by_vm_id.values())
    return [by_vm_id[vm_id] for vm_id in sorted(by_vm_id)]


def _fetch_ranges_from_day(history: TaskHistory, stops: Iterable[Stop]) -> dict[int, Stop]:
    """Return the recent stops that have a range by vm_id, each with that of the day's data.

    The finding and the node's event use that data, which is coarser in Proxmox VE 8. A machine that
    HA manages, or whose node is booting, has no finding, so its data is not worth a request.
    """
    ranged = [
        stop
        for stop in stops
        if stop.time_range and stop.time > history.reader.now - DAY
        if stop.node_boot_time or stop.cause is not StopCause.NO_STOP_TASK  # not a backup's range
        if not (stop.machine.managed or probe_booting(history, stop.machine.node))
    ]
    from_day = _fetch_stops(history, [(stop.machine, stop.run) for stop in ranged], ["day"])
    ranges = {stop.machine.vm_id: stop.time_range for stop in from_day}
    return {
        stop.machine.vm_id: stop._replace(time_range=ranges[stop.machine.vm_id] or stop.time_range)
        for stop in ranged
    }


def find_run_after_rollback(history: TaskHistory, stop: Stop) -> Run | None:
    """Return a possible later run: a rollback to a snapshot with RAM has no start task."""
    for task in get_lifetime(history, stop.machine).tasks:
        if task.type == "qmrollback" and task.succeeded and task.start_time >= stop.run.end:
            return _build_possible_run(history, stop.machine, task.end_time, [stop.machine.node])
    return None


def _fetch_stops_after_failures(
    history: TaskHistory, stops: list[Stop], timeframes: Sequence[str]
) -> list[Stop]:
    """Return corrected stops for the machines that have a failed task."""
    by_vm_id = {s.machine.vm_id: s for s in stops if s.machine.vm_id in history.failed_ids}
    # A start can work although its task fails. Only the RRD data then shows the run.
    retries = [
        (stop.machine, retry)
        for stop in by_vm_id.values()
        if (retry := _find_failed_start(history, stop.machine, stop.run.end, history.reader.now))
    ]
    for stop in _fetch_stops(history, retries, timeframes):
        if stop.time or (stop.window and stop.window.is_unread):
            by_vm_id[stop.machine.vm_id] = stop
    return [_add_failed_start(history, _discard_if_outdated(history, s)) for s in by_vm_id.values()]


def _add_failed_start(history: TaskHistory, stop: Stop) -> Stop:
    start = find_last_failed_start(get_lifetime(history, stop.machine).current_tasks)
    if not start or may_be_former_machine(history, stop.machine, start.node, start.end_time):
        return stop
    has_worked = stop.time >= start.end_time + RRD_TOLERANCE  # although its task failed
    return stop if has_worked else stop._replace(failed_start=start)


def _discard_if_outdated(history: TaskHistory, stop: Stop) -> Stop:
    """Return an unknown stop if a container may have run since, too briefly for its RRD data."""
    for task in get_lifetime(history, stop.machine).tasks:
        if task.start_time > (stop.time or stop.run.start) and NO_PID_STATUS in str(task.status):
            return Stop(stop.machine, stop.run, StopCause.UNKNOWN, outdated=stop)
    return stop


def _find_failed_start(
    history: TaskHistory, machine: Machine, since: float, until: float
) -> Run | None:
    """Return the run that a failed start between two times may have begun."""
    for task in get_lifetime(history, machine).tasks:
        if since <= task.start_time < until and task.type in START_TYPES and task.failed:
            return Run(task.node, task.end_time, end=until, ending=Ending.NO_TASK)
    return None


def fetch_earlier_stops(
    history: TaskHistory,
    machines: Sequence[Machine],
    timeframes: Sequence[str],
    start: float,
    end: float,
    ha_starts: Container[Task],
) -> list[Stop]:
    """Return the stops without a task that may lie in a period, if the machine has run since.

    A stop is omitted if one of `ha_starts` dates it, or if the machine was recovered elsewhere.
    """
    runs = [
        (machine, run)
        for machine in machines
        for run, following in pairwise(fetch_runs(history, machine))
        if run.ending is Ending.NO_TASK and run.start <= end and run.end >= start
        if following.start_task not in ha_starts
        if not following.lost_node or following.node == run.node
    ]
    # A container's start can work although its task fails. Only the RRD data shows such a run.
    runs += [
        (machine, hidden)
        for machine in machines
        if machine.type == "lxc" and machine.vm_id in history.failed_ids
        for run, following in pairwise(fetch_runs(history, machine))
        if following.start >= start and following.start_task not in ha_starts
        if (hidden := _find_failed_start(history, machine, run.end, following.start))
    ]
    if len(runs) > MAX_EARLIER_STOPS:  # the line about a node's boot accounts for its machines
        runs = [(machine, run) for machine, run in runs if not _ends_at_boot(history, run)]
    stops = _fetch_stops(history, runs, timeframes)
    return [stop for stop in stops if not _probe_within_uptime(history, stop)]


def _probe_within_uptime(history: TaskHistory, stop: Stop) -> bool:
    """Whether a machine has been up since before a supposed stop.

    During a backup, the start of a running VM ends with OK (`vm_start` in QemuServer.pm).
    """
    uptime = stop.machine.uptime
    tolerance = UPTIME_TOLERANCE + history.reader.fetch_clock_tolerance(stop.run.node).lead
    return bool(uptime and (stop.time or stop.run.end) > history.reader.now - uptime + tolerance)


def _ends_at_boot(history: TaskHistory, run: Run) -> bool:
    return any(boot.time == run.end for boot in fetch_boots(history, run.node))


def _fetch_last_run(history: TaskHistory, machine: Machine) -> Run:
    """Return a stopped machine's last run.

    If that is not on record, the result covers the time in which the machine may have run.
    """
    lifetime = get_lifetime(history, machine)
    runs = fetch_runs(history, machine)
    arrival = lifetime.arrival
    if arrival and not (runs and runs[-1].end > arrival.start_time):
        has_stayed = all(t.node == machine.node for t in lifetime.current_tasks if t.guest_type)
        nodes = [machine.node] if has_stayed and not machine.managed else history.reader.nodes
        return _build_possible_run(history, machine, arrival.end_time, nodes)
    since = runs[-1].end if runs else lifetime.start
    is_complete = history.complete_since <= since
    if runs and is_complete:
        return runs[-1]
    # After its last run, the machine may have moved to a node whose tasks are missing.
    may_have_left = machine.managed or any(
        task.type in MIGRATION_TYPES and task.end_time > since for task in lifetime.tasks
    )
    may_have_returned = may_have_left and history.unread_nodes
    if runs and runs[-1].node == machine.node and not may_have_returned:
        return runs[-1]
    return _build_possible_run(history, machine, since, history.reader.nodes)


def _build_possible_run(
    history: TaskHistory, machine: Machine, since: float, nodes: Iterable[str]
) -> Run:
    """Return a run that only RRD data can confirm. Any of the `nodes` may have its stop task."""
    ending = Ending.NO_TASK if history.find_start_of_record(nodes) <= since else Ending.UNKNOWN
    return Run(machine.node, since, end=history.reader.now, ending=ending)


def _fetch_stops(
    history: TaskHistory, runs: list[tuple[Machine, Run]], timeframes: Sequence[str]
) -> list[Stop]:
    now = history.reader.now
    results = []
    unverified = []
    # Each costs a request, and older rows are too coarse to confirm a stop.
    confirmable = [run for _, run in runs if run.is_assumed and run.end > now - WEEK]
    if len(confirmable) > MAX_EARLIER_STOPS:
        confirmable = []
    for machine, run in runs:
        stop = _fetch_stop_by_task(history, machine, run)
        if run in confirmable or _may_have_stopped_without_task(stop, now):
            unverified.append(stop)
        else:
            results.append(stop._replace(is_only_request=run.is_assumed))
    queries = [_fetch_query(history, stop, timeframes) for stop in unverified]
    windows = fetch_stop_windows(history.reader, queries, timeframes)
    for stop, window in zip(unverified, windows, strict=True):
        ends_earlier = window.time and window.latest + RRD_TOLERANCE < stop.time
        if not stop.time or (ends_earlier and _may_have_stopped_without_task(stop, now)):
            results.append(_fetch_stop_without_task(history, stop, window))
        else:
            ends_at_stop = window.is_precise and window.metrics_end + RRD_TOLERANCE >= stop.time
            results.append(stop._replace(is_only_request=stop.run.is_assumed and not ends_at_stop))
    return results


def _may_have_stopped_without_task(stop: Stop, now: float) -> bool:
    """Whether no task stopped the machine, or the task may have found it stopped."""
    if stop.cause is not StopCause.BY_TASK:
        return stop.cause is StopCause.UNKNOWN
    # Older RRD data is too coarse to refute a stop, and a node's clock may be ahead.
    return bool(stop.task and is_instant(stop.task)) and now - DAY < stop.time < now


def _fetch_query(history: TaskHistory, stop: Stop, timeframes: Sequence[str]) -> StopQuery:
    machine = stop.machine
    run = stop.run
    if machine.type != "qemu" or not timeframes:  # backups matter only in a VM's RRD data
        return StopQuery(machine.path, run)
    # Without a start task, the run may cover a time in which the machine was on other nodes.
    nodes = [run.node] if run.start_task else history.reader.nodes
    backups = [
        *fetch_backups(history, get_lifetime(history, machine), node, run.start, run.end)
        for node in nodes
    ]
    known_since = 0 if run.start_task else history.indexes.get(run.node, NO_INDEX).complete_since
    return StopQuery(machine.path, run, backups, known_since)


def _fetch_stop_by_task(history: TaskHistory, machine: Machine, run: Run) -> Stop:
    """Return the stop that the tasks show. Its cause is UNKNOWN if they show none."""
    task = run.stop_task
    time = int(run.end)
    if not task and (task := _fetch_final_shutdown(history, machine, run)):
        time = task.start_time
    if not task:
        return Stop(machine, run, StopCause.UNKNOWN)
    stop = Stop(
        machine, run, StopCause.BY_TASK, _find_end_of_shutdown(history, machine, time), task
    )
    if not has_bulk_shutdown(history, run.node, task.user, time):
        return stop
    boot_time = fetch_boot_time_after_step(history, task)
    stop = stop._replace(cause=StopCause.IN_BULK, node_boot_time=boot_time)
    return _add_range_of_failed_shutdown(stop, task) if task.failed and boot_time else stop


def _add_range_of_failed_shutdown(stop: Stop, task: Task) -> Stop:
    """The guest went off by its node's boot, at which an interrupted task gets its end."""
    has_timed_out = task.status in SHUTDOWN_TIMEOUT_STATUSES
    span = Span(task.end_time if has_timed_out else task.start_time, stop.node_boot_time)
    is_exact = has_timed_out and span.duration <= MAX_EXACT_WINDOW
    return stop._replace(time=int(span.start), time_range=None if is_exact else span)


def _find_end_of_shutdown(history: TaskHistory, machine: Machine, start_time: int) -> int:
    """A guest runs until the task of its shutdown, or of a VM's reboot, ends."""
    for task in reversed(get_lifetime(history, machine).tasks):
        if task.type in (*SHUTDOWN_TYPES, "qmreboot") and task.start_time == start_time:
            return task.end_time or start_time
    return start_time


def _fetch_final_shutdown(history: TaskHistory, machine: Machine, run: Run) -> Task | None:
    """Return the shutdown that ended a run, although the task alone does not show that.

    Either the shutdown failed and its node went down anyway, or it only coincided with a backup.
    """
    lifetime = get_lifetime(history, machine)
    for task in reversed(lifetime.tasks):
        if task.operation is not Operation.SHUTDOWN or not run.start <= task.start_time <= run.end:
            continue
        if task.failed and task.node == run.node and fetch_boot_time_after_step(history, task):
            return task
        if task.succeeded and fetch_backups_during(history, lifetime, task):
            return None if fetch_initiator(history, machine, task).may_be_backup else task
    return None


def _fetch_stop_without_task(history: TaskHistory, stop: Stop, window: StopWindow) -> Stop:
    """Determine why a machine stopped, for a run that no successful stop task ended.

    The cause is unknown if a missing task may have stopped the machine. Otherwise the first cause
    that fits applies: the node went down, a task is still running, no run is known, or
    whatever the tasks around the stop show.
    """
    machine = stop.machine
    run = stop.run
    is_last = run.end >= history.reader.now
    stop = Stop(machine, run, StopCause.UNKNOWN, window.time, window=window)
    if run.ending is Ending.UNKNOWN and run.node not in history.indexes:
        return stop._replace(time=0)  # backups and short runs mislead without their tasks
    stop = stop._replace(time_range=_fetch_time_range(history, run, window))
    if _may_lack_stop_task(history, run, window):
        return _fetch_stop_of_unrecorded_run(history, stop, window) or stop
    if is_last and probe_hibernated(history, stop):
        return _fetch_stop_of_unrecorded_run(history, stop, window) or stop

    boot_time, has_node_shut_down = _fetch_boot_after_stop(history, machine, run, window)
    # A node that shuts down stops each running machine with a task.
    if boot_time and window.cut_off.is_exact and not has_node_shut_down:
        time = int(min(window.time, boot_time))
        return stop._replace(
            cause=StopCause.WITH_NODE,
            time=time,
            node_boot_time=boot_time,
            window=window if stop.time_range else window.cut_off,
        )
    if _may_have_been_recovered(history, machine, run.start if boot_time else window.earliest):
        return stop
    if is_last and probe_excused_by_task(history, machine):
        return stop._replace(cause=StopCause.DURING_TASK, task=_find_running_stop(history, machine))
    # A clone has no task at all: the clone task has the ID of its source.
    if not (window.time or run in fetch_runs(history, machine)):
        return _classify_stop_without_run(history, stop, window)
    return _fetch_task_behind_stop(history, stop._replace(node_boot_time=boot_time), window)


def probe_hibernated(history: TaskHistory, stop: Stop) -> bool:
    """Whether a VM has the lock of a hibernation, and is not known to have run since.

    A resume that cannot free the saved memory leaves the lock on a running VM (`vm_start_nolock` in
    QemuServer.pm). A VM never hibernates without its task, so any other stop is none.
    """
    machine = stop.machine
    if machine.lock != HIBERNATION_LOCK or (stop.task and stop.task.type in STOP_TYPES):
        return False
    if not (stop.window and (stop.time or stop.run in fetch_runs(history, machine))):
        return True
    tasks = get_lifetime(history, machine).tasks
    hibernations = [task for task in tasks if task.operation is Operation.HIBERNATE]
    index = history.indexes.get(machine.node)
    if not (hibernations or (index and index.complete_since)):  # nothing dates the lock
        return True
    since = stop.window.earliest - RRD_TOLERANCE
    return history.find_start_of_record([machine.node]) > since or any(
        task.overlaps(since, math.inf) for task in hibernations
    )


def _fetch_time_range(history: TaskHistory, run: Run, window: StopWindow) -> Span | None:
    """If tasks are missing, only a gap in its rows links a machine's stop to the node's boot."""
    has_gap = window.metrics_end < window.latest
    if _may_lack_stop_task(history, run, window) and not has_gap:
        return None
    return fetch_range_until_boot(history, run.node, window)


def _classify_stop_without_run(history: TaskHistory, stop: Stop, window: StopWindow) -> Stop:
    arrival = get_lifetime(history, stop.machine).arrival
    if not arrival or stop.run.start > arrival.end_time:
        return stop if window.is_unread else stop._replace(cause=StopCause.NO_START)
    return stop._replace(
        cause=StopCause.RESTORED if arrival.operation is Operation.RESTORE else StopCause.NO_START,
        may_have_run=arrival.type in LIVE_ARRIVAL_TYPES and not window.covers_start,
    )


def _fetch_stop_of_unrecorded_run(
    history: TaskHistory, stop: Stop, window: StopWindow
) -> Stop | None:
    """Return the stop by a task, such as a rollback, that ended a run seen only in RRD data."""
    if stop.run.start_task or not stop.time:
        return None
    lifetime = get_lifetime(history, stop.machine)
    for task in reversed(lifetime.tasks):
        if (
            task.type in TYPES_LEAVING_MACHINE_STOPPED
            and task.succeeded
            and task.end_time != stop.run.start  # that rollback began the run
            and task.overlaps(window.earliest - RRD_TOLERANCE, window.latest)
            and task not in lifetime.migration_by_step
            and not fetch_initiator(history, stop.machine, task).may_be_backup
        ):
            run = stop.run._replace(end=task.start_time, ending=Ending.BY_TASK, stop_task=task)
            return _fetch_stop_by_task(history, stop.machine, run)
    return None


def _may_lack_stop_task(history: TaskHistory, run: Run, window: StopWindow) -> bool:
    """Whether the machine may have been stopped on another node, and moved since."""
    if run.ending is not Ending.UNKNOWN:
        return False
    return not window.time or history.complete_since > window.earliest


def _may_have_been_recovered(history: TaskHistory, machine: Machine, since: float) -> bool:
    """Whether HA may have recovered a machine on a node whose tasks are missing."""
    return machine.managed and history.complete_since > since


def _find_running_stop(history: TaskHistory, machine: Machine) -> Task | None:
    stops = (t for t in history.running if t.vm_id == machine.vm_id and t.type in STOP_TYPES)
    return next(stops, None)


def _fetch_boot_after_stop(
    history: TaskHistory, machine: Machine, run: Run, window: StopWindow
) -> tuple[float, bool]:
    """Return `Stop.node_boot_time`, and whether a shutdown preceded the node's next boot."""
    boot = fetch_next_boot(history, run.node, window.earliest)
    is_still_down = run.node in history.reader.offline
    if not (boot or is_still_down):
        return 0, False
    has_shut_down = bool(boot and boot.shutdown)
    was_taken_over = _was_taken_over(history, machine, run, window)
    if boot and (was_taken_over or boot.time <= window.latest + RRD_TOLERANCE):
        return boot.time, has_shut_down
    is_related = was_taken_over or run.end >= history.reader.now
    return math.inf if is_still_down and is_related else 0, has_shut_down


def _was_taken_over(history: TaskHistory, machine: Machine, run: Run, window: StopWindow) -> bool:
    """Whether another node failed to start a machine, or moved it on, soon after a run's end.

    A migration to that node would have ended the run, so HA took the machine from a lost node.
    """
    lifetime = get_lifetime(history, machine)
    until = min(run.end, window.latest + MAX_HA_DELAY)
    return any(
        task.type in MIGRATION_TYPES or (task.type in START_TYPES and task.failed)
        for task in lifetime.tasks
        if task.node != run.node and task not in lifetime.migration_by_step
        if not WRONG_NODE_ERROR.search(task.status or "")
        if run.start_task and window.earliest < task.start_time <= until
    )


def _fetch_task_behind_stop(history: TaskHistory, stop: Stop, window: StopWindow) -> Stop:
    """Complete a stop with the task that may have led to it, such as a failed reboot."""
    lifetime = get_lifetime(history, stop.machine)
    bounds = window.earliest, window.latest
    migration = fetch_remote_migration(history, stop.machine)
    if migration and migration.overlaps(*bounds):
        return stop._replace(cause=StopCause.BY_TASK, task=migration)
    if probe_copy_or_clone(history, stop.machine) or probe_migration_unread(history, stop.machine):
        return stop
    tasks = [task for task in lifetime.tasks if task.overlaps(*bounds)]
    if stop_by_task := _fetch_stop_of_unrecorded_run(history, stop, window):
        return stop_by_task
    if stop_by_backup := _fetch_stop_by_backup_step(history, stop, window):
        return stop_by_backup
    # Only its log shows whether a backup stopped the machine, or ran a shutdown as a step.
    backups = [*fetch_backups_during(history, lifetime, task) for task in tasks]
    if window.is_precise:
        for task in tasks:
            if task.type in STOP_AND_START_TASK_TYPES and task.failed:
                return stop._replace(cause=StopCause.BY_TASK, task=task)
        backups = fetch_backups(history, lifetime, stop.run.node, *bounds)
    logs = fetch_vzdump_logs(history.reader, backups)
    for task, log in logs.items():
        if log.fetch_error:
            return stop
        if window.is_precise and log.may_have_stopped(stop.machine.vm_id, window.earliest):
            return stop._replace(cause=StopCause.BY_BACKUP, task=task)
    stop = stop._replace(cause=StopCause.NO_STOP_TASK)
    stop = _add_expired_request(stop, window, list_failures_before(history, stop))
    if stop.expired_request or stop.time_range:
        return stop
    return stop._replace(time_range=_find_range_of_backup(history, stop, window, logs))


def _find_range_of_backup(
    history: TaskHistory, stop: Stop, window: StopWindow, logs: dict[Task, BackupLog]
) -> Span | None:
    """Return the range of a stop if a VM's metrics ended with its backup.

    If a guest powers off during its backup, qmeventd keeps QEMU alive until the backup ends. The
    window stays that of the metrics, so that an earlier failed shutdown does not excuse the stop.
    """
    if stop.machine.type != "qemu" or not stop.time:
        return None
    backups = list_backup_jobs(history, stop.run.node) + get_lifetime(history, stop.machine).backups
    earliest, latest = window.earliest - RRD_TOLERANCE, window.latest + RRD_TOLERANCE
    starts = []
    for task in backups:
        if task in logs:
            result = logs[task].results.get(stop.machine.vm_id)
            if result and earliest <= result.end_time <= latest:
                starts.append(result.start_time or task.start_time)
        elif not task.is_running and task.overlaps(window.earliest, window.latest):
            starts.append(task.start_time)  # the VM's turn can have ended at any time in the task
    start = max(min(starts, default=math.inf), stop.run.start)
    return Span(start, window.latest) if start < earliest else None


def _fetch_stop_by_backup_step(history: TaskHistory, stop: Stop, window: StopWindow) -> Stop | None:
    """Return the stop if a backup's shutdown task ended the run, at once or after its timeout."""
    machine = stop.machine
    shutdown = fetch_shutdown_without_restart(history, machine, stop.run)
    if shutdown and shutdown.overlaps(window.earliest - RRD_TOLERANCE, window.latest):
        time = shutdown.end_time
        exact = StopWindow(time, time, time, time)
        return Stop(machine, stop.run, StopCause.LEFT_OFF_BY_BACKUP, time, shutdown, window=exact)
    late_stop = _add_expired_request(stop, window, list_failures_before(history, stop))
    request = late_stop.expired_request
    if request and fetch_initiator(history, machine, request) is Initiator.BACKUP:
        return late_stop._replace(cause=StopCause.NO_STOP_TASK, is_request_by_backup=True)
    return None


def list_failures_before(history: TaskHistory, stop: Stop) -> list[Task]:
    """Return the failed tasks that an estimated stop may have followed within MAX_LATE_SHUTDOWN."""
    if not stop.window:
        return []
    since = max(stop.run.start, stop.window.earliest - MAX_LATE_SHUTDOWN)
    tasks = get_lifetime(history, stop.machine).tasks
    return [task for task in tasks if task.failed and task.overlaps(since, stop.window.latest)]


def _add_expired_request(stop: Stop, window: StopWindow, failures: list[Task]) -> Stop:
    """A machine was still running when such a task ended, so the task also narrows the window."""
    requests = [task for task in failures if task.status in EXPIRED_REQUEST_STATUSES]
    if not (requests and stop.time) or stop.node_boot_time:
        return stop
    request = requests[-1]
    window = window._replace(
        time=max(window.time, request.end_time),
        earliest=max(window.earliest, request.end_time),
        latest=max(window.latest, request.end_time),
    )
    return stop._replace(time=window.time, window=window, expired_request=request)
