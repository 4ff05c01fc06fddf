"""Explanations of CPU, memory and disk load: which machines wait, and which use the most."""

from collections.abc import Collection, Iterable, Mapping

from ...cluster.guests.config import fetch_config
from ...cluster.nodes.load import (
    NodeResource,
    fetch_current_usage,
    fetch_disk_rates,
    fetch_machines_sharing_storage,
    fetch_measured_memory,
    fetch_node_memory,
)
from ...cluster.parsing import parse_node
from ...cluster.storage.storages import fetch_shared_storage_names, fetch_zfs_node_names
from ...models import Machine, Node, share
from ...text.formatting import (
    format_bytes,
    format_percent,
    format_rate,
    group_by,
    inflect,
    join_present,
    join_truncated,
    pluralize,
    round_percent,
)
from ...text.names import join_machine_names
from ...text.sanitize import quote
from ...transport.reader import ClusterReader
from .guest_limits import explain_reached_limits, is_at_cpu_limit

MAX_TOP_CONSUMERS = 3
MIN_REPORTED_ZFS_CACHE = 0.01  # of the node's memory
SIGNIFICANT_IO_WAIT = 0.05
# Idle VMs have shown such waits without any disk I/O, as with pve-qemu-kvm 10.2.1-1.
AMBIGUOUS_DISK_WAIT_PERCENT = 90
AMBIGUOUS_DISK_WAIT_NOTE = (
    f"A wait of {AMBIGUOUS_DISK_WAIT_PERCENT}% or more can mean a stuck storage, or an idle "
    "io_uring thread, which Linux counts as waiting for disk."
)
MIN_REPORTED_USAGE = {
    NodeResource.CPU: 0.1,  # cores
    NodeResource.MEMORY: 1 << 30,  # bytes
    NodeResource.DISK: 1 << 20,  # bytes per second
}
TOP_CONSUMER_LABELS = {
    NodeResource.CPU: "Top CPU users",
    NodeResource.MEMORY: "Top memory users (on the node)",
}


def format_node_cpu(node: Node, with_cores: bool = False) -> str:
    """Example: CPU 12% of 8 CPUs, IO wait 31%, load 2.5. The load is the 15-minute average."""
    usage = "?" if node.cpu is None else format_percent(node.cpu)
    io_wait = node.io_wait or 0
    cores = ""
    if with_cores and node.cores and node.sockets:
        cores = f" ({pluralize(node.cores, 'core')} in {pluralize(node.sockets, 'socket')})"
    return join_present(
        node.cpus and f"CPU {usage} of {pluralize(node.cpus, 'CPU')}{cores}",
        io_wait >= SIGNIFICANT_IO_WAIT and f"IO wait {format_percent(io_wait)}",
        node.load and f"load {node.load[-1]:.1f}",
    )


def explain_busiest_machines(reader: ClusterReader, machines: Iterable[Machine]) -> list[str]:
    """Name the machines that use the most CPU and memory.

    Returns a list with one line of text, or an empty list if no machine is busy.
    """
    running = [machine for machine in machines if machine.runs]
    parts = []
    for resource, label in TOP_CONSUMER_LABELS.items():
        usage = fetch_current_usage(reader, running, resource)
        if consumers := _explain_top_consumers(reader, running, resource, usage, with_node=True):
            parts.append(f"{label}: {consumers}.")
    return [" ".join(parts)] if parts else []


def _explain_top_consumers(
    reader: ClusterReader,
    machines: Iterable[Machine],
    resource: NodeResource,
    usage: Mapping[int, float],
    with_node: bool = False,
) -> str:
    """List the machines that use the most of a resource. Example: VM 101 (db) with 3.9 cores."""
    users = [m for m in machines if usage.get(m.vm_id, 0) > MIN_REPORTED_USAGE[resource]]
    users.sort(key=lambda machine: -usage[machine.vm_id])
    return ", ".join(
        f"{machine.label if with_node else machine.short} with "
        + explain_total_usage(reader, [machine], resource, usage)
        for machine in users[:MAX_TOP_CONSUMERS]
    )


