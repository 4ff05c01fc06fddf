"""Determine when and why machines stopped.

Proxmox records a task for each requested stop. If a machine stopped without a task, the stop time
is estimated from the machine's RRD data.
"""

import math
from collections.abc import Collection, Iterable
from enum import Enum, auto
from functools import partial
from itertools import pairwise, takewhile
from typing import NamedTuple

from ..models import Machine, ProxmoxError
from ..tasks.history import (
    ID_REASSIGNING_OPERATIONS,
    TYPES_LEAVING_MACHINE_RUNNING,
    TYPES_LEAVING_MACHINE_STOPPED,
    TaskHistory,
)
from ..tasks.task import Task
from ..tasks.task_types import Operation
from ..text.times import DAY, MINUTE
from ..transport.cache import Ttl
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.reader import ClusterReader
from ..transport.values import parse_rows
from .backups import fetch_vzdump_logs
from .rrd import RrdRow

# These tasks stop a machine without a separate stop task, and may fail to start it again.
STOP_AND_START_TASK_TYPES = ("vzmigrate", "vzreboot", "qmrollback", "vzrollback")
RRD_TIMEFRAMES = ("hour", "day", "week", "month", "year")  # finest first
NODE_RRD_DAY_MAX: Endpoint[list[RrdRow]] = Endpoint(
    "nodes/{node}/rrddata?timeframe=day&cf=MAX", timeout=DETAIL_TIMEOUT
)


class LastRun(NamedTuple):
    """A stopped machine's last start task, and the tasks that followed it."""

    machine: Machine
    node: str  # where it ran
    start_task: Task | None  # the last start, creation or restore; None if expired
    later_tasks: list[Task]  # oldest first, including the node's bulk tasks and backup jobs
    node_boot_time: float  # the node's last boot; infinite if the node is offline
    has_full_history: bool = True  # no task since the start can be missing


class StopWindow(NamedTuple):
    """An estimate of when a machine stopped, with lower and upper bounds, in Unix time."""

    time: int
    earliest: int
    latest: float


class StopCause(Enum):
    """Why a machine is stopped."""

    UNKNOWN = auto()  # the tasks have expired or are hidden from the token
    NEVER_RAN = auto()
    RESTORED = auto()  # restored from a backup and not started since
    BY_TASK = auto()  # a stop task, or a task that failed to start it again
    IN_BULK = auto()  # a bulk shutdown, which a node also runs before it shuts down
    WITH_NODE = auto()  # the node crashed, lost power, or did not wait for the machine
    DURING_TASK = auto()  # a task is still running and may start it again
    NO_STOP_TASK = auto()  # shut down from inside, or its process exited


class StopInfo(NamedTuple):
    """When and why a machine stopped. Times are in Unix time, and 0 means unknown."""

    cause: StopCause = StopCause.UNKNOWN
    time: int = 0
    task: Task | None = None  # the task that stopped the machine, or that tried to
    node_boot_time: float = 0  # the node's next boot; infinite if the node is offline
    is_certain: bool = True  # False if the task may have "stopped" an already stopped machine
    node_memory_ratio: float = 0  # the node's memory usage at a stop without a task

    @property
    def is_time_estimated(self) -> bool:
        """True if the stop time was estimated from RRD data rather than taken from a task."""
        is_by_task = self.cause in (StopCause.BY_TASK, StopCause.IN_BULK)
        return not (is_by_task and self.task and self.task.succeeded)

    @property
    def was_intended(self) -> bool:
        """True unless the stop is known to have been unintended."""
        if self.cause is StopCause.NO_STOP_TASK:  # the guest may have shut down after a timeout
            return bool(self.task and self.task.operation is Operation.SHUTDOWN)
        if self.cause is StopCause.IN_BULK:
            return not self.node_boot_time
        if self.cause is StopCause.BY_TASK:
            return bool(
                self.task and self.task.succeeded and self.task.operation is not Operation.ROLLBACK
            )
        return self.cause is not StopCause.WITH_NODE


