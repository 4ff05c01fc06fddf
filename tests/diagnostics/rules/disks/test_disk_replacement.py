"""Test what the findings say about a lost or failing disk: what is at stake, and the next step.

The states change the real host in tests/recordings/zfs/root-disk-offline.json.
"""

import pytest

from tests.support.disks import build_ssd_row, set_disk_list, set_smart_data
from tests.support.overrides import ensure_response, set_response, set_row, set_storage
from tests.support.periods import list_section, replay_state
from tests.support.zfs_layouts import POOLS, build_disk, build_vdev, set_details, set_layout

STATE = "zfs/root-disk-offline"
GUIDE_SECTION = '"Changing a failed bootable device"'
ROOT_ON_EXT4 = set_row("/nodes", "node", "pve", disk=5 << 30, maxdisk=94 << 30)


@pytest.fixture
def find_problem(monkeypatch):
    def find_problem(subject, *overrides):
        problems = list_section(replay_state(monkeypatch, STATE, -1, *overrides), "Problems")
        (problem,) = (problem for problem in problems if f": {subject}" in problem)
        return problem

    return find_problem


def wear_out(device):
    return set_row("/nodes/pve/disks/list", "devpath", device, wearout=5)


def test_a_degraded_boot_mirror_gets_the_guides_procedure(find_problem):
    problem = find_problem('ZFS pool "rpool"')
    assert "No redundancy is left in mirror-0" in problem
    assert "Node pve boots from this pool." in problem
    assert "SSD0002-part3 is healthy, bring it back with zpool online." in problem
    assert GUIDE_SECTION in problem
    assert "one disk at a time" in problem
    assert "proxmox-boot-tool" in problem
    assert "zpool replace" not in problem


def test_a_boot_pool_without_its_details_gets_the_procedure_too(find_problem):
    problem = find_problem('ZFS pool "rpool"', set_response(f"{POOLS}/rpool", None, 500, "timeout"))
    assert f"Replace a failed disk as described under {GUIDE_SECTION}" in problem
    assert "redundancy" not in problem


def test_a_data_pool_keeps_the_advice_of_zfs_even_if_it_is_named_rpool(find_problem):
    problem = find_problem('ZFS pool "rpool"', ROOT_ON_EXT4)
    assert "replace the device with 'zpool replace'" in problem
    assert "boot" not in problem


def test_a_failed_log_device_of_the_boot_pool_needs_no_boot_partitions(find_problem):
    mirror = build_vdev("mirror-0", "ONLINE", "ONLINE")
    layout = set_layout("rpool", mirror, logs=build_vdev("mirror-1", "ONLINE", "FAULTED"))
    problem = find_problem('ZFS pool "rpool"', layout)
    assert problem.startswith("WARNING")
    assert "replace the device with 'zpool replace'" in problem
    assert "proxmox-boot-tool" not in problem
    assert "redundancy" not in problem


@pytest.mark.parametrize(
    ("vdev", "has_none"),
    [
        (build_vdev("mirror-0", "ONLINE", "FAULTED"), True),
        (build_vdev("raidz1-0", "ONLINE", "ONLINE", "UNAVAIL"), True),
        (build_vdev("raidz2-0", "ONLINE", "ONLINE", "REMOVED", "FAULTED"), True),
        (build_vdev("mirror-0", "ONLINE", "ONLINE", "FAULTED"), False),
        (build_vdev("raidz2-0", "ONLINE", "ONLINE", "ONLINE", "FAULTED"), False),
        (build_vdev("mirror-0", "ONLINE", "DEGRADED"), False),
        (build_vdev("mirror-0", "FAULTED", build_vdev("spare-1", "DEGRADED", "ONLINE")), False),
        (build_vdev("mirror-0", "ONLINE", build_vdev("spare-1", "FAULTED", "ONLINE")), False),
        (build_vdev("mirror-0", "ONLINE", build_vdev("replacing-1", "UNAVAIL", "ONLINE")), False),
    ],
)
def test_no_redundancy_is_reported_only_if_the_tree_shows_it(find_problem, vdev, has_none):
    problem = find_problem('ZFS pool "tank"', set_layout("tank", vdev))
    assert ("redundancy" in problem) is has_none
    assert problem.startswith("CRITICAL" if has_none else "WARNING")
    assert "boot" not in problem


