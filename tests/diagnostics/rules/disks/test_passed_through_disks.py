"""Test the findings about failing disks that guests use, and the gap about software RAID."""

import pytest

from tests.support.disks import build_ssd_row, set_disk_list
from tests.support.overrides import set_response
from tests.support.periods import list_section
from tests.support.scenarios import infrastructure_scenario
from tests.support.transcripts import run_scenario

BY_ID = "/dev/disk/by-id/ata-Example_NAS1"
NAS_CONFIG = "/nodes/pve1/qemu/100/config?current=1"
NAS = {"tool": "list_machines", "name": "100"}
OTHER_VM = {"tool": "list_machines", "name": "112"}


def fail_disk(path="/dev/sdb", **changes):
    return set_disk_list(build_ssd_row(path, "NAS1", health="FAILED!", used="ext4") | changes)


def pass_through(path):
    return set_response(NAS_CONFIG, {"scsi1": f"{path},size=4T"})


def set_volume_group(name, device):
    tree = {"children": [{"name": name, "children": [{"name": device, "leaf": 1}]}]}
    return set_response("/nodes/pve1/disks/lvm", tree)


@pytest.mark.parametrize("used", [None, "ZFS", "partitions"])
@pytest.mark.parametrize(
    ("path", "is_whole"),
    [(BY_ID, True), ("/dev/sdb", True), (f"{BY_ID}-part2", False), ("/dev/sdb2", False)],
)
def test_a_failing_disk_is_a_problem_of_the_vm_that_has_it(ask, path, is_whole, used):
    state = fail_disk(used=used), pass_through(path)
    (problem,) = ask(*state).data["attention"]
    assert problem.startswith("CRITICAL")
    assert f"{'It' if is_whole else 'A partition of it'} is passed through to VM 100" in problem
    assert list_section(ask(*state, **NAS), "Problems") == [problem]
    assert ("This may concern" in ask(*state, **OTHER_VM).text) is not is_whole


def test_a_worn_disk_of_a_vm_is_a_warning(ask):
    answer = ask(fail_disk(health="PASSED", wearout=5), pass_through(BY_ID), **NAS)
    assert list_section(answer, "Problems")[0].startswith("WARNING: Disk /dev/sdb")


@pytest.mark.parametrize(
    ("disk", "path"), [("/dev/sdb", "/dev/sdba"), ("/dev/nvme0n1", "/dev/nvme0n12")]
)
def test_a_longer_name_is_another_disk(ask, disk, path):
    (problem,) = ask(fail_disk(disk, used=None), pass_through(path)).data["attention"]
    assert problem.endswith("It is unused. Replace it.")


def test_a_disk_is_not_called_unused_if_a_configuration_is_unread(ask):
    (problem,) = ask(fail_disk(used=None), set_response(NAS_CONFIG, None, 500)).data["attention"]
    assert problem.endswith(
        "is NAS1. Before you replace it, check that it is not passed through to a guest."
    )


def test_a_guests_own_volume_group_is_no_use_by_the_node(ask):
    state = fail_disk(used="LVM"), pass_through(BY_ID), set_volume_group("nas", "/dev/sdb1")
    assert not list_section(ask(*state, **OTHER_VM), "Problems")


def test_a_disk_that_the_node_uses_too_keeps_its_storages_and_advice(ask):
    boot_disk = fail_disk(used="BIOS boot"), set_volume_group("pve", "/dev/sdb3")
    state = *boot_disk, pass_through("/dev/sdb4")
    (problem,) = list_section(ask(*state, **NAS), "Problems")
    assert 'VM 100 (web). The disk is also used for volume group "pve"' in problem
    assert problem.endswith("boots from this disk. Back up its data, then replace it.")
    assert problem in ask(*state, **OTHER_VM).text


def test_a_containers_device_file_does_not_clear_the_nodes_storages(ask):
    config = set_response("/nodes/pve1/lxc/200/config?current=1", {"dev0": "/dev/sdb"})
    (problem,) = list_section(ask(fail_disk(), config, **OTHER_VM), "Problems")
    assert "passed through to CT 200" in problem
    assert "used for ext4. Back up its data, then replace it." in problem


