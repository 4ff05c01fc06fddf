"""Report directory storages that are on the root disk, although their path suggests another disk.

Without the option is_mountpoint, a storage stays active while its disk is not mounted.
"""

import re
from collections.abc import Iterator

from ...cluster.inventory.shared_space import (
    is_on_root_disk,
    is_shared_with_other_node,
)
from ...cluster.inventory.storages import NODE_STORAGE, fetch_node_storages, list_node_storages
from ...text.formatting import group_by, join_truncated
from ...text.sanitize import quote, sanitize
from ...transport.storage_config import CLUSTER_STORAGE, DEFAULT_STORAGE, STORAGE_CONFIGS
from .base import Finding, Rule, RuleContext, Severity, Topic

MOUNT_PATH_PATTERN = re.compile(r"/(mnt|media)(/|$)")


def check_unmounted_disks(context: RuleContext) -> Iterator[Finding]:
    reader = context.reader
    online = context.online
    storages = fetch_node_storages(reader, online, context.storage_endpoint)
    on_root_disk = [
        storage
        for storage in storages
        if storage.storage != DEFAULT_STORAGE and storage.nodes[0] in online
        if is_on_root_disk(storage, reader.nodes[storage.nodes[0]], storages)
        if not is_shared_with_other_node(storage, storages)  # then it is mounted
    ]
    if not on_root_disk:  # then the configuration need not be requested
        return
    paths = {row["storage"]: row.get("path", "") for row in reader.fetch_list(STORAGE_CONFIGS)}
    for name, group in sorted(group_by(on_root_disk, lambda storage: storage.storage).items()):
        if MOUNT_PATH_PATTERN.match(paths.get(name, "")):
            nodes = join_truncated(sorted(storage.nodes[0] for storage in group))
            text = (
                f"Storage {quote(name)} is on the root disk of {nodes}, so whatever is stored "
                f"there fills that disk. If {quote(sanitize(paths[name]))} belongs on another "
                "disk, first move its files aside while nothing uses them, because a mount would "
                "hide them. Then mount that disk, move the files onto it, and set the storage's "
                "is_mountpoint option to its mount point."
            )
            yield Finding(Severity.NOTICE, text, storages=list_node_storages(group))


RULES = (
    Rule("unmounted disks", Topic.STORAGE, check_unmounted_disks, (CLUSTER_STORAGE, NODE_STORAGE)),
)