@pytest.mark.parametrize("other_state", ["ONLINE", "FAULTED"])
def test_a_worn_disk_of_the_boot_mirror_gets_the_guides_procedure(find_problem, other_state):
    layout = set_layout("rpool", build_vdev("mirror-0", build_disk("SSD0001"), other_state))
    problem = find_problem("Disk /dev/sdj", wear_out("/dev/sdj"), layout)
    assert ("Do not remove it yet" in problem) is (other_state == "FAULTED")
    assert "Node pve boots from this pool. Back up its data. " in problem
    assert "Replace the disk as described" in problem
    assert GUIDE_SECTION in problem


def test_a_boot_disk_without_a_mirror_does_not_get_that_procedure(find_problem):
    layout = set_layout("rpool", build_disk("SSD0001", "DEGRADED"))
    problem = find_problem("Disk /dev/sdj", wear_out("/dev/sdj"), layout)
    assert problem.endswith("boots from this pool. Back up its data, then replace the disk.")
    problem = find_problem('ZFS pool "rpool"', layout)
    assert problem.endswith("Back up the pool's data, and check the disk's SMART values.")
    assert "zpool replace" not in problem


def test_a_worn_disk_of_a_data_pool_is_simply_replaced(find_problem):
    problem = find_problem("Disk /dev/sda", wear_out("/dev/sda"))
    assert problem.endswith("Back up its data, then replace it.")
    assert "boot" not in problem


@pytest.mark.parametrize(
    ("group", "used", "boots"),
    [("pve", "BIOS boot", True), ("data", "BIOS boot", False), ("pve", "LVM", False)],
    ids=["the installer's disk", "a reused disk", "a disk that was added"],
)
def test_the_installers_lvm_disk_is_named_as_the_boot_disk(ask, group, used, boots):
    tree = {"children": [{"name": group, "children": [{"name": "/dev/sda3", "leaf": 1}]}]}
    disks = set_disk_list(build_ssd_row("/dev/sda", "SSD1", used=used, health="FAILED!"))
    (problem,) = ask(disks, set_response("/nodes/pve1/disks/lvm", tree)).data["attention"]
    assert ("Node pve1 boots from this disk." in problem) is boots
    assert problem.endswith("Back up its data, then replace it.")


@pytest.mark.parametrize(
    ("fields", "role"),
    [
        ({"osdid": 0}, "Ceph OSD 0"),
        ({"osdid": 7, "osdid-list": ["6", "7"]}, "Ceph OSDs 6, 7"),
        ({"osdid": -1, "db": 4}, "the DB or WAL of Ceph OSDs, which fail with it"),
    ],
)
def test_a_disk_of_ceph_is_replaced_without_a_backup(ask, fields, role):
    disks = set_disk_list(build_ssd_row("/dev/sda", "SSD1", health="FAILED!", **fields))
    (problem,) = ask(disks).data["attention"]
    assert f'It is used for {role}. Follow "Replace OSDs"' in problem
    assert "Back up" not in problem


@pytest.mark.parametrize(("own_state", "must_stay"), [("ONLINE", True), ("FAULTED", False)])
def test_the_last_working_disk_of_a_mirror_is_replaced_last(find_problem, own_state, must_stay):
    other_state = "FAULTED" if must_stay else "ONLINE"
    layout = set_layout(
        "tank", build_vdev("mirror-0", build_disk("HDD0001", own_state), other_state)
    )
    problem = find_problem("Disk /dev/sda", wear_out("/dev/sda"), layout)
    assert ("Do not remove it yet" in problem) is must_stay


