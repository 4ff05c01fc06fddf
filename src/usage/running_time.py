"""Combines RRD data with the history to tell for how much of a period a machine ran.

RRD data alone misleads in two ways. It has no values while a node is off, and a row has the state
that the machine had for most of that row's time.
"""

from typing import NamedTuple

from ..history.lifetimes import get_lifetime
from ..history.outages import Outage
from ..history.runs import Ending, Run, fetch_runs
from ..history.stop_times import choose_timeframes
from ..history.stops import fetch_last_stops
from ..models import Machine
from ..tasks.history import TaskHistory
from ..text.period import Span
from ..text.times import MINUTE
from .samples import UsageSummary

MAX_MISSING_ROWS = 2  # the newest row is always missing
MAX_MISSING_SHARE = 0.02  # a busy node skips a reading now and then
EXACT_ENDINGS = (Ending.RUNNING, Ending.BY_TASK, Ending.MIGRATED)
MIN_SHARE = 0.0001  # a share is never rounded to 0 or 1


class RunningTime(NamedTuple):
    """For how long a machine ran in a period.

    Attributes:
        share: The fraction of the recorded time in which the machine ran, or None if uncertain.
        is_complete: Whether the data is complete enough for "throughout" and "never".
    """

    share: float | None = None
    is_complete: bool = False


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


def fetch_running_time(
    history: TaskHistory,
    outages: list[Outage],
    machine: Machine,
    summary: UsageSummary,
    has_stopped_before: bool,
) -> RunningTime:
    """Return for how long a machine ran in the span of its RRD summary."""
    if not summary.measured_seconds:
        return RunningTime()
    span = Span(max(summary.span.start, get_lifetime(history, machine).start), summary.span.end)
    running, is_coarse = summary.running_seconds, summary.step > MINUTE
    all_runs = [] if has_stopped_before else fetch_runs(history, machine)
    runs = [run for run in all_runs if span.overlap(run.start, run.end)]
    has_all_runs = _has_all_runs(history, machine, all_runs, span.start, bool(running))
    longest = _sum_runs(runs, outages, span) if has_all_runs else span.duration
    recorded = max(summary.measured_seconds, span.duration - max(longest - running, 0))
    missing = summary.span.duration - recorded
    has_gaps = missing > MAX_MISSING_ROWS * summary.step
    is_complete = not has_gaps or missing <= MAX_MISSING_SHARE * span.duration

    are_ends_known = all(run.ending in EXACT_ENDINGS for run in runs)
    # The stop of a VM that has crashed succeeds too, so the rows must agree with the tasks.
    stopped = summary.measured_seconds - running
    is_plausible = longest + stopped <= summary.span.duration + len(runs) * summary.step
    if is_coarse and has_all_runs and are_ends_known and is_plausible:
        is_certain = bool(runs) or not running  # the backup of a stopped VM has RRD data too
        running, recorded = longest, span.duration
    elif not running:
        is_certain = not is_coarse and not any(r.start_task and r.start >= span.start for r in runs)
    elif running < recorded:
        is_certain = True
    else:  # a short stop does not show in the rows
        has_one_run = len(runs) == 1 and runs[0].start <= span.start and runs[0].end >= span.end
        is_certain = not has_gaps and ((has_one_run and are_ends_known) or not is_coarse)
    # The process of a paused or frozen VM runs, but nothing records since when its guest has not.
    if not is_certain or (machine.trouble and running):
        return RunningTime(None, is_complete)
    has_stop = any(run.end < span.end and run.ending is not Ending.MIGRATED for run in runs)
    share = round(running / recorded, 4)
    if running and (running < recorded or has_stop):
        share = min(max(share, MIN_SHARE), 1 - MIN_SHARE)
    return RunningTime(share, is_complete)


def _has_all_runs(
    history: TaskHistory, machine: Machine, runs: list[Run], since: float, has_run: bool
) -> bool:
    # A run is missing if its start task was discarded, or is on a node whose tasks are missing.
    may_lack_tasks = history.find_start_of_record(history.reader.nodes)
    if has_run and may_lack_tasks and all(run.start > since for run in runs):
        return False
    return history.find_start_of_record({machine.node, *(run.node for run in runs)}) <= since


def _sum_runs(runs: list[Run], outages: list[Outage], span: Span) -> float:
    """Return the most seconds that a machine can have run in a span."""
    crash_times = {(outage.node, outage.end): outage.window.latest for outage in outages}
    return sum(
        span.overlap(run.start, crash_times.get((run.node, run.end), run.end)) for run in runs
    )
