"""Report machines that stopped unexpectedly, or that are stopped but set to start at boot."""

from collections import defaultdict
from collections.abc import Iterator

from ..explanations.stops import describe_stop
from ..inventory.guest_config import fetch_configs
from ..inventory.nodes import probe_booting
from ..inventory.stops import (
    LastRun,
    StopCause,
    StopInfo,
    fetch_ha_restart_times,
    fetch_last_runs,
    fetch_stops,
)
from ..models import Machine
from ..tasks.history import NODE_TASKS
from ..tasks.task_types import Operation
from ..text.formatting import join_truncated
from ..text.times import DAY, TimeFormatter
from ..timeline.ha import find_ha_recoveries
from ..transport.cache import Ttl
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.reader import ClusterReader
from ..transport.values import parse_bool
from .base import Finding, Rule, RuleCategory, Severity, build_machine_finding
from .context import RuleContext
from .wording import describe_shared_problem, inflect, join_machine_labels

MAX_ONBOOT_LOOKUPS = 30  # each is one request for a machine's configuration
ONBOOT_CHECK_LABEL = "start at boot of stopped machines"


def check_stopped_machines(context: RuleContext) -> Iterator[Finding]:
    reader, since = context.reader, context.reader.now - DAY
    runs = fetch_last_runs(reader, context.history, _fetch_stopped_machines(context))
    # If the start task is no longer retained, RRD data can only show that a machine went down with
    # its node. `later_tasks` is empty if the token may not list tasks.
    traceable = [
        run for run in runs if run.start_task or (run.later_tasks and run.node_boot_time > since)
    ]
    stops = fetch_stops(reader, traceable, ["day"])
    unexpected_ids = {
        id_ for id_, stop in stops.items() if stop.time > since and not stop.was_intended
    }
    yield from _check_unexpected_stops(
        reader, [run for run in runs if run.machine.vm_id in unexpected_ids], stops
    )
    stops |= fetch_stops(reader, [run for run in runs if run.machine.vm_id not in stops], [])
    yield from _check_requested_stops(
        reader, [run for run in runs if run.machine.vm_id not in unexpected_ids], stops
    )


def _check_unexpected_stops(
    reader: ClusterReader, runs: list[LastRun], stops: dict[int, StopInfo]
) -> Iterator[Finding]:
    """Report the machines that stopped unexpectedly in the last 24 hours.

    The finding is a warning if the machine is set to start at boot, and otherwise a notice.
    """
    configs = fetch_configs(reader, [run.machine for run in runs], ONBOOT_CHECK_LABEL)
    groups: dict[tuple[bool, str], list[Machine]] = defaultdict(list)
    for run in runs:
        vm_id = run.machine.vm_id
        starts_at_boot = vm_id in configs and configs[vm_id].starts_at_boot
        groups[starts_at_boot, describe_stop(run, stops[vm_id], reader.times)].append(run.machine)
    for (starts_at_boot, cause), machines in groups.items():
        stop_times = [_format_stop_time(stops[machine.vm_id], reader.times) for machine in machines]
        if len(set(stop_times)) == 1:
            text = f"{join_machine_labels(machines)} stopped {stop_times[0]}: {cause}."
        else:
            text = f"{describe_shared_problem(machines, 'stopped', stop_times)} Cause: {cause}."
        if starts_at_boot:
            text += f" {inflect(machines, 'It is', 'They are')} set to start at boot."
            yield build_machine_finding(Severity.WARNING, text, machines)
        else:
            text += f" Ask the user whether {inflect(machines, 'it', 'they')} should be running."
            yield build_machine_finding(Severity.NOTICE, text, machines)


def _format_stop_time(stop: StopInfo, times: TimeFormatter) -> str:
    return times.format_when(stop.time, is_estimate=stop.is_time_estimated)


