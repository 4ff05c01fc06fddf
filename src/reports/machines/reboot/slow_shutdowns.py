"""Name the guests that have needed longer to shut down than their node's reboot would give them.

The node kills a guest after its `down=` or three minutes (`stopall` in PVE/API2/Nodes.pm). HA kills
a VM after a minute, but no container. A guest without such a task on record is not named, and
neither is one whose last shutdown was short because it was killed after a shorter timeout.

If HA is disarmed in mode "freeze", the node leaves its guests to HA, which exits at once
(`shutdown_request` in PVE/HA/LRM.pm). A VM then gets no shutdown at all, and lxc.service kills a
container after 5 s. Arming HA is no remedy to advise, because it restores fencing.
"""

from typing import NamedTuple

from ....cluster.guests.config import GuestConfig
from ....cluster.history.idle_stops import list_effective_shutdowns
from ....cluster.history.lifetimes import SHUTDOWN_TYPES
from ....cluster.nodes.reboot_impact import probe_ha_freezes_machines
from ....cluster.tasks.task import Task
from ....cluster.tasks.task_lists import TaskHistory
from ....diagnostics.explanations.kills import HA_SHUTDOWN_TIMEOUT, NODE_SHUTDOWN_TIMEOUT
from ....models import Machine
from ....text.formatting import MAX_NAMES, format_duration, inflect
from ....text.names import format_names_or_ids
from ....text.times import TimeFormatter
from .situation import Reboot

MAX_KILL_SECONDS = 15  # after the timeout, Proxmox waits 10 s for SIGTERM to work
CONTAINER_REBOOT_TIMEOUT = 60  # by default, a reboot then kills the container, and ends with OK


class SlowShutdown(NamedTuple):
    machine: Machine
    limit: int  # seconds that the node's reboot would give it
    task: Task


def explain_slow_shutdowns(
    history: TaskHistory, reboot: Reboot, migrating: list[Machine]
) -> list[str]:
    running = [machine for machine in reboot.running if not machine.is_halted]
    is_disarmed = probe_ha_freezes_machines(reboot.reader)
    abandoned = [machine for machine in running if is_disarmed and machine.managed]
    slow = [
        SlowShutdown(machine, limit, task)
        for machine in running
        if not (machine.lock == "migrate" or machine in migrating or machine in abandoned)
        if (limit := _get_limit(machine, reboot.configs.get(machine.vm_id))) is not None
        if (task := _find_slow_task(history, machine, limit))
    ]
    return _describe_abandoned_guests(reboot.node, abandoned) + _explain_slow_guests(reboot, slow)


def _describe_abandoned_guests(node: str, guests: list[Machine]) -> list[str]:
    if not guests:
        return []
    text = (
        f"HA is disarmed, so rebooting {node} may force off {format_names_or_ids(guests)}, which "
        f"can lose data. First shut {inflect(guests, 'it', 'each')} down from its own operating "
        "system."
    )
    return [text]


def _explain_slow_guests(reboot: Reboot, slow: list[SlowShutdown]) -> list[str]:
    if not slow:
        return []
    times = reboot.reader.fetch_time_formatter()
    clauses = [_describe_shutdown(shutdown, times) for shutdown in slow[:MAX_NAMES]]
    if others := [shutdown.machine for shutdown in slow[MAX_NAMES:]]:
        clauses.append(f"a task of {format_names_or_ids(others)} reached the limit too")
    subject = inflect(slow, "a machine", f"{len(slow)} machines")
    pronoun = inflect(slow, "it", "them")
    text = (
        f"Rebooting {reboot.node} may force off {subject}, which can lose data: "
        f"{'; '.join(clauses)}. Ask the user how to shut {pronoun} down cleanly."
    )
    return [text]


def _get_limit(machine: Machine, config: GuestConfig | None) -> int | None:
    """Return the seconds after which a guest is killed, or None if that is never, or unknown."""
    if not config:
        return None
    if machine.managed:
        return HA_SHUTDOWN_TIMEOUT if machine.type == "qemu" else None
    if machine.type == "lxc" and config.shutdown_timeout == 0:
        return None  # lxc-stop then kills nothing, and Proxmox waits without a limit
    return NODE_SHUTDOWN_TIMEOUT if config.shutdown_timeout is None else config.shutdown_timeout


def _find_slow_task(history: TaskHistory, machine: Machine, limit: int) -> Task | None:
    """Return the last task that reached the limit, unless a later one was clean and quick."""
    slow_task = None
    retry_deadline = 0  # a retry measures only the rest of the guest's shutdown
    for task in list_effective_shutdowns(history, machine):
        duration = _compute_duration(task)
        if task.failed:
            retry_deadline = task.end_time + limit
        if task.type == "vzreboot" and duration >= min(limit, CONTAINER_REBOOT_TIMEOUT):
            continue  # it includes a start, and perhaps a kill
        if duration >= limit:
            slow_task = task
        elif task.succeeded and task.start_time > retry_deadline:
            slow_task = None
    return slow_task


def _compute_duration(task: Task) -> int:
    earliest_end, _ = task.end_bounds
    return earliest_end - task.start_time


def _describe_shutdown(shutdown: SlowShutdown, times: TimeFormatter) -> str:
    machine, limit, task = shutdown
    duration = _compute_duration(task)
    text = (
        f"{machine.short} would get {format_duration(limit)} to shut down, but its {task.label} "
        f"task {times.format_moment(task.start_time)} {'failed after' if task.failed else 'took'} "
        f"{format_duration(duration)}"
    )
    # A shutdown that kills its guest ends with OK too. Such a guest may never shut down.
    if task.type in SHUTDOWN_TYPES and task.succeeded and duration <= limit + MAX_KILL_SECONDS:
        text += ", and may have ended in a forced stop"
    return text
