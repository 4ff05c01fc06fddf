"""Format one node, machine, storage or disk as text."""

from dataclasses import replace

from ..explanations.storages import format_days_left, format_usage_trend
from ..inventory.disks import is_failing
from ..models import Disk, Machine, Node, Storage, share
from ..text.formatting import (
    format_bytes,
    format_duration,
    format_percent,
    join_present,
    join_truncated,
    pluralize,
)
from ..text.sanitize import quote
from ..usage.figures import format_usage

MACHINE_HEADER = "machine | node | status | CPU cores | memory | details"
EMPTY_CELL = "-"
# A node's line mentions these values only if they reach these fractions.
SIGNIFICANT_ZFS_CACHE = 0.1  # of its memory
SIGNIFICANT_SWAP = 0.25  # of its swap space
SIGNIFICANT_IO_WAIT = 0.05


def format_node(node: Node) -> str:
    """Format a node as one line."""
    cpu = node.cpus and f"CPU {_format_cpu_usage(node.cpu)} of {pluralize(node.cpus, 'core')}"
    memory = (
        node.memory_total and f"memory {_format_used_of_total(node.memory_total, node.memory_used)}"
    )
    if node.zfs_cache and share(node.zfs_cache, node.memory_total) >= SIGNIFICANT_ZFS_CACHE:
        memory = f"{memory} ({format_bytes(node.zfs_cache)} is ZFS cache)"
    swap = None
    if node.swap_total and share(node.swap_used, node.swap_total) >= SIGNIFICANT_SWAP:
        swap = f"swap {format_bytes(node.swap_total, node.swap_used)}"
    io_wait = node.io_wait or 0
    return join_present(
        f"- {node.node}: {node.status}",
        node.online_in_cluster and "not responding although the cluster reports it online",
        node.maintenance and "in HA maintenance",
        cpu,
        io_wait >= SIGNIFICANT_IO_WAIT and f"IO wait {format_percent(io_wait)}",
        node.load and f"load {node.load[-1]:.1f}",
        memory,
        swap,
        node.disk_total and f"root disk {_format_used_of_total(node.disk_total, node.disk_used)}",
        node.uptime and f"up {format_duration(node.uptime)}",
        node.version and f"version {node.version}",
    )


def format_machine(machine: Machine) -> str:
    """Format a machine as a table row, followed by indented lines for any further details."""
    cpu = machine.cpus and f"{machine.cpus:g}"
    memory = machine.memory_total and format_bytes(machine.memory_total)
    if machine.status != "stopped":
        cpu = cpu and f"{_format_cpu_usage(machine.cpu)} of {cpu}"
        memory = machine.memory_total and _format_used_of_total(
            machine.memory_total, machine.memory_used
        )
    row = _format_row(
        machine.short,
        machine.node,
        _format_status(machine),
        cpu,
        memory,
        _format_details_column(machine),
    )
    return join_present(
        row,
        _format_stop_time_and_cause(machine),
        _format_failed_start(machine),
        _format_addresses(machine),
        _format_disks_and_boot_details(machine),
        _format_pending_changes(machine),
        _format_backup_and_snapshots(machine),
        machine.usage and f"Usage: {format_usage(machine.usage)}",
        separator="\n  ",
    )


def _format_status(machine: Machine) -> str:
    return join_present(
        machine.status,
        machine.uptime and f"up {format_duration(machine.uptime)}",
        not machine.live and machine.status != "unknown" and "last known",
    )


def _format_details_column(machine: Machine) -> str:
    """Format the last column of a machine's row: its lock, task, HA state, disks, tags and pool."""
    lock = machine.lock and f"locked ({machine.lock})"
    if machine.status == "stopped" and machine.lock == "suspended":
        lock = "hibernated, resumes when started"
    elif machine.lock_without_task:
        lock = f"{lock} but no task is running"
    task = None
    if machine.task:
        user = f" by {machine.task.user}" if machine.task.user else ""
        task = f"{machine.task.type}{user} running since {machine.task.since_time}"
    waits = [f"for {resource} {format_percent(ratio)}" for resource, ratio in machine.waits.items()]
    return join_present(
        machine.template and "template",
        lock,
        task,
        machine.ha and f"HA {machine.ha}",
        waits and f"waits {' and '.join(waits)} of the time",
        machine.disk_total and f"root disk {format_bytes(machine.disk_total, machine.disk_used)}",
        _format_fullest_disk(machine),
        machine.tags and f"tags {', '.join(machine.tags)}",
        machine.pool and f"pool {machine.pool}",
        separator="; ",
    )


