"""Say what is on a physical disk.

People overwrite a disk because of this text, so it never calls one unused or free. Proxmox's list
of disks knows nothing of guests, and shows nothing for a disk that a guest uses raw. Only some
guests' configurations are read, so the text never says that no guest uses a disk. Outside
enabled backup jobs, it can miss a container, or one of over MAX_CONFIG_LOOKUPS VMs. In a job, a
guest's first passed-through disk can take an hour to appear.

A disk's pool is unknown if the pool is not imported, or knows a failed disk only as /dev/sdX.

A member of a ZFS pool is not traced by an alias, such as a path in /dev/disk/by-path or
/dev/mapper, or by a name that fits several disks, as in some USB enclosures. A lost member is
traced only to a disk with a `by_id_link`. An untraced disk shows only what Proxmox found on it.
"""

from ...cluster.disks.device_names import identify_disk
from ...cluster.disks.disks import RECENT_DISK_LIST, DiskRow
from ...cluster.disks.zfs_members import ZfsMember, find_possible_disks, iter_zfs_members
from ...cluster.disks.zfs_pools import ZFS_POOLS, ZfsPool, fetch_zfs_pools
from ...cluster.disks.zfs_redundancy import (
    LOST_STATES,
    has_resilvering_disk,
    is_resilvering,
)
from ...cluster.guests.passed_through_disks import DiskUsers, fetch_disk_users
from ...cluster.storage.boot_disks import BOOT_PARTITIONS
from ...models import Machine
from ...text.formatting import group_by, inflect, join_present, join_truncated
from ...text.names import format_names_or_count
from ...text.sanitize import quote, sanitize
from ...text.times import MINUTE
from ...transport.cache import Ttl
from ...transport.reader import ClusterReader
from ...transport.values import parse_int
from .scrubs import has_running_resilver

ROLES_WITHOUT_DATA = ("cache device", "spare")  # these are never mirrored or resilvered
ZFS_USED_VALUES = ("ZFS", "ZFS reserved", "zfs_member")
ZFS_DATA = "holds ZFS data"
UNKNOWN_ZFS_DATA = f"{ZFS_DATA}, but its pool is unknown, and a guest may be using the disk"
DESCRIPTION_BY_USED = {  # any other value of `used` is the type of a file system
    **dict.fromkeys(ZFS_USED_VALUES, UNKNOWN_ZFS_DATA),
    **dict.fromkeys(BOOT_PARTITIONS, "has a boot partition, and may hold the node's system"),
    "LVM": "holds LVM data",
    "LVM2_member": "holds LVM data",
    "linux_raid_member": "holds software RAID data",
    "partitions": "has partitions",
    "mounted": "is mounted",
    "Device Mapper": "used by Device Mapper",
}
LIST_FROM_BEFORE_BOOT = (
    "the cached list of disks is older than the node's last boot, so device names may have changed"
)
MAX_PATH_CHARS = 300  # a file name has at most 255


def explain_disk_uses(
    reader: ClusterReader, node: str, disks: list[DiskRow], guests: list[Machine]
) -> list[str | None]:
    """Say what is on each disk of a node's RECENT_DISK_LIST. None means that it is unknown.

    `guests` are those machines of the node whose configurations are searched for the disks.
    """
    if _probe_outdated_list(reader, node, disks):
        return [None] * len(disks)
    pools = fetch_zfs_pools(reader, [node])
    are_pools_known = not reader.fetch_error(ZFS_POOLS, node) and all(p.details for p in pools)
    members = [*iter_zfs_members(pool) for pool in pools]
    traces = [(member, find_possible_disks(member, disks)) for member in members]
    uses: list[str | None] = []
    for disk in disks:
        key = identify_disk(disk)
        certain_members = [member for member, keys in traces if keys == {key}]
        # The list of disks is older than the pools' status, so a new member can look blank in it.
        may_be_member = not are_pools_known or any(key in keys for _, keys in traces)
        users = fetch_disk_users(reader, disk, disks, guests)
        if use := _describe_use(disk, certain_members, users):
            uses.append(use)
        elif may_be_member:
            uses.append(None)
        else:
            uses.append(_describe_blank_disk(disk, disks))
    return uses


