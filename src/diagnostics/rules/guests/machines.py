"""Report machines with an abnormal state, a full root disk, a stale lock or a removed node."""

from collections.abc import Iterator

from ....cluster.guests.config import fetch_configs, fetch_onboot_ids
from ....cluster.guests.machines import CREATION_LOCKS, probe_old_qemu_state
from ....cluster.guests.saved_memory import probe_leftover_memory
from ....cluster.history.migrated_copies import fetch_remote_migration, probe_copy_or_clone
from ....cluster.tasks.task_lists import CLUSTER_TASKS
from ....models import BROKEN, FULL, FileSystem, Machine
from ....text.formatting import format_percent, group_by, inflect
from ....text.names import describe_shared_problem, join_machine_labels
from ....text.sanitize import quote
from ....transport.endpoints import PERMISSIONS, RESOURCES
from ....transport.quorum import probe_may_lack_members
from ....transport.reader import ClusterReader
from ...explanations.machines import (
    HA_STATES,
    LAST_KNOWN,
    PAUSED_STATES,
    build_orphaned_machines_error,
    describe_discarding,
    describe_leftover_memory,
    describe_migrated_copies,
    describe_qemu_state,
    format_qemu_state,
    format_unlock_advice,
)
from ...explanations.storages import explain_disk_storages
from ..base import Finding, Rule, RuleContext, Severity, Topic
from .stranded_disks import explain_stranded_disks

FULL_FILE_SYSTEM_NOTES = {  # by guest type
    # An unprivileged container cannot use ext4's reserve, so it is full at 94%.
    "lxc": (
        "A container's writes can fail before 100%. If its disk has a limit (not size=0) and the "
        "storage has room, add space with pct resize."
    ),
    "qemu": "At 100%, the guest's writes fail. Check inside the guest what uses the space.",
}


def check_ha_states(context: RuleContext) -> Iterator[Finding]:
    """Report the machines that are in an abnormal HA state, grouped by state."""
    for state, group in group_by(context.fetch_machines(), lambda machine: machine.ha).items():
        if state not in HA_STATES:
            continue
        labels = join_machine_labels(group)
        verb = inflect(group, "is", "are")
        text = f"{labels} {verb} in HA state {state}. {HA_STATES[state]} See Datacenter > HA."
        if state == "error" and (disks := explain_stranded_disks(context.fetch_history(), group)):
            text += f" {disks}"
        severity = Severity.NOTICE if state == "queued" else Severity.CRITICAL
        yield Finding(severity, text)


def check_qemu_states(context: RuleContext) -> Iterator[Finding]:
    """Report the VMs that are in an abnormal QEMU state, grouped by state."""
    reader = context.reader
    frozen = [machine for machine in context.fetch_machines() if machine.status == "io-error"]
    configs = fetch_configs(reader, frozen)
    storages_by_id = explain_disk_storages(reader, frozen, configs, context.storage_endpoint)
    abnormal = [
        machine
        for machine in context.fetch_machines()
        # A task can cause an abnormal state. For example, a backup starts the QEMU of a stopped VM.
        if machine.is_halted
        and (machine.status in BROKEN or _probe_no_task_running(reader, machine))
    ]
    groups = group_by(abnormal, lambda m: (m.status, storages_by_id.get(m.vm_id)))
    for (status, storages), group in groups.items():
        disks = f", with disks on {storages}" if storages else ""
        labels = join_machine_labels(group)
        verb = inflect(group, "is", "are")
        state = format_qemu_state(status)
        if any(probe_old_qemu_state(reader, vm) for vm in group):
            state += LAST_KNOWN
        text = f"{labels} {verb} {state}{disks}. {describe_qemu_state(status)}"
        severity = Severity.NOTICE if status in PAUSED_STATES else Severity.CRITICAL
        yield Finding(severity, text)


def _probe_no_task_running(reader: ClusterReader, machine: Machine) -> bool:
    """Return True if no task is running on a machine, and False if one is or might be."""
    # Without the privilege, Proxmox returns an empty task list instead of an error.
    if reader.probe_lacks_privilege("/", "Sys.Audit") or reader.fetch_error(CLUSTER_TASKS):
        return False
    return machine.task is None and machine.node not in reader.offline


def check_root_disk_usage(context: RuleContext) -> Iterator[Finding]:
    return check_file_systems(context.fetch_machines())


def check_file_systems(machines: list[Machine], note: str = "") -> Iterator[Finding]:
    """Report the machines whose fullest known file system is nearly full.

    A `note` replaces the one for the type of guest.
    """
    full = [
        (m, disk) for m in machines if (disk := m.fullest_file_system) and disk.fullness >= FULL
    ]
    groups = group_by(full, lambda pair: (pair[0].type, pair[1].mountpoint))
    for (guest_type, mountpoint), group in groups.items():
        text = describe_full_file_system(*group[0])
        if len(group) > 1:
            problem = f"have a nearly full {_format_file_system(mountpoint)}"
            details = (f"at {format_percent(disk.fullness)}" for _, disk in group)
            text = describe_shared_problem([machine for machine, _ in group], problem, details)
        yield Finding(Severity.WARNING, f"{text} {note or FULL_FILE_SYSTEM_NOTES[guest_type]}")


