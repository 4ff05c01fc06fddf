"""The types of API responses, and their conversion into the Node, Machine and Storage models."""

import re
from typing import TypedDict, cast

from ..models import Machine, Node, Storage
from ..text.sanitize import sanitize
from ..transport.endpoints import NodeStatus, ResourceRow
from ..transport.node_versions import parse_node_version_text
from ..transport.values import (
    Flag,
    Number,
    parse_bool,
    parse_fraction,
    parse_int,
    parse_number,
    parse_size,
    parse_text,
)

# Lower pressure is not reported. Linux averages over the last 10 s, so a harmless stall of 2 s,
# such as a program starting, already shows as 18%.
MIN_PRESSURE_PERCENT = 25.0
# Linux's pressure stall percentages in a guest's status, since Proxmox VE 9.
PRESSURE_KEYS = {"CPU": "pressurecpusome", "disk": "pressureiosome", "memory": "pressurememorysome"}
TAG_PATTERN = re.compile(r"[^;,\s]+")
# A VM's memory on the node is reported if it exceeds the guest's figure by this share of the VM's
# size, and by more than QEMU's overhead.
MIN_MEMORY_DIFFERENCE_RATIO = 0.1
MIN_MEMORY_DIFFERENCE = 512 * 1024**2


class BalloonInfo(TypedDict, total=False):
    """The last report of a VM's balloon driver."""

    last_update: Number  # missing while the device is reset, as in a guest that sleeps or reboots
    total_mem: Number  # missing on FreeBSD, and on Windows without the balloon service
    mem_swapped_in: Number  # bytes since the guest's boot


class DriveStatistics(TypedDict, total=False):
    """QEMU's counters for one drive of a VM. A backup does not change them."""

    idle_time_ns: Number  # since the last request; missing if the drive was never used


class GuestStatus(ResourceRow, total=False):
    """A row of a node's guest list, or the response of a guest's status/current."""

    cpus: Number
    qmpstatus: str
    agent: Flag  # the option QEMU Guest Agent; only in status/current
    ha: dict[str, Flag]
    balloon: Number  # the bytes that ballooning has left a VM
    balloon_min: Number  # the configured minimum in bytes, if there is one
    shares: Number  # the VM's weight in automatic ballooning; only with `balloon_min`
    freemem: Number  # only if the guest reports it; `mem` is then the guest's total minus this
    netout: Number  # the bytes that the guest has sent since its start
    ballooninfo: BalloonInfo
    blockstat: dict[str, DriveStatistics]  # by drive, such as scsi0


class StorageRow(TypedDict, total=False):
    """A row of nodes/{node}/storage."""

    storage: str
    type: str
    content: str
    shared: Flag
    enabled: Flag
    active: Flag
    used: Number
    avail: Number
    total: Number


class RrdRow(TypedDict, total=False):
    """A row of an `rrddata` response. A value that was not measured is missing."""

    time: int  # the end of the step that the row covers
    cpu: float  # missing while a guest is stopped
    maxcpu: float
    netin: float  # bytes per second
    netout: float
    # Guests
    mem: float  # equals memhost if a VM does not report its own figure
    memhost: float  # a VM's memory on the node, since Proxmox VE 9
    diskread: float  # bytes per second
    diskwrite: float
    disk: float  # bytes used on a container's root disk; 0 for a VM, and while stopped
    maxdisk: float
    pressurecpusome: float  # percent, since Proxmox VE 9
    pressureiosome: float
    pressurememorysome: float
    # Nodes
    iowait: float
    memused: float  # includes arcsize
    memtotal: float
    arcsize: float  # since Proxmox VE 9
    # Storages
    used: float
    total: float


def parse_waits(row: GuestStatus) -> dict[str, float]:
    """Return the fraction of time that a guest spent waiting for CPU, disk and memory.

    Resources with a negligible wait are omitted.
    """
    return {
        resource: round(percent / 100, 4)
        for resource, key in PRESSURE_KEYS.items()
        if (percent := parse_number(row.get(key))) and percent >= MIN_PRESSURE_PERCENT
    }


