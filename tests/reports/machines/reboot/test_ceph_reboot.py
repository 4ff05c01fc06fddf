"""Test the advice on rebooting a node of a real Ceph cluster.

The recordings are in tests/recordings/ceph and tests/recordings/ceph-layouts.
"""

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.overrides import set_resource, set_response, set_row
from tests.support.periods import build_recorded_call, list_section, replay_state
from tests.support.replay import load_recording

OSD_TREE = "/nodes/pve1/ceph/osd"
SAFETY = "/nodes/pve1/ceph/cmd-safety?service={}&id={}&action=stop"
NOT_SAFE = "is NOT SAFE: Ceph's I/O may stop on all nodes."
NO_MONITOR_QUORUM = "Ceph's monitors would lose their quorum"
NO_DATA = "part of the data would be unavailable"
AGREES = "Ceph says that it is safe to stop"
NO_STATUS = "Ceph could not be asked whether pve2's monitors and OSDs may stop"
UNKNOWN = "Whether Ceph can spare the {} on pve2 is unknown"
UNKNOWN_OSDS = UNKNOWN.format("OSDs")
CRUSH_MAP = "/nodes/pve1/ceph/crush"
METADATA_SERVERS = "/nodes/pve1/ceph/mds"


def advise(patch, state, node, *overrides):
    state = state if "/" in state else f"ceph/{state}"
    answer = replay_state(patch, state, -1, *overrides, tool="list_machines", node=node)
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
        "The cluster keeps quorum without pve2 (2 of 3 votes, 2 needed). That is corosync's "
        "quorum, not Ceph's."
    ) in advise(monkeypatch, "one-monitor-down", "pve2")


def test_ceph_cannot_be_asked_without_monitor_quorum(monkeypatch):
    assert advise(monkeypatch, "monitor-quorum-lost", "pve2")[0].startswith(NO_STATUS)


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/cluster/ceph/status", NO_STATUS),
        ("/nodes/pve1/ceph/mon", UNKNOWN.format("monitors")),
        (OSD_TREE, UNKNOWN_OSDS),
        ("/nodes/pve1/ceph/pool", UNKNOWN_OSDS),
        (CRUSH_MAP, UNKNOWN_OSDS),
        (SAFETY.format("mon", "pve2"), UNKNOWN.format("monitors")),
        (SAFETY.format("osd", 3), UNKNOWN_OSDS),
    ],
)
@pytest.mark.parametrize("status", [403, 500, 596])
def test_no_failed_request_counts_as_an_agreement(monkeypatch, path, expected, status):
    lines = advise(monkeypatch, "healthy", "pve2", set_response(path, None, status, "got timeout"))
    assert lines[0].startswith(expected)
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
    assert NO_STATUS in advise(monkeypatch, "one-osd-down", "pve2", no_ceph, lost)[0]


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


@pytest.mark.parametrize(
    ("seconds", "expected"), [(0.3, AGREES), (2, UNKNOWN_OSDS), (60, UNKNOWN_OSDS)]
)
def test_24_osds_block_neither_the_workers_nor_the_deadline(monkeypatch, seconds, expected):
    notes, cluster = ask_about_node(monkeypatch, "ceph/healthy", add_osds(24, seconds))
    assert expected in notes
    assert cluster.clock.now <= 10.1
    requests = cluster.requests_to("/nodes/pve1/ceph/cmd-safety")
    assert max(sum(r.sent <= other.sent < r.answered for r in requests) for other in requests) == 2


def test_quick_checks_of_many_osds_end_at_the_deadline(monkeypatch):
    notes, cluster = ask_about_node(monkeypatch, "ceph/healthy", add_osds(160, 0.2))
    assert UNKNOWN_OSDS in notes
    assert "of 160 were checked in time" in notes
    assert cluster.clock.now <= 10.5


def test_a_node_without_ceph_that_is_shutting_down_does_not_block_the_agreement(monkeypatch):
    def remove_ceph_from_pve3(recorded):
        monitors = recorded["before"]["/nodes/pve1/ceph/mon"]["data"]
        monitors[:] = [row for row in monitors if row["host"] != "pve3"]
        (root,) = recorded["before"][OSD_TREE]["data"]["root"]["children"]
        root["children"] = [host for host in root["children"] if host["name"] != "pve3"]

    lines = advise(monkeypatch, "healthy", "pve2", remove_ceph_from_pve3, add_bulk_shutdown("pve3"))
    assert lines[0].startswith("Wait for pve3")
    assert AGREES in " ".join(lines)


