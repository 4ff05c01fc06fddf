"""Test what is said about a guest or node that serves one of the cluster's storages."""

from unittest.mock import Mock

import pytest

from tests.support.apt_runs import list_other_gaps
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import START, add_task_at
from tests.support.faults import PVE3_OFFLINE, delay_response, silence_guest_agent
from tests.support.outcomes import Outcome
from tests.support.overrides import (
    build_interface,
    ensure_response,
    set_guest_agent_data,
    set_machine,
    set_resource,
    set_response,
    set_row,
    set_vm_disks,
)
from tests.support.periods import list_section, replay_state
from tests.support.scenarios import NOW, healthy_recording

ADDRESS = "192.0.2.10"
AGENT = "/nodes/pve1/qemu/100/agent/network-get-interfaces"
AGENT_TIMEOUT = "VM 100 qmp command 'guest-network-get-interfaces' failed - got timeout"
SOCKET_TIMEOUT = "unable to connect to VM 100 qga socket - timeout after 51 retries"
CT_CONFIG = "/nodes/pve3/lxc/402/config?current=1"
MEDIA = {"storage": "media", "type": "nfs", "server": ADDRESS, "path": "/mnt/pve/media"}
DISK = "media:112/vm-112-disk-0.qcow2"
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


def set_media_status(**changes):
    fields = {"type": "nfs", "content": "images"} | changes
    return set_row("/nodes/pve1/storage", "storage", "media", **fields)


def set_config(vm_id, **options):
    return set_response(f"/nodes/pve1/qemu/{vm_id}/config?current=1", {"onboot": 1} | options)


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


def test_a_user_whose_status_is_outdated_is_still_named(list_machines):
    paused = add_task_at(NOW - START - 5, "qmpause", 300, node="pve2")
    config = set_response("/nodes/pve2/qemu/300/config", {"scsi0": DISK})
    assert FACT in list_machines(paused, config, name="100").text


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
def test_a_stopped_guest_is_no_match_unless_the_storage_is_inactive(list_machines, arguments):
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
    assert not list_other_gaps(answer)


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
        ("/mnt/pve/media/photos", "may not start unless VM 100 (web) is already serving"),
        ("/mnt/pve/media", "may start with an empty bind mount"),
        ("/srv", None),
    ],
)
def test_no_restart_is_promised_that_needs_a_guest_of_the_same_node(list_machines, source, outcome):
    config = set_response("/nodes/pve1/lxc/200/config?current=1", {"onboot": 1, "mp0": source})
    active = set_row("/nodes/pve1/storage", "storage", "media", type="nfs", active=1)
    advice = list_section(list_machines(config, active, node="pve1"), "If pve1")
    (promise,) = (
        line for line in advice if line.startswith("Rebooting pve1 stops and then tries to restart")
    )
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
    line = 'whether storage "media" is served by VM 100 (web): no response in time'
    assert line in list_section(answer, "Not checked")
    assert "Try again in a minute" in answer.text


