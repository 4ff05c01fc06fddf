"""Test what the lists say about the file systems inside guests, and about those they cannot see."""

import pytest

from tests.support.faults import add_finished_task, delay_response
from tests.support.overrides import (
    ETHERNET,
    build_file_system,
    set_guest_agent_data,
    set_resource,
    set_response,
    set_row,
)
from tests.support.periods import list_section

FSINFO = "/nodes/pve1/qemu/100/agent/get-fsinfo"
NEXT_STEP = "At 100%, the guest's writes fail. Check inside the guest what uses the space."
MAY_BE_INTENDED = (
    "At 100%, writes there fail. Unless the disk is kept this full on purpose, as on a recorder, "
    "check inside the guest what uses the space."
)
UNKNOWN = (
    "File system usage is unknown for VM 100 (web): the guest agent responds, but does not report "
    "it."
)
FULL_ROOT = build_file_system("/", 97, total=30)
HEALTHY_ROOT = build_file_system("/", 40, total=30)
FULL_DATA = build_file_system("/mnt/media", 99, "xfs", total=500)
EFI_PARTITION = build_file_system("/boot/efi", 1, "vfat", total=0.5)
PASSED_THROUGH_DISK = "/dev/disk/by-id/ata-1,size=4T"


def set_vm(reply, disk_sizes=(32,), vm_id=100, **options):
    """Set a VM's reply to get-fsinfo, and the sizes of its disks in GiB."""
    disks = {f"scsi{n}": f"local:vm-disk-{n},size={size}G" for n, size in enumerate(disk_sizes)}

    def override(recorded):
        set_guest_agent_data(vm_id, [ETHERNET], reply)(recorded)
        set_response(f"/nodes/pve1/qemu/{vm_id}/config?current=1", disks | options)(recorded)

    return override


def add_mount_point(value, container="pve1/lxc/200"):
    config = {"rootfs": "local:root,size=8G", "mp0": value}
    return set_response(f"/nodes/{container}/config?current=1", config)


@pytest.fixture
def look_up(ask):
    """Provide a function that returns the problems of machines, and the notes on file systems."""

    def look_up(*overrides, **arguments):
        answer = ask(*overrides, tool="list_machines", **arguments or {"name": "100"})
        problems = list_section(answer, "Problems")
        notes = [note for note in list_section(answer, "Notes") if "file system" in note.lower()]
        assert {*problems, *notes} <= set(answer.data["notes"])
        return problems, notes

    return look_up


@pytest.mark.parametrize("arguments", [{"name": "100"}, {"details": True}], ids=str)
@pytest.mark.parametrize(
    ("root", "others", "usages"),
    [
        ("/", [FULL_DATA], '2 nearly full file systems: "/" at 97%, "/mnt/media" at 99%'),
        (
            "C:\\",
            [build_file_system("D:\\", 99, "NTFS")],
            '2 nearly full file systems: "C:\\" at 97%, "D:\\" at 99%',
        ),
        (
            "/",
            [build_file_system("/var/lib/docker", 90), build_file_system("/srv", 89), FULL_DATA],
            '3 nearly full file systems: "/" at 97%, "/mnt/media" at 99%, "/var/lib/docker" at 90%',
        ),
    ],
)
def test_every_full_file_system_is_in_one_warning(look_up, root, others, usages, arguments):
    problems, _ = look_up(set_vm([*others, build_file_system(root, 97)]), **arguments)
    assert problems == [f"WARNING: VM 100 (web) on pve1 has {usages}. {NEXT_STEP}"]


def test_the_root_is_never_cut_off(look_up):
    data = [build_file_system(f"/mnt/{n}", 99) for n in range(12)]
    (problem,), _ = look_up(set_vm([*data, FULL_ROOT]))
    assert 'has 13 nearly full file systems: "/" at 97%, ' in problem
    assert "and 3 more." in problem


def test_the_fields_have_the_root_and_the_fullest_file_system(ask):
    answer = ask(set_vm([FULL_DATA, FULL_ROOT]), tool="list_machines", name="100")
    (vm,) = answer.data["machines"]
    assert vm["fullest_disk"]["mountpoint"] == "/mnt/media"
    assert vm["disk_used"] == FULL_ROOT["used-bytes"]


