"""Report ZFS pools with failed disks or damaged files, and mention running scrubs and resilvers.

A directory storage or a bind mount is traced to a damaged pool by its path, which must begin with
the pool's name, as in /tank/films. If that fails for a storage, a damaged pool of its node "may
concern" it.

A scan is also traced to a bind mount inside a directory storage on the pool, but not to one inside
a ZFS storage that is mounted elsewhere, such as at /mnt/tank.
"""

import re
from collections.abc import Iterator

from ....cluster.disks.device_names import DeviceTree
from ....cluster.disks.zfs_members import has_reusable_name
from ....cluster.disks.zfs_pools import (
    FAILED_ZFS_POOL_STATES,
    ZFS_POOLS,
    ZfsPool,
    fetch_last_known_zfs_pools,
    fetch_nearly_full_zfs_pools,
    fetch_zfs_pools,
    iter_zfs_devices,
)
from ....cluster.disks.zfs_redundancy import (
    find_vdevs_without_redundancy,
    has_resilvering_disk,
    is_resilvering,
    iter_redundant_vdevs,
    iter_unprotected_disks,
)
from ....cluster.storage.boot_disks import probe_boot_pool
from ....cluster.storage.shared_space import fetch_zfs_pool_name
from ....cluster.storage.storages import (
    fetch_node_storages,
    fetch_storages_in_pool,
    fetch_untraced_storages,
)
from ....text.formatting import (
    inflect,
    join_present,
    join_truncated,
    pluralize,
)
from ....text.sanitize import quote, sanitize
from ....transport.values import parse_number
from ...explanations.boot_disks import (
    RESILVERING_BOOT_DISK_ADVICE,
    SUSPECT_BOOT_DISK_ADVICE,
    advise_on_boot_disk,
)
from ...explanations.scrubs import describe_running_scans, has_running_resilver, has_running_scan
from ..base import Finding, NodeStorages, Rule, RuleContext, Severity, Topic, Trait, identify_pool

ZFS_ERROR_KINDS = {"read": "read", "write": "write", "cksum": "checksum"}
NO_ZFS_ERRORS_MESSAGE = "No known data errors"
DAMAGED_FILES_ADVICE = "Run zpool status -v on {node} to list the damaged files."
HEALTHY_ZFS_DEVICE_STATES = ("ONLINE", "AVAIL", "INUSE")  # the last two are states of spares
WORKING_ZFS_DISK_STATES = ("ONLINE", "DEGRADED")
# ZFS gives one status per pool (check_status in libzfs_status.c). These are about no disk's fault.
UNRELATED_STATUS = re.compile("hostid|feature|block size|Errata|compatibility")
UNRELATED_STATUS_ADVICE = (
    "Run zpool status on {node} to see the devices. Its advice is about another problem."
)
SHARED_CAUSE_HINT = (
    "Checksum errors on several disks can come from something shared: memory, controller, cables "
    "or power. Unless SMART shows a failing disk, test those parts before you replace a disk."
)
REUSED_NAME_WARNING = (
    "A name such as /dev/sda can change, and may now belong to a working disk, so identify a disk "
    "by its serial number before you pull it."
)
# With a bad cable, the disk is healthy but the fault remains, and zpool clear erases the evidence.
FIND_CAUSE_ADVICE = (
    "Even if SMART passes, find the cause (disk, cable or power) before you clear the errors or "
    "reuse a disk."
)


def check_zfs_pools(context: RuleContext) -> Iterator[Finding]:
    """Report ZFS pools with failed disks or damaged files, or say that none reports any."""
    reader = context.reader
    pools = fetch_zfs_pools(reader, context.online)
    is_healthy = all(pool.details for pool in pools)
    for pool in fetch_last_known_zfs_pools(reader, context.online):
        if problem := _describe_pool_problem(pool):
            if pool.late_endpoint:
                reader.mark_outdated(pool.late_endpoint, pool.node)
            text = join_present(
                problem,
                _describe_lost_redundancy(pool),
                _describe_unprotected_disks(pool),
                _advise_on_pool(pool, probe_boot_pool(reader, pool.node, pool.name)),
                separator=" ",
            )
            is_healthy = False
            storages = fetch_storages_in_pool(reader, pool.node, pool.name)
            storages.append(identify_pool(pool.node, pool.name))
            suspects = fetch_untraced_storages(reader, pool.node)
            yield Finding(_choose_severity(pool), text, storages=storages, suspects=suspects)
    if pools and is_healthy and _probe_all_pools_usable(context):
        nodes = sorted({pool.node for pool in pools})
        subject = inflect(pools, f"ZFS pool {quote(pools[0].name)}", f"All {len(pools)} ZFS pools")
        verb = inflect(pools, "reports", "report")
        text = f"{subject} on {join_truncated(nodes)} {verb} ONLINE and no errors."
        yield Finding(Severity.OK, text)
    yield from _check_running_scans(context, pools)


