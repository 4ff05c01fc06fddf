"""Format nodes, machines, storages and disks as text."""

from collections import defaultdict
from dataclasses import replace

from ...cluster.tasks.task import ROOT_USER
from ...diagnostics.explanations.load import format_node_cpu
from ...diagnostics.explanations.storages import format_forecast, format_usage_trend
from ...diagnostics.usage.figures import (
    ON_NODE,
    format_running_share,
    format_usage,
    is_memory_on_node_notable,
)
from ...models import HIBERNATION_LOCK, Disk, GuestMemory, Machine, Node, Period, Storage, share
from ...reports.machines.filters import MAX_MACHINES_WITH_DEFAULT_DETAILS
from ...text.formatting import (
    format_bytes,
    format_duration,
    format_file_size,
    format_percent,
    join_present,
    join_truncated,
    pluralize,
)
from ...text.sanitize import quote
from .usage_columns import format_usage_cells

MAX_MACHINES_WITH_BOTH_MEMORY_FIGURES = 3
MEMORY_EXPLANATION = "as seen inside the guest, unless marked"
OFF_DURING_BACKUP = "the guest is off and QEMU runs only for the backup"
YES_OR_NO = {True: "yes", False: "no", None: ""}
EMPTY_CELL = "-"
PENDING_UNTIL_BY_TYPE = {
    "qemu": "Proxmox next starts or reboots this VM (a reboot from inside does not count)",
    "lxc": "the next start or reboot",
}
SHARED_SPACE_BY_TYPE = {"rbd": "Ceph OSDs", "cephfs": "Ceph OSDs", "pbs": "datastore"}
SIGNIFICANT_ZFS_CACHE = 0.1  # of a node's memory; its line omits a smaller cache


def format_node(node: Node) -> str:
    """Format a node as one line, followed by a line on its guests' memory if that is known."""
    memory = (
        node.memory_total and f"memory {_format_used_of_total(node.memory_total, node.memory_used)}"
    )
    if node.zfs_cache and share(node.zfs_cache, node.memory_total) >= SIGNIFICANT_ZFS_CACHE:
        memory = f"{memory} ({format_bytes(node.zfs_cache)} is ZFS cache)"
    row = join_present(
        f"- {node.node}: {node.status}",
        node.online_in_cluster and "not responding although the cluster reports it online",
        node.maintenance and "in HA maintenance",
        format_node_cpu(node, with_cores=True),
        memory,
        node.swap_total and f"swap {_format_used_of_total(node.swap_total, node.swap_used)}",
        node.disk_total and f"root disk {_format_used_of_total(node.disk_total, node.disk_used)}",
        node.uptime and f"up {format_duration(node.uptime)}",
        node.version and f"version {node.version}",
    )
    return f"{row}\n  {_format_guest_memory(node.guest_memory)}" if node.guest_memory else row


def _format_guest_memory(memory: GuestMemory) -> str:
    sentences = [_format_vm_memory(memory)]
    if count := memory.running_containers:
        verb, limits = ("uses", "its limit is") if count == 1 else ("use", "their limits total")
        sentences.append(
            f"{pluralize(count, 'running container')} {verb} "
            f"{format_bytes(memory.running_containers_used)}, and {limits} "
            f"{format_bytes(memory.running_containers_limits)}"
        )
    if memory.ha_guests:
        sentences.append(
            f"HA manages {memory.ha_guests:,} of these running guests, with "
            f"{format_bytes(memory.ha_guests_memory)} (VMs as configured, containers as used)"
        )
    return f"Guests' memory: {join_present(*sentences, separator='. ')}."