@pytest.mark.parametrize(
    ("reply", "next_step"),
    [
        (
            [build_file_system(p, 95, "btrfs", "sda2", 31) for p in ("/var", "/home", "/")],
            NEXT_STEP,
        ),
        (
            [HEALTHY_ROOT, *(build_file_system(f"/mnt/disk{n}", 95) for n in range(6))],
            MAY_BE_INTENDED,
        ),
        ([HEALTHY_ROOT, build_file_system("/boot", 95, total=1)], MAY_BE_INTENDED),
    ],
    ids=["subvolumes", "six data disks", "boot"],
)
def test_a_vm_gets_one_warning(look_up, reply, next_step):
    (problem,), notes = look_up(set_vm(reply))
    assert problem.endswith(next_step)
    assert not notes


def test_vms_with_only_a_full_root_share_a_warning(look_up):
    vms = set_vm([FULL_ROOT]), set_vm([FULL_ROOT, EFI_PARTITION], vm_id=112)
    (problem,), _ = look_up(*vms, name="100 112")
    assert "2 machines on pve1 have a nearly full root disk: VM 100 (web) at 97%, VM 112" in problem


@pytest.mark.parametrize("disk_size", [32, 100], ids=["filled", "room to grow"])
def test_a_system_disk_does_not_share_the_warning_that_allows_for_intent(look_up, disk_size):
    full_var = build_file_system("/var", 97, total=29)
    small_root = build_file_system("/", 40, total=1)
    vms = set_vm([full_var], [disk_size]), set_vm([small_root, full_var], [disk_size], vm_id=112)
    (system, other), _ = look_up(*vms, name="100 112")
    assert ("VM 100" in system, NEXT_STEP in system) == (True, True)
    assert ("VM 112" in other, MAY_BE_INTENDED in other) == (True, True)


@pytest.mark.parametrize(
    ("path", "kind", "device"),
    [("/var/lib/docker", "ext2", "loop2"), ("/", "ext4", "loop2"), ("/", "ext2", "sda1")],
)
def test_a_file_system_that_only_resembles_a_root_image_can_be_full(look_up, path, kind, device):
    (problem,), _ = look_up(set_vm([build_file_system(path, 97, kind, device, total=30)]))
    assert "is 97% full" in problem


HARMLESS_REPLIES = {
    "Kairos": [
        *(build_file_system(path, 96, "ext2", "loop0", total=3) for path in ("/", "/mnt/bind")),
        build_file_system("/usr/local", 20, name="sda5", total=20),
    ],
    "NetBSD": [
        build_file_system("/", 40, "ffs", total=30),
        build_file_system("/kern", 100, "kernfs", total=1e-6),
        build_file_system("/dev/pts", 100, "ptyfs", total=1e-6),
    ],
    "Ubuntu with snaps and its default LVM": [
        build_file_system("/snap/core24/1", 100, "squashfs", total=0.1),
        build_file_system("/boot", 20, total=1.9),
        build_file_system("/", 40, total=14),
    ],
    "Home Assistant OS": [
        build_file_system("/var/lib/docker", 34, name="sda8", total=29),
        build_file_system("/mnt/data", 34, name="sda8", total=29),
        build_file_system("/", 100, "erofs", total=0.2),
    ],
    "Windows": [
        build_file_system("C:\\", 60, "NTFS", total=31),
        build_file_system("System Reserved", 95, "NTFS", total=0.6),
        build_file_system("E:\\", 100, "CDFS", total=0.7),
        build_file_system("F:\\", 100, "UDF", total=5),
    ],
}


@pytest.mark.parametrize("system", HARMLESS_REPLIES)
def test_a_healthy_guest_gets_no_finding_and_no_note(look_up, system):
    assert look_up(set_vm(HARMLESS_REPLIES[system])) == ([], [])


@pytest.mark.parametrize("kind", ["devfs", "cd9660", "fdescfs", "procfs", "linprocfs", "linsysfs"])
def test_a_file_system_of_freebsd_that_is_always_full_is_no_problem(look_up, kind):
    assert look_up(set_vm([HEALTHY_ROOT, build_file_system("/mnt", 100, kind)])) == ([], [])


@pytest.mark.parametrize(
    "reply",
    [
        [],
        [{"name": "sda1", "mountpoint": "/", "type": "ext4"}],
        {"error": {"class": "CommandNotFound"}},
    ],
    ids=["nothing", "no sizes", "a refusal"],
)
def test_the_usage_is_unknown_if_the_agent_reports_none(look_up, reply):
    assert look_up(set_vm(reply)) == ([], [UNKNOWN])


def test_a_late_reply_is_not_an_empty_one(ask):
    answer = ask(set_vm([FULL_ROOT]), delay_response(FSINFO, 11), tool="list_machines", name="100")
    assert "file systems of VMs on pve1: no response in time" in answer.text
    assert UNKNOWN not in answer.text


