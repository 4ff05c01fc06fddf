"""Test that hanging endpoints do not delay a call beyond its deadline."""

import pytest

from tests.support.faults import delay_response
from tests.support.mcp_client import Patch
from tests.support.replay import ENVIRON
from tests.support.scenarios import healthy_scenario, infrastructure_scenario
from tests.support.transcripts import run_scenario


def test_hanging_endpoints_are_awaited_concurrently(monkeypatch: Patch) -> None:
    slow = [delay_response(f"/nodes/pve2/{path}", 60) for path in ("apt/versions", "status")]
    answer, replay = run_scenario(infrastructure_scenario("", *slow), monkeypatch)
    assert "live node metrics, updates on pve2: no response in time" in answer.text
    assert replay.clock.now < 11


@pytest.mark.parametrize("hanging", [("/nodes",), ("/nodes", "/cluster/status")])
@pytest.mark.parametrize("urls", ["https://pve1.lan", "https://pve1.lan, https://pve2.lan"])
def test_a_list_ends_after_ten_seconds_if_the_nodes_cannot_be_listed(
    monkeypatch: Patch, urls: str, hanging: tuple[str, ...]
) -> None:
    monkeypatch.setitem(ENVIRON, "PROXMOX_URL", urls)
    for tool in ("list_infrastructure", "list_machines", "list_storage"):
        scenario = healthy_scenario("", tool, *(delay_response(path, 60) for path in hanging))
        answer, replay = run_scenario(scenario, monkeypatch)
        assert replay.clock.now < 12.1
        assert answer.text.startswith("Proxmox did not respond in time")