def explain_age_of_lists(reader: ClusterReader) -> str:
    """Say which nodes' RECENT_DISK_LIST is over a minute old, or return "" if none is.

    A list that stands in after a timeout has no known age. Its gap says that it is old.
    """
    minutes_by_node = {}
    for node in reader.online:
        age = reader.get_cache_age(RECENT_DISK_LIST, node) or 0
        rows = reader.peek(RECENT_DISK_LIST, node)
        if rows and age > MINUTE:
            minutes_by_node[node] = int(age // MINUTE)
    return "; ".join(
        f"the list from {join_truncated(nodes)} is {minutes} min old, and a new one is available "
        f"in {Ttl.RECENT_DISK_LIST // MINUTE - minutes} min"
        for minutes, nodes in group_by(minutes_by_node, lambda node: minutes_by_node[node]).items()
    )


def describe_ceph_role(disk: DiskRow) -> str:
    """Name everything of Ceph that is lost with a disk, or return ""."""
    ids = map(parse_int, disk.get("osdid-list") or [disk.get("osdid", -1)])
    osds = [str(osd) for osd in ids if osd is not None]
    has_db_or_wal = parse_int(disk.get("db")) or parse_int(disk.get("wal"))
    return join_present(
        osds and f"Ceph {inflect(osds, 'OSD', 'OSDs')} {', '.join(osds)}",
        has_db_or_wal and "the DB or WAL of Ceph OSDs, which fail with it",
        separator=" and ",
    )


def _probe_outdated_list(reader: ClusterReader, node: str, disks: list[DiskRow]) -> bool:
    """Whether a list may be from before the node's boot, when /dev/sdX could be another disk."""
    if reader.peek(RECENT_DISK_LIST, node) is not disks:
        return True  # after a timeout, a list of any age stands in, and its gap says so
    age = reader.get_cache_age(RECENT_DISK_LIST, node)
    uptime = parse_int(reader.nodes[node].get("uptime"))
    # The list stays in the cache, or a timeout of the next one would hide a failing disk.
    if age and uptime and age > uptime:
        reader.gaps.add("use of the disks", LIST_FROM_BEFORE_BOOT, node)
        return True
    return False


def _describe_use(disk: DiskRow, members: list[ZfsMember], users: DiskUsers) -> str:
    """Name everything that is known to be on a disk, or return "" if nothing is."""
    ceph_role = describe_ceph_role(disk)
    return join_present(
        _describe_guests(users),
        *map(_describe_member, members),
        ceph_role and f"used for {ceph_role}",
        _describe_other_contents(disk, members, users, has_ceph_role=bool(ceph_role)),
        separator="; ",
    )


def _describe_guests(users: DiskUsers) -> str:
    if not users.machines:
        return ""
    text = f"passed through to {format_names_or_count(users.machines)}"
    return f"a partition is {text}" if users.has_only_partitions else text


def _describe_other_contents(
    disk: DiskRow, members: list[ZfsMember], users: DiskUsers, has_ceph_role: bool
) -> str:
    """Say what else Proxmox found, so that a partition in a pool does not hide other data."""
    used = sanitize(disk.get("used") or "", 40)
    if (members and used in ZFS_USED_VALUES) or (has_ceph_role and used == "LVM"):
        return ""
    if users.machines and used in ZFS_USED_VALUES:
        return ZFS_DATA
    return used and DESCRIPTION_BY_USED.get(used, f"holds {used}")


def _describe_member(member: ZfsMember) -> str:
    state = member.device.get("state")
    place = _describe_place(member)
    # ZFS calls such a disk ONLINE. It also marks a complete disk on which it repairs a block.
    if is_resilvering(member.device):
        return f"resilvering in {place}, so its data may be incomplete"
    text = f"{sanitize(state)} in {place}"
    holds_data = state not in LOST_STATES and member.role not in ROLES_WITHOUT_DATA
    if holds_data and _has_unmarked_resilver(member.pool):
        text += ", but the pool is resilvering, so if this disk is new, its data may be incomplete"
    return text


def _describe_place(member: ZfsMember) -> str:
    """Example: mirror-1 of ZFS pool "tank" as a log device."""
    is_unprotected = not member.vdev and member.role not in ROLES_WITHOUT_DATA
    return join_present(
        member.vdev and f"{sanitize(member.vdev)} of",
        f"ZFS pool {quote(member.pool.name)}",
        member.role and f"as a {member.role}",
        is_unprotected and "without mirror or parity",
        separator=" ",
    )


def _has_unmarked_resilver(pool: ZfsPool) -> bool:
    """Whether a resilver marks no disk: it has written nothing yet, or its target has failed."""
    return has_running_resilver(pool) and not has_resilvering_disk(pool.details)


def _describe_blank_disk(disk: DiskRow, disks: list[DiskRow]) -> str:
    """Describe a disk that was blank when the list was read, which can be minutes ago."""
    link = disk.get("by_id_link")
    # Disks with the same serial number all report a link that leads to only one of them.
    claimants = {identify_disk(other) for other in disks if other.get("by_id_link") == link}
    return join_present(
        "no partitions or file system found (confirm with lsblk -f), but a guest may be using it",
        link and len(claimants) == 1 and f"path {sanitize(link, MAX_PATH_CHARS)}",
        separator="; ",
    )
