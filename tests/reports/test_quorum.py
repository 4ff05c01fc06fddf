"""Test what the tools say about quorum, mostly on a real cluster of two nodes.

The `truth` of each file in tests/recordings/two-nodes says what happened.
"""

import pytest

from src.models import ProxmoxError
from src.transport.quorum import fetch_membership
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.cluster import NO_COROSYNC
from tests.support.faults import STANDALONE, silence_guest_agent
from tests.support.outcomes import Outcome
from tests.support.overrides import build_interface, set_response, set_row
from tests.support.periods import build_recorded_call, list_section, replay_state
from tests.support.transcripts import run_scenario

HA_STATUS = "/cluster/ha/status/current"
QDEVICE = "/cluster/config/qdevice"
QUORUM_LOST = "two-nodes/qdevice-node-and-qnetd-off"
QUORUM_BACK = "two-nodes/qdevice-back-node-still-off"
EXCEPTIONS = (
    "unless two_node is set or the cluster has a QDevice that pve1 does not run, which pvecm "
    "status shows."
)


def advise(patch, state, node, *overrides):
    arguments = {"tool": "list_machines", "node": node}
    answer = replay_state(patch, f"two-nodes/{state}", -1, *overrides, **arguments)
    return " ".join(list_section(answer, f"If {node} is rebooted"))


def test_the_loss_of_the_qdevice_is_noticed_although_no_node_has_left(monkeypatch):
    overview = replay_state(monkeypatch, QUORUM_LOST).data
    assert overview["quorate"] is False
    assert overview["attention"][0].startswith("CRITICAL: The cluster has NO QUORUM")
    assert "HA is about to reset pve1" in overview["attention"][0]
    assert "may lose quorum" not in " ".join(overview["attention"])


def test_a_reset_by_ha_directly_follows_the_loss_of_quorum(monkeypatch):
    problem = replay_state(monkeypatch, QUORUM_LOST).data["attention"][0]
    assert "NO QUORUM, so no machine can start. HA is about to reset pve1 " in problem
    assert "pvecm expected 1 is safe only if the other nodes are powered off" in problem


@pytest.mark.parametrize("tool", ["list_infrastructure", "list_machines"])
@pytest.mark.parametrize(
    ("overrides", "alarm"),
    [([], "The cluster has NO QUORUM"), ([STANDALONE], "is cut off from its cluster")],
    ids=["no quorum", "no corosync"],
)
def test_both_alarms_say_what_a_node_without_quorum_cannot_do(ask, overrides, alarm, tool):
    no_quorum = set_row(HA_STATUS, "id", "quorum", quorate=0)
    problems = list_section(ask(no_quorum, *overrides, tool=tool), "Problems")
    (problem,) = (problem for problem in problems if alarm in problem)
    assert "A node without quorum makes no backups" in problem
    assert "a machine that is rebooted there through Proxmox stays off" in problem
    assert "So does a container that is rebooted from inside." in problem


def advise_on_single_node(patch, ha_status):
    answer = replay_state(patch, "zfs/healthy", -1, ha_status, tool="list_machines", node="pve")
    return list_section(answer, "If pve is rebooted")


def test_the_guests_of_a_node_that_is_cut_off_stay_off_after_its_reboot(monkeypatch):
    no_quorum = set_response(HA_STATUS, NO_COROSYNC[HA_STATUS])
    risk, *others = advise_on_single_node(monkeypatch, no_quorum)
    assert (
        risk
        == "pve has NO QUORUM. After a reboot, its machines stay off at least until it has quorum."
    )
    assert (
        "will stay stopped at least until pve has quorum, although Start at boot is on"
        in " ".join(others)
    )
    assert "restart" not in " ".join(others)


@pytest.mark.parametrize(
    "ha_status",
    [
        set_response(HA_STATUS, [{"type": "quorum", "quorate": 1}]),
        set_response(HA_STATUS, None, 500),
    ],
    ids=["quorate", "unread"],
)
def test_the_reboot_of_a_standalone_host_gets_no_word_on_quorum(monkeypatch, ha_status):
    advice = " ".join(advise_on_single_node(monkeypatch, ha_status))
    assert "Rebooting pve stops and then tries to restart" in advice
    assert "quorum" not in advice.lower()


def test_a_node_that_lists_its_peers_promises_no_restart_without_quorum(monkeypatch):
    advice = advise(monkeypatch, "qdevice-node-and-qnetd-off", "pve1")
    assert "CT 200 (dns) will stay stopped at least until pve1 has quorum" in advice
    assert "restart" not in advice


