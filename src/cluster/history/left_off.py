"""The machines that are off although nobody wanted that, as after a power cut or a reboot."""

from collections.abc import Iterable
from dataclasses import replace

from ...models import Machine
from ...text.times import DAY, WEEK
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory, find_last_failed_start
from .boots import fetch_boots, probe_booting
from .forgotten_runs import is_unexplained_on_its_node
from .lifetimes import get_lifetime, may_be_former_machine
from .running_tasks import probe_excused_by_task
from .stop_times import RRD_TOLERANCE
from .stops import Stop, StopCause, fetch_last_stops


def fetch_lasting_stops(
    history: TaskHistory, machines: Iterable[Machine], dates_all: bool
) -> list[Stop]:
    """Return the stops of the stopped machines, except those that Proxmox may be about to start.

    With `dates_all`, the day's RRD data is read even for a machine that has no run on record.

    A crash leaves no stop task, and neither does a guest that shut itself down before it. Only RRD
    data tells them apart, so the week's data is read if a stop has no date after a recent crash.
    """
    stopped = [
        replace(machine, status="stopped")
        for machine in machines
        if _is_off(machine)
        and not (machine.template or machine.managed)
        and not probe_excused_by_task(history, machine)
        and not probe_booting(history, machine.node)
    ]
    since = 0 if dates_all else history.reader.now - DAY
    stops = fetch_last_stops(history, stopped, ["day"], since)
    undated = [
        stop.machine
        for stop in stops
        if not stop.time and _fetch_recent_boots_after_crash(history, stop.run.node)
    ]
    return fetch_times_from_week(history, stops, undated)


def _is_off(machine: Machine) -> bool:
    """The backup of a stopped VM starts QEMU, but not the guest."""
    runs_for_backup = machine.status == "prelaunch" and machine.lock == "backup"
    return machine.status == "stopped" or (runs_for_backup and bool(machine.task))


def fetch_times_from_week(
    history: TaskHistory, stops: list[Stop], undated: list[Machine]
) -> list[Stop]:
    """Return `stops`, with those of the `undated` machines derived from the week's RRD data."""
    stops_by_id = {stop.machine.vm_id: stop for stop in stops}
    for stop in fetch_last_stops(history, undated, ["day", "week"]):
        window = (stop.outdated or stop).window
        if not (window and window.is_unread):
            stops_by_id[stop.machine.vm_id] = stop
    return list(stops_by_id.values())


def probe_unexpected(history: TaskHistory, stop: Stop) -> bool:
    """Whether a stop was unintended, and recent: a day old, or a week if the node caused it.

    If the RRD data does not reach back to a crash, every machine that may have run then counts.
    """
    now = history.reader.now
    if stop.outdated:  # for the first day, the failed task is reported instead
        start = find_failed_start_after(history, stop)
        is_old = start is not None and start.end_time <= now - DAY
        return is_old and probe_unexpected(history, stop.outdated)
    if stop.was_intended and not is_unexplained_on_its_node(history, stop):
        return False
    if stop.time > now - DAY:
        return True
    if stop.cause is StopCause.IN_BULK:
        return stop.node_boot_time > now - WEEK
    return stop.node_boot_time in _fetch_recent_boots_after_crash(history, stop.run.node)


def _fetch_recent_boots_after_crash(history: TaskHistory, node: str) -> list[float]:
    """Return the times within the last week at which a node booted without a prior shutdown."""
    since = history.reader.now - WEEK
    return [boot.time for boot in fetch_boots(history, node) if boot.is_crash and boot.time > since]


def find_failed_start_after(history: TaskHistory, stop: Stop) -> Task | None:
    """Return a stopped machine's last start if it failed, and the machine has not run since."""
    start = find_last_failed_start(get_lifetime(history, stop.machine).current_tasks)
    if not start or may_be_former_machine(history, stop.machine, start.node, start.end_time):
        return None
    has_worked = stop.time >= start.end_time + RRD_TOLERANCE  # although its task failed
    return None if has_worked else start
