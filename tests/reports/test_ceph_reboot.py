"""Test the advice on rebooting a node of a real Ceph cluster (tests/recordings/ceph)."""

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.overrides import set_resource, set_response, set_row
from tests.support.periods import build_recorded_call, list_section, replay_state

OSD_TREE = "/nodes/pve1/ceph/osd"
SAFETY = "/nodes/pve1/ceph/cmd-safety?service={}&id={}&action=stop"
NOT_SAFE = "is NOT SAFE: Ceph's I/O may stop on all nodes."
NO_MONITOR_QUORUM = "Ceph's monitors would lose their quorum"
NO_DATA = "part of the data would be unavailable"
AGREES = "Ceph says that it is safe to stop"
UNKNOWN = "Ceph could not be asked whether pve2's monitors and OSDs may stop"


def advise(patch, state, node, *overrides):
    answer = replay_state(patch, f"ceph/{state}", -1, *overrides, tool="list_machines", node=node)
    return list_section(answer, f"If {node} is rebooted")


def set_noout(recorded):
    recorded["before"][OSD_TREE]["data"]["flags"] += ",noout"


def add_osds(count, seconds):
    """Give pve2 OSDs that Ceph can spare. Each check takes `seconds`."""

    def override(recorded):
        osds = [{"type": "osd", "id": str(number), "host": "pve2"} for number in range(count)]
        recorded["before"][OSD_TREE]["data"]["root"] = {"children": osds}
        for number in range(count):
            response = {"status": 200, "data": {"safe": True}, "seconds": seconds}
            recorded["before"][SAFETY.format("osd", number)] = response

    return override


def add_bulk_shutdown(node):
    def override(recorded):
        task = {"type": "stopall", "node": node, "user": "root@pam", "starttime": recorded["now"]}
        set_row("/cluster/tasks", "upid", "stopall", **task)(recorded)

    return override


@pytest.mark.parametrize(
    ("state", "node", "consequences", "storages"),
    [
        ("one-osd-down", "pve2", [NO_DATA], 'storage "vmpool"'),
        ("one-monitor-down", "pve2", [NO_MONITOR_QUORUM], 'storage "vmpool"'),
        ("pool-with-two-copies", "pve2", [NO_DATA], 'storages "fast", "vmpool"'),
        ("node-down", "pve3", [NO_MONITOR_QUORUM, NO_DATA], 'storage "vmpool"'),
        ("rebooted-while-degraded", "pve3", [NO_MONITOR_QUORUM, NO_DATA], 'storage "vmpool"'),
    ],
)
def test_a_refusal_comes_first_and_says_what_stops(
    monkeypatch, state, node, consequences, storages
):
    first, *others = advise(monkeypatch, state, node)
    assert first.startswith(f"Rebooting {node} {NOT_SAFE}")
    assert [text for text in (NO_MONITOR_QUORUM, NO_DATA) if text in first] == consequences
    assert first.endswith(f"Machines with disks on {storages} may hang.")
    assert AGREES not in " ".join(others)


def test_a_mute_noout_and_maintenance_do_not_change_a_refusal(monkeypatch):
    def mute(recorded):
        health = recorded["before"]["/cluster/ceph/status"]["data"]["health"]
        health["status"] = "HEALTH_OK"
        for check in health["checks"].values():
            check["muted"] = True

    maintenance = set_resource("node/pve2", hastate="maintenance")
    assert NOT_SAFE in advise(monkeypatch, "one-osd-down", "pve2", mute, set_noout, maintenance)[0]


@pytest.mark.parametrize(("safe", "expected"), [(0, NOT_SAFE), (1, AGREES)])
def test_the_numeric_verdict_of_version_8_is_understood(monkeypatch, safe, expected):
    verdict = set_response(SAFETY.format("osd", 3), {"safe": safe})
    assert expected in " ".join(advise(monkeypatch, "healthy", "pve2", verdict))


@pytest.mark.parametrize(
    ("state", "node", "daemons"),
    [
        ("healthy", "pve2", "mon.pve2, osd.2, osd.3"),
        ("one-osd-down", "pve3", "mon.pve3, osd.4, osd.5"),
    ],
)
def test_an_agreement_names_what_goes_down_and_suggests_noout(monkeypatch, state, node, daemons):
    agreement = f"{AGREES} {daemons}, which the reboot of {node} takes down."
    noout = "Run ceph osd set noout first, and ceph osd unset noout afterwards."
    assert f"{agreement} {noout}" in advise(monkeypatch, state, node)
    assert agreement in advise(monkeypatch, state, node, set_noout)


