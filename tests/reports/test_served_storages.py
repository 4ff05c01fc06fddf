"""Test what is said about a guest that serves one of the cluster's storages."""

from unittest.mock import Mock

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.faults import PVE3_OFFLINE, delay_response, silence_guest_agent
from tests.support.overrides import (
    build_interface,
    ensure_response,
    set_guest_agent_data,
    set_machine,
    set_response,
    set_row,
    set_vm_disks,
)
from tests.support.periods import list_section
from tests.support.scenarios import healthy_recording

ADDRESS = "192.0.2.10"
AGENT = "/nodes/pve1/qemu/100/agent/network-get-interfaces"
AGENT_TIMEOUT = "VM 100 qmp command 'guest-network-get-interfaces' failed - got timeout"
SOCKET_TIMEOUT = "unable to connect to VM 100 qga socket - timeout after 51 retries"
CT_CONFIG = "/nodes/pve3/lxc/402/config?current=1"
MEDIA = {"storage": "media", "type": "nfs", "server": ADDRESS, "path": "/mnt/pve/media"}
HOME_LAB = (
    set_response("/storage", [MEDIA]),
    set_guest_agent_data(100, [build_interface("ens18", ADDRESS, "2001:db8::10")]),
    set_vm_disks("qemu/300", "media", node="pve2"),
    set_response(CT_CONFIG, {"mp0": "/mnt/pve/media/photos,mp=/photos"}),
)
SERVES = 'VM 100 (web) on pve1 serves storage "media"'
USERS = "can hang: VM 300 (db) on pve2; CT 402 (ct3) on pve3."
FACT = f"{SERVES}. While VM 100 (web) is down, the running machines that use this storage {USERS}"
in_details_and_advice = pytest.mark.parametrize(
    "arguments", [{"name": "100"}, {"node": "pve1"}], ids=["details", "advice"]
)


def set_media(**changes):
    return set_row("/storage", "storage", "media", **changes)


@pytest.fixture
def list_machines(ask):
    return lambda *overrides, **arguments: ask(
        *HOME_LAB, *overrides, tool="list_machines", **arguments
    )


@pytest.fixture
def list_requests(monkeypatch):
    def list_requests(*overrides, method="get_all_machines", **arguments):
        cluster = ChangingCluster(healthy_recording(*HOME_LAB, *overrides))
        cluster.start(monkeypatch)
        getattr(new_client(), method)(**arguments)
        return sorted(request.path for request in cluster.exchanges)

    return list_requests


@pytest.mark.parametrize(
    "arguments",
    [{"name": "100"}, {"details": True}, {"node": "pve1", "status": "running"}],
    ids=str,
)
def test_the_storage_and_its_users_are_named_once_and_are_no_problem(list_machines, arguments):
    answer = list_machines(**arguments)
    assert answer.text.count(FACT) == 1
    assert FACT in answer.data["notes"]
    assert SERVES not in " ".join(list_section(answer, "Problems"))
    assert "storage" not in " ".join(list_section(answer, "Not checked"))


def test_the_advice_on_a_node_with_many_machines_begins_with_the_storage(list_machines):
    answer = list_machines(node="pve1")
    assert answer.data["total"] > 10
    assert list_section(answer, "If pve1")[0] == FACT
    assert "serves" not in list_machines(node="pve2").text


@in_details_and_advice
@pytest.mark.parametrize(
    "changes",
    [
        {"server": "192.0.2.200"},
        {"server": "192.0.2.100"},
        {"server": "web2.example.com"},
        {"server": "we"},
        {"server": "nas.web"},
        {"disable": 1},
    ],
    ids=str,
)
def test_nothing_is_said_without_a_match(list_machines, changes, arguments):
    without_storage = list_machines(set_response("/storage", []), **arguments)
    assert list_machines(set_media(**changes), **arguments).text == without_storage.text


@pytest.mark.parametrize(
    "server",
    [
        {"server": "2001:DB8:0::10"},
        {"portal": ADDRESS},
        {"portal": f"{ADDRESS}:3260"},
        {"portal": "2001:db8::10"},
        {"portal": "[2001:db8::10]"},
        {"portal": "[2001:db8::10]:3260"},
    ],
    ids=str,
)
def test_addresses_are_compared_as_addresses(list_machines, server):
    assert FACT in list_machines(set_media(**{"server": None} | server), name="100").text


@in_details_and_advice
@pytest.mark.parametrize(
    ("server", "name"),
    [("NAS.example.com", "nas"), ("nas", "Nas"), ("nas.lan", "nas.lan"), ("nas", "nas.lan")],
)
def test_a_match_by_name_says_so(list_machines, server, name, arguments):
    text = list_machines(
        set_media(server=server), set_machine("qemu/100", name=name), **arguments
    ).text
    assert f'"media" (matched by name with the storage\'s server "{server}").' in text
    assert USERS in text


