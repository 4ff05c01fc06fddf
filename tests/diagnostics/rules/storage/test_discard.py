"""Test when a finding about space names the VMs whose disks lack the option discard."""

import pytest

from tests.support.overrides import (
    set_machine,
    set_resource,
    set_response,
    set_row,
    set_storage,
    set_vm_disks,
)
from tests.support.periods import list_section
from tests.support.shared_pools import allocate, grow_nightly, replay_pools
from tests.support.storage_series import GIB, replay_host, set_history

THIN_POOLS = "/nodes/pve/disks/lvmthin"
DISK = "local-lvm:vm-100-disk-0,size=100G"
FULL_METADATA = {"metadata_size": 100, "metadata_used": 80}


def fill(storage="local-lvm", percent=92, **fields):
    size = {"total": 100 * GIB, "used": percent * GIB, "avail": (100 - percent) * GIB}
    return set_storage(storage, **size, **fields)


def configure(vm_id=100, **options):
    return set_response(f"/nodes/pve/qemu/{vm_id}/config?current=1", options)


def find_finding(answer):
    (finding,) = (line for line in list_section(answer, "Problems") if "Largest disks" in line)
    return finding


@pytest.fixture
def report(monkeypatch):
    """Provide a function that returns the finding for a thin pool with VM 100 and containers."""

    def report(*overrides, **call):
        return find_finding(replay_host(monkeypatch, fill(), configure(101), *overrides, **call))

    return report


@pytest.mark.parametrize("call", [{}, {"tool": "list_storage"}, {"name": "100"}])
def test_a_nearly_full_thin_pool_names_the_vms_without_discard(report, call):
    assert (
        "Discard is off for disks of VM 100 (web), so deleting files there frees no space on the "
        "storage. With Discard on and the VM restarted through Proxmox, a trim in the guest can "
        'release unused blocks that no snapshot holds: see "Trim/Discard" in the Proxmox VE '
        "Administration Guide. If vgs on pve shows free space"
    ) in report(**call)


def test_the_vms_are_ranked_by_their_disks_without_discard_even_if_stopped(report):
    finding = report(
        configure(scsi0=f"{DISK},discard=on", sata0="local-lvm:vm-100-disk-1,size=1G"),
        configure(101, virtio0="local-lvm:vm-101-disk-0,discard=ignore,size=8G"),
        set_response("/nodes/pve/qemu/102/config", {"ide0": "local-lvm:vm-102-disk-0,size=9G"}),
    )
    assert "off for disks of VM 102 (test), VM 101 (db), VM 100 (web), so" in finding


def test_a_vms_disks_are_added_up(report):
    disks = {f"scsi{n}": f"local-lvm:vm-101-disk-{n},size=60G" for n in range(2)}
    finding = report(configure(scsi0=DISK), configure(101, **disks))
    assert "off for disks of VM 101 (db), VM 100 (web), so" in finding


def test_a_thick_zfs_storage_beside_a_sparse_one_gets_no_advice(monkeypatch):
    answer = replay_pools(monkeypatch, fill("tank"), configure(scsi0="tank:vm-100-disk-0,size=8G"))
    assert "Discard" not in find_finding(answer)


def test_a_forecast_names_them_too(report):
    used_at = grow_nightly(2, 70)
    finding = report(
        *set_history("local-lvm", lambda age: (100, used_at(age))), tool="list_storage"
    )
    assert "70% full. Its usage grew" in finding
    assert "Discard is off" in finding


OMITTING_STATES = {
    "discard is on": [configure(scsi0=f"{DISK},discard=on")],
    "EFI disk": [configure(efidisk0=DISK)],
    "TPM disk": [configure(tpmstate0=DISK)],
    "cloud-init": [configure(ide2="local-lvm:vm-100-cloudinit,media=cdrom,size=4M")],
    "unused disk": [configure(unused0="local-lvm:vm-100-disk-0")],
    "another storage": [configure(scsi0="nas:100/vm-100-disk-0.raw,size=4G")],
    "template": [set_machine("qemu/100", template=1)],
    "Ceph": [set_storage("local-lvm", type="rbd")],
    "qcow2": [
        set_storage("local-lvm", type="dir"),
        configure(scsi0="local-lvm:100/vm-100-disk-0.qcow2,size=4G"),
    ],
    "no space left": [fill(percent=100)],
    "still paused after space was added": [set_resource("qemu/100", status="io-error")],
    "one of two VMs is paused": [
        configure(101, scsi0="local-lvm:vm-101-disk-0,size=8G"),
        set_resource("qemu/101", status="io-error"),
    ],
    "nearly full metadata": [set_row(THIN_POOLS, "lv", "data", **FULL_METADATA)],
    "nearly full metadata of an untraced pool": [
        set_row(THIN_POOLS, "lv", "data", **FULL_METADATA),
        set_response("/storage", None, 500, "got timeout"),
    ],
    "unknown metadata": [set_response(THIN_POOLS, None, 500, "got timeout")],
}


