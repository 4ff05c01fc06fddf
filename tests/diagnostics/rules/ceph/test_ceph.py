"""Test that Ceph's health warnings are reported, whichever node runs Ceph.

The `truth` of each file in tests/recordings/ceph says what happened.
"""

import json

import pytest

from tests.support.mcp_client import Patch
from tests.support.overrides import Override, set_resource, set_response, set_row
from tests.support.periods import list_section, replay_state
from tests.support.replay import Row
from tests.support.scenarios import Scenario, infrastructure_scenario
from tests.support.transcripts import assert_golden, assert_no_findings

CEPH_STATUS_PATH = "/cluster/ceph/status"
PVE2_CEPH_STATUS_PATH = "/nodes/pve2/ceph/status"


def set_ceph_health(status: str, *checks: Row, path: str = CEPH_STATUS_PATH) -> Override:
    named = {f"CHECK_{number}": check for number, check in enumerate(checks)}
    return set_response(path, {"health": {"status": status, "checks": named}})


OSD_DOWN = {
    "summary": {"message": "1 osds down"},
    "detail": [{"message": "osd.4 (root=default,host=pve2) is down"}],
}
PG_DEGRADED = {
    "summary": {"message": "Degraded data redundancy: 1 pg undersized"},
    "detail": [{"message": "pg 2.1f is active+undersized+degraded, acting [1,3]"}],
}
MUTED_NOSCRUB = {"summary": {"message": "noscrub flag(s) set"}, "muted": True}
RBD_STORAGE = set_resource("storage/pve1/local", plugintype="rbd")
CEPH_VERSIONS_PATH = "/cluster/ceph/metadata?scope=versions"
UNINSTALLED = "binary not installed: /usr/bin/ceph-mon"
NO_CEPH = set_response(CEPH_STATUS_PATH, None, 500, UNINSTALLED)
CEPH_ON_PVE2 = (NO_CEPH, set_response(CEPH_VERSIONS_PATH, {"node": {"gone": {}, "pve2": {}}}))
SCENARIOS = [
    infrastructure_scenario(
        "one warning is muted", set_ceph_health("HEALTH_WARN", OSD_DOWN, PG_DEGRADED, MUTED_NOSCRUB)
    ),
    infrastructure_scenario(
        "Ceph does not respond",
        RBD_STORAGE,
        set_response(CEPH_STATUS_PATH, None, 500, "got timeout"),
    ),
    infrastructure_scenario(
        "Ceph does not respond, and no storage uses it",
        set_response(CEPH_STATUS_PATH, None, 500, "got timeout"),
    ),
    infrastructure_scenario(
        "Ceph runs only on pve2, and has a warning",
        *CEPH_ON_PVE2,
        set_ceph_health("HEALTH_WARN", OSD_DOWN, path=PVE2_CEPH_STATUS_PATH),
    ),
    infrastructure_scenario(
        "Ceph is not on pve1, and the request for its hosts fails",
        NO_CEPH,
        set_response(CEPH_VERSIONS_PATH, None, 500, "got timeout"),
    ),
    infrastructure_scenario(
        "Ceph runs only on pve2, and does not respond",
        RBD_STORAGE,
        *CEPH_ON_PVE2,
        set_response(PVE2_CEPH_STATUS_PATH, None, 500, "got timeout"),
    ),
]
HEALTHY_SCENARIOS = [
    infrastructure_scenario("ceph: healthy", set_ceph_health("HEALTH_OK", MUTED_NOSCRUB)),
    infrastructure_scenario(
        "ceph: outside the cluster", NO_CEPH, set_resource("storage/pve1/local", plugintype="rbd")
    ),
    infrastructure_scenario(
        "ceph: not on pve1, healthy",
        *CEPH_ON_PVE2,
        set_ceph_health("HEALTH_OK", path=PVE2_CEPH_STATUS_PATH),
    ),
]


