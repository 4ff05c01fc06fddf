"""Creates the timeline's entries from tasks, and from the history of nodes and machines."""

from collections.abc import Container, Iterable, Iterator
from dataclasses import replace

from ...cluster.guests.excuses import fetch_excuse
from ...cluster.guests.machines import ignore_backup_processes
from ...cluster.guests.unwanted_stops import (
    MAX_DATED_STOPS,
    fetch_machines_to_date,
    is_undated,
    is_unexplained_on_its_node,
)
from ...cluster.history.boots import fetch_boots, probe_booting
from ...cluster.history.ha import HaStart, fetch_ha_starts
from ...cluster.history.idle_stops import probe_may_have_run
from ...cluster.history.lifetimes import MAX_HA_DELAY, find_lifetime, may_be_by_ha
from ...cluster.history.outages import Outage, fetch_outages
from ...cluster.history.runs import Ending, fetch_run_history, fetch_runs
from ...cluster.history.stop_times import RRD_TOLERANCE, StopWindow
from ...cluster.history.stops import Stop, StopCause, fetch_earlier_stops, fetch_last_stops
from ...cluster.history.stretches import choose_timeframes
from ...cluster.tasks.task import Task
from ...cluster.tasks.task_lists import TYPES_LEAVING_MACHINE_STOPPED, TaskHistory
from ...models import Machine
from ...text.times import DAY, HOUR
from ...transport.endpoints import NODE_STATUS
from ..explanations.stops import describe_late_stop
from .entry import LONG_ACTION_SECONDS, Effect, Entry, InferredEvent
from .scope import TimelineScope
from .subtasks import BULK_TYPES, attach_subtask, attach_subtasks

EVENT_TYPE_BY_STOP_CAUSE = {
    StopCause.NO_STOP_TASK: InferredEvent.STOP_WITHOUT_TASK,
    StopCause.WITH_NODE: InferredEvent.STOP_WITH_NODE,
    StopCause.BY_BACKUP: InferredEvent.STOP_BY_BACKUP,
    StopCause.LEFT_OFF_BY_BACKUP: InferredEvent.LEFT_OFF_BY_BACKUP,
}


def fetch_machine_entries(
    scope: TimelineScope, tasks: Iterable[Task], node_entries: list[Entry]
) -> list[Entry]:
    """Return one entry for each action: `node_entries`, tasks, and stops that have no task.

    A task that is a step of another action becomes a subtask of that action's entry.
    """
    starts = fetch_ha_starts(
        scope.history, scope.selected_machines, scope.start, scope.end + MAX_HA_DELAY
    )
    lost_nodes = {start.task: start.lost_node for start in starts if start.is_certain}
    losses = [entry for entry in node_entries if entry.type is InferredEvent.NODE_LOSS]
    stops = _fetch_stops(scope, lost_nodes, losses)
    entries = {task: _build_task_entry(scope, task) for task in tasks if not _is_noise(task)}
    _link_machine_tasks(scope, entries, stops)
    for task in lost_nodes.keys() & entries:
        _mark_as_ha_start(entries[task], lost_nodes[task])
    stop_entries = _build_stop_entries(scope, stops, losses)
    _add_recovered_machines(scope, losses, starts)
    node_entries = [e for e in node_entries if e not in losses or _needs_loss_entry(e)]
    actions = attach_subtasks(
        [*node_entries, *entries.values()], scope.reader.fetch_clock_offsets()
    )
    for entry in node_entries:  # a stop before the period would lack HA's start on another node
        entry.earlier_steps = [step for step in entry.subtasks if step.bounds[1] < scope.start]
        entry.subtasks = [step for step in entry.subtasks if step.bounds[1] >= scope.start]
    for entry in actions:
        if entry.boot or entry.type in BULK_TYPES:
            record_start = scope.history.find_start_of_record([entry.node])
            known_since = record_start if entry.boot else max(scope.start, record_start)
            entry.may_lack_steps = entry.time < known_since
    return [*actions, *stop_entries, *_fetch_restarts_without_task(scope)]


def _link_machine_tasks(
    scope: TimelineScope, entries: dict[Task, Entry], stops: list[Stop]
) -> None:
    """Apply what a machine's history knows about each task: its migration, request and effect."""
    late_stop_tasks = {stop.run.stop_task for stop in stops if stop.window}
    confirmed_tasks = {stop.task for stop in stops if not stop.is_only_request}
    for task, entry in list(entries.items()):
        lifetime = entry.vm_id and find_lifetime(scope.history, entry.vm_id, entry.time, task)
        if not lifetime:
            continue
        if (migration := lifetime.migration_by_step.get(task)) and migration in entries:
            attach_subtask(entries[migration], entry)
        entry.former_machine = None if lifetime.is_current else lifetime
        if request := lifetime.find_certain_request(task):
            entries.pop(request, None)
            entry.request = request
            entry.user = request.user
            entry.time = request.start_time
            entry.may_be_by_ha = False
        if task.type in TYPES_LEAVING_MACHINE_STOPPED:
            _, idle_tasks, doubtful_tasks, _ = fetch_run_history(scope.history, lifetime)
            if task in idle_tasks or (request or task) in late_stop_tasks:
                may_have_run = probe_may_have_run(scope.history, lifetime, task)
                entry.effect = Effect.UNKNOWN if may_have_run else Effect.NONE
            elif task in doubtful_tasks and (request or task) not in confirmed_tasks:
                entry.effect = Effect.UNKNOWN


