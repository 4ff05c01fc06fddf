"""Test the findings about a node that lacks a guest's disks, before and after HA chooses it."""

from functools import partial

import pytest

from tests.support.faults import PVE3_OFFLINE
from tests.support.overrides import NODES, set_resource, set_response, set_row
from tests.support.periods import list_section
from tests.support.replay import record_requests
from tests.support.replication import find_problems, forget_tasks, list_task, replay_replication
from tests.support.scenarios import NOW, SHARED_STORAGE, infrastructure_scenario
from tests.support.tasks import DAY
from tests.support.transcripts import run_scenario

MAY_MOVE = "HA may move"
RULES = "/cluster/ha/rules"
VOLUMES = "/cluster/backup/backup-nightly/included_volumes"
UNDER_HA = set_resource("qemu/100", hastate="started")
NO_OTHER_HA = [set_resource(name, hastate=None) for name in ("qemu/400", "lxc/402")]
LOCAL_DISK = "local:vm-100-disk-0"
SHARED_DISK = f"{SHARED_STORAGE}:vm-100-disk-0"
BOTH_LACK = 'pve2, pve3 lack a disk that VM 100 (web) has on storage "local".'


@pytest.fixture
def replay(monkeypatch):
    return partial(replay_replication, monkeypatch)


def configure(**options):
    return set_response("/nodes/pve1/qemu/100/config?current=1", options)


def replicate_to(*nodes, **fields):
    jobs = [{"id": f"100-{n}", "guest": 100, "target": node} for n, node in enumerate(nodes)]
    return set_response("/cluster/replication", [job | fields for job in jobs])


def allow(nodes, **options):
    rule = {"type": "node-affinity", "resources": "vm:100", "nodes": nodes}
    return set_response(RULES, [rule | options])


def use_groups(*groups):
    return [
        set_response(RULES, None, 501, "Method 'GET /cluster/ha/rules' not implemented"),
        set_response("/cluster/ha/groups", [{"group": "g"} | group for group in groups]),
        set_response("/cluster/ha/resources", [{"sid": "vm:100", "group": "g"}]),
    ]


def fail(path):
    return set_response(path, None, 500, "got timeout")


def remove_shared_storage_from_pve2(recorded):
    response = recorded["before"]["/cluster/resources"]
    removed = f"storage/pve2/{SHARED_STORAGE}"
    response["data"] = [row for row in response["data"] if row["id"] != removed]


def list_in_job(*volumes, vm_ids=(100,)):
    children = [
        {"id": f"100:scsi{n}", "name": name, "included": 1} for n, name in enumerate(volumes)
    ]
    guests = [{"id": vm_id, "type": "qemu", "children": children} for vm_id in vm_ids]
    return set_response(VOLUMES, {"children": guests})


@pytest.mark.parametrize(
    "call", [{}, {"name": "110"}, {"node": "pve2"}, {"details": True}], ids=str
)
def test_a_real_guest_with_one_replica_in_three_nodes_gets_the_warning(replay, call):
    (problem,) = find_problems(replay("healthy", **call), MAY_MOVE)
    assert problem == (
        "WARNING: After a node failure, HA may move a guest to a node where it cannot start: pve1 "
        'lacks a disk that CT 110 (homeassistant) has on storage "local-zfs". Move the disks to a '
        "storage that all nodes share, or replicate each of them to those nodes (ZFS only). Or "
        "allow only the guest's own node and the nodes that have its disks, with a strict node "
        "affinity rule (on Proxmox VE 8, a restricted HA group) in place of any that it has. See "
        '"High Availability" in the Proxmox VE Administration Guide.'
    )


def test_the_good_news_on_ha_stays(replay):
    assert "HA is active and manages 3 machines" in replay("healthy").text


def test_the_lookup_of_another_guest_has_no_warning(replay):
    assert not find_problems(replay("healthy", name="120"), MAY_MOVE)


