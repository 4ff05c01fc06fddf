"""Test that a slow request cannot delay the fast requests to the same node.

A pvedaemon worker accepts all waiting connections and serves them one by one. Requests that arrive
together therefore wait for the slowest request.
"""

from operator import methodcaller

import pytest

from src.cluster.disks.disks import CACHED_DISK_LIST
from src.cluster.disks.zfs_pools import ZFS_POOLS
from src.transport.endpoints import NODES
from src.transport.reader import ClusterReader
from src.transport.scheduler import PAUSE_AFTER_SLOW_REQUEST
from src.transport.storage_config import CLUSTER_STORAGE
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.overrides import ensure_response
from tests.support.scenarios import healthy_recording, remove_shared_storage
from tests.support.tasks import DAY

# Short enough to be awaited: a slow request is held back only until a worker has accepted the rest.
RESPONSE_SECONDS_BY_PATH = {
    "qemu": 0.2,
    "lxc": 0.2,
    "services": 0.2,
    "disks/zfs": 0.1,
    "storage": 0.1,
    "disks/list": 8,
}


def set_response_times(recorded):
    for path, seconds in RESPONSE_SECONDS_BY_PATH.items():
        ensure_response(recorded, f"/nodes/pve1/{path}").update(seconds=seconds)


@pytest.mark.parametrize(
    ("call", "cheap_paths"),
    [
        (methodcaller("get_overview"), ["services", "disks/zfs", "qemu", "lxc"]),
        (methodcaller("get_all_machines", node="pve1"), ["qemu", "disks/zfs"]),
        (methodcaller("get_all_storage"), ["disks/zfs"]),
    ],
    ids=["infrastructure", "one node", "storage"],
)
def test_requests_to_a_node_are_sent_from_cheapest_to_slowest(monkeypatch, call, cheap_paths):
    cluster = ChangingCluster(healthy_recording(set_response_times))
    cluster.start(monkeypatch)
    client = new_client()

    for _ in range(2):  # the second call already knows the nodes, and does not wait for /nodes
        call(client)
        (storage,) = cluster.requests_to("/nodes/pve1/storage")
        (disks,) = cluster.requests_to("/nodes/pve1/disks/list")
        for path in cheap_paths:
            (cheap,) = cluster.requests_to(f"/nodes/pve1/{path}")
            assert cheap.answered <= storage.sent, path
        assert storage.answered <= disks.sent

        cluster.exchanges.clear()
        cluster.clock.sleep(DAY)


def test_a_cheap_request_is_not_sent_at_the_same_moment_as_a_slow_one(monkeypatch):
    cluster = ChangingCluster(healthy_recording(remove_shared_storage, set_response_times))
    cluster.start(monkeypatch)
    reader = ClusterReader(new_client().api)
    reader.fetch_many({"nodes": NODES, "storages": CLUSTER_STORAGE})  # the gate reads these first
    reader.prefetch(CACHED_DISK_LIST, nodes=["pve1"])
    reader.prefetch(ZFS_POOLS, nodes=["pve1", "pve2"])

    (disks,) = cluster.requests_to("/nodes/pve1/disks/list")
    (same_node,) = cluster.requests_to("/nodes/pve1/disks/zfs")
    (other_node,) = cluster.requests_to("/nodes/pve2/disks/zfs")
    assert same_node.sent - disks.sent == pytest.approx(PAUSE_AFTER_SLOW_REQUEST)
    assert other_node.sent == disks.sent
