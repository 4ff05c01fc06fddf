"""Stale locks, and machines on a node that is no longer in the cluster."""

from collections.abc import Iterable

from ..inventory.machines import CREATION_LOCKS
from ..models import KINDS, Machine, ProxmoxError
from ..text.formatting import join_truncated


def unlock_advice(*machines: Machine) -> str:
    """Say what to do about machines with locks of one kind that no task holds."""
    if machines[0].lock in CREATION_LOCKS:
        return "Half made, because a clone or restore broke off: to be removed, or restored again."
    unlock = ", ".join(f"{KINDS[each.type].command} unlock {each.vm_id}" for each in machines)
    return f"Look at what the last task has left half done, then run there: {unlock}."


def describe_lost_cluster(nodes: Iterable[str]) -> ProxmoxError:
    """Say that the only node that is seen is cut off from its cluster."""
    return ProxmoxError(
        f"{join_truncated(nodes)} has lost its cluster: it sees no other node, and can "
        "start nothing. What runs elsewhere is unknown",
        "Run systemctl status corosync there. Move no machine's files: it may run on its node.",
    )


def describe_orphaned_machines(node: str, machines: list[Machine]) -> ProxmoxError:
    """Say how to get back machines whose files lie on a node that the cluster does not have."""
    by_hand = [machine for machine in machines if not machine.managed]
    if not by_hand:
        names = join_truncated(machine.short for machine in machines)
        cause = f"The cluster has no node {node} any more, and HA moves {names} to another one"
        return ProxmoxError(cause, "Look again in 3 minutes.")
    files = (
        f"/etc/pve/nodes/{node}/{KINDS[machine.type].folder}/{machine.vm_id}.conf"
        for machine in by_hand
    )
    return ProxmoxError(
        f"The cluster has no node {node} any more, but still has files of "
        f"{join_truncated(machine.short for machine in by_hand)} there",
        f"If {node} is switched off for good or was renamed, an administrator must move "
        f"{join_truncated(files)} to the same folder of the node that has the disks, as root on a node "
        "with quorum.",
    )