MISSING_DISKS = {
    "a local disk": ([], BOTH_LACK),
    "one replica": ([replicate_to("pve2")], "pve3 lacks a disk that VM 100 (web) has"),
    "replicate=0": (
        [replicate_to("pve2", "pve3"), configure(scsi0=LOCAL_DISK, scsi1="local:b,replicate=0")],
        f"{BOTH_LACK} The option replicate=0 excludes scsi1 of VM 100 (web) from replication.",
    ),
    "a job that was disabled before its first sync": (
        [
            replicate_to("pve2", "pve3", disable=1),
            set_response("/nodes/pve1/replication", [{"id": "100-1", "target": "pve3"}]),
        ],
        "pve3 lacks a disk",
    ),
    "a shared storage that a node lacks": (
        [
            configure(scsi0=SHARED_DISK),
            list_in_job(SHARED_DISK),
            remove_shared_storage_from_pve2,
            *NO_OTHER_HA,
        ],
        f'pve2 lacks a disk that VM 100 (web) has on storage "{SHARED_STORAGE}"',
    ),
    "an EFI disk": ([configure(scsi0=SHARED_DISK, efidisk0=LOCAL_DISK)], BOTH_LACK),
    "a TPM disk": ([configure(scsi0=SHARED_DISK, tpmstate0=LOCAL_DISK)], BOTH_LACK),
    "an offline node": ([PVE3_OFFLINE], BOTH_LACK),
    "a node in maintenance": ([set_resource("node/pve3", hastate="maintenance")], BOTH_LACK),
    "a rule that prefers only its own node": ([allow("pve1")], BOTH_LACK),
    "a disabled rule": ([allow("pve1", strict=1, disable=1)], BOTH_LACK),
    "version 8 without groups": (use_groups(), BOTH_LACK),
    "a job that lists the local disk": ([list_in_job(SHARED_DISK, LOCAL_DISK)], BOTH_LACK),
    "a job whose volumes cannot be read": ([fail(VOLUMES)], BOTH_LACK),
}


@pytest.mark.parametrize("call", [{}, {"tool": "list_machines", "name": "100"}], ids=str)
@pytest.mark.parametrize("case", MISSING_DISKS)
def test_a_node_that_lacks_a_disk_is_named(ask, case, call):
    overrides, text = MISSING_DISKS[case]
    (problem,) = find_problems(ask(UNDER_HA, *overrides, **call), MAY_MOVE)
    assert f"cannot start: {text}" in problem


def test_all_guests_share_one_warning(ask):
    others = [set_resource(f"qemu/{vm_id}", hastate="started") for vm_id in (112, 300)]
    (problem,) = find_problems(ask(UNDER_HA, *others), MAY_MOVE)
    assert (
        'pve2, pve3 lack disks that VM 100 (web), VM 112 (agentok) have on storage "local"; '
        'pve1, pve3 lack a disk that VM 300 (db) has on storage "local".'
    ) in problem


def keep_only_pve1(recorded):
    response = recorded["before"]["/nodes"]
    response["data"] = [row for row in response["data"] if row["node"] == "pve1"]


HARMLESS_STATES = {
    "shared storage": [configure(scsi0=SHARED_DISK)],
    "a replica on each node": [replicate_to("pve2", "pve3")],
    "a strict rule": [replicate_to("pve2"), allow("pve1,pve2", strict=1)],
    "a strict rule for its own node": [allow("pve1", strict=1)],
    "a rule that prefers the nodes with replicas": [replicate_to("pve2"), allow("pve1,pve2")],
    "a restricted group": use_groups({"nodes": "pve1", "restricted": 1}),
    "other local volumes": [
        configure(
            scsi0=SHARED_DISK,
            unused0=LOCAL_DISK,
            ide0="local:iso/debian.iso,media=cdrom",
            ide2="local:vm-100-cloudinit,media=cdrom",
            mp0="/srv/files,mp=/files",
        )
    ],
    "a disk that has moved since the job listed it": [
        list_in_job(LOCAL_DISK),
        configure(scsi0=SHARED_DISK),
    ],
    **{
        f"HA state {state}": [set_resource("qemu/100", hastate=state)]
        for state in (None, "stopped", "disabled", "ignored", "error")
    },
    "HA ignores its guests": [
        set_row("/cluster/ha/status/current", "id", "fencing", resource_mode="ignore")
    ],
    "its node is offline": [set_row("/nodes", "node", "pve1", status="offline")],
    "its node is unreachable": [set_response("/nodes/pve1/status", None, 595, "No route to host")],
    "a single node": [keep_only_pve1],
    "unknown rules": [fail(RULES)],
    "unknown groups": [*use_groups(), fail("/cluster/ha/groups")],
    "unknown members of the groups": [*use_groups(), fail("/cluster/ha/resources")],
    "unknown jobs": [fail("/cluster/replication")],
    "an unknown storage": [configure(scsi0="hidden:vm-100-disk-0")],
    "no list of storages": [fail("/cluster/resources?type=storage")],
}


