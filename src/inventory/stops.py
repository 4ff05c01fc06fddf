"""What ended the last run of machines that are off, and when.

Their tasks tell: Proxmox writes one for each stop. If there is none since a machine's last start,
its figures tell when it went off.
"""

import math
from collections.abc import Collection, Iterable
from enum import Enum, auto
from functools import partial
from itertools import pairwise, takewhile
from typing import Any, NamedTuple

from ..models import Machine, ProxmoxError
from ..tasks.history import IDENTITY_RESETS, START_TYPES, STOP_TYPES, TaskHistory
from ..tasks.task import Operation, Task
from ..text.times import DAY, MINUTE
from ..transport.cache import Ttl
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.reader import ClusterReader
from ..transport.values import parse_rows
from .backups import fetch_task_logs

# These stop a machine within their own task, and may fail to start it again.
RESTARTING = ("vzmigrate", "vzreboot", "qmrollback", "vzrollback")
RRD_TIMEFRAMES = (
    "hour",
    "day",
    "week",
    "month",
    "year",
)  # of figures, from the finest to the roughest
NODE = Endpoint("nodes/{node}/rrddata?timeframe=day&cf=MAX", timeout=DETAIL_TIMEOUT)


class LastRun(NamedTuple):
    """The last run of a machine that is off, as the nodes remember it."""

    machine: Machine
    node: str  # where it ran
    start_task: Task | None  # or what made it, if it has not run since. None if forgotten
    later_tasks: list[Task]  # oldest first, with all those of the node for several machines
    node_boot_time: float  # when the node booted last, in seconds since 1970. Infinite if it is off
    has_full_history: bool = True  # whether all tasks since the start are, or all there ever were


class StopWindow(NamedTuple):
    """When a run ended, as its figures tell, in seconds since 1970."""

    time: int
    earliest: int
    latest: float


class StopCause(Enum):
    UNKNOWN = auto()  # its tasks are forgotten, or hidden from the token
    NEVER_RAN = auto()
    RESTORED = auto()  # and not started since
    BY_TASK = auto()  # also by one that was to start it again, and failed
    IN_BULK = auto()  # with others of its node, which that also does before it goes down
    WITH_NODE = auto()  # that crashed, lost its power, or did not wait for it
    DURING_TASK = auto()  # while a task runs on it, which may start it again
    NO_STOP_TASK = auto()  # nobody stopped it through Proxmox


class StopInfo(NamedTuple):
    """What ended a run. Times are in seconds since 1970, 0 is unknown."""

    cause: StopCause = StopCause.UNKNOWN
    time: int = 0
    task: Task | None = None  # that stopped it, or of a machine that went off alone, tried to
    node_boot_time: float = 0  # when its node booted after that, infinite if that is off
    is_sure: bool = True  # else it may have been off already: Proxmox stops it then, too
    node_memory_ratio: float = 0  # how full its node's was when it went off alone, 0 if unknown

    @property
    def was_intended(self) -> bool:
        """Whether somebody wanted it to be off, as far as that is known."""
        if self.cause is StopCause.NO_STOP_TASK:  # the guest may have obeyed late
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
    """Return the last runs of machines that are off."""
    runs, is_whole = [], history.is_complete(reader.nodes)
    for machine in machines:
        start, later = None, list[Task]()
        for task in history.for_machine(machine):
            if task.succeeded and (task.type in START_TYPES or task.operation in IDENTITY_RESETS):
                start, later = task, []
            else:
                later.append(task)
        # After a migration, it runs on without a task there. Without one, HA has moved it.
        ran = takewhile(lambda task: task.type not in STOP_TYPES or task.failed, later)
        has_moved = any(task.operation is Operation.MIGRATE and task.succeeded for task in ran)
        node = machine.node if has_moved or not start else start.node
        booted = math.inf if node in reader.offline else reader.fetch_boot_time(node)
        is_known = booted > 0 and (bool(start) or is_whole)  # 0 without the right to see tasks
        later = sorted(
            later + history.node_level_tasks.get(node, []), key=lambda task: task.start_time
        )
        runs.append(LastRun(machine, node, start, later, booted, is_known))
    return runs


