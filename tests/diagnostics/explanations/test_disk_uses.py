"""Test what list_storage says is on each physical disk.

The states are those of the real host in tests/recordings/zfs, or change them. Its disk /dev/sda has
the serial number HDD0001, /dev/sdg has HDD0002, and the blank /dev/sdb has HDD0003.
"""

import re

import pytest

from src.app.rendering.response import render
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.disks import build_ssd_row, list_in_backup_job, set_disk_list
from tests.support.faults import delay_response
from tests.support.overrides import set_machine, set_response, set_row, use_health_recording
from tests.support.periods import build_recorded_call, list_section, replay_state
from tests.support.scenarios import healthy_recording
from tests.support.zfs_layouts import POOLS, build_disk, build_vdev, set_details, set_layout

DISKS = "/nodes/pve/disks/list"
IN_MIRROR = 'in mirror-0 of ZFS pool "tank"'
BLANK = "no partitions or file system found (confirm with lsblk -f), but a guest may be using it"
PATH_OF_SDB = "/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_HDD0003"
UNKNOWN_POOL = "holds ZFS data, but its pool is unknown, and a guest may be using the disk"
BOOT_DISK = "has a boot partition, and may hold the node's system"
IF_NEW = "but the pool is resilvering, so if this disk is new, its data may be incomplete"
RUNNING_RESILVER = "resilver in progress since Thu Dec 17 18:56:31 2026"


def read_uses(answer):
    """Return each disk's use by its name. Both forms must agree, and call no disk free."""
    uses = {}
    for disk, row in zip(answer.data["disks"], list_section(answer, "Disks"), strict=True):
        assert row.endswith(f"; {disk['use'] or 'use unknown'}")
        assert not re.search("unused|free|not in use", row)
        uses[disk["device"].removeprefix("/dev/")] = disk["use"]
    return uses


@pytest.fixture
def list_uses(monkeypatch):
    def list_uses(*overrides, state="healthy"):
        answer = replay_state(monkeypatch, f"zfs/{state}", -1, *overrides, tool="list_storage")
        return read_uses(answer)

    return list_uses


def change_disk(name, **fields):
    return set_row(DISKS, "devpath", f"/dev/{name}", **fields)


def set_second_member(member):
    """Put a member beside /dev/sda in the mirror of the pool "tank"."""
    return set_layout("tank", build_vdev("mirror-0", build_disk("HDD0001"), member))


def test_each_disk_of_a_real_host_has_its_use(list_uses):
    uses = list_uses()
    assert uses["sda"] == uses["sdg"] == f"ONLINE {IN_MIRROR}"
    assert uses["sde"] == uses["sdf"] == uses["sdh"] == 'ONLINE in raidz1-0 of ZFS pool "media"'
    assert uses["sdj"] == f'ONLINE in mirror-0 of ZFS pool "rpool"; {BOOT_DISK}'
    assert uses["sdb"] == f"{BLANK}; path {PATH_OF_SDB}"
    assert uses["sdi"] == "holds LVM data"
    assert uses["vda"] == "holds ext4"


def test_each_member_has_its_own_state(list_uses):
    uses = list_uses(state="root-disk-offline")
    assert uses["sdj"].startswith('ONLINE in mirror-0 of ZFS pool "rpool"')
    assert uses["sdk"].startswith('OFFLINE in mirror-0 of ZFS pool "rpool"')


def test_the_only_copy_differs_from_the_failed_disk_and_from_its_replacement(list_uses):
    uses = list_uses(set_second_member(build_disk("HDD0002", "FAULTED")))
    assert uses["sda"] == f"ONLINE {IN_MIRROR}"
    assert uses["sdg"] == f"FAULTED {IN_MIRROR}"
    assert uses["sdb"].startswith(BLANK)


def test_a_stripe_does_not_look_like_a_mirror(list_uses):
    uses = list_uses(set_layout("tank", build_disk("HDD0001"), build_disk("HDD0002")))
    assert uses["sda"] == uses["sdg"] == 'ONLINE in ZFS pool "tank" without mirror or parity'


