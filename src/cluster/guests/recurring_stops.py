"""The machines that start at boot, and keep stopping without a task.

The tasks show the candidates: a start that follows a start. Only those cost requests. A stop is not
counted if the start before it is forgotten.
"""

from itertools import pairwise
from typing import NamedTuple

from ...models import Machine
from ...text.formatting import group_by
from ...text.times import WEEK, TimeFormatter
from ..history.boots import fetch_boots
from ..history.lifetimes import START_TYPES, STOP_TYPES, get_lifetime
from ..history.runs import Ending, fetch_backups_during, fetch_runs
from ..history.stops import Stop, StopCause, fetch_earlier_stops, fetch_last_stops
from ..tasks.task_lists import TaskHistory
from .config_search import fetch_configs_in_rounds
from .unwanted_stops import MAX_DATED_STOPS

MIN_RECURRING_STOPS = 3  # in the last week
MIN_RECURRING_DAYS = 2  # an installation can take several shutdowns on one day
POWER_TYPES = frozenset((*START_TYPES, *STOP_TYPES))
GAP_LABEL = "repeated stops"
TIMEFRAMES = ("day", "week")


class StopSeries(NamedTuple):
    """A machine's stops without a task, oldest first.

    Attributes:
        may_have_more: It also went off with its node since the first stop, or else just before.
    """

    stops: list[Stop]
    may_have_more: bool


def fetch_recurring_stops(history: TaskHistory, machines: list[Machine]) -> dict[int, StopSeries]:
    """Return each such machine's stops of the last week by vm_id."""
    reader = history.reader
    since = reader.now - WEEK
    # Deriving a week of runs for every machine would slow the overview down.
    restarted = [
        machine for machine in machines if _probe_start_after_start(history, machine, since)
    ]
    history = history.extend_to(since)
    candidates = _fetch_candidates(history, restarted, since)
    stopped = [machine for machine in candidates if machine.status == "stopped"]
    stops = fetch_earlier_stops(history, candidates, TIMEFRAMES, since, reader.now, ha_starts=())
    stops += (stop.outdated or stop for stop in fetch_last_stops(history, stopped, TIMEFRAMES))
    counted = sorted((stop for stop in stops if _is_counted(stop, since)), key=_estimate_time)
    return {
        vm_id: StopSeries(series, _has_later_stop_with_node(series[0], stops))
        for vm_id, series in group_by(counted, lambda stop: stop.machine.vm_id).items()
        if _is_recurring(series, reader.fetch_time_formatter())
    }


def _probe_start_after_start(history: TaskHistory, machine: Machine, since: float) -> bool:
    """Whether a start since a time has no stop before it, apart from the step of a backup."""
    lifetime = get_lifetime(history, machine)
    tasks = [task for task in lifetime.tasks if task.type in POWER_TYPES and task.succeeded]
    return any(
        previous.type in START_TYPES or fetch_backups_during(history, lifetime, previous)
        for previous, task in pairwise(tasks)
        if task.type in START_TYPES and task.start_time > since
    )


def _fetch_candidates(history: TaskHistory, machines: list[Machine], since: float) -> list[Machine]:
    suspects = [machine for machine in machines if _probe_suspect(history, machine, since)]
    configs = fetch_configs_in_rounds(history.reader, suspects, GAP_LABEL)
    candidates = [machine for machine, config in configs if config.starts_at_boot]
    if len(candidates) > MAX_DATED_STOPS:
        history.reader.gaps.add(GAP_LABEL, f"they are counted for only {MAX_DATED_STOPS} machines")
    return candidates[:MAX_DATED_STOPS]


def _probe_suspect(history: TaskHistory, machine: Machine, since: float) -> bool:
    """Whether enough runs have no stop task, and the crashes of nodes may not explain them all."""
    if machine.managed or machine.template:
        return False
    runs = [r for r in fetch_runs(history, machine) if r.ending is Ending.NO_TASK and r.end > since]
    if len(runs) < MIN_RECURRING_STOPS:
        return False
    boots = (boot for node in {run.node for run in runs} for boot in fetch_boots(history, node))
    crash_times = {boot.time for boot in boots if boot.is_crash}
    return any(run.end not in crash_times for run in runs)


def _is_counted(stop: Stop, since: float) -> bool:
    if stop.cause is not StopCause.NO_STOP_TASK or stop.node_boot_time or stop.expired_request:
        return False
    return (stop.time or stop.run.start) > since


def _has_later_stop_with_node(first: Stop, stops: list[Stop]) -> bool:
    return any(
        stop.node_boot_time and stop.run.start > first.run.start
        for stop in stops
        if stop.machine.vm_id == first.machine.vm_id
    )


def _estimate_time(stop: Stop) -> float:
    """Without RRD data, the next start stands for the stop."""
    return stop.time or stop.run.end


def _is_recurring(series: list[Stop], times: TimeFormatter) -> bool:
    days = {times.to_local(_estimate_time(stop)).date() for stop in series}
    return len(series) >= MIN_RECURRING_STOPS and len(days) >= MIN_RECURRING_DAYS
