"""Physical disks, ZFS pools, and LVM volume groups."""

import re
from collections import Counter
from collections.abc import Collection, Iterator
from concurrent.futures import Future
from dataclasses import replace
from typing import NamedTuple, TypedDict

from ...models import Disk, share
from ...text.sanitize import sanitize
from ...transport.cache import Ttl, is_answered
from ...transport.endpoint import DETAIL_TIMEOUT, PROBE_TIMEOUT, Cost, Endpoint
from ...transport.errors import is_unanswered
from ...transport.reader import ClusterReader
from ...transport.values import Flag, Number, parse_bool, parse_int, parse_rows, parse_text
from .smart import (
    RELIABILITY_WARNING,
    TEMPERATURE_WARNING,
    SmartData,
    start_smart_queries,
)

# A row of nodes/{node}/disks/list. Missing attributes have the value "unknown".
DiskRow = TypedDict(
    "DiskRow",
    {
        "devpath": str,
        "vendor": str,  # from SCSI, padded with spaces; ATA for a SATA disk
        "model": str,
        "serial": str,
        "wwn": str,
        "by_id_link": str,  # a path in /dev/disk/by-id; only for ATA, SCSI and NVMe
        "type": str,
        "transport": str,  # since Proxmox VE 9.3, which omits NVMe over TCP or RDMA
        "size": Number,
        "health": str,
        "wearout": Number,
        "used": str,  # of the whole disk, or else of its first partition that has a use
        "mounted": Flag,  # the whole disk, not a partition
        "osdid": Number,  # -1 without a Ceph OSD
        "osdid-list": list[Number] | None,  # a disk can have several
        "db": Number,  # how many OSDs keep their DB on the disk
        "wal": Number,
        "smart_data": Future[SmartData],  # added by `start_smart_queries`
    },
    total=False,
)


class DeviceTree(TypedDict, total=False):
    """An entry in the device tree of a ZFS pool or an LVM volume group, such as a disk."""

    name: str
    leaf: Flag
    children: list[DeviceTree]
    # ZFS only
    state: str
    status: str
    action: str
    errors: str
    scan: str  # the last scrub or resilver
    msg: str
    read: Number
    write: Number
    cksum: Number


class ZfsPoolRow(TypedDict, total=False):
    """A row of nodes/{node}/disks/zfs.

    The sizes are raw: they include raidz's parity and ZFS's own reserve, and omit reservations. So
    they say how full a pool is, but not how much more it can take.
    """

    name: str
    health: str
    size: Number
    alloc: Number


