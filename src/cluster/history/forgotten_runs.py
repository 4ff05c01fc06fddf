"""What is still known about a stopped machine whose last start has left the task lists."""

from ...text.times import WEEK
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from .lifetimes import ORIGIN_TYPES, START_TYPES, STOP_TYPES, Lifetime, get_lifetime
from .stops import MAX_LATE_SHUTDOWN, SHUTDOWN_TIMEOUT_STATUSES, Stop, StopCause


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


def is_unexplained_on_its_node(history: TaskHistory, stop: Stop) -> bool:
    """Whether its node has no task for a stop, but another node may have forgotten one."""
    return (
        stop.cause is StopCause.UNKNOWN
        and is_start_forgotten(history, stop)
        and stop.time > history.find_start_of_record([stop.run.node])
        and not (stop.machine.managed or has_request_to_stay_off(history, stop))
    )
