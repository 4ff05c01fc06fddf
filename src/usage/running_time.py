"""Combines RRD data with the history to tell for how much of a period a machine ran.

RRD data alone misleads in two ways. It has no values while a node is off, and a row in which a
machine ran for less than half of the time looks like one in which the machine was stopped.
"""

from typing import NamedTuple

from ..history.outages import Outage
from ..history.runs import Ending, Run, fetch_runs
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


def fetch_running_time(
    history: TaskHistory, outages: list[Outage], machine: Machine, summary: UsageSummary
) -> RunningTime:
    """Return for how long a machine ran in the span of its RRD summary."""
    if not summary.measured_seconds:
        return RunningTime()
    span, running = summary.span, summary.running_seconds
    stopped = summary.measured_seconds - running
    all_runs = fetch_runs(history, machine)
    runs = [run for run in all_runs if span.overlap(run.start, run.end)]
    record_start = history.find_start_of_record({machine.node, *(run.node for run in all_runs)})
    # A run is missing if its start task was discarded, and no later task ended it.
    may_lack_first_run = (
        record_start and running and not any(r.start <= span.start for r in all_runs)
    )
    has_all_runs = record_start <= span.start and not may_lack_first_run
    longest = _sum_runs(runs, outages, span) if has_all_runs else span.duration
    stopped = max(stopped, span.duration - max(longest, running))
    missing = span.duration - running - stopped
    has_gaps = missing > MAX_MISSING_ROWS * summary.step
    is_complete = not has_gaps or missing <= MAX_MISSING_SHARE * span.duration

    is_coarse = summary.step > MINUTE
    if is_coarse and has_all_runs and all(run.ending in EXACT_ENDINGS for run in runs):
        running, stopped, is_certain = longest, span.duration - longest, True
    elif running:
        is_certain = bool(stopped) or not has_gaps
    else:
        has_started = any(run.start_task and run.start >= span.start for run in runs)
        is_certain = not has_started and (has_all_runs or not is_coarse)
    # The process of a paused or frozen VM runs, but nothing records since when its guest has not.
    if not is_certain or (machine.trouble and running):
        return RunningTime(None, is_complete)
    share = round(running / (running + stopped), 4)
    if running and stopped:
        share = min(max(share, MIN_SHARE), 1 - MIN_SHARE)
    return RunningTime(share, is_complete)


def _sum_runs(runs: list[Run], outages: list[Outage], span: Span) -> float:
    """Return the most seconds that a machine can have run in a span."""
    crash_times = {(outage.node, outage.end): outage.window.latest for outage in outages}
    return sum(
        span.overlap(run.start, crash_times.get((run.node, run.end), run.end)) for run in runs
    )