USB_ID = "/dev/disk/by-id/usb-WD_Elements_25A3_4341304D30303031-0:0"
FIRST_BAY = "/dev/disk/by-id/usb-Example_NAS1-0:0"
DOUBT = "It may be passed through to VM 100 (web)."


def set_pool(device):
    yield set_response("/nodes/pve1/disks/zfs", [{"name": "tank", "health": "ONLINE"}])
    tree = {"children": [{"name": device, "leaf": 1, "state": "ONLINE"}]}
    yield set_response("/nodes/pve1/disks/zfs/tank", tree)


def find_disk_problem(answer):
    (problem,) = (line for line in list_section(answer, "Problems") if ": Disk " in line)
    return problem


@pytest.mark.parametrize(
    ("path", "used"),
    [
        (USB_ID, None),
        (USB_ID, "ZFS"),
        (USB_ID, "LVM"),
        ("/dev/disk/by-uuid/0A1B-2C3D", "ext4"),
        ("/dev/disk/by-partlabel/media", "ext4"),
        ("/dev/disk/by-path/pci-0000:00:17.0-ata-2", None),
    ],
)
def test_a_disk_that_cannot_be_traced_may_be_the_failing_one(ask, path, used):
    guests_group = [set_volume_group("nas", "/dev/sdb1")] if used == "LVM" else []
    state = fail_disk(used=used), pass_through(path), *set_pool("/dev/sda1"), *guests_group
    problem = find_disk_problem(ask(*state, **NAS))
    assert problem.startswith("CRITICAL")
    assert DOUBT in problem
    assert "unused" not in problem
    assert ("a pool that is not imported" in problem) is (used == "ZFS")
    assert problem in ask(*state).data["attention"]


@pytest.mark.parametrize(
    "path",
    [
        "/dev/zvol/tank/data",
        "/dev/mapper/data",
        "/dev/disk/by-id/dm-name-data",
        "/dev/disk/by-id/ata-Example_ABSENT",
        "/dev/disk/by-path/ip-192.0.2.9:3260-iscsi-iqn.2005-10.org.example:data-lun-0",
        f"{USB_ID},media=cdrom",
    ],
)
def test_other_devices_raise_no_doubt(ask, path):
    (problem,) = ask(fail_disk(used=None), pass_through(path)).data["attention"]
    assert problem.endswith("It is unused. Replace it.")


def test_the_option_serial_settles_the_doubt(ask):
    answer = ask(fail_disk(), pass_through(f"{USB_ID},serial=NAS1"))
    assert "It is passed through to VM 100" in find_disk_problem(answer)


def test_the_next_step_also_covers_a_guest_whose_configuration_is_unread(ask):
    unread = set_response(NAS_CONFIG.replace("100", "112"), None, 500)
    answer = ask(fail_disk(used=None), pass_through(USB_ID), unread)
    assert "a path in any guest's configuration" in find_disk_problem(answer)


def test_a_usb_id_is_no_nvme_device(ask):
    answer = ask(fail_disk("/dev/nvme0n1", type="nvme"), pass_through(USB_ID))
    assert "VM 100" not in find_disk_problem(answer)


KNOWN_USES = {
    "mounted": [fail_disk(mounted=1)],
    "Ceph": [fail_disk(used="LVM", osdid=3)],
    "pool": [fail_disk(used="ZFS"), *set_pool("/dev/sdb1")],
    "volume group": [fail_disk(used="BIOS boot"), set_volume_group("pve", "/dev/sdb3")],
    "another guest": [
        fail_disk(),
        set_response(NAS_CONFIG.replace("100", "112"), {"scsi1": BY_ID}),
    ],
}


@pytest.mark.parametrize("use", KNOWN_USES)
def test_there_is_no_doubt_about_a_disk_whose_user_is_known(ask, use):
    assert "VM 100" not in find_disk_problem(ask(*KNOWN_USES[use], pass_through(USB_ID)))


def fail_second_bay(**changes):
    first = build_ssd_row("/dev/sdb", "NAS1", used="ext4", wwn="unknown") | changes
    return set_disk_list(first, first | {"devpath": "/dev/sdc", "health": "FAILED!"})


