"""Test that ProxmoxClient's methods give the values of the tools, and refuse the same input."""

import json
from dataclasses import asdict, fields
from datetime import timedelta

import pytest
from pydantic import TypeAdapter

from src.client import ProxmoxClient
from src.models import Machine, Machines, ProxmoxError, Storages
from tests.support.changing_cluster import ChangingCluster
from tests.support.faults import PVE3_OFFLINE, delay_response
from tests.support.mcp_client import call_tool
from tests.support.outcomes import Outcome
from tests.support.overrides import set_resource, set_response
from tests.support.periods import build_recorded_call
from tests.support.replay import load_recording
from tests.support.scenarios import NOW, healthy_recording

RECORDINGS = {
    "8.4": lambda: load_recording("lists"),
    "9.2": lambda: load_recording("9.2/lists"),
    "9.2 with ZFS": lambda: build_recorded_call("zfs/healthy").recorded,
}
MACHINE_FIELDS = (
    "name",
    "status",
    "cpu",
    "cpus",
    "memory_used",
    "memory_total",
    "pool",
    "tags",
    "ha",
)
NODE_METHODS = ("get_node_resources", "get_storage_status")


@pytest.fixture(params=RECORDINGS)
def client(request, monkeypatch):
    ChangingCluster(RECORDINGS[request.param]()).start(monkeypatch)
    return ProxmoxClient()


@pytest.fixture
def start_cluster(monkeypatch):
    def start_cluster(*overrides):
        cluster = ChangingCluster(healthy_recording(*overrides))
        cluster.start(monkeypatch)
        return cluster

    return start_cluster


def to_row(result, fields):
    row = json.loads(json.dumps(asdict(result)))
    return {field: row[field] for field in fields}


def catch_error(method, *arguments):
    with pytest.raises(ProxmoxError) as caught:
        getattr(ProxmoxClient(), method)(*arguments)
    return str(caught.value)


def test_a_node_has_the_values_of_the_overview(client):
    rows = call_tool("list_infrastructure").data["nodes"]
    for node, row in zip(client.get_nodes(), rows, strict=True):
        assert row["cpu"] is not None
        assert to_row(node, row) == row | {"guest_memory": None}  # it needs the guests' tasks
        assert client.get_node_resources(node.node) == node


def test_a_machine_has_the_values_of_the_list(client):
    rows = call_tool("list_machines").data["machines"]
    assert any(row["cpu"] for row in rows)
    for row in rows:
        if row["vm_id"] != 310:  # 9.2/lists has it only in its node's list
            machine = client.get_machine_status(row["node"], row["vm_id"])
            assert to_row(machine, MACHINE_FIELDS) == to_row(Machine(**row), MACHINE_FIELDS)


def test_a_storage_has_the_values_of_the_list(client):
    rows = call_tool("list_storage").data["storages"]
    assert rows
    for row in rows:
        node = row["nodes"][0]
        (storage,) = (s for s in client.get_storage_status(node) if s.storage == row["storage"])
        assert to_row(storage, row) == row | {"nodes": [node]}


def test_a_node_whose_own_status_has_no_cpu_usage_gets_that_of_the_cluster(start_cluster):
    cluster = start_cluster(set_response("/nodes/pve1/status", {"cpu": 0}))
    (row,) = (row for row in cluster.before["/nodes"]["data"] if row["node"] == "pve1")
    assert ProxmoxClient().get_node_resources("pve1").cpu == round(row["cpu"], 4) > 0


def test_a_machine_has_what_its_own_status_lacks(start_cluster):
    status = {"status": "running", "cpu": 0, "ha": {"managed": 0}}
    start_cluster(
        set_resource("lxc/200", cpu=0.25, pool="lab", hastate="ignored"),
        set_response("/nodes/pve1/lxc/200/status/current", status),
    )
    machine = ProxmoxClient().get_machine_status("pve1", 200)
    assert (machine.cpu, machine.pool, machine.ha) == (0.25, "lab", "ignored")


def test_a_machine_has_an_ha_state_that_only_its_own_status_shows(start_cluster):
    status = {"status": "running", "ha": {"managed": 1, "state": "started"}}
    start_cluster(set_response("/nodes/pve1/lxc/200/status/current", status))
    assert ProxmoxClient().get_machine_status("pve1", 200).ha == "started"


def test_an_id_in_digits_is_accepted(start_cluster):
    start_cluster()
    assert ProxmoxClient().get_machine_status("pve1", "100").vm_id == 100
    assert "already running" in ProxmoxClient().set_machine_state("pve1", "100", "start").message


@pytest.mark.parametrize("vm_id", [True, 100.5, "web", "1e2", "1\u0660\u0660", 99, [100]], ids=repr)
def test_any_other_id_is_refused_as_the_tools_refuse_it(start_cluster, vm_id):
    cluster = start_cluster()
    error = catch_error("get_machine_status", "pve1", vm_id)
    assert error == catch_error("set_machine_state", "pve1", vm_id, "stop")
    answer = call_tool("stop_machine", expect=Outcome.ERROR, node="pve1", vm_id=vm_id)
    assert answer.text.startswith(error)
    assert cluster.exchanges == []


