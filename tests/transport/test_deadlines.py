"""Test that hanging endpoints do not delay a call beyond its deadline."""

from datetime import UTC

import pytest

from src.client import ProxmoxClient
from src.settings import Settings
from src.transport.deadlines import CALL_TIMEOUT, LIST_TIMEOUT
from src.transport.endpoint import DETAIL_TIMEOUT, Endpoint
from src.transport.errors import is_timeout
from src.transport.failover import open_reader
from src.transport.reader import ClusterReader
from tests.support.faults import delay_response
from tests.support.mcp_client import Patch
from tests.support.outcomes import Outcome
from tests.support.overrides import set_row
from tests.support.replay import ENVIRON, Replay
from tests.support.scenarios import healthy_scenario, infrastructure_scenario
from tests.support.transcripts import run_scenario


def test_hanging_endpoints_are_awaited_concurrently(monkeypatch: Patch) -> None:
    slow = [delay_response(f"/nodes/pve2/{path}", 60) for path in ("apt/versions", "status")]
    answer, replay = run_scenario(infrastructure_scenario("", *slow), monkeypatch)
    assert (
        "node metrics, past package upgrades, updates on pve2: no response in time" in answer.text
    )
    assert replay.clock.now < 11


@pytest.mark.parametrize("hanging", [("/nodes",), ("/nodes", "/cluster/status")])
@pytest.mark.parametrize("urls", ["https://pve1.lan", "https://pve1.lan, https://pve2.lan"])
def test_a_tool_call_times_out_after_ten_seconds_if_the_node_request_hangs(
    monkeypatch: Patch, urls: str, hanging: tuple[str, ...]
) -> None:
    monkeypatch.setitem(ENVIRON, "PROXMOX_URL", urls)
    for tool in ("list_infrastructure", "list_machines", "list_storage"):
        scenario = healthy_scenario("", tool, *(delay_response(path, 60) for path in hanging))
        answer, replay = run_scenario(scenario, monkeypatch, Outcome.ERROR)
        assert replay.clock.now < 12.1
        assert answer.text.startswith("Proxmox did not respond in time")


def start_replay(monkeypatch, *overrides):
    """Replay the healthy cluster with these overrides. Return a new Api and the replay."""
    replay = Replay(healthy_scenario("", "list_machines", *overrides).recorded)
    replay.start(monkeypatch)
    return ProxmoxClient(Settings.parse(ENVIRON)).api, replay


def test_a_call_waits_only_once_for_the_time_zone_if_the_node_list_hangs(monkeypatch):
    api, replay = start_replay(monkeypatch, delay_response("/nodes", 60))
    reader = ClusterReader(api)
    assert [reader.fetch_time_formatter().zone for _ in range(3)] == [UTC] * 3
    assert replay.clock.now <= DETAIL_TIMEOUT


def test_a_call_after_failover_does_not_wait_for_a_request_to_the_previous_url(monkeypatch):
    monkeypatch.setitem(ENVIRON, "PROXMOX_URL", "https://pve1.lan, https://pve2.lan")
    api, replay = start_replay(monkeypatch, delay_response("/nodes", 60))
    cached_nodes = Endpoint("nodes", cache_ttl=60)
    ClusterReader(api).prefetch(cached_nodes)
    delay_response("/nodes", 0)({"before": replay.before})
    assert ClusterReader(api.with_url(api.settings.urls[1])).fetch_error(cached_nodes) is None


def test_a_loop_of_requests_cannot_extend_the_deadline(monkeypatch):
    api, replay = start_replay(monkeypatch, delay_response("/nodes", 0.2))
    reader = ClusterReader(api)
    errors = [reader.fetch_error(Endpoint(f"nodes?start={number}")) for number in range(200)]
    assert replay.clock.now <= 14
    assert errors[0] is None
    assert not any(map(is_timeout, errors))  # which would point to a hung node
    assert [gap.reason for gap in reader.gaps] == [
        "not requested, because this call had used up its time"
    ]
    assert all(gap.advice.startswith("Try again") for gap in reader.gaps)


def test_a_power_action_sends_and_awaits_late_requests_until_its_own_deadline(monkeypatch):
    api, replay = start_replay(monkeypatch, delay_response("/nodes", 8))
    reader = ClusterReader(api.for_power_action(CALL_TIMEOUT))
    errors = [reader.fetch_error(Endpoint(f"nodes?start={number}")) for number in range(7)]
    assert errors[:6] == [None] * 6
    assert is_timeout(errors[6])
    assert replay.clock.now == pytest.approx(CALL_TIMEOUT)


def test_a_call_that_is_out_of_time_still_uses_the_cache(monkeypatch):
    api, replay = start_replay(monkeypatch)
    cached = Endpoint("nodes", cache_ttl=60)
    ClusterReader(api).fetch(cached)
    reader = ClusterReader(api, timeout=0)
    assert reader.fetch_error(Endpoint("cluster/status")) is None
    replay.clock.sleep(5)
    assert reader.fetch_error(Endpoint("cluster/resources"))
    assert reader.fetch_error(cached) is None


def test_a_slow_first_connection_does_not_use_up_the_short_timeouts(monkeypatch):
    slow = delay_response("/nodes", 5), delay_response("/cluster/tasks", 5.1)
    api, _ = start_replay(monkeypatch, *slow)
    tasks = Endpoint("cluster/tasks", timeout=DETAIL_TIMEOUT)
    assert open_reader(api, LIST_TIMEOUT, [tasks]).fetch_error(tasks) is None


@pytest.mark.parametrize("paths", [("status",), ("disks/zfs", "lxc")])
def test_each_of_many_hung_nodes_is_reported(monkeypatch, paths):
    names = [f"hung{number}" for number in range(8)]
    nodes = [set_row("/nodes", "node", name, status="online") for name in names]
    slow = [delay_response(f"/nodes/{name}/{path}", 60) for name in names for path in paths]
    answer, _ = run_scenario(infrastructure_scenario("", *nodes, *slow), monkeypatch)
    assert answer.data["attention"][0].startswith(f"CRITICAL: Nodes {', '.join(names)} are")


def test_requests_are_still_sent_after_a_list_that_has_waited_for_a_scan(monkeypatch):
    api, replay = start_replay(monkeypatch, delay_response("/nodes", 18))
    monkeypatch.setattr(api.gate, "find_start_after_scan", lambda _: 9)
    reader = ClusterReader(api)
    reader.prefetch(slow_list := Endpoint("nodes"))
    replay.clock.sleep(9.5)
    reader.prefetch(Endpoint("cluster/status"))  # the first late request
    assert reader.fetch_error(slow_list) is None
    assert reader.fetch_error(Endpoint("cluster/resources")) is None
