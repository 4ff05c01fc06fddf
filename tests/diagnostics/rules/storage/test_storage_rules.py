"""Test how unavailable, nearly full and shared ZFS storages are reported."""

import pytest

from tests.support.faults import delay_response
from tests.support.mcp_client import Patch, call_tool
from tests.support.overrides import (
    Override,
    ensure_response,
    set_resource,
    set_response,
    set_row,
    set_vm_disks,
)
from tests.support.replay import Row
from tests.support.scenarios import (
    NOW,
    Scenario,
    healthy_scenario,
    infrastructure_scenario,
    remove_shared_storage,
)
from tests.support.tasks import DAY
from tests.support.transcripts import assert_golden, assert_no_findings, run_scenario


def fail_shared_storage(recorded: Row) -> None:
    """Make the storage "nas" fail on all nodes. Add forty VMs with I/O errors on that storage."""
    for node in ("pve1", "pve2", "pve3"):
        fields = {"type": "storage", "storage": "nas", "node": node, "shared": 1}
        set_resource(f"storage/{node}/nas", status="unknown", **fields)(recorded)
        set_row(f"/nodes/{node}/storage", "storage", "nas", type="nfs", shared=1, active=0)(
            recorded
        )
    for vm_id in range(500, 540):
        frozen = {"vmid": vm_id, "name": f"app{vm_id}", "type": "qemu", "node": "pve2"}
        set_row("/cluster/resources", "id", f"qemu/{vm_id}", status="io-error", **frozen)(recorded)
        set_vm_disks(f"qemu/{vm_id}", "nas", node="pve2")(recorded)


def add_nfs_storage(status: str, active: int, seconds: float = 0) -> Override:
    """Add the NFS storage "nas" to all nodes, as their only shared storage.

    `status` is the storage's status in /cluster/resources.
    `active` is the storage's flag in /nodes/{node}/storage.
    `seconds` is the response time of /nodes/{node}/storage.
    """

    def override(recorded: Row) -> None:
        remove_shared_storage(recorded)
        for node in ("pve1", "pve2", "pve3"):
            size = {"maxdisk": 4 << 40, "disk": 1 << 40} if status == "available" else {}
            fields = {"type": "storage", "storage": "nas", "node": node, "plugintype": "nfs"}
            set_resource(f"storage/{node}/nas", status=status, shared=1, **fields, **size)(recorded)
            node_row = {"type": "nfs", "shared": 1, "enabled": 1, "active": active}
            node_row |= {"total": 4 << 40, "used": 1 << 40} if active else {}
            set_row(f"/nodes/{node}/storage", "storage", "nas", **node_row)(recorded)
            ensure_response(recorded, f"/nodes/{node}/storage")["seconds"] = seconds

    return override


SCENARIOS = {
    "storages": [
        infrastructure_scenario(
            "the NFS server was switched off a minute ago", add_nfs_storage("available", 0, 6.3)
        ),
        infrastructure_scenario(
            "the NFS server drops all packets", add_nfs_storage("available", 0, 12)
        ),
        infrastructure_scenario(
            "the NFS server has been off for weeks", add_nfs_storage("unknown", 0, 12)
        ),
    ],
    "failed-storage": [
        infrastructure_scenario("a failed storage freezes forty machines", fail_shared_storage),
    ],
}
HEALTHY_SCENARIOS = [
    infrastructure_scenario("storages: newly added", add_nfs_storage("unknown", 1)),
]


