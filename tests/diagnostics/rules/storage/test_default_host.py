"""Test what is reported about full and missing disks on a real host with ext4 and LVM thin.

The `truth` of each file in tests/recordings/default-host says what happened.
"""

import re

import pytest

from src.diagnostics.rules.guests.machines import check_file_systems
from src.models import Machine
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.faults import delay_response
from tests.support.overrides import (
    set_resource,
    set_response,
    set_row,
    set_storage,
    set_vm_disks,
)
from tests.support.periods import (
    build_recorded_call,
    choose_default_tool,
    list_section,
    replay_state,
)

MIB = 1 << 20
GIB = 1 << 30
ROOT_SIZE = 31526391808
ROOT_USED_WITHOUT_USB = 22494851072
THIN_POOLS = "/nodes/pve/disks/lvmthin"
STORAGES = "/nodes/pve/storage"
GUEST_DISK_STORAGES = f"{STORAGES}?content=images,rootdir"
LOST_CONFIGS = set_response("/storage", None, 500, "got timeout")
SAFE_ADVICE = "Check the storage's server or disk. Run journalctl -k on pve."
HOST_CALLS = [{}, {"tool": "list_storage"}, {"node": "pve"}]
OTHER_SUBJECTS = re.compile(r"\w+: (VM|CT|Backup|\d+ machine|The 15-minute|Start of)")


@pytest.fixture
def replay(monkeypatch):
    def replay(state, *overrides, tool="", **arguments):
        tool = tool or choose_default_tool(arguments)
        state = f"default-host/{state}"
        return replay_state(monkeypatch, state, 4, *overrides, tool=tool, **arguments)

    return replay


@pytest.fixture
def list_problems(replay):
    """Provide a function that returns a call's problems, except those of machines and backups."""

    def list_problems(*args, **call):
        lines = list_section(replay(*args, **call), "Problems")
        return [line for line in lines if not OTHER_SUBJECTS.match(line)]

    return list_problems


def set_root_disk(used, total=ROOT_SIZE):
    return set_row("/nodes", "node", "pve", disk=used, maxdisk=total)


def set_pool(**changes):
    return set_row(THIN_POOLS, "lv", "data", **changes)


@pytest.mark.parametrize("call", [*HOST_CALLS, {"name": "101"}], ids=str)
def test_the_healthy_host_has_no_problem(list_problems, call):
    assert list_problems("healthy", **call) == []


def test_the_healthy_host_needs_no_further_requests(monkeypatch):
    cluster = ChangingCluster(build_recorded_call("default-host/healthy").recorded)
    cluster.start(monkeypatch)
    new_client().get_all_machines(name="101")
    assert len(cluster.requests_to(STORAGES)) == 1
    cluster.exchanges.clear()
    client = new_client()
    client.get_overview()
    client.get_overview()
    assert not cluster.requests_to("/storage")
    assert len(cluster.requests_to(THIN_POOLS)) == 1


@pytest.mark.parametrize(
    ("state", "name"),
    [
        ("thin-data-full", "102"),
        ("thin-metadata-full", "102"),
        ("container-root-full", "100"),
        ("usb-not-mounted", "100"),
        ("nas-off", "100"),
    ],
)
def test_a_machine_on_another_storage_gets_no_warning(list_problems, state, name):
    assert list_problems(state, name=name) == []


@pytest.mark.parametrize("call", HOST_CALLS, ids=str)
def test_a_storage_whose_disk_is_no_longer_mounted_gets_a_warning(list_problems, call):
    (problem,) = list_problems("usb-not-mounted", **call)
    assert problem.startswith(
        'WARNING: Storage "usb" now reports the size and usage of the root disk of pve, so what is '
        "stored there can fill that disk."
    )
    assert "It was on a disk of 195.8 GiB until about 21:30 (14 min ago)." in problem
    assert (
        'If "/mnt/usb" belongs on another disk, and nothing is mounted below it, first' in problem
    )
    assert "is_mountpoint" in problem


@pytest.mark.parametrize(
    ("path", "count"), [("/media/usb/dump", 1), ("/mnt", 1), ("/backup", 0), ("/mnt2/usb", 0)]
)
def test_only_a_usual_mount_path_suggests_another_disk(list_problems, path, count):
    config = set_row("/storage", "storage", "usb", path=path)
    assert len(list_problems("usb-not-mounted", config)) == count


