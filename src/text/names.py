"""Formatting of lists of machines and storages."""

from collections.abc import Collection, Iterable, Sequence

from ..models import Machine, Storage
from .formatting import MAX_NAMES, group_by, inflect, join_truncated
from .sanitize import quote


def format_names_or_ids(machines: Collection[Machine]) -> str:
    """List all machines by name, or only by ID if there are more than MAX_NAMES."""
    if len(machines) > MAX_NAMES:
        return f"machines {', '.join(str(machine.vm_id) for machine in machines)}"
    return join_machine_names(machines)


def join_or_count(names: Collection[str]) -> str:
    """Join the names of machines, or count them if they are too many. Example: 38 machines."""
    return f"{len(names):,} machines" if len(names) > MAX_NAMES else ", ".join(names)


def format_names_or_count(machines: Iterable[Machine]) -> str:
    return join_or_count([machine.short for machine in machines])


def join_machine_names(machines: Iterable[Machine]) -> str:
    """List machines without their nodes. Example: VM 100 (db), CT 200 (web)."""
    return join_truncated(machine.short for machine in machines)


def join_machine_labels(machines: Sequence[Machine]) -> str:
    """List machines, grouped by node, or count them. Example: VM 100 (db), CT 200 (web) on pve1."""
    by_node = group_by(machines, lambda machine: machine.node)
    if len(machines) > MAX_NAMES:
        return f"{format_names_or_count(machines)} on {join_truncated(by_node)}"
    return " and ".join(f"{join_machine_names(group)} on {node}" for node, group in by_node.items())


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


def format_storage_location(storage: Storage) -> str:
    """Name a storage, and the node of a local one. Example: storage "local" on pve1."""
    location = "" if storage.shared else f" on {storage.nodes[0]}"
    return f"storage {quote(storage.storage)}{location}"


def format_storage_names(names: Iterable[str]) -> str:
    """Name storages, or return "" if there are none. Example: storages "fast", "tank"."""
    quoted = sorted(set(map(quote, names)))
    return f"{inflect(quoted, 'storage', 'storages')} {join_truncated(quoted)}" if quoted else ""