def fetch_last_runs(
    reader: ClusterReader, history: TaskHistory, machines: Iterable[Machine]
) -> list[LastRun]:
    """Return each stopped machine's last start task, with the tasks that came after it."""
    is_history_complete = history.is_complete(reader.nodes)
    boot_times: dict[str, float] = {}
    runs = []
    for machine in machines:
        start_task = None
        later_tasks: list[Task] = []
        for task in history.list_machine_tasks(machine):
            if task.succeeded and (
                task.type in TYPES_LEAVING_MACHINE_RUNNING
                or task.operation in ID_REASSIGNING_OPERATIONS
            ):
                start_task = task
                later_tasks = []
            else:
                later_tasks.append(task)
        # A migrated machine keeps running without a start task on its new node. If it changed
        # nodes without a migration, HA moved it after it stopped.
        while_running = takewhile(
            lambda t: t.type not in TYPES_LEAVING_MACHINE_STOPPED or t.failed, later_tasks
        )
        has_migrated = any(t.operation is Operation.MIGRATE and t.succeeded for t in while_running)
        node = machine.node if has_migrated or not start_task else start_task.node
        if node not in boot_times:
            boot_times[node] = math.inf if node in reader.offline else reader.fetch_boot_time(node)
        boot_time = boot_times[node]
        # The boot time is 0 if the token lacks the privilege that is also needed to see tasks.
        has_full_history = boot_time > 0 and (bool(start_task) or is_history_complete)
        later_tasks += history.list_node_tasks_since(
            node, start_task.start_time if start_task else 0
        )
        later_tasks.sort(key=lambda task: task.start_time)
        runs.append(LastRun(machine, node, start_task, later_tasks, boot_time, has_full_history))
    return runs


def fetch_stops(
    reader: ClusterReader, runs: list[LastRun], timeframes: Collection[str]
) -> dict[int, StopInfo]:
    """Return when and why each machine stopped, by vm_id.

    Some stop times must be estimated from RRD data. `timeframes` lists the RRD timeframes that may
    be fetched for such estimates. Example: ("hour", "day").
    """
    stops = {run.machine.vm_id: _fetch_stop_info_from_tasks(reader, run) for run in runs}
    uncertain_runs = [run for run in runs if not stops[run.machine.vm_id].is_certain]
    windows = fetch_stop_windows(reader, uncertain_runs, timeframes)
    for run in uncertain_runs:
        vm_id = run.machine.vm_id
        window = windows.get(vm_id)
        task_time = stops[vm_id].time
        if not task_time or (window and window.latest + 2 * MINUTE < task_time):
            stop = _fetch_stop_info_without_task(reader, run, window)
            # Only the absence of RRD data shows that a machine has never run.
            is_unproven = stop.cause is StopCause.NEVER_RAN and vm_id in windows
            stops[vm_id] = StopInfo() if is_unproven else stop
    return stops


def _fetch_stop_info_from_tasks(reader: ClusterReader, run: LastRun) -> StopInfo:
    """Determine when and why a machine stopped, using only the task history."""
    if run.start_task and run.start_task.operation in ID_REASSIGNING_OPERATIONS:
        is_restore = run.start_task.operation is Operation.RESTORE
        return StopInfo(StopCause.RESTORED if is_restore else StopCause.NEVER_RAN)
    for stop in _rank_stop_tasks(run):
        concurrent_tasks = [
            task
            for task in run.later_tasks
            if task.start_time <= stop.start_time <= (task.end_time or math.inf)
        ]
        if stop.type == "qmshutdown" and _fetch_backup_that_stopped_machine(
            reader, concurrent_tasks, run.machine
        ):
            continue  # the backup started the VM again, without a task
        if any(task.type == "stopall" for task in concurrent_tasks):
            boot_time = run.node_boot_time if stop.start_time < run.node_boot_time else 0
            return StopInfo(StopCause.IN_BULK, stop.start_time, stop, boot_time)
        is_instant = stop.type in ("qmstop", "qmshutdown") and stop.end_time - stop.start_time <= 1
        # Older RRD data is too coarse to verify the stop, and a node's clock may be ahead.
        is_verifiable = reader.now - DAY < stop.start_time < reader.now
        is_certain = not (is_instant and is_verifiable)
        return StopInfo(StopCause.BY_TASK, stop.start_time, stop, is_certain=is_certain)
    return StopInfo(is_certain=False)


