"""When each machine ran, on which node, and what started and stopped it.

A run is derived from the machine's tasks and its node's boots. A guest that crashes or shuts itself
down leaves no task, so the tasks only give the latest time at which such a run ended. `stops`
narrows that time down.
"""

import math
from bisect import bisect_left, bisect_right
from enum import Enum, auto
from functools import partial
from operator import attrgetter
from typing import NamedTuple

from ...models import Machine
from ...text.times import DAY, MINUTE
from ...transport.reader import OPTIONAL_NODE_STATUS, ClusterReader
from ..tasks.logs import fetch_vzdump_logs
from ..tasks.task import Task
from ..tasks.task_lists import TYPES_LEAVING_MACHINE_STOPPED, TaskHistory, once_per_call
from ..tasks.task_types import Operation
from .boots import fetch_next_boot
from .lifetimes import (
    LIFECYCLE_TYPES,
    MAX_HA_DELAY,
    MIGRATION_TYPES,
    START_TYPES,
    STOP_TYPES,
    Lifetime,
    get_lifetime,
)
from .migrations import find_start_on_target, has_failed_to_move

TYPES_NEEDING_RUNNING_VM = ("qmreset", "qmpause", "qmresume")
MAX_RESTART_DELAY = 15  # the reboot task of a VM only shuts it down; a start task follows
MAX_BACKUP_RESTART_DELAY = 2 * MINUTE  # stop mode takes seconds for a VM without disks to back up
UPTIME_TOLERANCE = 2 * MINUTE  # between a task and the start that a machine's uptime shows


class Ending(Enum):
    """How a run ended."""

    RUNNING = auto()
    BY_TASK = auto()
    MIGRATED = auto()
    RESTARTED = auto()  # the uptime shows a restart that has no task
    NO_TASK = auto()  # the tasks are complete, and none stopped the machine
    UNKNOWN = auto()  # a task may be missing


class Run(NamedTuple):
    """A time for which a machine ran on one node. Times are in seconds since 1970.

    Attributes:
        start: When the run began. Without a `start_task`, this is the earliest possible time.
        start_task: The task that started the machine or migrated it to the node.
        lost_node: Set if root@pam started the machine although nothing had stopped it and nobody
            had asked HA to, as HA does after a failure. The value is the node of the previous run.
        end: When the run ended. For NO_TASK and UNKNOWN, this is the latest possible time.
        stop_task: The task that ended the run. If HA acted on a request, this is the request.
        is_assumed: The only sign of the run is a stop that may have found the VM stopped.
    """

    node: str
    start: float
    start_task: Task | None = None
    lost_node: str = ""
    end: float = math.inf
    ending: Ending = Ending.RUNNING
    stop_task: Task | None = None
    is_assumed: bool = False


class RunHistory(NamedTuple):
    """The runs of one lifetime, as far as tasks and boots show them.

    Attributes:
        runs: Oldest first. The last run is RUNNING if no task or boot has ended it.
        idle_tasks: The stops and reboots that ended no run on record. They found the machine
            stopped, unless a failed start or a live arrival had left it running.
        doubtful_tasks: The other instant stops that no known run preceded. Their effect is unknown.
        may_run_since: If the machine may be running without a run on record, the earliest start.
    """

    runs: list[Run]
    idle_tasks: set[Task]
    doubtful_tasks: set[Task]
    may_run_since: float | None


@once_per_call
def fetch_run_history(history: TaskHistory, lifetime: Lifetime) -> RunHistory:
    """Return the runs of a machine, which may have been destroyed, back to `history.horizon`."""
    tracker = _RunTracker(history, lifetime)
    steps = lifetime.migration_by_step
    tasks = [task for task in lifetime.tasks if task not in steps] if steps else lifetime.tasks
    # Nothing before a start affects the runs that follow it.
    first = bisect_left(tasks, history.horizon, key=attrgetter("start_time")) - 1
    while first > 0 and not (tasks[first].type in START_TYPES and tasks[first].status == "OK"):
        first -= 1
    for task in tasks[max(first, 0) :]:
        tracker.follow(task)
    tracker.end_run_at_boot(math.inf)
    runs = [*tracker.runs, tracker.current] if tracker.current else tracker.runs
    return RunHistory(runs, tracker.idle_tasks, tracker.doubtful_tasks, tracker.may_run_since)