def test_the_quorum_of_the_cluster_cannot_be_mistaken_for_that_of_ceph(monkeypatch):
    assert (
        "The cluster keeps quorum without pve2 (2 of 3 votes). That is corosync's quorum, not "
        "Ceph's."
    ) in advise(monkeypatch, "one-monitor-down", "pve2")


def test_ceph_cannot_be_asked_without_monitor_quorum(monkeypatch):
    assert advise(monkeypatch, "monitor-quorum-lost", "pve2")[0].startswith(UNKNOWN)


@pytest.mark.parametrize(
    "path",
    [
        "/cluster/ceph/status",
        "/nodes/pve1/ceph/mon",
        OSD_TREE,
        SAFETY.format("mon", "pve2"),
        SAFETY.format("osd", 3),
    ],
)
@pytest.mark.parametrize("status", [403, 500, 596])
def test_no_failed_request_counts_as_an_agreement(monkeypatch, path, status):
    lines = advise(monkeypatch, "healthy", "pve2", set_response(path, None, status, "got timeout"))
    assert lines[0].startswith(UNKNOWN)
    assert AGREES not in " ".join(lines)


def test_a_refusal_is_reported_although_another_request_failed(monkeypatch):
    no_manager = set_response(OSD_TREE, None, 500, "got timeout")
    assert NO_MONITOR_QUORUM in advise(monkeypatch, "one-monitor-down", "pve2", no_manager)[0]


def test_ceph_does_not_agree_while_another_of_its_nodes_is_shutting_down(monkeypatch):
    lines = advise(monkeypatch, "healthy", "pve2", add_bulk_shutdown("pve3"))
    assert lines[0].startswith("Do not reboot pve2 yet: Ceph also runs on pve3, which appears")
    assert AGREES not in " ".join(lines)


def test_another_node_is_asked_if_the_one_that_we_connect_to_has_no_ceph(monkeypatch):
    def move_ceph(recorded):
        responses = recorded["before"]
        for path in [path for path in responses if path.startswith("/nodes/pve1/ceph/")]:
            responses[path.replace("pve1", "pve2", 1)] = responses.pop(path)
        responses["/nodes/pve2/ceph/status"] = responses["/cluster/ceph/status"]
        del responses["/cluster/ceph/metadata?scope=versions"]["data"]["node"]["pve1"]

    no_ceph = set_response("/cluster/ceph/status", None, 500, "binary not installed")
    assert NOT_SAFE in advise(monkeypatch, "one-osd-down", "pve2", move_ceph, no_ceph)[0]


def test_ceph_is_unknown_if_the_request_for_its_nodes_fails(monkeypatch):
    no_ceph = set_response("/cluster/ceph/status", None, 500, "binary not installed")
    lost = set_response("/cluster/ceph/metadata?scope=versions", None, 500, "got timeout")
    assert UNKNOWN in advise(monkeypatch, "one-osd-down", "pve2", no_ceph, lost)[0]


def ask_about_node(patch, state, *overrides):
    """Return the notes of the list for pve2, and the cluster that served it."""
    cluster = ChangingCluster(build_recorded_call(state, -1, *overrides).recorded)
    cluster.start(patch)
    return " ".join(new_client().get_all_machines(node="pve2").notes), cluster


@pytest.mark.parametrize("storage_type", ["dir", "rbd"], ids=["no Ceph", "external Ceph"])
def test_a_cluster_without_its_own_ceph_gets_no_request_and_no_line(monkeypatch, storage_type):
    storage = set_resource("storage/pve2/local", plugintype=storage_type)
    notes, cluster = ask_about_node(monkeypatch, "everyday/after-reboot-of-pve2", storage)
    assert "quorum without pve2" in notes
    assert "Ceph" not in notes
    paths = {exchange.path for exchange in cluster.exchanges if "ceph" in exchange.path}
    assert paths == {"/cluster/ceph/status", "/cluster/ceph/metadata"}


@pytest.mark.parametrize(("seconds", "expected"), [(0.3, AGREES), (2, UNKNOWN), (60, UNKNOWN)])
def test_24_osds_block_neither_the_workers_nor_the_deadline(monkeypatch, seconds, expected):
    notes, cluster = ask_about_node(monkeypatch, "ceph/healthy", add_osds(24, seconds))
    assert expected in notes
    assert cluster.clock.now <= 10.1
    requests = cluster.requests_to("/nodes/pve1/ceph/cmd-safety")
    assert max(sum(r.sent <= other.sent < r.answered for r in requests) for other in requests) == 2


def test_quick_checks_of_many_osds_end_at_the_deadline(monkeypatch):
    notes, cluster = ask_about_node(monkeypatch, "ceph/healthy", add_osds(160, 0.2))
    assert UNKNOWN in notes
    assert "of 160 were checked in time" in notes
    assert cluster.clock.now <= 10.5