def test_a_resilver_of_the_boot_pool_starts_no_second_replacement(find_problem):
    new_disk = build_disk("NEW") | {"msg": "(resilvering)"}
    mirror = build_vdev("mirror-0", "ONLINE", build_vdev("replacing-1", "UNAVAIL", new_disk))
    problem = find_problem('ZFS pool "rpool"', set_layout("rpool", mirror))
    assert "Remove no other disk during the resilver" in problem
    assert "proxmox-boot-tool" in problem
    assert "Replace" not in problem


def test_the_only_complete_disk_stays_during_a_resilver(find_problem):
    new_disk = build_disk("NEW") | {"msg": "(resilvering)"}
    layout = set_layout("tank", build_vdev("mirror-0", build_disk("HDD0001"), new_disk))
    assert "Do not remove it yet" in find_problem("Disk /dev/sda", wear_out("/dev/sda"), layout)


def test_a_boot_disk_with_a_ceph_db_gets_the_advice_for_both(find_problem):
    with_db = set_row("/nodes/pve/disks/list", "devpath", "/dev/sdj", db=2)
    problem = find_problem("Disk /dev/sdj", wear_out("/dev/sdj"), with_db)
    assert "Do not remove it yet" in problem
    assert GUIDE_SECTION in problem
    assert "also used for the DB or WAL of Ceph OSDs" in problem


def test_an_lvm_boot_disk_with_an_osd_is_still_the_boot_disk(ask):
    groups = [
        {"name": name, "children": [{"name": device, "leaf": 1}]}
        for name, device in (("ceph-1234", "/dev/sda4"), ("pve", "/dev/sda3"))
    ]
    row = build_ssd_row("/dev/sda", "SSD1", used="BIOS boot", osdid=3, health="FAILED!")
    state = set_disk_list(row), set_response("/nodes/pve1/disks/lvm", {"children": groups})
    (problem,) = ask(*state).data["attention"]
    assert "Node pve1 boots from this disk." in problem
    assert 'Ceph OSD 3. Before you remove it, see "Replace OSDs"' in problem


def test_a_resilvering_disk_stays_while_another_is_lost(find_problem):
    own = build_disk("HDD0001") | {"msg": "(resilvering)"}
    layout = set_layout("tank", build_vdev("raidz1-0", own, "ONLINE", "FAULTED"))
    assert "Do not remove it yet" in find_problem("Disk /dev/sda", wear_out("/dev/sda"), layout)


@pytest.mark.parametrize("path", [POOLS, f"{POOLS}/rpool"])
@pytest.mark.parametrize(("device", "may_boot"), [("/dev/sdj", True), ("/dev/sda", False)])
def test_a_worn_boot_disk_keeps_the_procedure_without_the_pools_details(
    find_problem, device, may_boot, path
):
    lost = set_response(path, None, 500, "timeout")
    problem = find_problem(f"Disk {device}", wear_out(device), lost)
    assert (GUIDE_SECTION in problem) is may_boot


def test_a_former_boot_disk_outside_the_pool_is_simply_replaced(find_problem):
    layout = set_layout("rpool", build_vdev("mirror-0", "ONLINE", "ONLINE"))
    problem = find_problem("Disk /dev/sdj", wear_out("/dev/sdj"), layout)
    assert problem.endswith("Back up its data, then replace it.")


@pytest.mark.parametrize(("free", "boots"), [(1, True), (400, False)], ids=["quota", "data pool"])
def test_a_quota_on_the_guests_dataset_does_not_hide_the_boot_pool(find_problem, free, boots):
    state = (
        set_row(POOLS, "name", "rpool", size=500 << 30, alloc=20 << 30),
        set_row("/nodes", "node", "pve", disk=5 << 30, maxdisk=(465 if boots else 94) << 30),
        set_storage("local-zfs", used=15 << 30, total=(15 + free) << 30),
    )
    assert (GUIDE_SECTION in find_problem('ZFS pool "rpool"', *state)) is boots


