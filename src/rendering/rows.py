"""How machines are written: one as a line, and many as a tally."""

from dataclasses import replace

from ..explanations.storages import format_days_left
from ..inventory.disks import is_failing
from ..models import Disk, Machine, Node, Storage
from ..text.formatting import format_bytes, format_duration, format_percent, join_present, pluralize
from ..text.sanitize import quote

BOOT = {True: "starts at boot", False: "no start at boot", None: None}


def format_machine(machine: Machine) -> str:
    cpu, cpus, total, task = machine.cpu, machine.cpus, machine.memory_total, machine.task
    waits = [f"for {what} {format_percent(share)}" for what, share in machine.waits.items()]
    fullest, free = machine.fullest_disk, machine.node_memory_free
    if fullest and (fullest.used, fullest.total) == (machine.disk_used, machine.disk_total):
        fullest = None  # the root disk, which is there already
    by = f" by {task.user}" if task and task.user else ""
    oldest = ""
    if machine.oldest_snapshot_time:
        which = ", the oldest" if machine.snapshots != 1 else ""
        oldest = f"{which} of {machine.oldest_snapshot_time}"
    is_asleep = machine.status == "stopped" and machine.lock == "suspended"
    return join_present(
        f"{machine.vm_id} {machine.name or '(name unknown)'}",
        machine.node,
        machine.type,
        machine.status,
        cpus and (f"{cpus:g} CPU" if cpu is None else f"{format_percent(cpu)} of {cpus:g}"),
        total and format_bytes(total, machine.memory_used),
        machine.uptime and format_duration(machine.uptime),
        machine.addresses and " ".join(machine.addresses),
        machine.more_addresses and f"{machine.more_addresses} more addresses",
        machine.disk_total and f"root disk {format_bytes(machine.disk_total, machine.disk_used)}",
        fullest
        and f"fullest disk {quote(fullest.mountpoint)} {format_bytes(fullest.total, fullest.used)}",
        waits and f"waits {' and '.join(waits)} of the time",
        machine.template and "template",
        is_asleep and "hibernated: a start resumes it",
        machine.lock and not is_asleep and f"locked ({machine.lock})",
        machine.lock_without_task and "no task",
        task and f"{task.type} since {task.since_time}{by}",
        machine.ha and f"HA {machine.ha}",
        machine.off_since_time and f"off since {machine.off_since_time}",
        machine.stopped_by,
        machine.start_error
        and f"start failed {machine.start_error_time}: {quote(machine.start_error)}",
        free is not None and f"node has {format_bytes(free)} memory free",
        machine.disks_on and f"disks on {machine.disks_on}",
        BOOT[machine.starts_at_boot],
        machine.snapshots and f"{pluralize(machine.snapshots, 'snapshot')}{oldest}",
        machine.last_backup_time and f"backed up {machine.last_backup_time}",
        machine.backup_leaves_out and f"without {' '.join(machine.backup_leaves_out)}",
        machine.tags and "tags " + ";".join(machine.tags),
        machine.pool and f"pool {machine.pool}",
        not machine.live and machine.status != "unknown" and "last known",
    )


def format_node(node: Node) -> str:
    return join_present(
        f"{node.node} {node.status}",
        node.maintenance and "in HA maintenance",
        node.cpu is not None and f"CPU {format_percent(node.cpu)} of {node.cpus} cores",
        node.memory_total and f"memory {format_bytes(node.memory_total, node.memory_used)}",
        node.disk_total and f"root disk {format_bytes(node.disk_total, node.disk_used)}",
        node.load and f"load {node.load[-1]:.1f}",
        node.uptime and f"up {format_duration(node.uptime)}",
        node.version and f"version {node.version}",
    )


def format_storage(storage: Storage) -> str:
    total, free = storage.total, storage.available
    return join_present(
        storage.storage,
        storage.type,
        storage.state,
        total and f"{format_percent(storage.fullness)} of {format_bytes(total)} used",
        free is not None and f"{format_bytes(free)} free",
        storage.full_in_days is not None and format_days_left(storage.full_in_days),
        "for " + " ".join(storage.content),
        ("shared by " if storage.shared else "on ") + " ".join(storage.nodes),
        storage.inactive_on and f"but not active on {' '.join(storage.inactive_on)}",
    )


def format_disk(disk: Disk) -> str:
    return join_present(
        f"{disk.node} {disk.device}",
        disk.type != "unknown" and disk.type,
        disk.model,
        disk.serial and is_failing(disk) and f"serial {disk.serial}",
        disk.size and format_bytes(disk.size),
        "health unknown" if disk.health == "UNKNOWN" else f"SMART {disk.health}",
        disk.worn is not None and f"{format_percent(disk.worn)} worn",
    )


def merge_identical_storages(storages: list[Storage]) -> list[Storage]:
    """Merge local storages whose rows would differ only in the node."""
    merged: dict[tuple[str, bool], Storage] = {}
    for storage in storages:
        key = format_storage(replace(storage, nodes=[])), storage.shared
        earlier_nodes = merged[key].nodes if key in merged else []
        merged[key] = replace(storage, nodes=earlier_nodes + storage.nodes)
    return list(merged.values())