def _rank_stop_tasks(run: LastRun) -> list[Task]:
    """Return the tasks that may have stopped a machine, with the most likely task first.

    An earlier stop task is more likely, because a later one may have found the machine stopped.
    """
    stops = [
        task
        for task in run.later_tasks
        if task.type in TYPES_LEAVING_MACHINE_STOPPED and task.succeeded
    ]
    # A rollback to a snapshot with memory may leave the machine running. The stop tasks after the
    # last rollback therefore rank first.
    rollback_indexes = [i for i, task in enumerate(stops) if task.operation is Operation.ROLLBACK]
    split = rollback_indexes[-1] + 1 if rollback_indexes else 0
    rollbacks_last = sorted(stops[:split], key=lambda task: task.operation is Operation.ROLLBACK)
    return stops[split:] + rollbacks_last


def _fetch_stop_info_without_task(
    reader: ClusterReader, run: LastRun, window: StopWindow | None
) -> StopInfo:
    """Determine why a machine stopped, for a machine that has no successful stop task."""
    time = window.time if window else 0
    next_boot = (
        math.inf if run.node_boot_time == math.inf else _find_node_boot_after_stop(run, window)
    )
    if next_boot:
        return StopInfo(StopCause.WITH_NODE, int(min(time, next_boot)), node_boot_time=next_boot)
    if run.machine.task:
        return StopInfo(StopCause.DURING_TASK, time)
    # The stop task may have expired from the history. A VM never hibernates without a task.
    if not run.has_full_history or run.machine.lock == "suspended":
        return StopInfo(time=time)
    if not run.start_task and not window:  # a clone: the clone task has the ID of its source
        return StopInfo(StopCause.NEVER_RAN)
    if window:
        concurrent_tasks = [
            task
            for task in run.later_tasks
            if task.start_time <= window.latest and task.end_time >= window.earliest
        ]
        for task in concurrent_tasks:
            if task.failed and task.type in STOP_AND_START_TASK_TYPES:
                return StopInfo(StopCause.BY_TASK, time, task)
        if backup := _fetch_backup_that_stopped_machine(reader, concurrent_tasks, run.machine):
            return StopInfo(StopCause.NO_STOP_TASK, time, backup)
    failed_shutdowns = [
        task
        for task in run.later_tasks
        if task.failed and task.operation in (Operation.SHUTDOWN, Operation.REBOOT)
    ]
    ran_before_boot = not run.start_task or run.start_task.start_time < run.node_boot_time
    return StopInfo(
        StopCause.NO_STOP_TASK,
        time,
        task=failed_shutdowns[-1] if failed_shutdowns else None,
        node_boot_time=run.node_boot_time if ran_before_boot and not window else 0,
        node_memory_ratio=_fetch_node_memory_ratio(reader, run.node, time) if window else 0,
    )


def _fetch_node_memory_ratio(reader: ClusterReader, node: str, time: int) -> float:
    """Return the fraction of a node's memory that was in use at `time`, excluding the ZFS ARC.

    Returns 0 if the fraction is unknown, as on Proxmox VE 8, which does not record the ARC size.
    """
    ratios = [
        (row["memused"] - row["arcsize"]) / row["memtotal"]
        for row in reader.fetch_list(NODE_RRD_DAY_MAX, node)
        if abs(row.get("time", 0) - time) <= MINUTE and "arcsize" in row
    ]
    return max(ratios, default=0)


def _fetch_backup_that_stopped_machine(
    reader: ClusterReader, tasks: Iterable[Task], machine: Machine
) -> Task | None:
    """Return the backup task in `tasks` that shut the machine down, if any."""
    logs = fetch_vzdump_logs(reader, [task for task in tasks if task.type == "vzdump"])
    return next((task for task, log in logs.items() if machine.vm_id in log.stopped_ids), None)