def test_the_only_metadata_server_makes_cephfs_hang_but_not_rbd(monkeypatch):
    first, *others = advise(monkeypatch, "ceph-layouts/cephfs-only-mds", "pve3")
    assert first.startswith("Rebooting pve3 is NOT SAFE: CephFS may hang on all nodes.")
    assert 'Anything that uses storage "cephfs" may hang.' in first
    assert "vmpool" not in first
    assert AGREES not in " ".join(others)


def test_a_metadata_server_with_a_standby_may_stop(monkeypatch):
    lines = advise(monkeypatch, "ceph-layouts/cephfs-with-standby", "pve3")
    assert f"{AGREES} mon.pve3, osd.4, osd.5, mds.pve3, which" in " ".join(lines)


def test_a_standby_on_the_same_node_is_no_standby(monkeypatch):
    moved = set_row(METADATA_SERVERS, "name", "pve2", host="pve3")
    lines = advise(monkeypatch, "ceph-layouts/cephfs-with-standby", "pve3", moved)
    assert lines[0].endswith("Run ceph mds ok-to-stop pve2 pve3 first.")
    assert AGREES not in " ".join(lines)


def test_two_monitors_on_one_node_are_not_approved_one_by_one(monkeypatch):
    moved = set_row("/nodes/pve1/ceph/mon", "name", "pve3", host="pve2")
    agrees = set_response(SAFETY.format("mon", "pve3"), {"safe": True})
    lines = advise(monkeypatch, "healthy", "pve2", moved, agrees)
    assert lines[0].endswith("Run ceph mon ok-to-stop pve2 pve3 first.")
    assert AGREES not in " ".join(lines)


def test_a_pool_whose_rule_chooses_osds_is_not_approved(monkeypatch):
    first, *others = advise(monkeypatch, "ceph-layouts/ceph-erasure-4-2", "pve2")
    assert first.startswith(UNKNOWN_OSDS)
    assert first.endswith(
        'The CRUSH rule of pool "ec42-data" may put several copies on one host. '
        "Run ceph osd ok-to-stop 2 3 first."
    )
    assert AGREES not in " ".join(others)


def test_the_rules_do_not_matter_for_a_node_with_one_osd(monkeypatch):
    lines = advise(monkeypatch, "ceph-layouts/ceph-erasure-4-2", "pve2", add_osds(1, 0))
    assert f"{AGREES} mon.pve2, osd.0, which" in " ".join(lines)


def let_metadata_server_stop(recorded):
    """Add the verdict on pve2's metadata server, from a recording with the same standby set-up."""
    rows = load_recording("ceph-layouts/cephfs-with-standby")["api"]
    (verdict,) = [row for row in rows if "service=mds" in row["path"]]
    recorded["before"][SAFETY.format("mds", "pve2")] = verdict


def test_erasure_coding_across_hosts_is_approved(monkeypatch):
    lines = advise(monkeypatch, "ceph-layouts/ceph-erasure-2-1", "pve2", let_metadata_server_stop)
    assert f"{AGREES} mon.pve2, osd.2, osd.3, mds.pve2, which" in " ".join(lines)
    assert "unknown" not in " ".join(lines)


BY_HOST = "chooseleaf firstn 0 type host"


@pytest.mark.parametrize(
    ("steps", "is_approved"),
    [
        (["take default class ssd", BY_HOST, "emit"], True),
        (["take default", "chooseleaf firstn 0 type rack", "emit"], True),
        (["take default", "chooseleaf firstn 0 type osd", "emit"], False),
        (["take default", "chooseleaf firstn 0 type hostbay", "emit"], False),
        (["take default", "choose indep 3 type host", "choose indep 2 type osd", "emit"], False),
        (["take default class ssd", BY_HOST, "emit", "take default", BY_HOST, "emit"], False),
        ([], False),
    ],
)
def test_only_a_rule_that_is_recognised_as_separating_hosts_is_approved(
    monkeypatch, steps, is_approved
):
    body = "".join(f"\tstep {step}\n" for step in steps)
    rule = set_response(CRUSH_MAP, f"rule own {{\n\tid 0\n\ttype replicated\n{body}}}\n")
    text = " ".join(advise(monkeypatch, "healthy", "pve2", rule))
    assert (AGREES in text) is is_approved
    assert ('rules of pools ".mgr", "vmpool"' in text) is not is_approved


def set_osd_verdicts(safe, *ids):
    return [set_response(SAFETY.format("osd", number), {"safe": safe}) for number in ids]