def _check_requested_stops(
    reader: ClusterReader, runs: list[LastRun], stops: dict[int, StopInfo]
) -> Iterator[Finding]:
    """Report the machines that are set to start at boot but were shut down in the last week."""
    runs = [
        run for run in runs if _was_requested_in_last_week(stops[run.machine.vm_id], reader.now)
    ]
    runs.sort(key=lambda run: -stops[run.machine.vm_id].time)
    if len(runs) > MAX_ONBOOT_LOOKUPS:
        reason = f"only the last {MAX_ONBOOT_LOOKUPS} of this week's {len(runs)} are checked"
        reader.gaps.add(ONBOOT_CHECK_LABEL, reason)
        runs = runs[:MAX_ONBOOT_LOOKUPS]
    onboot = reader.fetch_many(
        {run.machine.vm_id: _build_onboot_endpoint(run.machine) for run in runs}
    )
    machines_by_cause: dict[str, list[Machine]] = defaultdict(list)
    for run in runs:
        if onboot[run.machine.vm_id] is True:
            cause = describe_stop(run, stops[run.machine.vm_id], reader.times)
            machines_by_cause[cause].append(run.machine)
    for cause, machines in machines_by_cause.items():
        names = join_truncated(machine.short for machine in machines)
        when = reader.times.format_when(*(stops[machine.vm_id].time for machine in machines))
        verb = inflect(machines, "is", "are")
        text = f"{names} {verb} set to start at boot, but stopped {when}: {cause}."
        yield build_machine_finding(Severity.INFO, text, machines)


def _was_requested_in_last_week(stop: StopInfo, now: float) -> bool:
    return (
        stop.cause in (StopCause.BY_TASK, StopCause.IN_BULK)
        and stop.task is not None
        and stop.task.operation in (Operation.SHUTDOWN, Operation.STOP)
        and stop.time > now - 7 * DAY
    )


def _build_onboot_endpoint(machine: Machine) -> Endpoint[bool]:
    return Endpoint(
        f"{machine.path}/config",
        ONBOOT_CHECK_LABEL,
        timeout=DETAIL_TIMEOUT,
        cache_ttl=Ttl.START_AT_BOOT,
        throttle_per_node=True,
        parse=_parse_onboot,
    )


def _parse_onboot(config: object) -> bool:
    return isinstance(config, dict) and parse_bool(config.get("onboot"))


def _fetch_stopped_machines(context: RuleContext) -> list[Machine]:
    """Return the stopped machines that Proxmox is not about to start.

    Templates, HA-managed machines, machines with a running task and machines on a booting node are
    omitted.
    """
    reader = context.reader
    booting = {node for node in context.online if probe_booting(reader, context.history, node)}
    return [
        machine
        for machine in context.machines
        if machine.status == "stopped"
        and not (machine.template or machine.managed or machine.task)
        and machine.node not in booting
    ]


def check_ha_restarts(context: RuleContext) -> Iterator[Finding]:
    """Report the machines that HA restarted or recovered in the last day."""
    reader = context.reader
    restarted, descriptions = [], []
    recovered: dict[str, list[tuple[Machine, int]]] = defaultdict(list)  # by the lost node
    for machine in context.machines:
        if not (machine.runs and machine.managed):
            continue
        restarts = fetch_ha_restart_times(reader, context.history, machine)
        for task, lost_node in find_ha_recoveries(context.history, machine.vm_id).items():
            if task.start_time in restarts:
                restarts.remove(task.start_time)
                recovered[lost_node].append((machine, task.start_time))
        if restarts:
            count = f" {len(restarts)} times" if len(restarts) > 1 else ""
            descriptions.append(f"{machine.short}{count} {reader.times.format_when(*restarts)}")
            restarted.append(machine)
    if restarted:
        names = join_truncated(descriptions)
        pronoun = inflect(restarted, "it", "they")
        text = f"HA restarted {names} because {pronoun} had stopped without a stop task."
        yield build_machine_finding(Severity.WARNING, text, restarted)
    for lost_node, starts in recovered.items():
        machines = list({machine.vm_id: machine for machine, _ in starts}.values())
        names = join_truncated(machine.short for machine in machines)
        when = reader.times.format_when(*(time for _, time in starts))
        text = f"HA recovered {names} {when} after losing node {lost_node}."
        yield build_machine_finding(Severity.WARNING, text, machines)


RULES = (
    Rule(RuleCategory.MACHINES, "unexpected stops", check_stopped_machines, (NODE_TASKS,)),
    Rule(RuleCategory.MACHINES, "HA restarts", check_ha_restarts, (NODE_TASKS,)),
)
