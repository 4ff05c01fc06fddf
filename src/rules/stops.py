"""Machines that are off: who or what stopped them, and which went off by themselves."""

from collections import defaultdict
from collections.abc import Iterator

from ..explanations.stops import describe_stop
from ..inventory.guest_config import fetch_configs
from ..inventory.nodes import probe_booting
from ..inventory.stops import fetch_ha_restarts, fetch_last_runs, fetch_stops
from ..tasks.history import NODE_TASKS
from ..text.formatting import join_truncated
from ..text.times import DAY
from .base import Finding, Rule, Severity, Topic
from .context import RuleContext

ADVICE = {
    Severity.WARNING: "Start at boot is set, so it should run.",
    Severity.NOTICE: "Ask the user what should run.",
}


def _find_stopped(context: RuleContext) -> Iterator[Finding]:
    """Yield those that start at boot, so that they should run, apart from the others.

    Leaves out what HA manages, and what a task or its node may be about to start.
    """
    reader, now = context.reader, context.reader.now
    starting = {node for node in context.online if probe_booting(reader, context.history, node)}
    off = [
        machine
        for machine in context.machines
        if machine.status == "stopped"
        and not (machine.template or machine.managed or machine.task)
        and machine.node not in starting
    ]
    runs = fetch_last_runs(reader, context.history, off)
    # If a node has forgotten a start, figures tell only who went down with it. It tells no tasks if
    # the token may see none.
    runs = [
        run
        for run in runs
        if run.start_task or (run.later_tasks and run.node_boot_time > now - DAY)
    ]
    stops = fetch_stops(reader, runs, ["day"])
    missed = [
        run
        for run in runs
        if (stop := stops[run.machine.vm_id]).time > now - DAY and not stop.was_intended
    ]
    found = fetch_configs(reader, [run.machine for run in missed], "onboot of stopped machines")
    together: dict[tuple[Severity, str], list[str]] = defaultdict(list)
    for run in missed:
        machine, stop = run.machine, stops[run.machine.vm_id]
        should_run = machine.vm_id in found and found[machine.vm_id].starts_at_boot
        severity = Severity.WARNING if should_run else Severity.NOTICE
        name = f"{machine.label} since about {reader.times.format_range([stop.time])}"
        together[severity, describe_stop(run, stop, reader.times)].append(name)
    for (severity, by), names in together.items():
        yield Finding(severity, f"Off ({by}): {join_truncated(names)}. {ADVICE[severity]}")


def _find_restarts(context: RuleContext) -> Iterator[Finding]:
    told = []
    for machine in context.machines:
        is_kept_on = machine.runs and machine.managed
        if times := is_kept_on and fetch_ha_restarts(context.reader, context.history, machine):
            often = f" {len(times)} times" if len(times) > 1 else ""
            told.append(f"{machine.short}{often} at {context.reader.times.format_range(times)}")
    if told:
        text = f"Went off without a request, so that HA started them again: {join_truncated(told)}."
        yield Finding(Severity.WARNING, text)


RULES = (
    Rule(Topic.MACHINES, "machines that stopped by themselves", _find_stopped, (NODE_TASKS,)),
    Rule(Topic.MACHINES, "restarts by HA", _find_restarts, (NODE_TASKS,)),
)