WORN_OUT_RATIO = 0.85  # of an SSD's rated life
# The kinds of group that a disk can be in
ZFS_POOL = "ZFS pool"
VOLUME_GROUP = "volume group"
ZFS_POOL_NOTICE_RATIO = 0.85  # of a pool's raw size
ZFS_POOL_DETAILS_TIMEOUT = 5.0
POOLS_GAP_LABEL = "ZFS pools"
PASSED_THROUGH_GAP_LABEL = "passed-through disks"
FAILED_ZFS_POOL_STATES = ("SUSPENDED", "UNAVAIL", "FAULTED")  # the pool has lost too many disks
ZFS_ROLE_BY_SECTION = {  # the sections of `zpool status`
    "logs": "log device",
    "cache": "cache device",
    "spares": "spare",
    "special": "special device",
    "dedup": "dedup device",
}
# Such a name may lack a disk's device path and its serial number. Example: /dev/disk/by-path/...
DEVICE_ALIAS = re.compile(r"/dev/(mapper/|dm-|md|disk/(?!by-id/(ata|scsi|nvme|wwn)-))")
HEALTHY_SMART_STATES = ("PASSED", "OK", "UNKNOWN")
# A SAS disk has many texts for an impending failure, but all end with this SCSI sense code.
SAS_FAILURE_PREDICTION = "[asc=5d,"
UNREADABLE_SMART_STATES = ("SMART Disabled", "UNKNOWN!")  # Proxmox passes these on from smartctl
# These SATA SSDs report the used share of their life as `wearout`, or always 100. The names are
# from smartmontools' drivedb.h. Others, such as the first SanDisk Extreme, report the life left.
INVERTED_WEAROUT_MODELS = re.compile(
    r"WDC?[ _]+(WDS|WDBNCE|Blue|Green|Red)"
    r"|SanDisk[ _](SD[5-9]|SDSSD([AHPR]|XP)|SSD|Ultra|(Extreme.)?Portable)",
    re.IGNORECASE,
)
# smartctl wakes sleeping disks and takes 10 s for a disk that hangs. A late response is cached for
# the next call. Only list_storage needs a recent response; the other tools use CACHED_DISK_LIST.
RECENT_DISK_LIST: Endpoint[list[DiskRow]] = Endpoint(
    "nodes/{node}/disks/list",
    "disk health",
    12.0,
    cache_ttl=Ttl.DISKS,
    max_age=Ttl.RECENT_DISK_LIST,
    cost=Cost.WAKES_DISKS,
    shows_problem=lambda rows: any(
        parse_disk("", row).health not in HEALTHY_SMART_STATES for row in parse_rows(rows)
    ),
    # Wear and bad sectors do not go away, so they are no reason to wake the disks again.
    shows_lasting_problem=lambda rows: any(
        needs_attention(parse_disk("", row)) for row in parse_rows(rows)
    ),
    slow_after=DETAIL_TIMEOUT,
    follow_up=start_smart_queries,
)
CACHED_DISK_LIST = replace(RECENT_DISK_LIST, timeout=DETAIL_TIMEOUT, max_age=None)
# The same rows without smartctl. The request still scans LVM, so it can hang on a dead disk.
# It is always sent anew. The cache keeps the response only for `get_cached_response`.
LIVE_DISK_LIST: Endpoint[list[DiskRow]] = Endpoint(
    "nodes/{node}/disks/list?skipsmart=1",
    PASSED_THROUGH_GAP_LABEL,
    timeout=5.0,
    cache_ttl=Ttl.DISKS,
    max_age=0,
)
# This request also tests whether a node responds, so `fetch` must not return an old response for
# it. The cache keeps that for `get_cached_response`.
ZFS_POOLS: Endpoint[list[ZfsPoolRow]] = Endpoint(
    "nodes/{node}/disks/zfs",
    POOLS_GAP_LABEL,
    PROBE_TIMEOUT,
    cache_ttl=Ttl.LAST_KNOWN,
    max_age=Ttl.ZFS_POOLS,
)
VOLUME_GROUPS: Endpoint[DeviceTree] = Endpoint(
    "nodes/{node}/disks/lvm", "volume groups", timeout=5.0
)


def parse_disk(node: str, row: DiskRow) -> Disk:
    health = sanitize(row.get("health") or "UNKNOWN", 100)
    smart = get_smart_data(row)
    return Disk(
        node=node,
        device=sanitize(row.get("devpath"), 40),
        model=_parse_disk_attribute(row.get("model")),
        serial=_parse_disk_attribute(row.get("serial")),
        type=sanitize(row.get("type"), 20),
        size=parse_int(row.get("size")),
        health="UNKNOWN" if health in UNREADABLE_SMART_STATES else health,
        worn=_parse_wear(row),
        smart_problems=smart.problems if smart else None,
        temperature=smart.temperature if smart else None,
    )


def get_smart_data(row: DiskRow) -> SmartData | None:
    """Return the result of a disk's SMART query, or None if it has not been answered."""
    query = row.get("smart_data")
    return query.result() if query and is_answered(query) else None