def test_a_pool_that_has_already_failed_is_not_said_to_survive(find_problem):
    layout = set_layout("tank", build_vdev("mirror-0", "ONLINE", "FAULTED"))
    failed = set_row(POOLS, "name", "tank", health="UNAVAIL")
    assert "if another disk" not in find_problem('ZFS pool "tank"', layout, failed)


def test_a_lost_cache_device_is_a_warning(find_problem):
    mirror = build_vdev("mirror-0", "ONLINE", "ONLINE")
    layout = set_layout("tank", mirror, cache=build_disk("CACHE", "UNAVAIL"))
    assert find_problem('ZFS pool "tank"', layout).startswith("WARNING")


UNRELIABLE = "- NVM subsystem reliability has been degraded"


@pytest.mark.parametrize(
    ("fields", "smart_text", "level"),
    [
        ({}, "", "CRITICAL"),
        ({"used": None}, "", "WARNING"),
        ({"health": "PASSED", "wearout": 1}, "", "WARNING"),
        ({"type": "nvme"}, UNRELIABLE, "CRITICAL"),
        ({"type": "nvme", "wearout": 10}, UNRELIABLE, "CRITICAL"),
        ({"type": "nvme", "wearout": 0}, UNRELIABLE, "WARNING"),
        ({"type": "nvme", "wearout": 0}, "- media has been placed in read only mode", "CRITICAL"),
        ({"type": "nvme"}, "- temperature is above or below threshold", "WARNING"),
        ({"type": "nvme"}, None, "WARNING"),
    ],
    ids=str,
)
def test_a_failed_disk_in_use_is_critical_unless_heat_or_wear_explains_it(
    ask, fields, smart_text, level
):
    disks = set_disk_list(build_ssd_row("/dev/sda", "SSD1", health="FAILED!") | fields)
    smart = set_smart_data("/dev/sda", {} if smart_text is None else {"text": smart_text})
    (problem,) = ask(disks, smart).data["attention"]
    assert problem.startswith(level)


def test_a_period_shows_a_failed_disk_and_counts_the_other_problems_by_level(ask):
    worn = [build_ssd_row(f"/dev/{name}", name, wearout=5) for name in ("sdb", "sdc")]
    disks = set_disk_list(build_ssd_row("/dev/sda", "SSD1", health="FAILED!"), *worn)
    answer = ask(disks, set_response("/cluster/backup", []), since="2h")
    critical, others = list_section(answer, "Problems")
    assert critical.startswith("CRITICAL: Disk /dev/sda")
    assert others.startswith("Not shown: 2 warnings and 1 notice. ")


def add_pool_with_cache(node, device):
    """Add the pool "data", which Proxmox lists before "rpool"."""
    path = f"/nodes/{node}/disks/zfs"
    cache = {"name": "cache", "children": [{"name": device, "leaf": 1, "state": "ONLINE"}]}

    def override(recorded):
        ensure_response(recorded, path)["data"].insert(0, {"name": "data", "health": "ONLINE"})
        set_response(f"{path}/data", {"children": [cache]})(recorded)

    return override


def test_a_zfs_boot_disk_with_a_cache_partition_is_first_a_boot_disk(find_problem):
    problem = find_problem(
        "Disk /dev/sdj", wear_out("/dev/sdj"), add_pool_with_cache("pve", "/dev/sdj4")
    )
    assert 'It is used for ZFS pool "rpool"' in problem
    assert GUIDE_SECTION in problem


