"""Explanations of CPU, memory and disk load: which machines wait, and which use the most."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping

from ..inventory.guest_config import fetch_configs
from ..inventory.load import (
    Resource,
    fetch_current_usage,
    fetch_disk_rates,
    fetch_storage_neighbours,
)
from ..inventory.storages import fetch_shared_storage_names
from ..models import Machine, Node
from ..text.formatting import format_bytes, format_percent, join_truncated
from ..transport.reader import ClusterReader
from ..transport.values import parse_number

MAX_TOP_USERS = 3
MIN_REPORTED_USAGE = {
    Resource.CPU: 0.1,  # cores
    Resource.MEMORY: 1 << 30,  # bytes
    Resource.DISK: 1 << 20,  # bytes per second
}
# The node's memory value includes QEMU's overhead, whereas a VM's row shows the guest's value.
USAGE_QUALIFIERS = {
    Resource.CPU: "",
    Resource.MEMORY: " (as the node sees it)",
    Resource.DISK: " (on average since its start)",
}


def explain_busiest(reader: ClusterReader, machines: Iterable[Machine]) -> list[str]:
    """Name the machines that use the most CPU, memory and disk I/O, in at most one line."""
    running = [machine for machine in machines if machine.runs]
    parts = []
    for resource, usage in fetch_current_usage(reader).items():
        if top_users := _format_top_users(running, resource, usage, with_node=True):
            parts.append(f"{resource}{USAGE_QUALIFIERS[resource]}: {top_users}")
    return [f"Machines that use most {'; '.join(parts)}."] if parts else []


def _format_top_users(
    machines: Iterable[Machine],
    resource: Resource,
    usage: Mapping[int, float],
    with_node: bool = False,
) -> str:
    """List the heaviest users of a resource. Example: VM 101 (db) 3.9 cores."""
    users = [m for m in machines if usage.get(m.vm_id, 0) > MIN_REPORTED_USAGE[resource]]
    users.sort(key=lambda machine: -usage[machine.vm_id])
    entries = []
    for machine in users[:MAX_TOP_USERS]:
        name = machine.label if with_node else machine.short
        entries.append(f"{name} {_format_usage(resource, usage[machine.vm_id])}")
    return ", ".join(entries)


def _format_usage(resource: Resource, amount: float) -> str:
    if resource is Resource.CPU:
        return f"{amount:.1f} cores"
    return f"{format_bytes(amount)}/s" if resource is Resource.DISK else format_bytes(amount)


def explain_waits(
    reader: ClusterReader, machines: list[Machine], waiting: Collection[Machine]
) -> list[str]:
    """Name the resource that each `waiting` machine waits for most, and its heaviest users.

    `machines` are all machines in the cluster.
    """
    names_by_load: dict[str, list[str]] = defaultdict(list)
    for machine in waiting:
        resource = Resource(next(iter(machine.waits)))
        if resource is Resource.DISK:
            load = _explain_disk_load(reader, machines, machine)
        else:
            load = _explain_node_load(reader, machines, machine.node, resource)
        if resource is Resource.CPU:
            config = fetch_configs(reader, [machine]).get(machine.vm_id)
            if config and config.cpu_limit:
                load = f"Its configuration limits it to {config.cpu_limit:g} cores. {load}"
        names_by_load[load].append(f"{machine.short} for {resource}")
    return [
        f"Waiting most in the last 10 s: {join_truncated(names)}. {load}."
        for load, names in names_by_load.items()
    ]


def _explain_node_load(
    reader: ClusterReader, machines: list[Machine], node: str, resource: Resource
) -> str:
    """Compare the CPU or memory usage of a node's machines with that of the whole node."""
    usage = fetch_current_usage(reader)[resource]
    node_machines = [machine for machine in machines if machine.node == node]
    machine_usage = sum(usage.get(machine.vm_id, 0) for machine in node_machines)
    text = f"The machines on {node} use {_format_usage(resource, machine_usage)}"
    if top_users := _format_top_users(node_machines, resource, usage):
        text += f": {top_users}"
    row = reader.nodes.get(node, {})
    if resource is Resource.CPU:
        capacity = parse_number(row.get("maxcpu")) or 0
        node_usage = (parse_number(row.get("cpu")) or 0) * capacity
    else:
        capacity = parse_number(row.get("maxmem")) or 0
        node_usage = parse_number(row.get("mem")) or 0
    if not node_usage:  # the token lacks Sys.Audit
        return text
    percent = format_percent(node_usage / capacity)
    text += f". The whole node uses {_format_usage(resource, node_usage)}, {percent}"
    if resource is Resource.CPU and machine_usage < node_usage / 2:
        text += ": run top there"
    return text


def _explain_disk_load(reader: ClusterReader, machines: list[Machine], waiting: Machine) -> str:
    """Name the storages of a machine's disks, and the machines with the most I/O on them."""
    only_node = waiting.node if _probe_only_local_disks(reader, waiting) else None
    rates = fetch_disk_rates(reader, only_node)
    storages, neighbours = fetch_storage_neighbours(reader, machines, waiting, rates)
    if not storages:
        return "On which storage its disks are is unknown"
    text = f"Its disks are on {', '.join(storages)}"
    if top_users := _format_top_users(neighbours, Resource.DISK, rates):
        text += f". Of the machines with disks there, these read and write most: {top_users}"
    # The I/O of a backup or a clone does not appear in any machine's metrics.
    tasks = [f"{machine.task.type} of {machine.short}" for machine in neighbours if machine.task]
    return f"{text}. Running there: {join_truncated(tasks)}" if tasks else text


def _probe_only_local_disks(reader: ClusterReader, machine: Machine) -> bool:
    """Return True unless the machine is known to have a disk on shared storage."""
    config = fetch_configs(reader, [machine]).get(machine.vm_id)
    return not config or fetch_shared_storage_names(reader).isdisjoint(config.storages)


def explain_memory(
    reader: ClusterReader, machines: list[Machine], node: Node, arc_size: int | None
) -> str:
    """Break down a node's memory usage into the ZFS ARC and its machines.

    Example: 95 % of 64.0 GiB used, 8.0 GiB by ZFS's cache, 50.0 GiB by machines.
    """
    usage = fetch_current_usage(reader)[Resource.MEMORY]
    total = node.memory_total or 1
    percent = format_percent((node.memory_used or 0) / total)
    arc = "an unknown part" if arc_size is None else format_bytes(arc_size)
    text = f"{percent} of {format_bytes(total)} used, {arc} by ZFS's cache"
    running = [machine for machine in machines if machine.node == node.node and machine.runs]
    if running and not any(machine.vm_id in usage for machine in running):
        return text  # the node reports no usage for its machines
    machine_usage = sum(usage.get(machine.vm_id, 0) for machine in running)
    text += f", {format_bytes(machine_usage)} by machines"
    top_users = _format_top_users(running, Resource.MEMORY, usage)
    return f"{text}: {top_users}" if top_users else text