def _format_fullest_disk(machine: Machine) -> str:
    """Format the fullest file system, unless it is the root disk."""
    disk = machine.fullest_disk
    if not disk or (disk.used, disk.total) == (machine.disk_used, machine.disk_total):
        return ""
    return f"fullest disk {quote(disk.mountpoint)} {format_bytes(disk.total, disk.used)}"


def _format_stop_time_and_cause(machine: Machine) -> str:
    if machine.off_since_time:
        return join_present(
            f"Stopped since {machine.off_since_time}", machine.stopped_by, separator=": "
        )
    return f"Stopped: {machine.stopped_by}" if machine.stopped_by else ""


def _format_failed_start(machine: Machine) -> str:
    if not machine.start_error:
        return ""
    return f"Start failed {machine.start_error_time}: {quote(machine.start_error)}"


def _format_addresses(machine: Machine) -> str:
    more = f" and {machine.more_addresses} more" if machine.more_addresses else ""
    return f"IP: {', '.join(machine.addresses)}{more}" if machine.addresses else ""


def _format_disks_and_boot_details(machine: Machine) -> str:
    free = machine.node_memory_free
    at_boot = "yes" if machine.starts_at_boot else "no"
    return join_present(
        machine.disks_on and f"Disks on: {machine.disks_on}",
        machine.starts_at_boot is not None and f"Start at boot: {at_boot}",
        free is not None and f"Free memory on node: {format_bytes(free)}",
        separator="; ",
    )


def _format_pending_changes(machine: Machine) -> str:
    changes = join_truncated(machine.pending_changes)
    return changes and f"Pending until the next start: {changes}"


def _format_backup_and_snapshots(machine: Machine) -> str:
    backup = machine.last_backup_time and f"Last backup: {machine.last_backup_time}"
    if backup and machine.backup_leaves_out:
        backup += f", without {', '.join(machine.backup_leaves_out)}"
    snapshots = f"Snapshots: {machine.snapshots}" if machine.snapshots else ""
    if machine.oldest_snapshot_time:
        oldest = "" if machine.snapshots == 1 else "the oldest "
        snapshots += f", {oldest}from {machine.oldest_snapshot_time}"
    return join_present(backup, snapshots, separator="; ")


def format_storage(storage: Storage) -> str:
    """Format a storage as one line."""
    used = None
    if storage.total:
        percent = "?" if storage.used is None else format_percent(storage.fullness)
        used = f"{percent} of {format_bytes(storage.total)} used"
    free = storage.available is not None and f"{format_bytes(storage.available)} free"
    if free and storage.shares_free_space_with:
        same_pool = " and ".join(storage.shares_free_space_with)
        free = f"{free} (shared with {same_pool} on the same ZFS pool)"
    scope = "shared by" if storage.shared else "on each of" if len(storage.nodes) > 1 else "on"
    state = join_present(
        storage.state,
        storage.inactive_on and f"not active on {' and '.join(storage.inactive_on)}",
        used,
        free,
        storage.full_in_days is not None and format_days_left(storage.full_in_days),
        format_usage_trend(storage),
    )
    content = f"; for {', '.join(storage.content)}" if storage.content else ""
    where = f"{scope} {', '.join(storage.nodes)}"
    return f"- {storage.storage} ({storage.type}) {where}: {state}{content}"


def merge_identical_storages(storages: list[Storage]) -> list[Storage]:
    """Merge local storages that differ only in their node, so that one line describes them."""
    merged: dict[str, Storage] = {}
    for storage in storages:
        key = format_storage(replace(storage, nodes=[]))
        earlier_nodes = merged[key].nodes if key in merged else []
        merged[key] = replace(storage, nodes=earlier_nodes + storage.nodes)
    return list(merged.values())


def format_disk(disk: Disk) -> str:
    """Format a physical disk as one line."""
    return f"- {disk.device} on {disk.node}: " + join_present(
        disk.type != "unknown" and disk.type,
        disk.model,
        disk.serial and is_failing(disk) and f"serial {disk.serial}",
        disk.size and format_bytes(disk.size),
        "health unknown" if disk.health == "UNKNOWN" else f"SMART {disk.health}",
        disk.worn is not None and f"{format_percent(disk.worn)} worn",
    )


def _format_row(*cells: object) -> str:
    """Join the cells of a table row. Empty cells and non-string values are shown as a dash."""
    texts = (cell if cell and isinstance(cell, str) else EMPTY_CELL for cell in cells)
    return " | ".join(text.replace("|", "/") for text in texts)


def _format_cpu_usage(usage: float | None) -> str:
    return "?" if usage is None else format_percent(usage)


def _format_used_of_total(total: int, used: int | None) -> str:
    """Format used and total bytes, with a question mark if the usage is unknown."""
    return f"? of {format_bytes(total)}" if used is None else format_bytes(total, used)
