"""Report machines that stopped unexpectedly, that HA restarted, or that keep restarting."""

from collections import Counter
from collections.abc import Iterator
from itertools import pairwise

from ...cluster.backups.replication import fetch_replica_nodes
from ...cluster.guests.config import fetch_onboot_ids
from ...cluster.guests.unwanted_stops import (
    ONBOOT_GAP_LABEL,
    fetch_lasting_stops,
    fetch_unwanted_stops,
)
from ...cluster.history.ha import HaStart, fetch_ha_starts
from ...cluster.history.lifetimes import MAX_HA_DELAY, format_user, get_lifetime
from ...cluster.history.running_tasks import probe_excused_by_task
from ...cluster.history.runs import Ending, fetch_runs
from ...cluster.history.stops import Stop, StopCause
from ...cluster.tasks.failure_reasons import normalize_error
from ...cluster.tasks.task import Task
from ...cluster.tasks.task_lists import NODE_TASKS, TaskHistory
from ...cluster.tasks.task_types import Operation
from ...models import Machine
from ...text.formatting import group_by, inflect, join_present, join_truncated
from ...text.names import (
    describe_shared_problem,
    format_names_or_count,
    format_names_or_ids,
    join_machine_labels,
    join_machine_names,
    join_or_count,
)
from ...text.sanitize import sanitize
from ...text.times import DAY, MINUTE, WEEK, TimeFormatter
from ...transport.reader import ClusterReader
from ..explanations.start_failures import StartFailure, explain_start_failures, fetch_start_failure
from ..explanations.stop_clues import explain_journal_search, explain_memory_before_stops
from ..explanations.stops import explain_stop, format_stop_uncertainty
from .base import Finding, Rule, RuleContext, Severity, Topic, format_occasions

MAX_ONBOOT_LOOKUPS = 30  # among the machines that somebody shut down
UNKNOWN_CAUSE = "the task history of that time is incomplete, so the cause is unknown"
MIN_REPORTED_RESTARTS = 10  # in one day
MAX_RESTART_PAUSE = 5 * MINUTE  # a stop and a start that are this close count as a restart


def check_stopped_machines(context: RuleContext) -> Iterator[Finding]:
    """Report on the stopped machines, except those that Proxmox may be about to start."""
    reader = context.reader
    history = context.fetch_history()
    stops = fetch_lasting_stops(history, context.fetch_machines(), dates_all=context.has_details)
    recent, old = fetch_unwanted_stops(history, stops)
    yield from _check_unexpected_stops(context, recent)
    yield from _check_shutdowns_during_tasks(context)
    if old:
        yield Finding(Severity.NOTICE, _describe_old_stops(old))
    requested = [
        stop
        for stop in stops
        if _was_requested_in_last_week(stop, reader.now) and stop not in recent
    ]
    yield from _check_requested_stops(reader, requested)


def _describe_old_stops(stops: list[Stop]) -> str:
    names = format_names_or_ids([stop.machine for stop in stops])
    advice = inflect(stops, "Start it if it should run here", "Start them if they should run here")
    return f"Set to start at boot, but still stopped: {names}. {advice}, or turn off Start at boot."


def _check_unexpected_stops(context: RuleContext, stops: list[Stop]) -> Iterator[Finding]:
    """Report the machines that stopped unexpectedly.

    The finding is a warning if the machine is set to start at boot, and otherwise a notice.
    """
    reader = context.reader
    reads_log = context.has_few_machines
    onboot_ids = fetch_onboot_ids(reader, (stop.machine for stop in stops))
    failures = _fetch_old_start_failures(reader, stops)

    def fetch_group_key(stop: Stop) -> tuple[bool, str, str | None]:
        vm_id = stop.machine.vm_id
        error = normalize_error(failures[vm_id].reason, vm_id) if vm_id in failures else None
        has_time = stop.time or stop.node_boot_time
        cause = explain_stop(reader, stop, reads_log) if has_time else ""
        if stop.cause is StopCause.UNKNOWN and stop.time:
            cause = UNKNOWN_CAUSE
        return vm_id in onboot_ids, cause, error

    for (starts_at_boot, cause, error), group in group_by(stops, fetch_group_key).items():
        machines = [stop.machine for stop in group]
        text = _describe_stops(group, cause, reader.fetch_time_formatter())
        if starts_at_boot:
            text += f" {inflect(machines, 'It is', 'They are')} set to start at boot."
        else:
            text += f" Ask the user whether {inflect(machines, 'it', 'they')} should be running."
        starts = [] if error is None else [failures[machine.vm_id] for machine in machines]
        if starts:
            text += f" {explain_start_failures(reader, machines, starts)}"
        text = join_present(
            text,
            _explain_running_tasks(reader, machines),
            explain_memory_before_stops(context.fetch_history(), group),
            starts_at_boot and explain_journal_search(context.fetch_history(), group),
            separator=" ",
        )
        severity = Severity.WARNING if starts_at_boot else Severity.NOTICE
        yield Finding(severity, text, [start.task.end_time for start in starts])