@pytest.mark.parametrize("arguments", [{"name": "100"}, {"details": True}], ids=str)
@pytest.mark.parametrize(
    ("vm", "coverage"),
    [
        (set_vm([EFI_PARTITION]), "512.0 MiB of file systems on 32.0 GiB"),
        (set_vm([HEALTHY_ROOT], (32, 500)), "30.0 GiB of file systems on 532.0 GiB"),
        (set_vm([HEALTHY_ROOT], scsi1=PASSED_THROUGH_DISK), "30.0 GiB of file systems on 4.0 TiB"),
    ],
    ids=["root on ZFS", "data on ZFS, or a spare disk", "ZFS on a passed-through disk"],
)
def test_a_note_says_if_the_file_systems_cover_little_of_the_disks(
    look_up, vm, coverage, arguments
):
    problems, notes = look_up(vm, **arguments)
    assert not problems
    assert notes[-1] == (
        f"The guest agent lists only {coverage} of disks in VM 100 (web). The rest of the disk "
        "space is not checked. It may be unused, or hold a file system that the agent omits, such "
        "as ZFS."
    )


@pytest.mark.parametrize(("disk_size", "has_note"), [(120, False), (121, True)])
def test_a_quarter_of_the_disks_is_enough(look_up, disk_size, has_note):
    _, notes = look_up(set_vm([HEALTHY_ROOT], [disk_size]))
    assert bool(notes) is has_note


def test_a_full_file_system_is_reported_without_the_configuration(look_up):
    lost = set_response("/nodes/pve1/qemu/100/config?current=1", None, 500)
    problems, notes = look_up(set_vm([FULL_ROOT], [500]), lost)
    assert problems == [f"WARNING: The root disk of VM 100 (web) on pve1 is 97% full. {NEXT_STEP}"]
    assert not notes


UBUNTU_LVM = [build_file_system("/", 97, total=48), build_file_system("/boot", 20, total=2)]


@pytest.mark.parametrize("tasks", [[], [add_finished_task("resize", 100, 1)]], ids=["", "resized"])
def test_a_full_root_on_half_of_its_disk_gets_the_sizes_and_the_advice(look_up, tasks):
    (problem,), _ = look_up(set_vm(UBUNTU_LVM, [100]), *tasks)
    assert problem == (
        "WARNING: The root disk of VM 100 (web) on pve1 is 97% full. Its guest agent lists 50.0 "
        "GiB of file systems on 100.0 GiB of virtual disks. The rest of the disk space may be "
        "unallocated, or hold swap or ZFS, which the guest agent does not list. "
        f"{NEXT_STEP} Before "
        'you enlarge a virtual disk, also check whether "/" has room to grow, on the disk or in an '
        "LVM volume group. If so, extend the partition and any LVM volumes as needed, and then the "
        "file system."
    )


STATES_WITHOUT_ADVICE = {
    "ordinary ext4": set_vm([FULL_ROOT, EFI_PARTITION]),
    "LVM across two disks": set_vm([FULL_ROOT], (16, 16)),
    "a passed-through disk": set_vm([FULL_ROOT], scsi1=PASSED_THROUGH_DISK),
    "a root beside a ZFS disk": set_vm([FULL_ROOT], (32, 500)),
    "a full data disk": set_vm([HEALTHY_ROOT, FULL_DATA], (300, 500)),
    "Windows": set_vm(
        [build_file_system("C:\\", 97, "NTFS", total=31), *HARMLESS_REPLIES["Windows"][1:]]
    ),
    "Home Assistant OS": set_vm(
        [build_file_system("/mnt/data", 97, total=29), HARMLESS_REPLIES["Home Assistant OS"][-1]]
    ),
    **{
        path: set_vm([HEALTHY_ROOT, build_file_system(path, 97, total=1)], [100])
        for path in ("/boot", "/boot/efi", "/efi")
    },
}


@pytest.mark.parametrize("state", STATES_WITHOUT_ADVICE)
def test_other_states_get_no_advice_to_extend(look_up, state):
    (problem,), _ = look_up(STATES_WITHOUT_ADVICE[state])
    is_system_disk = not state.startswith(("/", "a full data disk"))
    assert problem.endswith(f"% full. {NEXT_STEP if is_system_disk else MAY_BE_INTENDED}")


