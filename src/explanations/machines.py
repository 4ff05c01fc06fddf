"""Stale locks, and machines on a node that is no longer in the cluster."""

from collections.abc import Iterable
from typing import NamedTuple

from ..inventory.machines import CREATION_LOCKS
from ..models import KINDS, Machine
from ..text.formatting import join_truncated


class Problem(NamedTuple):
    """What is wrong and what to do about it, both in whole sentences."""

    cause: str
    advice: str

    def __str__(self) -> str:
        return f"{self.cause} {self.advice}"


def unlock_advice(*machines: Machine) -> str:
    """Return the advice for stale locks. Pass either only creation locks or only other locks."""
    if machines[0].lock in CREATION_LOCKS:
        return "Half made, because a clone or restore broke off: to be removed, or restored again."
    commands = [f"{KINDS[machine.type].command} unlock {machine.vm_id}" for machine in machines]
    return f"Look at what the last task has left half done, then run there: {', '.join(commands)}."


def describe_lost_cluster(nodes: Iterable[str]) -> Problem:
    """Describe a node that is cut off from its cluster, and therefore lists only itself."""
    return Problem(
        f"{join_truncated(nodes)} has lost its cluster: it sees no other node, and can "
        "start nothing. What runs elsewhere is unknown.",
        "Run systemctl status corosync there. Move no machine's files: it may run on its node.",
    )


def describe_orphaned_machines(node: str, machines: list[Machine]) -> Problem:
    """Describe machines whose configuration files belong to a node that has left the cluster."""
    unmanaged = [machine for machine in machines if not machine.managed]
    if not unmanaged:
        names = join_truncated(machine.short for machine in machines)
        cause = f"The cluster has no node {node} any more, and HA moves {names} to another one."
        return Problem(cause, "Look again in 3 minutes.")
    names = join_truncated(machine.short for machine in unmanaged)
    files = join_truncated(
        f"/etc/pve/nodes/{node}/{KINDS[machine.type].folder}/{machine.vm_id}.conf"
        for machine in unmanaged
    )
    return Problem(
        f"The cluster has no node {node} any more, but still has files of {names} there.",
        f"If {node} is switched off for good or was renamed, an administrator must move {files} "
        "to the same folder of the node that has the disks, as root on a node with quorum.",
    )
