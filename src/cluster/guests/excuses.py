"""Decides whether a stopped machine may be off. A history that fits no excuse is a problem.

Known limits:

- A forgotten task excuses nothing, so a machine whose shutdown is forgotten is a problem. So is a
  new clone on a node that has forgotten tasks, except in its first hour if its log names its ID.
- A guest counts as having obeyed a shutdown that timed out unless its RRD data rules that out. Old
  rows are too coarse to rule out hours or, in Proxmox VE 8, days.
- A successful shutdown is not compared with RRD data, which would cost requests on a healthy
  cluster. It therefore excuses a guest that was started outside Proxmox since, as by lxc-start.
- A Stop that is sent to a dead VM counts as a request to stay off a day later.
- A shutdown by a stop mode backup or by the node is no excuse, because the machine should have come
  back. Nor is a user's shutdown before a node's reboot, if the bulk start then hangs.
"""

from enum import Enum, auto

from ...models import Machine
from ...text.times import DAY, HOUR, MINUTE, WEEK
from ..history.boots import fetch_boots, probe_booting
from ..history.clones import fetch_cloned_ids
from ..history.initiators import Initiator, fetch_initiator
from ..history.lifetimes import ARRIVAL_TYPES, START_TYPES, STOP_TYPES, get_lifetime
from ..history.migrated_copies import probe_may_run_elsewhere
from ..history.running_tasks import fetch_overdue_startall, probe_excused_by_task
from ..history.stops import (
    MAX_LATE_SHUTDOWN,
    POWERDOWN_FAILURE_STATUS,
    SHUTDOWN_TIMEOUT_STATUSES,
    Stop,
    StopCause,
    list_failures_before,
    probe_hibernated,
)
from ..tasks.task import KILLED_STATUS, Task
from ..tasks.task_lists import TaskHistory
from ..tasks.task_types import Operation
from .config import fetch_onboot_ids
from .machines import CREATION_LOCKS

REQUESTS_TO_STAY_OFF = (Operation.SHUTDOWN, Operation.STOP, Operation.HA_STOP, Operation.HIBERNATE)
CERTAIN_CAUSES = (StopCause.BY_TASK, StopCause.IN_BULK, StopCause.WITH_NODE)
# A shutdown with one of these errors may have reached its guest. One that a lock refused has not.
SENT_SHUTDOWN_STATUSES = (
    *SHUTDOWN_TIMEOUT_STATUSES,
    POWERDOWN_FAILURE_STATUS,
    "received interrupt",  # somebody stopped the task
    KILLED_STATUS,  # the same for a container
)
RESTART_TYPES = ("qmreboot", "vzreboot", "qmreset")
NEW_MACHINE_PERIOD = HOUR  # until then, Proxmox VE 8 may have no row in the day's RRD data
MAX_REBOOT_PREPARATION = 6 * HOUR  # from shutting the guests down by hand until the node's reboot
MAX_REBOOT_PAUSE = 5 * MINUTE  # from the end of a VM's reboot task until its start task is listed


class Excuse(Enum):
    TEMPLATE = auto()
    HA = auto()
    ABOUT_TO_START = auto()
    MIGRATED_COPY = auto()
    REQUEST_TO_STAY_OFF = auto()
    NEVER_RAN = auto()


def fetch_excuse(history: TaskHistory, machine: Machine, stop: Stop | None = None) -> Excuse | None:
    """Return why a machine may be off, or None. The last two excuses need its last `stop`."""
    if machine.template:
        return Excuse.TEMPLATE
    if machine.managed:
        return Excuse.HA
    if _probe_about_to_start(history, machine):
        return Excuse.ABOUT_TO_START
    if probe_may_run_elsewhere(history, machine):
        return Excuse.MIGRATED_COPY
    # A failed start shows that the machine should run. For a day, that task is the finding.
    if not stop or (stop.failed_start and stop.failed_start.end_time <= history.reader.now - DAY):
        return None
    if _probe_request_to_stay_off(history, stop):
        return Excuse.REQUEST_TO_STAY_OFF
    if _probe_never_ran(history, stop):
        return Excuse.NEVER_RAN
    return None


def _probe_about_to_start(history: TaskHistory, machine: Machine) -> bool:
    if probe_excused_by_task(history, machine):
        return True
    if probe_booting(history, machine.node) and not fetch_overdue_startall(history, machine.node):
        return True
    since = history.reader.now - MAX_REBOOT_PAUSE
    last_tasks = get_lifetime(history, machine).tasks[-1:]
    return any(t.type == "qmreboot" and t.succeeded and t.end_time >= since for t in last_tasks)