def explain_total_usage(
    reader: ClusterReader,
    machines: Iterable[Machine],
    resource: NodeResource,
    usage: Mapping[int, float],
) -> str:
    """Add up the machines' usage. Examples: 3.9 cores, 5.0 GiB, up to 32.0 GiB."""
    ids = {machine.vm_id for machine in machines}
    total = _format_usage(resource, sum(usage[vm_id] for vm_id in ids))
    if resource is NodeResource.MEMORY and ids.difference(fetch_measured_memory(reader, ids)):
        return f"up to {total}"
    return total


def _format_usage(resource: NodeResource, amount: float, cpu_unit: str = "cores") -> str:
    if resource is NodeResource.CPU:
        return f"{amount:.1f} {cpu_unit}" if amount >= 0.1 else f"less than 0.1 {cpu_unit}"
    return format_rate(amount) if resource is NodeResource.DISK else format_bytes(amount)


def explain_waits(
    reader: ClusterReader, machines: list[Machine], waiting: Collection[Machine]
) -> list[str]:
    """Name the resource (CPU, memory or disk) that slows each machine in `waiting` the most.

    The text also says what is using that resource. `machines` must contain all machines in the
    cluster.
    """
    groups = group_by(waiting, lambda machine: _explain_wait(reader, machines, machine))
    return [f"{join_machine_names(group)} {text}" for text, group in groups.items()]


def explain_high_disk_waits(waits: Iterable[float]) -> list[str]:
    """Return one note if any of these fractions of time is too high to prove a slow disk."""
    is_ambiguous = round_percent(max(waits, default=0)) >= AMBIGUOUS_DISK_WAIT_PERCENT
    return [AMBIGUOUS_DISK_WAIT_NOTE] if is_ambiguous else []


def _explain_wait(reader: ClusterReader, machines: list[Machine], waiting: Machine) -> str:
    """Say what a machine waits for, and why. The text follows the machine's name."""
    resource = NodeResource(next(iter(waiting.waits)))
    if resource is NodeResource.DISK:
        sentences = _explain_disk_load(reader, machines, waiting)
    else:
        sentences = _explain_node_load(reader, machines, waiting.node, resource)
    if resource is NodeResource.CPU:
        config = fetch_config(reader, waiting)
        if config and config.cpu_limit and not is_at_cpu_limit(waiting, config.cpu_limit):
            sentences.insert(0, f"The configured CPU limit is {config.cpu_limit:g} cores.")
    limits = explain_reached_limits(reader, waiting)
    return " ".join([f"waited mainly for {resource} in the last 10 s.", *limits, *sentences])


def _explain_node_load(
    reader: ClusterReader, machines: list[Machine], node: str, resource: NodeResource
) -> list[str]:
    """Describe a node's total CPU or memory usage, and how much of it the node's machines use."""
    metrics = parse_node(reader.nodes.get(node, {"node": node}))
    capacity = metrics.memory_total
    node_usage = metrics.memory_used or 0.0
    if resource is NodeResource.CPU:
        capacity = metrics.cpus
        node_usage = (metrics.cpu or 0) * (metrics.cpus or 0)
    sentences = []
    if node_usage:  # unknown without Sys.Audit
        percent = format_percent(share(node_usage, capacity))
        amount = _format_usage(resource, node_usage, cpu_unit="CPUs")
        sentences.append(f"Node {node} is using {amount} ({percent}).")
    return sentences + _explain_machine_usage(reader, machines, metrics, resource)