def parse_node(row: ResourceRow, live: NodeStatus | None = None) -> Node:
    """Build a Node from its row in /nodes and its nodes/{node}/status response (`live`).

    Most values in `live` take precedence.
    """
    live = live or {}
    memory = live.get("memory") or {}
    swap = live.get("swap") or {}
    disk = live.get("rootfs") or {}
    cpu_info = live.get("cpuinfo") or {}
    cores = parse_int(cpu_info.get("cores")) or 0
    are_cores_known = cores > 1  # Proxmox reports one core and socket if it cannot tell, as on Arm
    load = [parse_number(value) for value in live.get("loadavg") or ()]
    return Node(
        node=str(row["node"]),
        status=str(row.get("status") or "unknown"),
        # `live` has 0 for `cpu` and `wait` until the node has measured them.
        cpu=parse_fraction(row.get("cpu", live.get("cpu") or None)),
        cpus=parse_int(row.get("maxcpu") or cpu_info.get("cpus")),
        cores=cores if are_cores_known else None,
        sockets=parse_int(cpu_info.get("sockets")) if are_cores_known else None,
        memory_used=parse_int(memory.get("used", row.get("mem"))),
        memory_total=parse_int(memory.get("total", row.get("maxmem"))),
        swap_used=parse_int(swap.get("used")),
        swap_total=parse_int(swap.get("total")),
        disk_used=parse_int(disk.get("used", row.get("disk"))),
        disk_total=parse_int(disk.get("total", row.get("maxdisk"))),
        uptime=parse_int(live.get("uptime", row.get("uptime"))),
        load=[value for value in load if value is not None] or None,
        version=parse_node_version_text(live),
        io_wait=parse_fraction(live.get("wait") or None),
    )


def parse_machine(
    live: GuestStatus | None, resource: ResourceRow, is_node_offline: bool = False
) -> Machine:
    """Build a Machine from its row in /cluster/resources and its node's live status, if any."""
    row = cast(GuestStatus, {**resource, **(live or {})})
    # /cluster/resources is stale for a machine on an offline node.
    status = "unknown" if is_node_offline else _parse_status(row, resource)
    is_running = status not in ("stopped", "unknown")
    # Proxmox knows how full a container's disk is, but not a VM's.
    disk_used = parse_size(row.get("disk")) if is_running and row["type"] == "lxc" else None
    memory_used, memory_on_node = _parse_memory(row, resource) if is_running else (None, None)
    waits = parse_waits(row)
    return Machine(
        vm_id=int(row["vmid"]),
        name=parse_text(row.get("name")),
        node=str(row["node"]),
        type=str(row["type"]),
        status=sanitize(status, 30),
        # The node's own value is 0 until it has been measured.
        cpu=parse_fraction(resource.get("cpu", row.get("cpu") or None)) if is_running else None,
        cpus=parse_number(row.get("cpus", row.get("maxcpu"))),
        memory_used=memory_used,
        memory_on_node=memory_on_node,
        memory_total=parse_size(row.get("maxmem")),
        disk_used=disk_used,
        disk_total=parse_size(row.get("maxdisk")) if disk_used else None,
        uptime=parse_int(row.get("uptime")) if is_running else None,
        waits_for_cpu=waits.get("CPU"),
        waits_for_disk=waits.get("disk"),
        waits_for_memory=waits.get("memory"),
        template=parse_bool(row.get("template")),
        lock=parse_text(row.get("lock")),
        tags=tuple(sanitize(tag, 80) for tag in TAG_PATTERN.findall(str(row.get("tags") or ""))),
        pool=parse_text(resource.get("pool")),
        ha=parse_text(_parse_ha_state(row, resource)),
        live=live is not None,
    )


def _parse_status(row: GuestStatus, resource: ResourceRow) -> str:
    """Return a machine's status. For a running VM, prefer QEMU's state, such as "paused"."""
    status = row.get("status") or "unknown"
    detailed_status = row.get("qmpstatus") or resource.get("status")
    if status == "running" and detailed_status not in (None, "stopped", "unknown"):
        status = detailed_status
    return str(status)


