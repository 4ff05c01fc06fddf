"""Test that problems with HA, quorum, the QDevice and node clocks are reported."""

import pytest

from tests.support.faults import PVE3_OFFLINE, STANDALONE, add_finished_task
from tests.support.mcp_client import Patch
from tests.support.overrides import (
    Override,
    apply_to_all_nodes,
    ensure_response,
    set_machine,
    set_resource,
    set_response,
    set_row,
    set_vm_disks,
    use_health_recording,
)
from tests.support.periods import list_section, replay_everyday
from tests.support.replay import Row
from tests.support.scenarios import Scenario, healthy_scenario, infrastructure_scenario
from tests.support.tasks import DAY, SCHEDULE_PATH
from tests.support.transcripts import assert_golden, assert_no_findings, run_scenario

HA_STATUS_PATH = "/cluster/ha/status/current"


def set_clock_offset(node: str, seconds: int) -> Override:
    """Set a node's clock `seconds` ahead of the recorded time of pve1."""
    return set_response(f"/nodes/{node}/time", {"time": 1797534019 + seconds})


def set_ha_daemon_state(daemon: str, state: str) -> Override:
    """Set the state of an HA daemon, such as "lrm:pve2", in the HA status."""
    return set_row(HA_STATUS_PATH, "id", daemon, status=f"pve2 ({state}, Thu Dec 17 20:03:20 2026)")


def remove_ha_resources(recorded: Row) -> None:
    response = ensure_response(recorded, HA_STATUS_PATH)
    response["data"] = [entry for entry in response["data"] if entry["type"] != "service"]


def stop_corosync(recorded: Row) -> None:
    """Simulate that corosync has stopped on pve1.

    The API then returns pve1 as the only node, but still returns the guests of all nodes.
    """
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
SYNCED_CLOCKS = apply_to_all_nodes(
    "time", use_health_recording("time", "Europe")
)  # pve1 reports 1797534019
NO_QUORUM = set_row(HA_STATUS_PATH, "id", "quorum", quorate=0, status="No quorum on node 'pve1'!")
SCENARIOS = {
    "qdevice": [
        infrastructure_scenario(
            "the QDevice host does not respond", use_health_recording("qdevice", "the QNetd host")
        ),
    ],
    "ha-restarts": [
        infrastructure_scenario(
            "HA restarted a VM",
            *(add_finished_task("qmstart", 400, n, node="pve3") for n in (300, 30)),
        ),
    ],
    "ha-clocks": [
        infrastructure_scenario(
            "the clocks agree, and an HA daemon is dead",
            set_ha_daemon_state("lrm:pve2", LRM_DEAD),
            SYNCED_CLOCKS,
            set_clock_offset("pve2", 1),
        ),
        infrastructure_scenario(
            "a clock is behind",
            set_ha_daemon_state("lrm:pve2", LRM_DEAD),
            SYNCED_CLOCKS,
            set_clock_offset("pve2", -95),
        ),
        infrastructure_scenario(
            "a clock is ahead",
            set_ha_daemon_state("lrm:pve2", LRM_TIME_DRIFT),
            SYNCED_CLOCKS,
            set_clock_offset("pve2", 30),
        ),
    ],
    "no-quorum": [
        infrastructure_scenario(
            "pve1 has lost contact with the other nodes",
            use_health_recording("no-quorum"),
            set_response(SCHEDULE_PATH.format("21:00"), []),  # its nightly job has not been due
            set_row("/nodes", "node", "pve1", uptime=30 * DAY),
            PVE3_OFFLINE,
            NO_QUORUM,
            set_ha_daemon_state("lrm:pve1", LRM_DEAD),
        ),
        infrastructure_scenario("corosync is not running on pve1", stop_corosync),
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
        infrastructure_scenario(
            "a removed node still has two machines",
            set_machine("qemu/105", node="pve9"),
            set_machine("lxc/204", node="pve9"),
        ),
    ],
}
HEALTHY_SCENARIOS = [
    infrastructure_scenario("qdevice: healthy", use_health_recording("qdevice", "healthy")),
    infrastructure_scenario(
        "ha: a node was removed",
        set_row(HA_STATUS_PATH, "id", "lrm:pve9", type="lrm", node="pve9", status=LRM_DEAD),
    ),
    infrastructure_scenario(
        "ha: no resources", remove_ha_resources, set_ha_daemon_state("lrm:pve2", LRM_DEAD)
    ),
    infrastructure_scenario(
        "ha: a live migration",
        add_finished_task("qmstart", 400, 300),
        add_finished_task("qmigrate", 400, 30),
        add_finished_task("qmstart", 400, 30, node="pve3"),
    ),
    infrastructure_scenario(
        "ha: not in use", set_response(HA_STATUS_PATH, [{"type": "quorum", "quorate": 1}])
    ),
    infrastructure_scenario(
        "ha: a resource is recovered from a removed node",
        set_machine("qemu/100", node="pve9", hastate="started"),
    ),
]


