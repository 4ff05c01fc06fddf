"""Tells from RRD data for how much of a period a machine ran.

An RRD row has the state that the machine had for most of that row's time, so short runs and stops
leave no trace. Tasks can reveal them. Tasks only ever rule a share out, because a guest can stop
without a task, and nodes discard old tasks.
"""

from ...cluster.backups.job_config import BACKUP_JOBS
from ...cluster.history.lifetimes import get_lifetime
from ...cluster.history.pauses import Pause, fetch_possible_pauses
from ...cluster.history.runs import Ending, fetch_backups, fetch_runs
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
    """Return the fraction of the summary's span in which a machine ran, or None if uncertain.

    The share comes from the RRD data. A share of 1 needs the uptime to confirm it, and a share of 0
    the tasks. Any other share must be accurate to MAX_SHARE_ERROR, and fit the runs on record.
    """
    if not summary.measured_seconds or _probe_may_have_paused(history, machine, summary):
        return None
    span = summary.span
    share = summary.running_seconds / summary.measured_seconds
    if share == 1 and history.reader.now - (machine.uptime or 0) <= span.start:
        return 1
    if span.duration - summary.measured_seconds > MAX_MISSING_ROWS * summary.step:
        return None
    power_tasks = _count_power_tasks(history, machine, summary)
    if not share:
        is_uneventful = not power_tasks and history.complete_since <= span.start
        was_stopped = has_stopped_before or _probe_no_run(history, machine, summary)
        return 0 if is_uneventful and was_stopped else None
    is_accurate = _estimate_error(summary, power_tasks) <= MAX_SHARE_ERROR * span.duration
    if is_accurate and _probe_runs_explain_share(history, machine, summary, share):
        return min(max(round(share, 4), MIN_SHARE), 1 - MIN_SHARE)
    return None


def may_have_been_off(history: TaskHistory, machine: Machine, summary: UsageSummary) -> bool:
    """Whether a machine was off in a part of the summary's span, or no present run overlaps it."""
    has_stopped_rows = summary.running_seconds < summary.measured_seconds
    uptime = 0 if machine.runs_only_for_backup else machine.uptime or 0
    began_later = history.reader.now - uptime >= summary.span.end
    return has_stopped_rows or began_later or bool(_count_power_tasks(history, machine, summary))


def _probe_may_have_paused(history: TaskHistory, machine: Machine, summary: UsageSummary) -> bool:
    """A paused or frozen VM has a running process, and nothing records when its guest stopped."""
    if not summary.running_seconds:
        return False
    pauses = fetch_possible_pauses(history, get_lifetime(history, machine))
    return machine.is_halted or any(
        summary.span.overlap(*pause.span) and not _probe_step_of_backup(history, machine, pause)
        for pause in pauses
    )


def _probe_step_of_backup(history: TaskHistory, machine: Machine, pause: Pause) -> bool:
    """Whether a backup held a VM for seconds. A job's task does not show its guests or mode."""
    if not pause.backup:
        return False
    if pause.backup.vm_id == machine.vm_id or pause.span.duration <= MINUTE:
        return True
    jobs = history.reader.fetch_list(BACKUP_JOBS)
    return any(job.mode == "suspend" and job.includes(machine) for job in jobs)


def _count_power_tasks(history: TaskHistory, machine: Machine, summary: UsageSummary) -> int:
    lifetime = get_lifetime(history, machine)
    return sum(
        task.type in POWER_TASK_TYPES and task not in lifetime.migration_by_step
        for task in lifetime.tasks
        if task.overlaps(*summary.span)
    )


def _estimate_error(summary: UsageSummary, power_tasks: int) -> float:
    """Return the seconds by which missing rows, starts and stops can distort the running time."""
    missing = summary.span.duration - summary.measured_seconds
    return missing + summary.step * max(summary.state_changes / 2, power_tasks, 1)


def _probe_no_run(history: TaskHistory, machine: Machine, summary: UsageSummary) -> bool:
    """Whether the runs on record rule out that a machine ran in the summary's span."""
    span = summary.span
    runs = fetch_runs(history, machine)
    if any(span.overlap(run.start, run.end) for run in runs):
        return False
    # A coarse row can hide the end of a run whose start is not on record.
    is_on_record = get_lifetime(history, machine).origin or (runs and runs[0].end <= span.start)
    return summary.step <= MINUTE or bool(is_on_record)


def _probe_runs_explain_share(
    history: TaskHistory, machine: Machine, summary: UsageSummary, share: float
) -> bool:
    """Whether the runs on record can account for a share, and no backup may have added to it."""
    span = summary.span
    runs = [run for run in fetch_runs(history, machine) if not run.is_assumed]
    # The backup of a stopped VM has RRD data too, and only a stop task rules that out.
    if machine.type == "qemu" and summary.state_changes:
        for run in runs:
            has_exited = run.ending is Ending.NO_TASK and run.end > span.start
            if has_exited and fetch_backups(
                history, get_lifetime(history, machine), run.node, *span
            ):
                return False
    max_share = sum(span.overlap(run.start, run.end) for run in runs) / span.duration
    return max_share > 0 and share <= max_share + MAX_SHARE_ERROR