def _explain_running_tasks(reader: ClusterReader, machines: list[Machine]) -> str:
    times = reader.fetch_time_formatter()
    return " ".join(
        f"The {task.type} task that is working on {machine.short} has been running since "
        f"{times.format_with_age(task.since)}, and will not start it. Check that task's log."
        for machine in machines
        if (task := machine.task)
    )


def _describe_stops(stops: list[Stop], cause: str, times: TimeFormatter) -> str:
    machines = [stop.machine for stop in stops]
    if not cause:  # the time or the cause of the last stop is unknown
        return f"{join_machine_labels(machines)} {inflect(machines, 'is', 'are')} stopped."
    stop_times = [_format_stop_time(stop, times) for stop in stops]
    if len(set(stop_times)) == 1:
        return f"{join_machine_labels(machines)} stopped {stop_times[0]}: {cause}."
    return f"{describe_shared_problem(machines, 'stopped', stop_times)} Cause: {cause}."


def _fetch_old_start_failures(reader: ClusterReader, stops: list[Stop]) -> dict[int, StartFailure]:
    """Return the failed starts by vm_id, except the last day's: `check_failed_tasks` has those."""
    workers = {
        stop.machine.vm_id: reader.api.submit(fetch_start_failure, reader, task)
        for stop in stops
        if (task := stop.failed_start) and task.end_time <= reader.now - DAY
    }
    return {vm_id: worker.result() for vm_id, worker in workers.items()}


def _format_stop_time(stop: Stop, times: TimeFormatter) -> str:
    if not stop.time:  # the RRD data is unavailable, or does not reach back to the crash
        return f"{times.format_when(stop.node_boot_time)} or earlier"
    when = times.format_when(stop.time, is_estimate=bool(stop.window))
    return when + format_stop_uncertainty(stop)


def _check_requested_stops(reader: ClusterReader, stops: list[Stop]) -> Iterator[Finding]:
    """Report the machines that are set to start at boot but were shut down in the last week."""
    stops = sorted(stops, key=lambda stop: -stop.time)
    if len(stops) > MAX_ONBOOT_LOOKUPS:
        reason = f"only the last {MAX_ONBOOT_LOOKUPS} of this week's {len(stops)} are checked"
        reader.gaps.add(ONBOOT_GAP_LABEL, reason)
        stops = stops[:MAX_ONBOOT_LOOKUPS]
    onboot_ids = fetch_onboot_ids(reader, (stop.machine for stop in stops))
    stops = [stop for stop in stops if stop.machine.vm_id in onboot_ids]
    for cause, group in group_by(stops, lambda stop: explain_stop(reader, stop)).items():
        machines = [stop.machine for stop in group]
        names = join_machine_names(machines)
        when = reader.fetch_time_formatter().format_when(*(stop.time for stop in group))
        verb = inflect(machines, "is", "are")
        text = f"{names} {verb} set to start at boot, but stopped {when}: {cause}."
        yield Finding(Severity.INFO, text)


def _was_requested_in_last_week(stop: Stop, now: float) -> bool:
    return (
        stop.cause in (StopCause.BY_TASK, StopCause.IN_BULK)
        and stop.task is not None
        and stop.task.operation in (Operation.SHUTDOWN, Operation.STOP)
        and stop.time > now - WEEK
    )


def _check_shutdowns_during_tasks(context: RuleContext) -> Iterator[Finding]:
    """Report the VMs that should run, but have shut themselves down during a long backup.

    qmeventd keeps QEMU alive until the backup ends, so neither status nor RRD data shows a stop.
    """
    history = context.fetch_history()
    halted = [
        machine
        for machine in context.fetch_machines()
        if machine.status == "shutdown" and machine.task and not machine.managed
        if not probe_excused_by_task(history, machine)
    ]
    onboot_ids = fetch_onboot_ids(context.reader, halted)
    for machine in halted:
        if machine.vm_id in onboot_ids:
            task = _explain_running_tasks(context.reader, [machine])
            text = f"{machine.label} is set to start at boot, but its guest has shut down. {task}"
            yield Finding(Severity.WARNING, text)


