"""Machines that are off: who or what stopped them, and which went off by themselves."""

from collections import defaultdict
from collections.abc import Iterator

from ..explanations.stops import write_stop
from ..inventory.guest_config import get_configurations
from ..inventory.nodes import is_starting
from ..inventory.stops import find_restarts, find_runs, find_stops
from ..tasks.history import ALL
from ..text.formatting import some_of
from ..text.times import DAY, write_pasts
from .base import Finding, Rank, Rule
from .context import Facts

ADVICE = {
    Rank.WARNING: "Start at boot is set, so it should run.",
    Rank.NOTICE: "Ask the user what should run.",
}


def _find_stopped(facts: Facts) -> Iterator[Finding]:
    """Yield those that start at boot, so that they should run, apart from the others.

    Leaves out what HA manages, and what a task or its node may be about to start.
    """
    view, now = facts.view, facts.view.now
    starting = {node for node in facts.online if is_starting(view, facts.history, node)}
    off = [
        machine
        for machine in facts.machines
        if machine.status == "stopped"
        and not (machine.template or machine.managed or machine.task)
        and machine.node not in starting
    ]
    runs = find_runs(view, facts.history, off)
    # If a node has forgotten a start, figures tell only who went down with it. It tells no tasks if
    # the token may see none.
    runs = [run for run in runs if run.start or (run.later and run.booted > now - DAY)]
    stops = find_stops(view, runs, ["day"])
    missed = [
        run
        for run in runs
        if (stop := stops[run.machine.vm_id]).time > now - DAY and not stop.was_wanted
    ]
    found = get_configurations(view, [run.machine for run in missed], "onboot of stopped machines")
    together: dict[tuple[Rank, str], list[str]] = defaultdict(list)
    for run in missed:
        machine, stop = run.machine, stops[run.machine.vm_id]
        should_run = machine.vm_id in found and found[machine.vm_id].starts_at_boot
        rank = Rank.WARNING if should_run else Rank.NOTICE
        name = f"{machine.label} since about {write_pasts([stop.time], now)}"
        together[rank, write_stop(run, stop)].append(name)
    for (rank, by), names in together.items():
        yield Finding(rank, f"Off ({by}): {some_of(names)}. {ADVICE[rank]}")


def _find_restarts(facts: Facts) -> Iterator[Finding]:
    told = []
    for machine in facts.machines:
        is_kept_on = machine.runs and machine.managed
        if times := is_kept_on and find_restarts(facts.view, facts.history, machine):
            often = f" {len(times)} times" if len(times) > 1 else ""
            told.append(f"{machine.short}{often} at {write_pasts(times, facts.view.now)}")
    if told:
        text = f"Went off without a request, so that HA started them again: {some_of(told)}."
        yield Finding(Rank.WARNING, text)


RULES = (
    Rule("machines that stopped by themselves", _find_stopped, (ALL,)),
    Rule("restarts by HA", _find_restarts, (ALL,)),
)
