"""Explain the load of the listed machines and of their nodes."""

from ....cluster.guests.config import fetch_machines_with_configs
from ....cluster.parsing import parse_node
from ....diagnostics.explanations.guest_limits import explain_ballooning, explain_reached_limits
from ....diagnostics.explanations.load import (
    explain_busiest_machines,
    explain_free_memory,
    explain_waits,
    format_node_cpu,
)
from ....models import Machine, share
from ....text.formatting import inflect
from ....text.names import join_machine_names
from ....transport.reader import OPTIONAL_NODE_STATUS
from ..selection import Details, Selection
from .live_states import list_vms_with_process

MAX_EXPLAINED_SLOW_MACHINES = 3
FILE_CACHE_NOTE_RATIO = 0.8  # of a VM's memory
FILE_CACHE_NOTE = (
    "A Linux VM's memory usage can include its file cache. Before adding memory, run free -h "
    'inside the VM, and check the column "available".'
)


def fetch_load_explanations(selection: Selection) -> Details:
    """Explain why the slowest machines are waiting for CPU, disk or memory.

    Also name the busiest machines if list_machines shows many machines and has no filters.
    """
    details = Details()
    reader = selection.reader
    if selection.has_many_machines and selection.filters.is_empty and not selection.period:
        details.load_causes += explain_busiest_machines(reader, selection.all_machines)
    waiting = _list_waiting_machines(selection)
    details.load_causes += explain_waits(
        reader, selection.all_machines, waiting[:MAX_EXPLAINED_SLOW_MACHINES]
    )
    details.disk_waits += [machine.waits_for_disk or 0 for machine in waiting]
    return details


def fetch_guest_limits(selection: Selection) -> Details:
    """Name the machines that ballooning or their own limits hold back."""
    reader = selection.reader
    # The explanations of the slowest machines already have their limits.
    others = _list_waiting_machines(selection)[MAX_EXPLAINED_SLOW_MACHINES:]
    limits = [*explain_reached_limits(reader, machine) for machine in others]
    return Details(
        load_causes=limits + explain_ballooning(reader, list_vms_with_process(selection))
    )


def _list_waiting_machines(selection: Selection) -> list[Machine]:
    """Return the machines that wait for a resource, with the longest wait first."""
    waiting = (machine for machine in selection.shown if machine.waits)
    return sorted(waiting, key=lambda machine: -max(machine.waits.values()))


def fetch_node_load(selection: Selection) -> Details:
    """Describe the load of each machine's node. For a stopped machine, record the free memory."""
    details = Details()
    reader = selection.reader
    nodes = reader.reporting & {machine.node for machine in selection.shown}
    for name, free_text in explain_free_memory(reader, nodes).items():
        node = parse_node(reader.nodes[name])
        free = (node.memory_total or 0) - (node.memory_used or 0)
        for machine in selection.shown:
            if machine.node == name and machine.status == "stopped" and not machine.template:
                details.update(machine, node_memory_free=free)
        if not selection.period:
            node = parse_node(reader.nodes[name], reader.fetch_dict(OPTIONAL_NODE_STATUS, name))
            details.load.append(f"Node {name}: {format_node_cpu(node)}, free memory {free_text}.")
    return details


def fetch_file_cache_note(selection: Selection) -> Details:
    """In a list of a few machines, say that a Linux VM with high memory usage may not need more."""
    if selection.has_few_machines:
        for machine, config in fetch_machines_with_configs(selection.reader, selection.live):
            # Above 100%, the row gives the figure as that of the VM's process.
            ratio = share(machine.memory_used, machine.memory_total)
            if config.ostype == "l26" and FILE_CACHE_NOTE_RATIO <= ratio <= 1:
                return Details(notes=[FILE_CACHE_NOTE])
    return Details()


def fetch_cpu_emulation_note(selection: Selection) -> Details:
    """In a short list, name the running VMs with `kvm: 0`, which their CPU usage does not show."""
    if selection.has_many_machines:
        return Details()
    vms = [
        machine
        for machine, config in fetch_machines_with_configs(selection.reader, selection.live)
        if config.has_kvm_disabled and not machine.is_off
    ]
    if not vms:
        return Details()
    text = (
        f"KVM hardware virtualization is off for {join_machine_names(vms)}, so "
        f"{inflect(vms, 'its CPU is', 'their CPUs are')} emulated, which is much slower. With KVM "
        "on, a VM cannot start on a node without hardware virtualization."
    )
    return Details(load=[text])
