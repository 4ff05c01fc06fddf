"""Test the findings on a node's network. The rows follow PVE/Network/Interfaces.pm."""

import pytest
from aiohttp import web

from src.client import ProxmoxClient
from tests.support import healthy
from tests.support.faults import PVE1_STATUS, PVE3_OFFLINE, delay_response, set_network_changes
from tests.support.overrides import ensure_response, set_machine, set_resource, set_response
from tests.support.periods import list_section
from tests.support.replay import record_requests
from tests.support.scenarios import healthy_scenario
from tests.support.secret import SECRET
from tests.support.transcripts import run_scenario

NETWORK = "/nodes/pve1/network"
NOTICE = (
    "NOTICE: Node pve1 has network changes that are not applied. Its next boot applies them, and a "
    "wrong one can cut it off, so review them under System > Network before a reboot."
)
WARNING = (
    "WARNING: Proxmox found no network card for bridge vmbr1 on pve1, which is set to use "
    "enp1s0f0, so CT 200 (ct) may be cut off from that network. Check with ip link on pve1, "
    "because Proxmox's list can be a day old. One possible cause is that an upgrade or a hardware "
    "change renamed the card. Have console access before correcting the bridge under System > "
    "Network: a wrong change can cut pve1 off."
)
OVERVIEW = {}
NODE_LIST = {"tool": "list_machines", "node": "pve1"}
LOOKUP = {"tool": "list_machines", "name": "200"}
DETAILS = {"tool": "list_machines", "details": True}
LONG_LIST = {"tool": "list_machines"}


def card(name, **fields):
    return {"iface": name, "type": "eth", **fields}


def bridge(ports):
    return {"iface": "vmbr1", "type": "bridge", "active": 1, "bridge_ports": ports}


def bond(members):
    return {"iface": "bond0", "type": "bond", "active": 1, "slaves": members}


def vlan(name, device):
    return {"iface": name, "type": "vlan", "vlan-raw-device": device}


MISSING = card("enp1s0f0")
PRESENT = card("enp1s0f0np0", exists=1, active=1)


def set_rows(*rows):
    return set_response(NETWORK, [MISSING, PRESENT, *rows])


def connect(path="pve1/lxc/200", device="bridge=vmbr1"):
    config = f"/nodes/{path}/config?current=1"
    return lambda recorded: ensure_response(recorded, config)["data"].update(net0=device)


def set_version(text):
    return lambda recorded: recorded["before"][PVE1_STATUS]["data"].update(pveversion=text)


def add_containers(count):
    """Add running containers on vmbr1, with IDs from 1000."""

    def override(recorded):
        for vm_id in range(1000, 1000 + count):
            row = {"vmid": vm_id, "name": "app", "type": "lxc", "status": "running"}
            set_resource(f"lxc/{vm_id}", node="pve1", **row)(recorded)
            recorded["before"]["/nodes/pve1/lxc"]["data"].append(row)
            connect(f"pve1/lxc/{vm_id}")(recorded)

    return override


LOST_CARD = (set_rows(bridge("enp1s0f0")), connect())


def list_network_problems(answer):
    return [line for line in list_section(answer, "Problems") if "System > Network" in line]


@pytest.mark.parametrize("call", [OVERVIEW, NODE_LIST, LOOKUP, DETAILS])
def test_a_bridge_without_its_card_is_a_warning(ask, call):
    answer = ask(*LOST_CARD, **call)
    assert list_network_problems(answer) == [WARNING]
    assert WARNING in answer.data.get("attention", answer.data["notes"])


def test_the_details_of_another_guest_have_no_warning(ask):
    assert not list_network_problems(ask(*LOST_CARD, tool="list_machines", name="100"))


@pytest.mark.parametrize(
    ("rows", "cards"),
    [
        ([bridge("enp1s0f0.20")], "enp1s0f0"),
        ([bridge("vlan20"), vlan("vlan20", "enp1s0f0")], "enp1s0f0"),
        ([bridge("enp1s0f0 nic1"), card("nic1")], "enp1s0f0 and nic1"),
        ([bridge("bond0.20"), bond("enp1s0f0 nic1"), card("nic1")], "enp1s0f0 and nic1"),
    ],
)
def test_the_cards_behind_vlans_and_bonds_are_judged(ask, rows, cards):
    (problem,) = ask(set_rows(*rows), connect(device="bridge=vmbr1,tag=30")).data["attention"]
    assert f"is set to use {cards}, so CT 200 (ct) may be cut off" in problem