def fetch_stops(
    reader: ClusterReader, runs: list[LastRun], frames: Collection[str]
) -> dict[int, StopInfo]:
    """Return by vm_id what stopped each machine, as tasks and these figures tell."""
    stops = {run.machine.vm_id: _read_stop(reader, run) for run in runs}
    unsure = [run for run in runs if not stops[run.machine.vm_id].is_sure]
    ends = fetch_stop_windows(reader, unsure, frames)
    for run in unsure:
        end, stop = ends.get(run.machine.vm_id), stops[run.machine.vm_id]
        if not stop.time or (end and end.latest + 2 * MINUTE < stop.time):
            stops[run.machine.vm_id] = _explain(reader, run, end)
    return stops


def _read_stop(reader: ClusterReader, run: LastRun) -> StopInfo:
    """Return the first stop after the last start: what is off can be stopped again."""
    if run.start_task and run.start_task.operation in IDENTITY_RESETS:
        return StopInfo(
            StopCause.RESTORED
            if run.start_task.operation is Operation.RESTORE
            else StopCause.NEVER_RAN
        )
    stops = [task for task in run.later_tasks if task.type in STOP_TYPES and task.succeeded]
    # After a rollback, it may have gone on from saved memory. So what came later counts first.
    last = max(
        (n for n, task in enumerate(stops, 1) if task.operation is Operation.ROLLBACK), default=0
    )
    for stop in stops[last:] + sorted(
        stops[:last], key=lambda task: task.operation is Operation.ROLLBACK
    ):
        jobs = [
            job
            for job in run.later_tasks
            if job.start_time <= stop.start_time <= (job.end_time or math.inf)
        ]
        if stop.type == "qmshutdown" and _find_backup(reader, jobs, run.machine):
            continue  # the backup started the VM again, without a task
        if "stopall" in [job.type for job in jobs]:
            booted = run.node_boot_time if stop.start_time < run.node_boot_time else 0
            return StopInfo(StopCause.IN_BULK, stop.start_time, stop, booted)
        is_quick = stop.type in ("qmstop", "qmshutdown") and stop.end_time - stop.start_time <= 1
        # Figures of older ones are too rough, and a clock may be ahead.
        is_sure = not (is_quick and reader.now - DAY < stop.start_time < reader.now)
        return StopInfo(StopCause.BY_TASK, stop.start_time, stop, is_sure=is_sure)
    return StopInfo(is_sure=False)


def _explain(reader: ClusterReader, run: LastRun, end: StopWindow | None) -> StopInfo:
    """Say what is known of a machine that nobody is known to have stopped."""
    time = end.time if end else 0
    if boot := math.inf if run.node_boot_time == math.inf else _find_boot(run, end):
        return StopInfo(StopCause.WITH_NODE, int(min(time, boot)), node_boot_time=boot)
    if run.machine.task:
        return StopInfo(StopCause.DURING_TASK, time)
    # The node may have forgotten who stopped it. A VM does not hibernate by itself.
    if not run.has_full_history or run.machine.lock == "suspended":
        return StopInfo(time=time)
    if not run.start_task and not end:  # a clone: its task has the id of its source
        return StopInfo(StopCause.NEVER_RAN)
    if end:
        during = [
            t for t in run.later_tasks if t.start_time <= end.latest and t.end_time >= end.earliest
        ]
        if own := [task for task in during if task.failed and task.type in RESTARTING]:
            return StopInfo(StopCause.BY_TASK, time, own[0])
        if backup := _find_backup(reader, during, run.machine):
            return StopInfo(StopCause.NO_STOP_TASK, time, backup)
    failed = [
        task
        for task in run.later_tasks
        if task.failed and task.operation in (Operation.SHUTDOWN, Operation.REBOOT)
    ]
    ran_before = not run.start_task or run.start_task.start_time < run.node_boot_time
    booted = run.node_boot_time if ran_before and not end else 0
    memory = _find_fullness(reader, run.node, time) if end else 0
    return StopInfo(
        StopCause.NO_STOP_TASK,
        time,
        failed[-1] if failed else None,
        booted,
        node_memory_ratio=memory,
    )


def _find_fullness(reader: ClusterReader, node: str, time: int) -> float:
    """Return how full a node's memory was around a time, without ZFS's cache, which gives way.

    Returns 0 if that is unknown, as before Proxmox VE 9.
    """
    near = [
        row for row in reader.fetch_list(NODE, node) if abs(row.get("time", 0) - time) <= MINUTE
    ]
    known = [row for row in near if "arcsize" in row]
    return max(((row["memused"] - row["arcsize"]) / row["memtotal"] for row in known), default=0)


