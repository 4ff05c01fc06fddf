"""Decides whether a stopped machine may be off. A history that fits no excuse is a problem.

Known limits:

- A forgotten task excuses nothing, so a machine whose shutdown is forgotten is a problem. So is a
  clone that has never run, except in its first hour if its log names its ID.
- Beyond the week's RRD data, a stop without a task has no time. If any shutdown failed during the
  machine's last run, the guest then counts as having obeyed it late.
- A Stop that is sent to a dead VM counts as a request to stay off a day later.
"""

from enum import Enum, auto

from ...models import Machine
from ...text.times import DAY, HOUR, MINUTE, WEEK
from ..history.boots import probe_booting
from ..history.clones import fetch_cloned_ids
from ..history.lifetimes import ORIGIN_TYPES, START_TYPES, STOP_TYPES, Lifetime, get_lifetime
from ..history.migrated_copies import probe_may_run_elsewhere
from ..history.running_tasks import probe_excused_by_task
from ..history.stops import MAX_LATE_SHUTDOWN, SHUTDOWN_TIMEOUT_STATUSES, Stop, StopCause
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from ..tasks.task_types import Operation
from .machines import CREATION_LOCKS

REQUESTS_TO_STAY_OFF = (Operation.SHUTDOWN, Operation.STOP, Operation.HA_STOP, Operation.HIBERNATE)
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
    if _has_request_to_stay_off(history, stop):
        return Excuse.REQUEST_TO_STAY_OFF
    if _probe_never_ran(history, stop):
        return Excuse.NEVER_RAN
    return None


def _probe_about_to_start(history: TaskHistory, machine: Machine) -> bool:
    if probe_excused_by_task(history, machine) or probe_booting(history, machine.node):
        return True
    since = history.reader.now - MAX_REBOOT_PAUSE
    last_tasks = get_lifetime(history, machine).tasks[-1:]
    return any(t.type == "qmreboot" and t.succeeded and t.end_time >= since for t in last_tasks)


def _has_request_to_stay_off(history: TaskHistory, stop: Stop) -> bool:
    if stop.cause is StopCause.IN_BULK and stop.node_boot_time:
        return False  # the node's own shutdown
    if stop.task:
        return stop.task.operation in REQUESTS_TO_STAY_OFF
    if stop.machine.lock == "suspended":
        return True
    # If the runs are incomplete, as after an offline migration, the last request may still hold.
    task = _find_last_power_task(get_lifetime(history, stop.machine))
    if stop.cause is not StopCause.UNKNOWN or not task or task.type in START_TYPES:
        return False
    if stop.window and stop.time:
        return stop.window.earliest <= task.end_time + MAX_LATE_SHUTDOWN
    # Before the week's RRD data, only the node's tasks rule out a start.
    record_start = history.find_start_of_record([stop.machine.node])
    return task.end_time >= min(record_start, history.reader.now - WEEK)


def _find_last_power_task(lifetime: Lifetime) -> Task | None:
    for task in reversed(lifetime.tasks):
        is_power_task = task.type in (*START_TYPES, *STOP_TYPES, *ORIGIN_TYPES)
        may_have_worked = task.succeeded or task.status in SHUTDOWN_TIMEOUT_STATUSES
        if is_power_task and may_have_worked and task not in lifetime.migration_by_step:
            return task
    return None


def _probe_never_ran(history: TaskHistory, stop: Stop) -> bool:
    if stop.cause is not StopCause.UNKNOWN:
        return stop.cause in (StopCause.NEVER_RAN, StopCause.RESTORED)
    # A clone inherits Start at boot, and has no task of its own.
    if stop.machine.lock in CREATION_LOCKS:
        return True
    return stop.machine.vm_id in fetch_cloned_ids(history, stop.machine, history.reader.now - HOUR)
