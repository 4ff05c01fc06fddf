"""Test that no guest agent is asked while replication or a clone may be freezing its VM."""

import pytest

from src.cluster.guests.agent import fetch_file_systems
from src.transport.reader import ClusterReader
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import add_task_at
from tests.support.faults import PVE3_OFFLINE
from tests.support.overrides import ETHERNET, build_file_system, set_guest_agent_data, set_response
from tests.support.replay import load_recording, record_requests
from tests.support.scenarios import NOW, healthy_recording, power_scenario
from tests.support.transcripts import run_scenario

JOB = {"id": "100-0", "guest": 100, "target": "pve2"}
STATUS = "/nodes/pve1/replication"
IDLE = JOB | {"last_sync": NOW - 300, "last_try": NOW - 300, "next_sync": NOW + 600}
NEAR = "a replication that is running or due can pause the guest's writes"
UNKNOWN = "replication can pause the guest's writes, and its status is unknown"
NO_QUORUM = [{"type": "quorum", "quorate": 0}]

STATES = {  # the overrides, and the reason for not asking
    "running": ([set_response(STATUS, [IDLE | {"pid": 4711}])], NEAR),
    "overdue": ([set_response(STATUS, [IDLE | {"next_sync": NOW - 90}])], NEAR),
    "due in 30 s": ([set_response(STATUS, [IDLE | {"next_sync": NOW + 30}])], NEAR),
    "unreadable": ([set_response(STATUS, None, 596, "Connection timed out")], UNKNOWN),
    "not listed": ([set_response(STATUS, [])], UNKNOWN),
    "unreadable jobs": ([set_response("/cluster/replication", None, 596, "Broken pipe")], UNKNOWN),
    "no quorum": ([set_response("/cluster/ha/status/current", NO_QUORUM)], UNKNOWN),
    "due in 50 s": ([set_response(STATUS, [IDLE | {"next_sync": NOW + 50}])], None),
    "not planned": ([set_response(STATUS, [IDLE | {"next_sync": 0}])], None),
    "disabled": ([set_response("/cluster/replication", [JOB | {"disable": 1}])], None),
    "another guest's sync": ([set_response(STATUS, [IDLE, {"guest": 101, "pid": 4711}])], None),
}


def has_asked_agent(urls, vm_id=100):
    return any(f"/qemu/{vm_id}/agent/" in url for url in urls)


@pytest.mark.parametrize("state", STATES)
def test_an_agent_is_asked_only_if_no_sync_is_near(ask, monkeypatch, state):
    overrides, reason = STATES[state]
    urls = record_requests(monkeypatch)
    job = set_response("/cluster/replication", [JOB])
    answer = ask(job, *overrides, tool="list_machines", name="100")
    assert has_asked_agent(urls) is (reason is None)
    assert (f"No IP address is known for VM 100 (web): {reason}" in answer.text) is bool(reason)


@pytest.mark.parametrize("arguments", [{"details": True}, {"name": "10.0.0.12"}])
def test_no_kind_of_list_asks_during_a_sync(ask, monkeypatch, arguments):
    urls = record_requests(monkeypatch)
    overrides, _ = STATES["running"]
    ask(set_response("/cluster/replication", [JOB]), *overrides, tool="list_machines", **arguments)
    assert not has_asked_agent(urls)
    assert any(url.endswith(STATUS) for url in urls)


def test_the_query_for_file_systems_checks_for_a_sync_itself(monkeypatch):
    overrides, _ = STATES["running"]
    jobs = set_response("/cluster/replication", [JOB])
    cluster = ChangingCluster(healthy_recording(jobs, *overrides))
    cluster.start(monkeypatch)
    client = new_client()
    vm = client.get_machine_status("pve1", 100)
    assert NEAR in str(fetch_file_systems(ClusterReader(client.api), [vm])[100])
    assert not has_asked_agent(exchange.path for exchange in cluster.exchanges)


def test_a_start_does_not_ask_during_a_sync(monkeypatch):
    recorded = load_recording("vm-start")
    set_response("/cluster/replication", [JOB])(recorded)
    set_response(STATUS, [JOB | {"pid": 4711}])(recorded)
    urls = record_requests(monkeypatch)
    assert run_scenario(power_scenario("", recorded), monkeypatch)[0].data["finished"]
    assert not has_asked_agent(urls)


def test_a_list_without_jobs_does_not_request_their_status(ask, monkeypatch):
    urls = record_requests(monkeypatch)
    ask(tool="list_machines", name="100")
    assert [url.partition("/json")[2] for url in urls if "replication" in url] == [
        "/cluster/replication"
    ]


def test_the_status_is_read_anew(monkeypatch):
    job = set_response("/cluster/replication", [JOB])
    cluster = ChangingCluster(healthy_recording(job, set_response(STATUS, [IDLE])))
    cluster.start(monkeypatch)
    client = new_client()
    assert client.get_all_machines(name="100")[0].addresses
    cluster.change_to(healthy_recording(job, *STATES["running"][0]))
    assert not client.get_all_machines(name="100")[0].addresses
    assert len(cluster.requests_to(STATUS)) == 2


@pytest.mark.parametrize("name", ["100", "10.0.0.12"])
@pytest.mark.parametrize(
    ("source", "status", "is_asked"), [(100, None, False), (100, "OK", True), (101, None, True)]
)
def test_the_source_of_a_running_clone_is_not_asked(
    ask, monkeypatch, name, source, status, is_asked
):
    urls = record_requests(monkeypatch)
    agent = set_guest_agent_data(100, [ETHERNET], [build_file_system("/", 95)])
    clone = add_task_at(0, "qmclone", source, status=status)
    answer = ask(agent, clone, tool="list_machines", name=name)
    assert has_asked_agent(urls) is is_asked
    assert ("is 95% full" in answer.text) is is_asked


@pytest.mark.parametrize(
    ("node", "state", "is_asked"),
    [("pve3", PVE3_OFFLINE, True), ("pve1", set_response("/cluster/tasks", None, 596), False)],
    ids=["it has died with another node", "only the node lists it"],
)
def test_a_clone_counts_on_the_node_of_its_source(ask, monkeypatch, node, state, is_asked):
    urls = record_requests(monkeypatch)
    clone = add_task_at(0, "qmclone", 100, status=None, node=node)
    ask(set_guest_agent_data(100, [ETHERNET], []), clone, state, tool="list_machines", name="100")
    assert has_asked_agent(urls) is is_asked


def test_a_start_does_not_ask_the_source_of_a_running_clone(monkeypatch):
    urls = record_requests(monkeypatch)
    recorded = load_recording("vm-start")
    clone = {"upid": "UPID:pve1:1", "node": "pve1", "type": "qmclone", "id": "100"}
    set_response("/nodes/pve1/tasks?source=all&vmid=100", [clone])(recorded)
    assert run_scenario(power_scenario("", recorded), monkeypatch)[0].data["finished"]
    assert not has_asked_agent(urls)
