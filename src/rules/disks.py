"""Disks that fail, and pools, LUNs and Ceph that have lost some or have no room left."""

from collections.abc import Iterator
from typing import Any

from ..inventory.disks import (
    CEPH,
    CEPH_HOSTS,
    HEALTHY,
    SELDOM,
    ZFS_POOLS,
    Pool,
    find_group,
    get_ceph,
    get_pools,
    is_failing,
    read_disk,
)
from ..inventory.guest_config import get_configurations
from ..models import ProxmoxError, share
from ..text.formatting import percent, some_of
from ..text.sanitize import clean, quote
from ..transport.cache import Ttl
from ..transport.endpoint import DETAIL_TIMEOUT, Source
from ..transport.values import Row, flag, integer, number, rows_of
from .base import Finding, Rank, Rule
from .context import Facts

NO_ERRORS = "No known data errors"
WELL = ("ONLINE", "AVAIL", "INUSE")  # states of disks in a ZFS pool, the last two of spare ones
STOPPED = ("SUSPENDED", "UNAVAIL")  # ZFS pools that have lost too many disks
THIN_POOLS = Source("nodes/{node}/disks/lvmthin", "thin pools", seconds=5.0, keep=Ttl.THIN_POOLS)
METADATA_FULL = 0.8  # when they are full, the pool takes no more writes
STORAGES = Source("storage", seconds=DETAIL_TIMEOUT)
LUNS = Source("cluster/san/status", seconds=5.0, keep=Ttl.MULTIPATH_STATUS)  # since Proxmox VE 9.3
LOST = ("failed", "missing")  # LUNs without any path


def _find_failing(facts: Facts) -> Iterator[Finding]:
    """Yield the disks that fail or are worn out, and what lies on them."""
    bad: dict[object, str] = {}  # by serial number: a disk may be there twice, on two paths
    for node, row in facts.view.node_rows(SELDOM, facts.online):
        disk = read_disk(node, row)
        if is_failing(disk):
            why = f"SMART says {quote(disk.health)}"
            if disk.health in HEALTHY:
                why = f"{percent(disk.worn or 0)} of its rated life is used"
            text = f"{disk.device} on {node} ({_describe_use(facts, node, row)}): {why}"
            bad.setdefault(disk.serial or (node, disk.device), text)
    is_used = any("(unused)" not in text for text in bad.values())
    first = ", and first save what is on them" if is_used else ""
    if bad:
        yield Finding(Rank.WARNING, f"Replace these disks{first}: {some_of(bad.values())}.")


def _describe_use(facts: Facts, node: str, disk: Row) -> str:
    """Say what a disk of nodes/{node}/disks/list is used for, with the storages and machines on it.

    ZFS pool tank, storage fast: VM 100 (db), CT 201 (web)
    """
    if (osd := integer(disk.get("osdid"))) is not None:
        return f"OSD {osd}"
    if not (group := find_group(facts.view, node, disk)):
        return f"used for {clean(disk['used'])}" if disk.get("used") else "unused"
    kind, name = group
    storages = {
        str(row["storage"])
        for row in facts.view.rows(STORAGES)
        if name in (row.get("vgname"), str(row.get("pool")).partition("/")[0])
        and node in str(row.get("nodes") or node).split(",")
    }
    if not storages:
        return f"{kind} {name}"
    here = [machine for machine in facts.machines if machine.node == node]
    found = get_configurations(facts.view, here)
    on_it = [m.short for m in here if m.vm_id in found and storages & {*found[m.vm_id].storages}]
    theirs = f": {some_of(on_it)}" if on_it else ""
    return f"{kind} {name}, storage {some_of(sorted(storages))}{theirs}"


def _find_zfs(facts: Facts) -> Iterator[Finding]:
    """Yield the ZFS pools that have lost disks or files."""
    for pool in get_pools(facts.view, facts.online):
        if text := _describe_pool(pool):
            yield Finding(Rank.CRITICAL if pool.health in STOPPED else Rank.WARNING, text)


