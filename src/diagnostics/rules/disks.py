"""Report failing disks, and problems of ZFS pools and multipath LUNs.

A directory storage or a bind mount is traced to a ZFS pool by its path. If that fails for a
storage, a damaged pool or disk of its node "may concern" it.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import TypedDict

from ...cluster.inventory.ceph_storages import fetch_ceph_storages
from ...cluster.inventory.disk_lists import prefetch_disk_lists
from ...cluster.inventory.disks import (
    CACHED_DISK_LIST,
    HEALTHY_SMART_STATES,
    WORN_OUT_RATIO,
    ZFS_POOL,
    ZFS_POOLS,
    DeviceTree,
    DiskRow,
    ZfsPool,
    fetch_disk_group,
    fetch_nearly_full_zfs_pools,
    fetch_zfs_pools,
    is_failing,
    iter_zfs_devices,
    parse_disk,
)
from ...cluster.inventory.guest_config import fetch_machines_with_configs
from ...cluster.inventory.smart import TEMPERATURE_WARNING
from ...cluster.inventory.storages import (
    fetch_node_storages,
    fetch_shared_storage_names,
    fetch_storages_in_pool,
    fetch_untraced_storages,
)
from ...models import Disk, ProxmoxError
from ...text.formatting import (
    format_command_advice,
    format_percent,
    inflect,
    join_present,
    join_truncated,
    pluralize,
)
from ...text.names import format_names_or_count, format_storage_names
from ...text.sanitize import quote, sanitize
from ...transport.api import wait_for_all, wait_for_result
from ...transport.cache import Ttl
from ...transport.endpoint import NO_GAP, Endpoint
from ...transport.gaps import DISK_QUERY_ADVICE, STILL_BEING_READ
from ...transport.reader import ClusterReader
from ...transport.values import parse_int, parse_number, parse_rows
from .base import Finding, NodeStorages, Rule, RuleContext, Severity, Topic, Trait, identify_pool

# A question about a machine does not wait for sleeping disks.
AWAKE_DISK_LIST = replace(CACHED_DISK_LIST, timeout=1.0)
SMART_TIMEOUT = 1.0  # later results serve the next call
ZFS_ERROR_KINDS = {"read": "read", "write": "write", "cksum": "checksum"}
NO_ZFS_ERRORS_MESSAGE = "No known data errors"
HEALTHY_ZFS_DEVICE_STATES = ("ONLINE", "AVAIL", "INUSE")  # the last two are states of spares
FAILED_ZFS_POOL_STATES = ("SUSPENDED", "UNAVAIL", "FAULTED")  # the pool has lost too many disks
ALL_PATHS_LOST_STATES = ("failed", "missing")


LunRow = TypedDict(
    "LunRow",
    {"name": str, "wwid": str, "used-by-storage": str, "nodes": dict[str, dict[str, str]]},
    total=False,
)

# Available since Proxmox VE 9.3.
SAN_STATUS: Endpoint[dict[str, list[LunRow]]] = Endpoint(
    "cluster/san/status", NO_GAP, timeout=5.0, cache_ttl=Ttl.MULTIPATH_STATUS
)


def check_disk_health(context: RuleContext) -> Iterator[Finding]:
    """Report each failing or worn-out physical disk, with the storages and machines that use it."""
    reader = context.reader
    rows = _fetch_disk_rows(context)
    wait_for_all(
        [row["smart_problems"] for _, row in rows if "smart_problems" in row], SMART_TIMEOUT
    )
    failing: dict[object, tuple[Disk, DiskRow]] = {}
    for node, row in rows:
        _record_unread_smart_attributes(reader, node, row)
        disk = parse_disk(node, row)
        if is_failing(disk) or disk.smart_problems:
            # Multipath lists a disk twice, with the same serial number.
            failing.setdefault(disk.serial or (node, disk.device), (disk, row))
    disks = sorted(failing.values(), key=lambda entry: entry[0].health in HEALTHY_SMART_STATES)
    for disk, row in disks:
        contents, storages = _explain_disk_contents(context, disk.node, row)
        usage = f"used for {contents}" if contents else "unused"
        text = f"Disk {_describe_disk_problems(disk)}. It is {usage}. {_advise(disk, contents)}"
        is_unrelated = not contents or parse_int(row.get("osdid")) is not None
        suspects = () if is_unrelated else fetch_untraced_storages(reader, disk.node)
        yield Finding(Severity.WARNING, text, storages=storages, suspects=suspects)


def _fetch_disk_rows(context: RuleContext) -> list[tuple[str, DiskRow]]:
    """List the disks. For selected machines, wake only nodes that hold their disks themselves."""
    reader = context.reader
    nodes = context.online
    endpoint = CACHED_DISK_LIST
    if (used := context.fetch_used_storages()) is not None:
        shared = fetch_shared_storage_names(reader) - {s for _, s in fetch_ceph_storages(reader)}
        nodes = sorted({node for node, storage in used if storage not in shared})
        endpoint = AWAKE_DISK_LIST
    prefetch_disk_lists(reader, endpoint, nodes)
    rows = list(reader.fetch_node_rows(endpoint, nodes))
    # A cached failure is meant for a disk that hangs, and must not outlast a node's outage.
    failed = {node for node in nodes if reader.fetch_error(endpoint, node)}
    for node in reader.offline | {node for node in failed if reader.fetch_error(ZFS_POOLS, node)}:
        reader.invalidate(endpoint, node)
    return rows


def _record_unread_smart_attributes(reader: ClusterReader, node: str, row: DiskRow) -> None:
    query = row.get("smart_problems")
    if query and not query.done():
        reader.gaps.add("SMART attributes", STILL_BEING_READ, node)
    elif query and isinstance(error := wait_for_result(query, 0), ProxmoxError):
        reader.gaps.add("SMART attributes", error, node, DISK_QUERY_ADVICE)


def _describe_disk_problems(disk: Disk) -> str:
    problems = []
    if disk.health not in HEALTHY_SMART_STATES:
        problems.append(f"SMART status {quote(disk.health)}")
    if disk.worn and disk.worn >= WORN_OUT_RATIO:
        problems.append(f"used {format_percent(disk.worn)} of its rated life")
    problems += disk.smart_problems or ()
    return f"{disk.device} on {disk.node} has {' and '.join(problems)}"


def _advise(disk: Disk, contents: str) -> str:
    if disk.smart_problems == (TEMPERATURE_WARNING,):
        return "Check its cooling."
    # Heat alone can fail an NVMe disk's status.
    if disk.type == "nvme" and disk.health == "FAILED!" and disk.smart_problems is None:
        return "Check its temperature and errors with smartctl -a."
    return "Back up its data, then replace it." if contents else "Replace it."


def _explain_disk_contents(
    context: RuleContext, node: str, disk: DiskRow
) -> tuple[str, NodeStorages]:
    """Name the ZFS pool or volume group, the storages and the machines that use a disk.

    Returns the text, which is "" for an unused disk, and the storages.
    Example: ZFS pool "tank", which holds storage "fast" with VM 100 (db), CT 201 (web)
    """
    reader = context.reader
    if (osd := parse_int(disk.get("osdid"))) is not None:
        return f"Ceph OSD {osd}", fetch_ceph_storages(reader)
    if not (group := fetch_disk_group(reader, node, disk)):
        return sanitize(disk.get("used") or ""), ()
    kind, name = group
    text = f"{kind} {quote(name)}"
    bind_mounts = [identify_pool(node, name)] if kind == ZFS_POOL else []
    if not (storages := fetch_storages_in_pool(reader, node, name)):
        return text, bind_mounts
    text += f", which holds {format_storage_names(storage for _, storage in storages)}"
    machines = [machine for machine in context.fetch_all_machines() if machine.node == node]
    affected = [
        machine
        for machine, config in fetch_machines_with_configs(reader, machines)
        if any((node, storage) in storages for storage in config.storages)
    ]
    text = join_present(text, format_names_or_count(affected), separator=" with ")
    return text, storages + bind_mounts


def check_zfs_pools(context: RuleContext) -> Iterator[Finding]:
    """Report ZFS pools with failed disks or damaged files, or confirm that all are healthy."""
    reader = context.reader
    pools = fetch_zfs_pools(reader, context.online)
    is_healthy = all(pool.details for pool in pools)
    for pool in pools:
        if text := _describe_pool_problem(pool):
            has_failed = pool.health in FAILED_ZFS_POOL_STATES
            severity = Severity.CRITICAL if has_failed else Severity.WARNING
            is_healthy = False
            storages = fetch_storages_in_pool(reader, pool.node, pool.name)
            storages.append(identify_pool(pool.node, pool.name))
            suspects = fetch_untraced_storages(reader, pool.node)
            yield Finding(severity, text, storages=storages, suspects=suspects)
    if pools and is_healthy and _probe_all_pools_usable(context):
        nodes = sorted({pool.node for pool in pools})
        subject = inflect(pools, f"ZFS pool {quote(pools[0].name)}", f"All {len(pools)} ZFS pools")
        verb = inflect(pools, "is", "are")
        text = f"{subject} on {join_truncated(nodes)} {verb} ONLINE without errors."
        yield Finding(Severity.OK, text)


def _probe_all_pools_usable(context: RuleContext) -> bool:
    """Whether no pool is missing or nearly full. Other rules report those that are."""
    reader = context.reader
    nodes = context.online
    if any(reader.fetch_error(ZFS_POOLS, node) for node in nodes):
        return False
    # A pool that is not imported is not listed. Only its inactive storage shows it.
    storages = fetch_node_storages(reader, nodes, context.storage_endpoint)
    if any(storage.type == "zfspool" and storage.active is False for storage in storages):
        return False
    return not any(fetch_nearly_full_zfs_pools(reader, nodes))


def _describe_pool_problem(pool: ZfsPool) -> str:
    """Describe what is wrong with a pool and quote ZFS's advice. Returns "" for a healthy pool."""
    errors = sanitize(pool.details.get("errors") or NO_ZFS_ERRORS_MESSAGE)
    problems = [quote(errors)] if errors != NO_ZFS_ERRORS_MESSAGE else []
    for role, device in iter_zfs_devices(pool.details):
        if problem := _describe_device_problem(device):
            problems.append(join_present(role, problem, separator=" "))
    if pool.health == "ONLINE" and not problems:
        return ""
    text = f"ZFS pool {quote(pool.name)} on {pool.node} is {pool.health}"
    if problems:
        text += " but has problems" if pool.health == "ONLINE" else ""
        text += f": {join_truncated(problems, '; ')}"
    advice = join_present(pool.details.get("status"), pool.details.get("action"), separator=" ")
    return f"{text}. ZFS says: {quote(sanitize(advice, 500))}" if advice else f"{text}."


