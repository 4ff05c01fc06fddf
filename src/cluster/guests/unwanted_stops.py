"""Finds the stopped machines that have no excuse, and tells recent stops from old ones.

The configuration is read first, and RRD data mainly for the machines that start at boot. That
search has a time limit, and at most MAX_DATED_STOPS of its results get a time. Both leave a gap.
"""

from itertools import chain
from typing import NamedTuple

from ...models import HIBERNATION_LOCK, Machine
from ...text.times import DAY, WEEK
from ..history.boots import fetch_boots
from ..history.lifetimes import START_TYPES, get_lifetime
from ..history.running_tasks import fetch_overdue_startall
from ..history.stops import Stop, StopCause, fetch_last_stops, find_run_after_rollback
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from ..tasks.task_types import Operation
from .config import fetch_onboot_ids
from .config_search import fetch_configs_in_rounds
from .excuses import fetch_excuse, fetch_request_to_stay_off
from .machines import ignore_backup_processes

MAX_DATED_STOPS = 30  # each costs two requests or more for RRD data
ONBOOT_GAP_LABEL = "start at boot of stopped machines"


class UnwantedStops(NamedTuple):
    """The stops that are a problem.

    Attributes:
        recent: Those of the last day. The period is a week if the node caused the stop, or if the
            machine is set to start at boot. It lasts while a task from before the stop is running.
        old: The other stops of machines that are set to start at boot. They may have no time.
        waiting: The machines that a boot should have started long ago, by that boot's task.
    """

    recent: list[Stop]
    old: list[Stop]
    waiting: dict[Task, list[Machine]]

    @property
    def vm_ids(self) -> set[int]:
        stopped = (stop.machine for stop in self.recent + self.old)
        return {machine.vm_id for machine in chain(stopped, *self.waiting.values())}


def fetch_lasting_stops(
    history: TaskHistory, machines: list[Machine], dates_all: bool
) -> list[Stop]:
    """Return the stops of the stopped machines, except those whose present state excuses them.

    With `dates_all`, the day's RRD data is read even for a machine that has no run on record.

    A crash leaves no stop task, and neither does a guest that shut itself down before it. Only RRD
    data tells them apart, so the week's data is read if a stop has no date after a recent crash.
    """
    stopped = ignore_backup_processes(machine for machine in machines if machine.is_off)
    stopped = [machine for machine in stopped if not fetch_excuse(history, machine)]
    since = 0 if dates_all else history.reader.now - DAY
    stops = fetch_last_stops(history, stopped, ["day"], since)
    undated = [s.machine for s in stops if not s.time and _fetch_recent_crashes(history, s)]
    return _fetch_times(history, stops, undated, ["day", "week"])


def _fetch_times(
    history: TaskHistory, stops: list[Stop], undated: list[Machine], timeframes: list[str]
) -> list[Stop]:
    """Return `stops`, with those of the `undated` machines derived from more RRD data."""
    stops_by_id = {stop.machine.vm_id: stop for stop in stops}
    for stop in fetch_last_stops(history, undated, timeframes):
        window = (stop.outdated or stop).window
        if not (window and window.is_unread):
            stops_by_id[stop.machine.vm_id] = stop
    return list(stops_by_id.values())


def fetch_unwanted_stops(history: TaskHistory, stops: list[Stop]) -> UnwantedStops:
    """Select the problems among the results of `fetch_lasting_stops`."""
    fresh = []
    candidates = []
    for stop in stops:
        if _probe_fresh(history, stop.outdated or stop):
            fresh.append(stop)
        elif is_undated(history, stop) or _probe_problem(history, stop):
            candidates.append(stop)
    candidates = _fetch_stops_with_onboot(history, candidates)
    undated = _select_machines_to_date(history, candidates)
    candidates = _fetch_times(history, candidates, undated, ["day", "week"])
    unseen = [
        s.machine for s in candidates if s.machine in undated and _probe_needs_old_data(history, s)
    ]
    candidates = _fetch_times(history, candidates, unseen, ["month", "year"])

    problems = [stop for stop in fresh + candidates if _probe_problem(history, stop)]
    onboot_ids = fetch_onboot_ids(history.reader, (stop.machine for stop in problems))
    unwanted = UnwantedStops([], [], {})
    for stop in sorted(problems, key=lambda stop: stop.machine.vm_id):
        if stop.machine.vm_id in onboot_ids and (task := _fetch_awaited_startall(history, stop)):
            unwanted.waiting.setdefault(task, []).append(stop.machine)
        elif stop in fresh or _is_recent(history, stop):
            unwanted.recent.append(stop)
        else:
            unwanted.old.append(stop)
    return unwanted


def _fetch_awaited_startall(history: TaskHistory, stop: Stop) -> Task | None:
    """Return a boot's overdue task, unless the machine has had a start since that task began."""
    task = fetch_overdue_startall(history, stop.machine.node)
    last_start = stop.failed_start.start_time if stop.failed_start else stop.run.start
    return task if task and last_start < task.start_time else None


def _probe_needs_old_data(history: TaskHistory, stop: Stop) -> bool:
    """Whether a run before the week's RRD data would leave a machine without its excuse."""
    if run := find_run_after_rollback(history, stop):
        return run.start < history.reader.now - WEEK
    if not stop.time and (request := fetch_request_to_stay_off(history, stop)) and request.failed:
        return True
    # The start task may have left the cluster with a node.
    is_covered = stop.window and stop.window.covers_start
    return stop.has_no_start and not (stop.may_have_run or is_covered)