def _check_running_scans(context: RuleContext, pools: list[ZfsPool]) -> Iterator[Finding]:
    """The line names only a few pools, so those of the listed machines are selected first."""
    scanning = list(filter(has_running_scan, pools))
    used = context.fetch_used_storages()
    if scanning and used is not None:
        if not any(machine.runs for machine in context.fetch_machines()):
            return  # no listed machine can be slow, and tracing its disks would cost a request
        used_pools = _fetch_used_pools(context, used)
        scanning = [pool for pool in scanning if identify_pool(pool.node, pool.name) in used_pools]
    if scanning:
        yield Finding(Severity.INFO, describe_running_scans(scanning), storages=used or ())


def _fetch_used_pools(context: RuleContext, used: NodeStorages) -> NodeStorages:
    """Return the pools of the `used` storages, and those of the listed containers' bind mounts."""
    reader = context.reader
    storages = fetch_node_storages(reader, context.online, context.storage_endpoint)
    pools = set(context.fetch_mounted_pools())
    for storage in storages:
        node = storage.nodes[0]
        if (node, storage.storage) in used:
            pools.add(identify_pool(node, fetch_zfs_pool_name(reader, storage, storages)))
    return pools


def _choose_severity(pool: ZfsPool) -> Severity:
    has_failed = pool.health in FAILED_ZFS_POOL_STATES
    if has_failed or _has_damaged_files(pool) or _find_vdevs_at_risk(pool):
        return Severity.CRITICAL
    return Severity.WARNING


def _has_damaged_files(pool: ZfsPool) -> bool:
    return sanitize(pool.details.get("errors") or NO_ZFS_ERRORS_MESSAGE) != NO_ZFS_ERRORS_MESSAGE


def _find_vdevs_at_risk(pool: ZfsPool) -> list[DeviceTree]:
    return find_vdevs_without_redundancy(pool.details) if pool.health == "DEGRADED" else []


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
    return not fetch_nearly_full_zfs_pools(reader, nodes)


def _describe_pool_problem(pool: ZfsPool) -> str:
    """Describe what is wrong with a pool. Returns "" for a healthy pool."""
    problems = [quote(sanitize(pool.details["errors"]))] if _has_damaged_files(pool) else []
    for role, device in iter_zfs_devices(pool.details):
        if problem := _describe_device_problem(device):
            problems.append(join_present(role, problem, separator=" "))
    if pool.health == "ONLINE" and not problems:
        return ""
    text = f"ZFS pool {quote(pool.name)} on {pool.node} is {pool.health}"
    if problems:
        text += ", but reports" if pool.health == "ONLINE" else ""
        text += f": {join_truncated(problems, '; ')}"
    return f"{text}."


def _describe_lost_redundancy(pool: ZfsPool) -> str:
    vdevs = _find_vdevs_at_risk(pool)
    if not vdevs:
        return ""
    names = join_truncated(vdev["name"] for vdev in vdevs)
    text = f"No redundancy is left in {names}: if another disk there fails, the pool is lost."
    return text if _is_pool_resilvering(pool) else f"{text} No resilver is running."


def _is_pool_resilvering(pool: ZfsPool) -> bool:
    """Whether the pool's scan or one of its disks shows a resilver.

    The scan alone can miss a sequential resilver: ZFS prints a scan line for each group, and
    Proxmox keeps only the last.
    """
    return has_running_resilver(pool) or has_resilvering_disk(pool.details)


def _describe_unprotected_disks(pool: ZfsPool) -> str:
    disks = list(filter(_describe_device_problem, iter_unprotected_disks(pool.details)))
    if not disks:
        return ""
    names = join_truncated(sanitize(disk.get("name")) for disk in disks)
    return (
        f"{names} {inflect(disks, 'has', 'have')} no mirror or parity, and must not be pulled: "
        "the whole pool would be lost."
    )


def _may_have_shared_cause(pool: ZfsPool) -> bool:
    """Whether several data disks have checksum errors, and nothing else is wrong with any device.

    Another problem can explain the errors, and must not wait: RAIDZ counts a block that it cannot
    repair on all of its healthy disks.
    """
    affected_data_disks = 0
    for role, device in iter_zfs_devices(pool.details):
        if _has_only_checksum_errors(device):
            if not role:
                affected_data_disks += 1
        elif _describe_device_problem(device):
            return False
    return affected_data_disks >= 2 and not has_running_resilver(pool)


def _has_only_checksum_errors(device: DeviceTree) -> bool:
    has_other_problem = _shows_failure(device) or is_resilvering(device)
    return bool(parse_number(device.get("cksum"))) and not has_other_problem


def _shows_failure(device: DeviceTree) -> bool:
    """Whether a disk is out of use, or has read or write errors.

    Checksum errors alone can make a healthy disk DEGRADED. A reboot resets the counts of errors,
    but not that state.
    """
    return _has_io_errors(device) or device.get("state") not in WORKING_ZFS_DISK_STATES