def _format_vm_memory(memory: GuestMemory) -> str:
    """Example: 8.0 GiB configured for 2 running VMs (4 vCPUs), and 2.0 GiB for 1 stopped VM."""
    stopped_size = format_bytes(memory.stopped_vms_configured)
    stopped_vms = pluralize(memory.stopped_vms, "stopped VM")
    if not memory.running_vms:
        return f"{stopped_size} configured for {stopped_vms}" if memory.stopped_vms else ""
    text = (
        f"{format_bytes(memory.running_vms_configured)} configured for "
        f"{pluralize(memory.running_vms, 'running VM')} "
        f"({pluralize(memory.running_vms_vcpus, 'vCPU')})"
    )
    return f"{text}, and {stopped_size} for {stopped_vms}" if memory.stopped_vms else text


def format_machine_table(
    machines: list[Machine], period: Period | None = None
) -> tuple[str, list[str]]:
    """Return the header and the rows of a list of machines.

    In a long list, details and past usage are columns, unless they are empty for all machines.
    """
    columns = _format_basic_columns(machines, period)
    if len(machines) <= MAX_MACHINES_WITH_DEFAULT_DETAILS:
        rows = map(_join_cells, *columns.values(), strict=True)
        return " | ".join(columns), [
            "\n  ".join([row, *_format_detail_lines(machine, period)])
            for row, machine in zip(rows, machines, strict=True)
        ]
    optional: dict[str, list[str]] = defaultdict(lambda: [""] * len(machines))
    for index, machine in enumerate(machines):
        cells = _format_details(machine) | {"Remarks": "; ".join(_format_remarks(machine))}
        if machine.usage and period:
            cells |= format_usage_cells(machine.usage, period)
        for heading, cell in cells.items():
            optional[heading][index] = cell
    columns |= {heading: column for heading, column in optional.items() if any(column)}
    return " | ".join(columns), list(map(_join_cells, *columns.values(), strict=True))


def _format_basic_columns(machines: list[Machine], period: Period | None) -> dict[str, list[str]]:
    """Return the columns that every list has. For a past period, sizes replace the current load."""
    columns = {
        "machine": [machine.short for machine in machines],
        "node": [machine.node for machine in machines],
        "status": list(map(_format_status, machines)),
    }
    if period:
        columns["size"] = list(map(_format_size, machines))
    else:
        is_short = len(machines) <= MAX_MACHINES_WITH_BOTH_MEMORY_FIGURES
        has_two_figures = any(machine.memory_on_node for machine in machines)
        memory = f"memory ({MEMORY_EXPLANATION})" if has_two_figures else "memory"
        columns["CPU cores"] = list(map(_format_cpu, machines))
        columns[memory] = [_format_memory(machine, is_short) for machine in machines]
    return columns | {"details": list(map(_format_details_column, machines))}


def _join_cells(*cells: str) -> str:
    return " | ".join([cell.replace("|", "/") or EMPTY_CELL for cell in cells])


def _format_detail_lines(machine: Machine, period: Period | None) -> list[str]:
    """Return the lines that follow a machine's row in a short list."""
    details = (f"{label}: {text}" for label, text in _format_details(machine).items() if text)
    lines = [*_format_remarks(machine), "; ".join(details)]
    if machine.ip_settings:
        lines.append(f"IP settings: {machine.ip_settings}")
    if machine.usage and period:
        parts = format_usage(machine.usage, period), format_running_share(machine.usage)
        lines.append(f"Usage: {join_present(*parts, separator='; ')}")
    return list(filter(None, lines))


def _format_details(machine: Machine) -> dict[str, str]:
    """Return a machine's details by label. An unknown detail is ""."""
    more_addresses = f" and {machine.more_addresses} more" if machine.more_addresses else ""
    disks = (disk for disk in machine.passed_through_disks if disk not in machine.volumes)
    return {
        "OS type": machine.os_type or "",
        "Architecture": machine.architecture or "",
        "CPU type": machine.cpu_type or "",
        "Privileged": "yes" if machine.privileged else "",
        "IP": ", ".join(machine.addresses) + more_addresses,
        "Configured IP": ", ".join(machine.configured_addresses),
        "Network": ", ".join(machine.networks),
        "Disks on": machine.disks_on or "",
        "Configured disk size": "" if machine.volumes else _format_disk_sizes(machine),
        "Volumes": ", ".join(machine.volumes),
        "Unused disks": ", ".join(machine.unused_disks),
        "Disks passed through": ", ".join(disks),
        "Devices": ", ".join(machine.devices),
        "Start at boot": _format_start_at_boot(machine),
        "Snapshots": _format_snapshots(machine),
        "Last backup": _format_last_backup(machine),
        "Replication": machine.replication or "",
        "Notes": _format_notes(machine),
    }