def _probe_request_to_stay_off(history: TaskHistory, stop: Stop) -> bool:
    if request := fetch_request_to_stay_off(history, stop):
        return not _probe_stopped_for_reboot(history, stop, request)
    return not stop.task and probe_hibernated(history, stop)


def fetch_request_to_stay_off(history: TaskHistory, stop: Stop) -> Task | None:
    """Return the request that stopped a machine, or a failed one that it may have obeyed late."""
    if stop.cause in CERTAIN_CAUSES:
        return stop.task if stop.task and stop.task.operation in REQUESTS_TO_STAY_OFF else None
    request = _fetch_failed_request(history, stop)
    if not (request or stop.is_run_known):
        request = _fetch_request_without_run(history, stop)
    return None if request and _has_later_restart(history, stop.machine, request) else request


def _fetch_failed_request(history: TaskHistory, stop: Stop) -> Task | None:
    for task in reversed(list_failures_before(history, stop)):
        was_sent = task.operation is Operation.SHUTDOWN and task.status in SENT_SHUTDOWN_STATUSES
        if was_sent and _probe_requested(history, stop.machine, task):
            return task
    return None


def _has_later_restart(history: TaskHistory, machine: Machine, request: Task) -> bool:
    """Even a reboot or reset that failed shows that somebody wanted the machine to run."""
    return any(
        task.type in RESTART_TYPES and task.start_time > request.start_time
        for task in get_lifetime(history, machine).tasks
    )


def _probe_requested(history: TaskHistory, machine: Machine, task: Task) -> bool:
    """Whether somebody asked for a task. If a log is unread, only a successful task counts."""
    initiator = fetch_initiator(history, machine, task)
    return initiator is Initiator.USER or (initiator is Initiator.UNKNOWN and task.succeeded)


def _fetch_request_without_run(history: TaskHistory, stop: Stop) -> Task | None:
    """If no run is on record, as after an offline migration, the last request may still hold."""
    task = _fetch_last_power_task(history, stop.machine)
    if not task or task.type not in STOP_TYPES:
        return None
    if stop.window and stop.time:
        return task if stop.window.earliest <= task.end_time + MAX_LATE_SHUTDOWN else None
    # Before the week's RRD data, only the node's tasks rule out a start.
    record_start = history.find_start_of_record([stop.machine.node])
    return task if task.end_time >= min(record_start, history.reader.now - WEEK) else None


def _probe_stopped_for_reboot(history: TaskHistory, stop: Stop, request: Task) -> bool:
    """Whether the node stopped a machine, or somebody did just before a boot that now hangs.

    Just before means within MAX_REBOOT_PREPARATION of the node's shutdown.
    """
    if stop.cause is StopCause.IN_BULK and stop.node_boot_time:
        return True
    if not fetch_overdue_startall(history, stop.machine.node):
        return False
    boot = fetch_boots(history, stop.machine.node)[-1]
    if stop.failed_start and stop.failed_start.start_time > boot.time:
        return False  # that task is the finding
    down_since = boot.shutdown.start_time if boot.shutdown else boot.time
    is_preparation = down_since - MAX_REBOOT_PREPARATION < request.start_time < boot.time
    return is_preparation and bool(fetch_onboot_ids(history.reader, [stop.machine]))


def _fetch_last_power_task(history: TaskHistory, machine: Machine) -> Task | None:
    """Return the last task that may have started or stopped a machine, except for mere steps."""
    lifetime = get_lifetime(history, machine)
    for task in reversed(lifetime.tasks):
        is_power_task = task.type in (*START_TYPES, *STOP_TYPES, *ARRIVAL_TYPES)
        may_have_worked = task.succeeded or task.status in SHUTDOWN_TIMEOUT_STATUSES
        if (
            is_power_task
            and may_have_worked
            and task not in lifetime.migration_by_step
            and _probe_requested(history, machine, task)
        ):
            return task
    return None


def _probe_never_ran(history: TaskHistory, stop: Stop) -> bool:
    """Whether a machine is known not to have run since it was made.

    A new or restored VM, and a guest from another cluster, may have arrived running. They count
    only while the last week's RRD data rules that out.
    """
    if stop.is_run_known or stop.run.start_task:
        return False
    if stop.machine.lock in CREATION_LOCKS or (stop.has_no_start and not stop.may_have_run):
        return True
    new_since = history.reader.now - NEW_MACHINE_PERIOD
    arrival = get_lifetime(history, stop.machine).arrival
    if not arrival:  # a clone inherits Start at boot, and has no task of its own
        return stop.machine.vm_id in fetch_cloned_ids(history, stop.machine, new_since)
    if stop.time or stop.run.start > arrival.end_time:
        return False
    return arrival.end_time > new_since or bool(stop.window and stop.window.covers_start)