QUIET_ROWS = {
    "no ports": [bridge("")],
    "a card that is down": [bridge("nic1"), card("nic1", exists=1)],
    "a bond with a member left": [bridge("bond0"), bond("enp1s0f0 enp1s0f0np0")],
    "a bond whose members name it": [bridge("bond0 enp1s0f0"), bond("")],
    "a spare name": [bridge("enp1s0f0 enp1s0f0np0")],
    "an alternative name": [bridge("enp2s0"), card("enp2s0", altnames=["eno1"])],
    "a pinned name": [bridge("nic0"), card("nic0", exists=1, active=1, altnames=["enp2s0"])],
    "regex": [bridge("enp1s0f0 regex")],
    "glob": [bridge("enp1s0f0-3 glob")],
    "a port without a row": [bridge("eno9")],
    "a VLAN on another device": [bridge("enp1s0f0.20"), vlan("enp1s0f0.20", "enp1s0f0np0")],
    "a tunnel from a script": [bridge("gretap1"), {"iface": "gretap1", "type": "unknown"}],
    "a script's port with a card's name": [bridge("eth9"), card("eth9", active=1)],
    "InfiniBand": [bridge("ibp1s0"), card("ibp1s0", active=1)],
    "Open vSwitch": [
        {"iface": "vmbr1", "type": "OVSBridge", "ovs_ports": "eno9"},
        {"iface": "eno9", "type": "OVSPort"},
    ],
    "SDN, whose bridges have no row": [],
}


@pytest.mark.parametrize("state", QUIET_ROWS)
@pytest.mark.usefixtures("no_guest_searches")
def test_a_sound_bridge_is_quiet_and_costs_no_configuration(ask, monkeypatch, state):
    urls = record_requests(monkeypatch)
    assert not ask(set_rows(*QUIET_ROWS[state]), connect()).data["attention"]
    assert not [url for url in urls if "/lxc/200/config" in url]


@pytest.mark.parametrize(
    "guests",
    [
        [connect(device="bridge=vmbr10")],
        [connect(device="bridge=vmbr1,link_down=1")],
        [connect("pve2/qemu/300")],
        [
            set_machine("lxc/200", status="stopped"),
            set_response("/nodes/pve1/lxc/200/config", {"net0": "bridge=vmbr1"}),
        ],
    ],
    ids=["another bridge", "disconnected", "another node", "stopped"],
)
def test_a_bridge_without_running_guests_is_quiet(ask, guests):
    assert not list_network_problems(ask(set_rows(bridge("enp1s0f0")), *guests))


@pytest.mark.parametrize(
    ("version", "reason"),
    [
        ("pve-manager/8.4.22/0", "not available before Proxmox VE 9"),
        (None, "the node's version is unknown"),
    ],
)
def test_a_card_is_called_missing_only_on_version_9(ask, version, reason):
    answer = ask(*LOST_CARD, set_version(version))
    assert not list_network_problems(answer)
    (gap,) = (line for line in answer.data["not_seen"] if "network cards of bridges" in line)
    assert gap.endswith(f" on pve1: {reason}")
    assert "network cards" not in ask(set_version(version)).text


@pytest.mark.parametrize(
    ("call", "problems"), [(OVERVIEW, [NOTICE]), (NODE_LIST, [NOTICE]), (LOOKUP, []), (DETAILS, [])]
)
def test_pending_changes_are_a_notice_and_no_port_is_judged(ask, call, problems):
    assert list_network_problems(ask(*LOST_CARD, set_network_changes("pve1"), **call)) == problems


def test_pending_changes_are_a_notice_on_version_8_too(ask):
    answer = ask(set_network_changes("pve1"), set_version("pve-manager/8.4.22/0"))
    assert list_network_problems(answer) == [NOTICE]


def test_a_card_that_is_called_changes_is_no_pending_change(ask):
    assert not ask(set_rows(card("changes", exists=1))).data["attention"]


@pytest.mark.parametrize(
    ("call", "nodes"),
    [
        (OVERVIEW, ["pve1", "pve2"]),
        (DETAILS, ["pve1", "pve2"]),
        (NODE_LIST, ["pve1"]),
        (LOOKUP, ["pve1"]),
        (LONG_LIST, []),
        ({"tool": "list_storage"}, []),
    ],
)
def test_each_examined_node_that_is_online_gets_one_request(ask, monkeypatch, call, nodes):
    urls = record_requests(monkeypatch)
    ask(PVE3_OFFLINE, **call)
    assert sorted(url.split("/")[-2] for url in urls if url.endswith("/network")) == nodes


