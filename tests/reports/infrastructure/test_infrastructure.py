"""Test that list_infrastructure reports the cluster's problems and the checks that did not run."""

from collections.abc import Iterator

import pytest

from src.diagnostics.rules.base import Finding, Rule, RuleContext, Severity, Topic
from src.diagnostics.rules.registry import ALL_RULES
from tests.support.mcp_client import Patch
from tests.support.outcomes import Outcome
from tests.support.overrides import (
    NODES,
    Override,
    set_machine,
    set_resource,
    set_response,
    set_row,
)
from tests.support.replay import Row
from tests.support.scenarios import (
    NOW,
    build_scenarios_by_recording,
    healthy_scenario,
    infrastructure_scenario,
    remove_shared_storage,
)
from tests.support.tasks import DAY
from tests.support.transcripts import assert_golden, run_scenario

TOOL = "list_infrastructure"
SCENARIOS = build_scenarios_by_recording(
    TOOL,
    "daemon-hung",
    "lists",
    "lists-wrong-secret",
    "no-quorum",
    "9.2/entry-node-dies",
    "9.2/lists",
    "9.2/lists-none",
    "9.2/node-dies",
)


def add_scenario(title: str, *overrides: Override) -> None:
    """Add a scenario for the healthy cluster with these overrides."""
    SCENARIOS["9.2/lists"].append(healthy_scenario(title, TOOL, *overrides))


def keep_only_node_resources(recorded: Row) -> None:
    """Simulate a token without VM.Audit and Datastore.Audit, which sees only the node resources."""
    resources = recorded["before"]["/cluster/resources"]
    resources["data"] = [entry for entry in resources["data"] if entry["type"] == "node"]
    for node in NODES:
        set_response(f"/nodes/{node}/qemu", [])(recorded)
        set_response(f"/nodes/{node}/lxc", [])(recorded)
    permissions = {path: {"Sys.Audit": 1} for path in ("/", "/access", "/nodes")}
    set_response("/access/permissions", permissions)(recorded)


def remove_pvestatd_metrics(recorded: Row) -> None:
    """Simulate that pvestatd provides no node metrics, so that /nodes has only the node names."""
    for entry in recorded["before"]["/nodes"]["data"]:
        node = entry["node"]
        entry.clear()
        entry |= {"node": node, "type": "node", "status": "unknown"}
        # Proxmox reports a CPU usage of 0 for the first status request.
        recorded["before"][f"/nodes/{node}/status"]["data"]["cpu"] = 0


OLD_FAILED_TASK = {"type": "qmigrate", "status": "migration aborted", "endtime": NOW - 2 * DAY}
CEPH_WARNING = {
    "status": "HEALTH_WARN",
    "checks": {"OSD_DOWN": {"summary": {"message": "1 osds down"}}},
}
HA_STATUS_PATH = "/cluster/ha/status/current"
NEARLY_FULL_USAGE = {"used": 9 << 30, "total": 10 << 30}
FULL_NODE_STATUS = {
    "memory": NEARLY_FULL_USAGE,
    "swap": NEARLY_FULL_USAGE,
    "rootfs": NEARLY_FULL_USAGE,
    "pveversion": "pve-manager/9.1.2/9d43",
}
add_scenario(
    "many problems at once",
    remove_shared_storage,
    set_row("/nodes", "node", "pve3", status="unknown"),
    set_row("/nodes/pve1/disks/zfs", "name", "rpool", health="DEGRADED"),
    set_row("/cluster/backup", "id", "backup-nightly", exclude="100"),
    set_row(
        HA_STATUS_PATH,
        "id",
        "lrm:pve2",
        status="pve2 (old timestamp - dead?, Thu Nov 26 13:00:00 2026)",
    ),
    set_response("/cluster/ceph/status", {"health": CEPH_WARNING}),
    set_response("/nodes/pve1/status", FULL_NODE_STATUS),
    set_resource("qemu/103", status="paused"),  # paused by a running task
    set_row("/cluster/tasks", "upid", "1", id="103", node="pve1", type="qmsuspend", starttime=NOW),
    set_resource("qemu/104", lock="backup"),  # locked by a running task
    set_row("/cluster/tasks", "upid", "2", id="104", node="pve1", type="vzdump", starttime=NOW),
    set_row("/cluster/tasks", "upid", "3", id="105", node="pve1", **OLD_FAILED_TASK),
    set_resource("qemu/100", status="io-error"),
    set_resource("qemu/300", status="guest-panicked"),
    set_machine("lxc/200", disk=95, maxdisk=100),
    set_resource("node/pve2", hastate="maintenance"),
    set_resource("storage/pve2/local", status="unknown"),
    set_row("/nodes/pve2/storage", "storage", "local", active=0),
)
add_scenario(
    "HA is disarmed, and pve2 has just died",
    set_row(HA_STATUS_PATH, "id", "fencing", **{"armed-state": "disarmed"}),
    set_response("/nodes/pve2/status", None, 595, "No route to host"),
    set_response("/nodes/pve2/tasks?source=all", None, 595, "No route to host"),
)
add_scenario("the token may not see machines and storages", keep_only_node_resources)
add_scenario(
    "pvestatd has stopped, so only the nodes' own metrics are available",
    remove_shared_storage,
    remove_pvestatd_metrics,
)
add_scenario(
    "the request for /cluster/resources fails", set_response("/cluster/resources", None, 500)
)


@pytest.mark.parametrize("name", SCENARIOS)
def test_list_infrastructure_reports_problems_and_unchecked_items(
    monkeypatch: Patch, name: str
) -> None:
    assert_golden(f"{TOOL}/{name}", SCENARIOS[name], monkeypatch)


def test_a_malformed_response_leaves_only_its_subject_unchecked(ask) -> None:
    answer = ask(set_response("/cluster/ceph/status", {"health": "?"}), expect=Outcome.CRASH)
    assert not answer.data["attention"]
    gaps = set(answer.data["not_seen"]) - set(ask().data["not_seen"])
    assert gaps == {"Ceph: unexpected response from Proxmox, see the server log"}


def test_findings_are_kept_if_their_rule_later_raises_an_exception(monkeypatch: Patch) -> None:
    def failing_rule(_: RuleContext) -> Iterator[Finding]:
        yield from (Finding(Severity.NOTICE, f"Trouble {number}.") for number in range(30))
        raise KeyError("odd")

    monkeypatch.setattr(
        "src.reports.infrastructure.report.ALL_RULES",
        [*ALL_RULES, Rule("the rest", Topic.CLUSTER, failing_rule)],
    )
    result, _ = run_scenario(infrastructure_scenario(""), monkeypatch, Outcome.CRASH)
    lines = result.data["attention"]
    assert lines == [f"NOTICE: Trouble {number}." for number in range(30)]
    assert "the rest: unexpected response" in result.text