def _parse_wear(row: DiskRow) -> float | None:
    """Return the used fraction of an SSD's rated life, or None if unknown. It can exceed 1."""
    wearout = re.fullmatch(r"-?\d+(\.\d+)?", str(row.get("wearout")))  # "N/A" if unknown
    if not wearout:
        return None
    share = round(float(wearout[0]) / 100, 2)
    # `wearout` is normally the percentage of life left, but some models report the percentage used.
    if row.get("type") == "ssd" and INVERTED_WEAROUT_MODELS.match(str(row.get("model"))):
        return share if share < 1 else None
    return round(1 - share, 2)


def _parse_disk_attribute(value: str | None) -> str | None:
    return None if value == "unknown" else parse_text(value)


def needs_attention(disk: Disk) -> bool:
    is_worn_out = (disk.worn or 0) >= WORN_OUT_RATIO
    return disk.health not in HEALTHY_SMART_STATES or is_worn_out or bool(disk.smart_problems)


def predicts_own_failure(disk: Disk, smart: SmartData | None) -> bool:
    """Whether a disk's SMART status says that it is failing, unless heat or wear may explain that.

    An NVMe disk has the status FAILED! whenever it has a critical warning.
    """
    if disk.health != "FAILED!":
        return SAS_FAILURE_PREDICTION in disk.health
    if disk.type != "nvme":
        return True
    warnings = set(smart.warnings if smart else ())
    warnings.discard(TEMPERATURE_WARNING)
    if disk.worn is None or disk.worn >= 1:
        warnings.discard(RELIABILITY_WARNING)
    return bool(warnings)


class ZfsPool(NamedTuple):
    """A ZFS pool.

    Attributes:
        details: The pool's full status. It is empty if that request failed.
        late_subject: If an old response stands in, the missing one's name under "Not checked".
    """

    node: str
    name: str
    health: str
    details: DeviceTree
    late_subject: str = ""


def fetch_zfs_pools(reader: ClusterReader, nodes: Collection[str]) -> list[ZfsPool]:
    """Return the nodes' ZFS pools, each with its detailed status.

    The detailed status is always fetched, because even an ONLINE pool can have damaged files.
    """
    rows = {
        (node, sanitize(row.get("name"))): row
        for node, row in reader.fetch_node_rows(ZFS_POOLS, nodes)
    }
    pool_counts = Counter(node for node, _ in rows)
    endpoints = {
        (node, name): _build_details_endpoint(node, name, pool_counts[node]) for node, name in rows
    }
    reader.prefetch(*endpoints.values())
    return [
        ZfsPool(*key, sanitize(rows[key].get("health")), reader.fetch_dict(endpoint))
        for key, endpoint in endpoints.items()
    ]


def _build_details_endpoint(node: str, name: str, pool_count: int = 1) -> Endpoint[DeviceTree]:
    return Endpoint(
        f"nodes/{node}/disks/zfs/{name}",
        _format_details_gap_label(name),
        ZFS_POOL_DETAILS_TIMEOUT * pool_count,  # the gate sends them in turn
        cache_ttl=Ttl.LAST_KNOWN,
        max_age=Ttl.ZFS_POOL_DETAILS,
    )


def _format_details_gap_label(name: str) -> str:
    return f"errors of ZFS pool {name}"


def fetch_last_known_zfs_pools(reader: ClusterReader, nodes: Collection[str]) -> list[ZfsPool]:
    """Like `fetch_zfs_pools`, but the last responses stand in for those that did not arrive."""
    pools = []
    for pool in fetch_zfs_pools(reader, nodes):
        is_late = is_unanswered(reader.fetch_error(_build_details_endpoint(pool.node, pool.name)))
        pools.append(_add_last_details(reader, pool) if is_late else pool)
    for node, row in _fetch_old_pool_rows(reader, nodes):
        pool = ZfsPool(node, sanitize(row.get("name")), sanitize(row.get("health")), {})
        pools.append(_add_last_details(reader, pool)._replace(late_subject=POOLS_GAP_LABEL))
    return pools


