"""Test a node whose pvedaemon is down while its pveproxy still responds."""

from unittest.mock import Mock

import pytest

from src.client import ProxmoxClient
from src.cluster.nodes.nodes import SEND_TIMEOUT, probe_daemon_refusing
from src.transport.errors import WithheldError
from src.transport.reader import ClusterReader
from tests.support.faults import PVE3_OFFLINE, add_finished_task, delay_response
from tests.support.overrides import set_response
from tests.support.replay import Replay
from tests.support.scenarios import healthy_recording
from tests.support.storage_series import replay_host

LISTS = ("disks/zfs", "lxc")


def refuse(*paths, node="pve3", reason="Connection refused"):
    return [set_response(f"/nodes/{node}/{path}", None, 595, reason) for path in paths]


def test_a_host_that_refuses_both_lists_is_unresponsive(monkeypatch):
    problem = replay_host(monkeypatch, *refuse(*LISTS, node="pve")).data["attention"][0]
    assert problem.startswith("CRITICAL: Node pve is not responding to some or all requests.")
    assert "systemctl status pveproxy pvedaemon" in problem
    assert "stuck" not in problem


@pytest.mark.parametrize("path", LISTS)
def test_one_refusal_is_no_problem(ask, path):
    pools = set_response("/nodes/pve3/disks/zfs", [])  # or the replay would copy the other error
    assert ask(pools, *refuse(path)).data["attention"] == []


def test_refusals_during_a_shutdown_are_not_critical(ask):
    shutdown = add_finished_task("stopall", "", 1, node="pve3")
    (problem,) = ask(*refuse(*LISTS), shutdown).data["attention"]
    assert problem.startswith("NOTICE: Node pve3 is shutting down or rebooting.")


@pytest.mark.parametrize("loss", [PVE3_OFFLINE, *refuse("status", reason="No route to host")])
def test_a_lost_node_keeps_its_one_finding(ask, loss):
    problems = ask(loss, *refuse(*LISTS, reason="No route to host")).data["attention"]
    assert problems == ask(loss).data["attention"]
    assert sum("Node pve3 is" in problem for problem in problems) == 1


def test_a_daemon_that_returns_errors_is_not_unresponsive(ask):
    errors = (set_response(f"/nodes/pve3/{path}", None, 500, "got timeout") for path in LISTS)
    assert ask(*errors).data["attention"] == []


def test_the_probe_does_not_wait_for_a_pool_list_that_the_gate_withholds(monkeypatch):
    replay = Replay(healthy_recording(delay_response("/nodes/pve3/disks/zfs", 25)), 0)
    replay.start(monkeypatch)
    reader = ClusterReader(ProxmoxClient().api)
    # A replay runs each request to its end at once, so its gate never has one that is waiting.
    monkeypatch.setattr(reader.api.gate, "find_reason_for_wait", lambda _: Mock(WithheldError))
    assert not probe_daemon_refusing(reader, "pve3")
    assert replay.clock.now == pytest.approx(SEND_TIMEOUT, abs=0.1)  # on the virtual clock
    assert not list(reader.gaps)