def _mark_as_ha_start(entry: Entry, lost_node: str) -> None:
    entry.user = None
    entry.may_be_by_ha = False
    entry.lost_node = lost_node
    entry.type = InferredEvent.HA_RECOVERY if lost_node else InferredEvent.HA_RESTART


def _build_task_entry(scope: TimelineScope, task: Task) -> Entry:
    end_time = _get_end_time(task, int(scope.reader.now))
    vm_id = task.vm_id
    entry = Entry(task.type, task.start_time, end_time, task.node, vm_id, task)
    if machine := scope.machines.get(vm_id or 0):
        entry.is_managed = machine.managed
        entry.may_be_by_ha = may_be_by_ha(task, machine)
    entry.is_waiting = task in scope.history.waiting
    entry.error = str(task.status) if task.failed else ""
    # Until its log says otherwise, root's backup of several machines is a scheduled job.
    is_job = task.type == "vzdump" and not task.id and task.is_by_root
    entry.user = None if is_job else task.user
    return entry


def _get_end_time(task: Task, now: int) -> int:
    return task.end_time or max(now, task.start_time)  # the node's clock may be ahead


def _is_noise(task: Task) -> bool:
    if task.type == "aptupdate":
        return task.is_by_root and not task.failed  # every node does this daily
    return task.found_machine_running


def fetch_node_entries(scope: TimelineScope) -> list[Entry]:
    """Return timeline entries for the boots and outages of nodes."""
    history = scope.history
    now = int(scope.reader.now)
    scope.reader.prefetch(NODE_STATUS, nodes=scope.nodes)
    entries = []
    for node in scope.nodes:
        for boot in fetch_boots(history, node):
            time = boot.shutdown.start_time if boot.shutdown else int(boot.time)
            end_time = _get_end_time(boot.startup, now) if boot.startup else int(boot.time)
            if end_time >= scope.start:
                entries.append(Entry(InferredEvent.NODE_BOOT, time, end_time, node, boot=boot))
    since = scope.routine_event_cutoff
    timeframes = list(choose_timeframes(now, 0))  # an outage may have begun long before the period
    for outage in fetch_outages(history, scope.nodes, since, timeframes):
        if outage.shutdown and not outage.boot:
            time, end_time = outage.shutdown.start_time, _get_end_time(outage.shutdown, now)
            entries.append(Entry(InferredEvent.NODE_SHUTDOWN, time, end_time, outage.node))
        elif not outage.shutdown and outage.latest_onset >= scope.start:
            entries.append(_build_loss_entry(scope, outage))
    return entries


def _build_loss_entry(scope: TimelineScope, outage: Outage) -> Entry:
    entry = _build_estimated_entry(InferredEvent.NODE_LOSS, outage.window, outage.node)
    entry.outage = outage
    entry.boot = outage.boot
    entry.outlasts_period = not outage.boot or outage.boot.time > scope.end
    if entry.is_measurement:
        tasks = scope.history.list_node_tasks(outage.node, entry.time, entry.end_time)
        entry.listed_after = max((task.start_time for task in tasks), default=0)
    return entry


def _add_recovered_machines(
    scope: TimelineScope, losses: list[Entry], starts: list[HaStart]
) -> None:
    """Add the machines that HA recovered elsewhere to the loss of their node.

    The cluster's timeline skips a node that is still offline, whose other machines it cannot list.
    """
    for loss in losses:
        loss.subtasks += (
            replace(loss, type=InferredEvent.STOP_WITH_NODE, vm_id=start.machine.vm_id, subtasks=[])
            for start in starts
            if (loss.boot or scope.vm_ids) and start.lost_node == loss.node
            if loss.time <= start.task.start_time <= loss.bounds[1] + MAX_HA_DELAY
        )


def _needs_loss_entry(loss: Entry) -> bool:
    """Whether a crash needs its own line, because the line about the next boot is not enough."""
    if loss.subtasks or loss.outlasts_period or not (loss.boot and loss.window):
        return True
    return loss.is_measurement or 0 < loss.window.time <= loss.boot.time - LONG_ACTION_SECONDS


def _build_estimated_entry(
    event_type: InferredEvent, window: StopWindow, node: str, vm_id: int | None = None
) -> Entry:
    start, end = int(window.earliest), int(window.latest)
    if window.is_exact:
        start = end = window.time
    return Entry(event_type, start, end, node, vm_id, window=window)