def _format_disk_sizes(machine: Machine) -> str:
    """Example: 532.0 GiB on local-lvm and 300.0 GiB on nas."""
    sizes = machine.configured_disk_sizes or {}
    return " and ".join(f"{format_bytes(size)} on {storage}" for storage, size in sizes.items())


def _format_notes(machine: Machine) -> str:
    if not machine.notes:
        return ""
    return quote(machine.notes) + (" (cut short)" if machine.notes_cut else "")


def _format_start_at_boot(machine: Machine) -> str:
    """Example: yes (order 1, delay 180 s before the next machine)."""
    text = YES_OR_NO[machine.starts_at_boot]
    options = join_present(
        machine.startup_order is not None and f"order {machine.startup_order}",
        machine.startup_delay and f"delay {machine.startup_delay} s before the next machine",
    )
    return f"{text} ({options})" if options else text


def _format_size(machine: Machine) -> str:
    return join_present(
        machine.cpus and f"{machine.cpus:g} {'core' if machine.cpus == 1 else 'cores'}",
        machine.memory_total and format_bytes(machine.memory_total),
    )


def _format_cpu(machine: Machine) -> str:
    cores = f"{machine.cpus:g}" if machine.cpus else ""
    if not cores or machine.status == "stopped":
        return cores
    return f"{'?' if machine.cpu is None else format_percent(machine.cpu)} of {cores}"


def _format_memory(machine: Machine, wants_both_figures: bool) -> str:
    total = machine.memory_total
    used = machine.memory_used
    on_node = machine.memory_on_node
    if not total:
        return ""
    if machine.status == "stopped":
        return format_bytes(total)
    if machine.ballooned and used is None and on_node:
        return f"{_format_used_of_total(total, used)} ({format_bytes(on_node)} {ON_NODE})"
    # Proxmox VE 8 does not say which figure it reports, but only the process can exceed the size.
    if (process := used or on_node) and (used is None or used > total):
        return f"{format_bytes(total)} configured, its process uses {format_bytes(process)}"
    if on_node and (wants_both_figures or is_memory_on_node_notable(used, on_node)):
        return f"{format_bytes(total, used)} ({format_bytes(on_node)} {ON_NODE})"
    return _format_used_of_total(total, used)


def _format_status(machine: Machine) -> str:
    uptime = machine.uptime and f"up {format_duration(machine.uptime)}"
    return join_present(
        machine.status,
        OFF_DURING_BACKUP if machine.runs_only_for_backup else uptime,
        not machine.live and machine.status != "unknown" and "last known",
    )