@pytest.mark.parametrize(
    ("safe", "expected"), [(False, "Without osd.2, part"), (True, "ceph osd ok-to-stop 2 3 first")]
)
def test_the_osds_under_a_renamed_crush_host_are_found_and_never_approved(
    monkeypatch, safe, expected
):
    verdicts = set_osd_verdicts(safe, 2, 3)
    lines = advise(monkeypatch, "ceph-layouts/ceph-bucket-renamed", "pve2", *verdicts)
    assert expected in lines[0]
    assert AGREES not in " ".join(lines)


def test_the_renamed_crush_host_of_another_node_matters_only_if_its_node_is_unknown(monkeypatch):
    state = "ceph-layouts/ceph-bucket-renamed"
    verdicts = set_osd_verdicts(True, 0, 1)
    verdicts.append(set_response(SAFETY.format("mon", "pve1"), {"safe": True}))
    assert AGREES in " ".join(advise(monkeypatch, state, "pve1", *verdicts))
    lost = set_response("/cluster/ceph/metadata", None, 500, "got timeout")
    lines = advise(monkeypatch, state, "pve1", *verdicts, lost)
    assert "The node of osd.2, osd.3 is unknown. Run ceph osd ok-to-stop first, with" in lines[0]
    assert AGREES not in " ".join(lines)


def test_the_lists_of_daemons_and_rules_are_requested_together(monkeypatch):
    _, cluster = ask_about_node(monkeypatch, "ceph-layouts/ceph-erasure-4-2")
    requests = [
        *cluster.requests_to(f"/nodes/pve1/ceph/{name}")
        for name in ("mon", "osd", "mds", "pool", "crush")
    ]
    assert len(requests) == 5
    assert max(r.sent for r in requests) < min(r.answered for r in requests)


def test_nothing_is_approved_if_the_shutdown_of_another_node_would_go_unnoticed(monkeypatch):
    lines = advise(monkeypatch, "healthy", "pve2", set_response("/cluster/tasks", None, 500))
    assert lines[0].startswith("Whether Ceph can spare pve2 is unknown. The running tasks could")
    assert lines[1].startswith("Whether the cluster keeps quorum without pve2 is unknown. The runn")
    assert AGREES not in " ".join(lines)


def test_a_stopped_metadata_server_is_not_asked_about(monkeypatch):
    stopped = set_row(METADATA_SERVERS, "name", "spare", host="pve3", state="stopped")
    lines = advise(monkeypatch, "ceph-layouts/cephfs-with-standby", "pve3", stopped)
    assert f"{AGREES} mon.pve3, osd.4, osd.5, mds.pve3, which" in " ".join(lines)


def test_a_metadata_server_that_is_taking_over_is_no_standby(monkeypatch):
    replaying = set_row(METADATA_SERVERS, "name", "pve3", state="up:replay")
    lines = advise(monkeypatch, "ceph-layouts/cephfs-with-standby", "pve3", replaying)
    assert f"{AGREES} mon.pve3, osd.4, osd.5, mds.pve3, which" in " ".join(lines)


def remap_placement_groups(recorded):
    recorded["before"]["/cluster/ceph/status"]["data"]["pgmap"]["pgs_by_state"] = [
        {"state_name": "active+clean", "count": 32},
        {"state_name": "active+remapped+backfill_wait", "count": 1},
    ]


def test_several_osds_are_not_approved_while_data_is_moving(monkeypatch):
    first, *others = advise(monkeypatch, "healthy", "pve2", remap_placement_groups)
    assert first.startswith(UNKNOWN_OSDS)
    assert first.endswith("may still be on one host. Run ceph osd ok-to-stop 2 3 first.")
    assert AGREES not in " ".join(others)


def test_moving_data_does_not_matter_for_a_node_with_one_osd(monkeypatch):
    lines = advise(monkeypatch, "healthy", "pve2", remap_placement_groups, add_osds(1, 0))
    assert f"{AGREES} mon.pve2, osd.0, which" in " ".join(lines)


def test_a_cached_status_does_not_hide_moving_data(monkeypatch):
    cluster = ChangingCluster(build_recorded_call("ceph/healthy").recorded)
    cluster.start(monkeypatch)
    client = new_client()
    assert AGREES in " ".join(client.get_all_machines("pve2").notes)
    cluster.change_to(build_recorded_call("ceph/healthy", -1, remap_placement_groups).recorded)
    assert AGREES not in " ".join(client.get_all_machines("pve2").notes)
