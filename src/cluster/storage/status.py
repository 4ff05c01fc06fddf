"""Decide what is known about the nodes' storages: which are inactive, and which may be hanging.

A list of machines asks a node only for the storages that can hold guest disks, so that a dead NAS
or Backup Server delays it only if a pending request touches that storage. If a machine has an ISO
or a bind mount on another network storage, a second request covers one of that storage's content
types, unless /cluster/resources already shows it as unavailable. Other directories have only that
status, which can be 5 minutes old. The list for one node asks for all storages.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from ...models import Storage
from ...text.formatting import group_by
from ...transport.errors import Obstacle, WithheldError, is_dropped, is_timeout
from ...transport.pvestatd import may_be_mount
from ...transport.reader import ClusterReader
from ...transport.storage_config import is_touched_by
from ...transport.values import parse_bool, parse_rows
from ..parsing import parse_storage
from .storages import (
    GUEST_DISK_STORAGE,
    NODE_STORAGE,
    StorageEndpoint,
    choose_endpoint,
    fetch_node_storages,
)

RECOVERY_TIMEOUT = 1.0  # that a storage is active again is not worth a longer wait
SLOW_LIST_SECONDS = NODE_STORAGE.timeout - 2  # a call also spends time before its list is sent


class StorageStatus(NamedTuple):
    """What is known about the storages of one node.

    Attributes:
        unread: The storages of a list that timed out or was withheld.
        obstacle: Why they are unread.
        withheld: The gate's error, if the list was not sent.
        is_slow_but_healthy: The list is pending, but took this long with healthy storages too.
        is_withheld_for_lvm: The list touches no suspect, but a disk may be blocking LVM.
    """

    node: str
    storages: list[Storage]
    unread: Sequence[Storage] = ()
    obstacle: Obstacle | None = None
    withheld: WithheldError | None = None
    is_slow_but_healthy: bool = False
    is_withheld_for_lvm: bool = False

    @property
    def inactive(self) -> list[Storage]:
        return [storage for storage in self.storages if storage.active is False]

    @property
    def is_slowed_by_inactive_storage(self) -> bool:
        has_inactive = any(storage.active is False for storage in self.unread)
        return has_inactive and self.obstacle is Obstacle.PENDING_LIST

    @property
    def shares(self) -> list[Storage]:
        """The unread network storages: NFS, CIFS, iSCSI, Ceph and Backup Servers."""
        return [storage for storage in self.unread if storage.shared]

    @property
    def mounts(self) -> list[Storage]:
        """The unread storages that can be on a dead mount."""
        return [s for s in self.unread if may_be_mount(s.storage, s.type)]


def fetch_storage_statuses(
    reader: ClusterReader,
    nodes: Collection[str],
    endpoint: StorageEndpoint = NODE_STORAGE,
    needed: Collection[tuple[str, str]] = (),
) -> list[StorageStatus]:
    """Return the status of each node's storages.

    `needed` has the nodes and names of the storages that count even if `endpoint` omits them.
    """
    by_node = group_by(fetch_node_storages(reader, nodes, endpoint), lambda s: s.nodes[0])
    omitted = {
        node: [
            storage
            for storage in by_node.get(node, [])
            if (node, storage.storage) in needed
            if storage.active is None and not is_touched_by(endpoint.path, storage.content)
        ]
        for node in nodes
    }
    for node in nodes:
        if not is_timeout(reader.fetch(endpoint, node)):
            reader.prefetch(*(choose_endpoint(s) for s in omitted[node] if s.shared), nodes=[node])
    return [
        _fetch_status(reader, StorageStatus(node, by_node.get(node, [])), endpoint, omitted[node])
        for node in nodes
    ]


def _fetch_status(
    reader: ClusterReader, status: StorageStatus, endpoint: StorageEndpoint, omitted: list[Storage]
) -> StorageStatus:
    """Complete a node's status. Of the `omitted` storages, only network storages are requested."""
    node = status.node
    for current in [endpoint, *(choose_endpoint(storage) for storage in omitted if storage.shared)]:
        if is_timeout(reader.fetch(current, node)):
            return _fetch_unread_status(reader, status, current, omitted)
        if current is not endpoint:
            status = status._replace(storages=_fetch_updated_storages(reader, status, current))
    suspects = {row["storage"] for row in reader.pvestatd.fetch_suspects(node)} if omitted else ()
    if any(storage.storage in suspects for storage in omitted):
        unread = [storage for storage in status.storages if storage.storage in suspects]
        return status._replace(unread=unread, obstacle=Obstacle.STALLED_PVESTATD)
    return status


