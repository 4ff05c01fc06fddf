"""Helper functions that format the text of findings."""

from collections import defaultdict
from collections.abc import Iterable, Sequence, Sized

from ..models import Machine
from ..text.formatting import MAX_NAMES, join_truncated
from ..text.times import TimeFormatter


def inflect(items: Sized, singular: str, plural: str) -> str:
    """Return `singular` if there is exactly one item, otherwise `plural`."""
    return singular if len(items) == 1 else plural


def format_command_advice(nodes: Sequence[str], command: str) -> str:
    """Return a sentence that advises running a command. Example: Run pvesm status on pve1."""
    return f"Run {command} on {inflect(nodes, nodes[0], 'each affected node')}."


def format_occasions(moments: Sequence[float], times: TimeFormatter) -> str:
    """Say how often and when. Example: 3 times between 01:01 and 01:44 (7 h ago)."""
    count = f"{len(moments)} times " if len(moments) > 1 else ""
    return count + times.format_when(*moments)


def join_machine_labels(machines: Sequence[Machine]) -> str:
    """List machines, grouped by node. Example: VM 100 (db), CT 200 (web) on pve1."""
    if len({machine.node for machine in machines}) == 1:
        return f"{join_truncated(machine.short for machine in machines)} on {machines[0].node}"
    names_by_node: dict[str, list[str]] = defaultdict(list)
    for machine in machines[:MAX_NAMES]:
        names_by_node[machine.node].append(machine.short)
    groups = [f"{', '.join(names)} on {node}" for node, names in names_by_node.items()]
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