@pytest.mark.parametrize(
    ("more_used", "more_total", "count"),
    [(-200 * MIB, 0, 1), (0, 200 * MIB, 1), (-GIB, 0, 0), (50 * MIB, 50 * MIB, 0)],
    ids=["a backup is running", "a ZFS pool fills", "a disk of the same size", "a similar disk"],
)
def test_the_root_disk_is_recognised_by_older_figures(list_problems, more_used, more_total, count):
    root_disk = set_root_disk(ROOT_USED_WITHOUT_USB + more_used, ROOT_SIZE + more_total)
    local_elsewhere = set_storage("local", total=100 * GIB)
    assert len(list_problems("usb-not-mounted", root_disk, local_elsewhere)) == count


def test_a_fast_backup_to_the_root_disk_does_not_hide_the_notice(list_problems):
    (problem,) = list_problems("usb-not-mounted", set_root_disk(ROOT_USED_WITHOUT_USB - 2 * GIB))
    assert "is_mountpoint" in problem


@pytest.mark.parametrize(
    ("shared", "used_on_pve2", "is_reported"), [(1, 5, False), (1, 6, True), (0, 5, True)]
)
def test_a_shared_directory_is_mounted_if_its_nodes_agree(ask, shared, used_on_pve2, is_reported):
    row = {"type": "dir", "active": 1, "shared": shared, "total": 100 * GIB}
    answer = ask(
        set_row("/storage", "storage", "share", path="/mnt/share"),
        set_row("/nodes", "node", "pve1", disk=5 * GIB, maxdisk=100 * GIB),
        set_row("/nodes/pve1/storage", "storage", "share", used=5 * GIB, **row),
        set_row("/nodes/pve2/storage", "storage", "share", used=used_on_pve2 * GIB, **row),
    )
    assert (re.search('"share" [^.]* root disk of pve1', answer.text) is not None) is is_reported


@pytest.mark.parametrize("call", [{}, {"node": "pve"}, {"name": "101"}, {"name": "102"}], ids=str)
def test_a_storage_list_that_times_out_names_the_network_storages(list_problems, call):
    (problem,) = list_problems("nas-off", **call)
    # A machine's list does not touch the directory.
    directories = "" if "name" in call else 'directory storage "usb" at "/mnt/usb"; '
    assert problem == (
        "WARNING: The storage list timed out on pve, so a storage may be hanging. Likely "
        f'candidates: {directories}network storage "nas". '
        "Storage figures may be old or missing. Call list_storage, which waits longer."
    )


def test_list_storage_does_not_point_to_itself(list_problems):
    (problem,) = list_problems("nas-off", delay_response(STORAGES, 60), tool="list_storage")
    assert problem.endswith(SAFE_ADVICE)


def test_an_inactive_storage_concerns_a_machine_with_an_iso_on_it(list_problems):
    (problem,) = list_problems("nas-off", delay_response(GUEST_DISK_STORAGES, 6), name="101")
    assert problem.startswith('WARNING: Storage "nas" (nfs) is inactive on pve.')


@pytest.mark.parametrize(
    ("active", "seconds", "expected"),
    [(1, 0, []), (0, 6, ['"nas" (nfs) is inactive']), (0, 60, ['network storage "nas"'])],
)
def test_a_share_without_guest_disks_is_checked_for_its_isos(
    list_problems, active, seconds, expected
):
    nas = {"storage": "nas", "type": "nfs", "content": "iso", "shared": 1, "active": active}
    problems = list_problems(
        "nas-off",  # the complete list times out
        set_storage("nas", content="iso"),
        set_response(GUEST_DISK_STORAGES, []),
        set_response(f"{STORAGES}?content=iso", [nas]),
        delay_response(f"{STORAGES}?content=iso", seconds),
        name="101",
    )
    assert all(text in problem for text, problem in zip(expected, problems, strict=True))


def test_a_hanging_iso_share_does_not_hide_an_inactive_storage(replay):
    answer = replay(
        "healthy",
        set_storage("nas", content="iso"),
        set_storage("local-lvm", active=0),
        delay_response(f"{STORAGES}?content=iso", 60),
        name="101",
    )
    assert "CRITICAL: VM 101 (db) is running with disks on inactive storage" in answer.text


