"""Disks that fail, and pools, LUNs and Ceph that have lost some or have no room left."""

from collections.abc import Iterator
from typing import Any

from ..inventory.disks import (
    CEPH_HOSTS,
    CEPH_STATUS,
    DISK_HEALTH,
    HEALTHY_SMART_STATES,
    ZFS_POOLS,
    DiskRow,
    ZfsPool,
    fetch_ceph_status,
    fetch_disk_group,
    fetch_zfs_pools,
    is_failing,
    parse_disk,
)
from ..inventory.guest_config import fetch_configs
from ..models import ProxmoxError, share
from ..text.formatting import format_percent, join_truncated
from ..text.sanitize import quote, sanitize
from ..transport.cache import Ttl
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.values import parse_bool, parse_int, parse_number, parse_rows
from .base import Finding, Rule, Severity, Topic
from .context import RuleContext

NO_ERRORS = "No known data errors"
WELL = ("ONLINE", "AVAIL", "INUSE")  # states of disks in a ZFS pool, the last two of spare ones
STOPPED = ("SUSPENDED", "UNAVAIL")  # ZFS pools that have lost too many disks
THIN_POOLS = Endpoint(
    "nodes/{node}/disks/lvmthin", "thin pools", timeout=5.0, cache_ttl=Ttl.THIN_POOLS
)
METADATA_FULL = 0.8  # when they are full, the pool takes no more writes
STORAGES = Endpoint("storage", timeout=DETAIL_TIMEOUT)
LUNS = Endpoint(
    "cluster/san/status", timeout=5.0, cache_ttl=Ttl.MULTIPATH_STATUS
)  # since Proxmox VE 9.3
LOST = ("failed", "missing")  # LUNs without any path


def _find_failing(context: RuleContext) -> Iterator[Finding]:
    """Yield the disks that fail or are worn out, and what lies on them."""
    bad: dict[object, str] = {}  # by serial number: a disk may be there twice, on two paths
    is_used = False
    for node, row in context.reader.fetch_node_rows(DISK_HEALTH, context.online):
        disk = parse_disk(node, row)
        if is_failing(disk):
            why = f"SMART says {quote(disk.health)}"
            if disk.health in HEALTHY_SMART_STATES:
                why = f"{format_percent(disk.worn or 0)} of its rated life is used"
            key = disk.serial or (node, disk.device)
            if key not in bad:
                use = _describe_use(context, node, row)
                is_used = is_used or use is not None
                bad[key] = f"{disk.device} on {node} ({use or 'unused'}): {why}"
    first = ", and first save what is on them" if is_used else ""
    if bad:
        yield Finding(
            Severity.WARNING, f"Replace these disks{first}: {join_truncated(bad.values())}."
        )


def _describe_use(context: RuleContext, node: str, disk: DiskRow) -> str | None:
    """Say what a disk of nodes/{node}/disks/list is used for, with the storages and machines on it.

    ZFS pool tank, storage fast: VM 100 (db), CT 201 (web)
    """
    if (osd := parse_int(disk.get("osdid"))) is not None:
        return f"OSD {osd}"
    if not (group := fetch_disk_group(context.reader, node, disk)):
        return f"used for {sanitize(disk['used'])}" if disk.get("used") else None
    kind, name = group
    storages = {
        str(row["storage"])
        for row in context.reader.fetch_list(STORAGES)
        if name in (row.get("vgname"), str(row.get("pool")).partition("/")[0])
        and node in str(row.get("nodes") or node).split(",")
    }
    if not storages:
        return f"{kind.value} {name}"
    here = [machine for machine in context.machines if machine.node == node]
    found = fetch_configs(context.reader, here)
    on_it = [m.short for m in here if m.vm_id in found and storages & {*found[m.vm_id].storages}]
    theirs = f": {join_truncated(on_it)}" if on_it else ""
    return f"{kind.value} {name}, storage {join_truncated(sorted(storages))}{theirs}"


def _find_zfs(context: RuleContext) -> Iterator[Finding]:
    """Yield the ZFS pools that have lost disks or files."""
    for pool in fetch_zfs_pools(context.reader, context.online):
        if text := _describe_pool(pool):
            yield Finding(Severity.CRITICAL if pool.health in STOPPED else Severity.WARNING, text)


