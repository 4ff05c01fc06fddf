"""Text about machine problems: abnormal states, stale locks, and removed or isolated nodes."""

from collections.abc import Iterable

from ...cluster.guests.machines import CREATION_LOCKS
from ...cluster.history.migrated_copies import has_lock_of_unknown_migration
from ...cluster.tasks.task_lists import TaskHistory
from ...models import KINDS, Machine, ProxmoxError
from ...text.formatting import inflect, join_truncated
from ...text.names import format_names_or_count, join_machine_labels
from .quorum import FORCED_QUORUM_WARNING

PAUSED_STATES = ("paused", "suspended")  # set by a person, or temporarily by a task


def format_qemu_state(status: str) -> str:
    """Format a QEMU state to complete "The VM is ...". Examples: "paused", "in state io-error"."""
    return status if status in PAUSED_STATES else f"in state {status}"


def describe_migrated_copies(*machines: Machine) -> str:
    labels = join_machine_labels(machines)
    return (
        f"A migration has left {inflect(machines, 'a copy', 'copies')} behind: {labels}. "
        f"{inflect(machines, 'It', 'They')} may be running on another cluster, and must stay off "
        "here."
    )


def format_unlock_advice(history: TaskHistory, *machines: Machine) -> str:
    """Return advice on how to clear the stale locks of the given machines.

    Either all or none of the machines must have a lock from CREATION_LOCKS, because those locks
    need different advice.
    """
    commands = ", ".join(f"{KINDS[m.type].command} unlock {m.vm_id}" for m in machines)
    if machines[0].lock in CREATION_LOCKS:
        # A restore over an existing VM keeps the disks that the backup lacks.
        return (
            "An interrupted clone or restore leaves an incomplete machine. First unlock it on the "
            f"node: {commands}. If it was a restore, repeat the restore. Remove the machine only "
            "if it is an incomplete clone: after a restore, it can have disks that no backup has."
        )
    advice = f"Check what the last task left unfinished, then run on the node: {commands}."
    if possible_copies := [m for m in machines if has_lock_of_unknown_migration(history, m)]:
        return (
            f"No migration of {format_names_or_count(possible_copies)} is on record. A machine "
            "that was migrated to another cluster may be running there, and must stay off and "
            f"locked here, so rule that out first. {advice}"
        )
    return advice


def build_isolated_node_error(nodes: Iterable[str]) -> ProxmoxError:
    """Build the error for a node that has lost contact with its cluster.

    `nodes` contains only the name of that node, because an isolated node lists no other nodes.
    """
    name = join_truncated(nodes)
    return ProxmoxError(
        f"Node {name} is cut off from its cluster: it sees no other node and cannot start "
        "machines. The state of the other nodes is unknown.",
        f"Run systemctl status corosync on {name}. Do not move any machine's configuration file: "
        f"the machine may still be running on its node. {FORCED_QUORUM_WARNING}",
    )


def build_orphaned_machines_error(node: str, machines: list[Machine]) -> ProxmoxError:
    """Build the error for the machines that belong to a node that has left the cluster."""
    unmanaged = [machine for machine in machines if not machine.managed]
    if not unmanaged:
        names = format_names_or_count(machines)
        cause = f"Node {node} is no longer in the cluster, and HA is moving {names} to another one."
        return ProxmoxError(cause, "Check again in 3 minutes.")
    names = format_names_or_count(unmanaged)
    files = join_truncated(
        f"/etc/pve/nodes/{node}/{KINDS[machine.type].folder}/{machine.vm_id}.conf"
        for machine in unmanaged
    )
    return ProxmoxError(
        f"Node {node} is no longer in the cluster, but still holds the configuration of {names}.",
        f"If {node} is permanently off or was renamed, move {files} to the matching directory "
        "of the node that has the disks. Do this as root on a node with quorum.",
    )
