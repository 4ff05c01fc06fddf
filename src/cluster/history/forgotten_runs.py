"""What is still known about a stopped machine whose last start has left the task lists."""

from ...text.times import HOUR, WEEK
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from .lifetimes import ORIGIN_TYPES, START_TYPES, STOP_TYPES, Lifetime, get_lifetime
from .stops import MAX_LATE_SHUTDOWN, SHUTDOWN_TIMEOUT_STATUSES, Stop, StopCause
from .stretches import build_stretches_endpoint

# The backup of a stopped VM starts QEMU, so without its task it looks like a short run.
MIN_CERTAIN_RUN = 6 * HOUR


def is_start_forgotten(history: TaskHistory, stop: Stop) -> bool:
    """Whether no task began or ended a run, and the nodes have discarded tasks of that time.

    A task list that could not be read does not count. It may have the shutdown, and is a gap.
    """
    if stop.run.start_task or stop.cause not in (StopCause.UNKNOWN, StopCause.NO_STOP_TASK):
        return False
    if history.is_hidden or stop.machine.node not in history.indexes:
        return False
    record_start = history.find_start_of_record(history.indexes)
    return record_start > 0 and record_start >= stop.run.start


def has_request_to_stay_off(history: TaskHistory, stop: Stop) -> bool:
    """Whether somebody left a machine off, as before an offline migration, and it has stayed off.

    `stop` must come from the week's RRD data. Before that, only the node's tasks rule out a start.
    """
    if stop.machine.lock == "suspended":
        return True
    task = _find_last_power_task(get_lifetime(history, stop.machine))
    if not task or task.type in START_TYPES:
        return False
    if stop.window and stop.time:
        return stop.window.earliest <= task.end_time + MAX_LATE_SHUTDOWN
    record_start = history.find_start_of_record([stop.machine.node])
    return task.end_time >= min(record_start, history.reader.now - WEEK)


def _find_last_power_task(lifetime: Lifetime) -> Task | None:
    for task in reversed(lifetime.tasks):
        is_power_task = task.type in (*START_TYPES, *STOP_TYPES, *ORIGIN_TYPES)
        may_have_worked = task.succeeded or task.status in SHUTDOWN_TIMEOUT_STATUSES
        if is_power_task and may_have_worked and task not in lifetime.migration_by_step:
            return task
    return None


def probe_guest_ran(history: TaskHistory, stop: Stop) -> bool:
    """Whether the RRD data that dates a stop shows the guest, and not only forgotten backups."""
    machine = stop.machine
    if not stop.time:
        return False
    if machine.type == "lxc" or stop.time > history.find_start_of_record([machine.node]):
        return True
    return any(
        stretch.is_running and stretch.end - stretch.start >= MIN_CERTAIN_RUN
        for timeframe in ("day", "week")
        for stretch in history.reader.fetch_list(build_stretches_endpoint(machine.path, timeframe))
    )