def _probe_problem(history: TaskHistory, stop: Stop) -> bool:
    if _is_gap(history, stop) or _is_reported_as_failed_task(history, stop):
        return False
    return fetch_excuse(history, stop.machine, stop) is None


def _is_gap(history: TaskHistory, stop: Stop) -> bool:
    """Whether a machine's excuse may be in a task list that could not be read."""
    if history.is_hidden:
        return True
    if stop.cause is not StopCause.UNKNOWN or stop.failed_start:
        return False
    return bool(history.unread_nodes) and not _is_start_forgotten(history, stop)


def _is_reported_as_failed_task(history: TaskHistory, stop: Stop) -> bool:
    """Whether `check_failed_tasks` has the machine's start, and the stop adds nothing to that."""
    start = stop.failed_start
    if not start or start.type not in START_TYPES or start.end_time <= history.reader.now - DAY:
        return False
    if stop.task and stop.task.succeeded:
        return stop.task.operation in (Operation.REBOOT, Operation.MIGRATE)
    return not (stop.is_run_known or stop.time)


def fetch_machines_to_date(history: TaskHistory, stops: list[Stop]) -> list[Machine]:
    """Return the machines whose stops are worth reading RRD data for: those that start at boot."""
    return _select_machines_to_date(history, _fetch_stops_with_onboot(history, stops))


def _select_machines_to_date(history: TaskHistory, stops: list[Stop]) -> list[Machine]:
    undated = [stop.machine for stop in stops if is_undated(history, stop)]
    if len(undated) > MAX_DATED_STOPS:
        reason = f"they are read for only {MAX_DATED_STOPS} machines that start at boot"
        history.reader.gaps.add("stop times", reason)
    return undated[:MAX_DATED_STOPS]


def _is_start_forgotten(history: TaskHistory, stop: Stop) -> bool:
    """Whether no task began or ended a run, and the nodes have discarded tasks of that time.

    A task list that could not be read does not count. It may have the shutdown, and is a gap.
    """
    if stop.run.start_task or stop.cause is not StopCause.UNKNOWN:
        return False
    if history.is_hidden or stop.machine.node not in history.indexes:
        return False
    record_start = history.find_start_of_record(history.indexes)
    return record_start > 0 and record_start >= stop.run.start


def is_unexplained_on_its_node(history: TaskHistory, stop: Stop) -> bool:
    """Whether its node has no task for a stop, but another node may have forgotten one."""
    is_on_record = stop.time > history.find_start_of_record([stop.run.node])
    return is_on_record and _is_start_forgotten(history, stop)


def is_undated(history: TaskHistory, stop: Stop) -> bool:
    """Whether only more RRD data can show if a machine has run, and when it stopped."""
    # The task of a resume fails if the saved memory cannot be freed, although the VM runs.
    may_have_resumed = stop.failed_start and stop.machine.lock == HIBERNATION_LOCK
    if may_have_resumed or find_run_after_rollback(history, stop):
        return True
    return not (stop.time or stop.outdated or _is_gap(history, stop))


def _probe_fresh(history: TaskHistory, stop: Stop) -> bool:
    """Whether a stop counts without Start at boot: for a day, or a week if the node caused it.

    If the RRD data does not reach back to a crash, every machine that may have run then counts.
    """
    if stop.time > history.reader.now - DAY:
        return stop.cause is not StopCause.UNKNOWN or is_unexplained_on_its_node(history, stop)
    if stop.cause is StopCause.IN_BULK:
        return stop.node_boot_time > history.reader.now - WEEK
    return stop.node_boot_time in _fetch_recent_crashes(history, stop)


def _fetch_recent_crashes(history: TaskHistory, stop: Stop) -> list[float]:
    """Return the times in the last week at which a stop's node booted without a prior shutdown."""
    boots = fetch_boots(history, stop.run.node)
    return [boot.time for boot in boots if boot.is_crash and boot.time > history.reader.now - WEEK]


def _is_recent(history: TaskHistory, stop: Stop) -> bool:
    """Whether a machine ran or failed to start in the last week, or during a task still running."""
    since = history.reader.now - WEEK
    if stop.failed_start and stop.failed_start.end_time > since:
        return True
    task = stop.machine.task
    if task and stop.window and task.since <= stop.window.latest and not stop.has_no_start:
        return True
    return stop.time > since or (stop.is_run_known and stop.run.start > since)


def _fetch_stops_with_onboot(history: TaskHistory, stops: list[Stop]) -> list[Stop]:
    """Return the stops of the machines that are set to start at boot, the likeliest first."""
    stops = sorted(stops, key=lambda stop: _fetch_lookup_rank(history, stop), reverse=True)
    configs = fetch_configs_in_rounds(history.reader, [s.machine for s in stops], ONBOOT_GAP_LABEL)
    onboot_ids = {machine.vm_id for machine, config in configs if config.starts_at_boot}
    return [stop for stop in stops if stop.machine.vm_id in onboot_ids]


def _fetch_lookup_rank(history: TaskHistory, stop: Stop) -> tuple[bool, float]:
    """Rank highest the machines that a boot started, and then the latest starts and reboots."""
    time = stop.failed_start.start_time if stop.failed_start else stop.run.start
    boots = fetch_boots(history, stop.machine.node)
    was_at_boot = any(boot.startup and boot.startup.overlaps(time, time) for boot in boots)
    reboot_times = [task.start_time for task in get_lifetime(history, stop.machine).reboots]
    return was_at_boot, max([time, *reboot_times])