def _explain_machine_usage(
    reader: ClusterReader, machines: list[Machine], node: Node, resource: NodeResource
) -> list[str]:
    """Say how much of a resource a node's machines use, if known, and name the top consumers."""
    running = [machine for machine in machines if machine.node == node.node and machine.runs]
    usage = fetch_current_usage(reader, running, resource)
    measured = [machine for machine in running if machine.vm_id in usage]
    if not measured:
        return []
    total = sum(usage[machine.vm_id] for machine in measured)
    amount = explain_total_usage(reader, measured, resource, usage)
    place = " as measured on the node" if resource is NodeResource.MEMORY else ""
    text = join_present(
        f"Machines on {node.node} use {amount}{place}",
        _explain_top_consumers(reader, measured, resource, usage),
        separator=", led by ",
    )
    if resource is NodeResource.CPU and total < (node.cpu or 0) * (node.cpus or 0) / 2:
        text += f". Run top on {node.node} to see what uses the rest"
    return [f"{text}."]


def _explain_disk_load(
    reader: ClusterReader, machines: list[Machine], waiting: Machine
) -> list[str]:
    """Name the storages that the `waiting` machine uses, and the busiest machines using them.

    A bind mount can be on any of the node's disks, so it adds the node's other busy machines.
    """
    config = fetch_config(reader, waiting)
    if not config or not (storages := config.storages):
        return ["The storage of the disks is unknown."]
    is_local = fetch_shared_storage_names(reader).isdisjoint(storages)
    rates = fetch_disk_rates(reader, waiting.node if is_local else None)
    neighbours = fetch_machines_sharing_storage(reader, machines, waiting.node, storages, rates)
    noun = inflect(storages, "storage", "storages")
    sentences = [f"The disks are on {noun} {join_truncated(map(quote, storages))}."]
    if top_consumers := _explain_top_consumers(reader, neighbours, NodeResource.DISK, rates):
        sentences.append(f"Busiest machines on the same {noun}: {top_consumers}.")
    # The I/O of a backup or a clone does not appear in any machine's metrics.
    tasks = [f"{machine.task.type} of {machine.short}" for machine in neighbours if machine.task]
    if tasks:
        sentences.append(f"Tasks running on the same {noun}: {join_truncated(tasks)}.")
    if config.bind_mounts:
        sentences.append("The wait may also be for a bind mount.")
        covered_ids = {machine.vm_id for machine in (waiting, *neighbours)}
        others = [m for m in machines if m.node == waiting.node and m.vm_id not in covered_ids]
        if top_consumers := _explain_top_consumers(reader, others, NodeResource.DISK, rates):
            sentences.append(f"Other busy machines on {waiting.node}: {top_consumers}.")
    return sentences


def explain_node_memory(
    reader: ClusterReader, machines: list[Machine], node: Node, arc_size: int | None
) -> str:
    """Describe a node's memory usage, which must be known, and the share of ZFS and machines."""
    total = node.memory_total or 0
    percent = format_percent(share(node.memory_used, total))
    text = f"Node {node.node} is using {percent} of its {format_bytes(total)} of memory"
    if arc_size and arc_size >= MIN_REPORTED_ZFS_CACHE * total:
        text += f", including {format_bytes(arc_size)} of ZFS cache"
    elif arc_size is None and node.node in fetch_zfs_node_names(reader):
        text += ". The ZFS cache size is unknown"
    return " ".join(
        [f"{text}.", *_explain_machine_usage(reader, machines, node, NodeResource.MEMORY)]
    )


def explain_free_memory(reader: ClusterReader, nodes: set[str]) -> dict[str, str]:
    """Describe the free memory of each node that reports it, by name.

    Proxmox counts the ZFS cache as used. Example: 2.0 GiB (plus 30.0 GiB of ZFS cache).
    """
    texts = {}
    for name, memory in fetch_node_memory(reader, nodes).items():
        texts[name] = format_bytes(memory.free)
        if memory.zfs_cache is None:
            texts[name] += " (plus a ZFS cache of unknown size)"
        elif memory.zfs_cache >= MIN_REPORTED_ZFS_CACHE * memory.total:
            texts[name] += f" (plus {format_bytes(memory.zfs_cache)} of ZFS cache)"
    return texts