@pytest.mark.parametrize("method", NODE_METHODS)
@pytest.mark.parametrize("node", ["pve9", "PVE1"])
def test_an_unknown_node_is_refused_with_the_names_of_the_nodes(start_cluster, method, node):
    start_cluster()
    expected = call_tool("list_machines", expect=Outcome.ERROR, node="pve9").text.replace(
        "pve9", node
    )
    assert expected.endswith("Known nodes: pve1, pve2, pve3.")
    assert catch_error(method, node) == expected


@pytest.mark.parametrize("method", NODE_METHODS)
def test_an_offline_node_is_called_offline_and_is_not_asked(start_cluster, method):
    cluster = start_cluster(PVE3_OFFLINE)
    assert catch_error(method, "pve3") == (
        "Node pve3 is offline. An offline node may still be running its machines, unless HA has "
        "fenced it. Check power, console and network before any reset."
    )
    assert [exchange.path for exchange in cluster.exchanges] == ["/nodes"]


@pytest.mark.parametrize(
    ("method", "path"), [*zip(NODE_METHODS, ["status", "storage"], strict=True)]
)
def test_a_failed_request_is_raised_and_not_replaced_by_older_values(start_cluster, method, path):
    start_cluster(set_response(f"/nodes/pve1/{path}", None, 500, "got timeout"))
    assert "got timeout" in catch_error(method, "pve1")


def test_the_lists_are_iterable_and_truthy_even_if_empty(start_cluster):
    start_cluster()
    client = ProxmoxClient()
    machines, storages = client.get_all_machines(), client.get_all_storage()
    assert list(machines) == machines.machines != []
    assert list(storages) == storages.storages != []
    empty = client.get_all_machines(tag="nothing")
    assert empty
    assert list(empty) == []


def test_a_slow_node_is_awaited(start_cluster):
    path = "/nodes/pve1/status"
    start_cluster(set_response(path, {"memory": {"used": 5}}), delay_response(path, 15))
    assert ProxmoxClient().get_node_resources("pve1").memory_used == 5


def test_a_list_result_has_a_length_indexes_and_slices(client):
    machines, storages = client.get_all_machines(), client.get_all_storage()
    for result, rows in ((machines, machines.machines), (storages, storages.storages)):
        assert (len(result), result[0], result[:2]) == (len(rows), rows[0], rows[:2])


@pytest.mark.parametrize("result", [Machines("", [], []), Storages("", [], [], [])])
def test_an_empty_result_is_true_and_is_serialised_with_its_fields(result):
    assert result
    assert len(result) == 0
    assert list(asdict(result)) == [field.name for field in fields(result)]
    assert TypeAdapter(type(result)).dump_python(result) == asdict(result)


def test_an_integer_in_a_filter_or_period_is_taken_as_text(monkeypatch):
    ChangingCluster(healthy_recording()).start(monkeypatch)
    client = ProxmoxClient()
    assert [machine.vm_id for machine in client.get_all_machines(name=100)] == [100]
    assert client.get_all_machines(tag=2026, pool=7).machines == []
    start = NOW - 7200
    for method in (client.get_overview, client.get_all_machines):
        period = method(since=start, until=start + 3600).period
        assert (period.since, period.until) == (start, start + 3600)


@pytest.mark.parametrize("argument", ["node", "status", "name", "tag", "pool", "since", "until"])
def test_other_types_in_a_filter_or_period_are_refused(proxmox, argument):
    for value in (timedelta(hours=3), True, False, 1.5, ["web"], []):
        with pytest.raises(ProxmoxError, match=f"Nothing was sent.*: {argument} must be a string"):
            ProxmoxClient().get_all_machines(**{argument: value})


def test_the_overview_refuses_a_timedelta_with_an_example(proxmox):
    with pytest.raises(ProxmoxError, match=r'since must be a string, not timedelta.*"3h"'):
        ProxmoxClient().get_overview(since=timedelta(hours=3))


def test_an_empty_string_is_no_filter_or_period_but_matches_no_node(monkeypatch):
    ChangingCluster(healthy_recording()).start(monkeypatch)
    client = ProxmoxClient()
    result = client.get_all_machines(status="", name="", since="", until="")
    assert (result.total, result.period) == (client.get_all_machines().total, None)
    assert client.get_all_machines(node="").machines == []


@pytest.mark.parametrize("method", ["get_overview", "get_all_machines", "get_all_storage"])
def test_a_report_has_no_layout_in_its_fields(start_cluster, method):
    start_cluster()
    report = getattr(ProxmoxClient(), method)()
    assert "Section(" not in repr(report)
    model = type(report).__bases__[0]
    assert list(asdict(report)) == [field.name for field in fields(model)]


def test_a_list_without_a_node_has_no_section_on_a_reboot(start_cluster):
    start_cluster()
    titles = [section.title for section in ProxmoxClient().get_all_machines().layout.after_rows]
    assert titles == ["Usage over time", "Problems", "Load", "Notes", "Not checked"]


def test_an_empty_node_finds_a_machine_by_its_id_only_for_reading(proxmox):
    proxmox.add_machine(100, "pve2", status="stopped")
    client = ProxmoxClient()
    assert client.get_machine_status("", 100).node == "pve2"
    with pytest.raises(ProxmoxError, match="node must be a node name"):
        client.set_machine_state("", 100, "start")
    assert proxmox.posts == []