def test_a_static_address_stands_in_for_a_missing_agent(list_machines):
    config = set_response(
        "/nodes/pve1/qemu/100/config?current=1", {"ipconfig0": f"ip={ADDRESS}/24"}
    )
    assert FACT in list_machines(silence_guest_agent(100), config, node="pve1").text


def test_a_paused_guest_is_still_the_server(list_machines):
    paused = set_machine("qemu/100", status="paused")
    assert SERVES in list_machines(set_media(server="web"), paused, node="pve1").text


def test_a_period_has_the_storage_as_a_note_and_no_advice(list_machines):
    answer = list_machines(node="pve1", status="running", since="1h")
    assert FACT in list_section(answer, "Notes")
    assert not list_section(answer, "If pve1")


def test_an_offline_node_gets_no_advice(list_machines):
    assert not list_section(list_machines(PVE3_OFFLINE, node="pve3"), "If pve3")


@in_details_and_advice
def test_a_stopped_guest_serves_nothing(list_machines, arguments):
    stopped = set_machine("qemu/100", status="stopped")
    assert "serves" not in list_machines(set_media(server="web"), stopped, **arguments).text


@pytest.mark.parametrize(
    "override",
    [
        set_machine("lxc/402", status="stopped"),
        set_response(CT_CONFIG, {"mp0": "/mnt/pve/media2,mp=/photos"}),
        set_response(CT_CONFIG, {"unused0": "media:310/vm-310-disk-0.raw"}),
    ],
    ids=["stopped", "another path", "unused disk"],
)
def test_only_running_machines_that_need_the_storage_are_users(list_machines, override):
    answer = list_machines(override, set_vm_disks("qemu/100", "media"), node="pve1")
    assert "can hang: VM 300 (db) on pve2." in answer.text
    assert not list_section(answer, "Not checked")


@pytest.mark.parametrize(
    ("storage", "is_user"),
    [
        ({"type": "lvm", "base": "media:0.0.0.scsi-36001405"}, True),
        ({"type": "lvm", "base": "media2:0.0.0.scsi-36001405"}, False),
        ({"type": "dir", "path": "/mnt/pve/media/vms"}, True),
        ({"type": "dir", "path": "/mnt/pve/media2"}, False),
    ],
)
def test_a_storage_on_top_of_the_served_one_has_users_too(list_machines, storage, is_user):
    overrides = set_row("/storage", "storage", "top", **storage), set_vm_disks("qemu/112", "top")
    text = list_machines(*overrides, name="100").text
    assert ("can hang: VM 112 (agentok) on pve1; VM 300" in text) is is_user


@pytest.mark.parametrize(
    ("source", "outcome"),
    [
        ("/mnt/pve/media/photos", "may not start unless the guest that serves storage media is up"),
        ("/mnt/pve/media", "may start with an empty bind mount"),
        ("/srv", None),
    ],
)
def test_no_restart_is_promised_that_needs_a_guest_of_the_same_node(list_machines, source, outcome):
    config = set_response("/nodes/pve1/lxc/200/config?current=1", {"onboot": 1, "mp0": source})
    active = set_row("/nodes/pve1/storage", "storage", "media", type="nfs", active=1)
    advice = list_section(list_machines(config, active, node="pve1"), "If pve1")
    (promise,) = (line for line in advice if line.startswith("Rebooting pve1 restarts"))
    assert ("CT 200" in promise) is not bool(outcome)
    assert (f"After the reboot, CT 200 (ct) {outcome}" in " ".join(advice)) is bool(outcome)


@pytest.mark.parametrize(
    ("options", "stays_up"),
    [
        (set_response("/cluster/options", {"ha": {"shutdown_policy": "migrate"}}), True),
        (set_response("/cluster/options", {}), False),
        (set_response("/cluster/options", None, 500), False),
    ],
    ids=["migrate", "conditional", "unknown"],
)
def test_only_a_serving_guest_that_ha_migrates_stays_up(list_machines, options, stays_up):
    config = {"onboot": 1, "scsi0": "media:112/vm-112-disk-0.qcow2"}
    answer = list_machines(
        options,
        set_machine("qemu/100", hastate="started"),
        set_response("/nodes/pve1/qemu/112/config?current=1", config),
        set_row("/nodes/pve1/storage", "storage", "media", type="nfs", active=1),
        node="pve1",
    )
    assert ("VM 112 (agentok) may not start unless" in answer.text) is not stays_up


def test_agents_are_asked_after_the_requests_of_the_rules(monkeypatch):
    """They share the node's queue with the task logs, which a rule needs for a failed backup."""
    cluster = ChangingCluster(healthy_recording(*HOME_LAB, delay_response("/cluster/backup", 2)))
    cluster.start(monkeypatch)
    new_client().get_all_machines(node="pve1")
    (agent,) = cluster.requests_to(AGENT)
    assert agent.sent >= max(r.answered for r in cluster.exchanges if r.path.endswith("/log"))
    assert agent.sent > 2


