"""Decide what is known about the nodes' storages: which are inactive, and which may be hanging."""

from collections.abc import Collection
from typing import NamedTuple

from ...models import Storage
from ...text.formatting import group_by
from ...transport.errors import WithheldError, is_timeout
from ...transport.pvestatd import may_be_mount
from ...transport.reader import ClusterReader
from ...transport.storage_config import is_touched_by
from ...transport.values import parse_bool
from .parsing import parse_storage
from .storages import (
    GUEST_DISK_STORAGE,
    NODE_STORAGE,
    StorageEndpoint,
    choose_endpoint,
    fetch_node_storages,
)

RECOVERY_TIMEOUT = 1.0  # that a storage is active again is not worth a longer wait


class StorageStatus(NamedTuple):
    """What is known about the storages of one node.

    Attributes:
        unanswered: The storages of a list that timed out or was withheld. One may be hanging.
        is_withheld: No list was sent, because pvestatd or an earlier list hangs.
        suggests_hang: The list is unanswered, and not because of a dropped connection.
        waits_for_disks: No list was sent, because disk queries are unanswered.
    """

    node: str
    storages: list[Storage]
    unanswered: list[Storage] | None = None
    is_withheld: bool = False
    suggests_hang: bool = False
    waits_for_disks: bool = False

    @property
    def inactive(self) -> list[Storage]:
        return [storage for storage in self.storages if storage.active is False]

    @property
    def is_slowed_by_inactive_storage(self) -> bool:
        was_sent = not (self.is_withheld or self.waits_for_disks)
        return was_sent and any(s.active is False for s in self.unanswered or ())

    @property
    def shares(self) -> list[Storage]:
        """The unanswered network storages: NFS, CIFS, iSCSI, Ceph and Backup Servers."""
        return [storage for storage in self.unanswered or () if storage.shared]

    @property
    def mounts(self) -> list[Storage]:
        """The unanswered storages that can be on a dead mount."""
        return [s for s in self.unanswered or () if may_be_mount(s.storage, s.type)]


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
            return _fetch_unanswered_status(reader, status, current, omitted)
        if current is not endpoint:
            status = status._replace(storages=_fetch_updated_storages(reader, status, current))
    suspects = {row["storage"] for row in reader.pvestatd.fetch_suspects(node)} if omitted else ()
    if any(storage.storage in suspects for storage in omitted):
        unanswered = [storage for storage in status.storages if storage.storage in suspects]
        return status._replace(unanswered=unanswered, is_withheld=True, suggests_hang=True)
    return status


def _fetch_updated_storages(
    reader: ClusterReader, status: StorageStatus, endpoint: StorageEndpoint
) -> list[Storage]:
    rows = reader.fetch_list(endpoint, status.node)
    live = {row["storage"]: parse_storage(status.node, row) for row in rows}
    return [live.get(storage.storage, storage) for storage in status.storages]


def _fetch_unanswered_status(
    reader: ClusterReader, status: StorageStatus, endpoint: StorageEndpoint, omitted: list[Storage]
) -> StorageStatus:
    node = status.node
    gate = reader.api.gate
    is_stalled = bool(reader.pvestatd.fetch_suspects(node))
    is_withheld = isinstance(reader.fetch(endpoint, node), WithheldError)
    own_path = endpoint.for_node(node).path
    paths = [own_path, *gate.list_blocking_paths(own_path)]

    def may_hang(storage: Storage) -> bool:
        if is_stalled or (storage in omitted and storage.shared):  # it may be on the same server
            return True
        return any(is_touched_by(path, storage.content) for path in paths)

    return status._replace(
        unanswered=[s for s in status.storages if not s.active and may_hang(s)],
        is_withheld=is_withheld,
        waits_for_disks=not is_stalled and any("/disks/" in path for path in paths),
        suggests_hang=is_stalled or not gate.is_blocked_by_dropped_connection(own_path),
    )


def probe_may_have_dead_mount(reader: ClusterReader, status: StorageStatus) -> bool:
    """Whether a command that touches all of a node's storages, such as pvesm status, may hang."""
    if status.is_withheld or status.waits_for_disks or status.mounts:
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
