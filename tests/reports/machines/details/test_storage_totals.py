"""Test the total size of the guests' disks on each storage."""

import re

import pytest

from src.reports.machines.details.storage_totals import COVERAGE_NOTE
from tests.support.faults import PVE3_OFFLINE
from tests.support.overrides import NODES, set_machine, set_resource, set_response, set_row
from tests.support.periods import list_section

GIB = 1 << 30
THIN = 'Storage "thin" (lvmthin) on pve2: the disks of all its guests are configured with '
NAS = 'Storage "nas" (nfs) shared by pve1, pve2, pve3: the disks of all its guests are configured '
NO_TOTAL = "These storages have no total, because some of their disks or sizes may be unknown: "
# The guests of pve2.
RUNNING_VM = "/nodes/pve2/qemu/300/config?current=1"
STOPPED_VM = "/nodes/pve2/qemu/301/config"
CONTAINER = "/nodes/pve2/lxc/310/config"


def add_storage(name, node, kind, **fields):
    row = {"type": "storage", "storage": name, "node": node, "plugintype": kind}
    row |= {"status": "available", "content": "images,rootdir", "maxdisk": 16 * GIB, "disk": GIB}
    return set_resource(f"storage/{node}/{name}", **row | fields)


CLUSTER = (
    add_storage("thin", "pve2", "lvmthin"),
    *(add_storage("nas", node, "nfs", shared=1) for node in NODES),
    set_response(RUNNING_VM, {"scsi0": "thin:vm-300-disk-0,size=4G"}),
    set_response(STOPPED_VM, {"scsi0": "nas:301/vm-301-disk-0.raw,size=4G"}),
    set_response(CONTAINER, {"rootfs": "thin:vm-310-disk-0,size=8G"}),
)


@pytest.fixture
def list_totals(ask):
    def list_totals(*overrides, **arguments):
        answer = ask(*CLUSTER, *overrides, tool="list_machines", **{"details": True} | arguments)
        lines = list_section(answer, "Disk sizes by storage")
        assert set(lines) <= set(answer.data["notes"])
        return lines

    return list_totals


def test_every_attached_disk_and_mount_point_counts(list_totals):
    vm = {
        "scsi0": "thin:vm-300-disk-0,size=4G",
        "virtio1": "thin:vm-300-disk-1,backup=0,size=90G",
        "scsi2": "/dev/disk/by-id/ata-DISK,size=2T",
        "unused0": "thin:vm-300-disk-2",
        "ide0": "thin:vm-300-cloudinit,media=cdrom,size=1G",
        "ide2": "nas:iso/debian.iso,media=cdrom,size=1G",
    }
    container = {
        "rootfs": "thin:vm-310-disk-0,size=8G",
        "mp0": "thin:vm-310-disk-1,mp=/data,size=10G",
        "mp1": "/srv/media,mp=/media",
    }
    lines = list_totals(set_response(RUNNING_VM, vm), set_response(CONTAINER, container))
    assert lines[-3:] == [
        f"{NAS}with 4.0 GiB, which is 25% of its 16.0 GiB.",
        f"{THIN}112.0 GiB, which is 700% of its 16.0 GiB.",
        COVERAGE_NOTE,
    ]


def test_a_template_counts(list_totals):
    assert list_totals(set_machine("qemu/301", template=1)) == list_totals()


def test_a_volume_of_two_guests_counts_once(list_totals):
    disk = {"scsi0": "nas:301/vm-301-disk-0.raw,size=4G"}
    lines = list_totals(set_response("/nodes/pve1/qemu/101/config", disk))
    assert f"{NAS}with 4.0 GiB, which is 25% of its 16.0 GiB." in lines


def test_local_storages_of_one_name_have_their_own_totals(list_totals):
    disk = set_response("/nodes/pve1/qemu/101/config", {"scsi0": "thin:vm-300-disk-0,size=1G"})
    lines = list_totals(add_storage("thin", "pve1", "lvmthin"), disk)
    assert f"{THIN.replace('pve2', 'pve1')}1.0 GiB, which is 6% of its 16.0 GiB." in lines
    assert f"{THIN}12.0 GiB, which is 75% of its 16.0 GiB." in lines


def test_thick_lvm_is_not_mentioned(list_totals):
    assert "shared-lvm" not in " ".join(list_totals() + list_totals(PVE3_OFFLINE))


