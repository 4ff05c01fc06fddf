"""Test that problems with HA, quorum, the QDevice and node clocks are reported."""

import pytest

from tests.support.faults import PVE3_OFFLINE, STANDALONE, finished_task
from tests.support.mcp_client import Patch
from tests.support.overrides import (
    Override,
    answer,
    everywhere,
    health,
    resource,
    response_for,
    row,
)
from tests.support.replay import Row
from tests.support.scenarios import Scenario, healthy_scenario, overview
from tests.support.tasks import DAY
from tests.support.transcripts import assert_golden, assert_no_findings, play

HA_STATUS = "/cluster/ha/status/current"


def clock_offset(node: str, seconds: int) -> Override:
    """Set a node's clock `seconds` ahead of pve1's."""
    return answer(f"/nodes/{node}/time", {"time": 1797534019 + seconds})


def ha_timestamp(daemon: str, state: str) -> Override:
    """Set the state that HA reports with a daemon's timestamp."""
    return row(HA_STATUS, "id", daemon, status=f"pve2 ({state}, Thu Dec 17 20:03:20 2026)")


def no_ha_resources(recorded: Row) -> None:
    """Remove all resources from the HA status."""
    response = response_for(recorded, HA_STATUS)
    response["data"] = [entry for entry in response["data"] if entry["type"] != "service"]


def stop_corosync(recorded: Row) -> None:
    """Make pve1 list no other node, like a standalone host, but keep their guests' configs."""
    for path in ("/nodes", "/cluster/resources"):
        response = recorded["before"][path]
        response["data"] = [
            entry
            for entry in response["data"]
            if entry["type"] in ("qemu", "lxc") or entry["node"] == "pve1"
        ]
    STANDALONE(recorded)
    NO_QUORUM(recorded)


LRM_DEAD = "old timestamp - dead?, watchdog standby"
LRM_TIME_DRIFT = "detected time drift!, watchdog standby"
SYNCED_CLOCKS = everywhere("time", health("time", "Europe"))  # pve1 reports 1797534019
NO_QUORUM = row(HA_STATUS, "id", "quorum", quorate=0, status="No quorum on node 'pve1'!")
SCENARIOS = {
    "qdevice": [
        overview("the QDevice host does not respond", health("qdevice", "the QNetd host")),
    ],
    "ha-restarts": [
        overview(
            "HA restarted a VM",
            *(finished_task("qmstart", 400, n, node="pve3") for n in (300, 30)),
        ),
    ],
    "ha-clocks": [
        overview(
            "the clocks agree, and an HA daemon is dead",
            ha_timestamp("lrm:pve2", LRM_DEAD),
            SYNCED_CLOCKS,
            clock_offset("pve2", 1),
        ),
        overview(
            "a clock is behind",
            ha_timestamp("lrm:pve2", LRM_DEAD),
            SYNCED_CLOCKS,
            clock_offset("pve2", -95),
        ),
        overview(
            "a clock is ahead",
            ha_timestamp("lrm:pve2", LRM_TIME_DRIFT),
            SYNCED_CLOCKS,
            clock_offset("pve2", 30),
        ),
    ],
    "no-quorum": [
        overview(
            "pve1 has lost contact with the other nodes",
            health("no-quorum"),
            *(row("/nodes", "node", "pve1", uptime=30 * DAY), PVE3_OFFLINE, NO_QUORUM),
            ha_timestamp("lrm:pve1", LRM_DEAD),
        ),
        overview("corosync is not running on pve1", stop_corosync),
        healthy_scenario(
            "corosync is not running, and a machine on another node is listed",
            "list_machines",
            stop_corosync,
            name="db",
        ),
        healthy_scenario(
            "corosync is not running, and a machine on another node is started",
            "start_machine",
            stop_corosync,
            vm_id=300,
            node="pve2",
        ),
    ],
    "removed-node": [
        overview(
            "a removed node still has two machines",
            resource("qemu/105", node="pve9"),
            resource("lxc/204", node="pve9"),
        ),
    ],
}
HEALTHY_SCENARIOS = [
    overview("qdevice: healthy", health("qdevice", "healthy")),
    overview(
        "ha: a node was removed",
        row(HA_STATUS, "id", "lrm:pve9", type="lrm", node="pve9", status=LRM_DEAD),
    ),
    overview("ha: no resources", no_ha_resources, ha_timestamp("lrm:pve2", LRM_DEAD)),
    overview(
        "ha: a live migration",
        finished_task("qmstart", 400, 300),
        finished_task("qmigrate", 400, 30),
        finished_task("qmstart", 400, 30, node="pve3"),
    ),
    overview("ha: not in use", answer(HA_STATUS, [{"type": "quorum", "quorate": 1}])),
    overview(
        "ha: a resource is recovered from a removed node",
        resource("qemu/100", node="pve9", hastate="started"),
    ),
]


@pytest.mark.parametrize("name", SCENARIOS)
def test_ha_and_quorum_problems_are_reported(monkeypatch: Patch, name: str) -> None:
    assert_golden(f"health/{name}", SCENARIOS[name], monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_harmless_conditions_are_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert_no_findings(scenario, monkeypatch)


@pytest.mark.parametrize("node", ["pve1", "pve2"], ids=["the answering node", "the late node"])
def test_without_a_clock_an_old_timestamp_may_be_a_late_clock(
    monkeypatch: Patch, node: str
) -> None:
    late = *(clock_offset(name, -95) for name in ("pve2", "pve3")), clock_offset("pve1", 0)
    missing = answer(f"/nodes/{node}/time", None, 500, "got timeout")
    scenario = overview("", ha_timestamp("lrm:pve2", LRM_DEAD), *late, missing)
    (finding,) = play(scenario, monkeypatch)[0].data["attention"]
    assert "A late clock looks the same" in finding
    assert "chronyc tracking" in finding
