"""Find the storages that are on the same ZFS pool and therefore share their free space."""

from dataclasses import replace
from typing import TypedDict

from ..models import Storage
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.reader import ClusterReader

# A node measures its storages one after the other, so their free space can differ slightly.
MAX_FREE_SPACE_DIFFERENCE = 16 << 20  # bytes


class StorageConfig(TypedDict, total=False):
    """A row of /storage."""

    storage: str
    vgname: str  # for LVM
    pool: str  # for ZFS, such as rpool/data
    nodes: str  # comma-separated; missing means all nodes


STORAGE_CONFIGS: Endpoint[list[StorageConfig]] = Endpoint("storage", timeout=DETAIL_TIMEOUT)


def fetch_storages_with_shared_free_space(
    reader: ClusterReader, storages: list[Storage]
) -> list[Storage]:
    """Return the storages with the field `shares_free_space_with` filled in.

    Storages share their free space if they are on the same ZFS pool.
    """
    candidates = [
        s for s in storages if s.type in ("zfspool", "dir") and s.available and not s.shared
    ]
    zfs_storages = [storage for storage in candidates if storage.type == "zfspool"]
    if not zfs_storages:
        return storages
    datasets = {row.get("storage"): row.get("pool") for row in reader.fetch_list(STORAGE_CONFIGS)}

    def find_pool(storage: Storage) -> str | None:
        if storage.type == "zfspool":
            return (datasets.get(storage.storage) or f"pool of {storage.storage}").partition("/")[0]
        # A directory storage's configuration names no ZFS pool. Assume a pool if it is the only one
        # on the node with the same amount of free space.
        pools = {find_pool(other) for other in zfs_storages if _has_same_free_space(storage, other)}
        return pools.pop() if len(pools) == 1 else None

    result = []
    for storage in storages:
        if storage in candidates and (pool := find_pool(storage)):
            names = tuple(
                other.storage
                for other in candidates
                if other is not storage
                and _has_same_free_space(storage, other)
                and find_pool(other) == pool
            )
            result.append(replace(storage, shares_free_space_with=names))
        else:
            result.append(storage)
    return result


def _has_same_free_space(first: Storage, second: Storage) -> bool:
    difference = abs((first.available or 0) - (second.available or 0))
    return first.nodes == second.nodes and difference <= MAX_FREE_SPACE_DIFFERENCE
