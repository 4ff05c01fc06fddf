"""Report physical disks that are failing or worn out.

If a storage cannot be traced to its disks, a failing disk of its node "may concern" it.

Software RAID is listed as not checked only if Proxmox calls a disk `linux_raid_member`, which a
boot partition can prevent.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace

from ....cluster.ceph.storages import fetch_ceph_storages
from ....cluster.disks.device_names import has_disk, has_unique_serial, is_certain_member
from ....cluster.disks.disk_groups import (
    VOLUME_GROUPS,
    ZFS_POOL,
    DiskGroup,
    fetch_disk_groups,
    probe_all_pool_disks_known,
)
from ....cluster.disks.disks import (
    CACHED_DISK_LIST,
    HEALTHY_SMART_STATES,
    WORN_OUT_RATIO,
    DiskRow,
    get_smart_data,
    needs_attention,
    parse_disk,
    predicts_own_failure,
)
from ....cluster.disks.zfs_pools import ZFS_POOLS
from ....cluster.disks.zfs_redundancy import (
    is_needed_by_degraded_vdev,
    iter_redundant_vdevs,
    may_be_lost_or_needed,
)
from ....cluster.guests.config import GuestConfig, fetch_machines_with_configs
from ....cluster.guests.passed_through_disks import DiskUsers, fetch_disk_users, list_disk_devices
from ....cluster.guests.volumes import Device
from ....cluster.storage.boot_disks import (
    BOOT_PARTITIONS,
    probe_boots_from,
    probe_possible_boot_disk,
)
from ....cluster.storage.disk_lists import prefetch_disk_lists
from ....cluster.storage.storages import (
    fetch_shared_storage_names,
    fetch_storages_in_pool,
    fetch_untraced_storages,
)
from ....models import Disk, ProxmoxError
from ....text.formatting import (
    format_duration,
    format_percent,
    group_by,
    join_present,
    join_truncated,
)
from ....text.guide import cite_guide
from ....text.names import format_names_or_count, format_storage_names
from ....text.sanitize import quote, sanitize
from ....text.times import HOUR
from ....transport.api import wait_for_all, wait_for_result
from ....transport.cache import Ttl
from ....transport.gaps import DISK_QUERY_ADVICE, STILL_BEING_READ
from ....transport.reader import ClusterReader
from ....transport.values import parse_bool
from ...explanations.boot_disks import advise_on_boot_disk
from ...explanations.disk_uses import describe_ceph_role
from ..base import Finding, NodeStorages, Rule, RuleContext, Severity, Topic, Trait, identify_pool

# A question about a machine does not wait for sleeping disks, unless it has passed-through disks:
# only the list shows whether it would start again.
AWAKE_DISK_LIST = replace(CACHED_DISK_LIST, timeout=1.0)
AWAITED_DISK_LIST = replace(CACHED_DISK_LIST, timeout=8.0)
SMART_TIMEOUT = 1.0  # later results serve the next call
OSD_GUIDE_SECTION = cite_guide("Replace OSDs")
OSD_REPLACEMENT_ADVICE = (
    f"Follow {OSD_GUIDE_SECTION} for each OSD that needs the disk, one disk at a time."
)
DEGRADED_POOL_ADVICE = (
    "Do not remove it yet, because another disk of the pool is lost or resilvering. Replace this "
    "one only after that disk, or its replacement, has finished its resilver."
)
SHARED_SERIAL_ADVICE = (
    "Its serial number fits several disks of the pool, and one of them is lost or resilvering. "
    "Before you replace it, check with zpool status -L that it is not a disk that still works."
)
FORMER_POOL_DISK_ADVICE = (
    "Before you remove it, check that it is neither passed through to a VM nor part of a pool "
    "that is not imported. If it is in use, back up its data."
)
PASSED_THROUGH_DISK_ADVICE = (
    "Back up its data. Before you replace the disk, check inside the guest whether a pool or RAID "
    "array depends on it."
)
POSSIBLY_PASSED_THROUGH_DISK_ADVICE = (
    "Back up its data. Before you replace the disk, run ls -l /dev/disk/* on the node to see "
    "whether a path in any guest's configuration leads to it. If so, check inside that guest "
    "whether a pool or RAID array depends on it."
)
GUEST_OR_FORMER_POOL_DISK_ADVICE = (
    f"{POSSIBLY_PASSED_THROUGH_DISK_ADVICE} Otherwise, check whether it is part of a pool that is "
    "not imported."
)
UNKNOWN_USE_ADVICE = "Before you replace it, check that it is not passed through to a guest."
POSSIBLE_BOOT_DISK_ADVICE = (
    "Back up its data. Before you remove it, check with zpool status whether it is in the boot "
    "pool and, if so, whether the other disks there are ONLINE. "
    f"{advise_on_boot_disk('a mirrored boot disk')}"
)


def check_disk_health(context: RuleContext) -> Iterator[Finding]:
    """Report each failing or worn-out physical disk, with the storages and machines that use it."""
    reader = context.reader
    rows = fetch_disk_rows(context)
    if context.is_cluster_wide or context.topic is Topic.NODE:
        _record_unknown_health(reader, rows)
        _record_old_readings(reader, {node for node, _ in rows})
    if context.is_cluster_wide:
        _record_software_raid(reader, rows)
    failing: dict[object, tuple[Disk, DiskRow]] = {}
    for node, row in rows:
        _record_unread_smart_attributes(reader, node, row)
        disk = parse_disk(node, row)
        if needs_attention(disk):
            # Multipath lists a disk twice, with the same serial number.
            key = disk.serial if has_unique_serial(row) else (node, disk.device)
            failing.setdefault(key, (disk, row))
    disks = sorted(failing.values(), key=lambda entry: entry[0].health in HEALTHY_SMART_STATES)
    for disk, row in disks:
        node_disks = [other for node, other in rows if node == disk.node]
        is_ceph_disk = bool(describe_ceph_role(row))
        if not is_ceph_disk:  # the search for its guests can use up the call's time
            reader.prefetch(VOLUME_GROUPS, nodes=[disk.node])
        users = _fetch_users(context, disk.node, row, node_disks)
        if is_ceph_disk:
            finding = _check_ceph_disk(context, disk, row, users)
        elif users.machines and not _probe_used_by_node(reader, disk.node, row, users):
            finding = _check_disk_of_guests(reader, disk, row, users)
        elif not users.machines and _probe_outside_pools(reader, disk.node, row, node_disks):
            finding = _check_disk_outside_pools(disk, row, users)
        else:
            finding = _build_disk_finding(context, disk, row, users)
        yield finding._replace(
            text=join_present(finding.text, _explain_age(reader, disk.node), separator=" "),
            machines=users.machines + users.possible_machines,
        )


def _explain_age(reader: ClusterReader, node: str) -> str:
    """Give the age of an old list of disks, because a disk may have been replaced since.

    A list that stands in for a missing one has its age in the gap.
    """
    age = int(reader.get_cache_age(CACHED_DISK_LIST, node) or 0)
    if age <= Ttl.RECENT_DISK_LIST:
        return ""
    return f"This reading is {format_duration(age)} old, and list_storage reads it anew."


def _fetch_users(
    context: RuleContext, node: str, row: DiskRow, node_disks: list[DiskRow]
) -> DiskUsers:
    """Return a disk's guests. A disk that is known to be the node's own has no possible ones."""
    machines = [machine for machine in context.fetch_all_machines() if machine.node == node]
    users = fetch_disk_users(context.reader, row, node_disks, machines)
    if users.possible_machines and _probe_own_disk(context.reader, node, row, node_disks):
        return users._replace(possible_machines=[])
    return users


def _probe_own_disk(
    reader: ClusterReader, node: str, row: DiskRow, node_disks: list[DiskRow]
) -> bool:
    if parse_bool(row.get("mounted")) or describe_ceph_role(row):
        return True
    return any(
        is_certain_member(group.tree, row, node_disks)
        and _probe_own_group(reader, node, row, group)
        for group in fetch_disk_groups(reader, node, row)
    )


def _probe_own_group(reader: ClusterReader, node: str, row: DiskRow, group: DiskGroup) -> bool:
    """A node also lists the volume groups that a guest has created on its disk."""
    return (
        group.kind == ZFS_POOL
        or probe_boots_from(reader, node, row, group)
        or bool(fetch_storages_in_pool(reader, node, group.name))
    )


def _check_ceph_disk(context: RuleContext, disk: Disk, row: DiskRow, users: DiskUsers) -> Finding:
    role = describe_ceph_role(row)
    storages = fetch_ceph_storages(context.reader)
    if row.get("used") in (*BOOT_PARTITIONS, "ZFS"):  # Ceph shares it with the system or a pool
        finding = _build_disk_finding(context, disk, row, users)
        text = f"{finding.text} The disk is also used for {role}."
        if not _advise_on_heat(disk, row):
            text += f" Before you remove it, see {OSD_GUIDE_SECTION}."
        return finding._replace(text=text, storages=[*finding.storages, *storages])
    text = join_present(
        f"{_describe_disk_problems(disk)} It is used for {role}.",
        _describe_passthrough(users),
        _advise_on_heat(disk, row) or OSD_REPLACEMENT_ADVICE,
        separator=" ",
    )
    return Finding(_choose_severity(disk, row, is_used=True), text, storages=storages)


def _probe_used_by_node(reader: ClusterReader, node: str, row: DiskRow, users: DiskUsers) -> bool:
    """Whether a node uses a passed-through disk too. `used` may show only what the guest wrote."""
    if parse_bool(row.get("mounted")) or probe_possible_boot_disk(reader, node, row):
        return True
    if users.has_only_device_files and row.get("used"):
        return True
    groups = fetch_disk_groups(reader, node, row)
    if not users.has_whole_disk:
        return bool(groups)
    return any(_probe_own_group(reader, node, row, group) for group in groups)


def _check_disk_of_guests(
    reader: ClusterReader, disk: Disk, row: DiskRow, users: DiskUsers
) -> Finding:
    text = join_present(
        _describe_disk_problems(disk),
        _describe_passthrough(users),
        _advise_on_heat(disk, row) or PASSED_THROUGH_DISK_ADVICE,
        not users.has_whole_disk and f"Check with lsblk whether {disk.node} uses the disk too.",
        separator=" ",
    )
    suspects = () if users.has_whole_disk else fetch_untraced_storages(reader, disk.node)
    return Finding(_choose_severity(disk, row, is_used=True), text, suspects=suspects)


def _describe_passthrough(users: DiskUsers) -> str:
    if users.possible_machines:
        return f"It may be passed through to {format_names_or_count(users.possible_machines)}."
    if not users.machines:
        return ""
    subject = "A partition of it" if users.has_only_partitions else "It"
    return f"{subject} is passed through to {format_names_or_count(users.machines)}."


def _probe_outside_pools(
    reader: ClusterReader, node: str, row: DiskRow, node_disks: list[DiskRow]
) -> bool:
    """A disk keeps its partitions after zpool replace, so Proxmox still calls it used by ZFS.

    On a node without any pool, such a disk was not replaced, and probably belongs to a VM.
    """
    if row.get("used") != "ZFS" or fetch_disk_groups(reader, node, row):
        return False
    return probe_all_pool_disks_known(reader, node, node_disks)


def _check_disk_outside_pools(disk: Disk, row: DiskRow, users: DiskUsers) -> Finding:
    """Report a ZFS disk that may be left over from a replacement."""
    may_have_guest = bool(users.possible_machines)
    advice = GUEST_OR_FORMER_POOL_DISK_ADVICE if may_have_guest else FORMER_POOL_DISK_ADVICE
    text = join_present(
        _describe_disk_problems(disk),
        f"It has ZFS partitions, but is in no imported pool of {disk.node}.",
        _describe_passthrough(users),
        _advise_on_heat(disk, row) or advice,
        separator=" ",
    )
    return Finding(_choose_severity(disk, row, is_used=may_have_guest), text)


def _choose_severity(disk: Disk, row: DiskRow, is_used: bool) -> Severity:
    if is_used and predicts_own_failure(disk, get_smart_data(row)):
        return Severity.CRITICAL
    return Severity.WARNING


def _build_disk_finding(
    context: RuleContext, disk: Disk, row: DiskRow, users: DiskUsers
) -> Finding:
    reader = context.reader
    node = disk.node
    groups = fetch_disk_groups(reader, node, row)
    boot_group = next((g for g in groups if probe_boots_from(reader, node, row, g)), None)
    boot_pool = boot_group if boot_group and boot_group.kind == ZFS_POOL else None
    group = boot_group or next(iter(groups), None)
    contents, storages = _explain_disk_contents(context, node, row, group)
    other_uses = []
    for other in groups:
        if other is not group and not other.is_for_ceph:  # the caller names Ceph's role
            other_contents, other_storages = _explain_disk_contents(context, node, row, other)
            other_uses.append(f"The disk is also used for {other_contents}.")
            storages = [*storages, *other_storages]
    if group is None and probe_possible_boot_disk(reader, node, row):
        advice = POSSIBLE_BOOT_DISK_ADVICE
    elif users.possible_machines:
        advice = POSSIBLY_PASSED_THROUGH_DISK_ADVICE
    elif boot_pool:
        advice = "Back up its data, then replace the disk."
    elif contents:
        advice = "Back up its data, then replace it."
    else:
        advice = "Replace it." if users.is_complete else UNKNOWN_USE_ADVICE
    may_be_used = bool(contents or users.possible_machines)
    text = join_present(
        _describe_disk_problems(disk),
        _describe_passthrough(users),
        contents and f"{'The disk is also' if users.machines else 'It is'} used for {contents}.",
        not may_be_used and users.is_complete and "It is unused.",
        boot_group and f"Node {node} boots from this {'pool' if boot_pool else 'disk'}.",
        *other_uses,
        _advise_on_heat(disk, row) or _advise_on_zfs_disk(groups, row, boot_pool) or advice,
        separator=" ",
    )
    suspects = fetch_untraced_storages(reader, node) if contents else ()
    severity = _choose_severity(disk, row, is_used=may_be_used)
    return Finding(severity, text, storages=storages, suspects=suspects)


def _advise_on_zfs_disk(groups: list[DiskGroup], row: DiskRow, boot_pool: DiskGroup | None) -> str:
    """Return the next step for a disk that cannot simply be replaced, and otherwise ""."""
    pools = [group for group in groups if group.kind == ZFS_POOL]
    is_needed = any(is_needed_by_degraded_vdev(pool.tree, row) for pool in pools)
    is_ambiguous = any(may_be_lost_or_needed(pool.tree, row) for pool in pools)
    boot_vdevs = iter_redundant_vdevs(boot_pool.tree) if boot_pool else ()
    steps = join_present(
        DEGRADED_POOL_ADVICE if is_needed else is_ambiguous and SHARED_SERIAL_ADVICE,
        any(has_disk(vdev, row) for vdev in boot_vdevs) and advise_on_boot_disk("the disk"),
        separator=" ",
    )
    return steps and f"Back up its data. {steps}"


def fetch_disk_rows(context: RuleContext) -> list[tuple[str, DiskRow]]:
    """List the disks. For selected machines, wake only nodes that hold their disks themselves.

    This also waits for the SMART attributes, whose queries would give way to a caller's requests.
    """
    reader = context.reader
    nodes = context.online
    endpoint = CACHED_DISK_LIST
    if (used := context.fetch_used_storages()) is not None:
        shared = fetch_shared_storage_names(reader) - {s for _, s in fetch_ceph_storages(reader)}
        storage_nodes = {node for node, storage in used if storage not in shared}
        nodes = sorted(storage_nodes | _fetch_nodes_with(context, list_disk_devices))
        endpoint = AWAKE_DISK_LIST
    awaited = set()
    if context.has_details:
        awaited = _fetch_nodes_with(context, lambda config: config.passed_through_disks)
    # The first request for a path sets its timeout.
    prefetch_disk_lists(reader, {n: AWAITED_DISK_LIST if n in awaited else endpoint for n in nodes})
    rows = list(reader.fetch_node_rows(endpoint, nodes))
    # A cached failure is meant for a disk that hangs, and must not outlast a node's outage.
    failed = {node for node in nodes if reader.fetch_error(endpoint, node)}
    for node in reader.offline | {node for node in failed if reader.fetch_error(ZFS_POOLS, node)}:
        reader.invalidate(endpoint, node)
    smart_queries = [row["smart_data"] for _, row in rows if "smart_data" in row]
    wait_for_all(smart_queries, SMART_TIMEOUT)
    return rows


def _fetch_nodes_with(
    context: RuleContext, list_devices: Callable[[GuestConfig], list[Device]]
) -> set[str]:
    """Name the nodes on which an examined machine has such devices."""
    live = [machine for machine in context.fetch_machines() if machine.live]
    configs = fetch_machines_with_configs(context.reader, live)
    return {machine.node for machine, config in configs if list_devices(config)}


def _record_software_raid(reader: ClusterReader, rows: list[tuple[str, DiskRow]]) -> None:
    reason = (
        "Proxmox does not report whether an array is degraded, so run cat /proc/mdstat on the node "
        "or guest that uses the disks"
    )
    for node, row in rows:
        if row.get("used") == "linux_raid_member":
            reader.gaps.add("software RAID", reason, node)


def _record_old_readings(reader: ClusterReader, nodes: set[str]) -> None:
    for node in nodes:
        age = reader.get_cache_age(CACHED_DISK_LIST, node) or 0
        if age > HOUR:
            reason = f"the last reading is {age / HOUR:.0f} h old, and list_storage reads it anew"
            reader.gaps.add("current disk health", reason, node)


def _record_unknown_health(reader: ClusterReader, rows: list[tuple[str, DiskRow]]) -> None:
    in_use = (parse_disk(node, row) for node, row in rows if row.get("used"))
    unknown = (disk for disk in in_use if disk.health == "UNKNOWN")
    places = [
        f"{join_truncated(sorted(disk.device for disk in disks))} on {node}"
        for node, disks in group_by(unknown, lambda disk: disk.node).items()
    ]
    if places:
        reason = "Proxmox cannot read the SMART status, as is common with USB and RAID controllers"
        reader.gaps.add(f"health of {join_truncated(places)}", reason)


def _record_unread_smart_attributes(reader: ClusterReader, node: str, row: DiskRow) -> None:
    query = row.get("smart_data")
    if query and not query.done():
        reader.gaps.add("SMART attributes", STILL_BEING_READ, node)
    elif query and isinstance(error := wait_for_result(query, 0), ProxmoxError):
        reader.gaps.add("SMART attributes", error, node, DISK_QUERY_ADVICE)


def _describe_disk_problems(disk: Disk) -> str:
    problems = []
    if disk.health not in HEALTHY_SMART_STATES:
        problems.append(f"SMART status {quote(disk.health)}")
    problems += disk.smart_problems or ()
    if disk.worn and disk.worn >= WORN_OUT_RATIO:
        verb = "has used" if problems else "used"
        problems.append(f"{verb} {format_percent(disk.worn)} of its rated life")
    text = f"Disk {disk.device} on {disk.node} has {' and '.join(problems)}."
    return f"{text} Its serial number is {disk.serial}." if disk.serial else text


def _advise_on_heat(disk: Disk, row: DiskRow) -> str:
    """Return the next step for a disk that may only be too hot, and otherwise ""."""
    smart = get_smart_data(row)
    if smart and smart.is_only_heat:
        return "Check its cooling."
    # Heat alone can fail an NVMe disk's status.
    if disk.type == "nvme" and disk.health == "FAILED!" and smart is None:
        return "Check its temperature and errors with smartctl -a."
    return ""


def _explain_disk_contents(
    context: RuleContext, node: str, disk: DiskRow, group: DiskGroup | None
) -> tuple[str, NodeStorages]:
    """Name the ZFS pool or volume group, the storages and the machines that use a disk.

    Returns the text, which is "" for an unused disk, and the storages.
    Example: ZFS pool "tank", which holds storage "fast" with VM 100 (db), CT 201 (web)
    """
    reader = context.reader
    if not group:
        return sanitize(disk.get("used") or ""), ()
    kind, name, _ = group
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


RULES = (Rule("disk health", Topic.STORAGE, check_disk_health, trait=Trait.WAKES_DISKS),)