def _has_io_errors(device: DeviceTree) -> bool:
    return any(parse_number(device.get(counter)) for counter in ("read", "write"))


def _is_only_offline(device: DeviceTree) -> bool:
    return device.get("state") == "OFFLINE" and not _has_io_errors(device)


def _list_affected_data_disks(pool: ZfsPool) -> list[DeviceTree]:
    data_disks = (device for role, device in iter_zfs_devices(pool.details) if not role)
    return list(filter(_describe_device_problem, data_disks))


def _advise_on_pool(pool: ZfsPool, is_boot_pool: bool) -> str:
    """Give the next steps. The disks' own states decide how to repair them.

    ZFS's advice is about only the worst state in a pool, so its command can be wrong for another
    disk. An offline disk comes first, because it may be the good one.
    """
    disks = _list_disks_to_repair(pool, is_boot_pool)
    offline_disks = [disk for disk in disks if _is_only_offline(disk)]
    other_disks = [disk for disk in disks if not _is_only_offline(disk)]
    has_unknown_cause = len(other_disks) > 1 or any(map(_shows_failure, other_disks))
    may_have_shared_cause = _may_have_shared_cause(pool)
    devices = (device for _, device in iter_zfs_devices(pool.details))
    is_status_unrelated = bool(UNRELATED_STATUS.search(str(pool.details.get("status"))))
    steps = join_present(
        _advise_on_offline_disks(offline_disks),
        _has_damaged_files(pool) and DAMAGED_FILES_ADVICE.format(node=pool.node),
        may_have_shared_cause and SHARED_CAUSE_HINT,
        is_boot_pool and f"Node {pool.node} boots from this pool.",
        not is_status_unrelated and _quote_zfs(pool, is_boot_pool),
        has_unknown_cause and not may_have_shared_cause and FIND_CAUSE_ADVICE,
        is_boot_pool and _advise_on_boot_disks(pool),
        separator=" ",
    )
    if is_status_unrelated and not steps:
        steps = UNRELATED_STATUS_ADVICE.format(node=pool.node)
    warning = any(map(has_reusable_name, devices)) and REUSED_NAME_WARNING
    return join_present(warning, steps, separator=" ")


def _list_disks_to_repair(pool: ZfsPool, is_boot_pool: bool) -> list[DeviceTree]:
    """Return the affected data disks, or none if the pool as a whole has another next step.

    A failed pool needs zpool clear, as ZFS says, and a resilver needs time. A boot pool without a
    mirror or parity needs a backup.
    """
    if pool.health in FAILED_ZFS_POOL_STATES or _is_pool_resilvering(pool):
        return []
    if is_boot_pool and not any(iter_redundant_vdevs(pool.details)):
        return []
    return _list_affected_data_disks(pool)


def _advise_on_offline_disks(disks: list[DeviceTree]) -> str:
    if not disks:
        return ""
    names = join_truncated(sanitize(disk.get("name")) for disk in disks)
    verb, pronoun = inflect(disks, "is", "are"), inflect(disks, "it", "them")
    return f"If {names} {verb} healthy, bring {pronoun} back with zpool online."


def _quote_zfs(pool: ZfsPool, is_boot_pool: bool) -> str:
    """Quote ZFS, except for its advice to replace a boot disk, which omits the boot loader."""
    action = pool.details.get("action")
    if is_boot_pool and _list_affected_data_disks(pool) and "replace" in str(action).lower():
        action = ""
    text = join_present(pool.details.get("status"), action, separator=" ")
    return text and f"ZFS says: {quote(sanitize(text, 500))}"


def _advise_on_boot_disks(pool: ZfsPool) -> str:
    if not pool.details:
        return advise_on_boot_disk("a failed disk")
    disks = _list_affected_data_disks(pool)
    if not disks:
        return ""
    if _is_pool_resilvering(pool):
        return RESILVERING_BOOT_DISK_ADVICE
    if not any(iter_redundant_vdevs(pool.details)):
        return "Back up the pool's data, and check the disk's SMART values."
    if any(map(_shows_failure, disks)):
        return advise_on_boot_disk("a failed disk")
    # The disks work, and have at most checksum errors. With damaged files, ZFS names no command.
    if len(disks) == 1 and "zpool clear" in str(pool.details.get("action")):
        return f"If the disk is healthy, zpool clear is enough. {SUSPECT_BOOT_DISK_ADVICE}"
    return SUSPECT_BOOT_DISK_ADVICE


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
    if is_resilvering(device):  # it lacks data until the resilver ends
        return f"{name} is resilvering"
    return f"{name} is in use" if state == "INUSE" else ""


RULES = (Rule("ZFS pools", Topic.STORAGE, check_zfs_pools, (ZFS_POOLS,), Trait.DESCRIBES_LOAD),)