def fetch_runs(history: TaskHistory, machine: Machine) -> list[Run]:
    """Return the runs of an existing machine, oldest first, completed by its current status."""
    now = history.reader.now
    lifetime = get_lifetime(history, machine)
    runs, _, _, may_run_since = fetch_run_history(history, lifetime)
    started = now - (machine.uptime or 0)
    if not runs or runs[-1].ending is not Ending.RUNNING:
        if not machine.runs:
            return runs
        if may_run_since is not None:  # an arrival on the node would have left a start task
            on_record_since = history.find_start_of_record([machine.node])
            started = min(started, max(may_run_since, on_record_since))
        return [*runs, Run(machine.node, started)]

    *earlier, last = runs
    if not machine.runs:
        is_complete = history.find_start_of_record([last.node, machine.node]) < now
        ending = Ending.NO_TASK if machine.status == "stopped" and is_complete else Ending.UNKNOWN
        return [*earlier, last._replace(end=max(now, last.start), ending=ending)]
    if last.node != machine.node:
        ending = Ending.UNKNOWN
    elif _probe_restart_by_each_clock(history, machine, last, started):
        ending = Ending.RESTARTED
    else:
        return runs
    return [*earlier, last._replace(end=started, ending=ending), Run(machine.node, started)]


def _probe_restart_by_each_clock(
    history: TaskHistory, machine: Machine, run: Run, time: float
) -> bool:
    """Whether an uptime shows a restart both by the call's clock and by the node's."""
    is_restart = partial(_probe_restart_without_task, history, machine, run)
    if not is_restart(time):
        return False
    lag, lead = history.reader.fetch_clock_tolerance(machine.node)
    return is_restart(time - lag) and is_restart(time + lead)


def _probe_restart_without_task(
    history: TaskHistory, machine: Machine, run: Run, time: float
) -> bool:
    """Whether a machine's uptime, which began at `time`, shows a restart that has no task."""
    if not (machine.uptime and run.start_task) or time < run.start + UPTIME_TOLERANCE:
        return False
    if not (machine.live or _probe_reports_uptimes(history.reader, machine.node)):
        return False
    lifetime = get_lifetime(history, machine)
    bounds = time - UPTIME_TOLERANCE, time + UPTIME_TOLERANCE
    return (
        machine.node in history.indexes
        and history.complete_since <= time  # no migration is missing
        and not any(task.overlaps(*bounds) for task in lifetime.tasks)
        and not fetch_backups(history, lifetime, run.node, *bounds)  # stop mode has no start task
    )


def _probe_reports_uptimes(reader: ClusterReader, node: str) -> bool:
    """Whether a node's uptimes in /cluster/resources are current. They stop if pvestatd hangs."""
    if node not in reader.reporting or reader.fetch_error(OPTIONAL_NODE_STATUS, node):
        return False
    return not reader.pvestatd.probe_overdue(node)


def has_bulk_shutdown(history: TaskHistory, node: str, user: str, time: float) -> bool:
    """Whether a user's bulk shutdown was running on a node at a time."""
    return any(
        job.type == "stopall" and job.user == user and job.overlaps(time, time)
        for job in history.list_jobs(node)
    )


@once_per_call
def list_backup_jobs(history: TaskHistory, node: str) -> list[Task]:
    """Return a node's backup tasks for several machines, oldest first."""
    return [task for task in history.list_jobs(node) if task.operation is Operation.BACKUP]


@once_per_call
def _list_long_backup_jobs(history: TaskHistory, node: str) -> list[Task]:
    jobs = list_backup_jobs(history, node)
    return [job for job in jobs if job.overlaps(job.start_time + DAY, math.inf)]


def fetch_backups(
    history: TaskHistory, lifetime: Lifetime, node: str, start: float, end: float
) -> list[Task]:
    """Return the backup tasks from `start` to `end` that may have included a machine on a node.

    A job that had run for over a day by `start` may have hung at another machine. It counts only if
    its log shows that it shut this machine down, and for a day after that machine's turn, because
    a wait for the lock shifts the log's times.
    """
    jobs = list_backup_jobs(history, node)
    get_start = attrgetter("start_time")
    first = bisect_left(jobs, start - DAY, key=get_start)
    tasks = jobs[first : bisect_right(jobs, end, key=get_start)] + lifetime.backups
    for job in _list_long_backup_jobs(history, node):
        if job.start_time < start - DAY and job.overlaps(start, end):
            log = fetch_vzdump_logs(history.reader, [job])[job]
            result = log.results.get(lifetime.vm_id)
            is_long_over = result and result.end_time < start - DAY
            if lifetime.vm_id in log.stopped_ids and not is_long_over:
                tasks.append(job)
    return [task for task in tasks if task.overlaps(start, end)]


def fetch_backups_during(history: TaskHistory, lifetime: Lifetime, task: Task) -> list[Task]:
    """Return the backups that may have run a task as a step: in stop mode, they shut VMs down."""
    if task.type != "qmshutdown" or not task.is_by_root:
        return []
    return fetch_backups(history, lifetime, task.node, task.start_time, task.start_time)