@pytest.mark.parametrize("group", ["replacing-0", "spare-0"])
def test_a_single_disk_and_its_successor_are_no_mirror(list_uses, group):
    uses = list_uses(set_layout("tank", build_vdev(group, build_disk("HDD0001"), "ONLINE")))
    assert uses["sda"] == 'ONLINE in ZFS pool "tank" without mirror or parity'


def test_a_draid_group_has_parity(list_uses):
    draid = build_vdev("draid1:2d:3c:0s-0", build_disk("HDD0001"), "ONLINE", "ONLINE")
    uses = list_uses(set_layout("tank", draid))
    assert uses["sda"] == 'ONLINE in draid1:2d:3c:0s-0 of ZFS pool "tank"'


def test_log_and_cache_devices_have_their_roles(list_uses):
    uses = list_uses(state="log-and-cache-failed")
    assert uses["sdc"] == 'REMOVED in ZFS pool "tank" as a log device without mirror or parity'
    assert uses["sdd"] == 'REMOVED in ZFS pool "tank" as a cache device'


def test_a_mirrored_special_device_has_its_group_and_its_role(list_uses):
    special = build_vdev("mirror-1", build_disk("HDD0002"), "ONLINE")
    layout = set_layout("tank", build_disk("HDD0001"), special=special)
    uses = list_uses(layout)
    assert uses["sdg"] == 'ONLINE in mirror-1 of ZFS pool "tank" as a special device'


def test_a_spare_that_is_in_use_is_also_in_its_mirror(list_uses):
    group = build_vdev("spare-1", "FAULTED", build_disk("HDD0003"))
    mirror = build_vdev("mirror-0", "ONLINE", group)
    uses = list_uses(set_layout("tank", mirror, spares=build_disk("HDD0003", "INUSE")))
    assert uses["sdb"] == f'ONLINE {IN_MIRROR}; INUSE in ZFS pool "tank" as a spare'


def test_a_disk_that_is_being_resilvered_is_no_complete_copy(ask):
    disks = [build_ssd_row(f"/dev/{name}", name.upper(), used="ZFS") for name in ("sdd", "sdf")]
    state = use_health_recording("zfs", "the disk is being replaced"), set_disk_list(*disks)
    assert read_uses(ask(*state, tool="list_storage")) == {
        "sdd": f"resilvering {IN_MIRROR}, so its data may be incomplete",
        "sdf": f"ONLINE {IN_MIRROR}",
    }


def test_no_member_looks_complete_until_zfs_marks_the_disk_that_it_resilvers(list_uses):
    mirror = build_vdev(
        "mirror-0", build_disk("HDD0001"), build_disk("HDD0003"), build_disk("HDD0002", "FAULTED")
    )
    uses = list_uses(
        set_layout("tank", mirror, cache=build_disk("HDD0005")),
        set_details("tank", scan=RUNNING_RESILVER),
    )
    assert uses["sda"] == uses["sdb"]
    assert uses["sdb"] == f"ONLINE {IN_MIRROR}, {IF_NEW}"
    assert uses["sdg"] == f"FAULTED {IN_MIRROR}"
    assert "resilver" not in uses["sdd"] + uses["sde"]  # the cache, and a disk of another pool


def test_the_only_copy_is_not_doubted_after_the_target_of_a_resilver_has_failed(list_uses):
    failed_target = set_second_member(build_disk("HDD0003", "FAULTED"))
    uses = list_uses(failed_target, set_details("tank", scan=RUNNING_RESILVER))
    assert uses["sda"] == f"ONLINE {IN_MIRROR}, {IF_NEW}"


def test_a_scrub_does_not_make_a_member_incomplete(list_uses):
    scrub = set_details("tank", scan="scrub in progress since Thu Dec 17 18:56:48 2026")
    assert list_uses(scrub)["sda"] == f"ONLINE {IN_MIRROR}"