def test_the_return_of_the_qdevice_is_noticed(monkeypatch):
    answer = replay_state(monkeypatch, QUORUM_BACK)
    assert answer.data["quorate"] is True
    assert "QUORUM" not in answer.text
    assert "about to reset" not in answer.text


def test_the_cluster_status_decides_if_the_ha_status_is_lost(monkeypatch):
    answer = replay_state(monkeypatch, QUORUM_BACK, 0, set_response(HA_STATUS, None, 500))
    assert answer.data["quorate"] is False
    assert "HA status" in " ".join(answer.data["not_seen"])


@pytest.mark.parametrize(("state", "is_quorate"), [(QUORUM_LOST, False), (QUORUM_BACK, True)])
def test_failover_sees_the_current_quorum(monkeypatch, state, is_quorate):
    ChangingCluster(build_recorded_call(state).recorded).start(monkeypatch)
    assert fetch_membership(new_client().api).is_quorate is is_quorate


@pytest.mark.parametrize(("state", "is_sent"), [(QUORUM_LOST, False), (QUORUM_BACK, True)])
def test_a_reboot_is_refused_only_without_the_current_quorum(monkeypatch, state, is_sent):
    running = set_row("/nodes/pve1/lxc", "vmid", 200, status="running")
    scenario = build_recorded_call(state, 0, running, tool="reboot_machine", vm_id=200, node="pve1")
    answer, replay = run_scenario(scenario, monkeypatch, Outcome.ERROR)  # no POST is recorded
    assert bool(replay.posts) is is_sent
    assert ("The cluster has no quorum" in answer.text) is not is_sent


@pytest.mark.parametrize("state", ["qdevice-healthy", "qdevice-daemon-off-on-other-node"])
def test_the_vote_of_the_qdevice_counts_only_for_the_node_whose_link_was_seen(monkeypatch, state):
    assert (
        "The cluster keeps quorum without pve2 (2 of 3 votes, 2 needed). That includes the "
        "QDevice's vote."
    ) in advise(monkeypatch, state, "pve2")
    text = advise(monkeypatch, state, "pve1")
    assert text.startswith("Whether the cluster keeps quorum without pve1 is unknown.")
    assert "Run pvecm status on pve2 first" in text
    assert "the HA watchdog resets pve2" in text
    assert "The cluster keeps quorum" not in text


def test_another_algorithm_of_the_qdevice_is_not_approved(monkeypatch):
    def use_lms(recorded):
        recorded["before"][QDEVICE]["data"]["Algorithm"] = "LMS"

    text = advise(monkeypatch, "qdevice-healthy", "pve2", use_lms)
    assert "Run pvecm status on pve1 first" in text
    assert "The cluster keeps quorum" not in text


def test_the_missing_vote_of_the_qdevice_is_named(monkeypatch):
    assert advise(monkeypatch, "qnetd-off", "pve2").startswith(
        "The cluster has NO QUORUM without pve2 (1 of 3 votes, 2 needed). That count lacks the "
        "QDevice's vote"
    )


def test_with_two_votes_the_warning_names_what_the_api_does_not_show(monkeypatch):
    assert advise(monkeypatch, "two-node-option", "pve2").startswith(
        f"The cluster has NO QUORUM without pve2 (1 of 2 votes, 2 needed), {EXCEPTIONS}"
    )


def remove_ha_machines(recorded):
    response = recorded["before"][HA_STATUS]
    response["data"] = [row for row in response["data"] if row["type"] != "service"]


@pytest.mark.parametrize(
    ("state", "overrides", "count"),
    [
        ("two-nodes-ha-no-qdevice", [], 1),
        ("two-nodes-ha-no-qdevice", [remove_ha_machines], 0),
        ("two-nodes-ha-no-qdevice", [set_row(HA_STATUS, "type", "service", state="ignored")], 0),
        ("qdevice-healthy", [], 0),
        ("qdevice-healthy", [set_response(QDEVICE, None, 500)], 0),
        ("qnetd-off", [], 0),
    ],
)
def test_ha_on_two_votes_is_a_notice(monkeypatch, state, overrides, count):
    answer = replay_state(
        monkeypatch, f"two-nodes/{state}", -1, *overrides, tool="list_infrastructure"
    )
    notices = [line for line in answer.data["attention"] if "only two votes" in line]
    assert len(notices) == count
    for notice in notices:
        assert notice.startswith("NOTICE: ")
        assert EXCEPTIONS in notice
        assert notice.endswith("resets itself. Add a QDevice.")


FOURTH_NODE = (
    set_row("/nodes", "node", "pve4", status="online"),
    set_row("/cluster/config/nodes", "node", "pve4", quorum_votes="1"),
)