@pytest.mark.parametrize(
    ("group", "role"), [("pve", "Node pve1 boots from this disk."), ("other", 'ZFS pool "data"')]
)
def test_an_lvm_boot_disk_with_a_cache_partition_is_first_a_boot_disk(ask, group, role):
    tree = {"children": [{"name": group, "children": [{"name": "/dev/sda3", "leaf": 1}]}]}
    answer = ask(
        set_disk_list(build_ssd_row("/dev/sda", "SSD1", used="BIOS boot", wearout=5)),
        set_response("/nodes/pve1/disks/lvm", tree),
        add_pool_with_cache("pve1", "/dev/sda4"),
    )
    (problem,) = answer.data["attention"]
    assert role in problem


def test_the_reason_for_unknown_health_fits_a_usb_disk(ask):
    disks = set_disk_list(build_ssd_row("/dev/sda", "SSD1", type="usb", health="UNKNOWN"))
    assert "as is common with USB and RAID controllers" in ask(disks).text


def test_a_boot_disk_stays_while_another_pool_needs_it(find_problem):
    shared = build_disk("SSD0001")
    problem = find_problem(
        "Disk /dev/sdj",
        wear_out("/dev/sdj"),
        set_layout("rpool", build_vdev("mirror-0", shared, "ONLINE")),
        set_layout("tank", build_vdev("mirror-0", shared, "FAULTED")),
    )
    assert 'boots from this pool. The disk is also used for ZFS pool "tank", which holds' in problem
    assert "Do not remove it yet" in problem


def test_a_boot_disks_finding_reaches_the_machines_on_its_other_pool(ask):
    tree = {"children": [{"name": "pve", "children": [{"name": "/dev/sda3", "leaf": 1}]}]}
    config = {"rootfs": "other:root", "mp0": "/data/films,mp=/films"}
    answer = ask(
        set_disk_list(build_ssd_row("/dev/sda", "SSD1", used="BIOS boot", wearout=5)),
        set_response("/nodes/pve1/disks/lvm", tree),
        add_pool_with_cache("pve1", "/dev/sda4"),
        set_response("/nodes/pve1/lxc/200/config?current=1", config),
        tool="list_machines",
        name="200",
    )
    assert 'The disk is also used for ZFS pool "data"' in answer.text


def add_failed_disk(health="FAILED!", used="ZFS"):
    return set_disk_list(build_ssd_row("/dev/sdx", "OLD", health=health, used=used), node="pve")


@pytest.mark.parametrize(
    ("health", "used", "severity"),
    [
        ("FAILURE PREDICTION THRESHOLD EXCEEDED [asc=5d, ascq=0]", "LVM", "CRITICAL"),
        ("FAILURE PREDICTION THRESHOLD EXCEEDED [asc=5d, ascq=0]", None, "WARNING"),
        ("Warning - background self-test failed [asc=b, ascq=3]", "LVM", "WARNING"),
    ],
)
def test_a_sas_disk_in_use_that_predicts_its_failure_is_critical(
    find_problem, health, used, severity
):
    assert find_problem("Disk", add_failed_disk(health, used)).startswith(severity)


def test_a_replaced_disk_that_is_still_in_its_bay_is_a_warning(find_problem):
    problem = find_problem("Disk", add_failed_disk())
    assert problem.startswith("WARNING")
    assert "is in no imported pool" in problem
    assert problem.endswith("If it is in use, back up its data.")


@pytest.mark.parametrize(
    ("config", "is_used"),
    [
        ({"scsi1": "/dev/disk/by-id/ata-Example_NAS1,size=4T"}, True),
        ({"scsi1": "/dev/sdx,serial=NAS1"}, True),
        ({"scsi1": "/dev/disk/by-id/ata-Example_NAS2", "description": "Replaced NAS1"}, False),
    ],
)
def test_a_failed_disk_that_is_passed_through_is_critical(ask, config, is_used):
    state = (
        set_disk_list(build_ssd_row("/dev/sdx", "NAS1", health="FAILED!", used="ZFS")),
        add_pool_with_cache("pve1", "/dev/sda4"),
        set_response("/nodes/pve1/qemu/100/config?current=1", config | {"scsi0": "local:disk"}),
    )
    (problem,) = ask(*state).data["attention"]
    assert problem.startswith("CRITICAL" if is_used else "WARNING")
    assert ("passed through to VM 100 (web). Back up its data" in problem) is is_used
    assert (problem in ask(*state, tool="list_machines", name="100").text) is is_used
    assert problem not in ask(*state, tool="list_machines", name="101").text