def _describe_device_problem(device: DeviceTree) -> str:
    name = sanitize(device.get("name"))
    if str(device.get("msg")).startswith("was "):  # ZFS shows a missing disk as a number
        name += f" ({sanitize(device['msg'])})"
    state = sanitize(device.get("state"))
    # Proxmox truncates "1.19K" errors to 1.19 and "12K" to 12, so a count is only a lower limit.
    errors = " and ".join(
        pluralize(round(count * 1000 if count % 1 else count), f"{kind} error")
        for counter, kind in ZFS_ERROR_KINDS.items()
        if (count := parse_number(device.get(counter)))
    )
    if errors:
        return f"{name} is {state} with at least {errors}"
    if state not in HEALTHY_ZFS_DEVICE_STATES:
        return f"{name} is {state}"
    if "resilver" in str(device.get("msg")):  # it lacks data until the resilver ends
        return f"{name} is resilvering"
    return f"{name} is in use" if state == "INUSE" else ""


def check_multipath(context: RuleContext) -> Iterator[Finding]:
    """Report the SAN LUNs that have lost some or all of their multipath paths."""
    reader = context.reader
    error = reader.fetch_error(SAN_STATUS)
    if error and error.status != 501:  # older versions lack this endpoint
        reader.gaps.add("multipath LUNs", error)
    for lun in parse_rows(reader.fetch_dict(SAN_STATUS).get("luns")):
        states = {node: row.get("state") for node, row in (lun.get("nodes") or {}).items()}
        for node in context.online:
            if states.get(node) == "unknown":
                reader.gaps.add("multipath LUNs", "multipathd does not report their state", node)
        bad_states = {
            node: states[node]
            for node in sorted(context.node_names)
            if states.get(node) in ("degraded", *ALL_PATHS_LOST_STATES)
        }
        if bad_states:
            yield _build_lost_paths_finding(lun, bad_states)


def _build_lost_paths_finding(lun: LunRow, states_by_node: dict[str, str]) -> Finding:
    name = sanitize(lun.get("name") or lun.get("wwid"), 80)
    storage = sanitize(lun.get("used-by-storage") or "", 80)
    if storage:
        name += f" of storage {quote(storage)}"
    states = join_truncated(f"{node} ({state})" for node, state in states_by_node.items())
    advice = format_command_advice(list(states_by_node), "multipath -ll")
    text = f"Multipath LUN {name} has lost paths on {states}. {advice}"
    is_down = storage and any(state in ALL_PATHS_LOST_STATES for state in states_by_node.values())
    severity = Severity.CRITICAL if is_down else Severity.WARNING
    return Finding(severity, text, storages=[(node, storage) for node in states_by_node])


RULES = (
    Rule("ZFS pools", Topic.STORAGE, check_zfs_pools, (ZFS_POOLS,)),
    Rule("multipath LUNs", Topic.STORAGE, check_multipath, (SAN_STATUS,)),
    Rule("disk health", Topic.STORAGE, check_disk_health, trait=Trait.WAKES_DISKS),
)