def test_the_needed_votes_show_that_two_of_four_nodes_cannot_go_down_together(ask):
    text = ask(*FOURTH_NODE, tool="list_machines", node="pve1").text
    assert "- The cluster keeps quorum without pve1 (3 of 4 votes, 3 needed).\n" in text


def test_a_qdevice_that_quorum_does_not_need_adds_no_qualifier(ask):
    qdevice = set_response(QDEVICE, {"State": "Connected", "Algorithm": "Fifty-Fifty split"})
    text = ask(*FOURTH_NODE, qdevice, tool="list_machines", node="pve1").text
    assert "- The cluster keeps quorum without pve1 (4 of 5 votes, 3 needed).\n" in text


def test_a_cluster_that_has_no_quorum_is_not_said_to_keep_it(ask):
    lost = set_row(HA_STATUS, "id", "quorum", quorate=0)
    text = ask(lost, tool="list_machines", node="pve1").text
    assert "rebooted\n- The cluster already has NO QUORUM. Run pvecm status first." in text
    assert "keeps quorum" not in text


def test_a_lost_status_of_the_qdevice_is_not_taken_for_a_missing_qdevice(monkeypatch):
    text = advise(monkeypatch, "qdevice-healthy", "pve2", set_response(QDEVICE, None, 500))
    assert "2 needed), unless it has a QDevice, which pvecm status shows." in text
    assert "does not run" not in text


@pytest.mark.parametrize(
    ("state", "may_be_lost"), [(QUORUM_LOST, True), ("two-nodes/qnetd-off", False)]
)
def test_without_the_ha_status_a_lost_qdevice_and_an_offline_node_put_quorum_in_doubt(
    monkeypatch, state, may_be_lost
):
    text = replay_state(monkeypatch, state, 0, set_response(HA_STATUS, None, 500)).text
    assert ("may already have lost quorum" in text) is may_be_lost
    assert ("The cluster may lose quorum if a node fails" in text) is not may_be_lost


QDEVICE_ADDRESS = "10.16.1.5"
AGENT = "/nodes/pve2/qemu/101/agent/network-get-interfaces"
IN_GUEST = "The QDevice runs in VM 101 (mail) on pve2, so its vote goes down with the node"


def report_address(address):
    return set_response(AGENT, {"result": [build_interface("eth0", address)]})


def add_stopped_vms(recorded):
    """Make the list of pve2 too long for details."""
    for vm_id in range(120, 131):
        set_row("/nodes/pve2/qemu", "vmid", vm_id, status="stopped")(recorded)


@pytest.mark.parametrize(
    "overrides",
    [
        [report_address(QDEVICE_ADDRESS)],
        [
            set_response(
                "/nodes/pve2/qemu/101/config?current=1", {"ipconfig0": f"ip={QDEVICE_ADDRESS}/24"}
            )
        ],
        [
            report_address(QDEVICE_ADDRESS),
            add_stopped_vms,
            set_response("/storage", [{"storage": "share", "type": "nfs", "server": "10.0.0.9"}]),
        ],
    ],
    ids=["its agent's address", "its configured address", "a long list with a served storage"],
)
def test_a_qdevice_in_a_guest_goes_down_with_the_node(monkeypatch, overrides):
    advice = advise(monkeypatch, "qdevice-healthy", "pve2", *overrides)
    assert f"NO QUORUM without pve2 (1 of 3 votes, 2 needed). {IN_GUEST}" in advice
    assert "keeps quorum" not in advice


def advise_on_last_node(patch, *overrides):
    """pve2 is off, so pve1 has quorum only with the QDevice's vote."""
    return advise(patch, "qdevice-back-node-still-off", "pve1", *overrides)


def set_address_of_web(address):
    agent = "/nodes/pve1/qemu/100/agent/network-get-interfaces"
    return set_response(agent, {"result": [build_interface("eth0", address)]})


def test_quorum_does_not_return_with_a_qdevice_whose_guest_cannot_start(monkeypatch):
    advice = advise_on_last_node(monkeypatch, set_address_of_web(QDEVICE_ADDRESS))
    assert "The return of pve1 alone does not restore quorum, because the QDevice's guest" in advice
    assert "returns with pve1" not in advice


def test_the_return_of_quorum_depends_on_the_guests_that_may_run_the_qdevice(monkeypatch):
    advice = advise_on_last_node(monkeypatch, silence_guest_agent(100))
    assert f"only if the QDevice ({QDEVICE_ADDRESS}) does not run in VM 100 (web)" in advice