def test_no_agent_is_asked_while_a_storage_list_hangs(list_machines, list_requests):
    hanging = delay_response("/nodes/pve1/storage", 60)
    assert AGENT not in list_requests(hanging, node="pve1")
    assert "whether a storage is served by a guest" in list_machines(hanging, node="pve1").text
    assert FACT in list_machines(hanging, node="pve1", status="running").text


def test_a_backup_server_has_no_users(list_machines, list_requests):
    text = list_machines(set_media(type="pbs"), node="pve1").text
    assert f"{SERVES}. While VM 100 (web) is down, backups to this storage fail." in text
    assert "/nodes/pve2/qemu/300/config" not in list_requests(set_media(type="pbs"), node="pve1")


def test_a_storage_without_users_is_named_too(list_machines):
    text = list_machines(set_media(nodes="pve1,pve3"), PVE3_OFFLINE, name="100").text
    assert f"{SERVES}. While VM 100 (web) is down, this storage is unavailable." in text
    assert "other users" not in text


@in_details_and_advice
@pytest.mark.parametrize(
    "late",
    [
        delay_response(AGENT, 20),
        set_response(AGENT, None, 500, AGENT_TIMEOUT),
        set_response(AGENT, None, 500, SOCKET_TIMEOUT),
    ],
)
def test_a_late_address_is_not_checked(list_machines, late, arguments):
    answer = list_machines(late, **arguments)
    line = "whether a storage is served by VM 100 (web): no response in time"
    assert line in list_section(answer, "Not checked")
    assert "Try again in a minute" in answer.text


def test_other_agents_matter_only_while_the_server_is_unknown(list_machines):
    late = delay_response(AGENT.replace("100", "112"), 20)
    assert not list_section(list_machines(late, node="pve1"), "Not checked")
    assert not list_section(list_machines(silence_guest_agent(100), node="pve1"), "Not checked")


@pytest.mark.parametrize(
    "override",
    [delay_response(CT_CONFIG, 20), set_machine("lxc/402", status="unknown")],
    ids=["late configuration", "unknown status"],
)
def test_a_list_of_users_that_may_lack_one_says_so(list_machines, override):
    answer = list_machines(override, node="pve1")
    assert "can hang: VM 300 (db) on pve2." in answer.text
    assert 'other users of storage "media" on pve3' in " ".join(list_section(answer, "Not checked"))


@pytest.mark.parametrize("function", ["explain_quorum", "fetch_served_storages"])
def test_advice_that_lacks_a_part_says_so(list_machines, monkeypatch, function):
    monkeypatch.setattr(f"src.reports.reboot.advice.{function}", Mock(side_effect=KeyError))
    answer = list_machines(node="pve1")
    assert list_section(answer, "If pve1")
    (line,) = list_section(answer, "Not checked")
    assert line.startswith("part of the advice on the reboot: unexpected response")


def test_the_advice_says_if_storages_are_hidden(list_machines):
    def hide_storages(recorded):
        for privileges in ensure_response(recorded, "/access/permissions")["data"].values():
            privileges.pop("Datastore.Audit", None)

    answer = list_machines(hide_storages, set_response("/storage", []), node="pve1")
    assert "storages that may be hidden" in " ".join(list_section(answer, "Not checked"))


def test_a_vm_that_may_be_frozen_is_not_asked(list_machines, list_requests):
    locked = set_machine("qemu/100", lock="backup")
    assert AGENT not in list_requests(locked, node="pve1")
    (line,) = list_section(list_machines(locked, node="pve1"), "Not checked")
    assert line == (
        "whether a storage is served by VM 100 (web): addresses are not requested while a VM has a "
        "backup or snapshot lock"
    )


@pytest.mark.parametrize(
    ("changes", "asks_guests", "reads_users"),
    [
        ({}, True, True),
        ({"server": "192.0.2.200"}, True, False),
        ({"server": "web.lan"}, False, True),
        ({"server": "nas.lan"}, False, False),
        ({"server": "127.0.0.1"}, False, False),
        ({"server": "10.99.0.2"}, False, False),  # pve2
        ({"disable": 1}, False, False),
    ],
)
def test_the_advice_sends_only_what_it_needs(list_requests, changes, asks_guests, reads_users):
    paths = list_requests(set_media(**changes), node="pve1")
    assert paths.count(AGENT) == asks_guests
    assert paths.count("/nodes/pve2/qemu/300/config") == reads_users


@pytest.mark.parametrize("method", ["get_overview", "get_all_storage", "get_all_machines"])
def test_the_other_lists_do_not_look_for_the_server(list_requests, method):
    assert list_requests(method=method) == list_requests(set_media(server=None), method=method)