def _fetch_updated_storages(
    reader: ClusterReader, status: StorageStatus, endpoint: StorageEndpoint
) -> list[Storage]:
    rows = reader.fetch_list(endpoint, status.node)
    live = {row["storage"]: parse_storage(status.node, row) for row in rows}
    return [live.get(storage.storage, storage) for storage in status.storages]


def _fetch_unread_status(
    reader: ClusterReader, status: StorageStatus, endpoint: StorageEndpoint, omitted: list[Storage]
) -> StorageStatus:
    node = status.node
    path = endpoint.for_node(node).path
    error = reader.fetch(endpoint, node)
    withheld = (
        error if isinstance(error, WithheldError) else reader.api.gate.find_reason_for_wait(path)
    )
    paths = [path, *(withheld.blocking_paths if withheld else ())]
    suspects = {row["storage"] for row in reader.pvestatd.fetch_suspects(node)}
    is_stalled = bool(suspects)
    touched = {s.storage for s in status.storages if is_touched_by(path, s.content)}
    would_hang = withheld is not None and withheld.obstacle is Obstacle.STALLED_PVESTATD

    def may_hang(storage: Storage) -> bool:
        if is_stalled or (storage in omitted and storage.shared):  # it may be on the same server
            return True
        return any(is_touched_by(path, storage.content) for path in paths)

    if is_stalled:
        obstacle = Obstacle.STALLED_PVESTATD
    elif withheld:
        obstacle = withheld.obstacle
    else:
        obstacle = Obstacle.DROPPED_CONNECTION if is_dropped(error) else Obstacle.PENDING_LIST
    is_pending = obstacle is Obstacle.PENDING_LIST
    return status._replace(
        unread=[storage for storage in status.storages if not storage.active and may_hang(storage)],
        obstacle=obstacle,
        withheld=withheld,
        is_slow_but_healthy=is_pending and _probe_slow_but_healthy(reader, node, paths[-1]),
        is_withheld_for_lvm=would_hang and touched.isdisjoint(suspects),
    )


def _probe_slow_but_healthy(reader: ClusterReader, node: str, path: str) -> bool:
    """Whether the last list was slow although all storages were active, and pvestatd is current."""
    last = reader.api.gate.find_last_finished(path)
    if not last or last.error or last.duration < SLOW_LIST_SECONDS:
        return False
    rows = [row for row in parse_rows(last.response.result()) if parse_bool(row.get("enabled", 1))]
    are_active = all(parse_bool(row.get("active")) for row in rows)
    return are_active and reader.pvestatd.probe_current(node)


def probe_may_have_dead_mount(reader: ClusterReader, status: StorageStatus) -> bool:
    """Whether a command that touches all of a node's storages, such as pvesm status, may hang."""
    if status.withheld or status.mounts:
        return True
    # For up to a minute before it hangs, a directory on a dead NFS mount is only inactive.
    if any(may_be_mount(storage.storage, storage.type) for storage in status.inactive):
        return True
    return bool(reader.pvestatd.fetch_suspects(status.node))


def probe_active(reader: ClusterReader, node: str, name: str) -> bool | None:
    """Whether a storage is active, or None if unknown. An unavailable one is not requested."""
    reported = {s.storage: s for s in fetch_node_storages(reader, []) if s.nodes == [node]}
    storage = reported.get(name)
    endpoint = choose_endpoint(storage) if storage else GUEST_DISK_STORAGE
    if reader.has_requested(NODE_STORAGE, node):
        endpoint = NODE_STORAGE
    is_requested = reader.has_requested(endpoint, node)
    if storage and storage.active is False and not is_requested:
        return False
    rows = reader.peek(endpoint, node, endpoint.timeout if is_requested else RECOVERY_TIMEOUT)
    states = {row["storage"]: parse_bool(row.get("active")) for row in rows or ()}
    return states.get(name, storage.active if storage else None)
