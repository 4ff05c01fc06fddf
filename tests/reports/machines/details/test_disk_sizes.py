"""Test each machine's configured disk size by storage."""

import pytest

from tests.support.events import add_rrd_gap
from tests.support.overrides import set_response

GIB = 1 << 30
CONTAINER_DISKS = {
    "rootfs": "local-lvm:vm-200-disk-0,size=32G",
    "mp0": "archive:200/vm-200-disk-0.raw,mp=/old,size=300G",
    "mp1": "local-lvm:vm-200-disk-1,mp=/data,size=500G",
    "mp2": "/mnt/media,mp=/media",
}
VM_DISK = {"scsi0": "local-lvm:vm-100-disk-0,size=32G"}


def set_config(machine, config):
    return set_response(f"/nodes/pve1/{machine}/config?current=1", config)


def find_sizes(answer, vm_id):
    (row,) = (row for row in answer.data["machines"] if row["vm_id"] == vm_id)
    return row.get("configured_disk_sizes")


@pytest.mark.parametrize(
    ("arguments", "label"),
    [({"node": "pve1", "status": "running"}, "Configured disk size: "), ({"details": True}, "| ")],
    ids=["short list", "table"],
)
def test_the_sizes_are_added_up_by_storage_with_the_largest_first(ask, arguments, label):
    answer = ask(set_config("lxc/200", CONTAINER_DISKS), tool="list_machines", **arguments)
    assert f"{label}532.0 GiB on local-lvm and 300.0 GiB on archive" in answer.text
    assert find_sizes(answer, 200) == {"local-lvm": 532 * GIB, "archive": 300 * GIB}


def test_a_row_with_volumes_has_the_sizes_only_as_structured_content(ask):
    answer = ask(set_config("lxc/200", CONTAINER_DISKS), tool="list_machines", name="200")
    assert "Volumes: " in answer.text
    assert "Configured disk size" not in answer.text
    assert find_sizes(answer, 200) == {"local-lvm": 532 * GIB, "archive": 300 * GIB}


def test_only_the_machines_own_disks_count_and_each_once(ask):
    others = {
        "ide0": "local-lvm:vm-100-cloudinit,media=cdrom,size=4M",
        "ide2": "local:iso/debian.iso,media=cdrom,size=700M",
        "scsi1": "/dev/disk/by-id/ata-disk,size=4T",
        "scsi2": VM_DISK["scsi0"],
        "unused0": "local-lvm:vm-100-disk-1",
    }
    answer = ask(set_config("qemu/100", VM_DISK | others), tool="list_machines", details=True)
    assert find_sizes(answer, 100) == {"local-lvm": 32 * GIB}


@pytest.mark.parametrize(
    "config",
    [
        VM_DISK | {"lock": "clone"},
        VM_DISK | {"scsi1": "nas:100/vm-100-disk-1.qcow2"},
        VM_DISK | {"scsi1": "tank:vm-100-disk-1,size=0T"},
        {"memory": "512"},
    ],
    ids=["incomplete", "no size", "no limit", "no disk"],
)
def test_a_figure_that_may_lack_a_disk_is_omitted(ask, config):
    answer = ask(set_config("qemu/100", config), tool="list_machines", details=True)
    assert find_sizes(answer, 100) is None
    assert find_sizes(answer, 200)


@pytest.mark.parametrize(("limit", "is_shown"), [(21, True), (20, False)])
def test_a_long_list_has_no_sizes(ask, monkeypatch, limit, is_shown):
    monkeypatch.setattr("src.reports.machines.details.configs.MAX_MACHINES_WITH_DISK_SIZES", limit)
    answer = ask(tool="list_machines", details=True)
    assert len(answer.data["machines"]) == 21
    assert ("Configured disk size" in answer.text) is is_shown
    assert bool(find_sizes(answer, 100)) is is_shown


@pytest.mark.parametrize(("limit", "is_shown"), [(21, True), (20, False)])
def test_the_structured_rows_of_a_long_period_have_no_sizes(ask, monkeypatch, limit, is_shown):
    monkeypatch.setattr("src.app.rendering.structured.MAX_MACHINES_WITH_ALL_PEAK_TIMES", limit)
    usage = add_rrd_gap("pve1/qemu/100", 0, 0, {})
    answer = ask(usage, tool="list_machines", details=True, since="12h")
    assert bool(find_sizes(answer, 100)) is is_shown
