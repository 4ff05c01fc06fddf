"""Tells from RRD data for how much of a period a machine ran.

An RRD row has the state that the machine had for most of that row's time, so short runs and stops
leave no trace. Tasks can reveal them. Tasks only ever rule a share out, because a guest can stop
without a task, and nodes discard old tasks.
"""

from ...cluster.history.lifetimes import get_lifetime
from ...cluster.history.runs import Ending, fetch_runs, list_backups
from ...cluster.history.stops import fetch_last_stops
from ...cluster.history.stretches import choose_timeframes
from ...cluster.tasks.task_lists import (
    TYPES_LEAVING_MACHINE_RUNNING,
    TYPES_LEAVING_MACHINE_STOPPED,
    TaskHistory,
)
from ...models import Machine
from ...text.times import MINUTE
from .samples import UsageSummary

POWER_TASK_TYPES = (*TYPES_LEAVING_MACHINE_RUNNING, *TYPES_LEAVING_MACHINE_STOPPED, "vzmigrate")
MAX_MISSING_ROWS = 2  # the newest row is always missing, and a busy node may skip a reading
MAX_SHARE_ERROR = 0.03
MIN_SHARE = 0.0001  # a share that is not certain is never rounded to 0 or 1


def fetch_stopped_before(history: TaskHistory, machines: list[Machine], time: float) -> set[int]:
    """Return the IDs of the stopped machines whose RRD data shows that they stopped before `time`.

    The tasks alone do not show this for a machine that crashed or shut itself down.
    """
    stopped = [
        machine
        for machine in machines
        for run in fetch_runs(history, machine)[-1:]
        if run.ending is Ending.NO_TASK
    ]
    timeframes = list(choose_timeframes(history.reader.now, time - MINUTE))
    stops = fetch_last_stops(history, stopped, timeframes, time)
    return {stop.machine.vm_id for stop in stops if stop.window and stop.window.latest <= time}


def fetch_running_share(
    history: TaskHistory, machine: Machine, summary: UsageSummary, has_stopped_before: bool
) -> float | None:
    """Return the fraction of the summary's span in which a machine ran, or None if uncertain."""
    span = summary.span
    step = summary.step
    # The process of a paused or frozen VM runs, but nothing records since when its guest has not.
    if not summary.measured_seconds or (machine.trouble and summary.running_seconds):
        return None
    share = summary.running_seconds / summary.measured_seconds
    if share == 1 and history.reader.now - (machine.uptime or 0) <= span.start:
        return 1
    missing = span.duration - summary.measured_seconds
    if missing > MAX_MISSING_ROWS * step:
        return None

    lifetime = get_lifetime(history, machine)
    power_tasks = [
        task
        for task in lifetime.tasks
        if task.type in POWER_TASK_TYPES and task.overlaps(*span)
        if task not in lifetime.migration_by_step
    ]
    is_uneventful = not power_tasks and history.complete_since <= span.start
    runs = fetch_runs(history, machine)
    max_seconds = sum(span.overlap(run.start, run.end) for run in runs)
    if not share:
        # A coarse row can hide the end of a run whose start is not on record.
        is_on_record = step <= MINUTE or lifetime.origin or (runs and runs[0].end <= span.start)
        was_stopped = has_stopped_before or (is_on_record and not max_seconds)
        return 0 if is_uneventful and was_stopped else None
    # The backup of a stopped VM has RRD data too, and only a stop task rules that out.
    if machine.type == "qemu" and summary.state_changes:
        for run in runs:
            has_exited = run.ending is Ending.NO_TASK and run.end > span.start
            if has_exited and list_backups(history, lifetime, run.node, *span):
                return None
    if not max_seconds or share > max_seconds / span.duration + MAX_SHARE_ERROR:
        return None
    error = missing + step * max(summary.state_changes / 2, len(power_tasks), 1)
    if error > MAX_SHARE_ERROR * span.duration:
        return None
    return min(max(round(share, 4), MIN_SHARE), 1 - MIN_SHARE)
