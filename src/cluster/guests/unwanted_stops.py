"""Which stopped machines are a problem. With Start at boot, that lasts until they run again.

A machine with Start at boot that is off is a problem, unless a task on record shows that somebody
wanted that, or is about to start it. A forgotten task excuses nothing. The configuration is read
first, and RRD data only for the machines that start at boot.

Known limits:

- Once a node has forgotten a shutdown, the machine is reported like one that died, without a cause.
  So is a clone that has never run, except in its first hour if its log names its ID.
- Beyond the week's RRD data, a stop without a task has no time. If any shutdown failed during the
  machine's last run, the guest then counts as having obeyed it late.
- The search for Start at boot has a time limit, and at most MAX_DATED_STOPS of its results get a
  time. Both limits leave a gap.
- A Stop that is sent to a dead VM makes its stop count as intended a day later.
"""

from typing import NamedTuple

from ...models import Machine
from ...text.times import DAY, HOUR, MINUTE, WEEK
from ..history.boots import fetch_boots
from ..history.clones import fetch_cloned_ids
from ..history.forgotten_runs import has_request_to_stay_off, is_start_forgotten
from ..history.left_off import fetch_times_from_week, find_failed_start_after, probe_unexpected
from ..history.lifetimes import get_lifetime
from ..history.migrated_copies import probe_may_run_elsewhere
from ..history.stops import Stop, StopCause
from ..tasks.task_lists import TaskHistory
from ..tasks.task_types import Operation
from .config_search import fetch_configs_in_rounds
from .machines import CREATION_LOCKS

MAX_DATED_STOPS = 30  # each costs up to two requests for RRD data
ONBOOT_GAP_LABEL = "start at boot of stopped machines"
MAX_REBOOT_PAUSE = 5 * MINUTE  # from the end of a VM's reboot task until its start task is listed


class UnwantedStops(NamedTuple):
    """The stops that are a problem.

    Attributes:
        recent: Those of the last day. The period is a week if the node caused the stop, or if the
            machine is set to start at boot. It lasts while a task from before the stop is running.
        old: The other stops of machines that are set to start at boot. They may have no time.
    """

    recent: list[Stop]
    old: list[Stop]


def fetch_unwanted_stops(history: TaskHistory, stops: list[Stop]) -> UnwantedStops:
    """Select the problems among the results of `fetch_lasting_stops`."""
    recent = []
    candidates = []
    for stop in stops:
        if probe_may_run_elsewhere(history, stop.machine):
            continue
        if probe_unexpected(history, stop):
            recent.append(stop)
        elif _is_left_off(history, stop) or _is_undated(history, stop):
            candidates.append(stop)

    candidates = _fetch_stops_with_onboot(history, candidates)
    undated = _select_machines_to_date(history, candidates)
    old = []
    for stop in fetch_times_from_week(history, candidates, undated):
        if not _is_left_off(history, stop) or _probe_just_cloned(history, stop):
            continue
        if _is_in_last_week(history, stop) or _is_during_running_task(stop):
            recent.append(stop)
        else:
            old.append(stop)
    return UnwantedStops(sorted(recent, key=lambda stop: stop.machine.vm_id), old)


def fetch_machines_to_date(history: TaskHistory, stops: list[Stop]) -> list[Machine]:
    """Return the machines whose stops are worth reading RRD data for: those that start at boot."""
    return _select_machines_to_date(history, _fetch_stops_with_onboot(history, stops))


def _select_machines_to_date(history: TaskHistory, stops: list[Stop]) -> list[Machine]:
    undated = [stop for stop in stops if _is_undated(history, stop)]
    if len(undated) > MAX_DATED_STOPS:
        reason = f"they are read for only {MAX_DATED_STOPS} machines that start at boot"
        history.reader.gaps.add("stop times", reason)
    return _fetch_likeliest_first(history, undated)[:MAX_DATED_STOPS]


def _is_undated(history: TaskHistory, stop: Stop) -> bool:
    """Whether a stop has no task, and lacks the time that would link it to a shutdown."""
    if stop.time:
        return False
    return stop.cause is StopCause.NO_STOP_TASK or is_start_forgotten(history, stop)


def _is_left_off(history: TaskHistory, stop: Stop) -> bool:
    """Whether no task shows that a stop was wanted, or a start or reboot has not ended it."""
    if history.is_hidden:
        return False
    if not stop.was_intended:
        return True
    now = history.reader.now
    if start := find_failed_start_after(history, stop):
        return start.end_time <= now - DAY  # until then, the failed task is reported instead
    if stop.task and stop.task.operation is Operation.REBOOT:
        return stop.task.end_time < now - MAX_REBOOT_PAUSE
    if stop.cause is StopCause.UNKNOWN and is_start_forgotten(history, stop):
        is_being_created = stop.machine.lock in CREATION_LOCKS  # a clone has no task of its own
        return not (is_being_created or has_request_to_stay_off(history, stop))
    return False


def _is_in_last_week(history: TaskHistory, stop: Stop) -> bool:
    """Whether a machine is known to have run, or to have failed to start, in the last week."""
    since = history.reader.now - WEEK
    start = find_failed_start_after(history, stop)
    if start and start.end_time > since:
        return True
    if stop.cause is StopCause.UNKNOWN:
        return stop.time > since
    return max(stop.time, stop.run.start) > since


def _probe_just_cloned(history: TaskHistory, stop: Stop) -> bool:
    """A clone inherits Start at boot, and has no task of its own."""
    if stop.cause is not StopCause.UNKNOWN:
        return False
    return stop.machine.vm_id in fetch_cloned_ids(history, stop.machine, history.reader.now - HOUR)


def _is_during_running_task(stop: Stop) -> bool:
    task = stop.machine.task
    return bool(task and stop.window and task.since <= stop.window.latest)


def _fetch_stops_with_onboot(history: TaskHistory, stops: list[Stop]) -> list[Stop]:
    """Return the stops of the machines that are set to start at boot."""
    machines = _fetch_likeliest_first(history, stops)
    configs = fetch_configs_in_rounds(history.reader, machines, ONBOOT_GAP_LABEL)
    onboot_ids = {machine.vm_id for machine, config in configs if config.starts_at_boot}
    return [stop for stop in stops if stop.machine.vm_id in onboot_ids]


def _fetch_likeliest_first(history: TaskHistory, stops: list[Stop]) -> list[Machine]:
    ranked = sorted(stops, key=lambda stop: _fetch_lookup_rank(history, stop), reverse=True)
    return [stop.machine for stop in ranked]


def _fetch_lookup_rank(history: TaskHistory, stop: Stop) -> tuple[bool, float]:
    """Rank highest the machines that a boot started, and then the latest starts and reboots."""
    failed_start = find_failed_start_after(history, stop)
    time = failed_start.start_time if failed_start else stop.run.start
    boots = fetch_boots(history, stop.machine.node)
    was_at_boot = any(boot.startup and boot.startup.overlaps(time, time) for boot in boots)
    reboot_times = [task.start_time for task in get_lifetime(history, stop.machine).reboots]
    return was_at_boot, max([time, *reboot_times])