def test_a_node_whose_storages_hang_is_not_asked_for_its_isos_too(monkeypatch):
    scenario = build_recorded_call("default-host/nas-off", 4, set_storage("nas", content="iso"))
    cluster = ChangingCluster(scenario.recorded)
    cluster.start(monkeypatch)
    notes = new_client().get_all_machines(name="101").notes
    (problem,) = (note for note in notes if "may be hanging" in note)
    assert 'network storage "nas"' in problem
    assert len(cluster.requests_to(STORAGES)) == 1


def test_a_timeout_may_concern_a_directory_because_it_can_be_a_network_mount(list_problems):
    (problem,) = list_problems("nas-off", set_storage("local-lvm", type="dir"), name="100")
    assert 'Likely candidates: directory storage "local-lvm"' in problem


def test_older_figures_of_the_default_storage_do_not_hide_a_full_root_disk(list_problems):
    (problem,) = list_problems("root-full", set_storage("local", used=ROOT_SIZE - GIB), name="100")
    assert problem.startswith("CRITICAL: The root disk on pve")


def test_list_storage_sees_at_once_that_the_root_disk_has_room_again(list_problems):
    assert list_problems("root-full", set_storage("local", used=GIB), tool="list_storage") == []


def test_a_small_root_disk_without_room_is_critical(list_problems):
    (problem,) = list_problems("healthy", set_root_disk(2 * GIB - 16 * MIB, 2 * GIB))
    assert problem.startswith("CRITICAL: The root disk on pve is 99% full. Its space has run out")


def test_a_full_storage_does_not_concern_a_machine_with_an_iso_on_it(list_problems):
    full = set_storage("nas", used=GIB, total=GIB, avail=0)
    assert list_problems("healthy", full, name="101") == []


@pytest.mark.parametrize("call", [*HOST_CALLS, {"name": "102"}], ids=str)
def test_a_full_root_disk_says_what_has_stopped_working(list_problems, call):
    (problem,) = list_problems("root-full", **call)
    assert problem == (
        'CRITICAL: Storage "local" on pve is 99% full. It shares its file system with the root '
        "disk. Its space has run out, so backups to it fail, and the node cannot write its "
        "configuration, tasks or logs. Run du -xh -d 3 / on pve to see what uses the space."
    )


def test_a_root_disk_that_has_just_filled_up_gives_one_finding(list_problems):
    (problem,) = list_problems("root-full", set_root_disk(ROOT_SIZE - GIB))
    assert problem.startswith("CRITICAL: ")


@pytest.mark.parametrize(("free", "severity"), [(GIB, "WARNING"), (100 * MIB, "CRITICAL")])
def test_the_node_can_still_write_to_the_reserve_of_its_root_disk(list_problems, free, severity):
    used = ROOT_SIZE - free
    (problem,) = list_problems("root-full", set_root_disk(used), set_storage("local", used=used))
    assert problem.startswith(severity)
    assert "If its space runs out" in problem
    assert "the node cannot write" in problem


@pytest.mark.parametrize("call", [*HOST_CALLS, {"name": "200"}], ids=str)
def test_a_full_thin_pool_is_critical(list_problems, call):
    (problem,) = list_problems("thin-data-full", **call)
    assert problem.startswith(
        'CRITICAL: Storage "local-lvm" on pve is 100% full. Its space has run out, so writes '
        "to guest disks on it fail (VMs pause, and containers can become read-only)."
    )
    assert "per machine: VM 101 (db) 104.0 GiB, VM 100 (web) 4.0 GiB, CT 200" in problem
    assert "lvextend" in problem


@pytest.mark.parametrize(
    ("type_", "free", "severity", "effect"),
    [
        ("lvmthin", 10 * MIB, "WARNING", "runs out, writes to guest disks on it fail"),
        ("dir", 4 * GIB, "WARNING", "runs out, writes to guest disks on it fail"),
        ("dir", 16 * MIB, "CRITICAL", "has run out, so writes to guest disks on it fail"),
        ("zfspool", 0, "CRITICAL", "snapshots have no room (reserved disks can still write)"),
        ("rbd", 0, "CRITICAL", "guests' writes hang"),
    ],
)
def test_writes_are_said_to_fail_only_without_room(list_problems, type_, free, severity, effect):
    sizes = {"used": 100 * GIB - free, "total": 100 * GIB, "avail": 0}
    (problem,) = list_problems("healthy", set_storage("local-lvm", type=type_, **sizes))
    assert problem.startswith(severity)
    assert effect in problem
    assert ("lvextend" in problem) is (type_ == "lvmthin")