def _describe_pool(pool: Pool) -> str:
    """Say what is wrong with a pool, and what ZFS advises. Nothing if it is well."""
    details = pool.details if isinstance(pool.details, dict) else {}
    errors = clean(details.get("errors") or NO_ERRORS)
    found = [quote(errors)] if errors != NO_ERRORS else []
    for disk in pool.disks:
        state = clean(disk.get("state"))
        # Proxmox cuts 1.19K errors to 1.19, so their number is not known.
        has_errors = any(number(disk.get(kind)) for kind in ("read", "write", "cksum"))
        if has_errors or state not in WELL:
            found.append(f"{clean(disk.get('name'))} ({state}{', errors' if has_errors else ''})")
        elif "resilvering" in str(disk.get("msg")):  # it lacks data until then
            found.append(f"{clean(disk.get('name'))} (resilvering)")
        elif state == "INUSE":
            found.append(f"the spare {clean(disk.get('name'))} in use")
    if pool.health == "ONLINE" and not found:
        return ""
    text = f"ZFS pool {pool.name} on {pool.node} is {pool.health}"
    text += f", with {some_of(found)}" if found else ""
    said = " ".join(str(details[key]) for key in ("status", "action") if details.get(key))
    return f"{text}. ZFS says: {quote(clean(said, 500))}" if said else f"{text}."


def _find_thin_pools(facts: Facts) -> Iterator[Finding]:
    """Yield thin pools with little room for their metadata: nothing else in Proxmox tells that."""
    for node, pool in facts.view.node_rows(THIN_POOLS, facts.online):
        full = share(number(pool.get("metadata_used")), number(pool.get("metadata_size")))
        if full >= METADATA_FULL:
            name = f"{clean(pool.get('vg'))}/{clean(pool.get('lv'))}"
            text = f"The metadata of thin pool {name} on {node} are {percent(full)} full"
            yield Finding(Rank.WARNING, f"{text}. Without room for them, the pool breaks.")


def _find_lost_paths(facts: Facts) -> Iterator[Finding]:
    """Yield the LUNs of a SAN that have lost paths: with the last one, their storages are gone."""
    error = facts.view.error(LUNS)
    if error and error.status != 501:  # an older Proxmox VE does not know it
        facts.view.miss("multipath LUNs", error)
    for lun in rows_of(facts.view.row(LUNS).get("luns")):
        states = {node: row.get("state") for node, row in (lun.get("nodes") or {}).items()}
        for node in facts.online:
            if states.get(node) == "unknown":
                facts.view.miss("multipath LUNs", "its multipathd does not tell", node)
        bad = {node: state for node, state in states.items() if state in ("degraded", *LOST)}
        if here := sorted(bad.keys() & {*facts.names}):
            storage = lun.get("used-by-storage")
            text = f"Multipath LUN {clean(lun.get('name') or lun.get('wwid'), 80)}"
            text += f" of storage {clean(storage, 80)}" if storage else ""
            text += f" has lost paths: {some_of(f'{node} ({bad[node]})' for node in here)}"
            is_lost = storage and any(bad[node] in LOST for node in here)
            rank = Rank.CRITICAL if is_lost else Rank.WARNING
            yield Finding(rank, f"{text}. Run multipath -ll there to see why.")


def _find_ceph(facts: Facts) -> Iterator[Finding]:
    status = get_ceph(facts.view)
    failed = isinstance(status, ProxmoxError)
    if text := _describe_ceph(status):
        yield Finding(Rank.CRITICAL if failed else Rank.WARNING, text)
    elif failed:
        facts.view.miss("Ceph", status)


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
    checks = [each for each in (health.get("checks") or {}).values() if not flag(each.get("muted"))]
    said = some_of(clean((each.get("summary") or {}).get("message")) for each in checks)
    return f"Ceph is {clean(health['status'], 40)}: {said}. Look in Datacenter > Ceph."


RULES = (
    Rule("Ceph", _find_ceph, (CEPH, CEPH_HOSTS)),
    Rule("ZFS pools", _find_zfs, (ZFS_POOLS,)),
    Rule("thin pools", _find_thin_pools, (THIN_POOLS,)),
    Rule("multipath LUNs", _find_lost_paths, (LUNS,)),
    Rule("the disks' health", _find_failing, (SELDOM,)),
)