def test_only_30_configurations_are_searched_and_the_rest_are_a_gap(ask):
    answer = ask(*LOST_CARD, add_containers(40))
    (problem,) = list_network_problems(answer)
    assert "so 27 machines may be cut off" in problem  # three VMs are on other bridges
    assert (
        "guests that may use bridge vmbr1 on pve1 (Proxmox found no network card for the bridge): "
        "only 30 of 4"
    ) in answer.text


def test_the_gap_names_each_bridge_without_a_card(ask):
    other_node = set_response("/nodes/pve2/network", [MISSING, bridge("enp1s0f0")])
    assert (
        "guests that may use bridges vmbr1 on pve1, vmbr1 on pve2 (Proxmox found no network card "
        "for the bridges): only 30 of 4"
    ) in ask(*LOST_CARD, other_node, add_containers(40)).text


def test_the_long_name_of_a_missing_card_is_shortened(ask):
    name = "n" * 500
    (problem,) = ask(set_rows(bridge(name), card(name)), connect()).data["attention"]
    assert f"is set to use {'n' * 61}...{'n' * 64}, so " in problem


def test_the_long_name_of_a_bridge_is_shortened(ask):
    long_bridge = bridge("enp1s0f0") | {"iface": "b" * 500}
    text = ask(set_rows(long_bridge), add_containers(40)).text
    assert f"may use bridge {'b' * 61}...{'b' * 64} on pve1 " in text


def test_a_list_with_details_judges_all_of_its_guests(ask):
    answer = ask(*LOST_CARD, add_containers(40), **DETAILS)
    (problem,) = list_network_problems(answer)
    assert "41 machines" in problem
    assert "guests that may use" not in answer.text


@pytest.mark.parametrize("call", [OVERVIEW, LOOKUP])
def test_a_token_without_sdn_audit_gets_a_gap(ask, call):
    permissions = healthy.RESPONSES["/access/permissions"] | {"/sdn": {}}
    answer = ask(set_response("/access/permissions", permissions), **call)
    assert "network cards of bridges: the token needs SDN.Audit on /sdn" in answer.text


def test_a_failed_request_is_a_gap(ask):
    answer = ask(set_response(NETWORK, None, 500, "internal error"))
    (gap,) = (line for line in answer.data["not_seen"] if "network configuration on pve1" in line)
    assert "internal error" in gap


@pytest.mark.parametrize("call", [OVERVIEW, NODE_LIST, LOOKUP, DETAILS])
def test_a_timeout_costs_3_seconds_and_is_only_a_gap(monkeypatch, call):
    def run(*overrides):
        arguments = dict(call)
        tool = arguments.pop("tool", "list_infrastructure")
        # A slow list of disks has another reason if its node is known to have timed out.
        slow_disks = delay_response("/nodes/pve1/disks/list", 6)
        scenario = healthy_scenario("", tool, slow_disks, *overrides, **arguments)
        answer, replay = run_scenario(scenario, monkeypatch)
        return set(answer.text.splitlines()), replay.clock.now

    usual, usual_seconds = run()
    lines, seconds = run(delay_response(NETWORK, 60))
    assert "- network configuration on pve1: no response in time" in lines - usual
    assert usual <= lines
    assert seconds < max(usual_seconds, 3) + 0.5


@pytest.mark.parametrize("is_complete", [True, False])
def test_no_answer_or_log_has_a_password_from_the_file(
    sample_cluster, configured, caplog, is_complete
):
    row = card("wlan0", options=["wpa-psk hunter2"], comments=f"hunter2 {SECRET}")
    body = web.json_response({"data": [row], "changes": "+\twpa-psk hunter2"}).body

    async def respond(_):
        return web.Response(body=body if is_complete else body[:-1])

    sample_cluster.raw[NETWORK] = respond
    caplog.set_level("DEBUG")
    caplog.set_level("DEBUG", "proxmoxer.core")
    overview = ProxmoxClient().get_overview()
    assert (NOTICE in overview.attention) is is_complete
    assert "Status code: 200, output: <" in caplog.text
    assert "hunter2" not in f"{overview} {caplog.text}"