def test_the_disks_of_a_pool_that_is_not_imported_may_be_a_guests(list_uses):
    pools = build_recorded_call("zfs/pool-not-imported").recorded["before"][POOLS]["data"]
    uses = list_uses(set_response(POOLS, pools))  # that state itself withholds the list of disks
    assert uses["sda"] == uses["sdg"] == UNKNOWN_POOL


def test_the_pools_status_wins_over_the_older_list_of_disks(list_uses):
    uses = list_uses(state="log-and-cache-failed")
    assert uses["sdb"] == f"ONLINE {IN_MIRROR}"  # the list shows it as blank
    assert uses["sdg"] == UNKNOWN_POOL  # /dev/sdb has replaced it


@pytest.mark.parametrize("path", [POOLS, f"{POOLS}/tank"])
def test_no_disk_is_blank_if_a_pool_could_not_be_read(list_uses, path):
    uses = list_uses(set_response(path, None, 500, "got timeout"))
    assert uses["sdb"] is None
    assert uses["sda"] == UNKNOWN_POOL
    assert uses["vda"] == "holds ext4"


def test_the_pools_of_one_node_say_nothing_about_another_nodes_disks(ask):
    answer = ask(
        use_health_recording("zfs", "healthy, scrubbed"),
        set_response("/nodes/pve3/disks/zfs", None, 500, "got timeout"),
        set_disk_list(build_ssd_row("/dev/sdd", "NEW", used=None), node="pve2"),
        tool="list_storage",
    )
    assert read_uses(answer) == {"sdd": BLANK}


@pytest.mark.parametrize("state", ["OFFLINE", "FAULTED", "UNAVAIL", "REMOVED"])
def test_a_lost_member_is_not_traced_by_a_name_that_the_kernel_reuses(list_uses, state):
    member = build_disk("", state) | {"name": "/dev/sdb1"}
    assert list_uses(set_second_member(member))["sdb"].startswith(BLANK)


def test_a_lost_member_is_not_traced_by_the_name_of_an_nvme_partition(list_uses):
    nvme = change_disk("sdb", devpath="/dev/nvme0n1")
    lost = build_disk("", "UNAVAIL") | {"name": "/dev/nvme0n1p1"}
    assert list_uses(nvme, set_second_member(lost))["nvme0n1"].startswith(BLANK)
    working = lost | {"state": "ONLINE"}
    assert list_uses(nvme, set_second_member(working))["nvme0n1"] == f"ONLINE {IN_MIRROR}"


@pytest.mark.parametrize(
    ("path", "use"),
    [
        ("/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_HDD0002-part1", f"UNAVAIL {IN_MIRROR}"),
        ("/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_HDD0002-part1/old", UNKNOWN_POOL),
        ("/dev/sdg1", UNKNOWN_POOL),
    ],
)
def test_a_member_that_was_missing_at_the_import_is_traced_by_its_id(list_uses, path, use):
    member = {"name": "15890748684265552875", "leaf": 1, "state": "UNAVAIL", "msg": f"was {path}"}
    assert list_uses(set_second_member(member))["sdg"] == use


def test_a_lost_member_is_not_traced_to_the_other_disk_of_its_usb_enclosure(list_uses):
    def build_bay(number, state):
        name = f"/dev/disk/by-id/usb-Example_Enclosure_000000000000-0:{number}-part1"
        return {"name": name, "leaf": 1, "state": state}

    mirror = build_vdev("mirror-0", build_bay(0, "REMOVED"), build_bay(1, "ONLINE"))
    survivor = change_disk("sda", serial="000000000000", wwn="unknown", by_id_link=None)
    assert list_uses(set_layout("tank", mirror), survivor)["sda"] == f"ONLINE {IN_MIRROR}"


def test_a_name_that_fits_several_disks_makes_none_a_member_or_blank(list_uses):
    uses = list_uses(change_disk("sdb", serial="HDD0002"))
    assert uses["sdg"] == UNKNOWN_POOL
    assert uses["sdb"] is None


