"""Which starts were HA's own reaction to a failure.

HA runs its tasks as root@pam, so they look like an administrator's. Only the first line of a task's
log tells them apart. A restart or recovery can be missed if the machine's previous start is no
longer on record.
"""

import math
from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import NamedTuple

from ...models import Machine, ProxmoxError
from ...transport.endpoint import NO_GAP
from ..tasks.log_details import LOG_HEAD_LINES, parse_log_details
from ..tasks.logs import build_log_endpoint
from ..tasks.task import Task, parse_log_lines
from ..tasks.task_lists import TaskHistory
from .failovers import fetch_node_left_after_stop, fetch_node_lost_before
from .lifetimes import get_lifetime
from .runs import Run, fetch_runs
from .stops import EXPIRED_REQUEST_STATUSES, MAX_LATE_SHUTDOWN

MAX_CHECKED_STARTS = 4  # per machine, besides the oldest, whose log stands for those between


class HaStart(NamedTuple):
    """A start with which HA restarted a stopped machine, or recovered it from a failed node."""

    machine: Machine
    task: Task
    lost_node: str  # empty for a restart on the same node
    is_certain: bool = True  # False if a log or a task list could not be read


def fetch_ha_starts(
    history: TaskHistory, machines: Iterable[Machine], start: float, end: float = math.inf
) -> list[HaStart]:
    """Return HA's restarts and recoveries in a period."""
    managed = (machine for machine in machines if machine.managed)
    candidates = [list(_fetch_candidates(history, machine, start, end)) for machine in managed]
    return _fetch_starts_run_by_ha(history, candidates)


def _fetch_candidates(
    history: TaskHistory, machine: Machine, start: float, end: float
) -> Iterator[HaStart]:
    previous = None
    for run in fetch_runs(history, machine):
        if run.start_task and run.start_task.overlaps(start, end):
            lost_node = run.lost_node or fetch_node_lost_before(history, machine, previous, run)
            if lost_node and not (
                previous and _follows_late_reboot(history, machine, previous, run)
            ):
                yield HaStart(machine, run.start_task, "" if lost_node == run.node else lost_node)
        previous = run


def _follows_late_reboot(history: TaskHistory, machine: Machine, previous: Run, run: Run) -> bool:
    """Whether a start may complete a reboot that the guest obeyed after its task had given up."""
    since = max(previous.start, run.start - MAX_LATE_SHUTDOWN)
    return previous.node == run.node and any(
        task.status in EXPIRED_REQUEST_STATUSES and since <= task.end_time <= run.start
        for task in get_lifetime(history, machine).reboots
    )


def fetch_starts_after_shutdowns(
    history: TaskHistory, machines: Iterable[Machine], since: float
) -> list[HaStart]:
    """Return the starts with which HA took over machines that were stopped on another node."""
    candidates = [
        [
            HaStart(machine, run.start_task, node)
            for previous, run in pairwise(fetch_runs(history, machine))
            if run.start_task and run.start_task.overlaps(since, math.inf)
            if (node := fetch_node_left_after_stop(history, machine, previous, run))
        ]
        for machine in machines
        if machine.managed
    ]
    return _fetch_starts_run_by_ha(history, candidates)


def _fetch_starts_run_by_ha(history: TaskHistory, candidates: list[list[HaStart]]) -> list[HaStart]:
    """Check the starts against their logs. `candidates` has a list for each machine."""
    endpoints = {
        start.task: build_log_endpoint(start.task, parse_log_lines, LOG_HEAD_LINES, NO_GAP)
        for starts in candidates
        for start in starts[:1] + starts[-MAX_CHECKED_STARTS:]
    }
    logs = history.reader.fetch_many(endpoints)
    results = []
    for starts in candidates:
        # One lost log makes all of a machine's starts uncertain, so that they are counted together.
        is_certain = not any(isinstance(logs.get(start.task), ProxmoxError) for start in starts)
        for candidate in reversed(starts):
            lines = logs.get(candidate.task, logs[starts[0].task])
            if isinstance(lines, list) and parse_log_details(candidate.task, lines).by_ha is False:
                break  # HA did not manage the machine yet
            # An earlier recovery, or a migration, may be among the missing tasks.
            may_have_moved = candidate.lost_node and (
                candidate.task.node not in history.indexes
                or candidate.task.start_time < history.complete_since
            )
            results.append(candidate._replace(is_certain=is_certain and not may_have_moved))
    return results
