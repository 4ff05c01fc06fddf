"""Explain whether the machines of a node that would be rebooted can move to other nodes."""

from functools import partial

from ...cluster.inventory.load import NodeResource, fetch_current_usage
from ...cluster.inventory.migration import fetch_migration_obstacles
from ...cluster.inventory.nodes import fetch_nodes_in_maintenance
from ...diagnostics.explanations.load import explain_free_memory, explain_total_usage
from ...models import Machine
from ...text.formatting import format_bytes, group_by, inflect, join_truncated
from ...text.names import format_names_or_ids
from .situation import Advice, Reboot


def explain_migration(reboot: Reboot) -> Advice:
    """Name the obstacles to migrating. Those that hold up the shutdown are risks."""
    reader = reboot.reader
    holdup = f"can hold up the shutdown of {reboot.node} with no time limit"
    holdups = []
    facts = []
    if others := sorted(fetch_nodes_in_maintenance(reader) - {reboot.node}):
        facts.append(f"{join_truncated(others)} {inflect(others, 'is', 'are')} in HA maintenance.")
    if reboot.evacuated and not reboot.targets:
        names = format_names_or_ids(reboot.evacuated)
        return Advice(risks=[" ".join([f"{names} {holdup}: HA has no migration target.", *facts])])
    if not (reboot.running and reboot.targets):
        return Advice(facts=facts)

    def fetch_obstacles(machine: Machine) -> tuple[str, bool]:
        config = reboot.configs.get(machine.vm_id)
        obstacles = fetch_migration_obstacles(
            reader, machine, config, reboot.targets, reboot.machines
        )
        return ", ".join(obstacles), machine in reboot.evacuated

    tied = []
    for (obstacles, is_evacuated), group in group_by(reboot.running, fetch_obstacles).items():
        if not obstacles:
            continue
        tied += group
        names = format_names_or_ids(group)
        if is_evacuated:
            holdups.append(f"{names} {holdup}. Obstacles to migration: {obstacles}.")
        else:
            facts.append(f"Obstacles to migrating {names}: {obstacles}.")
    return Advice(risks=holdups, facts=[*facts, _explain_memory(reboot, tied)])


def _explain_memory(reboot: Reboot, tied: list[Machine]) -> str:
    """Compare the machines' memory with what is free elsewhere. `tied` machines have obstacles."""
    reader = reboot.reader
    running = reboot.running
    usage = fetch_current_usage(reader, running, NodeResource.MEMORY)
    explain_usage = partial(explain_total_usage, reader, resource=NodeResource.MEMORY, usage=usage)
    size = format_bytes(sum(machine.memory_total or 0 for machine in running))
    text = (
        f"The running machines use {explain_usage(running)} of memory, as measured on the node "
        f"(configured: {size})."
    )
    if tied:
        text += f" Those with obstacles to migration use {explain_usage(tied)}."
    if free := explain_free_memory(reader, reboot.targets & reader.reporting):
        text += f" Free elsewhere: {join_truncated(map(' '.join, free.items()))}."
    return text
