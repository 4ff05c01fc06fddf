"""Report machines that are off without an excuse, or that keep stopping without a task."""

import math
from collections.abc import Iterator

from ....cluster.guests.config import fetch_configs, fetch_onboot_ids
from ....cluster.guests.recurring_stops import StopSeries, fetch_recurring_stops
from ....cluster.guests.unwanted_stops import (
    ONBOOT_GAP_LABEL,
    fetch_lasting_stops,
    fetch_unwanted_stops,
)
from ....cluster.history.boots import fetch_next_boot
from ....cluster.history.running_tasks import probe_excused_by_task
from ....cluster.history.stops import Stop, StopCause, probe_hibernated
from ....cluster.tasks.failure_reasons import normalize_error
from ....cluster.tasks.task import Task
from ....cluster.tasks.task_lists import NODE_TASKS, TaskHistory
from ....cluster.tasks.task_types import Operation
from ....models import HIBERNATION_LOCK, Machine
from ....text.formatting import MAX_NAMES, group_by, inflect, join_present
from ....text.names import (
    describe_shared_problem,
    format_names_or_ids,
    join_machine_labels,
    join_machine_names,
)
from ....text.times import DAY, WEEK, TimeFormatter
from ....transport.reader import ClusterReader
from ...explanations.start_failures import StartFailure, explain_start_failures, fetch_start_failure
from ...explanations.stops import explain_stop, format_stop_uncertainty
from ..base import Finding, Rule, RuleContext, Severity, Topic
from .stop_clues import explain_journal_search, explain_memory_before_stops

MAX_ONBOOT_LOOKUPS = 30  # among the machines that somebody shut down
UNKNOWN_CAUSE = "the task history of that time is incomplete, so the cause is unknown"


def check_stopped_machines(context: RuleContext) -> Iterator[Finding]:
    """Report on the stopped machines, except those that Proxmox may be about to start."""
    reader = context.reader
    history = context.fetch_history()
    stops = fetch_lasting_stops(history, context.fetch_machines(), dates_all=context.has_details)
    unwanted = fetch_unwanted_stops(history, stops)
    recurring = fetch_recurring_stops(history, context.fetch_machines())
    for startall, machines in unwanted.waiting.items():
        yield Finding(Severity.WARNING, _explain_waiting_machines(reader, startall, machines))
    yield from _check_unexpected_stops(context, unwanted.recent, recurring)
    for vm_id in sorted(recurring.keys() - unwanted.vm_ids):
        yield _check_recurring_stops(history, recurring[vm_id])
    yield from _check_shutdowns_during_tasks(context)
    if unwanted.old:
        text = _describe_old_stops(unwanted.old)
        locks = _explain_leftover_locks(history, unwanted.old)
        yield Finding(Severity.NOTICE, join_present(text, locks, separator=" "))
    requested = [
        stop
        for stop in stops
        if _was_requested_in_last_week(stop, reader.now)
        and stop.machine.vm_id not in unwanted.vm_ids
    ]
    yield from _check_requested_stops(reader, requested)


def _explain_waiting_machines(
    reader: ClusterReader, startall: Task, machines: list[Machine]
) -> str:
    since = reader.fetch_time_formatter().format_with_age(startall.start_time)
    return (
        f"Set to start at boot, but still stopped: {format_names_or_ids(machines)}. "
        f"{inflect(machines, 'It waits', 'They wait')} for the bulk start (startall) on "
        f"{startall.node}, which has been running since {since}."
    )


def _check_recurring_stops(history: TaskHistory, series: StopSeries) -> Finding:
    last = series.stops[-1]
    times = history.reader.fetch_time_formatter()
    since = times.format(series.stops[0].bounds[0])
    when = _format_stop_time(last, times) if last.time else times.format_when(*last.bounds)
    memory = explain_memory_before_stops(history, [last])
    text = join_present(
        f"{last.machine.label} has {_count_stops(series)} since {since}, most recently {when}.",
        memory,
        explain_journal_search(history, [last]),
        separator=" ",
    )
    return Finding(Severity.WARNING if memory else Severity.NOTICE, text)


def _describe_recurrence(series: StopSeries, times: TimeFormatter) -> str:
    """Return the sentence to add to the finding about a machine that is off."""
    when = times.format_when(*series.stops[0].bounds, *series.stops[-1].bounds)
    return f"{series.stops[0].machine.short} {_count_stops(series)} {when}."