@pytest.mark.parametrize("state", OMITTING_STATES)
def test_discard_is_left_out_if_it_may_not_help_or_could_do_harm(report, state):
    assert "Discard" not in report(*OMITTING_STATES[state])


def test_a_vm_on_another_nodes_storage_of_the_same_name_is_not_named(ask):
    answer = ask(
        fill("local", node="pve1", type="lvmthin"),
        set_row("/nodes/pve1/disks/lvmthin", "lv", "data", metadata_size=100, metadata_used=1),
        set_vm_disks("qemu/300", "local", node="pve2"),
    )
    finding = find_finding(answer)
    assert "Discard is off for disks of VM 100 (web)" in finding
    assert "VM 300" not in finding


def test_discard_is_left_out_if_only_the_fullest_storage_of_a_group_has_run_out(monkeypatch):
    free = 16 << 20
    answer = replay_pools(
        monkeypatch,
        set_storage("local", total=100 * GIB, used=100 * GIB - free, avail=free),
        set_storage("local-zfs", total=12 * free, used=11 * free, avail=free),
        configure(scsi0="local-zfs:vm-100-disk-0,size=100G"),
    )
    finding = find_finding(answer)
    assert finding.index('"local"') < finding.index('"local-zfs"')
    assert "Discard" not in finding


def test_another_pools_metadata_does_not_matter(report):
    assert "Discard is off" in report(set_row(THIN_POOLS, "lv", "other", vg="pve", **FULL_METADATA))


@pytest.mark.parametrize(("allocated", "subject"), [(80, "Storage"), (89, "ZFS pool")])
@pytest.mark.parametrize(
    ("sparse", "percent", "is_named"),
    [(1, 92, True), ("0", 92, False), (None, 92, False), (1, 100, False)],
)
def test_a_linked_clone_is_named_only_on_sparse_zfs_with_room(
    monkeypatch, allocated, subject, sparse, percent, is_named
):
    answer = replay_pools(
        monkeypatch,
        fill("local-zfs", percent),
        allocate("rpool", allocated),
        set_row("/storage", "storage", "local-zfs", sparse=sparse),
        configure(scsi0="local-zfs:base-900-disk-0/vm-100-disk-0,size=100G"),
    )
    finding = find_finding(answer)
    assert finding.partition(": ")[2].startswith(subject)
    assert ("Discard is off for disks of VM 100 (web)," in finding) is is_named
    assert ("blocks that no snapshot or reservation holds" in finding) is is_named


@pytest.mark.parametrize(("health", "is_named"), [("DEGRADED", True), ("SUSPENDED", False)])
def test_no_restart_is_advised_on_a_failed_zfs_pool(monkeypatch, health, is_named):
    answer = replay_pools(
        monkeypatch,
        fill("local-zfs"),
        set_row("/nodes/pve/disks/zfs", "name", "rpool", health=health),
        configure(scsi0="local-zfs:vm-100-disk-0,size=100G"),
    )
    assert ("Discard" in find_finding(answer)) is is_named


def test_a_finding_with_twenty_vms_is_complete(report):
    overrides = []
    for vm_id in range(1000, 1020):
        row = {"vmid": vm_id, "name": f"app-{vm_id}.prod.example.com", "status": "running"}
        volume = f"local-lvm:vm-{vm_id}-disk"
        overrides += [
            set_resource(f"qemu/{vm_id}", type="qemu", node="pve", **row),
            configure(vm_id, scsi0=f"{volume}-0,size=32G", unused0=f"{volume}-1", parent="before"),
        ]
    finding = report(*overrides, tool="list_storage")
    assert "..." not in finding
    assert "and 11 more, so deleting files" in finding
    assert finding.endswith("for each container on this storage, to release unused blocks.")
