"""Text about machine problems: abnormal states, stale locks, and removed or isolated nodes."""

from collections.abc import Iterable

from ...cluster.guests.machines import CREATION_LOCKS
from ...cluster.guests.saved_memory import SAVING_LOCK
from ...cluster.history.migrated_copies import has_lock_of_unknown_migration
from ...cluster.tasks.task_lists import TaskHistory
from ...models import KINDS, Machine, ProxmoxError
from ...text.formatting import inflect, join_truncated
from ...text.names import format_names_or_count, join_machine_labels
from .quorum import FORCED_QUORUM_WARNING

PAUSED_STATES = ("paused", "suspended")  # set by a person, or temporarily by a task
# The QEMU states in which a VM has a process, but its guest does not run. Like the HA states below,
# they are explained in whole sentences that can follow "VM 100 (web) is paused."
QEMU_STATE_TEXTS = {
    "paused": "The guest stays paused until it is resumed in Proxmox.",
    "suspended": "The guest is asleep. Resuming it in Proxmox wakes it up.",
    "prelaunch": (
        "The guest has not booted, as during the backup of a stopped VM. It boots when resumed, "
        "unless the saved memory of a hibernation has failed to load: it can then hang, and needs "
        "a forced stop and a start."
    ),
    "io-error": (
        "QEMU paused the guest because its storage is full or has failed. Free up space or repair "
        "the storage, then run qm resume with the VM's ID on its node. A reboot will not help, and "
        "stopping or resetting the VM loses its unwritten data."
    ),
    "internal-error": "QEMU has failed and cannot resume the guest. Force it off, then start it.",
    "guest-panicked": "The guest's operating system has crashed. Force it off, then start it.",
    "watchdog": "The watchdog paused the guest because it hung.",
    "shutdown": "The guest has shut down, but its QEMU process is still running.",
    "postmigrate": (
        "A migration was aborted in its last step. Do not restart the guest: run qm resume on its "
        "node, which loses no data."
    ),
}
OTHER_QEMU_STATE_TEXT = (
    "The guest is not running. Resuming it with qm resume on its node loses no data."
)
LAST_KNOWN = " (last known status)"
HA_STATES = {
    "error": (
        "HA ignores the guest until the cause is fixed and its HA state is set to disabled. HA "
        "then tries to shut it down if it is running, and cuts a VM's power after 60 s. After "
        "that, set the state to started if the guest should run."
    ),
    "recovery": (
        "A guest in this state is down at least until HA finds a node that its rules allow."
    ),
    "fence": "A guest in this state may be down, and HA moves it only after fencing its node.",
    "queued": "HA normally processes a queued guest within seconds.",
}


def format_qemu_state(status: str) -> str:
    """Format a QEMU state to complete "The VM is ...". Examples: "paused", "in state io-error"."""
    return status if status in PAUSED_STATES else f"in state {status}"


def describe_qemu_state(status: str) -> str:
    """Say what the state of a halted VM means, and what to do."""
    return QEMU_STATE_TEXTS.get(status, OTHER_QEMU_STATE_TEXT)


def describe_migrated_copies(*machines: Machine) -> str:
    labels = join_machine_labels(machines)
    return (
        f"A migration has left {inflect(machines, 'a copy', 'copies')} behind: {labels}. "
        f"{inflect(machines, 'It', 'They')} may be running on another cluster, and must stay off "
        "here."
    )


def format_unlock_advice(history: TaskHistory, *machines: Machine, condition: str = "") -> str:
    """Return advice on how to clear the stale locks of the given machines.

    Either all or none of the machines must have a lock from CREATION_LOCKS, because those locks
    need different advice. For the other locks, a `condition` goes before the steps.
    """
    commands = ", ".join(map(_format_unlock_commands, machines))
    if machines[0].lock in CREATION_LOCKS:
        # A restore over an existing VM keeps the disks that the backup lacks.
        return (
            "An interrupted clone or restore leaves an incomplete machine. First unlock it on the "
            f"node: {commands}. If it was a restore, repeat the restore. Remove the machine only "
            "if it is an incomplete clone: after a restore, it can have disks that no backup has."
        )
    check = f"{condition}, check" if condition else "Check"
    advice = f"{check} what the last task left unfinished, then run on the node: {commands}."
    if saving := [machine for machine in machines if machine.lock == SAVING_LOCK]:
        protection = " ".join(map(_describe_protection, saving))
        advice = (
            "An interrupted hibernation can leave incomplete or outdated saved memory, which a "
            f"start would load even after qm unlock. {advice} {protection}"
        )
    if possible_copies := [m for m in machines if has_lock_of_unknown_migration(history, m)]:
        return (
            f"No migration of {format_names_or_count(possible_copies)} is on record. A machine "
            "that was migrated to another cluster may be running there, and must stay off and "
            f"locked here, so rule that out first. {advice}"
        )
    return advice


def _format_unlock_commands(machine: Machine) -> str:
    unlock = f"{KINDS[machine.type].command} unlock {machine.vm_id}"
    if machine.lock != SAVING_LOCK:
        return unlock
    # The lock keeps HA and backups from loading the memory, so it goes last. If the hibernation has
    # removed the memory itself, the first command only warns (`update_vm_api` in API2/Qemu.pm).
    return f"qm set {machine.vm_id} --delete vmstate --skiplock 1 && {unlock}"


def describe_leftover_memory(vm: Machine) -> str:
    """Warn of a VM that runs with the lock of a hibernation."""
    return (
        f"{vm.label} still has the lock and the saved memory of a hibernation, although its QEMU "
        "process is running. Its next start, as after a reboot of its node, would load that "
        "memory, and outdated memory can corrupt the disks."
    )


def describe_discarding(vm: Machine, is_protected: bool | None) -> str:
    """Return the text that completes "They must ...". `is_protected` is None if it is unknown."""
    text = (
        f"discard the memory: qm set {vm.vm_id} --delete vmstate on {vm.node}. That also removes "
        "its lock, whereas qm unlock keeps the memory."
    )
    return text if is_protected is False else f"{text} {_describe_protection(vm, is_protected)}"


def _describe_protection(vm: Machine, is_protected: bool | None = None) -> str:
    """Protection forbids the deletion, and the lock forbids any other change (`update_vm_api`)."""
    condition = "The VM is protected, so" if is_protected else f"If VM {vm.vm_id} is protected,"
    return (
        f"{condition} the memory can be discarded only after qm set {vm.vm_id} --protection 0 "
        "--skiplock 1. Turn protection on again afterwards."
    )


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
        # A disabled resource has the HA state "stopped", like one that HA recovers.
        return ProxmoxError(
            f"Node {node} is no longer in the cluster, and HA may move {names} to another one.",
            "Check again in 3 minutes. HA does not move a guest that Datacenter > HA shows as "
            "disabled or in state error.",
        )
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
