"""Test that the lists of machines show the disks that are passed through."""

import pytest

from tests.support.overrides import set_response

CONFIG = "/nodes/pve1/qemu/100/config?current=1"
DISK = "scsi1 1.8 TiB on disk /dev/sdb"


def pass_through(options=""):
    drives = {"scsi0": "local:disk,size=8G", "scsi1": f"/dev/sdb,size=1953514584K{options}"}
    return set_response(CONFIG, drives | {"usb0": "host=1a86:7523"})


def find_machine(answer, vm_id):
    return next(machine for machine in answer.data["machines"] if machine["vm_id"] == vm_id)


@pytest.mark.parametrize(
    ("arguments", "sizes"),
    [
        ({"name": "100"}, range(1, 4)),
        ({"node": "pve1", "status": "running"}, range(4, 11)),
        ({"details": True}, range(11, 101)),
    ],
)
def test_every_list_with_details_shows_a_disk_once(ask, arguments, sizes):
    answer = ask(pass_through(), tool="list_machines", **arguments)
    assert answer.data["total"] in sizes
    assert answer.text.count(DISK) == 1
    assert find_machine(answer, 100)["passed_through_disks"] == [DISK]
    assert find_machine(answer, 100)["devices"] == ["USB device 1a86:7523"]


@pytest.mark.parametrize("options", ["", ",backup=0", ",shared=1"])
def test_a_lookups_volumes_have_the_slot_and_the_size(ask, options):
    answer = ask(pass_through(options), tool="list_machines", name="100")
    assert find_machine(answer, 100)["volumes"] == ["scsi0 8.0 GiB on local", DISK]


def test_a_containers_mount_point_on_a_partition_is_shown(ask):
    options = {"mp0": "/dev/sdb1,mp=/data", "mp1": "/srv/films,mp=/films", "dev0": "/dev/ttyUSB0"}
    config = set_response("/nodes/pve1/lxc/200/config?current=1", options)
    answer = ask(config, tool="list_machines", details=True)
    assert find_machine(answer, 200)["passed_through_disks"] == ["mp0 on disk /dev/sdb1"]


def test_a_cd_drive_is_no_disk(ask):
    config = set_response(CONFIG, {"ide2": "/dev/sr0,media=cdrom"})
    answer = ask(config, tool="list_machines", details=True)
    assert "passed_through_disks" not in find_machine(answer, 100)
    assert "Disks passed through" not in answer.text
