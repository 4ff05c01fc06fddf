"""LVM thin pools: their state, and the storages on them."""

from collections.abc import Collection
from typing import NamedTuple, TypedDict

from ...models import Storage, share
from ...text.sanitize import sanitize
from ...transport.cache import Ttl
from ...transport.endpoint import Endpoint
from ...transport.reader import ClusterReader
from ...transport.storage_config import STORAGE_CONFIGS, StorageConfig, is_configured_for
from ...transport.values import Number, parse_number, parse_rows
from .storages import fetch_node_storages, list_node_storages

METADATA_WARNING_RATIO = 0.8
CHECK_NEEDED_STATES = ("c", "C")  # see lv_attr in lvs(8)


class ThinPoolRow(TypedDict, total=False):
    """A row of nodes/{node}/disks/lvmthin."""

    vg: str
    lv: str
    lv_state: str  # "a" if active, even with full data; "-" if inactive
    lv_size: Number
    used: Number
    metadata_used: Number
    metadata_size: Number


class ThinPool(NamedTuple):
    """A thin pool. Its storages show only the usage of its data, and stay active if it fails."""

    node: str
    name: str  # Example: pve/data
    state: str
    data_usage: float
    metadata_usage: float

    @property
    def has_failed(self) -> bool:
        """Whether the pool is read-only. Its metadata can run out while it reads only 97%."""
        return self.state in CHECK_NEEDED_STATES or self.metadata_usage >= 1

    @property
    def has_problem(self) -> bool:
        return self.has_failed or self.metadata_usage >= METADATA_WARNING_RATIO


THIN_POOLS: Endpoint[list[ThinPoolRow]] = Endpoint(
    "nodes/{node}/disks/lvmthin",
    "thin pools",
    timeout=5.0,
    cache_ttl=Ttl.THIN_POOLS,
    shows_problem=lambda rows: any(_parse_pool("", row).has_problem for row in parse_rows(rows)),
)


def fetch_thin_pools(reader: ClusterReader, nodes: Collection[str]) -> list[ThinPool]:
    return [_parse_pool(node, row) for node, row in reader.fetch_node_rows(THIN_POOLS, nodes)]


def _parse_pool(node: str, row: ThinPoolRow) -> ThinPool:
    return ThinPool(
        node=node,
        name=f"{sanitize(row.get('vg'))}/{sanitize(row.get('lv'))}",
        state=row.get("lv_state", ""),
        data_usage=share(parse_number(row.get("used")), parse_number(row.get("lv_size"))),
        metadata_usage=share(
            parse_number(row.get("metadata_used")), parse_number(row.get("metadata_size"))
        ),
    )


def fetch_storages_on_thin_pool(reader: ClusterReader, pool: ThinPool) -> list[tuple[str, str]]:
    """Return the node and the name of each storage that is known to be on a pool."""
    return [
        (pool.node, config["storage"])
        for config in reader.fetch_list(STORAGE_CONFIGS)
        if _parse_pool_name(config) == pool.name and is_configured_for(config, pool.node)
    ]


def fetch_storages_on_same_thin_pool(
    reader: ClusterReader, storage: Storage, others: list[Storage]
) -> list[Storage]:
    """Return those of a node's `others` on a storage's pool. Each shows the whole pool's size."""
    candidates = [s for s in others if (s.type, s.total) == (storage.type, storage.total)]
    configs = reader.fetch_list(STORAGE_CONFIGS) if candidates else []
    pools = {config["storage"]: _parse_pool_name(config) for config in configs}
    pool = pools.get(storage.storage)
    return [other for other in candidates if pool and pools.get(other.storage) == pool]


def _parse_pool_name(config: StorageConfig) -> str:
    return f"{config.get('vgname')}/{config.get('thinpool')}"


def fetch_untraced_thin_storages(reader: ClusterReader, node: str) -> list[tuple[str, str]]:
    """Return all thin storages of a node if their configuration could not be read."""
    if not reader.fetch_error(STORAGE_CONFIGS):
        return []
    storages = fetch_node_storages(reader, [])
    return list_node_storages(s for s in storages if s.type == "lvmthin" and s.nodes == [node])


def probe_thin_pool_may_have_problem(reader: ClusterReader, storage: Storage) -> bool:
    """Whether a thin storage's pool has a problem, or a failed request leaves that open."""
    node = storage.nodes[0]
    affected = []
    for pool in fetch_thin_pools(reader, [node]):
        if pool.has_problem:
            affected += fetch_storages_on_thin_pool(reader, pool)
            affected += fetch_untraced_thin_storages(reader, node)
    return (node, storage.storage) in affected or bool(reader.fetch_error(THIN_POOLS, node))
