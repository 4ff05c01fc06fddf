"""When nodes booted, and whether a shutdown or a crash came before each boot.

Proxmox does not record reboots, so they are inferred from tasks. A node runs a stopall task when it
shuts down and a startall task when it boots, both as root@pam. Each task's UPID contains the node's
uptime.
"""

import math
from collections.abc import Iterable
from enum import Enum, auto
from typing import NamedTuple

from ...text.times import DAY, MINUTE
from ...transport.reader import ClusterReader
from ..tasks.task import KILLED_STATUS, Task
from ..tasks.task_lists import CLUSTER_TASKS, TaskHistory, once_per_call
from ..tasks.task_types import Operation
from .stretches import build_stretches_endpoint

SAME_BOOT_TOLERANCE = 30  # seconds between two estimates of one boot time
CLOCK_TOLERANCE = 5 * MINUTE  # the cluster's data on a node may be this old, or a clock may be off
MAX_UPTIME_AT_STARTALL = 15 * MINUTE  # allows for slow hardware and the node's start delay option
MAX_UPTIME_WITHOUT_STARTALL = 2 * MINUTE  # until then, a node is still expected to run the task
MAX_SHUTDOWN_DELAY = 10 * MINUTE  # from the last machine's departure until the node is off
MAX_REBOOT_PAUSE = 5 * MINUTE  # from the end of the stopall task until the boot
MAX_METRICS_DELAY = 3 * MINUTE  # pvestatd stops early in a node's shutdown
# After the stopall task, HA stops its machines or moves them away, with no time limit.
DEPARTURES = (Operation.MIGRATE, Operation.SHUTDOWN, Operation.STOP)


class Prelude(Enum):
    """What came before a boot."""

    CRASH = auto()
    REBOOT = auto()  # a shutdown that the boot followed at once
    SHUTDOWN = auto()  # a bulk shutdown, during or after which the node may have crashed
    UNKNOWN = auto()  # the node is new, or its earlier tasks are missing


class Boot(NamedTuple):
    """One boot of a node."""

    node: str
    time: float  # seconds since 1970
    is_crash: bool  # the node had run before, and no shutdown preceded the boot
    shutdown: Task | None  # the stopall before the boot
    startup: Task | None  # the startall after the boot
    is_shutdown_unfinished: bool = False  # the node went down during the stopall or a departure

    @property
    def up_since(self) -> float:
        """The time from which the node's tasks belong to this boot, although clocks can differ."""
        return min(self.time, self.startup.start_time) if self.startup else self.time

    @property
    def may_hide_crash(self) -> bool:
        """Whether the node may have crashed during a bulk shutdown, or run on and crashed later."""
        if self.is_shutdown_unfinished:
            return True
        return bool(self.shutdown and self.time > self.shutdown.end_time + MAX_REBOOT_PAUSE)

    @property
    def prelude(self) -> Prelude:
        if self.is_crash:
            return Prelude.CRASH
        if not self.shutdown:
            return Prelude.UNKNOWN
        return Prelude.SHUTDOWN if self.may_hide_crash else Prelude.REBOOT


@once_per_call
def fetch_boots(history: TaskHistory, node: str) -> list[Boot]:
    """Return every known boot of a node, oldest first."""
    startups: list[tuple[float, Task | None]] = []
    previous_start = 0
    for task in history.list_jobs(node):
        if task.type == "startall" and task.is_by_root:
            boot_time = task.start_time - task.node_uptime
            # A second startall since the same boot is a bulk start by root.
            if task.node_uptime < MAX_UPTIME_AT_STARTALL and boot_time > previous_start:
                startups.append((boot_time, task))
            previous_start = task.start_time

    reader = history.reader
    last_boot = 0 if node in reader.offline else reader.fetch_earliest_boot_time(node)
    if last_boot and not (startups and startups[-1][0] > last_boot - SAME_BOOT_TOLERANCE):
        # The last boot has no startall yet, or one whose UPID disagrees with the node's uptime.
        startup = _find_startall_near(history.list_jobs(node), last_boot)
        latest_time = reader.fetch_boot_time(node)
        if not startup and latest_time > reader.now - MAX_UPTIME_AT_STARTALL:
            last_boot = latest_time  # it is still booting, and its clock may not have lagged before
        startups = [*(pair for pair in startups if pair[1] != startup), (last_boot, startup)]
    return [_classify_boot(history, node, time, startup) for time, startup in startups]


def _find_startall_near(jobs: list[Task], boot_time: float) -> Task | None:
    startup = None
    for task in jobs:
        if abs(task.start_time - boot_time) >= CLOCK_TOLERANCE or not task.is_by_root:
            continue
        if task.type == "startall":
            startup = task
            if task.start_time >= boot_time:
                break  # root may run another one by hand
        elif task.type == "stopall" and task.start_time < boot_time:
            startup = None  # that startall belongs to the previous boot
    return startup


