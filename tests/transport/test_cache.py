"""Test that tool calls share cached responses but do not report outdated problems."""

import asyncio
import gc
import weakref
from concurrent.futures import Future, wait
from dataclasses import replace
from threading import Event

import pytest
from aiohttp import web

from src.client import ProxmoxClient
from src.models import ProxmoxError
from src.settings import Settings
from src.transport.api import wait_for_result
from src.transport.cache import ResponseCache
from src.transport.endpoint import Endpoint
from src.transport.endpoints import NODES
from src.transport.reader import ClusterReader
from tests.support.cluster import Cluster
from tests.support.faults import (
    DEFAULT_CERT,
    REPLICATION_JOBS,
    delay_response,
    set_node_certificate,
)
from tests.support.mcp_client import Call, Patch, call_tool
from tests.support.overrides import set_row, use_health_recording
from tests.support.patience.lifted_timeouts import HANG_TIMEOUT
from tests.support.process import wait_for
from tests.support.replay import Clock
from tests.support.scenarios import infrastructure_scenario
from tests.support.transcripts import run_scenario

VERSION = Endpoint("version", cache_ttl=HANG_TIMEOUT)


@pytest.fixture
def nodes_response_gate(cluster: Cluster, monkeypatch: Patch) -> Event:
    """Block GET /nodes, and provide the threading.Event that unblocks it.

    The client gets only one request thread, so later requests queue behind GET /nodes. These tests
    are about timeouts, so the client waits only as long as each endpoint says.
    """
    monkeypatch.setattr("src.transport.api.wait", wait)
    answered = Event()

    async def respond(_: web.Request) -> web.Response:
        while not answered.is_set():
            await asyncio.sleep(0.01)
        return web.json_response({"data": [{"node": "pve1"}]})

    cluster.raw["/nodes"] = respond
    monkeypatch.setattr("src.transport.api.MAX_REQUEST_THREADS", 1)
    return answered


def test_a_response_that_arrives_too_late_is_used_by_the_next_tool_call(monkeypatch: Patch) -> None:
    path, versions = "/nodes/pve2/apt/versions", {"Version": "9.2.12", "OldVersion": "9.2.11"}
    package = {"CurrentState": "Installed", "ManagerVersion": "9.2.11/1"} | versions
    slowed = infrastructure_scenario(
        "", set_row(path, "Package", "pve-manager", **package), delay_response(path, 9)
    )
    first, _ = run_scenario(slowed, monkeypatch)
    assert "updates on pve2: no response in time" in first.text
    second = call_tool("list_infrastructure")
    assert "Updates are available on pve2: pve-manager" in second.text
    assert "no response" not in second.text


def test_a_fixed_problem_is_not_reported_by_the_next_call(monkeypatch: Patch) -> None:
    broken = [
        REPLICATION_JOBS,
        use_health_recording("replication", "failing"),
        use_health_recording("services", "pvestatd fails"),
        set_node_certificate(DEFAULT_CERT, 3),
    ]
    first, replay = run_scenario(infrastructure_scenario("", *broken), monkeypatch)
    assert first.text.count("WARNING") == 4
    for path in [path for path in replay.before if path.startswith("/nodes/pve1/")]:
        del replay.before[path]
    assert "WARNING" not in call_tool("list_infrastructure").text


def test_slowly_changing_data_is_cached_between_calls(cluster: Cluster, call: Call) -> None:
    call("list_infrastructure")
    first = {path for _, path in cluster.sent}
    cluster.sent.clear()
    call("list_infrastructure")
    again = {path for _, path in cluster.sent}
    cached_paths = (
        "/time",
        "/apt/versions",
        "/certificates/info",
        "/services",
        "/metadata?scope=versions",
    )
    cached_paths += (
        "/disks/list",
        "/disks/lvmthin",
        "/disks/zfs",
        "/storage",
        "/access/users?full=1",
    )
    cached_paths += ("/tasks?source=all&limit=2000", "/ceph/status", "/san/status")
    assert {path for path in first if path.endswith(cached_paths)} == first - again
    assert len(first - again) == len(cached_paths)


