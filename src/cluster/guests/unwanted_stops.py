"""Which stopped machines are a problem. With Start at boot, that lasts until they run again.

Known limits:

- A stop without a task shows only while the node still has the task that started the machine.
- Beyond the week's RRD data, such a stop has no time. If any shutdown failed during the
  machine's last run, the guest then counts as having obeyed it late.
- After the first day, Start at boot is read for at most MAX_ONBOOT_LOOKUPS machines.
- A Stop that is sent to a dead VM makes its stop count as intended a day later.
"""

from typing import NamedTuple

from ...text.times import DAY, MINUTE, WEEK
from ..history.boots import fetch_boots
from ..history.left_off import fetch_times_from_week, find_failed_start_after, probe_unexpected
from ..history.lifetimes import get_lifetime
from ..history.migrated_copies import fetch_remote_migration, has_lock_of_unknown_migration
from ..history.stops import Stop, StopCause
from ..tasks.task_lists import TaskHistory
from ..tasks.task_types import Operation
from .config import fetch_onboot_ids

MAX_ONBOOT_LOOKUPS = 30  # each is one request for a machine's configuration
ONBOOT_GAP_LABEL = "start at boot of stopped machines"
MAX_REBOOT_PAUSE = 5 * MINUTE  # from the end of a VM's reboot task until its start task is listed


class UnwantedStops(NamedTuple):
    """The stops that are a problem.

    Attributes:
        recent: Those of the last day. The period is a week if the node caused the stop, or if the
            machine is set to start at boot.
        old: The other stops of machines that are set to start at boot. They may have no time.
    """

    recent: list[Stop]
    old: list[Stop]


def fetch_unwanted_stops(history: TaskHistory, stops: list[Stop]) -> UnwantedStops:
    """Select the problems among the results of `fetch_lasting_stops`."""
    recent = []
    candidates = []
    for stop in stops:
        machine = stop.machine
        if fetch_remote_migration(history, machine) or has_lock_of_unknown_migration(
            history, machine
        ):
            continue  # it may be running on another cluster
        if probe_unexpected(history, stop):
            recent.append(stop)
        elif _is_left_off(history, stop) or _is_undated(stop):
            candidates.append(stop)

    candidates = _fetch_stops_with_onboot(history, candidates)
    undated = [stop.machine for stop in candidates if _is_undated(stop)]
    old = []
    for stop in fetch_times_from_week(history, candidates, undated):
        if not _is_left_off(history, stop):
            continue
        if _is_in_last_week(history, stop):
            recent.append(stop)
        else:
            old.append(stop)
    return UnwantedStops(sorted(recent, key=lambda stop: stop.machine.vm_id), old)


def _is_undated(stop: Stop) -> bool:
    """Whether a stop lacks the time that tells a death from a shutdown that was obeyed late."""
    return stop.cause is StopCause.NO_STOP_TASK and not stop.time


def _is_left_off(history: TaskHistory, stop: Stop) -> bool:
    """Whether a stop was unintended, or a start or reboot has not brought the machine back."""
    if history.is_hidden:
        return False
    if not stop.was_intended:
        return True
    now = history.reader.now
    if start := find_failed_start_after(history, stop):
        return start.end_time <= now - DAY  # until then, the failed task is reported instead
    if stop.task and stop.task.operation is Operation.REBOOT:
        return stop.task.end_time < now - MAX_REBOOT_PAUSE
    return False


def _is_in_last_week(history: TaskHistory, stop: Stop) -> bool:
    """Whether a machine is known to have run, or to have failed to start, in the last week."""
    start = find_failed_start_after(history, stop)
    last_time = max(stop.time, stop.run.start, start.end_time if start else 0)
    return last_time > history.reader.now - WEEK


def _fetch_stops_with_onboot(history: TaskHistory, stops: list[Stop]) -> list[Stop]:
    """Return the stops of the machines that are set to start at boot, checking the likeliest."""
    if len(stops) > MAX_ONBOOT_LOOKUPS:
        reason = (
            f"only {MAX_ONBOOT_LOOKUPS} of the {len(stops)} that may be off unintentionally are "
            "checked"
        )
        history.reader.gaps.add(ONBOOT_GAP_LABEL, reason)
    ranked = sorted(stops, key=lambda stop: _fetch_lookup_rank(history, stop), reverse=True)
    machines = [stop.machine for stop in ranked[:MAX_ONBOOT_LOOKUPS]]
    onboot_ids = fetch_onboot_ids(history.reader, machines)
    return [stop for stop in stops if stop.machine.vm_id in onboot_ids]


def _fetch_lookup_rank(history: TaskHistory, stop: Stop) -> tuple[bool, float]:
    """Rank highest the machines that a boot started, and then the latest starts and reboots."""
    failed_start = find_failed_start_after(history, stop)
    time = failed_start.start_time if failed_start else stop.run.start
    boots = fetch_boots(history, stop.machine.node)
    was_at_boot = any(boot.startup and boot.startup.overlaps(time, time) for boot in boots)
    reboot_times = [task.start_time for task in get_lifetime(history, stop.machine).reboots]
    return was_at_boot, max([time, *reboot_times])