@pytest.mark.parametrize(
    "pools",
    [
        set_response(POOLS, None, 500),
        set_response(f"{POOLS}/rpool", None, 500),
        set_response(POOLS, []),
        set_layout("rpool", build_disk("OLD")),
        set_layout("rpool", build_disk("") | {"name": "/dev/disk/by-vdev/bay1-part1"}),
        set_layout("rpool", build_disk("") | {"name": "/dev/disk/by-id/dm-name-mpatha"}),
    ],
    ids=["no list", "no details", "no pool", "in a pool", "alias", "multipath"],
)
def test_a_failed_disk_that_may_be_in_use_stays_critical(find_problem, pools):
    assert find_problem("Disk", add_failed_disk(), pools).startswith("CRITICAL")


def test_a_pool_on_a_known_usb_disk_does_not_make_a_replaced_disk_critical(find_problem):
    usb_disk = set_row("/nodes/pve/disks/list", "devpath", "/dev/sdu", serial="USB1")
    pool = set_layout("rpool", build_disk("") | {"name": "/dev/disk/by-id/usb-Example_USB1-0:0"})
    assert find_problem("Disk", add_failed_disk(), usb_disk, pool).startswith("WARNING")


BAD_DISK = build_disk("BAD") | {"cksum": 12}


@pytest.mark.parametrize(
    ("layout", "must_stay"),
    [
        (set_layout("rpool", build_disk("GOOD"), BAD_DISK), True),
        (set_layout("rpool", build_vdev("replacing-0", BAD_DISK, "ONLINE")), True),
        (set_layout("rpool", build_disk("GOOD"), special=BAD_DISK), True),
        (set_layout("rpool", build_disk("GOOD"), cache=BAD_DISK), False),
        (set_layout("rpool", build_vdev("mirror-0", BAD_DISK, "ONLINE")), False),
        (set_layout("rpool", build_disk("BAD", "REMOVED")), False),
    ],
)
def test_a_bad_disk_without_redundancy_must_not_be_pulled(find_problem, layout, must_stay):
    problem = find_problem('ZFS pool "rpool"', layout)
    assert ("BAD-part3 has no mirror or parity, and must not be pulled" in problem) is must_stay
    assert "GOOD" not in problem
    assert "zpool status -v" not in problem  # no file is damaged


SHARED_CAUSE = "can come from something shared: memory, controller, cables or power."
FIND_CAUSE = (
    "Even if SMART passes, find the cause (disk, cable or power) before you clear the errors or "
    "reuse a disk."
)
CONDITIONAL_PROCEDURE = (
    f"If a disk turns out to be faulty, replace it as described under {GUIDE_SECTION}"
)
# As in tests/recordings/health/zfs.json
ADVICE_OF_ZFS = (
    "Determine if the device needs to be replaced, and clear the errors using 'zpool clear' or "
    "replace the device with 'zpool replace'."
)


def build_corrupt_disk(serial, state="ONLINE", **fields):
    return build_disk(serial, state) | {"read": 0, "write": 0, "cksum": 30} | fields


@pytest.fixture
def describe_pool(find_problem):
    def describe_pool(pool, vdev, scan=None, **sections):
        details = set_details(pool, action=ADVICE_OF_ZFS, scan=scan)
        return find_problem(f'ZFS pool "{pool}"', set_layout(pool, vdev, **sections), details)

    return describe_pool


CORRUPT_DISKS = build_corrupt_disk("A"), build_corrupt_disk("B")
CORRUPT_MIRROR = build_vdev("mirror-0", *CORRUPT_DISKS)


