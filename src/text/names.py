"""Formatting of lists of machines."""

from collections.abc import Collection, Iterable, Sequence

from ..models import Machine
from .formatting import MAX_NAMES, group_by, join_truncated


def format_names_or_ids(machines: Collection[Machine]) -> str:
    """List all machines by name, or only by ID if there are more than MAX_NAMES."""
    if len(machines) > MAX_NAMES:
        return f"machines {', '.join(str(machine.vm_id) for machine in machines)}"
    return ", ".join(machine.short for machine in machines)


def format_names_or_count(machines: Collection[Machine]) -> str:
    """Name the machines, or only count them if they are too many to name. Example: 38 machines."""
    if len(machines) > MAX_NAMES:
        return f"{len(machines)} machines"
    return ", ".join(machine.short for machine in machines)


def join_machine_names(machines: Iterable[Machine]) -> str:
    """List machines without their nodes. Example: VM 100 (db), CT 200 (web)."""
    return join_truncated(machine.short for machine in machines)


def join_machine_labels(machines: Sequence[Machine]) -> str:
    """List machines, grouped by node. Example: VM 100 (db), CT 200 (web) on pve1."""
    if len({machine.node for machine in machines}) == 1:
        return f"{join_machine_names(machines)} on {machines[0].node}"
    by_node = group_by(machines[:MAX_NAMES], lambda machine: machine.node)
    groups = [f"{join_machine_names(group)} on {node}" for node, group in by_node.items()]
    if len(machines) > MAX_NAMES:
        groups.append(f"{len(machines) - MAX_NAMES} more")
    return " and ".join(groups)


def describe_shared_problem(
    machines: Sequence[Machine], problem: str, details: Iterable[str]
) -> str:
    """Describe a problem that several machines share, with one detail for each machine.

    Example: 2 machines on pve1 stopped: VM 100 (db) at 13:55, CT 200 (web) at 13:57.
    """
    is_one_node = len({machine.node for machine in machines}) == 1
    location = f" on {machines[0].node}" if is_one_node else ""
    items = join_truncated(
        f"{machine.short if is_one_node else machine.label} {detail}"
        for machine, detail in zip(machines, details, strict=True)
    )
    return f"{len(machines)} machines{location} {problem}: {items}."