def _fetch_stops(
    scope: TimelineScope, ha_starts: Container[Task], losses: list[Entry]
) -> list[Stop]:
    """Return the stops that may lie in the period and may have no task."""
    history = scope.history
    machines = ignore_backup_processes(scope.selected_machines)
    # The rows of selected machines use the last hour's data too, and their times must agree.
    use_hour = scope.vm_ids is not None
    # The guests of a node that ran on may have stopped in the period, long after their last rows.
    # Only a later task is worth the requests for data older than a day.
    last_rows = [
        loss.time if loss.outage.sign_of_life else max(loss.time, scope.reader.now - DAY)
        for loss in losses
        if loss.outage and loss.is_measurement
    ]
    timeframes = list(choose_timeframes(scope.reader.now, min([scope.start, *last_rows]), use_hour))
    stopped = [
        machine
        for machine in machines
        if machine.status == "stopped"
        and not (machine.template or probe_booting(history, machine.node))
    ]
    max_uptime = scope.reader.now - scope.start + HOUR  # any longer, and it ran all the time
    recent = [machine for machine in machines if (machine.uptime or 0) < max_uptime]
    stops = fetch_earlier_stops(history, recent, timeframes, scope.start, scope.end, ha_starts)
    return stops + _fetch_last_stops(scope, stopped, timeframes)


def _fetch_last_stops(
    scope: TimelineScope, machines: list[Machine], timeframes: list[str]
) -> list[Stop]:
    """If many machines have no start task, date only the stops of those that start at boot."""
    history = scope.history
    stops = fetch_last_stops(history, machines, timeframes, scope.start)
    undated = [stop for stop in stops if not stop.run.start_task and is_undated(history, stop)]
    if scope.vm_ids is not None and len(undated) <= MAX_DATED_STOPS:
        selected = [stop.machine for stop in undated]
    else:
        selected = fetch_machines_to_date(history, undated)
    stops += fetch_last_stops(history, selected, timeframes)
    # A stop remains an event, even if a failed start may have run the container since.
    return list({stop.machine.vm_id: stop.outdated or stop for stop in stops}.values())


def _choose_event_type(history: TaskHistory, stop: Stop) -> InferredEvent | None:
    """Return None for a stop that a task shows, or that is older than its node's tasks."""
    if stop.cause is StopCause.NO_STOP_TASK and stop.node_boot_time:
        return InferredEvent.STOP_BEFORE_BOOT
    if stop.cause is StopCause.WITH_NODE and stop.time_range:
        return InferredEvent.STOP_BEFORE_BOOT
    if is_unexplained_on_its_node(history, stop) and not fetch_excuse(history, stop.machine, stop):
        return InferredEvent.UNEXPLAINED_STOP
    return EVENT_TYPE_BY_STOP_CAUSE.get(stop.cause)


def _build_stop_entries(
    scope: TimelineScope, stops: Iterable[Stop], losses: list[Entry]
) -> list[Entry]:
    """Return an entry for each stop without a task, unless it becomes part of its node's loss."""
    losses_by_boot = {
        (loss.node, loss.boot.time): loss
        for loss in losses
        if loss.boot and loss.bounds[0] <= scope.end
    }
    entries: list[Entry] = []
    for stop in stops:
        window = stop.window
        node = stop.run.node
        event_type = _choose_event_type(scope.history, stop)
        if not (window and event_type):
            continue
        # Without RRD data, the stop may lie anywhere in the run, which may have begun long ago.
        if stop.time or (
            window.earliest >= scope.start and stop.run.start_task and not stop.node_boot_time
        ):
            earliest, latest = stop.time_range or stop.bounds
            window = window._replace(time=stop.time, earliest=earliest, latest=latest)
            loss = losses_by_boot.get((node, stop.node_boot_time))
            entry = _build_estimated_entry(event_type, window, node, stop.machine.vm_id)
            entry.listed_after = int(stop.run.start) if stop.time_range else 0
            if stop.expired_request:
                entry.type = InferredEvent.LATE_STOP
                entry.cause = describe_late_stop(stop, stop.expired_request)
            if loss and not _was_started_in_gap(stop, loss):
                loss.subtasks.append(entry)
            if not loss or _needs_stop_entry(scope, stop, loss):
                entries.append(entry)
    return entries


def _was_started_in_gap(stop: Stop, loss: Entry) -> bool:
    return loss.is_measurement and stop.run.start > loss.time + RRD_TOLERANCE


def _needs_stop_entry(scope: TimelineScope, stop: Stop, loss: Entry) -> bool:
    """Whether a stop needs its own line. The end of the metrics does not say when it happened."""
    is_selected_and_off = scope.vm_ids is not None and stop.machine.is_off
    return _was_started_in_gap(stop, loss) or (loss.is_measurement and is_selected_and_off)


def _fetch_restarts_without_task(scope: TimelineScope) -> Iterator[Entry]:
    """Yield a timeline entry for each machine whose uptime shows a restart that has no task."""
    for machine in scope.selected_machines:
        if machine.runs and scope.reader.now - (machine.uptime or 0) >= scope.start:
            for run in fetch_runs(scope.history, machine):
                if run.ending is Ending.RESTARTED:
                    time = int(run.end)
                    yield Entry(
                        InferredEvent.RESTART_WITHOUT_TASK, time, time, run.node, machine.vm_id
                    )