def _describe_pool(pool: ZfsPool) -> str:
    """Say what is wrong with a pool, and what ZFS advises. Nothing if it is well."""
    details = pool.details if isinstance(pool.details, dict) else {}
    errors = sanitize(details.get("errors") or NO_ERRORS)
    found = [quote(errors)] if errors != NO_ERRORS else []
    for disk in pool.disks:
        state = sanitize(disk.get("state"))
        # Proxmox cuts 1.19K errors to 1.19, so their number is not known.
        has_errors = any(parse_number(disk.get(kind)) for kind in ("read", "write", "cksum"))
        if has_errors or state not in WELL:
            found.append(
                f"{sanitize(disk.get('name'))} ({state}{', errors' if has_errors else ''})"
            )
        elif "resilvering" in str(disk.get("msg")):  # it lacks data until then
            found.append(f"{sanitize(disk.get('name'))} (resilvering)")
        elif state == "INUSE":
            found.append(f"the spare {sanitize(disk.get('name'))} in use")
    if pool.health == "ONLINE" and not found:
        return ""
    text = f"ZFS pool {pool.name} on {pool.node} is {pool.health}"
    text += f", with {join_truncated(found)}" if found else ""
    said = " ".join(str(details[key]) for key in ("status", "action") if details.get(key))
    return f"{text}. ZFS says: {quote(sanitize(said, 500))}" if said else f"{text}."


def _find_thin_pools(context: RuleContext) -> Iterator[Finding]:
    """Yield thin pools with little room for their metadata: nothing else in Proxmox tells that."""
    for node, pool in context.reader.fetch_node_rows(THIN_POOLS, context.online):
        full = share(
            parse_number(pool.get("metadata_used")), parse_number(pool.get("metadata_size"))
        )
        if full >= METADATA_FULL:
            name = f"{sanitize(pool.get('vg'))}/{sanitize(pool.get('lv'))}"
            text = f"The metadata of thin pool {name} on {node} are {format_percent(full)} full"
            yield Finding(Severity.WARNING, f"{text}. Without room for them, the pool breaks.")


def _find_lost_paths(context: RuleContext) -> Iterator[Finding]:
    """Yield the LUNs of a SAN that have lost paths: with the last one, their storages are gone."""
    error = context.reader.fetch_error(LUNS)
    if error and error.status != 501:  # an older Proxmox VE does not know it
        context.reader.gaps.add("multipath LUNs", error)
    for lun in parse_rows(context.reader.fetch_dict(LUNS).get("luns")):
        states = {node: row.get("state") for node, row in (lun.get("nodes") or {}).items()}
        for node in context.online:
            if states.get(node) == "unknown":
                context.reader.gaps.add("multipath LUNs", "its multipathd does not tell", node)
        bad = {node: state for node, state in states.items() if state in ("degraded", *LOST)}
        if here := sorted(bad.keys() & {*context.node_names}):
            storage = lun.get("used-by-storage")
            text = f"Multipath LUN {sanitize(lun.get('name') or lun.get('wwid'), 80)}"
            text += f" of storage {sanitize(storage, 80)}" if storage else ""
            text += f" has lost paths: {join_truncated(f'{node} ({bad[node]})' for node in here)}"
            is_lost = storage and any(bad[node] in LOST for node in here)
            severity = Severity.CRITICAL if is_lost else Severity.WARNING
            yield Finding(severity, f"{text}. Run multipath -ll there to see why.")


def _find_ceph(context: RuleContext) -> Iterator[Finding]:
    status = fetch_ceph_status(context.reader)
    failed = isinstance(status, ProxmoxError)
    if text := _describe_ceph(status):
        yield Finding(Severity.CRITICAL if failed else Severity.WARNING, text)
    elif isinstance(status, ProxmoxError):
        context.reader.gaps.add("Ceph", status)


def _describe_ceph(status: Any) -> str:
    """Say what Ceph says is wrong, or that it does not answer. "" if nothing is known to be."""
    if isinstance(status, ProxmoxError):
        if status.status != 500:
            return ""
        text = f"Ceph does not answer, so machines with disks on it may hang. {status.cause}"
        return f"{text} Run ceph -s on a node that has a monitor."
    health = status.get("health") or {} if isinstance(status, dict) else {}
    if health.get("status", "HEALTH_OK") == "HEALTH_OK":
        return ""
    checks = [
        each for each in (health.get("checks") or {}).values() if not parse_bool(each.get("muted"))
    ]
    said = join_truncated(sanitize((each.get("summary") or {}).get("message")) for each in checks)
    return f"Ceph is {sanitize(health['status'], 40)}: {said}. Look in Datacenter > Ceph."


RULES = (
    Rule(Topic.DISKS, "Ceph", _find_ceph, (CEPH_STATUS, CEPH_HOSTS)),
    Rule(Topic.DISKS, "ZFS pools", _find_zfs, (ZFS_POOLS,)),
    Rule(Topic.DISKS, "thin pools", _find_thin_pools, (THIN_POOLS,)),
    Rule(Topic.DISKS, "multipath LUNs", _find_lost_paths, (LUNS,)),
    Rule(Topic.DISKS, "the disks' health", _find_failing, (DISK_HEALTH,)),
)