def test_ceph_problems_are_reported(monkeypatch: Patch) -> None:
    assert_golden("health/ceph", SCENARIOS, monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_harmless_conditions_are_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert_no_findings(scenario, monkeypatch)


def list_ceph_problems(patch, state, *overrides):
    state = state if "/" in state else f"ceph/{state}"
    problems = replay_state(patch, state, 0, *overrides).data["attention"]
    return [problem for problem in problems if "Ceph" in problem]


def edit_status(edit):
    return lambda recorded: edit(recorded["before"][CEPH_STATUS_PATH]["data"])


@edit_status
def mute_all_checks(status):
    status["health"]["status"] = "HEALTH_OK"
    for check in status["health"]["checks"].values():
        check["muted"] = True


@pytest.mark.parametrize("state", ["healthy", "after-failed-start", "pool-with-two-copies"])
def test_a_healthy_ceph_gives_no_problem(monkeypatch, state):
    answer = replay_state(monkeypatch, f"ceph/{state}", 0)
    assert "Ceph reports HEALTH_OK." in answer.data["good_news"]
    assert "Ceph" not in " ".join(answer.data["attention"] + answer.data["not_seen"])


@pytest.mark.parametrize("overrides", [(), (mute_all_checks,)], ids=["reported", "muted"])
@pytest.mark.parametrize(
    ("state", "expected"),
    [
        ("full", 'machines with disks on storages "fast", "vmpool" hang when they write.'),
        ("pool-at-quota", 'machines with disks on storage "vmpool" hang when they write.'),
        ("rebooted-while-degraded", "12 of 33 placement groups, which are inactive, so machines"),
    ],
)
def test_hanging_io_is_critical(monkeypatch, state, expected, overrides):
    (problem,) = list_ceph_problems(monkeypatch, state, *overrides)
    assert problem.startswith("CRITICAL: Ceph blocks ")
    assert expected in problem


def test_a_pool_at_its_quota_does_not_make_other_pools_hang(monkeypatch):
    fast = {"type": "storage", "storage": "fast", "node": "pve1", "plugintype": "rbd"}
    (problem,) = list_ceph_problems(
        monkeypatch,
        "pool-at-quota",
        set_row("/cluster/resources?type=storage", "id", "storage/pve1/fast", **fast),
        set_row("/storage", "storage", "fast", type="rbd", pool="fast"),
    )
    assert 'on storage "vmpool" hang' in problem


def set_placement_groups(state, count=12):
    groups = [{"count": 33 - count, "state_name": "active+clean"}]
    groups.append({"count": count, "state_name": state})
    return edit_status(lambda status: status["pgmap"].update(pgs_by_state=groups))


def add_check(name, message, *details, severity="HEALTH_WARN"):
    check = {"severity": severity, "summary": {"message": message}}
    check["detail"] = [{"message": detail} for detail in details]

    @edit_status
    def add(status):
        status["health"]["status"] = "HEALTH_WARN"
        status["health"]["checks"][name] = check

    return add


@pytest.mark.parametrize(
    "state",
    ["remapped+peering", "activating", "unknown", "clean+premerge+peered", "stale+active+clean"],
)
def test_a_transient_state_is_a_hang_only_once_ceph_reports_it(monkeypatch, state):
    groups = set_placement_groups(state)
    assert list_ceph_problems(monkeypatch, "healthy", groups) == []
    check = add_check("PG_AVAILABILITY", "Reduced data availability: 12 pgs inactive")
    (problem,) = list_ceph_problems(monkeypatch, "healthy", groups, check)
    assert problem.startswith("CRITICAL: Ceph blocks I/O to 12 of 33 placement groups")


@pytest.mark.parametrize(
    ("count", "named", "overrides", "severity"),
    [
        (1, ["2.0"], [], "WARNING"),
        (1, ["1.0"], [], "CRITICAL"),
        (2, ["2.0", "1.0"], [], "CRITICAL"),
        (2, ["2.0"], [], "CRITICAL"),
        (1, [], [], "CRITICAL"),
        (1, ["2.0"], [set_response("/nodes/pve1/ceph/pool", None, 500, "got timeout")], "CRITICAL"),
    ],
)
def test_machines_do_not_hang_if_all_unavailable_groups_are_in_the_managers_pool(
    monkeypatch, count, named, overrides, severity
):
    """Pool 1 is vmpool, and pool 2 is .mgr."""
    details = [f"pg {group} is stuck stale for 2m" for group in named]
    check = add_check("PG_AVAILABILITY", f"Reduced data availability: {count} pgs stale", *details)
    faults = set_placement_groups("stale+active+clean", count), check, *overrides
    answer = replay_state(monkeypatch, "ceph/healthy", -1, *faults, tool="list_infrastructure")
    (problem,) = [line for line in answer.data["attention"] if "Ceph" in line]
    assert problem.startswith(severity)
    assert ("hang" in problem) is (severity == "CRITICAL")


LAYOUT_HANGS = [
    ("ceph-paused", "Ceph's I/O is paused, so machines", "pauserd,pausewr flag(s) set"),
    ("ceph-stale-only", "Ceph blocks I/O to 3 of 65 placement groups", "3 pgs stale"),
    ("ceph-slow-ops", "Ceph has blocked requests for over a minute", "have slow ops"),
]


@pytest.mark.parametrize(("state", "expected", "check"), LAYOUT_HANGS)
def test_a_hang_is_critical_and_its_check_survives_a_cut(monkeypatch, state, expected, check):
    others = [add_check(f"A{n}", "other", severity="HEALTH_ERR") for n in range(12)]
    for overrides in ([], others, [mute_all_checks]):
        (problem,) = list_ceph_problems(monkeypatch, f"ceph-layouts/{state}", *overrides)
        assert problem.startswith(f"CRITICAL: {expected}")
        assert check in problem
        assert ".." not in problem


def test_a_pause_is_ended_only_if_it_is_not_intended(monkeypatch):
    (problem,) = list_ceph_problems(monkeypatch, "ceph-layouts/ceph-paused")
    assert "If no maintenance or shutdown needs the pause, run ceph osd unset pause." in problem


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("SLOW_OPS", "4 slow ops, oldest one blocked for 76 sec, mon.pve1 has slow ops"),
        ("SLOW_OPS", "4 slow ops, oldest one blocked for 35 sec, osd.4 has slow ops"),
        ("OSDMAP_FLAGS", "noout flag(s) set"),
    ],
)
def test_the_states_next_to_a_hang_are_only_warnings(monkeypatch, name, message):
    (problem,) = list_ceph_problems(monkeypatch, "healthy", add_check(name, message))
    assert problem == f"WARNING: Ceph reports HEALTH_WARN: {message}. See Datacenter > Ceph."


