"""Test that the advice on rebooting a node promises nothing that may turn out to be false."""

import pytest

from tests.support.cluster import GIB
from tests.support.faults import add_finished_task
from tests.support.mcp_client import Patch
from tests.support.overrides import (
    NODES,
    Override,
    ensure_response,
    set_resource,
    set_response,
    set_row,
    set_vm_disks,
)
from tests.support.periods import build_period_scenarios, replay_everyday
from tests.support.replay import Row, load_recording
from tests.support.scenarios import NOW, healthy_scenario
from tests.support.transcripts import run_scenario

HA_STATUS = "/cluster/ha/status/current"
APP_CONFIG = "/nodes/pve3/qemu/400/config?current=1"
MIGRATE_POLICY = set_response("/cluster/options", {"ha": {"shutdown_policy": "migrate"}})
MAINTENANCE = set_resource("node/pve3", hastate="maintenance")
PVE2_OFFLINE = set_row("/nodes", "node", "pve2", status="offline")
NO_ALLOWED_NODE = "HA rules that allow no available node"
HOLDS_UP = "can hold up the shutdown of pve3 with no time limit"
IDLE_LRM = "idle, watchdog standby"
WAITS = "The shutdown of pve3 waits, with no time limit, for any machine that cannot move."
WAITS_OR_FAILS = (
    "Reboot only when no HA machine is running on pve3, so first shut down any that cannot move. "
    "Otherwise, the node may wait for that machine with no time limit, or leave it off in HA state "
    "error. An HA machine that you shut down through Proxmox stays off until you start it."
)


def fetch_text(patch: Patch, node: str, *overrides: Override) -> str:
    scenario = healthy_scenario("", "list_machines", *overrides, node=node)
    return run_scenario(scenario, patch)[0].text


def set_db_memory(used: int | None, on_node: int | None) -> Override:
    """Give VM 300, the only running machine on pve2, a size of 32 GiB and these figures in GiB."""

    def override(recorded: Row) -> None:
        figures = {"mem": used and used * GIB, "memhost": on_node and on_node * GIB}
        set_resource("qemu/300", maxmem=32 * GIB, **figures)(recorded)
        set_row("/nodes/pve2/qemu", "vmid", 300, maxmem=32 * GIB, **figures)(recorded)

    return override


def add_shared_storage(*nodes: str) -> Override:
    """Add the shared storage "nas" to these nodes, and move the running machines of pve3 to it."""

    def override(recorded: Row) -> None:
        for node in nodes:
            fields = {"type": "storage", "storage": "nas", "node": node, "shared": 1}
            set_resource(f"storage/{node}/nas", status="available", **fields)(recorded)
        for machine in ("qemu/400", "lxc/402"):
            set_vm_disks(machine, "nas", node="pve3")(recorded)

    return override


def set_lrm_status(node: str, status: str) -> Override:
    return set_row(HA_STATUS, "id", f"lrm:{node}", status=f"{node} ({status}, Thu Dec 17 2026)")


def keep_two_nodes(recorded: Row) -> None:
    """Remove pve2 from the cluster."""
    for path in ("/nodes", "/cluster/resources", "/cluster/config/nodes", HA_STATUS):
        response = ensure_response(recorded, path)
        response["data"] = [row for row in response["data"] if row.get("node") != "pve2"]


@pytest.mark.parametrize(
    ("used", "on_node", "expected"),
    [
        pytest.param(5, 31, "31.0 GiB", id="measured"),
        pytest.param(22, 1, "up to 32.0 GiB", id="huge pages"),
        pytest.param(5, None, "up to 32.0 GiB", id="Proxmox VE 8"),
        pytest.param(0, 0, "up to 32.0 GiB", id="not measured yet"),
    ],
)
def test_the_memory_on_a_node_is_never_understated(monkeypatch, used, on_node, expected):
    memory = set_db_memory(used, on_node)
    assert f"The running machines use {expected} of" in fetch_text(monkeypatch, "pve2", memory)
    text = run_scenario(healthy_scenario("", "list_machines", memory), monkeypatch)[0].text
    assert f"Top memory users (on the node): VM 300 (db) on pve2 with {expected}." in text