def _classify_boot(history: TaskHistory, node: str, time: float, startup: Task | None) -> Boot:
    up_since = min(time, startup.start_time) if startup else time
    jobs = [job for job in history.list_jobs(node) if job.start_time < up_since]
    # Only the tasks since the last stopall show whether the node shut down.
    since = max((job.start_time for job in jobs if is_shutdown_task(job)), default=up_since)
    last_tasks = history.list_node_tasks(node, since, up_since)
    shutdown = _fetch_shutdown(history.reader, last_tasks, time)
    steps = [task for task in last_tasks if task == shutdown or task.operation in DEPARTURES]
    # A task that dies with its node fails, and gets its end only after the boot.
    is_unfinished = bool(shutdown) and any(t.failed and t.end_time >= up_since for t in steps)
    # A newly installed node has no shutdown task either. A list of tasks may also begin just after
    # the stopall, with the departures of the machines.
    ran_before = any(job.start_time < time - MINUTE for job in jobs) or any(
        task.operation not in DEPARTURES
        for task in history.list_node_tasks(node, end=time - MINUTE)
    )
    is_crash = ran_before and not shutdown and not history.is_hidden
    return Boot(node, time, is_crash, shutdown, startup, is_unfinished)


def is_shutdown_task(task: Task) -> bool:
    """Whether a task may be a node's own shutdown. A bulk shutdown by root looks the same."""
    return task.type == "stopall" and task.is_by_root


def _fetch_shutdown(reader: ClusterReader, tasks: Iterable[Task], until: float) -> Task | None:
    """Return the stopall task with which a node's tasks end, unless the node went on running.

    `tasks` must be oldest first. `until` is the node's next boot, or the current time.
    """
    shutdown = None
    last_activity = 0
    for task in tasks:
        if is_shutdown_task(task):
            shutdown = task
        if task == shutdown or task.operation in DEPARTURES:
            last_activity = max(last_activity, task.end_time or task.start_time)
        elif shutdown:
            is_late = task.start_time > last_activity + MAX_SHUTDOWN_DELAY
            # A node that is shutting down can refuse a start. One that it cut off was under way.
            was_refused = task.failed and task.status != KILLED_STATUS
            is_resumed = is_late or (task.operation is Operation.START and not was_refused)
            has_ended = task.start_time > (shutdown.end_time or math.inf)
            if task.type == "startall" or (has_ended and is_resumed):
                shutdown = None
    metrics_end = last_activity + MAX_METRICS_DELAY
    if shutdown and _probe_running(reader, shutdown.node, metrics_end, until):
        return None
    return shutdown


def _probe_running(reader: ClusterReader, node: str, start: float, end: float) -> bool:
    """Whether the last week's RRD data shows that a node ran for a whole row between two times."""
    if start >= end or end < reader.now - 7 * DAY:
        return False
    timeframe = "day" if start > reader.now - DAY else "week"
    return any(
        stretch.is_running and min(stretch.end, end) - max(stretch.start, start) > stretch.step
        for stretch in reader.fetch_list(build_stretches_endpoint(f"nodes/{node}", timeframe))
    )


def fetch_last_shutdown(reader: ClusterReader, node: str) -> Task | None:
    """Return the stopall task of a node that is down, or None if the node did not shut down."""
    # TaskHistory omits the tasks that were still running when their node went down.
    tasks = [task for task in reader.fetch_list(CLUSTER_TASKS) if task.node == node]
    return _fetch_shutdown(reader, sorted(tasks, key=lambda task: task.start_time), reader.now)


def probe_shutting_down(history: TaskHistory, node: str) -> bool:
    """Whether an online node has run its stopall task, and is still stopping or moving machines.

    That includes the ten minutes after the last departure, and any time in which pvestatd stays
    silent: a machine that cannot move holds up the shutdown without a task.
    """
    reader = history.reader
    bulk_actions = (job for job in history.list_jobs(node) if job.type in ("startall", "stopall"))
    jobs = [job for job in bulk_actions if job.type == "startall" or is_shutdown_task(job)]
    if not jobs or not is_shutdown_task(stopall := jobs[-1]):
        return False
    tasks = history.list_node_tasks(node, stopall.start_time)
    last_departure = stopall.end_time or math.inf
    for task in tasks:
        if task.operation in DEPARTURES and task.start_time < last_departure + MAX_SHUTDOWN_DELAY:
            last_departure = max(last_departure, task.end_time or math.inf)
    if last_departure < reader.now - MAX_SHUTDOWN_DELAY and node in reader.reporting:
        return False
    is_shutdown = last_departure == math.inf or _fetch_shutdown(reader, tasks, reader.now)
    return bool(is_shutdown) and stopall.start_time > reader.fetch_boot_time(node)


def fetch_next_boot(history: TaskHistory, node: str, time: float) -> Boot | None:
    """Return a node's first boot after `time`."""
    return next((boot for boot in fetch_boots(history, node) if boot.time > time), None)


def probe_booting(history: TaskHistory, node: str) -> bool:
    """Return True if a node has just booted and has not finished starting its machines."""
    if node in history.reader.offline or not (boots := fetch_boots(history, node)):
        return False
    last = boots[-1]
    if last.startup:
        return last.startup.is_running
    return last.time > history.reader.now - MAX_UPTIME_WITHOUT_STARTALL
