"""Report directory storages that are on the root disk, although their path suggests another disk.

Without the option is_mountpoint, a storage stays active while its disk is not mounted. It gets
a warning if its RRD data shows another disk within the last week, and otherwise a notice. A disk
that a script keeps mounting for a few hours is not lost, so its storage gets the notice. So does
a storage with another file system mounted below its path, which the API does not show.

Known limits: a disk that is mounted each night gets the warning once it misses a mount, as in a
weekend without backups. One that is mounted less than three times a week always gets it.
"""

import re
from collections.abc import Iterator

from ....cluster.storage.history import build_history_endpoint, fetch_lost_disk
from ....cluster.storage.shared_space import (
    is_on_root_disk,
    is_shared_with_other_node,
)
from ....cluster.storage.storages import NODE_STORAGE, fetch_node_storages, list_node_storages
from ....models import Storage
from ....text.formatting import format_bytes, group_by, join_present, join_truncated
from ....text.sanitize import quote, sanitize
from ....transport.reader import ClusterReader
from ....transport.storage_config import CLUSTER_STORAGE, DEFAULT_STORAGE, STORAGE_CONFIGS
from ..base import Finding, Rule, RuleContext, Severity, Topic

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
            yield from _check_storage(reader, group, paths[name])


def _check_storage(reader: ClusterReader, group: list[Storage], path: str) -> Iterator[Finding]:
    """Warn for each node on which the storage had another disk. The others share one notice."""
    reader.prefetch(*map(build_history_endpoint, group))
    unchanged = []
    for storage in group:
        if lost := fetch_lost_disk(reader, storage):
            until = reader.fetch_time_formatter().format_with_age(lost.time)
            disk = f"a disk of {format_bytes(lost.size)}" if lost.size else "another disk"
            history = f"It was on {disk} until about {until}."
            yield _build_finding(Severity.WARNING, [storage], path, history)
        else:
            unchanged.append(storage)
    if unchanged:
        yield _build_finding(Severity.NOTICE, unchanged, path)


def _build_finding(
    severity: Severity, group: list[Storage], path: str, history: str = ""
) -> Finding:
    nodes = join_truncated(sorted(storage.nodes[0] for storage in group))
    problem = (
        f"Storage {quote(group[0].storage)} now reports the size and usage of the root disk of "
        f"{nodes}, so what is stored there can fill that disk."
    )
    advice = (
        f"If {quote(sanitize(path))} belongs on another disk, and nothing is mounted below it, "
        "first move its files aside while nothing uses them, because a mount would hide them. Then "
        "mount that disk, move the files onto it, and set the storage's is_mountpoint option to "
        "its mount point."
    )
    text = join_present(problem, history, advice, separator=" ")
    return Finding(severity, text, storages=list_node_storages(group))


RULES = (
    Rule("unmounted disks", Topic.STORAGE, check_unmounted_disks, (CLUSTER_STORAGE, NODE_STORAGE)),
)