def test_the_memory_of_machines_that_may_be_unable_to_move_is_stated(monkeypatch):
    text = fetch_text(
        monkeypatch,
        "pve1",
        set_resource("qemu/100", memhost=20 * GIB),
        set_resource("qemu/112", memhost=8 * GIB),
        set_response("/nodes/pve1/qemu/112/config?current=1", {"hostpci0": "0000:01:00.0"}),
    )
    assert "The running machines use 28.2 GiB of memory" in text
    assert "Those with obstacles to migration use 8.0 GiB." in text


@pytest.mark.parametrize(
    ("rrd_row", "expected"),
    [
        ({"arcsize": 4 * GIB}, " (plus 4.0 GiB of ZFS cache)"),
        ({"arcsize": 1 << 20}, ""),
        ({}, " (plus a ZFS cache of unknown size)"),
    ],
    ids=["large", "negligible", "Proxmox VE 8"],
)
def test_free_memory_does_not_hide_the_zfs_cache(monkeypatch, rrd_row, expected):
    pool = {"type": "storage", "storage": "tank", "node": "pve1", "plugintype": "zfspool"}
    text = fetch_text(
        monkeypatch,
        "pve2",
        set_resource("storage/pve1/tank", status="available", **pool),
        set_response("/nodes/pve1/rrddata?timeframe=hour", [{"time": NOW} | rrd_row]),
    )
    assert f"Free elsewhere: pve1 19.0 GiB{expected}, pve3 19.0 GiB." in text


@pytest.mark.parametrize("status", ["active, watchdog active", "active"], ids=["9.2", "8.4"])
def test_a_node_with_an_active_watchdog_is_reset_although_it_runs_no_ha_machine(
    monkeypatch, status
):
    text = fetch_text(monkeypatch, "pve3", keep_two_nodes, set_lrm_status("pve1", status))
    assert "the HA watchdog resets pve1 and all machines there." in text


@pytest.mark.parametrize(
    "overrides",
    [
        pytest.param([MIGRATE_POLICY], id="policy migrate"),
        pytest.param([MAINTENANCE], id="maintenance"),
        pytest.param([set_response("/cluster/options", None, 500)], id="unknown policy"),
        pytest.param(
            [set_resource("qemu/101", hastate="stopped"), set_response(HA_STATUS, None, 500)],
            id="unknown watchdog",
        ),
    ],
)
def test_a_node_whose_watchdog_may_be_active_by_then_may_be_reset(monkeypatch, overrides):
    idle = set_lrm_status("pve1", IDLE_LRM)
    text = fetch_text(monkeypatch, "pve3", keep_two_nodes, idle, *overrides)
    assert "HA may reset pve1 and all machines there" in text


def test_an_idle_node_that_receives_no_ha_machine_is_not_reset(monkeypatch):
    text = fetch_text(monkeypatch, "pve3", keep_two_nodes, set_lrm_status("pve1", IDLE_LRM))
    assert "NO QUORUM without pve3" in text
    assert "reset" not in text


def test_quorum_returns_with_the_node_and_an_offline_node_is_not_reset(monkeypatch):
    text = fetch_text(monkeypatch, "pve3", PVE2_OFFLINE, set_lrm_status("pve2", "active"))
    assert "offline: pve2). No machine can start until quorum returns with pve3." in text
    assert "resets pve1 and all machines there." in text


SEPARATE_RULE = {"type": "resource-affinity", "affinity": "negative"}
SEPARATE_RULE |= {"resources": "vm:100,vm:300,vm:400"}
STRICT_RULE = {"type": "node-affinity", "resources": "vm:400", "nodes": "pve3", "strict": 1}
OBSTACLES = {
    "a rule keeps three machines apart": (
        set_response("/cluster/ha/rules", [SEPARATE_RULE]),
        NO_ALLOWED_NODE,
    ),
    "a strict rule": (set_response("/cluster/ha/rules", [STRICT_RULE]), NO_ALLOWED_NODE),
    "a local disk with a snapshot": (
        set_response(APP_CONFIG, {"scsi0": "local:400/vm-400-disk-0.qcow2", "parent": "before"}),
        "disk on local storage local with snapshots and no replica",
    ),
    "a USB device": (set_response(APP_CONFIG, {"usb0": "host=1-2"}), "USB device 1-2"),
    "a lock": (set_resource("qemu/400", lock="snapshot"), 'lock "snapshot"'),
    "a mapped PCI device": (
        set_response(APP_CONFIG, {"hostpci0": "mapping=gpu"}),
        "PCI device mapping gpu",
    ),
    "an unreadable configuration": (
        set_response(APP_CONFIG, None, 500, "got timeout"),
        "a configuration that could not be read",
    ),
}


