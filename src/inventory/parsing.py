"""Convert API responses into the Node, Machine and Storage models."""

import re
from typing import Any

from ..models import Machine, Node, Storage
from ..text.sanitize import clean
from ..transport.values import Row, flag, fraction, integer, measured, number, text

# The lowest percentage of the time that is reported as a wait. Linux averages over the last 10 s:
# a hitch of 2 s, such as a program's start, leaves 18 %.
LONG_WAIT = 25.0


def long_wait(value: Any) -> float | None:
    """Read a percentage of Linux's pressure stall information, None if nobody waits for long."""
    share = number(value) if value else None
    return round(share / 100, 4) if share and share >= LONG_WAIT else None


def read_node(row: Row, live: Row | None = None) -> Node:
    """Read a row of /nodes, overlaid with the node's own /nodes/{node}/status.

    The node's own cpu is 0 until it has measured it, so the one in /nodes takes precedence.
    """
    live = live or {}
    memory, swap, disk = (live.get(key) or {} for key in ("memory", "swap", "rootfs"))
    load = [number(value) for value in live.get("loadavg") or ()]
    version = re.search(r"/([^/]+)", str(live.get("pveversion")))  # pve-manager/9.1.2/hash
    return Node(
        node=str(row["node"]),
        status=str(row.get("status") or "unknown"),
        cpu=fraction(row.get("cpu", live.get("cpu") or None)),
        cpus=integer(row.get("maxcpu") or (live.get("cpuinfo") or {}).get("cpus")),
        memory_used=integer(memory.get("used", row.get("mem"))),
        memory_total=integer(memory.get("total", row.get("maxmem"))),
        swap_used=integer(swap.get("used")),
        swap_total=integer(swap.get("total")),
        disk_used=integer(disk.get("used", row.get("disk"))),
        disk_total=integer(disk.get("total", row.get("maxdisk"))),
        uptime=integer(live.get("uptime", row.get("uptime"))),
        load=[each for each in load if each is not None] or None,
        version=version[1] if version else None,
    )


def read_machine(live: Row | None, resource: Row, is_lost: bool = False) -> Machine:
    """Read a machine's own row, if its node sent one, and its row of /cluster/resources.

    `is_lost` is whether its node is offline: then the cluster's row is old.
    """
    row = {**resource, **(live or {})}
    status = "unknown" if is_lost else _status(row, resource)
    runs = status not in ("stopped", "unknown")
    # Proxmox knows how full a container's disk is, but not a VM's.
    disk_used = measured(row.get("disk")) if runs and row["type"] == "lxc" else None
    return Machine(
        vm_id=int(row["vmid"]),
        name=text(row.get("name")),
        node=str(row["node"]),
        type=str(row["type"]),
        status=clean(status, 30),
        # A node's own figure is 0 until it has measured it.
        cpu=fraction(resource.get("cpu", row.get("cpu") or None)) if runs else None,
        cpus=number(row.get("cpus", row.get("maxcpu"))),
        memory_used=_memory_used(row, resource) if runs else None,
        memory_total=measured(row.get("maxmem")),
        disk_used=disk_used,
        disk_total=measured(row.get("maxdisk")) if disk_used else None,
        uptime=integer(row.get("uptime")) if runs else None,
        waits_for_cpu=long_wait(row.get("pressurecpusome")),
        waits_for_disk=long_wait(row.get("pressureiosome")),
        waits_for_memory=long_wait(row.get("pressurememorysome")),
        template=flag(row.get("template")),
        lock=text(row.get("lock")),
        tags=tuple(clean(tag, 80) for tag in re.findall(r"[^;,\s]+", str(row.get("tags") or ""))),
        pool=text(resource.get("pool")),
        ha=text(_ha_state(row, resource)),
        live=live is not None,
    )


def _status(row: Row, resource: Row) -> str:
    """Return the status. Of a VM that runs, QEMU and the cluster know more: paused, io-error."""
    status = row.get("status") or "unknown"
    finer = row.get("qmpstatus") or resource.get("status")
    if status == "running" and finer not in (None, "stopped", "unknown"):
        status = finer
    return str(status)


def _memory_used(row: Row, resource: Row) -> int | None:
    """Return what the guest uses. Of a VM, the cluster knows that better than its node."""
    best = resource if row["type"] == "qemu" and resource.get("mem") else row
    # If both are the same, Proxmox VE 9 knows only what the VM's process uses.
    return None if best.get("mem") == best.get("memhost") else measured(best.get("mem"))


def _ha_state(row: Row, resource: Row) -> Any:
    """Return the state in HA, None if HA does not manage it."""
    ha = row.get("ha")
    if isinstance(ha, dict):  # in status/current alone
        return (ha.get("state") or "managed") if flag(ha.get("managed")) else None
    return resource.get("hastate")


def read_storage(node: str, row: Row) -> Storage:
    """Read a row of /nodes/{node}/storage. Proxmox sends zeros for an inactive storage."""
    active = flag(row.get("active"))
    total = integer(row.get("total")) if active else None
    return Storage(
        storage=str(row["storage"]),
        type=str(row.get("type")),
        nodes=[node],
        shared=flag(row.get("shared")),
        active=active,
        content=_words(row.get("content")),
        used=integer(row.get("used")) if total else None,
        total=total or None,
        available=integer(row.get("avail")) if total else None,
    )


def read_storage_resource(row: Row) -> Storage:
    """Read a storage's row of /cluster/resources, which may be old: `active` is unknown."""
    total = integer(row.get("maxdisk")) if row.get("status") == "available" else None
    return Storage(
        storage=str(row["storage"]),
        type=str(row.get("plugintype")),
        nodes=[str(row["node"])],
        shared=flag(row.get("shared")),
        content=_words(row.get("content")),
        used=integer(row.get("disk")) if total else None,
        total=total or None,
    )


def _words(content: Any) -> tuple[str, ...]:
    return tuple(sorted(filter(None, str(content or "").split(","))))