def parse_memory_on_node(row: ResourceRow) -> int | None:
    """Return the bytes that a running machine occupies on its node, or None if that is unknown.

    A VM's `mem` can be the figure from inside the guest, which may be far lower. The figure on the
    node is `memhost`, which Proxmox VE 8 lacks. `memhost` omits huge pages and shared memory, so it
    is not trusted if it is below `mem`.
    """
    used = parse_size(row.get("mem"))
    on_node = used if row["type"] == "lxc" else parse_size(row.get("memhost"))
    return on_node if on_node and on_node >= (used or 0) else None


def _parse_memory(row: GuestStatus, resource: ResourceRow) -> tuple[int | None, int | None]:
    """Return `Machine.memory_used` and `Machine.memory_on_node`.

    For a VM, /cluster/resources is preferred, because the node's list lacks the guest's own figure.
    Proxmox VE 8 has no `memhost`, and does not say which of the two figures `mem` is.
    """
    source = resource if row["type"] == "qemu" and resource.get("mem") else row
    used = parse_size(source.get("mem"))
    on_node = parse_memory_on_node(source)
    if not on_node or row["type"] == "lxc":
        return used, None
    if not used or used == on_node:  # the VM has no balloon driver
        return None, on_node
    size = parse_size(row.get("maxmem")) or 0
    min_difference = max(MIN_MEMORY_DIFFERENCE_RATIO * size, MIN_MEMORY_DIFFERENCE)
    return used, on_node if on_node - used >= min_difference else None


def counts_balloon_as_used(status: GuestStatus, size: int) -> bool:
    """Whether a ballooned VM reports more memory in total than its current `size`.

    Linux subtracts the balloon from its total memory, but Windows counts it as used memory.
    """
    free = parse_int(status.get("freemem"))
    return free is not None and (parse_int(status.get("mem")) or 0) + free > size


def parse_ballooned_memory_used(status: GuestStatus, vm: Machine, size: int) -> int | None:
    """Return what a ballooned VM uses of its current `size`, or None if that is unknown."""
    free = parse_int(status.get("freemem"))
    used = vm.memory_used
    if free is None and not vm.memory_on_node:
        return None  # the only figure may be that of the process
    if free is not None and counts_balloon_as_used(status, size):
        used = size - free
    # The guest's report can be older than the balloon's size.
    return used if used is not None and 0 <= used <= size else None


def _parse_ha_state(row: GuestStatus, resource: ResourceRow) -> Flag | None:
    """Return the HA state, or None if HA does not manage the machine."""
    ha = row.get("ha")
    if isinstance(ha, dict):  # only status/current has this form
        return (ha.get("state") or "managed") if parse_bool(ha.get("managed")) else None
    return resource.get("hastate")


def parse_storage(node: str, row: StorageRow) -> Storage:
    """Parse a row of nodes/{node}/storage. Proxmox sends zeros for an inactive storage."""
    active = parse_bool(row.get("active"))
    total = parse_int(row.get("total")) if active else None
    return Storage(
        storage=str(row["storage"]),
        type=str(row.get("type")),
        nodes=[node],
        shared=parse_bool(row.get("shared")),
        active=active,
        content=_parse_content_types(row.get("content")),
        used=parse_int(row.get("used")) if total else None,
        total=total or None,
        available=parse_int(row.get("avail")) if total else None,
    )


def parse_storage_resource(row: ResourceRow) -> Storage:
    """Parse a storage row of /cluster/resources.

    `Storage.active` is left as None, because the status in the row may be stale.
    """
    total = parse_int(row.get("maxdisk")) if row.get("status") == "available" else None
    return Storage(
        storage=str(row["storage"]),
        type=str(row.get("plugintype")),
        nodes=[str(row["node"])],
        shared=parse_bool(row.get("shared")),
        content=_parse_content_types(row.get("content")),
        used=parse_size(row.get("disk")) if total else None,
        total=total or None,
    )


def _parse_content_types(content: str | None) -> tuple[str, ...]:
    return tuple(sorted(filter(None, str(content or "").split(","))))