@pytest.mark.parametrize(("type_", "has_run_out"), [("pbs", True), ("dir", False)])
def test_a_backup_server_cannot_use_the_reserve_of_root(list_problems, type_, has_run_out):
    full = set_storage("usb", type=type_, used=95 * GIB, total=100 * GIB, avail=0)
    (problem,) = list_problems("healthy", full)
    assert problem.startswith("WARNING: ")
    assert ("has run out" in problem) is has_run_out


def test_thick_lvm_that_is_wholly_allocated_is_no_problem(list_problems):
    thick = set_storage("local-lvm", type="lvm", used=GIB, total=GIB, avail=0)
    assert list_problems("healthy", thick) == []


@pytest.mark.parametrize("call", [*HOST_CALLS, {"name": "100"}], ids=str)
def test_a_thin_pool_that_needs_a_check_is_critical(list_problems, call):
    (problem,) = list_problems("thin-metadata-full", **call)
    assert problem.startswith('CRITICAL: Thin pool "pve/data" on pve has failed and is read-only')
    assert 'writes to storage "local-lvm" fail (metadata 97% full, data 41%)' in problem
    assert "lvmthin(7)" in problem


def test_nearly_full_metadata_says_what_will_happen(list_problems):
    (problem,) = list_problems("thin-metadata-full", set_pool(lv_state="a"))
    assert problem.startswith('WARNING: The metadata of thin pool "pve/data" on pve is 97% full.')
    assert "becomes read-only" in problem


def test_a_full_pool_that_has_failed_is_to_be_repaired_first(list_problems):
    (problem,) = list_problems("thin-data-full", set_pool(lv_state="c"))
    assert "data 100%). Check and repair" in problem


def test_an_inactive_thin_pool_may_need_a_repair(list_problems):
    inactive = set_pool(lv_state="-"), set_storage("local-lvm", active=0)
    (problem,) = list_problems("healthy", *inactive)
    assert "lvmthin(7)" in problem


def test_a_failed_pool_does_not_concern_another_pool_of_its_volume_group(list_problems):
    other_pool = set_row("/storage", "storage", "local-lvm", thinpool="other")
    assert list_problems("thin-metadata-full", other_pool, name="100") == []


def test_a_failed_pool_may_concern_a_machine_if_the_configuration_is_lost(list_problems):
    (problem,) = list_problems("thin-metadata-full", LOST_CONFIGS, name="100")
    assert 'This may concern storage "local-lvm"' in problem


def test_a_repaired_pool_is_not_reported_from_the_cache(monkeypatch):
    cluster = ChangingCluster(build_recorded_call("default-host/thin-metadata-full").recorded)
    cluster.start(monkeypatch)
    client = new_client()
    assert "has failed" in client.get_all_storage().notes[0]
    cluster.change_to(build_recorded_call("default-host/healthy").recorded)
    assert client.get_all_storage().notes == []


@pytest.mark.parametrize(
    ("state", "overrides", "is_doubtful"),
    [
        ("thin-data-full", [], True),
        ("thin-data-full", [set_storage("local-lvm", type="zfspool")], False),
        ("thin-metadata-full", [set_pool(lv_state="C")], True),
        ("thin-metadata-full", [], True),
        ("thin-metadata-full", [LOST_CONFIGS], True),
        ("thin-metadata-full", [set_resource("qemu/100", hastate="started")], True),
        ("thin-metadata-full", [set_pool(lv_state="a")], False),
        ("thin-data-full", [set_storage("local-lvm", used=15 * GIB)], False),
    ],
)
def test_a_reboot_may_not_bring_back_a_broken_thin_pool(replay, state, overrides, is_doubtful):
    advice = " ".join(list_section(replay(state, *overrides, node="pve"), "If pve is rebooted"))
    machines = "VM 100 (web), VM 101 (db), CT 200 (dns), CT 201 (jellyfin)"
    assert (f"After the reboot, {machines} may not start" in advice) is is_doubtful
    assert ("Rebooting pve stops and then tries to restart" in advice) is not is_doubtful