def _count_stops(series: StopSeries) -> str:
    cause = "as after a shutdown from inside or a crash"
    count = f"{len(series.stops)} or more" if series.may_have_more else len(series.stops)
    return f"stopped without a Proxmox task on record ({cause}) {count} times"


def _describe_old_stops(stops: list[Stop]) -> str:
    names = format_names_or_ids([stop.machine for stop in stops])
    advice = inflect(stops, "Start it if it should run here", "Start them if they should run here")
    return f"Set to start at boot, but still stopped: {names}. {advice}, or turn off Start at boot."


def _check_unexpected_stops(
    context: RuleContext, stops: list[Stop], recurring: dict[int, StopSeries]
) -> Iterator[Finding]:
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
        has_time = stop.time or 0 < stop.node_boot_time < math.inf  # an offline node gives none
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
            text += _explain_start_at_boot_off(context.fetch_history(), group)
            text += f" Ask the user whether {inflect(machines, 'it', 'they')} should be running."
        starts = [] if error is None else [failures[machine.vm_id] for machine in machines]
        if starts:
            text += f" {explain_start_failures(reader, machines, starts)}"
        for machine in machines[:MAX_NAMES]:
            if series := recurring.get(machine.vm_id):
                text += f" {_describe_recurrence(series, reader.fetch_time_formatter())}"
        text = join_present(
            text,
            _explain_running_tasks(reader, machines),
            _explain_leftover_locks(context.fetch_history(), group),
            explain_memory_before_stops(context.fetch_history(), group),
            starts_at_boot and explain_journal_search(context.fetch_history(), group),
            separator=" ",
        )
        severity = Severity.WARNING if starts_at_boot else Severity.NOTICE
        yield Finding(severity, text, [start.task.end_time for start in starts])


def _explain_start_at_boot_off(history: TaskHistory, stops: list[Stop]) -> str:
    """Say why a boot did not start the machines, with a leading space.

    The option has no effect on a machine that HA manages, but such a machine has an excuse.
    """
    configs = fetch_configs(history.reader, (stop.machine for stop in stops))
    machines = [
        stop.machine
        for stop in stops
        if (config := configs.get(stop.machine.vm_id)) and not config.starts_at_boot
        if fetch_next_boot(history, stop.machine.node, stop.bounds[0])
    ]
    if not machines:
        return ""
    names = "" if len(machines) == len(stops) else f" for {format_names_or_ids(machines)}"
    return f" Start at boot is off{names}."


def _explain_leftover_locks(history: TaskHistory, stops: list[Stop]) -> str:
    vms = [
        stop.machine
        for stop in stops
        if stop.machine.lock == HIBERNATION_LOCK and not probe_hibernated(history, stop)
    ]
    if not vms:
        return ""
    return (
        f"Before a start, check {join_machine_names(vms)} for the outdated memory of an earlier "
        'hibernation: the lock "suspended" is left over, and a start would try to load it.'
    )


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
    if not cause or stops[0].is_only_request:  # the time or the cause of the last stop is unknown
        state = f"{join_machine_labels(machines)} {inflect(machines, 'is', 'are')} stopped"
        return f"{join_present(state, cause, separator=': ')}."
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
    if stop.window and stop.window.may_have_run_later:
        return f"{when} or later, unconfirmed"
    if stop.time_range:
        when = times.format_when(*stop.time_range)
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
    groups = group_by(stops, lambda stop: explain_stop(reader, stop._replace(time=stops[0].time)))
    for group in groups.values():
        cause = explain_stop(reader, group[0], group=group)
        machines = [stop.machine for stop in group]
        names = join_machine_names(machines)
        when = reader.fetch_time_formatter().format_when(*(stop.time for stop in group))
        verb = inflect(machines, "is", "are")
        state = f"{verb} stopped" if group[0].is_only_request else f"stopped {when}"
        yield Finding(Severity.INFO, f"{names} {verb} set to start at boot, but {state}: {cause}.")


def _was_requested_in_last_week(stop: Stop, now: float) -> bool:
    return (
        stop.cause in (StopCause.BY_TASK, StopCause.IN_BULK)
        and stop.task is not None
        and stop.task.operation in (Operation.SHUTDOWN, Operation.STOP)
        and stop.time > now - WEEK
    )


def _check_shutdowns_during_tasks(context: RuleContext) -> Iterator[Finding]:
    """Report the VMs that should run, but have shut themselves down during a backup.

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


RULES = (Rule("unexpected stops", Topic.MACHINE, check_stopped_machines, (NODE_TASKS,)),)
