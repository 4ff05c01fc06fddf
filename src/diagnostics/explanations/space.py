"""What stops working when a space runs out, and the next step.

A `group` holds the storages that share the space. A storage without a type is a node's root disk.
"""

from ...cluster.ceph.storages import CEPH_TYPES
from ...cluster.storage.storages import has_run_out, holds_guest_disks
from ...models import Storage
from ...text.formatting import inflect
from ...text.names import format_storage_names

ROOT_DISK_EFFECT = "the node cannot write its configuration, tasks or logs"
# The API does not show that a container's file system has become read-only.
GUEST_EFFECT = "writes to guest disks on it fail (VMs pause, and containers can become read-only)"
ZFS_EFFECT = (
    "containers, sparse disks and new snapshots have no room (reserved disks can still write)"
)
CEPH_EFFECT = "guests' writes hang"
ALLOCATION_EFFECT = "new volumes have no room"
# Other types, such as thick LVM, may allocate a disk's whole size when it is created.
GUEST_EFFECTS_BY_TYPE = {
    **dict.fromkeys(("lvmthin", "dir", "btrfs", "nfs", "cifs", "glusterfs"), GUEST_EFFECT),
    **dict.fromkeys(("zfspool", "zfs"), ZFS_EFFECT),
    "rbd": CEPH_EFFECT,
}

ZFS_ADVICE = "Run zfs list -o space on {node} to see what uses the space."
DIRECTORY_ADVICE = "Run du in the storage's directory on {node} to see what uses the space."
SERVER_ADVICE = "Check on the storage's server what uses the space."
# By default, a move leaves the old volume behind as an unused disk.
MOVE_ADVICE = "Or move guest disks to another storage, without keeping the source."
# See "Resizing the thin pool" in the guide. The installer leaves at most 16 GB of its volume group
# free. Do not advise vgextend: the pool would be lost with either disk, and cannot be shrunk again.
THIN_POOL_ADVICE = (
    "If vgs on {node} shows free space, enlarge the pool with lvextend, also with "
    "--poolmetadatasize."
)
TRIM_ADVICE = (
    "You can also run pct fstrim for each container on this storage, to release unused blocks."
)
# Without quorum, a rebooted container would not start again.
READ_ONLY_CONTAINER_ADVICE = (
    "Containers can stay read-only, so reboot them afterwards (in a cluster, only with quorum)."
)
ADVICE_BY_TYPE = {  # the first type that a group has decides
    "zfspool": ZFS_ADVICE,
    "": "Run du -xh -d 3 / on {node} to see what uses the space.",
    **dict.fromkeys(CEPH_TYPES, "Run ceph df to see what uses the space."),
    **dict.fromkeys(("dir", "btrfs"), DIRECTORY_ADVICE),
    "lvmthin": THIN_POOL_ADVICE,
    "lvm": "Add space with vgextend on {node}.",
}


def describe_effects(group: list[Storage], subject: str = "", has_guest_disks: bool = True) -> str:
    """Say what has stopped working if the space has run out, and otherwise what would.

    `subject` names the storage that the finding calls "it".
    """
    exhausted = list(filter(has_run_out, group))
    effects = _join_clauses(_list_effects(exhausted or group, subject, has_guest_disks))
    if exhausted:
        return f"Its space has run out, so {effects}."
    return f"If its space runs out, {effects}."


def _list_effects(storages: list[Storage], subject: str, has_guest_disks: bool) -> list[str]:
    effects = []
    if names := [storage.storage for storage in storages if "backup" in storage.content]:
        target = format_storage_names(names)
        if subject in names:  # the finding has just named them
            target = inflect(names, "it", "these storages")
        effects.append(f"backups to {target} fail")
    for storage in storages:
        if has_guest_disks and holds_guest_disks(storage):
            effects.append(GUEST_EFFECTS_BY_TYPE.get(storage.type, ALLOCATION_EFFECT))
    if any(not storage.type for storage in storages):
        effects.append(ROOT_DISK_EFFECT)
    return list(dict.fromkeys(effects)) or [ALLOCATION_EFFECT]


def _join_clauses(clauses: list[str]) -> str:
    *others, last = clauses
    separator = "; " if len(others) > 1 else ", "  # the clauses have commas of their own
    return separator.join([*others, f"and {last}"]) if others else last


def advise_on_space(group: list[Storage], has_thin_containers: bool = False) -> str:
    """Return a step that finds or adds space. We do not know what could be deleted.

    Only containers are trimmed, because a VM's trim needs the option discard.
    """
    types = {storage.type for storage in group}
    advice = next((text for type_, text in ADVICE_BY_TYPE.items() if type_ in types), SERVER_ADVICE)
    if "lvmthin" in types and any(map(holds_guest_disks, group)):
        advice += f" {MOVE_ADVICE}"
    if has_thin_containers:
        advice += f" {READ_ONLY_CONTAINER_ADVICE if any(map(has_run_out, group)) else TRIM_ADVICE}"
    return advice.format(node=group[0].nodes[0])