@pytest.mark.parametrize("case", OBSTACLES)
@pytest.mark.parametrize(
    ("cause", "outcome"),
    [(MIGRATE_POLICY, WAITS), (MAINTENANCE, WAITS_OR_FAILS)],
    ids=["policy migrate", "maintenance"],
)
def test_a_machine_that_may_block_the_shutdown_is_named(monkeypatch, cause, outcome, case):
    override, obstacle = OBSTACLES[case]
    text = fetch_text(monkeypatch, "pve3", cause, add_shared_storage(*NODES), override)
    assert outcome in text
    assert f"rebooted\n- VM 400 (app) {HOLDS_UP}. Obstacles to migration: {obstacle}." in text


def test_a_shared_storage_that_other_nodes_lack_may_block_the_shutdown(monkeypatch):
    text = fetch_text(monkeypatch, "pve3", MIGRATE_POLICY, add_shared_storage("pve3"))
    assert f"CT 402 (ct3) {HOLDS_UP}. Obstacles to migration: disk on unshared storage nas." in text


def test_no_migration_is_promised_even_without_a_known_obstacle(monkeypatch):
    text = fetch_text(monkeypatch, "pve3", MIGRATE_POLICY, add_shared_storage(*NODES))
    assert "HA will try to migrate VM 400 (app), CT 402 (ct3)" in text
    assert WAITS in text
    assert "Obstacles" not in text


@pytest.mark.parametrize(
    ("policy", "expected"),
    [
        ("freeze", " at least until pve3 has rebooted"),
        ("failover", ", and tries another node if pve3 stays down"),
    ],
)
def test_the_shutdown_waits_for_no_migration_if_ha_stops_its_machines(
    monkeypatch, policy, expected
):
    options = set_response("/cluster/options", {"ha": {"shutdown_policy": policy}})
    text = fetch_text(monkeypatch, "pve3", options)
    assert f"HA stops VM 400 (app), CT 402 (ct3){expected}" in text
    assert WAITS not in text


@pytest.mark.parametrize(
    ("options", "may_fail"),
    [
        pytest.param(set_response("/cluster/options", {}), True, id="the default policy"),
        pytest.param(set_response("/cluster/options", None, 500), True, id="an unknown policy"),
        pytest.param(MIGRATE_POLICY, False, id="policy migrate"),
    ],
)
def test_in_maintenance_only_the_policy_migrate_is_sure_to_wait(monkeypatch, options, may_fail):
    text = fetch_text(monkeypatch, "pve3", MAINTENANCE, options, add_shared_storage(*NODES))
    assert "HA will try to migrate VM 400 (app), CT 402 (ct3) (pve3 is in HA maintenance)." in text
    assert "Obstacles" not in text
    assert (WAITS_OR_FAILS in text) is may_fail
    assert (WAITS in text) is not may_fail


def test_a_container_is_stopped_for_its_migration(monkeypatch):
    assert "HA stops containers to move them: CT 402 (ct3)." in fetch_text(
        monkeypatch, "pve3", MIGRATE_POLICY
    )


def test_the_nodes_in_maintenance_are_named(monkeypatch):
    maintenance = [set_resource(f"node/{node}", hastate="maintenance") for node in NODES[:2]]
    text = fetch_text(monkeypatch, "pve3", MIGRATE_POLICY, *maintenance)
    assert f"{HOLDS_UP}: HA has no migration target. pve1, pve2 are in HA maintenance." in text
    assert "- pve1 is in HA maintenance." in fetch_text(monkeypatch, "pve3", maintenance[0])


def test_quorum_returns_with_the_second_of_two_nodes(monkeypatch):
    text = fetch_text(monkeypatch, "pve1", keep_two_nodes, set_lrm_status("pve3", IDLE_LRM))
    assert "NO QUORUM without pve1 (1 of 2 votes, 2 needed), unless" in text
    assert "No machine can start until quorum returns with pve1." in text


