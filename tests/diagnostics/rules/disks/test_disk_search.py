"""Test that the search for passed-through disks costs no other finding, even over a slow link."""

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.disks import ONE_DISK, SMART_PATH, build_ssd_row, set_disk_list
from tests.support.faults import delay_response
from tests.support.overrides import set_resource, set_response, set_row
from tests.support.request_queues import limit_request_queues
from tests.support.scenarios import NOW, healthy_recording
from tests.support.tasks import DAY, HOUR, add_backup_job, add_backup_task, add_shutdown_task

LAN, VPN = 0.02, 0.25  # seconds per request
VM_IDS = range(1000, 1030)
LOST_DISK = "does not list a disk that is passed through to VM 1029"
SKIPPED = "passed-through disks on pve1: not all guests could be checked in time"


def build_config_path(vm_id):
    return f"/nodes/pve1/qemu/{vm_id}/config?current=1"


LAST_VM_HAS_LOST_A_DISK = set_response(build_config_path(1029), {"scsi1": "/dev/sdz"})


def add_vms(status="running"):
    """Add 30 VMs to pve1. They are the only ones outside the backup job."""
    excluded = ",".join(map(str, VM_IDS))
    overrides = [set_row("/cluster/backup", "id", "backup-nightly", exclude=excluded)]
    for vm_id in VM_IDS:
        row = {"vmid": vm_id, "name": f"vm{vm_id}", "status": status}
        overrides.append(set_resource(f"qemu/{vm_id}", type="qemu", node="pve1", **row))
        overrides.append(set_row("/nodes/pve1/qemu", "vmid", vm_id, **row))
        if status == "stopped":
            overrides.append(add_shutdown_task(vm_id, "qemu", "pve1", NOW - 3 * DAY))
    return overrides


@pytest.fixture
def start_cluster(monkeypatch):
    def start_cluster(seconds_per_request, *state):
        cluster = ChangingCluster(healthy_recording(ONE_DISK, *state))
        cluster.start(monkeypatch)
        limit_request_queues(monkeypatch, cluster.clock)
        monkeypatch.setattr("tests.support.replay.ROUND_TRIP_SECONDS", seconds_per_request)
        return cluster

    return start_cluster


def read_overview():
    overview = new_client().get_overview()
    return "\n".join(overview.attention + overview.not_seen)


def read_storage_notes():
    return "\n".join(new_client().get_all_storage().notes)


def list_search_requests(cluster):
    paths = (f"/nodes/pve1/qemu/{vm_id}/config" for vm_id in VM_IDS)
    return [*cluster.requests_to(path) for path in paths]


in_both_lists = pytest.mark.parametrize("read", [read_overview, read_storage_notes])


@in_both_lists
def test_the_search_begins_after_the_smart_queries(start_cluster, read):
    disks = [build_ssd_row(f"/dev/sd{letter}", letter) for letter in "abcde"]
    delays = (delay_response(f"{SMART_PATH}?disk={disk['devpath']}", 0.2) for disk in disks)
    cluster = start_cluster(LAN, *add_vms(), set_disk_list(*disks), *delays)
    read()
    smart_queries = cluster.requests_to(SMART_PATH)
    assert len(smart_queries) == 5
    search_start = min(request.sent for request in list_search_requests(cluster))
    assert search_start >= max(query.answered for query in smart_queries)


@in_both_lists
def test_a_smart_query_that_hangs_does_not_prevent_the_search(start_cluster, read):
    hang = delay_response(f"{SMART_PATH}?disk=/dev/sda", 60)
    cluster = start_cluster(LAN, *add_vms(), LAST_VM_HAS_LOST_A_DISK, hang)
    assert LOST_DISK in read()
    assert cluster.clock.now < 3


@in_both_lists
@pytest.mark.parametrize("health", ["PASSED", "FAILED!"])
def test_all_vms_are_read_over_a_slow_link(start_cluster, read, health):
    disk = set_disk_list(build_ssd_row("/dev/sda", "SSD1", health=health))
    start_cluster(VPN, *add_vms(), LAST_VM_HAS_LOST_A_DISK, disk)
    text = read()
    assert LOST_DISK in text
    assert "in time" not in text


def test_a_row_names_a_stopped_vm_over_a_slow_link(start_cluster):
    config = set_response("/nodes/pve1/qemu/1029/config", {"scsi1": "/dev/sda"})
    start_cluster(VPN, *add_vms("stopped"), config)
    report = new_client().get_all_storage()
    assert "passed through to VM 1029" in report.disks[0].use
    assert "Not checked" not in " ".join(report.notes)