def test_a_damaged_placement_group_is_named(monkeypatch):
    detail = "pg 1.a is active+clean+inconsistent, acting [4,1,2]"
    check = add_check("PG_DAMAGED", "Possible data damage: 1 pg inconsistent", detail)
    assert f'1 pg inconsistent ("{detail}")' in list_ceph_problems(monkeypatch, "healthy", check)[0]


@pytest.mark.parametrize("state", ["pool-at-quota", "rebooted-while-degraded"])
@pytest.mark.parametrize(
    ("monitors", "hangs"),
    [
        ("192.0.2.7 192.0.2.8", False),
        ("[2001:db8::7]:6789", False),
        ("10.77.0.11:6789;10.77.0.12:6789", True),
        ("pve2.example.com", True),
    ],
)
def test_a_storage_on_an_external_ceph_does_not_hang(monkeypatch, state, monitors, hangs):
    row = {"type": "storage", "storage": "other", "node": "pve1", "plugintype": "rbd"}
    (problem,) = list_ceph_problems(
        monkeypatch,
        state,
        set_row("/cluster/resources?type=storage", "id", "storage/pve1/other", **row),
        set_row("/storage", "storage", "other", type="rbd", pool="vmpool", monhost=monitors),
    )
    assert '"vmpool" hang' in problem
    assert ('"other"' in problem) is hangs