def test_start_at_boot_decides_while_ha_ignores_its_machines(monkeypatch):
    status = load_recording("9.2/ha-ignore-reboot")["before"][HA_STATUS]["data"]
    without_onboot = set_vm_disks("qemu/400", "local", node="pve3")
    text = fetch_text(
        monkeypatch, "pve3", MIGRATE_POLICY, set_response(HA_STATUS, status), without_onboot
    )
    assert "HA is disarmed and ignores its machines, so Start at boot decides for them." in text
    assert "VM 400 (app) will stay stopped: Start at boot is off." in text
    assert "HA will try" not in text


def test_ha_cannot_recover_a_machine_whose_disks_are_local_and_not_replicated(monkeypatch):
    job = {"id": "402-0", "guest": 402, "target": "pve1"}
    local_disks = (set_vm_disks(name, "local", node="pve3") for name in ("qemu/400", "lxc/402"))
    text = fetch_text(
        monkeypatch, "pve3", *local_disks, set_response("/cluster/replication", [job])
    )
    assert "HA cannot recover VM 400 (app) on another node if pve3 stays down" in text
    assert "Obstacles" not in text


APP_JOB = {"id": "400-0", "guest": 400, "target": "pve1"}
REPLICATED = set_response("/cluster/replication", [APP_JOB])
JOB_DISABLED = set_response("/cluster/replication", [APP_JOB | {"disable": 1}])
ONLY_ON_PVE3 = set_resource(
    "storage/pve3/scratch", type="storage", storage="scratch", node="pve3", status="available"
)
REPLICATED_TO_BOTH = set_response(
    "/cluster/replication", [APP_JOB, APP_JOB | {"id": "400-1", "target": "pve2"}]
)
ALSO_ON_PVE1 = set_resource(
    "storage/pve1/scratch", type="storage", storage="scratch", node="pve1", status="available"
)


def prefer_nodes(nodes, **options):
    rule = {"type": "node-affinity", "resources": "vm:400", "nodes": nodes} | options
    return set_response("/cluster/ha/rules", [rule])


ON_SCRATCH = {"scsi0": "scratch:vm-400-disk-0"}
SCRATCH_IS_MISSING = "disk on storage scratch that is missing on pve2"
NO_REPLICA = "disk on local storage local with snapshots and no replica"
LINKED_CLONE = "disk of a linked clone on local storage local"
ROOT = {"scsi0": "local:vm-400-disk-0"}
DISK_CASES = {  # the job, the configuration, the obstacle, and whether HA can recover the VM
    "an ordinary local disk": ((), ROOT, "", False),
    "a cloud-init drive": (
        [REPLICATED_TO_BOTH],
        ROOT | {"ide2": "local:vm-400-cloudinit,media=cdrom", "parent": "before"},
        "",
        True,
    ),
    "a disk that the job skips": (
        [REPLICATED],
        ROOT | {"scsi1": "local:vm-400-disk-1,replicate=0"},
        "",
        False,
    ),
    "snapshots of a disk that the job skips": (
        [REPLICATED_TO_BOTH],
        ROOT | {"scsi1": "local:vm-400-disk-1,replicate=0", "parent": "before"},
        NO_REPLICA,
        False,
    ),
    "snapshots with a replica on one of two targets": (
        [REPLICATED],
        ROOT | {"parent": "before"},
        f"{NO_REPLICA} on pve2",
        True,
    ),
    "snapshots with a replica on a node that is no target": (
        [REPLICATED, prefer_nodes("pve2,pve3", strict=1)],
        ROOT | {"parent": "before"},
        f"{NO_REPLICA} on pve2",
        True,
    ),
    "a storage that one target lacks": (
        [REPLICATED, ALSO_ON_PVE1],
        ON_SCRATCH,
        SCRATCH_IS_MISSING,
        True,
    ),
    "a rule prefers the target that has the storage": (
        [REPLICATED, ALSO_ON_PVE1, prefer_nodes("pve1,pve3")],
        ON_SCRATCH,
        "",
        True,
    ),
    "the target that has the storage has the higher priority": (
        [REPLICATED, ALSO_ON_PVE1, prefer_nodes("pve1:2,pve2:1,pve3:3", strict=1)],
        ON_SCRATCH,
        "",
        True,
    ),
    "a rule avoids the target that lacks the storage": (
        [REPLICATED, ALSO_ON_PVE1, prefer_nodes("pve2", affinity="negative")],
        ON_SCRATCH,
        "",
        True,
    ),
    "a rule prefers only the node itself": (
        [REPLICATED, ALSO_ON_PVE1, prefer_nodes("pve3")],
        ON_SCRATCH,
        SCRATCH_IS_MISSING,
        True,
    ),
    "a linked clone on ZFS": (
        [REPLICATED],
        {"scsi0": "local:base-900-disk-0/vm-400-disk-0"},
        LINKED_CLONE,
        True,
    ),
    "a linked clone in a directory": (
        (),
        {"scsi0": "local:900/base-900-disk-0.qcow2/400/vm-400-disk-0.qcow2"},
        LINKED_CLONE,
        False,
    ),
    "a storage that no target has": (
        [REPLICATED],
        ROOT | {"scsi1": "scratch:vm-400-disk-0,replicate=0"},
        "disk on storage scratch that no target node has",
        False,
    ),
    # Neither a migration nor HA checks whether the job is enabled (find_local_replication_job).
    "snapshots with a disabled job": (
        [JOB_DISABLED],
        ROOT | {"parent": "before"},
        "disk on local storage local with snapshots and no replica on pve2",
        True,
    ),
}