def test_both_paths_to_one_disk_show_its_pool(list_uses):
    same_disk = {"serial": "HDD0002", "wwn": "0x5000c500a1b2c3d4"}
    uses = list_uses(change_disk("sdb", **same_disk), change_disk("sdg", **same_disk))
    assert uses["sdb"] == uses["sdg"] == f"ONLINE {IN_MIRROR}"


def test_a_blank_disk_has_no_path_that_may_lead_to_another_disk(list_uses):
    assert list_uses(change_disk("sdi", by_id_link=PATH_OF_SDB))["sdb"] == BLANK


def test_both_paths_to_one_blank_disk_have_its_link(list_uses):
    same_disk = {"serial": "HDD0003", "wwn": "0x5000c500a1b2c3d4", "by_id_link": PATH_OF_SDB}
    uses = list_uses(change_disk("sdb", **same_disk), change_disk("sdc", **same_disk))
    assert uses["sdb"] == uses["sdc"] == f"{BLANK}; path {PATH_OF_SDB}"


def test_text_from_a_disk_cannot_start_a_new_line(list_uses):
    uses = list_uses(change_disk("sdb", by_id_link="a\nb"), change_disk("sdi", used="c\nd"))
    assert uses["sdb"] == f"{BLANK}; path a b"
    assert uses["sdi"] == "holds c d"


@pytest.mark.parametrize(
    ("fields", "other_uses"),
    [
        ({"used": "BIOS boot", "osdid": 3}, f"; used for Ceph OSD 3; {BOOT_DISK}"),
        ({"used": "LVM"}, "; holds LVM data"),
        ({"used": "ZFS"}, ""),
    ],
)
def test_a_cache_partition_does_not_hide_a_disks_other_uses(list_uses, fields, other_uses):
    layout = set_layout("tank", build_disk("HDD0001"), cache=build_disk("HDD0009"))
    uses = list_uses(layout, change_disk("sdi", **fields))
    assert uses["sdi"] == f'ONLINE in ZFS pool "tank" as a cache device{other_uses}'


@pytest.mark.parametrize(
    ("used", "other_use"),
    [
        ("LVM", "; holds LVM data"),
        ("ext4", "; holds ext4"),
        ("BIOS boot", f"; {BOOT_DISK}"),
        ("ZFS", ""),
        ("zfs_member", ""),
    ],
)
def test_a_mirrored_partition_does_not_hide_a_disks_other_contents(list_uses, used, other_use):
    assert list_uses(change_disk("sda", used=used))["sda"] == f"ONLINE {IN_MIRROR}{other_use}"


def test_the_caution_about_guests_does_not_read_as_a_permission(list_uses):
    uses = list_uses(change_disk("sdi", used="ZFS"))
    assert "a guest may be using" in uses["sdb"]
    assert "a guest may be using" in uses["sdi"]


def test_other_disks_have_their_ceph_role_or_what_proxmox_found(ask):
    fields_by_use = [
        ("used for Ceph OSD 0", {"osdid": 0}),
        ("used for the DB or WAL of Ceph OSDs, which fail with it", {"db": 2}),
        (BOOT_DISK, {"used": "BIOS boot"}),
        (BOOT_DISK, {"used": "EFI"}),
        ("has partitions", {"used": "partitions"}),
        ("is mounted", {"used": "mounted"}),
        ("used by Device Mapper", {"used": "Device Mapper"}),
        ("holds software RAID data", {"used": "linux_raid_member"}),
        ("holds LVM data", {"used": "LVM2_member"}),
        ("holds xfs", {"used": "xfs"}),
        (UNKNOWN_POOL, {"used": "zfs_member"}),
        (UNKNOWN_POOL, {"used": "ZFS reserved"}),
        (BLANK, {"used": None}),
    ]
    disks = [
        build_ssd_row(f"/dev/sd{letter}", letter.upper(), **fields)
        for letter, (_, fields) in zip("abcdefghijklm", fields_by_use, strict=True)
    ]
    uses = read_uses(ask(set_disk_list(*disks), tool="list_storage"))
    assert list(uses.values()) == [use for use, _ in fields_by_use]