def test_two_bays_with_one_serial_leave_the_vm_and_the_storages_in_doubt(ask):
    state = fail_second_bay(), pass_through(FIRST_BAY)
    assert DOUBT in find_disk_problem(ask(*state, **NAS))
    assert 'This may concern storage "local"' in find_disk_problem(ask(*state, **OTHER_VM))


@pytest.mark.parametrize(
    ("suffixes", "verb"), [(("0:0", "0:1"), "is"), (("0:0-part1", "0:0-part2"), "may be")]
)
def test_only_a_vm_with_every_bay_is_sure_to_have_the_failing_one(ask, suffixes, verb):
    config = {f"scsi{n}": FIRST_BAY.replace("0:0", suffix) for n, suffix in enumerate(suffixes)}
    answer = ask(fail_second_bay(), set_response(NAS_CONFIG, config))
    assert f"It {verb} passed through to VM 100" in find_disk_problem(answer)


def test_a_containers_device_files_for_every_bay_do_not_clear_the_vm(ask):
    files = {"dev0": FIRST_BAY, "dev1": FIRST_BAY.replace("0:0", "0:1")}
    config = set_response("/nodes/pve1/lxc/200/config?current=1", files)
    answer = ask(fail_second_bay(), pass_through(FIRST_BAY), config, **NAS)
    assert "may be passed through to VM 100 (web), CT 200" in find_disk_problem(answer)


def test_a_pool_that_names_a_bay_by_that_serial_does_not_end_the_doubt(ask):
    pool = set_pool(FIRST_BAY.replace("0:0", "0:1-part1"))
    assert DOUBT in ask(fail_second_bay(used="ZFS"), pass_through(FIRST_BAY), *pool, **NAS).text


def test_that_serial_raises_no_doubt_about_a_third_disk(ask):
    bays = [build_ssd_row(path, "NAS1") for path in ("/dev/sdb", "/dev/sdc")]
    disks = set_disk_list(*bays, build_ssd_row("/dev/sdd", "OTHER", health="FAILED!"))
    assert "VM 100" not in find_disk_problem(ask(disks, pass_through(FIRST_BAY)))


@pytest.mark.parametrize("path", [BY_ID, "/dev/sdb"])
def test_rows_with_one_wwn_and_one_serial_are_one_disk(ask, path):
    answer = ask(fail_second_bay(wwn="0x5000c500a1b2c3d4"), pass_through(path))
    assert "It is passed through to VM 100" in find_disk_problem(answer)


def test_disks_that_share_only_their_wwn_are_told_apart(ask):
    guests = build_ssd_row("/dev/sdb", "NAS1", used="ext4", wwn="0x5000000000000001")
    own = guests | {"devpath": "/dev/sdc", "serial": "OTHER", "health": "FAILED!"}
    state = set_disk_list(guests, own), pass_through(BY_ID)
    assert "VM 100" not in find_disk_problem(ask(*state))
    assert 'This may concern storage "local"' in find_disk_problem(ask(*state, **OTHER_VM))


@pytest.mark.usefixtures("no_guest_searches")
def test_configurations_are_read_only_on_the_node_of_a_failing_disk(monkeypatch):
    def collect_configs(disks):
        _, replay = run_scenario(infrastructure_scenario("", disks), monkeypatch)
        return {path for path in replay.source_by_path if path.endswith("config?current=1")}

    of_ha_machines = collect_configs(fail_disk(health="PASSED"))
    assert {path.split("/")[4] for path in of_ha_machines} == {"400", "402"}
    assert {path.split("/")[2] for path in collect_configs(fail_disk()) - of_ha_machines} == {
        "pve1"
    }


@pytest.mark.parametrize("tool", ["list_infrastructure", "list_storage"])
@pytest.mark.parametrize(("used", "count"), [("linux_raid_member", 1), ("ext4", 0)])
def test_software_raid_is_one_line_under_not_checked(ask, tool, used, count):
    rows = [build_ssd_row(f"/dev/sd{letter}", letter, used=used) for letter in "ab"]
    answer = ask(set_disk_list(*rows), set_disk_list(*rows, node="pve2"), tool=tool)
    assert sum("cat /proc/mdstat" in line for line in list_section(answer, "Not checked")) == count