@pytest.mark.parametrize("case", DISK_CASES)
def test_each_disk_decides_whether_a_machine_can_move_or_be_recovered(monkeypatch, case):
    jobs, config, obstacle, is_recoverable = DISK_CASES[case]
    overrides = (*jobs, ONLY_ON_PVE3, set_response(APP_CONFIG, config))
    text = fetch_text(monkeypatch, "pve3", MIGRATE_POLICY, *overrides)
    assert (HOLDS_UP in text) is bool(obstacle)
    assert (f"VM 400 (app) {HOLDS_UP}. Obstacles to migration: {obstacle}." in text) is bool(
        obstacle
    )
    text = fetch_text(monkeypatch, "pve3", *overrides)
    assert ("HA cannot recover VM 400" not in text) is is_recoverable


@pytest.mark.parametrize(("storage_type", "holds_up"), [("zfspool", False), ("lvmthin", True)])
def test_a_container_takes_its_snapshots_along_only_on_zfs(monkeypatch, storage_type, holds_up):
    storages = [set_resource(f"storage/{node}/local", plugintype=storage_type) for node in NODES]
    config = {"rootfs": "local:subvol-402-disk-0", "parent": "before"}
    snapshot = set_response("/nodes/pve3/lxc/402/config?current=1", config)
    text = fetch_text(monkeypatch, "pve3", MIGRATE_POLICY, snapshot, *storages)
    assert (f"CT 402 (ct3) {HOLDS_UP}" in text) is holds_up


def test_a_replica_on_a_node_that_the_rule_allows_is_no_obstacle(monkeypatch):
    text = replay_everyday(monkeypatch, "first-backup-job-fails", 3).text
    assert "HA runs CT 200 (pihole) only on pve1, then pve2." in text
    assert "Obstacles" not in text
    assert "unshared storage" not in text
    assert "cannot recover" not in text


def test_the_reboot_waits_for_a_node_that_is_shutting_down(monkeypatch):
    text = replay_everyday(monkeypatch, "reboot-waits-for-a-guest", 2).text
    assert "If pve1 is rebooted\n- Wait for pve2, which appears to be shutting down." in text
    assert "The cluster has NO QUORUM without pve1 and pve2 (1 of 3 votes, 2 needed)." in text
    assert "Free elsewhere: pve3" in text


@pytest.mark.parametrize(("minutes_ago", "must_wait"), [(1, True), (20, False)])
def test_a_node_is_still_shutting_down_just_after_its_machines(monkeypatch, minutes_ago, must_wait):
    shutdown = add_finished_task("stopall", "", minutes_ago, node="pve2")
    assert ("Wait for pve2" in fetch_text(monkeypatch, "pve1", shutdown)) is must_wait


def add_migration(began, ended=None):
    """Add a migration from pve2. The times are minutes ago."""
    task = {"type": "qmigrate", "node": "pve2", "id": "300", "user": "root@pam"}
    task |= {"status": "OK", "endtime": NOW - 60 * ended} if ended else {}
    return set_row(
        "/cluster/tasks", "upid", f"qmigrate:{began}", starttime=NOW - 60 * began, **task
    )