NAS_LINK = "/dev/disk/by-id/ata-Example_NAS1"
OF_VM = "passed through to VM 100 (web)"
BLANK_NAS_DISK = f"{BLANK}; path {NAS_LINK}"


@pytest.fixture
def read_use_with_vm(ask):
    """Provide a function that passes a path through to VM 100, and returns the use of /dev/sdb."""

    def read_use_with_vm(path, *overrides, used=None, node="pve1", **job_options):
        answer = ask(
            set_disk_list(
                build_ssd_row("/dev/sdb", "NAS1", used=used, by_id_link=NAS_LINK), node=node
            ),
            set_response("/nodes/pve1/qemu/100/config?current=1", {"scsi1": path}),
            list_in_backup_job("qemu/100", path, **job_options),
            *overrides,
            tool="list_storage",
        )
        return read_uses(answer)["sdb"]

    return read_use_with_vm


@pytest.mark.parametrize(
    ("path", "used", "use"),
    [
        (NAS_LINK, "ZFS", f"{OF_VM}; holds ZFS data"),
        ("/dev/sdb", None, OF_VM),
        (f"{NAS_LINK}-part2", "LVM", f"a partition is {OF_VM}; holds LVM data"),
        ("/dev/sdb4", "BIOS boot", f"a partition is {OF_VM}; {BOOT_DISK}"),
    ],
)
def test_a_row_names_its_guest_in_place_of_the_caution(read_use_with_vm, path, used, use):
    assert read_use_with_vm(path, used=used) == use


def test_a_stopped_guest_is_named(read_use_with_vm):
    config = set_response("/nodes/pve1/qemu/100/config", {"scsi1": NAS_LINK})
    assert read_use_with_vm(NAS_LINK, set_machine("qemu/100", status="stopped"), config) == OF_VM


def test_a_container_is_named(read_use_with_vm):
    config = set_response("/nodes/pve1/lxc/200/config?current=1", {"mp0": "/dev/sdb1,mp=/data"})
    use = read_use_with_vm("/dev/sdc", config, list_in_backup_job("lxc/200", "/dev/sdb1"))
    assert use.startswith("a partition is passed through to CT 200")


@pytest.mark.parametrize("path", ["/dev/disk/by-id/usb-Bridge_0001-0:0", "/dev/disk/by-uuid/0A1B"])
def test_a_guest_that_is_not_certain_leaves_the_row_as_it_is(read_use_with_vm, path):
    assert read_use_with_vm(path) == BLANK_NAS_DISK


def test_only_the_configuration_proves_that_a_guest_has_the_disk(read_use_with_vm):
    for response in ({}, 200), (None, 500):
        config = set_response("/nodes/pve1/qemu/100/config?current=1", *response)
        assert read_use_with_vm(NAS_LINK, config) == BLANK_NAS_DISK


@pytest.mark.parametrize("status", ["running", "stopped"])
def test_a_vm_in_no_job_is_named(read_use_with_vm, status):
    state = (
        set_response("/cluster/backup", []),
        set_machine("qemu/100", status=status),
        set_response("/nodes/pve1/qemu/100/config", {"scsi1": NAS_LINK}),
    )
    assert read_use_with_vm(NAS_LINK, *state) == OF_VM


def test_the_volumes_of_a_disabled_job_do_not_count(read_use_with_vm):
    assert read_use_with_vm(NAS_LINK, enabled=0) == BLANK_NAS_DISK


def test_a_guest_does_not_have_another_nodes_disk_of_the_same_name(read_use_with_vm):
    assert read_use_with_vm("/dev/sdb", node="pve2") == BLANK_NAS_DISK


