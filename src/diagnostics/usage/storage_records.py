"""Fetches the maxima in the storages' RRD data for a period, with one request per storage.

Each node has its own rows of a storage, and only that node serves them, two requests at a time.
pvedaemon reads them from a local file, so a dead mount cannot hold up the request. A storage that
has been disabled or removed since the period is left out. A disabled one for backups is a gap,
because a hook may enable it for each run. An inactive storage is read only for a period within the
last 30 days.
"""

from collections.abc import Collection
from functools import partial
from itertools import starmap
from typing import NamedTuple

from ...cluster.history.stretches import probe_safe_to_request
from ...cluster.nodes.nodes import fetch_unresponsive_nodes
from ...cluster.parsing import parse_storage
from ...cluster.storage.storages import NODE_STORAGE, TYPES_WITHOUT_SIZE, fetch_node_storages
from ...models import ProxmoxError, Storage
from ...text.formatting import group_by
from ...text.names import format_storage_names
from ...text.period import Span
from ...text.sanitize import quote
from ...transport.endpoint import NO_GAP, Endpoint
from ...transport.endpoints import NODE_STATUS
from ...transport.node_versions import parse_node_version
from ...transport.reader import ClusterReader
from ...transport.values import parse_int
from .records import MAXIMA, choose_timeframe
from .samples import Samples, parse_storage_samples

OMITTED_TYPES = ("lvm", *TYPES_WITHOUT_SIZE)  # thick LVM may be wholly allocated
NO_ROWS = "no data for this period"
INACTIVE = "inactive, so only a period within the last 30 days can be read"


class StorageRecord(NamedTuple):
    """A storage as one node has it now, and that node's rows, of which there is at least one."""

    storage: Storage
    samples: Samples

    @property
    def label(self) -> str:
        return f"{quote(self.storage.storage)} on {self.storage.nodes[0]}"


def fetch_storage_records(reader: ClusterReader, period: Span) -> list[StorageRecord]:
    """Return the records in the order of the names. A storage without one becomes a gap."""
    responding = set(reader.online) - fetch_unresponsive_nodes(reader, reader.online)
    storages = _fetch_storages(reader, responding)
    obstacles = [_explain_obstacle(reader, storage, period, responding) for storage in storages]
    responses = reader.fetch_many(
        {
            index: _fetch_endpoint(reader, storage, period)
            for index, storage in enumerate(storages)
            if not obstacles[index]
        }
    )
    records = []
    failures: list[tuple[Storage, ProxmoxError | str]] = []
    for index, storage in enumerate(storages):
        response = responses.get(index, obstacles[index])
        if not isinstance(response, Samples):
            failures.append((storage, response))
        elif not response.starts:
            failures.append((storage, NO_ROWS))
        else:
            records.append(StorageRecord(storage, response))
    _record_gaps(reader, failures)
    if names := format_storage_names(_fetch_disabled_backup_storages(reader)):
        reader.gaps.add(f"past usage of {names}", "disabled, or restricted to other nodes")
    return records


def _fetch_storages(reader: ClusterReader, responding: Collection[str]) -> list[Storage]:
    """Return each local storage, and each shared one on the node that is likely to know most."""

    def rank(storage: Storage) -> tuple[int, ...]:
        (node,) = storage.nodes
        uptime = parse_int(reader.nodes.get(node, {}).get("uptime")) or 0
        is_prompt = node not in reader.timeouts  # the proof that it responds can be a cached one
        is_active = bool(storage.total)  # by pvestatd's report, if the node's own list is missing
        return node in responding, is_active, is_prompt, uptime

    storages = [
        s for s in fetch_node_storages(reader, reader.online) if s.type not in OMITTED_TYPES
    ]
    storages.sort(key=lambda storage: (storage.storage, storage.nodes))
    groups = group_by(storages, lambda s: (s.storage, s.shared or s.nodes[0]))
    return [max(copies, key=rank) for copies in groups.values()]


def _fetch_disabled_backup_storages(reader: ClusterReader) -> set[str]:
    """Return the names of the storages for backups that the nodes list, but none has enabled."""
    listed = starmap(parse_storage, reader.fetch_node_rows(NODE_STORAGE, reader.online))
    enabled = {storage.storage for storage in fetch_node_storages(reader, reader.online)}
    return {storage.storage for storage in listed if "backup" in storage.content} - enabled


def _explain_obstacle(
    reader: ClusterReader, storage: Storage, period: Span, responding: Collection[str]
) -> str:
    """Say why a storage's rows are not requested, or return "" if they are."""
    (node,) = storage.nodes
    if node not in responding:
        return "offline" if node in reader.offline else "the node does not respond"
    # A file that has not been written for a year gives an empty row for each minute of the year,
    # which costs a worker of pvedaemon 270 MiB.
    timeframe = _fetch_timeframe(reader, node, period)
    if storage.active is False and timeframe == "year":
        return INACTIVE
    if not probe_safe_to_request(reader, f"nodes/{node}", timeframe):
        return "the node reports no metrics"
    return ""


def _fetch_timeframe(reader: ClusterReader, node: str, period: Span) -> str:
    version = parse_node_version(reader.fetch_dict(NODE_STATUS, node))
    return choose_timeframe(version, period, reader.now)


def _fetch_endpoint(reader: ClusterReader, storage: Storage, period: Span) -> Endpoint[Samples]:
    (node,) = storage.nodes
    timeframe = _fetch_timeframe(reader, node, period)
    return Endpoint(
        f"nodes/{node}/storage/{storage.storage}/rrddata?timeframe={timeframe}{MAXIMA}",
        NO_GAP,
        throttle_per_node=True,
        parse=partial(parse_storage_samples, period=period),
    )


def _record_gaps(reader: ClusterReader, failures: list[tuple[Storage, ProxmoxError | str]]) -> None:
    """Record one gap for each node and kind of failure. RRD errors differ in their file's name."""

    def classify(failure: tuple[Storage, ProxmoxError | str]) -> tuple[str, object]:
        storage, reason = failure
        kind = reason if isinstance(reason, str) else reason.status or reason.cause
        return storage.nodes[0], kind

    for (node, _), group in group_by(failures, classify).items():
        names = format_storage_names(storage.storage for storage, _ in group)
        reader.gaps.add(f"past usage of {names}", group[0][1], node)