@pytest.mark.parametrize(
    ("overrides", "must_wait"),
    [
        pytest.param([add_migration(39)], True, id="a migration is running"),
        pytest.param([add_migration(39, 20), add_migration(20, 4)], True, id="one has just ended"),
        pytest.param([set_row("/nodes", "node", "pve2", status="unknown")], True, id="no pvestatd"),
        pytest.param([add_migration(39, 20)], False, id="the last one ended long ago"),
        pytest.param([add_migration(5)], False, id="an unrelated migration"),
    ],
)
def test_a_node_is_shutting_down_for_as_long_as_ha_empties_it(monkeypatch, overrides, must_wait):
    shutdown = add_finished_task("stopall", "", 40, node="pve2")
    text = fetch_text(monkeypatch, "pve1", shutdown, *overrides)
    assert ("Wait for pve2" in text) is must_wait
    assert ("keeps quorum" in text) is not must_wait


@pytest.mark.parametrize(("state", "is_reset"), [("migrate", True), ("stopped", False)])
def test_a_node_in_maintenance_is_reset_only_until_it_is_drained(monkeypatch, state, is_reset):
    text = fetch_text(
        monkeypatch,
        "pve3",
        keep_two_nodes,
        set_lrm_status("pve1", "maintenance mode, watchdog active"),
        set_row(HA_STATUS, "id", "service:vm:100", type="service", node="pve1", state=state),
    )
    assert ("resets pve1" in text) is is_reset


def test_a_node_that_has_rebooted_counts_for_quorum_again(monkeypatch):
    answer = replay_everyday(monkeypatch, "after-reboot-of-pve2", tool="list_machines", node="pve1")
    assert "The cluster keeps quorum without pve1 (2 of 3 votes, 2 needed)." in answer.text


@pytest.mark.parametrize("position", range(6))
def test_each_list_of_a_token_for_one_pool_says_that_machines_may_be_hidden(monkeypatch, position):
    text = replay_everyday(monkeypatch, "token-for-one-pool", position).text
    assert "machines that may be hidden: the token needs VM.Audit on /vms" in text
    if position == 2:
        assert text.startswith("2 visible machines on pve3")
        assert "rebooted\n- pve3 may run other machines, which are hidden from this token." in text


@pytest.mark.parametrize(("uptime", "is_at_risk"), [(3000, True), (20, False)])
def test_the_warning_of_a_reset_lasts_until_the_node_has_booted(monkeypatch, uptime, is_at_risk):
    scenario = build_period_scenarios("quorum-lost", "failover")[0]
    recorded = scenario.recorded
    status = "pve3 (old timestamp - dead?, watchdog standby, Sat Dec 26 06:34:10 2026)"
    set_row(HA_STATUS, "id", "lrm:pve3", status=status, timestamp=recorded["now"] - 45)(recorded)
    recorded["before"]["/nodes/pve3/status"]["data"]["uptime"] = uptime
    text = run_scenario(scenario, monkeypatch)[0].text
    assert ("HA is about to reset pve3 and all machines there" in text) is is_at_risk


def test_a_linked_clone_on_a_shared_storage_is_no_obstacle(monkeypatch):
    clone = set_response(APP_CONFIG, {"scsi0": "nas:base-900-disk-0/vm-400-disk-0"})
    text = fetch_text(monkeypatch, "pve3", MIGRATE_POLICY, add_shared_storage(*NODES), clone)
    assert "Obstacles" not in text


def test_a_machine_shares_the_node_rule_of_one_that_ha_keeps_with_it(monkeypatch):
    together = {"type": "resource-affinity", "affinity": "positive", "resources": "vm:400,ct:402"}
    nodes = {"type": "node-affinity", "resources": "ct:402", "nodes": "pve1,pve3", "strict": 1}
    overrides = (MIGRATE_POLICY, ONLY_ON_PVE3, ALSO_ON_PVE1, set_response(APP_CONFIG, ON_SCRATCH))
    for rules, holds_up in (([together, nodes], False), ([nodes], True)):
        text = fetch_text(monkeypatch, "pve3", *overrides, set_response("/cluster/ha/rules", rules))
        assert (HOLDS_UP in text) is holds_up