def _fetch_old_pool_rows(
    reader: ClusterReader, nodes: Collection[str]
) -> Iterator[tuple[str, ZfsPoolRow]]:
    """Yield the last known rows of the nodes whose list did not arrive."""
    for node in nodes:
        if is_unanswered(reader.fetch_error(ZFS_POOLS, node)):
            yield from ((node, row) for row in reader.get_cached_response(ZFS_POOLS, node) or ())


def _add_last_details(reader: ClusterReader, pool: ZfsPool) -> ZfsPool:
    """Details with another state than the list's are from before a failure or a repair."""
    endpoint = _build_details_endpoint(pool.node, pool.name)
    details = reader.get_cached_response(endpoint)
    if not details:
        return pool
    if details.get("state", pool.health) != pool.health:
        if pool.health == "ONLINE":
            reader.invalidate(endpoint)
            return pool
        details = DeviceTree(errors=details.get("errors", ""))  # damaged files stay damaged
    return pool._replace(details=details, late_subject=_format_details_gap_label(pool.name))


def probe_zfs_pool_works(reader: ClusterReader, node: str, name: str) -> bool:
    """Whether a node lists the pool, and not as failed. A degraded pool works."""
    return any(
        row.get("name") == name and row.get("health") not in FAILED_ZFS_POOL_STATES
        for row in reader.fetch_list(ZFS_POOLS, node)
    )


class ZfsPoolUsage(NamedTuple):
    """How full a ZFS pool is, as the allocated fraction of its raw size."""

    node: str
    name: str
    fullness: float


def fetch_zfs_pool_usages(reader: ClusterReader, nodes: Collection[str]) -> Iterator[ZfsPoolUsage]:
    for node, row in reader.fetch_node_rows(ZFS_POOLS, nodes):
        yield _parse_pool_usage(node, row)


def _parse_pool_usage(node: str, row: ZfsPoolRow) -> ZfsPoolUsage:
    fullness = share(parse_int(row.get("alloc")), parse_int(row.get("size")))
    return ZfsPoolUsage(node, sanitize(row.get("name")), fullness)


def fetch_nearly_full_zfs_pools(
    reader: ClusterReader, nodes: Collection[str]
) -> list[ZfsPoolUsage]:
    """A pool stays nearly full while its node's list does not arrive."""
    pools = list(fetch_zfs_pool_usages(reader, nodes))
    pools += (_parse_pool_usage(node, row) for node, row in _fetch_old_pool_rows(reader, nodes))
    pools = [pool for pool in pools if pool.fullness >= ZFS_POOL_NOTICE_RATIO]
    for pool in pools:
        reader.gaps.mark_outdated(POOLS_GAP_LABEL, pool.node)  # only if the list has a gap
    return pools


def iter_leaf_devices(group: DeviceTree) -> Iterator[DeviceTree]:
    """Yield the disks in the nested device tree of a ZFS pool or a volume group."""
    if parse_bool(group.get("leaf")):
        yield group
    for child in parse_rows(group.get("children")):
        yield from iter_leaf_devices(child)


def iter_zfs_sections(pool: DeviceTree) -> Iterator[tuple[str, DeviceTree]]:
    """Yield each section of a ZFS pool with the role of its disks, which is "" for data disks."""
    for section in parse_rows(pool.get("children")):
        # The section with the data disks has a state, and the pool's name, which may be "cache".
        role = "" if "state" in section else ZFS_ROLE_BY_SECTION.get(section.get("name", ""), "")
        yield role, section


def iter_zfs_devices(pool: DeviceTree) -> Iterator[tuple[str, DeviceTree]]:
    """Yield each disk of a ZFS pool with its role."""
    for role, section in iter_zfs_sections(pool):
        for device in iter_leaf_devices(section):
            yield role, device


class DiskGroup(NamedTuple):
    """A ZFS pool or an LVM volume group."""

    kind: str
    name: str
    tree: DeviceTree

    @property
    def is_for_ceph(self) -> bool:
        return self.name.startswith("ceph-")