def is_instant(task: Task) -> bool:
    """Whether a task may have found its VM stopped. Such a stop succeeds at once."""
    return task.type in ("qmstop", "qmshutdown") and task.end_time - task.start_time <= 1


def has_moved_without_migration(lifetime: Lifetime, last: Run, start: Task) -> bool:
    """Whether a start came soon after a run on another node, with no migration between them."""
    return (
        last.node != start.node
        and start.start_time - last.end < MAX_HA_DELAY
        and not any(
            task.type in MIGRATION_TYPES and task.overlaps(last.end, start.start_time)
            for task in lifetime.tasks
        )
    )


class _RunTracker:
    """Follows a machine's tasks in order, and collects the machine's runs."""

    def __init__(self, history: TaskHistory, lifetime: Lifetime) -> None:
        self._history = history
        self._lifetime = lifetime
        self._next_boot = math.inf  # of the current run's node
        self._last_end = lifetime.start  # of the latest run
        self._last_rollback = math.inf
        self._backup_shutdown: Task | None = None  # the latest that a backup may have run
        self.runs: list[Run] = []
        self.current: Run | None = None
        self.idle_tasks: set[Task] = set()
        self.doubtful_tasks: set[Task] = set()
        self.may_run_since: float | None = lifetime.start

    def follow(self, task: Task) -> None:
        self.end_run_at_boot(task.start_time)
        if task.type in MIGRATION_TYPES and not task.is_running:
            self._follow_migration(task)
        elif not task.succeeded:
            if task.type in START_TYPES and not self.current and self.may_run_since is None:
                self.may_run_since = task.start_time  # a start can work although its task fails
        elif task.type in TYPES_NEEDING_RUNNING_VM or task.found_machine_running:
            self._confirm_running(task)
        elif task.type in START_TYPES:
            self._follow_start(task)
        elif task.type == "vzreboot":
            self._confirm_running(task)
            self._end_run(task.start_time, Ending.BY_TASK, task)
            self._begin_run(Run(task.node, task.start_time, task))
        elif task.type in TYPES_LEAVING_MACHINE_STOPPED and task.guest_type:  # not a request to HA
            self._follow_stop(task)
        elif task.type in LIFECYCLE_TYPES:
            self._end_run(task.start_time, Ending.NO_TASK)
            if task.operation is Operation.RESTORE:  # a live restore starts the VM without a task
                self.may_run_since = task.start_time

    def end_run_at_boot(self, time: float) -> None:
        """End the current run if its node booted before `time`."""
        if self.current and self._next_boot < time:
            self._end_run(self._next_boot, Ending.NO_TASK)

    def _follow_start(self, task: Task) -> None:
        if reboot := self._find_reboot_during(task):
            self._follow_start_during_reboot(task, reboot)
            return
        # A backup that needs no QEMU starts the VM with a task. That shows that it had stopped.
        shutdown = self._backup_shutdown
        if shutdown and self._is_start_after(task, shutdown):
            self._end_run(shutdown.start_time, Ending.BY_TASK, shutdown)
        is_unrequested = task.is_by_root and task not in self._lifetime.request_by_task
        # HA recovers a machine after two minutes, by when its node may have booted again.
        was_cut_off = self.current or (self.runs and self._was_cut_off_on_other_node(task))
        self._end_run(task.start_time, Ending.NO_TASK)
        lost_node = self.runs[-1].node if is_unrequested and was_cut_off else ""
        self._begin_run(Run(task.node, task.start_time, task, lost_node))

    def _is_start_after(self, start: Task, shutdown: Task) -> bool:
        """Whether root started a VM just after a shutdown within its current run."""
        is_in_run = self.current is not None and self.current.start <= shutdown.start_time
        is_soon = start.start_time <= shutdown.end_time + MAX_BACKUP_RESTART_DELAY
        return is_in_run and is_soon and start.is_by_root

    def _find_reboot_during(self, start: Task) -> Task | None:
        """Return the reboot task that was running when a start began."""
        for task in self._lifetime.reboots:
            if task.node == start.node and task.overlaps(start.start_time, start.start_time):
                return task
        return None

    def _follow_start_during_reboot(self, start: Task, reboot: Task) -> None:
        """HA can see a machine as stopped in the middle of its reboot, and start it itself."""
        if self.current and self.current.start_task == reboot:
            return  # a container's reboot has already begun the new run
        self._end_run(reboot.start_time, Ending.BY_TASK, reboot)
        self._begin_run(Run(start.node, start.start_time, start))

    def _was_cut_off_on_other_node(self, start: Task) -> bool:
        last = self.runs[-1]
        is_cut_off = last.ending is Ending.NO_TASK
        return is_cut_off and has_moved_without_migration(self._lifetime, last, start)

    def _follow_stop(self, task: Task) -> None:
        is_requested = task in self._lifetime.request_by_task
        if not is_requested and fetch_backups_during(self._history, self._lifetime, task):
            self._confirm_running(task)  # a backup starts the VM again, usually without a task
            self._backup_shutdown = task
            return
        if self._is_duplicate(task):
            self.idle_tasks.add(task)
        elif self.current or self._suggests_unrecorded_run(task):
            # A bulk shutdown skips stopped machines (`create_stop_worker` in API2/Nodes.pm).
            is_assumed = is_instant(task) and not has_bulk_shutdown(
                self._history, task.node, task.user, task.start_time
            )
            self._confirm_running(task, is_assumed)
            request = self._lifetime.find_certain_request(task)
            self._end_run(task.start_time, Ending.BY_TASK, request or task)
            if self.runs[-1].is_assumed:
                self.doubtful_tasks.add(task)
        elif is_instant(task):
            is_complete = self._history.complete_since <= self._last_end
            (self.idle_tasks if is_complete else self.doubtful_tasks).add(task)
        if task.operation is Operation.ROLLBACK:  # a snapshot with memory resumes the VM
            self._last_rollback = task.start_time
            self.may_run_since = task.start_time

    def _is_duplicate(self, stop: Task) -> bool:
        """Whether another task at the same time stopped the machine."""
        if stop.operation is Operation.REBOOT:
            return self._is_overtaken(stop)
        last_stop = self.runs[-1].stop_task if self.runs and not self.current else None
        return bool(last_stop and stop.type in STOP_TYPES and stop.start_time < last_stop.end_time)

    def _suggests_unrecorded_run(self, stop: Task) -> bool:
        """Whether a stop task suggests that the machine ran, although no start is on record."""
        if stop.operation is Operation.ROLLBACK:
            return False
        if stop.guest_type == "lxc" or stop.operation is Operation.REBOOT:
            return True  # Proxmox refuses these requests for a stopped machine
        if self.may_run_since is not None:
            # Most forced stops are instant too, so that counts only against a failed start or a
            # restore, after which a machine is rarely running.
            is_likely = self.may_run_since in (self._lifetime.start, self._last_rollback)
            return is_likely or not is_instant(stop)
        return self._history.find_start_of_record([stop.node]) > self._last_end

    def _is_overtaken(self, reboot: Task) -> bool:
        """Whether a stop at the same time left a VM's reboot with nothing to do."""
        tasks = self._lifetime.tasks
        was_stopped = any(
            task.type in STOP_TYPES
            and task.succeeded
            and task.start_time <= reboot.end_time
            and task.end_time > reboot.start_time
            for task in tasks
        )
        return was_stopped and not any(
            task.operation is Operation.START
            and task.is_by_root
            and 0 <= task.start_time - reboot.end_time <= MAX_RESTART_DELAY
            for task in tasks
        )

    def _follow_migration(self, task: Task) -> None:
        if has_failed_to_move(self._lifetime, task):
            return
        arrival = find_start_on_target(self._lifetime, task)
        if arrival and arrival.succeeded:
            self._confirm_running(task)
            self._end_run(task.end_time, Ending.MIGRATED, task)
            self._begin_run(Run(arrival.node, task.end_time, task))
        elif arrival:
            if arrival.type == "vzstart":  # a container is stopped for its migration
                self._end_run(task.start_time, Ending.BY_TASK, task)
        elif self._history.complete_since <= task.start_time:
            self._end_run(task.start_time, Ending.NO_TASK)  # an offline migration
        else:  # the tasks of the target node may be missing
            self._end_run(task.end_time, Ending.UNKNOWN)
            self.may_run_since = task.end_time

    def _confirm_running(self, task: Task, is_assumed: bool = False) -> None:
        """Begin a run without a start task, unless the machine is known to run on a task's node."""
        if self.current and self.current.node == task.node:
            return
        if self.current:
            self._end_run(task.start_time, Ending.UNKNOWN)
        since = self._last_end if self.may_run_since is None else self.may_run_since
        on_record_since = min(self._history.find_start_of_record([task.node]), task.start_time)
        run = Run(task.node, max(since, on_record_since), is_assumed=is_assumed)
        self._begin_run(run, task.start_time)

    def _begin_run(self, run: Run, seen_at: float = 0) -> None:
        self.current = run
        self.may_run_since = None
        boot = fetch_next_boot(self._history, run.node, seen_at or run.start)
        self._next_boot = boot.time if boot else math.inf

    def _end_run(self, time: float, ending: Ending, task: Task | None = None) -> None:
        if ending is Ending.NO_TASK and self._history.is_hidden:
            ending = Ending.UNKNOWN
        if self.current:
            self.runs.append(self.current._replace(end=time, ending=ending, stop_task=task))
            self._last_end = time
        self.current = None
        self.may_run_since = None
