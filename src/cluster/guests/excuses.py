"""Decides whether a stopped machine may be off. A history that fits no excuse is a problem.

Known limits:

- A forgotten task excuses nothing, so a machine whose shutdown is forgotten is a problem. So is a
  new clone on a node that has forgotten tasks, except in its first hour if its log names its ID.
- Beyond the week's RRD data, a stop without a task has no time. If any shutdown failed during the
  machine's last run, the guest then counts as having obeyed it late.
- A Stop that is sent to a dead VM counts as a request to stay off a day later.
"""

from enum import Enum, auto

from ...models import Machine
from ...text.times import DAY, HOUR, MINUTE, WEEK
from ..history.boots import fetch_boots, probe_booting
from ..history.clones import fetch_cloned_ids
from ..history.lifetimes import ARRIVAL_TYPES, START_TYPES, STOP_TYPES, get_lifetime
from ..history.migrated_copies import probe_may_run_elsewhere
from ..history.running_tasks import fetch_overdue_startall, probe_excused_by_task
from ..history.runs import find_backups_during
from ..history.stops import MAX_LATE_SHUTDOWN, SHUTDOWN_TIMEOUT_STATUSES, Stop, StopCause
from ..tasks.logs import fetch_vzdump_logs
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from ..tasks.task_types import Operation
from .config import fetch_onboot_ids
from .machines import CREATION_LOCKS

REQUESTS_TO_STAY_OFF = (Operation.SHUTDOWN, Operation.STOP, Operation.HA_STOP, Operation.HIBERNATE)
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
    if _probe_request_to_stay_off(history, stop) and not _probe_stopped_for_reboot(history, stop):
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
    if stop.task:
        return stop.task.operation in REQUESTS_TO_STAY_OFF
    if stop.machine.lock == "suspended":
        return True
    # If no run is on record, as after an offline migration, the last request may still hold.
    task = None if stop.is_run_known else _fetch_last_power_task(history, stop.machine)
    if not task or task.type not in STOP_TYPES:
        return False
    if stop.window and stop.time:
        return stop.window.earliest <= task.end_time + MAX_LATE_SHUTDOWN
    # Before the week's RRD data, only the node's tasks rule out a start.
    record_start = history.find_start_of_record([stop.machine.node])
    return task.end_time >= min(record_start, history.reader.now - WEEK)


def _probe_stopped_for_reboot(history: TaskHistory, stop: Stop) -> bool:
    """Whether the node stopped a machine, or somebody did just before a boot that now hangs."""
    if stop.cause is StopCause.IN_BULK and stop.node_boot_time:
        return True
    if not (stop.task and fetch_overdue_startall(history, stop.machine.node)):
        return False
    boot = fetch_boots(history, stop.machine.node)[-1]
    if stop.failed_start and stop.failed_start.start_time > boot.time:
        return False  # that task is the finding
    down_since = boot.shutdown.start_time if boot.shutdown else boot.time
    is_preparation = down_since - MAX_REBOOT_PREPARATION < stop.task.start_time < boot.time
    return is_preparation and bool(fetch_onboot_ids(history.reader, [stop.machine]))


def _fetch_last_power_task(history: TaskHistory, machine: Machine) -> Task | None:
    """Return the last task that may have started or stopped a machine, except for mere steps."""
    lifetime = get_lifetime(history, machine)
    for task in reversed(lifetime.tasks):
        is_power_task = task.type in (*START_TYPES, *STOP_TYPES, *ARRIVAL_TYPES)
        may_have_worked = task.succeeded or task.status in SHUTDOWN_TIMEOUT_STATUSES
        if is_power_task and may_have_worked and task not in lifetime.migration_by_step:
            backups = find_backups_during(history, lifetime, task)
            logs = fetch_vzdump_logs(history.reader, backups).values()
            if not any(log.may_have_stopped(machine.vm_id, task.start_time) for log in logs):
                return task
    return None


def _probe_never_ran(history: TaskHistory, stop: Stop) -> bool:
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