@pytest.mark.parametrize("call", [{}, {"name": "201"}], ids=str)
def test_the_writes_of_a_container_can_fail_before_100_percent(list_problems, call):
    (problem,) = list_problems("container-root-full", **call)
    assert problem == (
        "WARNING: The root disk of CT 201 (jellyfin) on pve is 94% full. A container's writes can "
        "fail before 100%. If its disk has a limit (not size=0) and the storage has room, add "
        "space with pct resize."
    )


def test_a_vm_does_not_get_the_advice_for_a_container():
    full = {"node": "pve", "status": "running", "disk_used": 95, "disk_total": 100}
    machines = [Machine(vm_id=200, type="lxc", **full), Machine(vm_id=100, type="qemu", **full)]
    assert ["pct resize" in finding.text for finding in check_file_systems(machines)] == [
        True,
        False,
    ]


@pytest.mark.parametrize("ha_state", [None, "stopped"])
def test_a_reboot_does_not_concern_a_machine_that_is_meant_to_stay_off(replay, ha_state):
    answer = replay(
        "thin-metadata-full",
        set_resource("qemu/102", hastate=ha_state),
        set_response("/nodes/pve/qemu/102/config", {"scsi0": "local-lvm:vm-102-disk-0"}),
        node="pve",
    )
    (line,) = (line for line in answer.text.splitlines() if "may not start" in line)
    assert "VM 102" not in line


@pytest.mark.parametrize("changes", [{"thinpool": "other"}, {"nodes": "pve2"}], ids=str)
def test_a_failed_pool_does_not_take_in_a_storage_that_is_elsewhere(list_problems, changes):
    elsewhere = set_row("/storage", "storage", "local-lvm", **changes)
    pool, storage = list_problems("thin-data-full", set_pool(lv_state="c"), elsewhere)
    assert "local-lvm" not in pool
    assert storage.startswith('CRITICAL: Storage "local-lvm" on pve is 100% full.')


def test_a_failed_pool_does_not_concern_nfs_even_if_the_configuration_is_lost(list_problems):
    assert list_problems("thin-metadata-full", LOST_CONFIGS, name="102") == []


@pytest.mark.parametrize(("type_", "unit"), [("dir", MIB), ("pbs", GIB)])
def test_a_storage_with_5_percent_available_has_not_run_out(list_problems, type_, unit):
    sizes = {"used": 95 * unit, "total": 100 * unit, "avail": 5 * unit}
    (problem,) = list_problems("healthy", set_storage("usb", type=type_, **sizes))
    assert "If its space runs out" in problem


def test_an_nfs_export_of_the_root_disk_is_not_an_unmounted_disk(list_problems):
    assert list_problems("usb-not-mounted", set_storage("usb", type="nfs")) == []


def test_a_timeout_does_not_concern_a_machine_on_the_default_storage(list_problems):
    on_local = set_storage("local", content="images"), set_vm_disks("qemu/100", "local", node="pve")
    assert list_problems("nas-off", *on_local, name="100") == []


def test_the_overview_believes_the_fuller_figure_for_the_root_disk(list_problems):
    (problem,) = list_problems("root-full", set_storage("local", used=GIB))
    assert problem.startswith("CRITICAL: The root disk on pve")


def test_a_full_root_disk_does_not_concern_another_node_with_a_disk_of_that_size(ask):
    (problem,) = ask(
        *(set_row("/nodes", "node", n, disk=GIB, maxdisk=ROOT_SIZE) for n in ("pve1", "pve2")),
        set_row("/nodes/pve1/storage", "storage", "local", used=ROOT_SIZE, total=ROOT_SIZE),
    ).data["attention"]
    assert problem.startswith('CRITICAL: Storage "local" on pve1')


@pytest.mark.parametrize("node", ["pve1", "pve2"])
def test_the_list_for_a_node_has_only_its_own_unmounted_disk(ask, node):
    sizes = {"disk": GIB, "maxdisk": ROOT_SIZE}
    usb = {"type": "storage", "storage": "usb", "plugintype": "dir", "status": "available"}
    answer = ask(
        set_row("/storage", "storage", "usb", path="/mnt/usb"),
        set_row("/nodes", "node", "pve1", **sizes),
        set_resource("storage/pve1/usb", node="pve1", **usb, **sizes),
        tool="list_machines",
        node=node,
    )
    assert ("is_mountpoint" in answer.text) is (node == "pve1")