@pytest.mark.parametrize(
    ("monitors", "is_shown"), [("ceph1.lan ceph2.lan", True), ("192.0.2.7", False)]
)
def test_a_hang_may_concern_a_storage_whose_monitors_are_dns_names(monkeypatch, monitors, is_shown):
    config = set_row("/storage", "storage", "vmpool", monhost=monitors)
    answer = replay_state(monkeypatch, "ceph/full", -1, config, tool="list_machines", name="107")
    assert ("CRITICAL: Ceph blocks writes" in answer.text) is is_shown
    assert ('This may concern storage "vmpool"' in answer.text) is is_shown


PURGED = "pveceph configuration not initialized - missing '/etc/pve/ceph.conf'"
NO_MONITOR = "rados_connect failed - No such file or directory"
EXTERNAL_STORAGE = (RBD_STORAGE, set_row("/storage", "storage", "local", monhost="192.0.2.7"))
LOST_STORAGES = set_response("/cluster/resources?type=storage", None, 500, "got timeout")


def abandon_ceph(error):
    return (
        set_response(CEPH_VERSIONS_PATH, {"node": {"pve1": {}, "pve2": {}}}),
        set_response(CEPH_STATUS_PATH, None, 500, error),
        set_response("/nodes/pve1/ceph/status", None, 500, error),
        set_response(PVE2_CEPH_STATUS_PATH, None, 500, error),
    )


@pytest.mark.parametrize("storages", [(), EXTERNAL_STORAGE], ids=["no storage", "external"])
@pytest.mark.parametrize("arguments", [{}, {"tool": "list_machines", "node": "pve2"}])
@pytest.mark.parametrize(
    ("error", "expected"), [(PURGED, []), (UNINSTALLED, []), (NO_MONITOR, ["- NOTICE"])]
)
def test_an_abandoned_ceph_is_at_most_a_notice(ask, error, expected, arguments, storages):
    lines = ask(*abandon_ceph(error), *storages, **arguments).text.splitlines()
    assert [line.partition(":")[0] for line in lines if "Ceph" in line] == expected


@pytest.mark.parametrize("storages", [RBD_STORAGE, LOST_STORAGES], ids=["used", "unknown"])
@pytest.mark.parametrize("error", [PURGED, UNINSTALLED, NO_MONITOR])
def test_a_ceph_that_may_be_in_use_is_not_abandoned(ask, error, storages):
    text = ask(*abandon_ceph(error), storages, tool="list_machines", node="pve2").text
    assert "CRITICAL: Ceph is not responding" in text
    assert "the reboot may stop I/O" in text


@pytest.mark.parametrize(
    ("error", "overrides"),
    [
        (NO_MONITOR, [*EXTERNAL_STORAGE, set_resource("storage/pve1/local", status="unknown")]),
        (NO_MONITOR, [RBD_STORAGE, set_row("/storage", "storage", "local", monhost="pve1")]),
        (
            NO_MONITOR,
            [*EXTERNAL_STORAGE, set_row("/cluster/status", "name", "pve1", ip="192.0.2.7")],
        ),
        ("rados_connect failed - Permission denied", []),
    ],
    ids=["a storage is down too", "a node's name", "a node's address", "a monitor answers"],
)
def test_a_ceph_that_shows_signs_of_use_is_not_abandoned(ask, error, overrides):
    text = ask(*abandon_ceph(error), *overrides, tool="list_machines", node="pve2").text
    assert "Ceph is not responding" in text
    assert "the reboot may stop I/O" in text


def test_a_ceph_that_was_removed_from_only_one_node_is_asked_on_another(ask):
    health = set_ceph_health("HEALTH_WARN", OSD_DOWN, path=PVE2_CEPH_STATUS_PATH)
    (problem,) = ask(*abandon_ceph(UNINSTALLED), health).data["attention"]
    assert problem.startswith("WARNING: Ceph reports HEALTH_WARN: 1 osds down")


def test_a_purged_ceph_is_not_looked_for_on_other_nodes(ask):
    unreachable = set_response(PVE2_CEPH_STATUS_PATH, None, 595, "No route to host")
    assert "Ceph" not in ask(*abandon_ceph(PURGED), unreachable).text