def _find_backup(reader: ClusterReader, tasks: Iterable[Task], machine: Machine) -> Task | None:
    """Return one of these tasks that shut a machine down to back it up."""
    logs = fetch_task_logs(reader, [task for task in tasks if task.type == "vzdump"])
    return next((task for task, log in logs.items() if machine.vm_id in log.stopped), None)


def _find_boot(run: LastRun, end: StopWindow | None) -> float:
    """Return when the node booted right after a run had ended, 0 if it did not.

    It may have booted again since. Each time, it starts what should run.
    """
    started = run.start_task.start_time if run.start_task else 0
    starts = (task.start_time for task in run.later_tasks if task.type == "startall")
    # Later ones than the last boot are somebody's bulk start.
    boots = [run.node_boot_time, *(began for began in starts if began < run.node_boot_time)]
    # Proxmox fills up to two minutes without figures with the next ones.
    near = [each for each in boots if end and end.earliest <= each <= end.latest + 2 * MINUTE]
    return min((boot for boot in near if started < boot), default=0)


def fetch_stop_windows(
    reader: ClusterReader, runs: list[LastRun], frames: Collection[str]
) -> dict[int, StopWindow]:
    """GET {machine}/rrddata: when machines went off, by vm_id, where their figures tell."""
    now, ends = reader.now, dict[int, StopWindow]()
    for frame in frames:
        endpoints = {
            run.machine.vm_id: Endpoint(
                f"{run.machine.path}/rrddata?timeframe={frame}",
                timeout=DETAIL_TIMEOUT,
                cache_ttl=Ttl.STOP_TIME,
                throttle_per_node=True,
                parse=partial(_read_end, run, now),
            )
            for run in runs
        }
        told = reader.fetch_many(endpoints)
        for run in runs:
            end, started = told[run.machine.vm_id], run.start_task.end_time if run.start_task else 0
            if (
                isinstance(end, StopWindow) and end.latest >= started
            ):  # else it is of an earlier run
                ends[run.machine.vm_id] = end
            # A machine that has never had metrics has no RRD file.
            elif isinstance(end, ProxmoxError) and "No such file" not in end.detail:
                reader.gaps.add("when machines stopped", end, run.machine.node)
        # A rougher frame shows no later end, and a node that does not answer has none.
        runs = [run for run in runs if told[run.machine.vm_id] is None]
    return ends


def _read_end(run: LastRun, now: float, answer: Any) -> StopWindow | None:
    """Return None if the run ended before these rows."""
    rows = parse_rows(answer)
    if len(rows) < 2:
        return None
    length = rows[1]["time"] - rows[0]["time"]
    half = length // 2  # a row shows the machine as it was for most of the time
    started = run.start_task.end_time if run.start_task else 0
    is_vm = run.machine.type == "qemu"
    backups = [task for task in run.later_tasks if is_vm and task.type == "vzdump"]
    on = off = 0
    for row in rows:
        time = row["time"]  # of its end
        if time <= started or "maxcpu" not in row:  # nobody measured anything
            continue
        runs = "cpu" in row
        if runs and (off or not on):  # a backup starts the QEMU of a VM that is off
            runs = all(t.start_time > time or (t.end_time or now) < time - length for t in backups)
        if runs or time - length < started:
            on, off = time, 0
        elif not off:
            off = time
    return StopWindow(on, on - half, off - half if off else now) if on else None


def fetch_ha_restarts(reader: ClusterReader, history: TaskHistory, machine: Machine) -> list[int]:
    """Return when a machine was started in the last day although nobody had stopped it.

    That is what HA does. The first start after a boot of the node is none.
    """
    tasks = [task for task in history.since_creation(str(machine.vm_id)) if task.succeeded]
    starts = [task for task in tasks if task.type in ("qmstart", "vzstart")]
    stops = [task.start_time for task in tasks if task.type in STOP_TYPES]
    return [
        start.start_time
        for before, start in pairwise(starts)
        if start.start_time > reader.now - DAY
        and not any(
            before.start_time < t <= start.start_time
            for t in (*stops, reader.fetch_boot_time(start.node))
        )
    ]
