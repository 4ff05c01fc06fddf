"""Explain whether the machines of a node that would be rebooted can move to other nodes."""

from dataclasses import replace
from functools import partial

from ....cluster.guests.machines import build_live_status_endpoint
from ....cluster.nodes.ha_rules import fetch_ha_targets
from ....cluster.nodes.load import (
    NodeResource,
    fetch_current_usage,
    fetch_guest_memory,
    fetch_measured_memory,
    fetch_node_memory,
)
from ....cluster.nodes.migration import fetch_migration_obstacles
from ....cluster.nodes.nodes import fetch_nodes_in_maintenance
from ....diagnostics.explanations.load import explain_free_memory, explain_total_usage
from ....models import Machine
from ....text.formatting import format_bytes, group_by, inflect, join_truncated
from ....text.names import format_names_or_ids
from ....transport.reader import ClusterReader
from ....transport.values import parse_int
from .situation import Advice, Reboot


def explain_migration(reboot: Reboot) -> Advice:
    """Name the obstacles to migrating. A delayed shutdown and a lack of memory are risks."""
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
        return ", ".join(_fetch_obstacles(reboot, machine)), machine in reboot.evacuated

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
    moving = [machine for machine in reboot.evacuated if _probe_can_move(reboot, machine)]
    return Advice(
        risks=[*_explain_lack_of_memory(reboot, moving), *holdups],
        facts=[*facts, _explain_memory(reboot, tied)],
    )


def _fetch_obstacles(reboot: Reboot, machine: Machine) -> list[str]:
    config = reboot.configs.get(machine.vm_id)
    return fetch_migration_obstacles(
        reboot.reader, machine, config, reboot.targets, reboot.machines
    )


def _probe_can_move(reboot: Reboot, machine: Machine) -> bool:
    """The lock of a running task, such as a backup, only delays the migration."""
    if machine.task and machine.lock != "migrate":  # its target may hold part of its memory
        machine = replace(machine, lock=None)
    return not _fetch_obstacles(reboot, machine)


def _explain_lack_of_memory(reboot: Reboot, moving: list[Machine]) -> list[str]:
    """Warn if the `moving` machines are known to use more memory than their targets can provide.

    HA ranks the nodes, but rejects none for lack of memory (`select_service_node` in
    pve-ha-manager). All targets are compared with all machines, and each set of nodes that HA's
    rules leave for a machine is compared with the machines that are confined to it. Placement
    within a set is not modelled, so the machines may not fit even without a warning.
    If a VM's memory on its node is unknown, as on Proxmox VE 8, the guest's figure is a minimum.
    """
    reader = reboot.reader
    measured = fetch_measured_memory(reader, {machine.vm_id for machine in moving})
    usage = fetch_guest_memory(reader) | measured
    memory_by_node = fetch_node_memory(reader, reboot.targets & reader.reporting)
    machines_by_targets = group_by(
        moving, lambda m: frozenset(fetch_ha_targets(reader, m, reboot.targets, reboot.machines))
    )
    risks = []
    for nodes in dict.fromkeys([frozenset(reboot.targets), *machines_by_targets]):
        targets = [memory_by_node[node] for node in nodes & memory_by_node.keys()]
        if len(targets) < len(nodes) or any(target.zfs_cache is None for target in targets):
            continue
        groups = (group for allowed, group in machines_by_targets.items() if allowed <= nodes)
        vm_ids = {machine.vm_id for group in groups for machine in group}
        needed = sum(usage.get(vm_id, 0) for vm_id in vm_ids)
        free = sum(target.free for target in targets)
        if needed > free + sum(target.zfs_cache or 0 for target in targets):
            amount = f"{'' if vm_ids <= measured.keys() else 'at least '}{format_bytes(needed)}"
            risks.append(_describe_lack_of_memory(reboot, nodes, amount, free))
    return risks


def _describe_lack_of_memory(reboot: Reboot, nodes: frozenset[str], amount: str, free: int) -> str:
    action = "HA would migrate" if nodes == reboot.targets else "HA's rules would send there"
    return (
        f"{join_truncated(sorted(nodes))} can run out of memory: the machines that {action} use "
        f"{amount}, but {inflect(nodes, 'that node has', 'those nodes have')} only "
        f"{format_bytes(free)} free in total. HA migrates machines even if memory is short."
    )


def _explain_memory(reboot: Reboot, tied: list[Machine]) -> str:
    """Compare the machines' memory with what is free elsewhere. `tied` machines have obstacles."""
    reader = reboot.reader
    running = reboot.running
    usage = fetch_current_usage(reader, running, NodeResource.MEMORY)
    explain_usage = partial(explain_total_usage, reader, resource=NodeResource.MEMORY, usage=usage)
    size = format_bytes(sum(_fetch_configured_memory(reader, machine) for machine in running))
    text = (
        f"The running machines use {explain_usage(running)} of memory, as measured on the node "
        f"(configured: {size})."
    )
    if tied:
        text += f" Those with obstacles to migration use {explain_usage(tied)}."
    if free := explain_free_memory(reader, reboot.targets & reader.reporting):
        text += f" Free elsewhere: {join_truncated(map(' '.join, free.items()))}."
    return text


def _fetch_configured_memory(reader: ClusterReader, machine: Machine) -> int:
    """Return the configured size. A ballooned VM's `memory_total` is only what it has left."""
    status = reader.fetch_dict(build_live_status_endpoint(machine)) if machine.ballooned else {}
    return parse_int(status.get("maxmem")) or machine.memory_total or 0