def test_other_agents_matter_only_while_the_server_is_unknown(list_machines):
    late = delay_response(AGENT.replace("100", "112"), 20)
    assert not list_other_gaps(list_machines(late, node="pve1"))
    assert not list_other_gaps(list_machines(silence_guest_agent(112), node="pve1"))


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
    monkeypatch.setattr(
        f"src.reports.machines.reboot.advice.{function}", Mock(side_effect=KeyError)
    )
    answer = list_machines(expect=Outcome.CRASH, node="pve1")
    assert list_section(answer, "If pve1")
    (line,) = list_other_gaps(answer)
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
    (line,) = list_other_gaps(list_machines(locked, node="pve1"))
    assert line == (
        'whether storage "media" is served by VM 100 (web): addresses are not requested while a '
        "backup, snapshot or replication may pause a VM's writes"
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


def test_a_real_host_gets_one_line_on_the_start_of_each_server(monkeypatch):
    text = replay_state(monkeypatch, "served-storages/served", 0).text
    assert "CT 201 (jellyfin) may not start unless CT 200 (fileserver) is already serving" in text
    assert "VM 120 (truenas) is not set to start before VM 111 (nextcloud)." in text


def test_the_stopped_agent_of_a_real_server_is_a_gap_and_changes_no_prediction(monkeypatch):
    answer = replay_state(monkeypatch, "served-storages/server-agent-stopped", 0)
    (gap,) = list_other_gaps(answer)
    assert gap.startswith('whether storages "nas", "vmstore" are served by machines 100, ')
    assert gap.endswith("120: guest IP addresses are unknown")
    assert "111, 120: Start at boot is on." in answer.text


@pytest.mark.parametrize(
    "agent",
    [
        silence_guest_agent(100),
        set_response(AGENT, None, 403, "Permission check failed (/vms/100, VM.Monitor)"),
        set_response(AGENT, {"result": {"error": {"class": "CommandNotFound"}}}),
        set_guest_agent_data(100, []),
    ],
    ids=["silent", "403", "refusal", "no address"],
)
def test_an_unknown_address_is_a_gap_in_a_list_of_a_few_machines(list_machines, agent):
    assert list_section(list_machines(agent, name="100"), "Not checked") == [
        'whether storage "media" is served by VM 100 (web): guest IP addresses are unknown'
    ]


@pytest.mark.parametrize(
    ("disks", "is_gap"),
    [
        ({"scsi0": DISK}, False),
        ({"scsi0": DISK, "scsi1": "local:100/vm-100-disk-0.raw"}, True),
        ({"scsi0": DISK, "scsi1": "/dev/disk/by-id/ata-EXAMPLE"}, True),
    ],
)
@in_details_and_advice
def test_a_guest_cannot_serve_the_storage_of_all_its_disks(list_machines, disks, is_gap, arguments):
    text = list_machines(silence_guest_agent(100), set_config(100, **disks), **arguments).text
    assert ('"media" is served by VM 100' in text) is is_gap


def test_a_guest_cannot_serve_another_export_of_the_server_of_its_disks(list_machines):
    other = set_row("/storage", "storage", "isos", type="nfs", server=ADDRESS)
    answer = list_machines(silence_guest_agent(100), set_config(100, scsi0=DISK), other, name="100")
    assert not list_section(answer, "Not checked")


def test_a_guest_on_one_storage_may_still_serve_another(list_machines):
    other = set_row("/storage", "storage", "isos", type="nfs", server="192.0.2.200")
    answer = list_machines(silence_guest_agent(100), set_config(100, scsi0=DISK), other, name="100")
    (gap,) = list_section(answer, "Not checked")
    assert gap.startswith('whether storage "isos" is served by VM 100 (web)')


@pytest.mark.parametrize("server", ["pve1", ADDRESS])
@pytest.mark.parametrize("server2", [None, "10.99.0.2"])
def test_a_glusterfs_storage_with_a_fallback_has_no_single_server(list_machines, server, server2):
    storage = set_media(type="glusterfs", server=server, server2=server2)
    assert ('serves storage "media"' in list_machines(storage, node="pve1").text) is not bool(
        server2
    )


def test_a_missing_agent_is_no_gap_in_a_longer_list(list_machines):
    assert "served by" not in list_machines(silence_guest_agent(100), status="running").text


@pytest.mark.parametrize(("second", "is_gap"), [("ip=192.0.2.8/24", False), ("ip=dhcp", True)])
def test_static_addresses_are_known_without_an_agent(list_machines, second, is_gap):
    config = set_config(100, net0="bridge=vmbr0", ipconfig0="ip=192.0.2.7/24", ipconfig1=second)
    text = list_machines(silence_guest_agent(100), config, name="100").text
    assert ("served by" in text) is is_gap


def test_a_guest_gets_one_line_for_all_its_storages(list_machines):
    others = [
        set_row("/storage", "storage", name, type=kind, server=ADDRESS)
        for name, kind in (("isos", "cifs"), ("pbs", "pbs"))
    ]
    notes = list_section(list_machines(*others, name="100"), "Notes")
    (line,) = (note for note in notes if "serves" in note)
    assert line == (
        'VM 100 (web) on pve1 serves storages "isos", "media", "pbs". While VM 100 (web) is down, '
        'backups to storage "pbs" fail, and the running machines that use storages "isos", '
        f'"media" {USERS}'
    )


@pytest.mark.parametrize("server", ["10.99.0.1", "pve1.example.com"])
def test_a_node_that_exports_a_share_names_the_users_on_other_nodes(list_machines, server):
    overrides = set_media(server=server), set_vm_disks("qemu/112", "media")
    risk = list_section(list_machines(*overrides, node="pve1"), "If pve1")[0]
    assert risk.startswith('Node pve1 serves storage "media"')
    assert risk.endswith(USERS)
    assert "serves" not in list_machines(*overrides, node="pve2").text


def test_a_machine_that_ha_migrates_still_needs_the_share_of_its_node(list_machines):
    answer = list_machines(
        set_media(server="pve1"),
        set_response("/cluster/options", {"ha": {"shutdown_policy": "migrate"}}),
        set_machine("qemu/112", hastate="started"),
        set_vm_disks("qemu/112", "media"),
        node="pve1",
    )
    assert "can hang: VM 112 (agentok) on pve1; VM 300" in answer.text


def test_a_standalone_host_needs_no_line_on_its_own_share(monkeypatch):
    own = set_row("/storage", "storage", "nas", server="pve")
    assert '"nas"' not in replay_state(monkeypatch, "served-storages/served", 0, own).text


STOPPED_NAS = (
    set_machine("qemu/100", status="stopped"),
    set_response("/nodes/pve1/qemu/100/config", {"ipconfig0": f"ip={ADDRESS}/24"}),
    set_media_status(active=0),
)


@pytest.mark.parametrize(("server", "evidence"), [(ADDRESS, "address"), ("web.lan", "name")])
def test_a_stopped_guest_explains_its_inactive_storage(ask, list_machines, server, evidence):
    overrides = *STOPPED_NAS, set_media(server=server)
    assert 'replaced it, it serves storage "media"' in list_machines(*overrides, name="100").text
    cause = f"inactive on pve1. VM 100 (web) on pve1 is stopped, and has the {evidence} of"
    for tool in ("list_infrastructure", "list_storage"):
        assert cause in ask(*HOME_LAB, *overrides, tool=tool).text


OLD_COPIES = {
    "active": [set_media_status(active=1)],
    "active on another node": [
        set_resource(f"storage/{node}/media", type="storage", storage="media", node=node, **fields)
        for node, fields in (
            ("pve1", {"status": "unknown"}),
            ("pve2", {"status": "available", "maxdisk": 1}),
        )
    ],
    "a running guest has the address": [set_config(112, ipconfig0=f"ip={ADDRESS}/24")],
    "a running guest has the name": [set_media(server="web"), set_machine("qemu/300", name="web")],
    "a running guest has the address, and the search is slow": [
        set_response("/nodes/pve2/qemu/300/config?current=1", {"ipconfig0": f"ip={ADDRESS}/24"}),
        delay_response("/nodes/pve1/qemu/100/config", 2.2),
    ],
    "a guest of unknown status has the address": [
        set_response("/nodes/pve1/qemu/101/config", {"ipconfig0": f"ip={ADDRESS}/24"}),
        add_task_at(NOW - START - 5, "qmstart", 101),
        set_response("/nodes/pve1/qemu/101/status/current", None, 500),
        set_response("/nodes/pve1/qemu", None, 500),
    ],
    "a template": [set_machine("qemu/100", template=1)],
}


def test_list_storage_says_if_a_servers_stop_is_only_its_last_known_status(ask):
    failure = set_response("/nodes/pve1/qemu", None, 500)
    text = ask(*HOME_LAB, *STOPPED_NAS, failure, tool="list_storage").text
    assert "VM 100 (web) on pve1 is stopped (last known status), and has the address" in text


def test_a_backup_server_that_has_just_started_is_not_called_stopped(ask):
    datastore = set_media_status(active=0, type="pbs", content="backup")
    started = set_row("/nodes/pve1/qemu", "vmid", 100, status="running")
    text = ask(*HOME_LAB, *STOPPED_NAS, datastore, started, tool="list_storage").text
    assert 'Storage "media" (pbs) is inactive on pve1.' in text
    assert "is stopped" not in text


def test_a_guest_on_an_offline_node_does_not_rule_out_a_stopped_server(ask):
    offline = set_row("/nodes", "node", "pve2", status="offline")
    overrides = *STOPPED_NAS, set_media(server="web"), set_machine("qemu/300", name="web"), offline
    assert "VM 100 (web) on pve1 is stopped, and has the name" in ask(*HOME_LAB, *overrides).text


@pytest.mark.parametrize("case", OLD_COPIES)
def test_a_stopped_guest_may_be_an_old_copy(ask, list_machines, case):
    overrides = *STOPPED_NAS, *OLD_COPIES[case]
    assert "serves" not in list_machines(*overrides, name="100").text
    for tool in ("list_infrastructure", "list_storage"):
        assert "of the storage's server" not in ask(*HOME_LAB, *overrides, tool=tool).text


def test_the_search_for_a_stopped_server_is_bounded_and_asks_no_agent(ask, list_requests):
    stopped = [
        set_resource(f"qemu/{vm_id}", vmid=vm_id, type="qemu", node="pve3", status="stopped")
        for vm_id in range(500, 540)
    ]
    overrides = *stopped, set_media_status(active=0, type="pbs", content="backup")
    paths = list_requests(*overrides, method="get_all_storage")
    assert sum(path.endswith("/config") for path in paths) == 30
    assert not any("/agent/" in path for path in paths)
    text = ask(*HOME_LAB, *overrides, tool="list_storage").text
    assert "served by a stopped guest: only 30 of" in text


@pytest.mark.parametrize(
    ("server", "user", "expected"),
    [
        ({"startup": "order=1,up=180"}, "", "is set to start before {}, with a delay of 180 s."),
        ({"startup": "0"}, "order=1", "is set to start before {}, with no delay set."),
        ({"startup": "order=10,up=180"}, "order=2", "is not set to start before {}."),
        ({}, "order=2", "is not set to start before {}."),
        ({}, "", "comes before {} only by its lower ID, with no delay set."),
        ({"startup": "order=1", "onboot": 0}, "", "is not set to start at boot."),
    ],
)
def test_the_advice_has_the_start_order_and_promises_nothing(list_machines, server, user, expected):
    configs = set_config(100, **server), set_config(112, scsi0=DISK, startup=user)
    assert (
        "After the reboot, VM 112 (agentok) may not start unless VM 100 (web) is already serving "
        f'storage "media". VM 100 (web) {expected.format("VM 112 (agentok)")}'
    ) in list_machines(set_media_status(active=1), *configs, node="pve1").data["notes"]


@pytest.mark.parametrize(
    ("override", "expected"),
    [
        (set_machine("qemu/100", hastate="started"), "does not apply to VM 100 (web), which HA"),
        (set_machine("qemu/112", hastate="started"), "does not apply to VM 112 (agentok), which"),
        (set_response("/nodes/pve1/qemu/100/config?current=1", None, 500), "order of VM 100 (web)"),
        (set_config(100, scsi1=DISK), 'uses storage "media", which it serves itself.'),
    ],
)
def test_the_start_order_does_not_always_decide(list_machines, override, expected):
    configs = set_config(100, startup="order=1"), set_config(112, scsi0=DISK)
    text = list_machines(set_media_status(active=1), *configs, override, node="pve1").text
    assert expected in text
    assert "is set to start before" not in text


@pytest.mark.parametrize("onboot", [1, 0])
def test_a_stopped_user_keeps_the_warning_that_the_node_starts_it(list_machines, onboot):
    config = set_response("/nodes/pve1/qemu/105/config", {"onboot": onboot, "scsi0": DISK})
    advice = list_section(list_machines(set_media_status(active=1), config, node="pve1"), "If pve1")
    (warning,) = (line for line in advice if line.startswith("At boot, pve1 tries to start"))
    assert ("VM 105" in warning) is bool(onboot)


def test_a_stopped_guest_may_serve_only_other_nodes(list_machines):
    row = {"type": "storage", "storage": "media", "node": "pve2", "status": "unknown"}
    stopped = set_machine("qemu/100", status="stopped")
    storage = set_media(server="web", nodes="pve2"), set_resource("storage/pve2/media", **row)
    assert 'it serves storage "media"' in list_machines(stopped, *storage, name="100").text


def test_guests_with_different_reasons_share_one_gap(list_machines):
    answer = list_machines(delay_response(AGENT, 20), silence_guest_agent(112), node="pve1")
    gap, advice = list_other_gaps(answer)
    assert gap.endswith("VM 100 (web), VM 112 (agentok): guest IP addresses are unknown")
    assert advice.startswith("Try again")


def test_a_line_with_both_kinds_of_match_says_which_is_by_name(list_machines):
    isos = set_row("/storage", "storage", "isos", type="nfs", server="web")
    assert '"isos", "media" ("isos" matched by name' in list_machines(isos, name="100").text


def test_a_forced_stop_is_named_before_the_start_order(list_machines):
    user = set_media_status(active=1), set_config(112, scsi0=DISK)
    text = list_machines(*user, set_machine("qemu/103", status="paused"), node="pve1").text
    assert text.index("forces off") < text.index("may not start unless")


def test_a_slow_node_ends_the_search_for_a_stopped_server(ask):
    slow = delay_response("/nodes/pve1/qemu/101/config", 2.5)
    text = ask(*HOME_LAB, set_media_status(active=0), slow, tool="list_storage").text
    assert 'Storage "media" (nfs) is inactive' in text
    assert "served by a stopped guest: only 1 of" in text


@pytest.mark.parametrize("storage", ["media", "local"])
def test_only_a_user_of_the_inactive_storage_causes_a_search(list_requests, storage):
    paths = list_requests(*STOPPED_NAS, set_vm_disks("qemu/112", storage), name="112")
    assert ("/nodes/pve1/qemu/100/config" in paths) is (storage == "media")


def test_of_two_stopped_copies_only_the_current_server_is_to_be_started(ask):
    copy = set_media(server="web"), set_machine("qemu/101", name="web")
    text = ask(*HOME_LAB, *STOPPED_NAS, *copy, tool="list_storage").text
    assert "Start only the current server, and only if no other machine has taken over" in text


def test_the_users_of_an_export_do_not_use_up_the_time_for_the_agents(list_machines):
    export = set_row("/storage", "storage", "isos", type="nfs", server="pve1")
    delays = {"/nodes/pve1/storage": 6, CT_CONFIG: 20, AGENT: 1.5}
    slow = (delay_response(path, seconds) for path, seconds in delays.items())
    assert SERVES in list_machines(export, *slow, node="pve1").text
