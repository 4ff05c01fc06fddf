"""Test what a list of machines says about an offline node."""

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.faults import PVE3_OFFLINE
from tests.support.overrides import set_response, set_row
from tests.support.periods import list_section
from tests.support.scenarios import healthy_recording

EMPTY_NODE_OFFLINE = set_row("/nodes", "node", "pve4", status="offline")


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
