"""Report machines that stopped although nobody asked for it."""

from collections import defaultdict
from collections.abc import Iterator

from ..explanations.stops import describe_stop
from ..inventory.guest_config import fetch_configs
from ..inventory.nodes import probe_booting
from ..inventory.stops import fetch_ha_restarts, fetch_last_runs, fetch_stops
from ..models import Machine
from ..tasks.history import NODE_TASKS
from ..text.formatting import join_truncated
from ..text.times import DAY
from .base import Finding, Rule, Severity, Topic, machine_finding
from .context import RuleContext
from .wording import inflect


def check_unexpected_stops(context: RuleContext) -> Iterator[Finding]:
    """Report the last day's unexpected stops. It is a warning if the machine has `onboot` set."""
    reader, since = context.reader, context.reader.now - DAY
    runs = fetch_last_runs(reader, context.history, _fetch_stopped_machines(context))
    # If the start task is no longer retained, RRD data can only show that a machine went down with
    # its node. `later_tasks` is empty if the token may not list tasks.
    runs = [
        run for run in runs if run.start_task or (run.later_tasks and run.node_boot_time > since)
    ]
    stops = fetch_stops(reader, runs, ["day"])
    stops = {
        id_: stop for id_, stop in stops.items() if stop.time > since and not stop.was_intended
    }
    runs = [run for run in runs if run.machine.vm_id in stops]
    configs = fetch_configs(
        reader, [run.machine for run in runs], "start at boot of stopped machines"
    )
    groups: dict[tuple[bool, str], list[Machine]] = defaultdict(list)
    for run in runs:
        vm_id = run.machine.vm_id
        starts_at_boot = vm_id in configs and configs[vm_id].starts_at_boot
        groups[starts_at_boot, describe_stop(run, stops[vm_id], reader.times)].append(run.machine)
    for (starts_at_boot, cause), machines in groups.items():
        stop_times = join_truncated(
            f"{machine.label} stopped {reader.times.when(stops[machine.vm_id].time)}"
            for machine in machines
        )
        text = f"{stop_times}{inflect(machines, '', '. In each case')}: {cause}."
        if starts_at_boot:
            text += f" {inflect(machines, 'It is', 'They are')} set to start at boot."
            yield machine_finding(Severity.WARNING, text, machines)
        else:
            text += f" Ask the user whether {inflect(machines, 'it', 'they')} should be running."
            yield machine_finding(Severity.NOTICE, text, machines)


def _fetch_stopped_machines(context: RuleContext) -> list[Machine]:
    """Return the stopped machines, except those that HA, a task or a booting node may start."""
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
    """Report the machines that HA restarted in the last day."""
    reader = context.reader
    restarted, descriptions = [], []
    for machine in context.machines:
        if not (machine.runs and machine.managed):
            continue
        if restarts := fetch_ha_restarts(reader, context.history, machine):
            count = f" {len(restarts)} times" if len(restarts) > 1 else ""
            descriptions.append(f"{machine.short}{count} {reader.times.when(*restarts)}")
            restarted.append(machine)
    if restarted:
        names = join_truncated(descriptions)
        pronoun = inflect(restarted, "it", "they")
        text = f"HA restarted {names} because {pronoun} had stopped without a stop task."
        yield machine_finding(Severity.WARNING, text, restarted)


RULES = (
    Rule(Topic.MACHINES, "unexpected stops", check_unexpected_stops, (NODE_TASKS,)),
    Rule(Topic.MACHINES, "HA restarts", check_ha_restarts, (NODE_TASKS,)),
)