@pytest.mark.parametrize(
    ("other_id", "ha_state", "holds_up"),
    [(100, "started", True), (101, "stopped", False), (101, "error", True), (101, None, False)],
    ids=["running", "stopped", "stopped in HA state error", "not managed"],
)
def test_a_machine_that_ha_counts_keeps_another_off_the_preferred_node(
    monkeypatch, other_id, ha_state, holds_up
):
    apart = SEPARATE_RULE | {"resources": f"vm:400,vm:{other_id}"}
    preferred = {"type": "node-affinity", "resources": "vm:400", "nodes": "pve1"}
    rules = set_response("/cluster/ha/rules", [apart, preferred])
    state = set_resource(f"qemu/{other_id}", hastate=ha_state)
    text = fetch_text(monkeypatch, "pve3", MIGRATE_POLICY, rules, state)
    assert (NO_ALLOWED_NODE in text) is holds_up


@pytest.mark.parametrize(
    ("overrides", "policy"),
    [
        ([], "conditional"),
        ([set_response("/access/permissions", {"/vms": {"VM.Audit": 1}})], "unknown"),
        ([set_response("/access/permissions", None, 500, "got timeout")], "unknown"),
    ],
    ids=["auditor", "no Sys.Audit", "privileges unknown"],
)
def test_a_missing_shutdown_policy_is_the_default_only_if_the_token_may_see_it(
    monkeypatch, overrides, policy
):
    assert f"(shutdown_policy {policy})" in fetch_text(monkeypatch, "pve3", *overrides)


AS_FAILED = "If pve3 is shut down instead, even cleanly, HA then treats it as a failed node."
LOST_WRITES = (
    "If HA then starts VM 400 (app) from a replica on another node, the writes since the last sync "
    "are lost."
)
WITH_REPLICA = REPLICATED, set_response(APP_CONFIG, ROOT)


def set_policy(policy):
    return set_response("/cluster/options", {"ha": {"shutdown_policy": policy}})


def test_the_advice_says_what_a_shutdown_does_instead_of_a_reboot(monkeypatch):
    text = fetch_text(monkeypatch, "pve3", *WITH_REPLICA)
    assert f"has rebooted (shutdown_policy conditional). {AS_FAILED} {LOST_WRITES}\n" in text
    text = fetch_text(monkeypatch, "pve3", *WITH_REPLICA, set_policy("failover"))
    assert f"two minutes (shutdown_policy failover). {LOST_WRITES}\n" in text


@pytest.mark.parametrize(
    "state",
    [
        set_policy("freeze"),
        MIGRATE_POLICY,
        set_response("/cluster/options", None, 500, "got timeout"),
        MAINTENANCE,
    ],
    ids=["freeze", "migrate", "unknown", "maintenance"],
)
def test_other_policies_have_no_failover_after_a_shutdown(monkeypatch, state):
    text = fetch_text(monkeypatch, "pve3", *WITH_REPLICA, state)
    assert "VM 400 (app), CT 402 (ct3)" in text
    assert "failed node" not in text
    assert "last sync are lost" not in text


@pytest.mark.parametrize(
    "state",
    [
        prefer_nodes("pve3", strict=1),
        prefer_nodes("pve2"),
        set_response("/cluster/replication", []),
        set_response(APP_CONFIG, ROOT | {"scsi1": "local:vm-400-disk-1,replicate=0"}),
    ],
    ids=["pinned", "another node is preferred", "no replica", "cannot be recovered"],
)
def test_writes_are_lost_only_if_ha_can_use_a_replica(monkeypatch, state):
    text = fetch_text(monkeypatch, "pve3", *WITH_REPLICA, state)
    assert "HA stops VM 400 (app)" in text
    assert "last sync are lost" not in text


def test_a_machine_does_not_share_the_node_rule_of_one_that_it_is_kept_apart_from(monkeypatch):
    apart = SEPARATE_RULE | {"resources": "vm:300,vm:400"}
    pinned = STRICT_RULE | {"resources": "vm:300", "nodes": "pve2"}
    rules = set_response("/cluster/ha/rules", [apart, pinned])
    text = fetch_text(monkeypatch, "pve3", MIGRATE_POLICY, rules)
    assert "HA keeps VM 300 (db), VM 400 (app) on separate nodes." in text
    assert NO_ALLOWED_NODE not in text