@pytest.mark.parametrize(("used", "is_full"), [(ROOT_SIZE, True), (ROOT_SIZE - GIB, False)])
def test_machines_may_not_start_after_a_reboot_with_a_full_root_disk(replay, used, is_full):
    text = replay("healthy", set_root_disk(used), node="pve").text
    assert ("may not start because the root disk of pve is full" in text) is is_full
    assert ("Rebooting pve stops and then tries to restart" in text) is not is_full


@pytest.mark.parametrize("percent", [95, 100])
def test_containers_need_a_reboot_only_after_their_thin_pool_has_run_out(list_problems, percent):
    (problem,) = list_problems("healthy", set_storage("local-lvm", used=percent, total=100))
    assert ("reboot them afterwards" in problem) is (percent == 100)
    assert ("only with quorum" in problem) is (percent == 100)
    assert ("pct fstrim" in problem) is (percent == 95)


def test_fstrim_is_advised_only_for_the_containers_on_a_thin_pool(list_problems):
    def move_containers(recorded):
        for path, response in recorded["before"].items():
            if "/lxc/" in path and "/config" in path:
                response["data"] = {"rootfs": "local:root,size=8G"}

    nearly_full = set_storage("local-lvm", used=95, total=100)
    (problem,) = list_problems("healthy", nearly_full)
    assert "You can also run pct fstrim for each container" in problem
    (problem,) = list_problems("healthy", nearly_full, move_containers)
    assert "fstrim" not in problem


@pytest.mark.parametrize(
    ("override", "is_unused"),
    [
        (set_vm_disks("qemu/100", "local-lvm", node="pve"), True),
        (set_vm_disks("qemu/100", "usb", node="pve"), False),
        (set_response("/nodes/pve/qemu/100/config?current=1", None, 500, "got timeout"), False),
        (set_response("/nodes/pve/lxc/200/config?current=1", {"mp0": "/mnt/usb/a,mp=/a"}), False),
    ],
    ids=["no disk", "a disk", "unknown", "a bind mount"],
)
def test_a_full_backup_disk_pauses_no_vm_unless_it_may_hold_one(list_problems, override, is_unused):
    full = set_storage("usb", content="backup,images,rootdir", used=GIB, total=GIB)
    (problem,) = list_problems("healthy", full, override)
    assert problem.startswith("CRITICAL")
    assert ("No guest's configuration has a disk on it." in problem) is is_unused
    assert ("VMs pause" in problem) is not is_unused


@pytest.mark.parametrize(("free", "may_concern"), [(50, True), (800, False)])
def test_a_full_pool_does_not_concern_a_directory_with_more_room(list_problems, free, may_concern):
    pool = {"health": "ONLINE", "size": 1000 * GIB, "alloc": 910 * GIB}
    problems = list_problems(
        "healthy",
        set_row("/nodes/pve/disks/zfs", "name", "media", **pool),
        set_storage("usb", content="images", used=GIB, total=free * GIB),
        set_vm_disks("qemu/100", "usb", node="pve"),
        name="100",
    )
    assert ('may concern storage "usb"' in " ".join(problems)) is may_concern


def remove_containers(recorded):
    for path in ("/cluster/resources", "/nodes/pve/lxc"):
        response = recorded["before"][path]
        response["data"] = [row for row in response["data"] if row.get("type") != "lxc"]


def move_containers(recorded):
    for path in ("200/config?current=1", "201/config"):
        set_response(f"/nodes/pve/lxc/{path}", {"rootfs": "local:a"})(recorded)


@pytest.mark.parametrize("call", HOST_CALLS, ids=str)
@pytest.mark.parametrize("changes", [[], [remove_containers], [move_containers]])
def test_only_a_failed_pools_containers_need_a_reboot(list_problems, call, changes):
    (problem,) = list_problems("thin-metadata-full", *changes, **call)
    assert ("Containers can stay read-only, so reboot them" in problem) is (not changes)


def test_a_failed_pool_may_hold_containers_if_their_list_is_lost(list_problems):
    lost = set_response("/cluster/resources", None, 596)
    (problem,) = list_problems("thin-metadata-full", lost, tool="list_storage")
    assert "Containers can stay read-only" in problem
