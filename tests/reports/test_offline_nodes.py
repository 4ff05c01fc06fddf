"""Test what the answers say about an offline node."""

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import START, add_rrd_gap
from tests.support.faults import PVE3_OFFLINE, add_finished_task
from tests.support.outcomes import Outcome
from tests.support.overrides import set_resource, set_response, set_row
from tests.support.periods import list_section, replay_state
from tests.support.scenarios import healthy_recording
from tests.support.tasks import DAY, HOUR

EMPTY_NODE_OFFLINE = set_row("/nodes", "node", "pve4", status="offline")
MAY_RUN_ON = (
    "An offline node may still be running its machines, unless HA has fenced it. Check power, "
    "console and network before any reset."
)


def list_requested_paths(monkeypatch, *overrides):
    cluster = ChangingCluster(healthy_recording(*overrides))
    cluster.start(monkeypatch)
    new_client().get_all_machines()
    return {exchange.path for exchange in cluster.exchanges}


@pytest.mark.parametrize("arguments", [{}, {"details": True}], ids=str)
@pytest.mark.parametrize(
    ("override", "node"), [(PVE3_OFFLINE, "pve3"), (EMPTY_NODE_OFFLINE, "pve4")]
)
def test_a_list_without_filters_reports_an_offline_node_once(ask, arguments, override, node):
    problems = list_section(ask(override, tool="list_machines", **arguments), "Problems")
    (problem,) = [line for line in problems if "is offline" in line]
    assert problem.startswith(f"CRITICAL: Node {node} is offline.")


def test_an_offline_node_may_still_be_running_its_machines(ask):
    assert ask(PVE3_OFFLINE).data["attention"][0].endswith(MAY_RUN_ON)


def test_a_node_that_went_offline_after_a_bulk_shutdown_may_be_meant_to_be_off(ask):
    shutdown = add_finished_task("stopall", "", 12, node="pve3")
    problem = ask(PVE3_OFFLINE, shutdown).data["attention"][0]
    assert problem.endswith("If it should be running, check power and console.")
    assert "may still be running" not in problem


@pytest.mark.parametrize("arguments", [{"node": "pve1"}, {"name": "100"}], ids=str)
def test_a_list_of_other_machines_does_not_report_it(ask, arguments):
    answer = ask(PVE3_OFFLINE, tool="list_machines", **arguments)
    assert "pve3" not in " ".join(list_section(answer, "Problems"))


def test_the_problem_needs_no_further_request(monkeypatch):
    assert list_requested_paths(monkeypatch, PVE3_OFFLINE) < list_requested_paths(monkeypatch)


def test_the_tasks_of_an_offline_node_are_not_mentioned_for_an_unrelated_machine(ask):
    without_job = set_response("/cluster/backup", [])
    text = ask(PVE3_OFFLINE, without_job, tool="list_machines", name="web").text
    assert "task" not in text


def end_metrics(node, at):
    return add_rrd_gap(node, at, DAY, {})


@pytest.mark.parametrize("call", [{}, {"tool": "list_machines", "name": "103"}], ids=str)
def test_the_finding_says_when_contact_was_lost(monkeypatch, call):
    text = replay_state(monkeypatch, "failover/quorum-lost", 0, **call).text
    assert "Node pve2 is offline. The metrics of pve2 ended at about 06:34" in text
    assert "The metrics of pve1" not in text  # it ran a bulk shutdown


def test_nodes_that_were_lost_at_different_times_stay_one_finding(ask):
    offline = PVE3_OFFLINE, set_row("/nodes", "node", "pve2", status="offline")
    assert (
        "Nodes pve2, pve3 are offline. The metrics of pve2 ended at about 18:00 (1 h ago). "
        "The metrics of pve3 ended at about 18:30 (33 min ago)."
    ) in ask(*offline, end_metrics("pve2", 0), end_metrics("pve3", 1800)).text


NO_END = {
    "no rows": set_response("/nodes/pve3/rrddata?timeframe=day", []),
    "a failed request": set_response("/nodes/pve3/rrddata?timeframe=day", None, 596),
    "only empty rows": end_metrics("pve3", -DAY),
    "a task after the last metrics": end_metrics("pve3", -10 * HOUR),
}


@pytest.mark.parametrize("state", NO_END)
def test_no_time_is_given_unless_the_rrd_data_shows_the_end(ask, state):
    assert "Node pve3 is offline. Affected" in ask(PVE3_OFFLINE, NO_END[state]).text


NO_FAILOVER = "HA does not manage the machine, so it will not fail over, even if it is replicated."


@pytest.mark.parametrize(
    ("state", "advice"),
    [
        (None, NO_FAILOVER),
        ("ignored", NO_FAILOVER),
        ("freeze", "The machine is in HA state freeze, in which HA does not recover it."),
        ("error", "The machine is in HA state error, in which HA does not recover it."),
        ("started", "If HA manages the machine, call list_machines in 3 minutes."),
        ("fence", "If HA manages the machine, call list_machines in 3 minutes."),
    ],
)
def test_a_refused_start_says_whether_the_machine_fails_over(ask, state, advice):
    offline = set_resource("node/pve3", status="offline"), set_resource("qemu/401", hastate=state)
    answer = ask(*offline, tool="start_machine", expect=Outcome.ERROR, vm_id=401, node="pve3")
    assert answer.text.endswith(f"Nothing was sent. {MAY_RUN_ON} {advice}")


def test_coarse_rrd_data_gives_a_range_for_the_loss_of_contact(ask):
    rows = [
        {"time": START + at} | ({"cpu": 0.1} if at <= 0 else {})
        for at in range(-5 * HOUR, HOUR + 1, 1800)
    ]
    text = ask(PVE3_OFFLINE, set_response("/nodes/pve3/rrddata?timeframe=day", rows)).text
    assert "The metrics of pve3 ended between 17:30 and 18:30" in text


@pytest.mark.parametrize("state", ["stopped", "error"])
def test_ha_is_not_said_to_be_moving_a_machine_of_a_removed_node(ask, state):
    orphan = set_resource("qemu/401", node="pve9", status="unknown", hastate=state)
    text = ask(orphan, tool="start_machine", expect=Outcome.ERROR, vm_id=401, node="pve9").text
    assert "Node pve9 is no longer in the cluster, and HA may move VM 401" in text
    assert "HA does not move a guest that Datacenter > HA shows as disabled or in state" in text


def test_only_the_files_of_a_removed_nodes_guests_without_ha_are_to_be_moved(ask):
    orphan = {"type": "qemu", "node": "pve9", "status": "unknown"}
    text = ask(
        set_resource("qemu/950", vmid=950, **orphan),
        set_resource("qemu/951", vmid=951, hastate="started", **orphan),
    ).text
    assert "move /etc/pve/nodes/pve9/qemu-server/950.conf to the matching" in text
    assert "951.conf" not in text
