"""Test that a node's own guest lists win over an outdated /cluster/resources.

In zfs/pool-not-imported, /cluster/resources is three minutes old. VM 100 and CT 202 are running,
and CT 201, whose storage is inactive, is stopped.
"""

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.faults import delay_response
from tests.support.overrides import set_machine, set_resource, set_response, set_row
from tests.support.periods import build_recorded_call, replay_state
from tests.support.tasks import forget_backups

OUTDATED = "zfs/pool-not-imported"
VMS, CONTAINERS = "/nodes/pve/qemu", "/nodes/pve/lxc"
FAILED_LIST = set_response(CONTAINERS, None, 500, "failed")
FALSE_STATEMENTS = ("VM 100 (web) on pve stopped", "restarted without", "is running with disks")
ON_INACTIVE_STORAGE = 'CRITICAL: {} is running with disks on inactive storage "tank".'


def start_cluster(monkeypatch, state, *overrides):
    cluster = ChangingCluster(build_recorded_call(state, 0, *overrides).recorded)
    cluster.start(monkeypatch)
    return cluster


def set_listed_vm(name, **changes):
    return set_row(VMS, "vmid", int(name.removeprefix("qemu/")), **changes)


def list_false_statements(overview):
    text = " ".join(overview.attention + overview.done)
    return [statement for statement in FALSE_STATEMENTS if statement in text]


def test_the_overview_believes_the_lists_that_it_has_fetched(monkeypatch):
    cluster = start_cluster(monkeypatch, OUTDATED)
    assert list_false_statements(new_client().get_overview()) == []
    assert len(cluster.requests_to(VMS)) == len(cluster.requests_to(CONTAINERS)) == 1


def test_a_repeated_overview_believes_the_nodes_too(monkeypatch):
    start_cluster(monkeypatch, OUTDATED)
    client = new_client()
    client.get_overview()
    assert list_false_statements(client.get_overview()) == []


@pytest.mark.parametrize(("seconds", "requests"), [(0, 2), (2.5, 2), (4, 1), (60, 1)])
def test_an_overview_reuses_only_a_list_that_was_late(monkeypatch, seconds, requests):
    cluster = start_cluster(monkeypatch, "zfs/full-by-snapshots", delay_response(VMS, seconds))
    client = new_client()
    client.get_overview()
    client.get_overview()
    assert len(cluster.requests_to(VMS)) == requests


def test_a_list_that_came_too_late_for_one_overview_serves_the_next(monkeypatch):
    cluster = start_cluster(
        monkeypatch, OUTDATED, *(delay_response(p, 4) for p in (VMS, CONTAINERS))
    )
    client = new_client()
    client.get_overview()
    cluster.clock.sleep(5)
    started = cluster.clock.now
    assert list_false_statements(client.get_overview()) == []
    assert cluster.clock.now - started < 4


def test_an_earlier_list_does_not_hide_a_later_start_if_the_node_does_not_respond(monkeypatch):
    cluster = start_cluster(monkeypatch, OUTDATED)
    client = new_client()
    client.get_overview()
    started = set_resource("qemu/101", status="running", uptime=10)
    cluster.change_to(build_recorded_call(OUTDATED, 0, started, delay_response(VMS, 60)).recorded)
    problem = ON_INACTIVE_STORAGE.format("VM 101 (db)")
    assert client.get_overview().attention[0] == problem.replace("with", "(last known status) with")


@pytest.mark.parametrize("set_status", [set_machine, set_listed_vm], ids=["reported", "listed"])
def test_an_earlier_list_does_not_hide_a_later_stop(monkeypatch, set_status):
    inactive = set_row("/nodes/pve/storage", "storage", "tank", active=0)
    cluster = ChangingCluster(build_recorded_call("zfs/full-by-snapshots", -1, inactive).recorded)
    cluster.start(monkeypatch)
    client = new_client()
    assert "VM 101 (db), CT 201 (files) are running" in client.get_overview().attention[0]
    stop = set_status("qemu/101", status="stopped", uptime=0)
    cluster.change_to(build_recorded_call("zfs/full-by-snapshots", -1, inactive, stop).recorded)
    assert client.get_overview().attention[0] == ON_INACTIVE_STORAGE.format("CT 201 (files)")


def test_the_overview_says_when_it_lacks_the_live_status(monkeypatch):
    start_cluster(monkeypatch, OUTDATED, delay_response(CONTAINERS, 60))
    gap = "live machine status, wait times of machines: no response in time"
    assert gap in " ".join(new_client().get_overview().not_seen)


def test_list_storage_does_not_believe_that_a_stopped_machine_runs(monkeypatch):
    assert "CRITICAL" not in replay_state(monkeypatch, OUTDATED, 1).text


@pytest.mark.parametrize("position", [0, 1], ids=["overview", "list_storage"])
def test_a_machine_that_only_its_node_knows_to_run_is_at_risk(monkeypatch, position):
    running = set_row(VMS, "vmid", 101, status="running", uptime=20)
    answer = replay_state(monkeypatch, OUTDATED, position, running)
    assert ON_INACTIVE_STORAGE.format("VM 101 (db)") in answer.text


def test_list_storage_keeps_a_last_known_status_that_no_task_contradicts(monkeypatch):
    answer = replay_state(monkeypatch, OUTDATED, 1, FAILED_LIST, forget_backups)
    problem = "CRITICAL: CT 201 (files) is running (last known status) with disks on inactive"
    assert f'{problem} storage "tank".' in answer.text
    assert "- live machine status: " in answer.text


@pytest.mark.parametrize("position", [0, 1], ids=["overview", "list_storage"])
def test_a_machine_does_not_count_as_running_after_its_stop_task(monkeypatch, position):
    failed_status = set_response(f"{CONTAINERS}/201/status/current", None, 500, "failed")
    answer = replay_state(monkeypatch, OUTDATED, position, FAILED_LIST, failed_status)
    assert "CRITICAL" not in answer.text
    assert "- live machine status" in answer.text


@pytest.mark.parametrize("path", [VMS, CONTAINERS])
def test_a_late_list_leaves_no_false_statement_in_the_overview(monkeypatch, path):
    start_cluster(monkeypatch, OUTDATED, delay_response(path, 60))
    assert list_false_statements(new_client().get_overview()) == []


def test_list_storage_requests_no_guest_list_from_a_healthy_node(monkeypatch):
    cluster = start_cluster(monkeypatch, "zfs/healthy")
    assert new_client().get_all_storage().storages
    assert not cluster.requests_to(VMS) + cluster.requests_to(CONTAINERS)