@pytest.mark.parametrize(
    "place",
    [
        set_address_of_web("10.16.1.6"),
        set_row("/cluster/status", "name", "pve1", ip=QDEVICE_ADDRESS),
    ],
    ids=["elsewhere", "on the node"],
)
def test_quorum_returns_with_a_qdevice_that_needs_no_guest(monkeypatch, place):
    assert "until quorum returns with pve1." in advise_on_last_node(monkeypatch, place)


def test_quorum_returns_without_the_qdevices_guest_if_both_nodes_are_online(monkeypatch):
    advice = advise(monkeypatch, "qdevice-healthy", "pve2", report_address(QDEVICE_ADDRESS))
    assert "until quorum returns with pve2." in advice


@pytest.mark.parametrize("action", ["shutdown", "reboot"])
def test_a_power_action_neither_looks_for_the_qdevice_nor_refuses_its_guest(monkeypatch, action):
    scenario = build_recorded_call(QUORUM_BACK, -1, set_address_of_web(QDEVICE_ADDRESS))
    cluster = ChangingCluster(scenario.recorded)
    cluster.start(monkeypatch)
    with pytest.raises(ProxmoxError, match="not recorded"):
        new_client().set_machine_state("pve1", 100, action)
    assert [path for path, _ in cluster.posts] == [f"/nodes/pve1/qemu/100/status/{action}"]
    assert not [path for path in cluster.source_by_path if "/cluster/config" in path]


def test_a_qdevice_on_the_node_itself_goes_down_with_it(monkeypatch):
    on_node = set_row("/cluster/status", "name", "pve2", ip=QDEVICE_ADDRESS)
    advice = advise(monkeypatch, "qdevice-healthy", "pve2", on_node)
    assert "The QDevice runs on pve2, so its vote goes down with the node." in advice


def test_a_qdevice_on_the_other_node_keeps_its_vote(monkeypatch):
    on_node = set_row("/cluster/status", "name", "pve1", ip=QDEVICE_ADDRESS)
    assert "keeps quorum without pve2" in advise(monkeypatch, "qdevice-healthy", "pve2", on_node)


def test_a_qdevice_elsewhere_keeps_its_vote(monkeypatch):
    advice = advise(monkeypatch, "qdevice-healthy", "pve2", report_address("10.16.1.6"))
    assert "keeps quorum without pve2 (2 of 3 votes, 2 needed)" in advice
    assert "does not run in" not in advice


def test_a_long_list_asks_no_guest_and_names_those_that_may_run_the_qdevice(monkeypatch):
    state = report_address(QDEVICE_ADDRESS), add_stopped_vms, set_response("/storage", [])
    advice = advise(monkeypatch, "qdevice-healthy", "pve2", *state)
    assert f"check that the QDevice ({QDEVICE_ADDRESS}) does not run in VM 101" in advice


def test_the_check_of_the_vote_names_the_guests_that_may_run_the_qdevice(monkeypatch):
    advice = advise(monkeypatch, "qdevice-healthy", "pve1")
    assert "check that it counts that vote." in advice
    assert f"check that the QDevice ({QDEVICE_ADDRESS}) does not run in VM 100 (web)." in advice


@pytest.mark.parametrize(
    ("host", "text"), [("mail.lan", IN_GUEST), ("qnetd.lan", "does not run in")]
)
def test_a_qdevice_with_a_host_name_is_matched_by_name(monkeypatch, host, text):
    def rename(recorded):
        recorded["before"][QDEVICE]["data"]["QNetd host"] = f"{host}:5403"

    assert text in advise(monkeypatch, "qdevice-healthy", "pve2", rename)


def test_a_lost_link_to_the_qdevice_is_reported_without_naming_a_node(monkeypatch):
    text = replay_state(monkeypatch, "two-nodes/qnetd-off", 0).text
    assert "WARNING: At least one node cannot reach the QDevice at" in text


@pytest.mark.parametrize("node", ["pve1", "pve2"])
def test_no_particular_node_is_known_to_lack_the_vote(monkeypatch, node):
    advice = advise(monkeypatch, "qnetd-off", node)
    assert f"The cluster has NO QUORUM without {node}" in advice
    assert "because at least one node cannot reach it." in advice
    assert "The other nodes may keep quorum if pvecm status" in advice


def test_quorum_that_rests_on_the_qdevice_always_has_its_conditions(monkeypatch):
    status = {"State": "Connected", "Algorithm": "Fifty-Fifty split", "QNetd host": "pve1:5403"}
    host = set_response("/cluster/config/qdevice", status)
    advice = advise(monkeypatch, "qnetd-off", "pve2", host)
    assert "The cluster keeps quorum without pve2" in advice
    assert "only if it runs neither on pve2 nor in its guests" in advice