def fetch_disk_groups(reader: ClusterReader, node: str, disk: DiskRow) -> list[DiskGroup]:
    """Return the ZFS pools and LVM volume groups that have a disk or a partition of it."""
    reader.prefetch(VOLUME_GROUPS, nodes=[node])
    groups = [DiskGroup(ZFS_POOL, p.name, p.details) for p in fetch_zfs_pools(reader, [node])]
    for row in parse_rows(reader.fetch_dict(VOLUME_GROUPS, node).get("children")):
        groups.append(DiskGroup(VOLUME_GROUP, sanitize(row.get("name")), row))
    groups.sort(key=lambda group: group.is_for_ceph)  # an OSD can share the disk
    return [group for group in groups if has_disk(group.tree, disk)]


def probe_all_pool_disks_known(reader: ClusterReader, node: str, disks: list[DiskRow]) -> bool:
    """Whether a node has ZFS pools, and `has_disk` can tell which of its `disks` they use."""
    trees = [pool.details for pool in fetch_zfs_pools(reader, [node])]
    if not (trees and all(trees)):
        return False
    return all(
        any(has_disk(device, disk) for disk in disks)
        for tree in trees
        for device in iter_leaf_devices(tree)
        if DEVICE_ALIAS.match(str(device.get("name")))
    )


def _has_disk_id(name: str, disk: DiskRow) -> bool:
    """Whether a name, such as a path in /dev/disk/by-id, has a disk's serial number or WWN."""
    ids = {str(disk.get(key) or "unknown") for key in ("serial", "wwn")} - {"unknown"}
    return any(disk_id in name for disk_id in ids)


def has_device_path(name: str, disk: DiskRow) -> bool:
    """Whether a name is the device path of a disk, such as /dev/sda, or of a partition of it."""
    path = str(disk.get("devpath"))
    partition = r"p\d+" if path[-1:].isdigit() else r"\d+"  # as in nvme0n1p2 and sda2
    return bool(re.fullmatch(f"{re.escape(path)}({partition})?", name))


def names_disk(name: str, disk: DiskRow) -> bool:
    """Whether a name is the device path or an ID of a disk, or of one of its partitions."""
    return has_device_path(name, disk) or _has_disk_id(name, disk)


def has_disk(tree: DeviceTree, disk: DiskRow) -> bool:
    return any(names_disk(str(device.get("name")), disk) for device in iter_leaf_devices(tree))


def has_unique_serial(disk: DiskRow) -> bool:
    """A USB enclosure can give all its disks one serial number, and no WWN or `by_id_link`."""
    has_own_id = disk.get("by_id_link") or _parse_disk_attribute(disk.get("wwn"))
    return bool(has_own_id and _parse_disk_attribute(disk.get("serial")))


def identify_disk(disk: DiskRow) -> str:
    """Return a key that is equal for the rows of one disk on a node, as with multipath.

    Both the WWN and the serial number must agree. The bays of a USB enclosure can share a serial
    number, and some models give every disk the same WWN.
    """
    wwn = _parse_disk_attribute(disk.get("wwn"))
    return f"{wwn} {disk.get('serial')}" if wwn else str(disk.get("devpath"))


def find_named_disks(name: str, disks: list[DiskRow]) -> set[str]:
    """Return the result of `identify_disk` for each of a node's disks that a name may refer to."""
    return {identify_disk(disk) for disk in disks if names_disk(name, disk)}


def is_certain_member(tree: DeviceTree, disk: DiskRow, disks: list[DiskRow]) -> bool:
    """Like `has_disk`, but a name does not count if it also fits another of the node's `disks`."""
    names = (str(device.get("name")) for device in iter_leaf_devices(tree))
    return any(find_named_disks(name, disks) == {identify_disk(disk)} for name in names)