def test_the_last_good_backup_is_found_during_the_search(start_cluster):
    last_run = NOW - HOUR
    options = {"options": "200 --storage offsite"}
    job = add_backup_job(last_run, id="offsite", storage="offsite", schedule="22:00", vmid="200")
    failures = (
        add_backup_task(last_run - days * DAY, 200, **options, _200="got timeout")
        for days in range(7)
    )
    good_backup = add_backup_task(last_run - 7 * DAY, 200, **options)
    start_cluster(VPN, *add_vms(), job, *failures, good_backup)
    assert 'Last known good backup to storage "offsite"' in read_overview()


def test_the_vms_that_the_search_has_no_time_for_are_a_gap(start_cluster):
    slow_configs = (delay_response(build_config_path(vm_id), 1) for vm_id in VM_IDS)
    cluster = start_cluster(LAN, *add_vms(), *slow_configs)
    assert SKIPPED in read_overview()
    assert 0 < len(list_search_requests(cluster)) < len(VM_IDS)
    assert cluster.clock.now < 11


def test_a_failing_disk_is_traced_although_the_search_uses_up_the_time(start_cluster):
    group = {"name": "pve", "children": [{"name": "/dev/sda3", "leaf": 1}]}
    start_cluster(
        LAN,
        *add_vms(),
        *(delay_response(build_config_path(vm_id), 1) for vm_id in VM_IDS),
        set_disk_list(build_ssd_row("/dev/sda", "SSD1", health="FAILED!")),
        set_response("/nodes/pve1/disks/lvm", {"children": [group]}),
        delay_response("/nodes/pve1/disks/lvm", 2),
    )
    text = read_overview()
    assert SKIPPED in text
    assert 'It is used for volume group "pve"' in text


def test_the_search_runs_after_another_node_has_used_up_the_time(start_cluster):
    hangs = (delay_response(f"/nodes/pve2/disks/{name}", 60) for name in ("zfs", "lvmthin", "list"))
    cluster = start_cluster(LAN, *add_vms(), LAST_VM_HAS_LOST_A_DISK, *hangs)
    assert LOST_DISK in read_overview()
    assert min(request.sent for request in list_search_requests(cluster)) > 9


@in_both_lists
@pytest.mark.parametrize("is_unreachable", [False, True])
def test_the_search_ends_when_the_node_does_not_respond(start_cluster, read, is_unreachable):
    faults = []
    for path in map(build_config_path, VM_IDS):
        if is_unreachable:
            faults += set_response(path, None, 595, "No route to host"), delay_response(path, 2)
        else:
            faults.append(delay_response(path, 60))
    cluster = start_cluster(LAN, *add_vms(), *faults)
    assert SKIPPED in read()
    assert len(list_search_requests(cluster)) == 2


@pytest.mark.parametrize(
    "faults",
    [
        [delay_response(build_config_path(1000), 60)],
        [set_response(build_config_path(vm_id), None, 500) for vm_id in (1000, 1001)],
        [delay_response(build_config_path(vm_id), 3.5) for vm_id in (1004, 1005)],
    ],
    ids=["one hangs", "two have just been migrated", "a later pair times out"],
)
def test_the_search_goes_on_while_the_node_responds(start_cluster, faults):
    start_cluster(LAN, *add_vms(), LAST_VM_HAS_LOST_A_DISK, *faults)
    text = read_overview()
    assert LOST_DISK in text
    assert SKIPPED not in text


def test_a_silent_node_does_not_end_the_search_of_another(start_cluster):
    start_cluster(
        LAN,
        set_response("/cluster/backup", []),
        *(delay_response(build_config_path(vm_id), 60) for vm_id in range(100, 113)),
        set_disk_list(build_ssd_row("/dev/sda", "SSD2"), node="pve2"),
        set_response("/nodes/pve2/qemu/300/config?current=1", {"scsi1": "/dev/sdz"}),
    )
    text = read_overview()
    assert SKIPPED in text
    assert "does not list a disk that is passed through to VM 300" in text


def test_the_nodes_are_searched_at_the_same_time(start_cluster):
    paths = build_config_path(100), "/nodes/pve2/qemu/300/config?current=1"
    cluster = start_cluster(
        LAN,
        set_response("/cluster/backup", []),
        set_disk_list(build_ssd_row("/dev/sda", "SSD2"), node="pve2"),
        *(delay_response(path, 1) for path in paths),
    )
    read_storage_notes()
    (first,), (second,) = (cluster.requests_to(path.partition("?")[0]) for path in paths)
    assert max(first.sent, second.sent) < min(first.answered, second.answered)


def test_a_failing_osd_needs_no_query_of_the_volume_groups(start_cluster):
    osd = build_ssd_row("/dev/sda", "SSD1", health="FAILED!", osdid=0)
    cluster = start_cluster(LAN, set_disk_list(osd))
    assert "It is used for Ceph OSD 0" in read_overview()
    assert not cluster.requests_to("/nodes/pve1/disks/lvm")
