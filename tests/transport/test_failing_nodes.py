"""Test what a node costs and causes if it is off, or if it rejects the token."""

from operator import methodcaller
from urllib.parse import urlsplit

import pytest
import requests

from src.models import ProxmoxError
from src.transport.endpoint import Endpoint
from src.transport.failover import open_reader
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.faults import PVE3_OFFLINE
from tests.support.replay import ENVIRON
from tests.support.scenarios import healthy_recording

REJECTION_DELAY = 3  # seconds for which pveproxy holds back a 401


class ClusterWithDeadAddresses(ChangingCluster):
    """A connection to a host whose name starts with "dead" times out."""

    def send(self, request, *, timeout):
        if urlsplit(request.url).hostname.startswith("dead"):
            self.clock.sleep(timeout[0])
            raise requests.ConnectTimeout
        return super().send(request, timeout=timeout)


class ClusterWithRejectingNode(ChangingCluster):
    """pve2 answers 401 to every request that is forwarded to it."""

    def _look_up_get(self, path):
        if path.startswith("/nodes/pve2/") and "rrddata" not in path:
            reason = "Authentication failed!"
            return {"status": 401, "reason": reason, "seconds": REJECTION_DELAY}, 0
        return super()._look_up_get(path)


def start(monkeypatch, cluster_class, *overrides):
    cluster = cluster_class(healthy_recording(*overrides))
    cluster.start(monkeypatch)
    return cluster


def list_requests_to_pve3(cluster):
    """Omit the RRD data, which the node that we connect to serves."""
    paths = [exchange.path for exchange in cluster.exchanges]
    return [path for path in paths if "/nodes/pve3/" in path and not path.endswith("/rrddata")]


@pytest.mark.parametrize("dead_count", [1, 2])
def test_each_dead_address_costs_a_second_and_only_in_the_first_call(monkeypatch, dead_count):
    urls = [*(f"https://dead{n}.lan" for n in range(dead_count)), "https://pve1.lan"]
    monkeypatch.setitem(ENVIRON, "PROXMOX_URL", ",".join(urls))
    cluster = start(monkeypatch, ClusterWithDeadAddresses)
    client = new_client()
    for _ in range(2):
        assert client.get_nodes()
        assert cluster.clock.now == pytest.approx(dead_count, abs=0.1)


def test_each_address_is_named_if_all_are_dead(monkeypatch):
    monkeypatch.setitem(ENVIRON, "PROXMOX_URL", "https://dead1.lan,https://dead2.lan")
    start(monkeypatch, ClusterWithDeadAddresses)
    with pytest.raises(ProxmoxError, match=r"Cannot reach .*dead1.* Cannot reach .*dead2"):
        new_client().get_nodes()


def test_a_path_on_an_offline_node_is_not_requested(monkeypatch):
    cluster = start(monkeypatch, ChangingCluster, PVE3_OFFLINE)
    reader = open_reader(new_client().api, 10, [Endpoint("nodes/{node}/lxc")])
    responses = reader.fetch_many({"guests": Endpoint("nodes/pve3/qemu")})
    assert responses["guests"].cause == "offline."
    assert list_requests_to_pve3(cluster) == []


@pytest.mark.parametrize(
    "call",
    [
        methodcaller("get_overview"),
        methodcaller("get_overview", since="24h"),
        methodcaller("get_all_machines", details=True),
        methodcaller("get_all_machines", node="pve3"),
        methodcaller("get_all_storage"),
    ],
    ids=["overview", "period", "details", "the offline node", "storage"],
)
def test_no_list_requests_anything_from_a_node_that_is_known_to_be_offline(monkeypatch, call):
    cluster = start(monkeypatch, ChangingCluster)
    client = new_client()
    client.get_all_machines()
    cluster.change_to(healthy_recording(PVE3_OFFLINE))
    client.get_all_machines()  # sends its first requests before /nodes shows the change
    cluster.clock.sleep(60)
    cluster.exchanges.clear()
    call(client)
    call(new_client())
    assert list_requests_to_pve3(cluster) == []


def test_a_node_that_rejects_the_token_is_a_problem(monkeypatch):
    start(monkeypatch, ClusterWithRejectingNode)
    overview = new_client().get_overview()
    (problem,) = overview.attention
    assert problem.startswith("WARNING: Node pve2 is rejecting the API token")
    assert overview.not_seen[0].endswith("on pve2: the node rejects the API token")


@pytest.mark.parametrize("method", ["get_all_machines", "get_all_storage"])
def test_a_list_names_the_node_that_rejects_the_token(monkeypatch, method):
    start(monkeypatch, ClusterWithRejectingNode)
    notes = " ".join(getattr(new_client(), method)().notes)
    assert "on pve2: the node rejects the API token" in notes
    assert "Run pvecm status on pve2" in notes
    assert "pve1.example.com" not in notes