@pytest.mark.parametrize("other_disks", [[], [500]], ids=str)
@pytest.mark.parametrize(("disk_size", "has_advice"), [(37, False), (38, True)])
def test_a_disk_counts_as_filled_from_80_percent(look_up, disk_size, other_disks, has_advice):
    (problem,), _ = look_up(set_vm([FULL_ROOT], [disk_size, *other_disks]))
    assert ("room to grow" in problem) is has_advice


def test_the_advice_names_only_the_file_systems_that_may_have_room(look_up):
    (problem,), _ = look_up(set_vm([FULL_DATA, FULL_ROOT], (32, 1000)))
    assert '2 nearly full file systems: "/" at 97%, "/mnt/media" at 99%.' in problem
    assert 'whether "/mnt/media" has room to grow' in problem


@pytest.mark.parametrize(("disk_sizes", "has_note"), [([500], False), ([32, 500], True)])
def test_the_note_on_coverage_does_not_repeat_the_warning(look_up, disk_sizes, has_note):
    _, notes = look_up(set_vm([FULL_ROOT], disk_sizes))
    assert bool(notes) is has_note


def test_vms_with_different_advice_share_no_warning(look_up):
    vms = set_vm(UBUNTU_LVM, [100]), set_vm([HEALTHY_ROOT, FULL_DATA], (32, 1000), 112)
    (root, data), _ = look_up(*vms, name="100 112")
    assert 'whether "/" has room' in root
    assert 'whether "/mnt/media" has room' in data


def add_vms(vm_ids, name, reply, disk_sizes=(32,)):
    for vm_id in vm_ids:
        row = {"vmid": vm_id, "name": name, "status": "running"}
        yield set_resource(f"qemu/{vm_id}", type="qemu", node="pve1", **row)
        yield set_row("/nodes/pve1/qemu", "vmid", vm_id, **row)
        yield set_vm(reply, disk_sizes, vm_id)


def test_thirty_vms_share_one_warning_with_the_advice_once(look_up):
    vms = add_vms(range(500, 530), "ubuntu", UBUNTU_LVM, [100])
    problems, _ = look_up(*vms, name="ubuntu", details=True)
    (problem,) = (problem for problem in problems if "full" in problem)
    assert problem.startswith(
        'WARNING: 30 machines on pve1 have a nearly full file system: VM 500 (ubuntu) with "/" at '
        "97% (50.0 GiB of file systems on 100.0 GiB of virtual disks), VM 501"
    )
    assert problem.count("extend") == 1


def test_the_note_on_coverage_names_every_vm(look_up):
    vm_ids = range(500, 512)
    _, (note,) = look_up(*add_vms(vm_ids, "zfs", [EFI_PARTITION]), name="zfs", details=True)
    assert all(f"of disks in VM {vm_id} (zfs)" in note for vm_id in vm_ids)


def test_a_stopped_container_gets_no_note_on_mount_points(ask):
    config = {"rootfs": "local:root,size=8G", "mp0": "local:data,mp=/data,size=8G"}
    override = set_response("/nodes/pve1/lxc/201/config", config)
    text = ask(override, tool="list_machines", name="201").text
    assert "mp0 8.0 GiB on local" in text
    assert "mount points" not in text


@pytest.mark.parametrize("source", ["local:200/vm-200-disk-1.raw", "/srv/media", "/dev/sdb1"])
def test_the_details_of_a_container_say_that_its_mount_points_are_not_checked(ask, source):
    answer = ask(add_mount_point(f"{source},mp=/data"), tool="list_machines", name="200")
    note = (
        "Disk usage is not checked for the mount points of CT 200 (ct): the Proxmox API reports "
        "only a container's root disk."
    )
    assert note in answer.text
    assert note in answer.data["notes"]


def test_one_note_on_mount_points_serves_a_whole_list(ask):
    volume = "local:data,mp=/data,size=8G"
    mounts = add_mount_point(volume), add_mount_point(volume, "pve3/lxc/402")
    text = ask(*mounts, tool="list_machines", details=True).text
    assert text.count("mount points") == 1
    assert "not checked for the mount points of CT 200 (ct), CT 402 " in text


def test_a_container_without_mount_points_gets_no_note(ask):
    assert "mount points" not in ask(tool="list_machines", name="200").text


def test_the_overview_names_what_it_does_not_check_inside_guests(ask):
    not_seen = ask().data["not_seen"]
    assert "disk usage of containers' mount points" in not_seen
    assert (
        "VMs' own ZFS pools and network shares, and some kinds of VM freeze and address conflict "
        "(list_machines with details=true checks more addresses)"
    ) in not_seen
