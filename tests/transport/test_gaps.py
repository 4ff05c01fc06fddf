"""Test that "Not checked" names the real obstacle, and gives advice that works."""

import pytest

from src.models import ProxmoxError
from src.text.times import MINUTE
from src.transport.endpoint import NO_GAP, Endpoint
from src.transport.errors import Obstacle, WithheldError
from src.transport.gaps import GapLog
from tests.support.cluster import build_stub_reader
from tests.support.faults import delay_response
from tests.support.mcp_client import Patch, call_tool
from tests.support.overrides import set_response
from tests.support.periods import list_section
from tests.support.scenarios import healthy_scenario, infrastructure_scenario
from tests.support.transcripts import run_scenario

DISK_LIST_PATH = "/nodes/pve1/disks/list"


@pytest.mark.parametrize(
    ("status", "reason"), [(429, "Too Many Requests"), (503, "Service Unavailable")]
)
def test_a_refusal_by_a_proxy_is_not_a_timeout_or_a_dead_node(
    monkeypatch: Patch, status: int, reason: str
) -> None:
    paths = ("/nodes/pve1/status", "/nodes/pve1/disks/zfs", "/nodes/pve1/storage", DISK_LIST_PATH)
    refusals = [set_response(path, None, status, reason) for path in paths]
    result, replay = run_scenario(infrastructure_scenario("", *refusals), monkeypatch)
    assert f'A proxy or another service answered "{status} {reason}"' in result.text
    assert "no response in time" not in result.text
    assert not result.data["attention"]
    for path in paths:
        del replay.before[path]
    assert reason not in call_tool("list_infrastructure").text  # no refusal was cached


def test_the_advice_after_a_disk_timeout_matches_the_cache(monkeypatch: Patch) -> None:
    scenario = healthy_scenario("", "list_storage", delay_response(DISK_LIST_PATH, 60))
    result, replay = run_scenario(scenario, monkeypatch)
    assert "call list_storage in 10 minutes" in result.text
    assert "in a minute" not in result.text
    del replay.before[DISK_LIST_PATH]
    replay.clock.sleep(10 * MINUTE)
    assert "Not checked" not in call_tool("list_storage").text


def test_a_node_whose_pvedaemon_answers_other_requests_is_slow_not_dead(monkeypatch: Patch) -> None:
    """The request for ZFS pools is stuck behind the storage list, in the same pvedaemon worker."""
    delays = [delay_response(f"/nodes/pve1/{path}", 12) for path in ("storage", "disks/zfs")]
    result, _ = run_scenario(infrastructure_scenario("", *delays), monkeypatch)
    (finding,) = result.data["attention"]
    assert finding.startswith("WARNING: The storage list timed out on pve1")
    # The list of disks would take the last worker, so it waits.
    assert "ZFS pools, disk health, storage status on pve1: no response in time" in result.text


def test_old_cached_responses_do_not_hide_a_hung_pvedaemon(monkeypatch: Patch) -> None:
    _, replay = run_scenario(infrastructure_scenario(""), monkeypatch)
    for path in ("storage", "disks/zfs", "qemu", "lxc"):
        replay.before[f"/nodes/pve1/{path}"] = {"status": 200, "hangs": True}
    replay.clock.sleep(MINUTE)  # the services, disks and thin pools are still cached
    assert "CRITICAL: Node pve1 is not responding" in call_tool("list_infrastructure").text


def test_a_failed_request_is_a_gap_unless_its_endpoint_is_optional():
    error = ProxmoxError("internal error", status=500)
    reader = build_stub_reader({}, {"new": error, "extra": error})
    reader.fetch(Endpoint("extra", NO_GAP))
    assert list(reader.gaps) == []
    reader.fetch(Endpoint("new"))
    assert [(gap.subject, gap.reason) for gap in reader.gaps] == [
        ("some details", "internal error")
    ]


@pytest.mark.parametrize(
    ("path", "subject"),
    [
        ("/nodes/pve3/qemu/400/agent/get-fsinfo", "file systems of VMs"),
        ("/nodes/pve3/qemu/400/pending", "pending changes"),
        ("/nodes/pve3/qemu/400/snapshot", "snapshots"),
        ("/nodes/pve3/qemu/400/status/current", "live machine status"),
        ("/cluster/ha/rules", "HA rules"),
        ("/access/permissions", "the token's privileges"),
    ],
)
def test_the_list_for_a_node_names_the_details_that_it_could_not_read(ask, path, subject):
    answer = ask(set_response(path, None, 500, "got timeout"), tool="list_machines", node="pve3")
    assert list_section(answer, "Not checked")[0].startswith(subject)


@pytest.mark.parametrize("obstacle", [Obstacle.DISK_QUERIES, Obstacle.QUERY_LOST_TWICE])
def test_a_withheld_request_says_once_that_the_figures_are_old(obstacle):
    gaps = GapLog()
    gaps.add("disk health", WithheldError("pve1", obstacle), "pve1")
    gaps.mark_outdated("disk health", "pve1", 60)
    (gap,) = gaps
    assert gap.reason.count("any figures shown are old") == 1