def describe_full_file_system(machine: Machine, file_system: FileSystem) -> str:
    name = _format_file_system(file_system.mountpoint)
    return f"The {name} of {machine.label} is {format_percent(file_system.fullness)} full."


def _format_file_system(mountpoint: str) -> str:
    return "root disk" if mountpoint == "/" else f"file system {quote(mountpoint)}"


def check_stale_locks(context: RuleContext) -> Iterator[Finding]:
    """Report the machines that are locked although no task is running on them."""
    history = context.fetch_history()
    locked = [
        machine
        for machine in context.fetch_machines()
        if machine.lock_without_task and not fetch_remote_migration(history, machine)
    ]
    # Creation locks need different advice.
    for group in group_by(locked, lambda machine: machine.lock in CREATION_LOCKS).values():
        locks = [f"for {quote(str(machine.lock))}" for machine in group]
        if len(set(locks)) == 1:
            verb = inflect(group, "is", "are")
            noun = inflect(group, "lock", "locks")
            labels = join_machine_labels(group)
            text = f"{labels} {verb} locked {locks[0]}, but no task holds the {noun}."
        else:
            text = describe_shared_problem(group, "are locked, but no task holds the locks", locks)
        text += f" {format_unlock_advice(history, *group)}"
        yield Finding(Severity.NOTICE, text)


def check_leftover_memory(context: RuleContext) -> Iterator[Finding]:
    """Report the running VMs whose resume has left their saved memory behind."""
    history = context.fetch_history()
    for vm in context.fetch_machines():
        if probe_leftover_memory(history, vm):
            advice = f"Ask an administrator to {describe_discarding(vm, is_protected=None)}"
            yield Finding(Severity.WARNING, f"{describe_leftover_memory(vm)} {advice}")


def check_migrated_copies(context: RuleContext) -> Iterator[Finding]:
    """Report the copies that remote migrations have left. Warn if a boot would start one."""
    history = context.fetch_history()
    stopped = [machine for machine in context.fetch_machines() if machine.status == "stopped"]
    copies = [machine for machine in stopped if fetch_remote_migration(history, machine)]
    onboot_ids = fetch_onboot_ids(context.reader, (copy for copy in copies if not copy.lock))
    for starts_at_boot, group in group_by(copies, lambda copy: copy.vm_id in onboot_ids).items():
        text = describe_migrated_copies(*group)
        if starts_at_boot:
            text += " Turn off Start at boot, or the node's next boot can start a duplicate."
        yield Finding(Severity.WARNING if starts_at_boot else Severity.NOTICE, text)
    if doubtful := [machine for machine in stopped if probe_copy_or_clone(history, machine)]:
        text = (
            "Either a new clone, or the copy that a migration to another cluster has left behind: "
            f"{join_machine_labels(doubtful)}. Check which before you start "
            f"{inflect(doubtful, 'it', 'them')}. Keep a copy off, and turn off its Start at boot."
        )
        starts_at_boot = bool(fetch_onboot_ids(context.reader, doubtful))
        yield Finding(Severity.WARNING if starts_at_boot else Severity.NOTICE, text)


def check_orphaned_machines(context: RuleContext) -> Iterator[Finding]:
    """Report the machines whose node is no longer a member of the cluster."""
    orphans = [
        machine for machine in context.fetch_machines() if machine.node not in context.reader.nodes
    ]
    if orphans and probe_may_lack_members(context.reader, context.reader.nodes):
        return
    for node, group in group_by(orphans, lambda machine: machine.node).items():
        if any(not machine.managed for machine in group):
            text = str(build_orphaned_machines_error(node, group))
            yield Finding(Severity.WARNING, text)


RULES = (
    Rule("machines", Topic.STATUS, check_ha_states),
    Rule("machines", Topic.STATUS, check_qemu_states, (RESOURCES, CLUSTER_TASKS, PERMISSIONS)),
    Rule("machines", Topic.MACHINE, check_root_disk_usage),
    Rule("machines", Topic.STATUS, check_orphaned_machines),
    Rule("machines", Topic.STATUS, check_stale_locks, (CLUSTER_TASKS,)),
    Rule("machines", Topic.STATUS, check_leftover_memory, (CLUSTER_TASKS, PERMISSIONS)),
    Rule("machines", Topic.STATUS, check_migrated_copies, (CLUSTER_TASKS,)),
)
