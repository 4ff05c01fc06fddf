"""Test each of the gate's limits with single requests, so that no other limit can stand in."""

import pytest

from src.models import ProxmoxError
from src.transport.endpoint import Endpoint
from src.transport.errors import WithheldError
from src.transport.gated_requests import is_from_worker
from src.transport.reader import ClusterReader
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.dead_mount import DROPPED, TIMEOUT
from tests.support.faulty_host import PACKAGES, SILENCE, start_faulty_host
from tests.support.overrides import set_response, set_storage
from tests.support.scenarios import healthy_recording
from tests.support.tasks import DAY

STORAGES, POOLS, SCAN, DISKS = "storage", "disks/zfs", "disks/lvm", "disks/list"
ANSWER = {"status": 200, "data": []}
WORKER_ERROR = {"status": 500, "reason": "zfsutils-linux not installed"}
NOT_FORWARDED = {"status": 595, "reason": "No route to host"}
INACTIVE_LVM = {"storage": "local-lvm", "type": "lvmthin", "enabled": 1, "active": 0}


class Node:
    """The node of a FaultyHost. Each request to it is a call of its own."""

    def __init__(self, patch, *overrides, **options):
        self.host, self.client = start_faulty_host(patch, *overrides, **options)
        self.sleep = self.host.clock.sleep

    def send(self, path, response):
        """Start a request that gets this response, and do not wait for it."""
        self.host.before[f"/nodes/pve/{path}"] = response
        self.host.clock.submit(self.fetch, path)

    def fetch(self, path, reader=None):
        return (reader or ClusterReader(self.client.api)).fetch(Endpoint(f"nodes/pve/{path}"))

    def withholds(self, path):
        return isinstance(self.fetch(path), WithheldError)

    def count_requests(self, path):
        return len(self.host.requests_to(f"/nodes/pve/{path}"))

    def extends_wait_for_storages(self):
        return bool(self.client.api.gate.find_start_after_scan(f"nodes/pve/{STORAGES}"))


@pytest.fixture
def node(monkeypatch):
    return Node(monkeypatch)


def test_a_list_of_pools_needs_no_other_request_on_a_healthy_node(node):
    node.fetch(POOLS)
    assert [request.path for request in node.host.exchanges] == [f"/nodes/pve/{POOLS}"]


@pytest.mark.parametrize("path", ["storage/local/rrddata", "disks/smart?disk=/dev/sda"])
def test_a_request_that_only_resembles_one_that_can_hang_is_always_sent(node, path):
    node.send(STORAGES, TIMEOUT)
    node.send(POOLS, TIMEOUT)
    node.sleep(32)
    assert node.withholds(SCAN)
    assert not node.withholds(path)


@pytest.mark.parametrize(("path", "is_withheld"), [(DISKS, True), (POOLS, False)])
def test_a_lost_disk_list_holds_up_only_the_requests_that_run_smartctl(node, path, is_withheld):
    node.send(DISKS, TIMEOUT)
    node.sleep(32)
    assert node.withholds(path) is is_withheld


@pytest.mark.parametrize(
    ("pools", "scan", "delay", "is_withheld"),
    [
        pytest.param(SILENCE, SILENCE, 0, False, id="the connection failed"),
        pytest.param(SILENCE, SILENCE, 100, True, id="the scan was lost later"),
        pytest.param(SILENCE, NOT_FORWARDED, 0, True, id="the scan did not reach the node"),
        pytest.param(TIMEOUT, SILENCE, 0, True, id="the node reported one timeout"),
    ],
)
def test_a_query_is_tried_a_third_time_only_if_a_common_cause_explains_its_losses(
    node, pools, scan, delay, is_withheld
):
    for _ in range(2):
        node.send(POOLS, pools)
        node.sleep(delay)
        node.send(SCAN, scan)
        node.sleep(DAY)
    assert node.count_requests(POOLS) == 2
    assert node.withholds(POOLS) is is_withheld


@pytest.mark.parametrize(
    ("response", "is_withheld"), [(WORKER_ERROR, False), (NOT_FORWARDED, True)], ids=["500", "595"]
)
def test_only_an_error_from_a_worker_keeps_two_timeouts_apart(node, response, is_withheld):
    for outcome in (TIMEOUT, response, TIMEOUT):
        node.send(POOLS, outcome)
        node.sleep(DAY)
    assert node.withholds(POOLS) is is_withheld