def _format_details_column(machine: Machine) -> str:
    """Format the last column of a machine's row: its lock, task, HA state, disks, tags and pool."""
    lock = machine.lock and f"locked ({machine.lock})"
    if machine.lock_without_task and machine.lock == HIBERNATION_LOCK:  # its resume may be hidden
        lock = f"{lock}, and a start loads saved memory that may be outdated, even if unlocked"
    elif machine.lock_without_task:
        lock = f"{lock} but no task is running"
    elif machine.status == "stopped" and machine.lock == HIBERNATION_LOCK:
        lock = "locked as hibernated, a start loads its saved memory"
    task = None
    if machine.task:
        may_be_ha = machine.managed and machine.task.user == ROOT_USER
        user = f" by {machine.task.user}" if machine.task.user and not may_be_ha else ""
        task = f"{machine.task.type}{user} running since {machine.task.since_time}"
    more_tags = f" and {machine.more_tags:,} more" if machine.more_tags else ""
    waits = [f"for {resource} {format_percent(ratio)}" for resource, ratio in machine.waits.items()]
    return join_present(
        machine.template and "template",
        lock,
        task,
        machine.ha and f"HA {machine.ha}",
        waits and f"waits {' and '.join(waits)} of the time",
        machine.disk_total and f"root disk {format_bytes(machine.disk_total, machine.disk_used)}",
        _format_fullest_disk(machine),
        machine.tags and f"tags {', '.join(machine.tags)}{more_tags}",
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
    if machine.off_since_time and not machine.off_since_is_estimate:
        stop = join_present(machine.off_since_time, machine.stopped_by)
        remarks.append(f"Last stop on record: {stop}")
    elif machine.off_since_time or machine.stopped_by:
        stopped = join_present("Stopped", machine.off_since_time, separator=" since ")
        remarks.append(join_present(stopped, machine.stopped_by, separator=": "))
    if machine.start_error:
        remarks.append(f"Start failed {machine.start_error_time}: {quote(machine.start_error)}")
    if machine.pending_changes:
        changes = join_truncated(machine.pending_changes)
        remarks.append(f"Pending until {PENDING_UNTIL_BY_TYPE[machine.type]}: {changes}")
    return remarks


def _format_last_backup(machine: Machine) -> str:
    """The size comes first, or "without scsi1" would seem to say what the size omits."""
    text = machine.last_backup_time or ""
    if machine.last_backup_size is not None:
        text = f"{format_file_size(machine.last_backup_size)}, {text}"
    if machine.last_backup_storage:
        text += f" to {quote(machine.last_backup_storage)}"
    if machine.backup_has_no_disks:
        text += ", only its configuration"
    if machine.backup_leaves_out:
        text += f", without {', '.join(machine.backup_leaves_out)}"
    return text


def _format_snapshots(machine: Machine) -> str:
    """Example: 2 ("patched", "clean"), the oldest from 13:56 (3 min ago)."""
    if machine.snapshots is None:
        return ""
    if not machine.snapshots:
        incomplete = machine.incomplete_snapshots
        return f"{incomplete} incomplete" if incomplete else "none"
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
    used = "size unknown" if storage.active else None
    if storage.total:
        percent = "?" if storage.used is None else format_percent(storage.fullness)
        verb = "allocated" if storage.type == "lvm" else "used"  # thick LVM reserves whole disks
        used = f"{percent} of {format_bytes(storage.total)} {verb}"
    free = storage.available is not None and f"{format_bytes(storage.available)} free"
    if free and storage.shares_free_space_with:
        place = SHARED_SPACE_BY_TYPE.get(storage.type, "ZFS pool")
        free += f" (shared with {' and '.join(storage.shares_free_space_with)} on the same {place})"
    scope = "shared by" if storage.shared else "on each of" if len(storage.nodes) > 1 else "on"
    state = join_present(
        storage.state,
        storage.inactive_on and f"not active on {' and '.join(storage.inactive_on)}",
        used,
        free,
        format_forecast(storage),
        format_usage_trend(storage),
    )
    content_types = ", ".join(name for name in storage.content if name != "none")
    content = f"; for {content_types}" if content_types else ""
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
    properties = join_present(
        disk.type != "unknown" and disk.type,
        disk.model,
        disk.serial and f"serial {disk.serial}",
        disk.size and format_bytes(disk.size),
        "health unknown" if disk.health == "UNKNOWN" else f"SMART {disk.health}",
        disk.worn is not None and f"{format_percent(disk.worn)} worn",
        disk.temperature is not None and f"temperature {disk.temperature} C",
    )
    return f"- {disk.device} on {disk.node}: {properties}; {disk.use or 'use unknown'}"


def _format_used_of_total(total: int, used: int | None) -> str:
    """Format used and total bytes, with a question mark if the usage is unknown."""
    return f"? of {format_bytes(total)}" if used is None else format_bytes(total, used)