def test_health_err_is_always_critical(monkeypatch):
    error = edit_status(lambda status: status["health"].update(status="HEALTH_ERR"))
    assert list_ceph_problems(monkeypatch, "one-monitor-down", error)[0].startswith("CRITICAL: ")


def test_an_osd_that_is_down_and_out_is_a_warning(monkeypatch):
    answer = replay_state(monkeypatch, "ceph/osd-dead-after-recovery", 0)
    assert "WARNING: 1 of 6 Ceph OSDs is down. Ceph reports HEALTH_OK." in answer.text
    assert "Ceph" not in " ".join(answer.data["good_news"])


def test_an_osd_that_is_out_is_reported_during_the_recovery(monkeypatch):
    marked_out = edit_status(lambda status: status["health"]["checks"].pop("OSD_DOWN"))
    (problem,) = list_ceph_problems(monkeypatch, "one-osd-down", marked_out)
    assert "1 of 6 Ceph OSDs is down. Ceph reports HEALTH_WARN: Degraded data" in problem


def test_muted_checks_are_named(monkeypatch):
    answer = replay_state(monkeypatch, "ceph/one-monitor-down", 0, mute_all_checks)
    assert "HEALTH_OK. Muted checks: MON_DOWN (1/3 mons down, quorum pve1,pve2)." in answer.text


def test_checks_have_a_fixed_order_and_do_not_repeat_each_other(monkeypatch):
    @edit_status
    def reverse(status):
        status["health"]["checks"] = dict(reversed(status["health"]["checks"].items()))

    expected = (
        "WARNING: Ceph reports HEALTH_WARN: 2 osds down (osd.2, osd.3 on pve2); 1/3 mons down "
        "(mon.pve2), quorum pve1,pve3; Degraded data redundancy: 272/816 objects degraded "
        "(33.333%), 33 pgs degraded. See Datacenter > Ceph."
    )
    assert list_ceph_problems(monkeypatch, "node-down") == [expected]
    assert list_ceph_problems(monkeypatch, "node-down", reverse) == [expected]


def test_without_monitor_quorum_the_advice_is_a_command_that_does_not_hang(monkeypatch):
    (problem,) = list_ceph_problems(monkeypatch, "monitor-quorum-lost")
    assert "check the ceph-mon services" in problem
    assert "ceph -s" not in problem


def test_pools_on_the_same_osds_share_their_free_space(monkeypatch):
    answer = replay_state(monkeypatch, "ceph/full", 1)
    (problem,) = [line for line in list_section(answer, "Problems") if "% full" in line]
    assert 'Storage "vmpool" is 100% full. It shares its free space with storage "fast".' in problem
    assert "VM 106" not in problem
    assert "free (shared with vmpool on the same Ceph OSDs)" in answer.text


@pytest.mark.parametrize(
    "override",
    [
        set_row("/nodes/pve1/ceph/pool", "pool_name", "fast", crush_rule=1),
        set_row("/storage", "storage", "fast", monhost="192.0.2.7"),
    ],
    ids=["another rule", "an external Ceph"],
)
def test_pools_on_other_osds_do_not_share_their_free_space(monkeypatch, override):
    answer = replay_state(monkeypatch, "ceph/pool-with-two-copies", 2, override)
    assert "fast (rbd)" in answer.text
    assert "shared with" not in answer.text


@pytest.mark.parametrize("tool", ["list_infrastructure", "list_machines"])
@pytest.mark.parametrize(
    ("state", "has_ceph"), [("ceph/healthy", True), ("everyday/after-reboot-of-pve2", False)]
)
def test_a_period_says_that_cephs_past_health_is_unknown(monkeypatch, tool, state, has_ceph):
    answer = replay_state(monkeypatch, state, tool=tool, since="10m")
    assert ("Ceph's past health: not available" in list_section(answer, "Not checked")) is has_ceph


def test_a_cephfs_storage_is_traced_to_its_data_pool(monkeypatch):
    def rename_pool(recorded):
        recorded["before"] = json.loads(
            json.dumps(recorded["before"]).replace("pool 'vmpool'", "pool 'cephfs_data'")
        )

    cephfs = set_row("/storage", "storage", "vmpool", type="cephfs")
    answer = replay_state(monkeypatch, "ceph/pool-at-quota", 0, rename_pool, cephfs)
    assert 'machines with disks on storage "vmpool" hang when they write' in answer.text


