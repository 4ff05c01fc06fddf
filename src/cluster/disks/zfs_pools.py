"""ZFS pools: their health, their usage and the roles of their disks."""

from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import replace
from typing import Any, NamedTuple, TypedDict

from ...models import share
from ...text.sanitize import sanitize
from ...transport.cache import Ttl
from ...transport.endpoint import PROBE_TIMEOUT, Endpoint
from ...transport.errors import is_unanswered
from ...transport.reader import ClusterReader
from ...transport.values import Number, parse_int, parse_rows
from .device_names import DeviceTree, iter_leaf_devices


class ZfsPoolRow(TypedDict, total=False):
    """A row of nodes/{node}/disks/zfs.

    The sizes are raw: they include raidz's parity and ZFS's own reserve, and omit reservations. So
    they say how full a pool is, but not how much more it can take.
    """

    name: str
    health: str
    size: Number
    alloc: Number


ZFS_POOL_NOTICE_RATIO = 0.85  # of a pool's raw size
ZFS_POOL_DETAILS_TIMEOUT = 5.0
FAILED_ZFS_POOL_STATES = ("SUSPENDED", "UNAVAIL", "FAULTED")  # the pool has lost too many disks
ZFS_ROLE_BY_SECTION = {  # the sections of `zpool status`
    "logs": "log device",
    "cache": "cache device",
    "spares": "spare",
    "special": "special device",
    "dedup": "dedup device",
}
# This request also tests whether a node responds, so `fetch` must not return an old response for
# it. The cache keeps that for `get_cached_response`.
ZFS_POOLS: Endpoint[list[ZfsPoolRow]] = Endpoint(
    "nodes/{node}/disks/zfs",
    "ZFS pools",
    PROBE_TIMEOUT,
    cache_ttl=Ttl.LAST_KNOWN,
    max_age=Ttl.ZFS_POOLS,
)


class ZfsPool(NamedTuple):
    """A ZFS pool.

    Attributes:
        details: The pool's full status. It is empty if that request failed.
        late_endpoint: The endpoint for which an old response stands in, if there is one.
    """

    node: str
    name: str
    health: str
    details: DeviceTree
    late_endpoint: Endpoint[Any] | None = None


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
        f"errors of ZFS pool {name}",
        ZFS_POOL_DETAILS_TIMEOUT * pool_count,  # the gate sends them in turn
        cache_ttl=Ttl.LAST_KNOWN,
        max_age=Ttl.ZFS_POOL_DETAILS,
    )


def fetch_last_known_zfs_pools(reader: ClusterReader, nodes: Collection[str]) -> list[ZfsPool]:
    """Like `fetch_zfs_pools`, but the last responses stand in for those that did not arrive."""
    pools = []
    for pool in fetch_zfs_pools(reader, nodes):
        is_late = is_unanswered(reader.fetch_error(_build_details_endpoint(pool.node, pool.name)))
        pools.append(_add_last_details(reader, pool) if is_late else pool)
    for node, row in _fetch_old_pool_rows(reader, nodes):
        pool = ZfsPool(node, sanitize(row.get("name")), sanitize(row.get("health")), {})
        pool = _add_last_details(reader, pool)
        # Only the list has a gap, but the details can be much older than the list.
        oldest = replace(pool.late_endpoint or ZFS_POOLS, gap_label=ZFS_POOLS.gap_label)
        pools.append(pool._replace(late_endpoint=oldest))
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
    return pool._replace(details=details, late_endpoint=endpoint)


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
        reader.mark_outdated(ZFS_POOLS, pool.node)
    return pools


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
