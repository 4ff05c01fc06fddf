"""Creates the timeline's entries from tasks, node boots, uptimes and RRD data."""

from collections.abc import Iterable, Iterator

from ..inventory.boots import fetch_boots
from ..inventory.nodes import find_node_shutdown_task, probe_booting, probe_unreachable
from ..inventory.stops import RRD_TIMEFRAMES, StopCause, fetch_last_runs, fetch_stops
from ..models import Machine
from ..tasks.history import TYPES_LEAVING_MACHINE_RUNNING
from ..tasks.task import ROOT_USER, Task
from ..tasks.task_types import Operation
from ..text.times import DAY, MINUTE
from ..transport.endpoints import NODE_STATUS
from .entry import Entry, InferredEvent
from .scope import TimelineScope

UPTIME_TOLERANCE = 2 * MINUTE  # between a task and the start that a machine's uptime shows
EVENT_TYPE_BY_STOP_CAUSE = {
    StopCause.NO_STOP_TASK: InferredEvent.STOP_WITHOUT_TASK,
    StopCause.WITH_NODE: InferredEvent.STOP_WITH_NODE,
}


def build_task_entries(scope: TimelineScope, tasks: Iterable[Task]) -> list[Entry]:
    """Return an entry for each task, except for tasks that changed nothing."""
    managed = {machine.vm_id for machine in scope.machines.values() if machine.managed}
    now = int(scope.reader.now)
    entries = []
    for task in tasks:
        if _is_task_without_effect(task):
            continue
        vm_id = task.vm_id
        entry = Entry(task.type, task.start_time, _get_end_time(task, now), task.node, vm_id, task)
        entry.is_managed = vm_id in managed
        entry.error = str(task.status) if task.failed else ""
        # Until its log says otherwise, root's backup of several machines is a scheduled job.
        is_job = task.type == "vzdump" and not task.id and task.user == ROOT_USER
        entry.user = None if is_job else task.user
        entries.append(entry)
    return entries


def _get_end_time(task: Task, now: int) -> int:
    return task.end_time or max(now, task.start_time)  # the node's clock may be ahead


def _is_task_without_effect(task: Task) -> bool:
    if task.type == "aptupdate":
        return task.user == ROOT_USER and not task.failed  # every node does this daily
    return task.status is not None and task.status.endswith("already running")


def fetch_node_entries(scope: TimelineScope) -> list[Entry]:
    """Return timeline entries for node boots, and for shutdowns of nodes that are still down."""
    reader, history = scope.reader, scope.history
    now = int(reader.now)
    reader.prefetch(NODE_STATUS, nodes=scope.nodes)
    entries = []
    for boot in fetch_boots(reader, history, scope.nodes, scope.start):
        time = boot.shutdown.start_time if boot.shutdown else int(boot.time)
        end_time = _get_end_time(boot.startup, now) if boot.startup else int(boot.time)
        entries.append(Entry(InferredEvent.NODE_BOOT, time, end_time, boot.node, boot=boot))
    for node in scope.nodes:
        if node in reader.offline or probe_unreachable(reader, node):
            shutdown = find_node_shutdown_task(history.node_level_tasks.get(node, ()))
            if shutdown:
                end_time = _get_end_time(shutdown, now)
                entries.append(
                    Entry(InferredEvent.NODE_SHUTDOWN, shutdown.start_time, end_time, node)
                )
    return entries


def fetch_stops_without_task(scope: TimelineScope) -> Iterator[Entry]:
    """Yield a timeline entry for each machine that stopped without a stop task."""
    reader, history = scope.reader, scope.history
    stopped = [
        machine
        for machine in scope.selected_machines
        if machine.status == "stopped" and not (machine.template or machine.task)
    ]
    booting = {node for node in {m.node for m in stopped} if probe_booting(reader, history, node)}
    runs = fetch_last_runs(reader, history, [m for m in stopped if m.node not in booting])
    runs = [run for run in runs if run.start_task]
    stops = fetch_stops(reader, runs, _choose_rrd_timeframes(scope))
    for run in runs:
        stop = stops[run.machine.vm_id]
        if stop.time and stop.cause in EVENT_TYPE_BY_STOP_CAUSE:
            is_backup = stop.task and stop.task.operation is Operation.BACKUP
            event_type = (
                InferredEvent.STOP_BY_BACKUP if is_backup else EVENT_TYPE_BY_STOP_CAUSE[stop.cause]
            )
            yield Entry(event_type, stop.time, stop.time, run.node, run.machine.vm_id)


def _choose_rrd_timeframes(scope: TimelineScope) -> tuple[str, ...]:
    """Choose the RRD timeframes to search for the time at which a machine stopped."""
    # The reports request the same timeframes, so no additional request is needed.
    if scope.vm_ids is not None:
        return RRD_TIMEFRAMES
    return ("day",) if scope.start >= scope.reader.now - DAY else RRD_TIMEFRAMES[1:]


def find_restarts_without_task(scope: TimelineScope) -> Iterator[Entry]:
    """Yield a timeline entry for each machine whose uptime shows a restart that has no task."""
    reporting = scope.reader.reporting
    for machine in scope.selected_machines:
        is_current = machine.live or machine.node in reporting
        if machine.runs and is_current and machine.uptime:
            time = int(scope.reader.now - machine.uptime)
            if time >= scope.start and _is_restart_without_task(scope, machine, time):
                yield Entry(
                    InferredEvent.RESTART_WITHOUT_TASK, time, time, machine.node, machine.vm_id
                )


def _is_restart_without_task(scope: TimelineScope, machine: Machine, time: int) -> bool:
    """Whether a machine restarted at `time` without a Proxmox task.

    The machine's last start task must be clearly older, and no other task may have run at `time`.
    """
    if machine.node not in scope.history.indexes:
        return False
    tasks = scope.history.list_machine_tasks(machine)
    starts = [
        task.start_time
        for task in tasks
        if task.type in TYPES_LEAVING_MACHINE_RUNNING and task.succeeded
    ]
    if not starts or max(starts) > time - UPTIME_TOLERANCE:
        return False
    # A backup in stop mode restarts a machine without a task of its own.
    node_tasks = scope.history.list_node_tasks_since(machine.node, time - UPTIME_TOLERANCE)
    backups = [task for task in node_tasks if task.operation is Operation.BACKUP]
    return not any(
        task.start_time - UPTIME_TOLERANCE < time < (task.end_time or time) + UPTIME_TOLERANCE
        for task in tasks + backups
    )