@pytest.mark.parametrize(
    "error", [ProxmoxError("A proxy sent a page", status=500, lost=True), ValueError()], ids=repr
)
def test_neither_a_proxys_error_nor_a_bug_shows_that_a_worker_is_free(error):
    assert not is_from_worker(error)


@pytest.mark.parametrize(
    ("paths", "response", "is_withheld"),
    [((POOLS, SCAN), SILENCE, True), ((STORAGES, STORAGES), DROPPED, False)],
    ids=["two separate timeouts", "two dropped lists"],
)
def test_a_report_frees_the_node_only_after_failed_connections(node, paths, response, is_withheld):
    for path in paths:
        node.send(path, response)
        node.sleep(100)
    assert node.withholds(STORAGES) is is_withheld


@pytest.mark.parametrize(("boot", "is_withheld"), [(-2, True), (40, False)])
def test_only_a_boot_after_a_lost_request_has_ended_it(node, boot, is_withheld):
    node.host.stop_pvestatd()
    node.host.boot_time = node.host.clock.now + boot
    node.send(POOLS, TIMEOUT)
    node.sleep(100)
    assert node.withholds(POOLS) is is_withheld


def test_without_pvestatd_a_dropped_query_is_repeated_once_after_a_minute(node):
    node.host.stop_pvestatd()
    node.send(POOLS, DROPPED)
    for pause, count in ((30, 1), (31, 2), (100, 2)):
        node.sleep(pause)
        node.fetch(POOLS)
        assert node.count_requests(POOLS) == count


def test_a_storage_list_waits_for_a_quick_scan_without_reading_the_packages(node):
    node.send(SCAN, ANSWER | {"seconds": 0.5})
    node.fetch(STORAGES)
    assert node.count_requests(STORAGES) == 1
    assert not node.host.requests_to(PACKAGES)


def test_a_list_of_backup_storages_does_not_wait_for_a_scan(node):
    node.fetch(STORAGES)
    node.send(SCAN, TIMEOUT)
    assert isinstance(node.fetch("storage?content=backup"), list)


@pytest.mark.parametrize("has_lvm_timeout", [False, True])
def test_a_list_gets_more_time_only_while_it_follows_a_slow_scan(monkeypatch, has_lvm_timeout):
    node = Node(monkeypatch, has_lvm_timeout=has_lvm_timeout)
    node.send(SCAN, ANSWER | {"seconds": 3})
    node.send(STORAGES, ANSWER | {"seconds": 5})
    node.sleep(4)
    assert node.extends_wait_for_storages() is not has_lvm_timeout
    node.sleep(5)
    assert not node.extends_wait_for_storages()


def test_a_quick_list_with_inactive_lvm_allows_a_scan_only_in_its_own_call(monkeypatch):
    node = Node(monkeypatch, set_storage("local-lvm", active=0), has_lvm_timeout=True)
    reader = ClusterReader(node.client.api)
    node.fetch(STORAGES, reader)
    node.fetch(SCAN, reader)
    assert (node.count_requests(STORAGES), node.count_requests(SCAN)) == (1, 1)
    node.host.hang("lvs")
    assert node.withholds(SCAN)


@pytest.mark.parametrize(
    ("path", "row"),
    [
        pytest.param("pve1/storage", INACTIVE_LVM | {"enabled": 0}, id="a disabled storage"),
        pytest.param("pve2/storage", INACTIVE_LVM, id="another node's storage"),
        pytest.param("pve1/disks/zfs", INACTIVE_LVM, id="no storage list"),
    ],
)
def test_only_an_enabled_storage_of_the_node_suggests_that_lvm_is_blocked(monkeypatch, path, row):
    cluster = ChangingCluster(healthy_recording(set_response(f"/nodes/{path}", [row])))
    cluster.start(monkeypatch)
    api = new_client().api
    api.get(f"nodes/{path}")
    cluster.exchanges.clear()
    assert not ClusterReader(api).fetch_error(Endpoint(f"nodes/pve1/{SCAN}"))
    assert not cluster.requests_to("/nodes/pve1/storage")