@pytest.mark.parametrize(
    "second_disk",
    [build_corrupt_disk("B"), build_corrupt_disk("B", "DEGRADED", cksum=1.19)],
    ids=["equal", "degraded with more errors"],
)
@pytest.mark.parametrize("pool", ["rpool", "tank"])
def test_checksum_errors_on_two_disks_may_have_a_shared_cause(describe_pool, pool, second_disk):
    problem = describe_pool(pool, build_vdev("mirror-0", build_corrupt_disk("A"), second_disk))
    assert problem.startswith("WARNING")
    assert f"{SHARED_CAUSE} Unless SMART shows a failing disk, test those parts" in problem
    assert (CONDITIONAL_PROCEDURE in problem) is (pool == "rpool")
    assert "a failed disk" not in problem
    assert "is enough" not in problem
    assert "find the cause" not in problem  # the hint has already said that


def test_checksum_errors_on_three_disks_may_have_a_shared_cause(describe_pool):
    raidz = build_vdev("raidz1-0", *CORRUPT_DISKS, build_corrupt_disk("C"))
    assert SHARED_CAUSE in describe_pool("tank", raidz)


def test_an_idle_spare_does_not_rule_out_the_hint(describe_pool):
    spare = build_disk("SPARE", "AVAIL")
    assert SHARED_CAUSE in describe_pool("tank", CORRUPT_MIRROR, spares=spare)


@pytest.mark.parametrize(
    "disk",
    [
        build_disk("BAD", "FAULTED") | {"write": 240},
        build_disk("BAD", "FAULTED"),
        build_disk("BAD") | {"read": 3},
        build_disk("BAD") | {"write": 3},
    ],
    ids=["faulted with errors", "faulted", "read errors", "write errors"],
)
def test_zpool_clear_is_not_enough_for_a_boot_disk_that_may_have_a_bad_cable(describe_pool, disk):
    problem = describe_pool("rpool", build_vdev("mirror-0", "ONLINE", disk))
    assert f"{FIND_CAUSE} Replace a failed disk as described" in problem
    assert "is enough" not in problem


def test_a_removed_boot_disk_has_failed(find_problem):
    layout = set_layout("rpool", build_vdev("mirror-0", "ONLINE", "REMOVED"))
    problem = find_problem('ZFS pool "rpool"', layout)
    assert f"{FIND_CAUSE} Replace a failed disk as described" in problem


def test_checksum_errors_on_one_boot_disk_do_not_mean_that_it_has_failed(describe_pool):
    problem = describe_pool("rpool", build_vdev("mirror-0", build_corrupt_disk("A"), "ONLINE"))
    assert f"If the disk is healthy, zpool clear is enough. {CONDITIONAL_PROCEDURE}" in problem
    assert SHARED_CAUSE not in problem


@pytest.mark.parametrize(
    "third_disk",
    [
        build_corrupt_disk("C", "FAULTED"),
        build_disk("C", "UNAVAIL"),
        build_corrupt_disk("C", read=3),
        build_corrupt_disk("C", write=3),
    ],
    ids=["faulted", "missing", "read errors", "write errors"],
)
def test_a_failing_disk_beside_checksum_errors_is_replaced_without_delay(describe_pool, third_disk):
    problem = describe_pool("rpool", build_vdev("raidz1-0", *CORRUPT_DISKS, third_disk))
    assert "Replace a failed disk as described" in problem
    assert SHARED_CAUSE not in problem


def test_degraded_disks_have_not_failed_once_a_reboot_has_reset_their_counts(describe_pool):
    problem = describe_pool("rpool", build_vdev("mirror-0", "DEGRADED", "DEGRADED"))
    assert f"{FIND_CAUSE} {CONDITIONAL_PROCEDURE}" in problem
    assert "is enough" not in problem
    assert SHARED_CAUSE not in problem