def test_a_storage_whose_pool_is_unknown_may_be_the_full_one(monkeypatch):
    lost = set_response("/storage", None, 500, "got timeout")
    answer = replay_state(monkeypatch, "ceph/pool-at-quota", 0, lost)
    assert '"vmpool" hang when they write' in answer.text


def test_a_ceph_is_not_abandoned_if_storages_are_hidden_from_the_token(ask):
    permissions = set_response("/access/permissions", {"/": {"Sys.Audit": 1}})
    assert "CRITICAL: Ceph is not responding" in ask(*abandon_ceph(NO_MONITOR), permissions).text


def test_a_machine_has_the_warning_about_its_space_although_cephfs_is_fuller(monkeypatch):
    def add_fuller_cephfs(recorded):
        for path in ("/cluster/resources", "/cluster/resources?type=storage"):
            rows = recorded["before"][path]["data"]
            for row in [row for row in rows if row.get("storage") == "vmpool"]:
                cephfs = {"storage": "cephfs", "plugintype": "cephfs", "content": "backup"}
                rows.append(
                    row | cephfs | {"disk": 2 * row["maxdisk"], "maxdisk": 2 * row["maxdisk"]}
                )
        set_row("/storage", "storage", "cephfs", type="cephfs")(recorded)
        set_row("/nodes/pve1/ceph/pool", "pool_name", "cephfs_data", crush_rule=0)(recorded)

    answer = replay_state(
        monkeypatch, "ceph/full", -1, add_fuller_cephfs, tool="list_machines", name="100"
    )
    (problem,) = [line for line in list_section(answer, "Problems") if "% full" in line]
    assert problem.startswith('CRITICAL: Storage "cephfs" is 100% full. It shares its free space')
    assert 'storage "vmpool"' in problem


OLD_KEYS = {
    "severity": "HEALTH_ERR",
    "summary": {"message": "6 auth service entities with insecure key types"},
    "detail": [{"message": "entity osd.0 using insecure key type: aes"}],
}


def flag_old_keys(**other_checks):
    health = {"status": "HEALTH_ERR", "checks": {"AUTH_INSECURE_SERVICE_KEY_TYPE": OLD_KEYS}}
    health["checks"] |= other_checks
    return RBD_STORAGE, set_response(CEPH_STATUS_PATH, {"health": health})


def test_old_keys_alone_are_a_short_warning_that_concerns_no_machine(ask):
    (problem,) = ask(*flag_old_keys()).data["attention"]
    assert problem == (
        "WARNING: Ceph reports HEALTH_ERR only because it flags its old cephx key type as "
        'insecure, which by itself means no outage and no damage. See "Migrate Cephx Keys from aes '
        'to aes256k" in the Proxmox VE Administration Guide.'
    )
    assert not list_section(ask(*flag_old_keys(), tool="list_machines", name="100"), "Problems")


@pytest.mark.parametrize(
    ("level", "severity"), [("HEALTH_WARN", "WARNING"), ("HEALTH_ERR", "CRITICAL")]
)
def test_other_checks_come_before_old_keys_and_decide_the_level(ask, level, severity):
    state = flag_old_keys(OSD_DOWN=OSD_DOWN | {"severity": level})
    (problem,) = list_section(ask(*state, tool="list_machines", name="100"), "Problems")
    assert problem.startswith(f"{severity}: Ceph reports HEALTH_ERR: 1 osds down")
    assert "Ceph also flags its old cephx key type" in problem
    assert "osd.0" not in problem


def test_muted_key_checks_are_no_problem(ask):
    checks = {"AUTH_INSECURE_SERVICE_KEY_TYPE": OLD_KEYS | {"muted": True}}
    status = set_response(CEPH_STATUS_PATH, {"health": {"status": "HEALTH_OK", "checks": checks}})
    assert not ask(RBD_STORAGE, status).data["attention"]