@pytest.mark.parametrize("name", SCENARIOS)
def test_ha_and_quorum_problems_are_reported(monkeypatch: Patch, name: str) -> None:
    assert_golden(f"health/{name}", SCENARIOS[name], monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_harmless_conditions_are_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert_no_findings(scenario, monkeypatch)


@pytest.mark.parametrize("node", ["pve1", "pve2"], ids=["the answering node", "the late node"])
def test_the_warning_about_a_dead_ha_daemon_mentions_clock_skew_if_a_clock_is_unreadable(
    monkeypatch: Patch, node: str
) -> None:
    late = *(set_clock_offset(name, -95) for name in ("pve2", "pve3")), set_clock_offset("pve1", 0)
    missing = set_response(f"/nodes/{node}/time", None, 500, "got timeout")
    scenario = infrastructure_scenario(
        "", set_ha_daemon_state("lrm:pve2", LRM_DEAD), *late, missing
    )
    (finding,) = run_scenario(scenario, monkeypatch)[0].data["attention"]
    assert "A late clock looks the same" in finding
    assert "chronyc tracking" in finding


def test_several_nodes_in_maintenance_get_one_notice(ask):
    pve1, pve2 = (set_resource(f"node/{n}", hastate="maintenance") for n in ("pve1", "pve2"))
    (notice,) = ask(pve1, pve2).data["attention"]
    assert notice.startswith("NOTICE: Nodes pve1, pve2 are in HA maintenance")
    assert "ha-manager crm-command node-maintenance disable" in notice
    offline = set_row("/nodes", "node", "pve2", status="offline")
    assert "Node pve1 is in HA maintenance" in " ".join(ask(pve1, pve2, offline).data["attention"])
    assert "maintenance" not in " ".join(ask(pve2, offline).data["attention"])


def test_a_machine_that_ha_cannot_start_yet_is_a_problem(monkeypatch):
    text = replay_everyday(monkeypatch, "failed-back", 0).text
    assert "WARNING: HA wants CT 200 (pihole) on pve1 running, but it is stopped" in text
    assert "HA is active" not in text
    assert "HA recovered VM 100 (dc01), CT 200 (pihole) at 07:26" in text


MAINTENANCE = set_resource("node/pve1", hastate="maintenance")


@pytest.mark.parametrize("call", [{}, {"tool": "list_machines", "node": "pve1"}], ids=str)
def test_one_node_in_maintenance_gets_a_notice_with_its_command(ask, call):
    (notice,) = list_section(ask(MAINTENANCE, **call), "Problems")
    assert notice.startswith("NOTICE: Node pve1 is in HA maintenance")
    assert notice.endswith("run ha-manager crm-command node-maintenance disable pve1.")


def test_a_node_that_is_shutting_down_gets_no_notice_about_maintenance(ask):
    assert "node-maintenance" not in ask(MAINTENANCE, add_finished_task("stopall", "", 1)).text


def test_the_steps_for_the_ha_error_state_end_with_a_start(ask):
    step = "After that, set the state to started"
    assert step in ask(set_machine("qemu/400", hastate="error")).text
    assert step not in ask(set_machine("qemu/400", hastate="fence")).text


@pytest.mark.parametrize(
    ("vm_id", "node", "is_shared", "is_stranded"),
    [(400, "pve3", False, True), (400, "pve3", True, False), (100, "pve1", False, False)],
    ids=["a local disk", "a shared disk", "without HA"],
)
def test_the_details_say_that_ha_cannot_recover_a_local_disk(
    ask, vm_id, node, is_shared, is_stranded
):
    storage = {"type": "storage", "storage": "fast", "node": node, "shared": int(is_shared)}
    state = (
        set_resource(f"storage/{node}/fast", status="available", **storage),
        set_vm_disks(f"qemu/{vm_id}", "fast", node=node),
    )
    answer = ask(*state, tool="list_machines", name=str(vm_id))
    fact = "local disks not replicated, so HA cannot recover the machine on another node"
    assert answer.data["machines"][0].get("replication") == (fact if is_stranded else None)
    assert (fact in answer.text) is is_stranded


def test_a_recovery_is_not_promised_to_end_the_outage(ask):
    assert "is down at least until HA" in ask(set_machine("qemu/400", hastate="recovery")).text


def test_a_guest_may_still_run_until_its_node_is_fenced(ask):
    text = ask(set_machine("qemu/400", hastate="fence")).text
    assert "A guest in this state may be down, and HA moves it only after fencing its node." in text
