"""Report failing disks, and problems of ZFS pools, thin pools, multipath LUNs and Ceph."""

from collections.abc import Iterator
from typing import TypedDict

from ..inventory.disks import (
    CEPH_HOSTS,
    CEPH_STATUS,
    DISK_HEALTH,
    HEALTHY_SMART_STATES,
    ZFS_POOLS,
    CephStatus,
    DeviceTree,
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
from ..transport.values import Number, parse_bool, parse_int, parse_number, parse_rows
from .base import Finding, Rule, Severity, Topic
from .context import RuleContext

NO_ZFS_ERRORS = "No known data errors"
HEALTHY_ZFS_DEVICE_STATES = ("ONLINE", "AVAIL", "INUSE")  # the last two are states of spares
FAILED_ZFS_POOL_STATES = ("SUSPENDED", "UNAVAIL")  # the pool has lost too many disks
METADATA_WARNING_RATIO = 0.8  # a thin pool with full metadata accepts no more writes
PATHLESS_LUN_STATES = ("failed", "missing")


class ThinPoolRow(TypedDict, total=False):
    vg: str
    lv: str
    metadata_used: Number
    metadata_size: Number


class StorageConfig(TypedDict, total=False):
    storage: str
    vgname: str  # for LVM
    pool: str  # for ZFS, such as rpool/data
    nodes: str  # comma-separated; missing means all nodes


Lun = TypedDict(
    "Lun",
    {"name": str, "wwid": str, "used-by-storage": str, "nodes": dict[str, dict[str, str]]},
    total=False,
)

THIN_POOLS: Endpoint[list[ThinPoolRow]] = Endpoint(
    "nodes/{node}/disks/lvmthin", "thin pools", timeout=5.0, cache_ttl=Ttl.THIN_POOLS
)
STORAGE_CONFIGS: Endpoint[list[StorageConfig]] = Endpoint("storage", timeout=DETAIL_TIMEOUT)
# Available since Proxmox VE 9.3.
SAN_STATUS: Endpoint[dict[str, list[Lun]]] = Endpoint(
    "cluster/san/status", timeout=5.0, cache_ttl=Ttl.MULTIPATH_STATUS
)


def check_disk_health(context: RuleContext) -> Iterator[Finding]:
    """Report the disks that are failing or worn out, and what is stored on them."""
    descriptions: dict[object, str] = {}  # by serial number: multipath lists a disk twice
    nodes = set()
    is_any_used = False
    for node, row in context.reader.fetch_node_rows(DISK_HEALTH, context.online):
        disk = parse_disk(node, row)
        key = disk.serial or (node, disk.device)
        if not is_failing(disk) or key in descriptions:
            continue
        reason = f"SMART says {quote(disk.health)}"
        if disk.health in HEALTHY_SMART_STATES:
            reason = f"{format_percent(disk.worn or 0)} of its rated life is used"
        usage = _explain_disk_usage(context, node, row)
        is_any_used = is_any_used or usage is not None
        descriptions[key] = f"{disk.device} on {node} ({usage or 'unused'}): {reason}"
        nodes.add(node)
    if descriptions:
        precaution = ", and first save what is on them" if is_any_used else ""
        text = f"Replace these disks{precaution}: {join_truncated(descriptions.values())}."
        yield Finding(Severity.WARNING, text, nodes=sorted(nodes))


def _explain_disk_usage(context: RuleContext, node: str, disk: DiskRow) -> str | None:
    """Name the pool, storages and machines on a disk, or return None if it is unused.

    Example: ZFS pool tank, storage fast: VM 100 (db), CT 201 (web)
    """
    if (osd := parse_int(disk.get("osdid"))) is not None:
        return f"OSD {osd}"
    if not (group := fetch_disk_group(context.reader, node, disk)):
        return f"used for {sanitize(disk['used'])}" if disk.get("used") else None
    kind, name = group
    storages = {
        str(row["storage"])
        for row in context.reader.fetch_list(STORAGE_CONFIGS)
        if name in (row.get("vgname"), str(row.get("pool")).partition("/")[0])
        and node in str(row.get("nodes") or node).split(",")
    }
    if not storages:
        return f"{kind.value} {name}"
    machines = [machine for machine in context.machines if machine.node == node]
    configs = fetch_configs(context.reader, machines)
    affected = join_truncated(
        machine.short
        for machine in machines
        if machine.vm_id in configs and storages.intersection(configs[machine.vm_id].storages)
    )
    text = f"{kind.value} {name}, storage {join_truncated(sorted(storages))}"
    return f"{text}: {affected}" if affected else text


def check_zfs_pools(context: RuleContext) -> Iterator[Finding]:
    """Report the ZFS pools that have lost disks or have damaged files."""
    for pool in fetch_zfs_pools(context.reader, context.online):
        if text := _describe_pool_problem(pool):
            has_failed = pool.health in FAILED_ZFS_POOL_STATES
            severity = Severity.CRITICAL if has_failed else Severity.WARNING
            yield Finding(severity, text, nodes=[pool.node])


def _describe_pool_problem(pool: ZfsPool) -> str:
    """Describe what is wrong with a pool and quote ZFS's advice. Returns "" for a healthy pool."""
    details = pool.details if isinstance(pool.details, dict) else {}
    errors = sanitize(details.get("errors") or NO_ZFS_ERRORS)
    problems = [quote(errors)] if errors != NO_ZFS_ERRORS else []
    problems += filter(None, map(_describe_device_problem, pool.disks))
    if pool.health == "ONLINE" and not problems:
        return ""
    text = f"ZFS pool {pool.name} on {pool.node} is {pool.health}"
    if problems:
        text += f", with {join_truncated(problems)}"
    advice = " ".join(filter(None, [details.get("status"), details.get("action")]))
    return f"{text}. ZFS says: {quote(sanitize(advice, 500))}" if advice else f"{text}."


def _describe_device_problem(device: DeviceTree) -> str:
    name, state = sanitize(device.get("name")), sanitize(device.get("state"))
    # Proxmox truncates "1.19K" errors to 1.19, so the real count is unknown.
    if any(parse_number(device.get(counter)) for counter in ("read", "write", "cksum")):
        return f"{name} ({state}, errors)"
    if state not in HEALTHY_ZFS_DEVICE_STATES:
        return f"{name} ({state})"
    if "resilvering" in str(device.get("msg")):  # it lacks data until the resilver ends
        return f"{name} (resilvering)"
    return f"the spare {name} in use" if state == "INUSE" else ""


def check_thin_pool_metadata(context: RuleContext) -> Iterator[Finding]:
    """Report thin pools whose metadata is nearly full. Storage usage does not show this."""
    for node, pool in context.reader.fetch_node_rows(THIN_POOLS, context.online):
        used = parse_number(pool.get("metadata_used"))
        usage = share(used, parse_number(pool.get("metadata_size")))
        if usage >= METADATA_WARNING_RATIO:
            name = f"{sanitize(pool.get('vg'))}/{sanitize(pool.get('lv'))}"
            text = (
                f"The metadata of thin pool {name} on {node} are {format_percent(usage)} full. "
                "Without room for them, the pool breaks."
            )
            yield Finding(Severity.WARNING, text, nodes=[node])


def check_multipath(context: RuleContext) -> Iterator[Finding]:
    """Report the SAN LUNs that have lost paths. Without any path, their storage is unavailable."""
    reader = context.reader
    error = reader.fetch_error(SAN_STATUS)
    if error and error.status != 501:  # older versions lack this endpoint
        reader.gaps.add("multipath LUNs", error)
    for lun in parse_rows(reader.fetch_dict(SAN_STATUS).get("luns")):
        states = {node: row.get("state") for node, row in (lun.get("nodes") or {}).items()}
        for node in context.online:
            if states.get(node) == "unknown":
                reader.gaps.add("multipath LUNs", "its multipathd does not tell", node)
        bad_states = {
            node: states[node]
            for node in sorted(context.node_names)
            if states.get(node) in ("degraded", *PATHLESS_LUN_STATES)
        }
        if bad_states:
            yield _lost_paths_finding(lun, bad_states)


def _lost_paths_finding(lun: Lun, states_by_node: dict[str, str]) -> Finding:
    name = sanitize(lun.get("name") or lun.get("wwid"), 80)
    storage = sanitize(lun.get("used-by-storage") or "", 80)
    if storage:
        name += f" of storage {storage}"
    states = join_truncated(f"{node} ({state})" for node, state in states_by_node.items())
    text = f"Multipath LUN {name} has lost paths: {states}. Run multipath -ll there to see why."
    is_down = storage and any(state in PATHLESS_LUN_STATES for state in states_by_node.values())
    severity = Severity.CRITICAL if is_down else Severity.WARNING
    return Finding(
        severity, text, nodes=list(states_by_node), storages=[storage] if storage else []
    )


def check_ceph(context: RuleContext) -> Iterator[Finding]:
    status = fetch_ceph_status(context.reader)
    if not isinstance(status, ProxmoxError):
        if text := _describe_ceph_problem(status):
            yield Finding(Severity.WARNING, text)
    elif status.status == 500:
        text = (
            f"Ceph does not answer, so machines with disks on it may hang. {status.cause} "
            "Run ceph -s on a node that has a monitor."
        )
        yield Finding(Severity.CRITICAL, text)
    else:
        context.reader.gaps.add("Ceph", status)


def _describe_ceph_problem(status: CephStatus | None) -> str:
    """Quote Ceph's failed health checks. Returns "" if Ceph is healthy or not installed."""
    health = status.get("health") or {} if isinstance(status, dict) else {}
    if health.get("status", "HEALTH_OK") == "HEALTH_OK":
        return ""
    messages = join_truncated(
        sanitize((check.get("summary") or {}).get("message"))
        for check in (health.get("checks") or {}).values()
        if not parse_bool(check.get("muted"))
    )
    return f"Ceph is {sanitize(health['status'], 40)}: {messages}. Look in Datacenter > Ceph."


RULES = (
    Rule(Topic.DISKS, "Ceph", check_ceph, (CEPH_STATUS, CEPH_HOSTS)),
    Rule(Topic.DISKS, "ZFS pools", check_zfs_pools, (ZFS_POOLS,)),
    Rule(Topic.DISKS, "thin pools", check_thin_pool_metadata, (THIN_POOLS,)),
    Rule(Topic.DISKS, "multipath LUNs", check_multipath, (SAN_STATUS,)),
    Rule(Topic.DISKS, "the disks' health", check_disk_health, (DISK_HEALTH,)),
)