@pytest.mark.parametrize("case", HARMLESS_STATES)
def test_other_states_get_no_warning(ask, case):
    assert not find_problems(ask(UNDER_HA, *HARMLESS_STATES[case]), MAY_MOVE)


def add_ha_guests(vm_ids):
    def override(recorded):
        for vm_id in vm_ids:
            row = {"id": f"qemu/{vm_id}", "vmid": vm_id, "type": "qemu", "name": f"app{vm_id}"}
            row |= {"node": NODES[vm_id % 3], "status": "running", "hastate": "started"}
            recorded["before"]["/cluster/resources"]["data"].append(row)

    return override


def list_paths(monkeypatch, *overrides):
    answer, cluster = run_scenario(infrastructure_scenario("", *overrides), monkeypatch)
    return answer, set(cluster.source_by_path)


def select_configs(paths):
    return {path for path in paths if path.endswith("/config?current=1")}


@pytest.mark.usefixtures("no_guest_searches")
def test_a_cluster_without_ha_gets_no_request(monkeypatch):
    _, paths = list_paths(monkeypatch, *NO_OTHER_HA)
    assert RULES not in paths
    assert not select_configs(paths)


def test_a_single_node_gets_no_request_for_the_rules(monkeypatch):
    assert RULES not in list_paths(monkeypatch, UNDER_HA, keep_only_pve1)[1]


@pytest.mark.usefixtures("no_guest_searches")
def test_a_guest_that_a_rule_ties_to_its_node_needs_no_configuration(monkeypatch):
    _, paths = list_paths(monkeypatch, *NO_OTHER_HA, UNDER_HA, allow("pve1", strict=1))
    assert not select_configs(paths)


def test_a_configuration_that_cannot_be_read_is_one_gap(ask):
    answer = ask(UNDER_HA, fail("/nodes/pve1/qemu/100/config?current=1"))
    gaps = set(answer.data["not_seen"]) - set(ask().data["not_seen"])
    assert [gap.partition(":")[0] for gap in gaps] == ["machine configurations on pve1"]


def test_400_guests_on_shared_storage_in_a_backup_job_add_no_configuration(monkeypatch):
    vm_ids = range(1000, 1400)
    in_job = list_in_job(SHARED_DISK, "/srv/files", vm_ids=[400, 402, *vm_ids])
    answer, paths = list_paths(monkeypatch, add_ha_guests(vm_ids), in_job)
    assert not select_configs(paths)
    assert RULES not in paths
    assert "disks of HA" not in answer.text


def test_the_overview_reads_30_configurations_and_counts_the_rest(monkeypatch):
    in_job = list_in_job(LOCAL_DISK, vm_ids=[1039])
    answer, paths = list_paths(monkeypatch, add_ha_guests(range(1000, 1040)), in_job)
    assert len(select_configs(paths)) == 30
    gap = "whether other nodes have the disks of HA's machines: only 30 of 42 were checked"
    assert gap in list_section(answer, "Not checked")
    assert "1039" in find_problems(answer, MAY_MOVE)[0]  # the job shows its local disk


def test_a_list_with_details_judges_all_its_guests(ask):
    answer = ask(add_ha_guests(range(1000, 1040)), tool="list_machines", details=True)
    (problem,) = find_problems(answer, MAY_MOVE)
    assert all(str(vm_id) in problem for vm_id in range(1000, 1040))


NOW_IN_ERROR = 1799759930  # the time of the last call in ha-no-replica
STAYED_BEHIND = (
    "If HA has moved CT 110 (homeassistant) in a failover, its local disks stayed behind, so look "
    "for them before you restore anything."
)


@pytest.mark.parametrize("call", [{}, {"name": "110"}, {"tool": "list_machines"}], ids=str)
def test_a_guest_in_state_error_has_the_nodes_that_may_hold_its_disks(replay, call):
    (problem,) = find_problems(replay("ha-no-replica", **call), "HA state error")
    assert problem.endswith(
        f"{STAYED_BEHIND} CT 110 (homeassistant) was last seen running on pve2, and has pve3 as "
        "its replication target."
    )


def test_the_node_that_a_migration_has_taken_the_disks_from_is_not_named(replay):
    long_ago = 1797000000
    old_tasks = (
        list_task("pve3", "vzstart", 110, long_ago),
        list_task("pve3", "vzmigrate", 110, long_ago + 600),
    )
    answer = replay("ha-no-replica", forget_tasks(id="110"), *old_tasks)
    (problem,) = find_problems(answer, "HA state error")
    assert problem.endswith("anything. CT 110 (homeassistant) has pve3 as its replication target.")