def test_a_disk_that_is_degraded_for_an_unknown_reason_rules_out_the_hint(describe_pool):
    raidz = build_vdev("raidz1-0", *CORRUPT_DISKS, "DEGRADED")
    assert SHARED_CAUSE not in describe_pool("tank", raidz)


def test_checksum_errors_on_a_resilvering_disk_get_no_hint(describe_pool):
    new_disk = build_corrupt_disk("NEW", msg="(resilvering)")
    problem = describe_pool("rpool", build_vdev("raidz1-0", *CORRUPT_DISKS, new_disk))
    assert "Remove no other disk during the resilver" in problem
    assert SHARED_CAUSE not in problem


@pytest.mark.parametrize(
    ("scan", "has_hint"),
    [
        ("resilver in progress since Thu Dec 17 18:56:31 2026", False),
        ("scrub in progress since Thu Dec 17 18:56:31 2026", True),
        ("resilvered 18K in 00:00:00 with 0 errors on Thu Dec 17 18:54:52 2026", True),
    ],
)
def test_of_all_scans_only_a_running_resilver_rules_out_the_hint(describe_pool, scan, has_hint):
    assert (SHARED_CAUSE in describe_pool("tank", CORRUPT_MIRROR, scan)) is has_hint


@pytest.mark.parametrize(
    ("vdev", "cache", "has_hint"),
    [
        (build_vdev("mirror-0", CORRUPT_DISKS[0], "ONLINE"), build_corrupt_disk("CACHE"), False),
        (CORRUPT_MIRROR, build_disk("CACHE", "FAULTED"), False),
        (CORRUPT_MIRROR, build_corrupt_disk("CACHE"), True),
    ],
    ids=["one data disk", "faulted cache", "two data disks"],
)
def test_a_cache_device_does_not_count_as_a_second_disk(describe_pool, vdev, cache, has_hint):
    assert (SHARED_CAUSE in describe_pool("tank", vdev, cache=cache)) is has_hint


def build_bay(number, state):
    """Return a member in a USB enclosure that gives all its disks one serial number."""
    name = f"/dev/disk/by-id/usb-Example_Enclosure_000000000000-0:{number}-part1"
    return {"name": name, "leaf": 1, "state": state}


def put_in_enclosure(device, **fields):
    identity = {"serial": "000000000000", "wwn": "unknown", "by_id_link": None}
    return set_row("/nodes/pve/disks/list", "devpath", device, **identity, **fields)


@pytest.mark.parametrize("other_state", ["REMOVED", "ONLINE"])
def test_a_disk_that_may_be_the_last_of_its_usb_mirror_is_not_simply_replaced(
    find_problem, other_state
):
    mirror = build_vdev("mirror-0", build_bay(0, other_state), build_bay(1, "ONLINE"))
    state = set_layout("tank", mirror), put_in_enclosure("/dev/sda", health="FAILED!")
    problem = find_problem("Disk /dev/sda", *state)
    assert problem.endswith("then replace it.") is (other_state == "ONLINE")
    assert ("check with zpool status -L" in problem) is (other_state == "REMOVED")


def test_a_worn_disk_does_not_hide_a_failed_one_in_the_same_usb_enclosure(find_problem):
    state = put_in_enclosure("/dev/sda", wearout=5), put_in_enclosure("/dev/sdg", health="FAILED!")
    assert "rated life" in find_problem("Disk /dev/sda", *state)
    assert "FAILED!" in find_problem("Disk /dev/sdg", *state)


@pytest.mark.parametrize("node", ["pve1", "pve2"])
def test_a_failed_disk_with_two_paths_is_reported_once(ask, node):
    first, second = (
        build_ssd_row(path, "SAS1", wwn="0x5000c500a1b2c3d4", health="FAILED!")
        for path in ("/dev/sda", "/dev/sdb")
    )
    rows = [first, second] if node == "pve1" else [second]
    assert len(ask(set_disk_list(first), set_disk_list(*rows, node=node)).data["attention"]) == 1