def test_a_storage_of_unknown_size_has_no_percentage(list_totals):
    assert f"{THIN}12.0 GiB." in list_totals(set_resource("storage/pve2/thin", status="unknown"))


def test_a_list_for_one_node_has_only_its_local_storages(list_totals):
    expected = [f"{THIN}12.0 GiB, which is 75% of its 16.0 GiB.", COVERAGE_NOTE]
    assert list_totals(node="pve2") == expected


@pytest.mark.parametrize("filters", [{"name": "300"}, {"status": "stopped"}, {"name": "nothing"}])
def test_nothing_is_said_if_a_filter_hides_a_guest(list_totals, filters):
    assert list_totals(**filters) == []


def test_the_totals_need_the_argument_details(list_totals):
    assert list_totals(node="pve2", details=False) == []


def test_an_offline_guest_costs_the_totals_of_the_storages_that_it_can_use(list_totals):
    lines = list_totals(PVE3_OFFLINE)
    assert f"{THIN}12.0 GiB, which is 75% of its 16.0 GiB." in lines
    assert lines[-1] == f'{NO_TOTAL}"local" on pve3; "nas".'
    assert not any(line.startswith(NAS) for line in lines)


INCOMPLETE = {
    "unreadable": set_response(STOPPED_VM, None, 500, "got timeout"),
    "being restored": set_response(STOPPED_VM, {"lock": "create"}),
    "being restored, with an older configuration": set_machine("qemu/301", lock="create"),
    "a volume without a size": set_response(STOPPED_VM, {"scsi0": "thin:vm-301-disk-0"}),
    "a volume without a limit": set_response(CONTAINER, {"rootfs": "thin:subvol-310,size=0T"}),
    "hidden guests": set_response("/access/permissions", {"/pool/lab": {"VM.Audit": 1}}),
    "unknown permissions": set_response("/access/permissions", None, 500, "got timeout"),
}


@pytest.mark.parametrize("case", INCOMPLETE)
def test_one_line_names_the_storages_without_a_total(list_totals, case):
    (line,) = list_totals(INCOMPLETE[case], node="pve2")
    names, _, owners = line.partition(". ")
    assert names.startswith(NO_TOTAL)
    assert names.removesuffix(".").endswith('"thin" on pve2')
    assert bool(owners) is case.startswith("a volume without")


def test_a_storage_that_is_not_listed_has_no_total(list_totals):
    disk = set_response(STOPPED_VM, {"scsi0": "gone:vm-301-disk-0,size=4G"})
    assert list_totals(disk, node="pve2")[-1] == f'{NO_TOTAL}"gone" on pve2.'


def test_a_shared_storage_counts_a_guest_on_a_node_that_it_excludes(list_totals):
    state = (
        add_storage("san", "pve2", "rbd", shared=1),
        set_response(STOPPED_VM, {"scsi0": "san:vm-301-disk-0,size=4G"}),
        set_response("/nodes/pve3/qemu/401/config", {"scsi0": "san:vm-401-disk-0,size=100G"}),
    )
    (line,) = (line for line in list_totals(*state) if '"san"' in line)
    assert "configured with 104.0 GiB" in line
    assert '"san"' not in " ".join(list_totals(*state, node="pve2"))


def test_without_the_list_of_storages_none_is_named(list_totals):
    failure = set_response("/cluster/resources?type=storage", None, 500, "got timeout")
    assert list_totals(failure) == ["No storage has a total: their list could not be read."]
    assert list_totals(failure, name="100") == []


PENDING = "/nodes/pve2/qemu/300/pending"
CONTAINER_PENDING = "/nodes/pve2/lxc/310/pending"
ROOT_DISK = {"rootfs": "thin:vm-310-disk-0,size=8G"}


def run_container(config):
    """Only a running guest's pending changes are requested."""
    running = set_row("/nodes/pve2/lxc", "vmid", 310, status="running")
    return running, set_response(f"{CONTAINER}?current=1", config)