def test_a_failed_migration_has_taken_no_disks_along(replay):
    answer = replay(
        "ha-no-replica", list_task("pve1", "vzmigrate", 110, NOW_IN_ERROR + 5, "migration aborted")
    )
    assert find_problems(answer, "was last seen running on pve2")


def test_without_a_run_elsewhere_or_a_job_no_node_is_named(replay):
    answer = replay(
        "ha-no-replica", forget_tasks(node="pve2"), set_response("/cluster/replication", [])
    )
    (problem,) = find_problems(answer, "HA state error")
    assert problem.endswith(STAYED_BEHIND)


@pytest.mark.parametrize(
    "override", [configure(scsi0=SHARED_DISK), keep_only_pve1], ids=["shared", "a single node"]
)
def test_other_guests_in_state_error_have_left_no_disks_behind(ask, override):
    answer = ask(set_resource("qemu/100", hastate="error"), override)
    (problem,) = find_problems(answer, "HA state error")
    assert problem.endswith("See Datacenter > HA.")


def test_the_failing_job_of_a_guest_in_state_error_says_nothing_about_a_failover(replay):
    (problem,) = find_problems(replay("ha-no-replica"), "A replication job is failing")
    assert problem.endswith("to pve3, no sync on record. See the node's Replication page.")


SYNC_ERROR = "storage 'fast' is not available on node 'pve2'"


def fail_replication(last_sync=NOW - 5 * DAY):
    """Let the jobs of VM 100 to both other nodes fail."""
    status = {"guest": 100, "last_sync": last_sync, "fail_count": 9, "error": SYNC_ERROR}
    rows = [status | {"id": f"100-{n}", "target": node} for n, node in enumerate(NODES[1:])]
    return UNDER_HA, replicate_to(*NODES[1:]), set_response("/nodes/pve1/replication", rows)


def move_disk_to_storage_on(*nodes):
    row = {"type": "storage", "storage": "fast", "plugintype": "zfspool", "status": "available"}
    copies = (set_resource(f"storage/{node}/fast", node=node, **row) for node in nodes)
    return configure(scsi0="fast:vm-100-disk-0"), *copies


@pytest.mark.parametrize("call", [{}, {"tool": "list_machines", "name": "100"}], ids=str)
def test_a_target_that_lacks_a_disk_is_not_said_to_start_the_guest_with_old_data(ask, call):
    answer = ask(*fail_replication(), *move_disk_to_storage_on("pve1", "pve3"), **call)
    assert find_problems(answer, "cannot start: pve2 lacks a disk that VM 100 (web) has")
    (problem,) = find_problems(answer, "replication jobs are failing")
    assert problem.startswith("CRITICAL")
    assert SYNC_ERROR in problem
    assert "from pve1 to pve2, last synced on Sat at 19:03 (5 days ago)" in problem
    assert "HA may try to start VM 100 (web) on pve3 with data that is 5 days old." in problem
    assert "on pve2 with" not in problem


def test_a_target_that_lacks_a_disk_is_not_said_to_have_old_data_or_none(ask):
    answer = ask(*fail_replication(last_sync=0), *move_disk_to_storage_on("pve1", "pve3"))
    assert find_problems(answer, "HA would find old data or none for VM 100 (web) on pve3.")


def test_a_period_without_the_warning_still_names_the_missing_disk(ask):
    text = ask(*fail_replication(), *move_disk_to_storage_on("pve1", "pve3"), since="2d").text
    assert MAY_MOVE not in text
    assert "a missing disk would keep HA from starting VM 100 (web) on pve2." in text


def test_the_sentence_on_old_data_stays_if_the_disks_are_unknown(ask):
    state = *fail_replication(), *move_disk_to_storage_on("pve1")
    answer = ask(*state, fail("/nodes/pve1/qemu/100/config?current=1"))
    assert not find_problems(answer, MAY_MOVE)
    assert find_problems(answer, "HA may try to start VM 100 (web) on pve2 with data")


def test_a_failing_job_adds_no_request_for_disks(monkeypatch):
    urls = record_requests(monkeypatch)
    list_paths(monkeypatch, *fail_replication(), add_ha_guests(range(1000, 1040)))
    assert len(select_configs(urls)) == 30
    assert len(urls) == len(set(urls))
