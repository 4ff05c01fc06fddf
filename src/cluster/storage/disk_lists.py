"""Request a node's disk list after its quicker disk queries.

Sleeping disks keep the list busy for a long time. If the storage list is slow too, the two would
use up the node's limit of requests, and the pools' errors would stay unread.
"""

from collections.abc import Mapping

from ...transport.endpoint import Endpoint
from ...transport.reader import ClusterReader
from ..disks.disks import DiskRow
from ..disks.zfs_pools import ZFS_POOLS, fetch_zfs_pools
from .thin_pools import THIN_POOLS


def prefetch_disk_lists(
    reader: ClusterReader, endpoints_by_node: Mapping[str, Endpoint[list[DiskRow]]]
) -> None:
    """Start each node's list once its pools have been read. Return when all have been started."""

    def prefetch(node: str) -> None:
        if reader.peek(ZFS_POOLS, node, ZFS_POOLS.timeout):
            fetch_zfs_pools(reader, [node])
        reader.peek(THIN_POOLS, node, THIN_POOLS.timeout)
        reader.prefetch(endpoints_by_node[node], nodes=[node])

    workers = [reader.api.submit(prefetch, node) for node in endpoints_by_node]
    for worker in workers:
        worker.result()