def _find_node_boot_after_stop(run: LastRun, window: StopWindow | None) -> float:
    """Return the time of the node boot directly after a machine's stop, or 0 if none."""
    if not window:
        return 0
    run_start = run.start_task.start_time if run.start_task else 0
    # The node may have booted several times since the stop. Each boot left a "startall" task.
    bulk_starts = (task.start_time for task in run.later_tasks if task.type == "startall")
    # A "startall" task after the last boot is a user's bulk start.
    boots = [run.node_boot_time, *(time for time in bulk_starts if time < run.node_boot_time)]
    # Proxmox fills RRD gaps of up to two minutes with the next values.
    matches = [boot for boot in boots if window.earliest <= boot <= window.latest + 2 * MINUTE]
    return min((boot for boot in matches if run_start < boot), default=0)


def fetch_stop_windows(
    reader: ClusterReader, runs: list[LastRun], timeframes: Collection[str]
) -> dict[int, StopWindow | None]:
    """Estimate from RRD data when each machine stopped, by vm_id.

    A machine is omitted if its RRD data does not show the stop. A machine maps to None if the
    request for its RRD data failed.
    """
    windows: dict[int, StopWindow | None] = {}
    for timeframe in timeframes:
        endpoints = {
            run.machine.vm_id: Endpoint(
                f"{run.machine.path}/rrddata?timeframe={timeframe}",
                timeout=DETAIL_TIMEOUT,
                cache_ttl=Ttl.STOP_TIME,
                throttle_per_node=True,
                parse=partial(_parse_stop_window, run, reader.now),
            )
            for run in runs
        }
        responses = reader.fetch_many(endpoints)
        for run in runs:
            response = responses[run.machine.vm_id]
            run_start = run.start_task.end_time if run.start_task else 0
            # A cached window may belong to an earlier run.
            if isinstance(response, StopWindow) and response.latest >= run_start:
                windows[run.machine.vm_id] = response
            # A machine that has never had metrics has no RRD file.
            elif isinstance(response, ProxmoxError) and "No such file" not in response.detail:
                reader.gaps.add("machine stop times", response, run.machine.node)
                windows[run.machine.vm_id] = None
        # Try the next timeframe only for the runs that ended before this timeframe begins.
        runs = [run for run in runs if responses[run.machine.vm_id] is None]
    return windows


def _parse_stop_window(run: LastRun, now: float, data: object) -> StopWindow | None:
    """Estimate from a machine's RRD data when the machine stopped.

    Returns None if the machine was not running at any time that the data covers.
    """
    rows: list[RrdRow] = parse_rows(data)
    if len(rows) < 2:
        return None
    step = rows[1]["time"] - rows[0]["time"]
    run_start = run.start_task.end_time if run.start_task else 0
    is_vm = run.machine.type == "qemu"
    backups = [task for task in run.later_tasks if is_vm and task.type == "vzdump"]
    last_running = first_stopped = 0
    for row in rows:
        time = row["time"]  # the end of the step
        if time <= run_start or "maxcpu" not in row:  # without maxcpu, nothing was measured
            continue
        is_running = "cpu" in row
        # The backup of a stopped VM starts its QEMU process, which then has metrics.
        if is_running and (first_stopped or not last_running):
            is_running = all(
                t.start_time > time or (t.end_time or now) < time - step for t in backups
            )
        if is_running or time - step < run_start:
            last_running = time
            first_stopped = 0
        elif not first_stopped:
            first_stopped = time
    if not last_running:
        return None
    half_step = step // 2  # a row shows the state that the machine had for most of the step
    latest = first_stopped - half_step if first_stopped else now
    return StopWindow(last_running, last_running - half_step, latest)


def fetch_ha_restart_times(
    reader: ClusterReader, history: TaskHistory, machine: Machine
) -> list[int]:
    """Return the times at which HA restarted a machine in the last 24 hours."""
    tasks = [
        task for task in history.list_tasks_since_creation(str(machine.vm_id)) if task.succeeded
    ]
    starts = [task for task in tasks if task.type in ("qmstart", "vzstart")]
    stop_times = [task.start_time for task in tasks if task.type in TYPES_LEAVING_MACHINE_STOPPED]
    restart_times = []
    for previous, start in pairwise(starts):
        if start.start_time <= reader.now - DAY:
            continue
        # Two starts with no stop task or node boot between them mean that HA restarted the machine.
        interruptions = (*stop_times, reader.fetch_boot_time(start.node))
        if not any(previous.start_time < time <= start.start_time for time in interruptions):
            restart_times.append(start.start_time)
    return restart_times
