"""Format nodes, machines, storages and disks as text."""

from collections import defaultdict
from dataclasses import replace

from ..explanations.load import format_node_cpu
from ..explanations.storages import format_days_left, format_usage_trend
from ..inventory.disks import is_failing
from ..models import Disk, Machine, Node, Storage, share
from ..reports.filters import MAX_MACHINES_WITH_DEFAULT_DETAILS
from ..text.formatting import (
    format_bytes,
    format_duration,
    format_percent,
    join_present,
    join_truncated,
)
from ..text.sanitize import quote
from ..usage.figures import format_usage
from .usage_columns import format_usage_cells

MACHINE_HEADER = "machine | node | status | CPU cores | memory | details"
YES_OR_NO = {True: "yes", False: "no", None: ""}
EMPTY_CELL = "-"
# A node's line mentions these values only if they reach these fractions.
SIGNIFICANT_ZFS_CACHE = 0.1  # of its memory
SIGNIFICANT_SWAP = 0.25  # of its swap space


def format_node(node: Node) -> str:
    """Format a node as one line."""
    memory = (
        node.memory_total and f"memory {_format_used_of_total(node.memory_total, node.memory_used)}"
    )
    if node.zfs_cache and share(node.zfs_cache, node.memory_total) >= SIGNIFICANT_ZFS_CACHE:
        memory = f"{memory} ({format_bytes(node.zfs_cache)} is ZFS cache)"
    swap = None
    if node.swap_total and share(node.swap_used, node.swap_total) >= SIGNIFICANT_SWAP:
        swap = f"swap {format_bytes(node.swap_total, node.swap_used)}"
    return join_present(
        f"- {node.node}: {node.status}",
        node.online_in_cluster and "not responding although the cluster reports it online",
        node.maintenance and "in HA maintenance",
        format_node_cpu(node),
        memory,
        swap,
        node.disk_total and f"root disk {_format_used_of_total(node.disk_total, node.disk_used)}",
        node.uptime and f"up {format_duration(node.uptime)}",
        node.version and f"version {node.version}",
    )


def format_machine_table(machines: list[Machine]) -> tuple[str, list[str]]:
    """Return the header and the rows of a list of machines.

    In a long list, details and past usage are columns, unless they are empty for all machines.
    """
    if len(machines) <= MAX_MACHINES_WITH_DEFAULT_DETAILS:
        return MACHINE_HEADER, list(map(format_machine, machines))
    columns: dict[str, list[str]] = defaultdict(lambda: [""] * len(machines))
    for index, machine in enumerate(machines):
        cells = _format_details(machine) | {"Remarks": "; ".join(_format_remarks(machine))}
        if machine.usage:
            cells |= format_usage_cells(machine.usage)
        for heading, cell in cells.items():
            columns[heading][index] = cell
    columns = {heading: column for heading, column in columns.items() if any(column)}
    header = " | ".join([MACHINE_HEADER, *columns])
    return header, list(map(_format_row, machines, *columns.values()))


def format_machine(machine: Machine) -> str:
    """Format a machine as a table row, followed by indented lines for any further details."""
    return join_present(
        _format_row(machine),
        *_format_remarks(machine),
        "; ".join(f"{label}: {text}" for label, text in _format_details(machine).items() if text),
        machine.usage and f"Usage: {format_usage(machine.usage)}",
        separator="\n  ",
    )


def _format_details(machine: Machine) -> dict[str, str]:
    """Return a machine's details by label. An unknown detail is ""."""
    more_addresses = f" and {machine.more_addresses} more" if machine.more_addresses else ""
    return {
        "IP": ", ".join(machine.addresses) + more_addresses,
        "Network": ", ".join(machine.networks),
        "Disks on": machine.disks_on or "",
        "Start at boot": YES_OR_NO[machine.starts_at_boot],
        "Snapshots": _format_snapshots(machine),
        "Last backup": _format_last_backup(machine),
        "Retention": " and ".join(machine.backup_retention),
    }


def _format_row(machine: Machine, *more_cells: str) -> str:
    """Format the columns of MACHINE_HEADER, and `more_cells`. An empty cell is shown as a dash."""
    cpu = f"{machine.cpus:g}" if machine.cpus else ""
    if cpu and machine.status != "stopped":
        cpu = f"{'?' if machine.cpu is None else format_percent(machine.cpu)} of {cpu}"
    cells = (
        machine.short,
        machine.node,
        _format_status(machine),
        cpu,
        _format_memory(machine),
        _format_details_column(machine),
        *more_cells,
    )
    return " | ".join([cell.replace("|", "/") or EMPTY_CELL for cell in cells])


def _format_memory(machine: Machine) -> str:
    """Format a machine's memory. Where two figures can be confused, say what each measures."""
    total, used = machine.memory_total, machine.memory_used
    if not total:
        return ""
    if not machine.memory_on_node:
        is_stopped = machine.status == "stopped"
        return format_bytes(total) if is_stopped else _format_used_of_total(total, used)
    on_node = f"{format_bytes(machine.memory_on_node)} on the node"
    if used is None:
        return f"{on_node}, size {format_bytes(total)}"
    return f"{format_bytes(total, used)} inside the guest, {on_node}"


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


def _format_remarks(machine: Machine) -> list[str]:
    """Describe a machine's last stop, its failed start and its pending changes."""
    remarks = []
    if machine.off_since_time or machine.stopped_by:
        stopped = join_present("Stopped", machine.off_since_time, separator=" since ")
        remarks.append(join_present(stopped, machine.stopped_by, separator=": "))
    if machine.start_error:
        remarks.append(f"Start failed {machine.start_error_time}: {quote(machine.start_error)}")
    if machine.pending_changes:
        remarks.append(f"Pending until the next start: {join_truncated(machine.pending_changes)}")
    return remarks


def _format_last_backup(machine: Machine) -> str:
    text = machine.last_backup_time or ""
    if machine.last_backup_storage:
        text += f" to {quote(machine.last_backup_storage)}"
    if machine.backup_leaves_out:
        text += f", without {', '.join(machine.backup_leaves_out)}"
    return text


def _format_snapshots(machine: Machine) -> str:
    """Example: 2 ("patched", "clean"), the oldest from 13:56 (3 min ago)."""
    if not machine.snapshots:
        return "" if machine.snapshots is None else "none"
    text = str(machine.snapshots)
    if names := machine.snapshot_names:
        newest = "newest: " if len(names) < machine.snapshots else ""
        text += f" ({newest}{', '.join(map(quote, names))})"
    if machine.oldest_snapshot_time:
        oldest = "" if machine.snapshots == 1 else "the oldest "
        text += f", {oldest}from {machine.oldest_snapshot_time}"
    return text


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
        disk.serial and (is_failing(disk) or disk.smart_problems) and f"serial {disk.serial}",
        disk.size and format_bytes(disk.size),
        "health unknown" if disk.health == "UNKNOWN" else f"SMART {disk.health}",
        disk.worn is not None and f"{format_percent(disk.worn)} worn",
    )


def _format_used_of_total(total: int, used: int | None) -> str:
    """Format used and total bytes, with a question mark if the usage is unknown."""
    return f"? of {format_bytes(total)}" if used is None else format_bytes(total, used)