@pytest.mark.parametrize(
    ("path", "row", "size"),
    [
        (PENDING, {"key": "sata0", "pending": "thin:vm-300-disk-1,size=700G"}, "712.0"),
        (PENDING, {"key": "scsi0", "pending": "thin:vm-300-disk-0,ssd=1,size=4G"}, "12.0"),
        (CONTAINER_PENDING, {"key": "mp0", "pending": "thin:8,mp=/srv"}, "12.0"),
    ],
    ids=["a new disk", "a changed disk", "not allocated yet"],
)
def test_a_pending_disk_counts_once_it_is_allocated(list_totals, path, row, size):
    lines = list_totals(*run_container(ROOT_DISK), set_response(path, [row]))
    assert any(line.startswith(f"{THIN}{size} GiB") for line in lines)


@pytest.mark.parametrize(("volume", "has_total"), [("disk-1", True), ("disk-2", False)])
def test_a_pending_mount_point_takes_its_size_from_another_row(list_totals, volume, has_total):
    current = "thin:vm-310-disk-1,mp=/data,size=10G"
    row = {"key": "mp0", "value": current, "pending": f"thin:vm-310-{volume},mp=/srv"}
    container = run_container(ROOT_DISK | {"mp0": current})
    lines = list_totals(*container, set_response(CONTAINER_PENDING, [row]))
    assert any(line.startswith(f"{THIN}22.0 GiB") for line in lines) is has_total
    assert any(line.startswith(NO_TOTAL) for line in lines) is not has_total


def test_a_stopped_containers_unallocated_mount_point_does_not_count(list_totals):
    lines = list_totals(set_response(CONTAINER, ROOT_DISK | {"mp0": "thin:8,mp=/srv"}))
    assert f"{THIN}12.0 GiB, which is 75% of its 16.0 GiB." in lines


def test_unread_pending_changes_leave_a_total_out(list_totals):
    lines = list_totals(set_response(PENDING, None, 500))
    assert not any(line.startswith(THIN) for line in lines)


@pytest.mark.parametrize(("second_size", "has_total"), [(800, False), (400.5, True)])
def test_a_shared_directory_has_a_total_only_if_its_sizes_agree(
    list_totals, second_size, has_total
):
    sizes = dict.fromkeys(NODES, 400) | {"pve2": second_size}
    copies = [add_storage("nas", n, "dir", shared=1, maxdisk=int(sizes[n] * GIB)) for n in NODES]
    (line,) = (line for line in list_totals(*copies) if line.startswith('Storage "nas"'))
    assert ("% of its" in line, "report different sizes" in line) == (has_total, not has_total)


@pytest.mark.parametrize(("other_pool", "is_shared"), [("data", True), ("other", False)])
@pytest.mark.parametrize(
    ("kind", "quota"), [("lvmthin", {}), ("zfspool", {}), ("zfspool", {"maxdisk": 10 * GIB})]
)
def test_storages_on_one_pool_name_each_other(list_totals, kind, quota, other_pool, is_shared):
    pools = {"thin": "data", "second": other_pool}
    configs = [
        {"storage": name, "vgname": "pve", "thinpool": pool}
        if kind == "lvmthin"
        else {"storage": name, "pool": f"{pool}/{name}"}
        for name, pool in pools.items()
    ]
    lines = list_totals(
        add_storage("thin", "pve2", kind),
        add_storage("second", "pve2", kind, **quota),
        set_response("/storage", configs),
        set_response(CONTAINER, {"rootfs": "second:vm-310-disk-0,size=8G"}),
    )
    for name, other in (("thin", "second"), ("second", "thin")):
        (line,) = (line for line in lines if line.startswith(f'Storage "{name}"'))
        assert (f'The disks on storage "{other}" appear to use the same space' in line) is is_shared


@pytest.mark.parametrize("kind", ["lvmthin", "zfspool"])
def test_unread_configurations_do_not_put_storages_on_one_pool(list_totals, kind):
    lines = list_totals(
        *(add_storage(name, "pve2", kind) for name in ("thin", "second")),
        set_response("/storage", None, 596),
        set_response(CONTAINER, {"rootfs": "second:vm-310-disk-0,size=8G"}),
    )
    (line,) = (line for line in lines if line.startswith('Storage "second"'))
    assert "same space" not in line


def test_the_guest_of_a_volume_without_a_size_is_named(list_totals):
    lines = list_totals(set_response(CONTAINER, {"rootfs": "thin:subvol-310-disk-0,size=0"}))
    assert re.search(r"\. CT 310 \(\w+\) has a disk without a configured size\.$", lines[-1])