def check_ha_restarts(context: RuleContext) -> Iterator[Finding]:
    """Report the machines that should run, and that HA restarted or recovered in the last day."""
    history = context.fetch_history()
    times = context.reader.fetch_time_formatter()
    running = [m for m in context.fetch_machines() if m.runs or m.ha == "started"]
    ha_starts = fetch_ha_starts(history, running, times.now - DAY)
    starts_by_cause = group_by(ha_starts, lambda start: (start.lost_node, start.is_certain))
    for (lost_node, is_certain), starts in sorted(starts_by_cause.items()):
        actor = "HA" if is_certain else "HA probably"
        starts_by_name = group_by(starts, lambda start: start.machine.short)
        if lost_node:
            names = join_or_count(starts_by_name)
            when = times.format_when(*(start.task.start_time for start in starts))
            text = f"{actor} recovered {names} {when} after losing node {lost_node}."
            machines = {start.machine.vm_id: start.machine for start in starts}.values()
            if replicated := [m for m in machines if fetch_replica_nodes(context.reader, m)]:
                text += (
                    f" The disks of {format_names_or_count(replicated)} are replicated, so the "
                    "writes after the last sync are lost."
                )
        else:
            names = join_or_count(
                [f"{name} {_explain_restarts(history, g)}" for name, g in starts_by_name.items()]
            )
            pronoun = inflect(starts_by_name, "it", "they")
            text = f"{actor} restarted {names} because {pronoun} had stopped without a stop task."
        yield Finding(Severity.WARNING, text)


def _explain_restarts(history: TaskHistory, starts: list[HaStart]) -> str:
    """Say when HA restarted one machine, and how often if that is certain.

    The first start on record is not known to be a restart, and a start that failed may have worked.
    """
    latest = starts[0]
    moments = [start.task.start_time for start in starts]
    since = min(moments) - MAX_HA_DELAY
    has_failed_start = any(
        task.operation is Operation.START and task.failed and task.overlaps(since, max(moments))
        for task in get_lifetime(history, latest.machine).tasks
    )
    is_on_record = latest.task.node in history.indexes and history.complete_since <= since
    times = history.reader.fetch_time_formatter()
    if (latest.is_certain and is_on_record and not has_failed_start) or len(starts) == 1:
        return format_occasions(moments, times, history.complete_since)
    return f"repeatedly {times.format_when(*moments)}"


def check_repeated_restarts(context: RuleContext) -> Iterator[Finding]:
    """Report the machines that were reset or restarted again and again in the last day."""
    history = context.fetch_history()
    times = context.reader.fetch_time_formatter()
    since = times.now - DAY
    task_counts = Counter(task.vm_id for task in history.list_tasks_active_since(since))
    descriptions = []
    for machine in context.fetch_machines():
        if task_counts[machine.vm_id] < MIN_REPORTED_RESTARTS:
            continue
        restarts = [task for task in _fetch_restarts(history, machine) if task.start_time > since]
        if len(restarts) >= MIN_REPORTED_RESTARTS:
            moments = [task.start_time for task in restarts]
            occasions = format_occasions(moments, times, history.complete_since)
            users = join_truncated(
                sorted({sanitize(format_user(task, machine), 80) for task in restarts})
            )
            descriptions.append(f"{machine.short} {occasions} by {users}")
    if descriptions:
        text = f"Reset or restarted again and again: {join_truncated(descriptions, '; ')}."
        yield Finding(Severity.WARNING, text)


def _fetch_restarts(history: TaskHistory, machine: Machine) -> list[Task]:
    """Return a machine's resets and reboots, and the stops that a start followed at once."""
    tasks = get_lifetime(history, machine).tasks
    return [task for task in tasks if task.type == "qmreset" and task.succeeded] + [
        run.stop_task
        for run, following in pairwise(fetch_runs(history, machine))
        if run.ending is Ending.BY_TASK
        and run.stop_task
        and following.start - run.stop_task.end_time < MAX_RESTART_PAUSE
    ]


RULES = (
    Rule("unexpected stops", Topic.MACHINE, check_stopped_machines, (NODE_TASKS,)),
    Rule("HA restarts", Topic.MACHINE, check_ha_restarts, (NODE_TASKS,)),
    Rule("repeated restarts", Topic.MACHINE, check_repeated_restarts, (NODE_TASKS,)),
)
