"""What machines wait for, and which of them use most CPU, memory and disk."""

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

TOP_COUNT = 3
MIN_USAGE = {"CPU": 0.1, "memory": 1 << 30, "disk": 1 << 20}  # what is not worth telling
# The node counts what QEMU itself needs, too: a VM's row has its guest's figure.
USAGE_QUALIFIERS = {
    "CPU": "",
    "memory": " (as the node sees it)",
    "disk": " (on average since its start)",
}


def explain_busiest(reader: ClusterReader, machines: Iterable[Machine]) -> list[str]:
    """Say in one line which machines use most CPU, memory and disk."""
    running = [machine for machine in machines if machine.runs]
    tops = {
        what: _format_top_users(running, what, used, True)
        for what, used in fetch_current_usage(reader).items()
    }
    told = "; ".join(f"{what}{USAGE_QUALIFIERS[what]}: {top}" for what, top in tops.items() if top)
    return [f"Machines that use most {told}."] if told else []


def _format_top_users(
    machines: Iterable[Machine], what: str, used: Mapping[int, float], with_node: bool = False
) -> str:
    """Write which of the machines use most: VM 101 (db) 3.9 cores, VM 100 (web) 2.0 cores."""
    known = [machine for machine in machines if machine.vm_id in used]
    top = sorted(known, key=lambda machine: -used[machine.vm_id])[:TOP_COUNT]
    figures = {(m.label if with_node else m.short): used[m.vm_id] for m in top}
    return ", ".join(
        f"{name} {_format_usage(what, n)}" for name, n in figures.items() if n > MIN_USAGE[what]
    )


def _format_usage(what: str, figure: float) -> str:
    if what == "CPU":
        return f"{figure:.1f} cores"
    return f"{format_bytes(figure)}/s" if what == Resource.DISK else format_bytes(figure)


def explain_waits(
    reader: ClusterReader, machines: list[Machine], waiting: Collection[Machine]
) -> list[str]:
    """Say what these machines wait for most, and who uses most of that.

    `machines` are those of the whole cluster.
    """
    waits: dict[str, list[str]] = defaultdict(list)  # by what is known about the load
    for machine in waiting:
        what = next(iter(machine.waits))
        if what == "disk":
            load = _explain_disk_load(reader, machines, machine)
        else:
            load = _explain_node_load(reader, machines, machine.node, what)
            found = fetch_configs(reader, [machine]) if what == "CPU" else {}
            if limit := found[machine.vm_id].cpu_limit if found else 0:
                load = f"Its configuration limits it to {limit:g} cores. {load}"
        waits[load].append(f"{machine.short} for {what}")
    return [
        f"Waiting most in the last 10 s: {join_truncated(names)}. {load}."
        for load, names in waits.items()
    ]


def _explain_node_load(reader: ClusterReader, machines: list[Machine], node: str, what: str) -> str:
    """Say how much CPU or memory the machines on a node use, and how much the whole node does."""
    used = fetch_current_usage(reader)[what]
    here = [machine for machine in machines if machine.node == node]
    theirs = sum(used.get(machine.vm_id, 0) for machine in here)
    top = _format_top_users(here, what, used)
    text = f"The machines on {node} use {_format_usage(what, theirs)}{': ' if top else ''}{top}"
    row = reader.nodes.get(node, {})
    total = parse_number(row.get("maxcpu" if what == Resource.CPU else "maxmem")) or 0
    whole = (
        (parse_number(row.get("cpu")) or 0) * total
        if what == Resource.CPU
        else parse_number(row.get("mem")) or 0
    )
    if not whole:  # without Sys.Audit
        return text
    text += f". The whole node uses {_format_usage(what, whole)}, {format_percent(whole / total)}"
    return f"{text}: run top there" if what == "CPU" and theirs < whole / 2 else text


def _explain_disk_load(reader: ClusterReader, machines: list[Machine], waiting: Machine) -> str:
    """Say where the disks of a machine are, and which machines read and write most there."""
    rates = fetch_disk_rates(
        reader, waiting.node if _probe_only_local_disks(reader, waiting) else None
    )
    storages, near = fetch_storage_neighbours(reader, machines, waiting, rates)
    if not storages:
        return "On which storage its disks are is unknown"
    text = f"Its disks are on {', '.join(storages)}"
    if top := _format_top_users(near, "disk", rates):
        text += f". Of the machines with disks there, these read and write most: {top}"
    # What a backup or a clone reads and writes is in no machine's figures.
    tasks = [f"{each.task.type} of {each.short}" for each in near if each.task]
    return f"{text}. Running there: {join_truncated(tasks)}" if tasks else text


def _probe_only_local_disks(reader: ClusterReader, machine: Machine) -> bool:
    """Check that no disk of a machine is on a storage that other nodes can use."""
    configuration = fetch_configs(reader, [machine]).get(machine.vm_id)
    return not configuration or fetch_shared_storage_names(reader).isdisjoint(
        configuration.storages
    )


def explain_memory(
    reader: ClusterReader, machines: list[Machine], node: Node, cache: int | None
) -> str:
    """Write 95 % of 64.0 GiB used, 8.0 GiB by ZFS's cache, 50.0 GiB by machines, and by which."""
    use, used, total = (
        fetch_current_usage(reader)[Resource.MEMORY],
        node.memory_used or 0,
        node.memory_total or 1,
    )
    zfs = "an unknown part" if cache is None else format_bytes(cache)
    text = f"{format_percent(used / total)} of {format_bytes(total)} used, {zfs} by ZFS's cache"
    here = [machine for machine in machines if machine.node == node.node and machine.runs]
    if here and not use.keys() & {machine.vm_id for machine in here}:
        return text  # the node tells nothing of its machines
    theirs = format_bytes(sum(use.get(machine.vm_id, 0) for machine in here))
    top = _format_top_users(here, "memory", use)
    return f"{text}, {theirs} by machines{': ' if top else ''}{top}"