@pytest.fixture
def age_client(monkeypatch):
    """Provide a function that lists the storage, and returns its client after a change."""

    def age_client(seconds, *later, first=()):
        cluster = ChangingCluster(build_recorded_call("zfs/healthy", -1, *first).recorded)
        cluster.start(monkeypatch)
        client = new_client()
        client.get_all_storage()
        cluster.clock.sleep(seconds)
        cluster.change_to(build_recorded_call("zfs/healthy", -1, *later).recorded)
        cluster.zero = cluster.clock.monotonic()  # the replay advances the uptimes from here
        return client

    return age_client


def set_uptime(seconds):
    return set_row("/nodes", "node", "pve", uptime=seconds)


@pytest.mark.parametrize("uptime", [9000, 485, None])
def test_a_cached_list_keeps_the_uses_unless_a_reboot_is_known(age_client, uptime):
    disks = age_client(480, set_uptime(uptime)).get_all_storage().disks
    assert disks
    assert all(disk.use for disk in disks)


@pytest.mark.parametrize("uptime", [60, 478])
def test_a_list_from_before_a_reboot_gives_no_disk_a_use(age_client, uptime):
    result = age_client(480, set_uptime(uptime)).get_all_storage()
    assert {disk.use for disk in result.disks} == {None}
    assert "older than the node's last boot" in " ".join(result.notes)


def test_an_old_list_that_stands_in_after_a_timeout_gives_no_disk_a_use(age_client):
    client = age_client(3600, delay_response(DISKS, 20), first=[change_disk("sda", wearout=5)])
    result = client.get_all_storage()
    assert {disk.use for disk in result.disks} == {None}
    assert "figures shown are 1 h old" in " ".join(result.notes)


@pytest.mark.parametrize("uptime", [9000, 60])
@pytest.mark.parametrize(("seconds", "age", "wait"), [(65, 1, 9), (490, 8, 2), (590, 9, 1)])
def test_both_forms_give_the_age_of_an_old_list_once(age_client, seconds, age, wait, uptime):
    text, content = render(age_client(seconds, set_uptime(uptime)).get_all_storage())
    remark = f"the list from pve is {age} min old, and a new one is available in {wait} min"
    assert f"\nDisks ({remark})\n- /dev/" in text
    assert f"Disks: {remark}." in content["notes"]
    assert text.count("is available") == str(content).count("is available") == 1


@pytest.mark.parametrize("seconds", [50, 601])
def test_a_recent_or_renewed_list_has_no_age(age_client, seconds):
    text, content = render(age_client(seconds).get_all_storage())
    assert "\nDisks\n- /dev/" in text
    assert "min old" not in str(content)


def test_the_age_of_a_timeout_is_not_given_for_the_list_that_stands_in(monkeypatch):
    failing = set_disk_list(build_ssd_row("/dev/sda", "SSD1") | {"health": "FAILED!"})
    cluster = ChangingCluster(healthy_recording(failing))
    cluster.start(monkeypatch)
    client = new_client()
    client.get_all_storage()
    cluster.change_to(healthy_recording(delay_response("/nodes/pve1/disks/list", 60)))
    for _ in range(2):
        cluster.clock.sleep(120)
        result = client.get_all_storage()
    assert result.disks
    assert "figures shown are old" in " ".join(result.notes)
    assert "min old" not in " ".join(result.notes)


def test_a_worn_disk_keeps_its_warning_without_waking_the_disks_again(monkeypatch):
    worn = set_disk_list(build_ssd_row("/dev/sda", "SSD1", wearout=5))
    cluster = ChangingCluster(healthy_recording(worn))
    cluster.start(monkeypatch)
    client = new_client()
    for _ in range(3):
        assert "95% of its rated life" in " ".join(client.get_overview().attention)
        client.get_all_machines(name="100")
        cluster.clock.sleep(900)
    assert len(cluster.requests_to("/nodes/pve1/disks/list")) == 1