def test_an_exception_in_a_worker_thread_becomes_a_logged_proxmox_error(
    configured: dict[str, str], caplog: pytest.LogCaptureFixture
) -> None:
    api = ProxmoxClient(Settings.parse(configured)).api
    assert isinstance(wait_for_result(api.submit(divmod, 1, 0), 5), ProxmoxError)
    assert wait_for_result(api.submit(int, 5), 5) == 5
    assert "ZeroDivisionError" in caplog.text


def test_a_request_that_timed_out_in_the_queue_is_sent_by_the_next_tool_call(
    cluster: Cluster, configured: dict[str, str], nodes_response_gate: Event
) -> None:
    api = ProxmoxClient(Settings.parse(configured)).api
    first, nodes = ClusterReader(api), Endpoint("nodes", cache_ttl=HANG_TIMEOUT, timeout=0.1)
    first.prefetch(nodes, replace(VERSION, timeout=0.1))
    wait_for(lambda: cluster.sent)
    assert first.fetch_error(nodes)
    assert first.fetch_error(VERSION)
    nodes_response_gate.set()
    second, nodes = ClusterReader(api, HANG_TIMEOUT), replace(nodes, timeout=HANG_TIMEOUT)
    assert second.fetch_dict(replace(VERSION, timeout=HANG_TIMEOUT))["version"] == "9.1.2"
    assert second.fetch_list(nodes) == [{"node": "pve1"}]
    assert [path for _, path in cluster.sent] == ["/api2/json/nodes", "/api2/json/version"]


def test_a_timeout_in_one_tool_call_does_not_cancel_a_shared_request(
    configured: dict[str, str], nodes_response_gate: Event
) -> None:
    api = ProxmoxClient(Settings.parse(configured)).api
    first, second = ClusterReader(api), ClusterReader(api, HANG_TIMEOUT)
    first.prefetch(NODES, replace(VERSION, timeout=0.1))
    second.prefetch(replace(VERSION, timeout=HANG_TIMEOUT))
    assert first.fetch_error(VERSION)
    nodes_response_gate.set()
    assert second.fetch_dict(VERSION)["version"] == "9.1.2"


RENEWED_VERSION = replace(VERSION, max_age=0)


def test_the_last_response_outlasts_failed_renewals_but_not_its_lifetime(monkeypatch):
    clock, cache = Clock(0), ResponseCache()
    monkeypatch.setattr("src.transport.cache.time", clock)
    cache.get_or_send_request(RENEWED_VERSION, "", Future).response.set_result("first")
    clock.sleep(VERSION.cache_ttl - 1)
    for _ in range(2):
        renewal = cache.get_or_send_request(RENEWED_VERSION, "", Future).response
        assert cache.get_response(VERSION) == "first"
        renewal.set_exception(ProxmoxError("failed"))
        assert cache.get_response(VERSION) == "first"
    clock.sleep(2)
    assert cache.get_response(VERSION) is None


def test_renewals_keep_only_one_earlier_response():
    cache, responses = ResponseCache(), []
    for number in range(3):
        response = cache.get_or_send_request(RENEWED_VERSION, "", Future).response
        response.set_result(number)
        responses.append(weakref.ref(response))
    gc.collect()
    assert cache.get_response(VERSION) == 2
    assert responses[0]() is None


def test_a_response_is_released_once_its_lifetime_has_passed(monkeypatch: Patch) -> None:
    clock, cache = Clock(0), ResponseCache()
    monkeypatch.setattr("src.transport.cache.time", clock)

    def respond():
        response = Future()
        response.set_result({"version": "9.1.2"})
        return response

    response = weakref.ref(cache.get_or_send_request(VERSION, "", respond).response)
    cache.evict_expired()
    assert response() is not None
    clock.sleep(VERSION.cache_ttl)
    cache.evict_expired()
    assert response() is None


def test_a_cancelled_call_does_not_end_the_shared_lookup_of_the_time_zone(proxmox):
    proxmox.add_node("pve1")
    proxmox.responses["nodes/pve1/time"] = {"timezone": "Europe/Paris"}
    cancelled = ClusterReader(ProxmoxClient().api.with_cancellation(lambda: True))
    assert cancelled.prefetch_time_zone().result().name == "Europe/Paris"