@pytest.mark.parametrize("name", SCENARIOS)
def test_storage_problems_are_reported(monkeypatch: Patch, name: str) -> None:
    assert_golden(f"health/{name}", SCENARIOS[name], monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_harmless_conditions_are_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert_no_findings(scenario, monkeypatch)


def test_many_machines_on_an_inactive_storage_are_counted(monkeypatch: Patch) -> None:
    overrides = [
        fail_shared_storage,
        set_row("/nodes/pve2/storage", "storage", "nas", content="images"),
        *(set_resource(f"qemu/{vm_id}", status="running") for vm_id in range(500, 540)),
        *(
            set_row("/nodes/pve2/qemu", "vmid", vm_id, status="running")
            for vm_id in range(500, 540)
        ),
    ]
    result, _ = run_scenario(infrastructure_scenario("", *overrides), monkeypatch)
    assert ': 40 machines are running with disks on inactive storage "nas".' in result.text


def add_local_storage(name: str, type_: str, used: int, free: int) -> Override:
    """Add an active storage to pve1. Sizes are in GiB."""
    sizes = {"used": used << 30, "avail": free << 30, "total": (used + free) << 30}
    return set_row("/nodes/pve1/storage", "storage", name, type=type_, enabled=1, active=1, **sizes)


def set_zfs_datasets(**datasets: str) -> Override:
    return set_response(
        "/storage", [{"storage": name, "pool": pool} for name, pool in datasets.items()]
    )


def call_list_storage(monkeypatch: Patch, *overrides: Override) -> tuple[str, dict[str, Row]]:
    """Call list_storage. Return the answer's text and a dict of pve1's storages, keyed by name."""
    result, _ = run_scenario(healthy_scenario("", "list_storage", *overrides), monkeypatch)
    storages = [entry for entry in result.data["storages"] if entry["nodes"] == ["pve1"]]
    return result.text, {entry["storage"]: entry for entry in storages}


def test_storages_on_one_zfs_pool_are_shown_as_sharing_free_space(monkeypatch: Patch) -> None:
    text, storages = call_list_storage(
        monkeypatch,
        add_local_storage("local", "dir", 20, 400),
        add_local_storage("vms", "zfspool", 90, 400),
        set_zfs_datasets(vms="rpool/data"),
    )
    assert storages["local"]["shares_free_space_with"] == ["vms"]
    assert storages["vms"]["shares_free_space_with"] == ["local"]
    assert "free (shared with vms on the same ZFS pool)" in text


def test_separate_zfs_pools_with_equal_free_space_are_not_shown_as_sharing_it(
    monkeypatch: Patch,
) -> None:
    text, _ = call_list_storage(
        monkeypatch,
        add_local_storage("local", "dir", 20, 80),
        add_local_storage("left", "zfspool", 0, 400),
        add_local_storage("right", "zfspool", 0, 400),
        set_zfs_datasets(left="tank1", right="tank2"),
    )
    assert "on the same ZFS pool" not in text


@pytest.mark.parametrize(
    ("daily_usage", "trend", "phrase"),
    [
        ([92] * 7, "steady", "usage was steady in the last week"),
        ([99] * 3 + [92] * 4, "falling", "usage is falling"),
        ([50] * 2 + [92] * 5, "irregular", "usage is 42.0 GiB higher than 6 days ago"),
        ([92], "unknown", "usage trend is unknown"),
        ([], "unknown", "usage trend is unknown"),
    ],
)
def test_a_nearly_full_storage_shows_its_usage_trend_if_there_is_no_forecast(
    monkeypatch: Patch, daily_usage: list[int], trend: str, phrase: str
) -> None:
    history = [
        {"time": NOW - (len(daily_usage) - day) * DAY, "used": used << 30, "total": 100 << 30}
        for day, used in enumerate(daily_usage)
    ]
    rrd = set_response("/nodes/pve1/storage/usb/rrddata?timeframe=week", history)
    text, storages = call_list_storage(monkeypatch, add_local_storage("usb", "dir", 92, 8), rrd)
    assert storages["usb"]["usage_trend"] == trend
    assert f"8.0 GiB free, {phrase}" in text
    assert f"92% full, and its {phrase}" in text


@pytest.mark.parametrize(
    ("type_", "used", "is_shared"),
    [("dir", 950, True), ("dir", 953, False), ("lvmthin", 950, False), ("zfspool", 950, False)],
)
def test_only_file_storages_with_the_same_usage_share_a_file_system(
    monkeypatch: Patch, type_: str, used: int, is_shared: bool
) -> None:
    text, _ = call_list_storage(
        monkeypatch,
        add_local_storage("left", type_, 950, 50),
        add_local_storage("right", type_, used, 1000 - used),
    )
    assert ("It appears to share its file system" in text) == is_shared
    assert text.count("WARNING") == (1 if is_shared else 2)


def test_list_storage_names_the_largest_machines_on_a_storage_that_is_filling_up(
    monkeypatch: Patch,
) -> None:
    history = [
        {"time": NOW - days * DAY, "used": (70 - 2 * days) << 30, "total": 100 << 30}
        for days in range(7, -1, -1)
    ]
    text, _ = call_list_storage(
        monkeypatch,
        add_local_storage("fast", "lvmthin", 70, 30),
        set_row("/nodes/pve1/storage", "storage", "fast", content="images"),
        set_response("/nodes/pve1/storage/fast/rrddata?timeframe=week", history),
        set_vm_disks("qemu/100", "fast"),
    )
    forecast = (
        "will be full in about 15 days if that continues. If its space runs out, writes to "
        "guest disks on it fail (VMs pause, and containers can become read-only)."
    )
    largest = "Largest disks by configured size, added up per machine: VM 100 (web) 32.0 GiB."
    assert f"{forecast} {largest}" in text
    assert f"{forecast} If vgs on pve1 shows" in call_tool("list_infrastructure").text


PVE2_THIN_POOLS = "/nodes/pve2/disks/lvmthin"
INACTIVE_THIN_STORAGE = set_row(
    "/nodes/pve2/storage", "storage", "local-lvm", type="lvmthin", enabled=1, active=0
)
THIN_STORAGE_CONFIG = set_row("/storage", "storage", "local-lvm", vgname="pve", thinpool="data")


@pytest.mark.parametrize(
    ("pools", "is_missing"),
    [
        (set_response(PVE2_THIN_POOLS, []), True),
        (set_response(PVE2_THIN_POOLS, [{"vg": "ssd", "lv": "data"}]), True),
        (set_response(PVE2_THIN_POOLS, [{"vg": "pve", "lv": "data"}]), False),
        (set_response(PVE2_THIN_POOLS, None, 500, "got timeout"), False),
    ],
    ids=["no pools", "another pool", "the pool exists", "lost"],
)
def test_a_storage_whose_thin_pool_does_not_exist_is_to_be_restricted(ask, pools, is_missing):
    (problem,) = ask(INACTIVE_THIN_STORAGE, THIN_STORAGE_CONFIG, pools).data["attention"]
    advice = 'Its thin pool "pve/data" does not exist on pve2. Restrict the storage to the nodes'
    assert (advice in problem) is is_missing
    assert ("Run pvesm status" in problem) is not is_missing


def test_a_thin_pool_that_held_disks_may_have_failed(ask):
    disk = set_response("/nodes/pve2/qemu/300/config?current=1", {"scsi0": "local-lvm:vm-300"})
    text = ask(INACTIVE_THIN_STORAGE, THIN_STORAGE_CONFIG, disk).text
    assert "does not exist on pve2. A disk may have failed. Run lsblk on pve2." in text
    assert "Restrict" not in text


def test_a_storage_that_is_not_enabled_is_named_although_the_complete_list_is_slow(ask):
    def restrict(recorded):
        set_row("/nodes/pve1/storage", "storage", "tank", type="zfspool", enabled=0)(recorded)
        recorded["before"]["/nodes/pve1/storage"]["seconds"] = 1.5

    disk = set_response("/nodes/pve1/qemu/100/config?current=1", {"scsi0": "tank:vm-100"})
    text = ask(restrict, disk, tool="list_machines", name="100").text
    assert "Disks on: tank (not enabled on this node)" in text


def test_a_standalone_host_is_not_told_to_restrict_a_storage_to_other_nodes(ask):
    only_pve2 = set_response("/nodes", [{"node": "pve2", "status": "online"}])
    text = ask(INACTIVE_THIN_STORAGE, THIN_STORAGE_CONFIG, only_pve2).text
    assert "does not exist on pve2. A disk may have failed." in text


@pytest.mark.parametrize(("node", "is_explained"), [("pve1", False), ("pve2", True)])
def test_only_an_inactive_storage_on_the_same_node_explains_a_timeout(ask, node, is_explained):
    text = ask(
        set_resource(f"storage/{node}/local", status="unknown"),
        set_row(f"/nodes/{node}/storage", "storage", "local", active=0),
        delay_response("/nodes/pve2/storage", 60),
    ).text
    assert f'Storage "local" (dir) is inactive on {node}.' in text
    assert ("The storage list timed out on pve2, so" in text) is not is_explained


def add_zfs_layout(node, allocated, local_free):
    """Give a node an "rpool" of 100 GiB with the storages "local" and "vms". Sizes are in GiB."""
    vms = {"type": "zfspool", "used": 1 << 30, "avail": 5 << 30, "total": 6 << 30}
    local = {"used": 1 << 30, "avail": local_free << 30, "total": (1 + local_free) << 30}
    pool = {"health": "ONLINE", "size": 100 << 30, "alloc": allocated << 30}
    return (
        set_row(f"/nodes/{node}/disks/zfs", "name", "rpool", **pool),
        set_row(f"/nodes/{node}/storage", "storage", "vms", enabled=1, active=1, **vms),
        set_row(f"/nodes/{node}/storage", "storage", "local", **local),
        set_row("/storage", "storage", "vms", pool="rpool/data"),
    )


def test_a_full_pool_does_not_take_in_the_shortage_of_its_namesake_on_another_node(ask):
    reserved = set_row("/nodes/pve2/storage", "storage", "vms", used=95 << 30, total=100 << 30)
    layouts = *add_zfs_layout("pve1", 93, 5), *add_zfs_layout("pve2", 10, 5)
    pool, storage = ask(*layouts, reserved).data["attention"]
    assert pool.startswith('WARNING: ZFS pool "rpool" on pve1 is 93% full.')
    assert "pve2" not in pool
    assert storage.startswith('WARNING: Storage "vms" on pve2 is 95% full')


def test_a_full_storage_gives_only_the_allocation_of_the_pool_on_its_own_node(ask):
    reserved = set_row("/nodes/pve2/storage", "storage", "vms", used=95 << 30, total=100 << 30)
    layouts = *add_zfs_layout("pve1", 30, 5), *add_zfs_layout("pve2", 10, 5)
    (problem,) = ask(*layouts, reserved).data["attention"]
    assert 'ZFS pool "rpool" itself is 10% allocated' in problem
    assert "30%" not in problem


def test_storages_share_a_pool_only_on_their_own_node(monkeypatch):
    layouts = *add_zfs_layout("pve1", 10, 5), *add_zfs_layout("pve2", 10, 5)
    _, storages = call_list_storage(monkeypatch, *layouts)
    assert storages["vms"]["shares_free_space_with"] == ["local"]


def test_a_default_storage_with_more_free_space_than_rpool_is_not_on_it(ask):
    pool = {"health": "ONLINE", "size": 10 << 30, "alloc": 9 << 30}
    (problem,) = ask(
        set_row("/nodes/pve1/disks/zfs", "name", "rpool", **pool),
        set_row("/storage", "storage", "local", path="/var/lib/vz"),
        add_local_storage("local", "dir", 20, 80),
    ).data["attention"]
    assert problem.startswith('WARNING: ZFS pool "rpool" on pve1 is 90% full. ZFS refuses')


def test_the_free_space_of_another_node_does_not_take_a_directory_off_rpool(monkeypatch):
    default_path = set_row("/storage", "storage", "local", path="/var/lib/vz")
    layouts = *add_zfs_layout("pve1", 10, 5), *add_zfs_layout("pve2", 10, 5)
    only_on_pve2 = set_row("/nodes/pve1/storage", "storage", "vms", enabled=0)
    other_space = set_row("/nodes/pve2/storage", "storage", "vms", total=50 << 30)
    on_pool = set_row("/storage", "storage", "files", path="/rpool/files")
    files = add_local_storage("files", "dir", 1, 5)
    _, storages = call_list_storage(
        monkeypatch, default_path, *layouts, only_on_pve2, other_space, on_pool, files
    )
    assert storages["local"]["shares_free_space_with"] == ["files"]


@pytest.mark.parametrize(("node", "is_affected"), [("pve1", True), ("pve2", False)])
def test_a_bind_mount_has_the_problems_of_the_pool_on_its_own_node(ask, node, is_affected):
    answer = ask(
        set_resource("lxc/200", pool="pair"),
        set_resource("qemu/300", pool="pair"),
        set_response("/nodes/pve1/lxc/200/config?current=1", {"mp0": "/tank/films,mp=/films"}),
        set_vm_disks("qemu/300", "other", node="pve2"),
        set_row(f"/nodes/{node}/disks/zfs", "name", "tank", health="DEGRADED"),
        tool="list_machines",
        pool="pair",
    )
    assert [machine["node"] for machine in answer.data["machines"]] == ["pve1", "pve2"]
    assert ("is DEGRADED" in answer.text) is is_affected


@pytest.mark.parametrize("has_container", [True, False])
def test_only_the_containers_of_a_full_thin_pool_are_to_be_rebooted(monkeypatch, has_container):
    volume = f"{'thin' if has_container else 'local'}:vm-200-disk-0,size=8G"
    config = set_response("/nodes/pve1/lxc/200/config?current=1", {"rootfs": volume})
    text, _ = call_list_storage(monkeypatch, add_local_storage("thin", "lvmthin", 1000, 0), config)
    assert "Its space has run out" in text
    assert ("reboot" in text) is has_container
