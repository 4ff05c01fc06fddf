"""Test the warning that a node no longer lists a disk that is passed through to a running VM."""

import pytest

from tests.support.apt_runs import list_other_gaps
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.disks import build_ssd_row, list_in_backup_job, set_disk_list
from tests.support.faults import delay_response
from tests.support.overrides import set_machine, set_resource, set_response, set_row
from tests.support.periods import build_recorded_call, list_section, replay_state
from tests.support.replay import load_recording, record_requests
from tests.support.scenarios import healthy_recording, power_scenario
from tests.support.transcripts import run_scenario

VM = "/nodes/pve1/qemu/100"
DISKS = "/nodes/pve1/disks/list"
LIVE_DISKS = f"{DISKS}?skipsmart=1"
BY_ID = "/dev/disk/by-id/"
SYSTEM_DISK = build_ssd_row("/dev/sda", "SYS1", wwn="0x5002538e00000001")
NAS_DISK = build_ssd_row("/dev/sdb", "NAS1")
NVME_DISK = build_ssd_row("/dev/nvme0n1", "FAST1", type="nvme")
LOOKUP = {"tool": "list_machines", "name": "100"}
WARNING = (
    "WARNING: Node pve1 does not list a disk that is passed through to VM 100 (web): /dev/sdb "
    "(scsi1). Without it, the VM cannot start again, so a reboot would leave it off. Run ls -l "
    "/dev/disk/by-id on pve1 to see whether the disk is gone or renamed."
)


def pass_through(drive="/dev/sdb", **options):
    return set_response(f"{VM}/config?current=1", {"onboot": 1, "scsi1": drive} | options)


def set_pending(**row):
    return set_response(f"{VM}/pending", [{"key": "scsi1"} | row])


def set_disks(*rows):
    return set_disk_list(*rows), set_response(LIVE_DISKS, list(rows))


def change_job(**options):
    """Change the healthy cluster's backup job, which includes all guests."""
    return set_row("/cluster/backup", "id", "backup-nightly", **options)


def list_warnings(answer):
    return [line for line in list_section(answer, "Problems") if "does not list" in line]


LOST_DISK = pass_through(), list_in_backup_job("qemu/100", "/dev/sdb"), *set_disks(SYSTEM_DISK)
LOST_OUTSIDE_JOBS = pass_through(), change_job(exclude="100"), *set_disks(SYSTEM_DISK)
JOB_VOLUMES = "/cluster/backup/backup-nightly/included_volumes"
in_cluster_wide_lists = pytest.mark.parametrize("tool", ["list_infrastructure", "list_storage"])


@pytest.mark.parametrize(
    "call",
    [
        LOOKUP,
        {"tool": "list_machines", "details": True},
        {"tool": "list_machines", "node": "pve1"},
        {"tool": "list_infrastructure"},
        {"tool": "list_storage"},
    ],
)
def test_each_list_warns_once_without_another_query_of_the_disks(ask, monkeypatch, call):
    urls = record_requests(monkeypatch)
    answer = ask(*LOST_DISK, **call)
    assert list_warnings(answer) == [WARNING]
    assert WARNING in answer.data.get("attention", answer.data["notes"])
    assert sum(DISKS in url for url in urls) == 1


def test_another_machines_lookup_has_no_warning(ask):
    assert not list_warnings(ask(*LOST_DISK, tool="list_machines", name="112"))


def test_a_vm_has_one_warning_for_all_its_lost_disks(ask):
    drives = pass_through(scsi2="/dev/sda", sata0="/dev/sdc")
    (warning,) = list_warnings(ask(*LOST_DISK, drives, **LOOKUP))
    assert "2 disks that are passed through to VM 100 (web): /dev/sdc (sata0), /dev/sdb" in warning


@pytest.mark.parametrize(
    "drive",
    [
        "/dev/sdb2",
        "/dev/sdaa",
        "/dev/nvme0n1p1",
        "/dev/sdb,backup=0",
        f"{BY_ID}ata-Example_NAS1,shared=1",
        "file=/dev/sdb,serial=SYS1",
        f"{BY_ID}ata-Example_NAS1",
        f"{BY_ID}ata-Example_NAS1-part1",
        f"{BY_ID}nvme-Example_NAS1_1",
        f"{BY_ID}nvme-eui.002538b000000001",
        f"{BY_ID}wwn-0x5002538e00000002",
        f"{BY_ID}scsi-35002538e00000002",
    ],
)
def test_each_kind_of_path_that_proxmox_lists_is_judged(ask, drive):
    assert list_warnings(ask(*LOST_DISK, pass_through(drive), **LOOKUP))


SATA = {"vendor": "ATA     "}
USB_ID = f"{BY_ID}usb-Example_Bridge_0001-0:0"


@pytest.mark.parametrize(
    "rows",
    [[NVME_DISK], [NVME_DISK, SYSTEM_DISK | SATA], [SYSTEM_DISK | SATA | {"serial": "unknown"}]],
)
def test_a_usb_id_is_lost_if_only_nvme_and_sata_disks_remain(ask, rows):
    assert list_warnings(ask(pass_through(USB_ID), *set_disks(*rows), **LOOKUP))


def test_a_failing_sata_disk_may_still_be_the_one_with_a_usb_id(ask):
    failing = NAS_DISK | SATA | {"health": "FAILED!"}
    answer = ask(pass_through(USB_ID), *set_disks(failing), **LOOKUP)
    assert "It may be passed through to VM 100" in answer.text


@pytest.mark.parametrize(
    ("path", "fields"),
    [
        ("/dev/sdb", {}),
        ("/dev/sdb3", {"health": "UNKNOWN"}),
        ("/dev/nvme0n1p2", NVME_DISK),
        (f"{BY_ID}ata-Example_NAS1-part1", {}),
        (f"{BY_ID}ata-Example_WD-WCC_1", {"serial": "WD-WCC_1"}),
        (f"{BY_ID}ata-Example", {"serial": "unknown"}),
        (f"{BY_ID}wwn-0x5000c500a1b2c3d4", {"serial": "unknown"}),
        (f"{BY_ID}nvme-Example_FAST1", NVME_DISK | {"by_id_link": f"{BY_ID}nvme-Example_FAST1_1"}),
        (f"{BY_ID}nvme-Example_fast_1_1", NVME_DISK | {"serial": "FAST/1"}),
        (f"{BY_ID}nvme-eui.002538b000000001", NVME_DISK | {"wwn": "eui.002538b000000001"}),
        (f"{BY_ID}nvme-nvme.1b36-4e56-00000001", NVME_DISK | {"wwn": "nvme.1b36-4e56-00000001"}),
        (f"{BY_ID}wwn-0x5000c500a1b2c3d40000000000000001", {"wwn": "0x5000c500a1b2c3d4"}),
        (f"{BY_ID}scsi-35000c500a1b2c3d4", {"serial": "5000c500a1b2c3d4"}),
        (f"{BY_ID}scsi-35000c500a1b2c3d4", {"wwn": "0x5000c500a1b2c3d4"}),
        (f"{BY_ID}scsi-35000c500a1b2c3d4", {"by_id_link": f"{BY_ID}scsi-35000c500a1b2c3d4"}),
        (USB_ID, {"by_id_link": f"{BY_ID}ata-Example_NAS1"}),
        (USB_ID, {"vendor": "Example "}),
        (f"{BY_ID}usb-ATA_Example_0001-0:0", SATA),
    ],
)
def test_there_is_no_warning_if_a_listed_disk_may_be_the_one(ask, path, fields):
    assert not list_warnings(ask(pass_through(path), *set_disks(NAS_DISK | fields), **LOOKUP))


@pytest.mark.parametrize(
    "drive",
    [
        "/dev/sdb,shared=1",
        "/dev/mmcblk0",
        "/dev/md0",
        "/dev/mapper/data",
        "/dev/zvol/tank/data",
        "/dev/loop5",
        "/dev/rbd0",
        "/dev/drbd1000",
        "/dev/disk/by-uuid/0A1B-2C3D",
        "/dev/disk/by-path/pci-0000:00:17.0-ata-2",
        f"{BY_ID}dm-name-data",
        f"{BY_ID}wwn-0x600140500000000aaaabbbbcccc00000",
        f"{BY_ID}scsi-3600140500000000aaaabbbbcccc00000",
        f"{BY_ID}ata-Example_DVD1,media=cdrom",
    ],
)
def test_a_device_that_proxmox_may_not_list_is_not_judged(ask, drive):
    assert not list_warnings(ask(*LOST_DISK, pass_through(drive), **LOOKUP))


def test_an_unused_disk_is_not_judged(ask):
    drives = pass_through("/dev/sda", unused0="/dev/sdb")
    assert not list_warnings(ask(*LOST_DISK, drives, **LOOKUP))


def test_a_stopped_vm_is_not_judged(ask):
    config = set_response(f"{VM}/config", {"scsi1": "/dev/sdb"})
    assert not list_warnings(ask(*LOST_DISK, config, set_machine("qemu/100", status="stopped")))


@in_cluster_wide_lists
def test_a_stopped_vm_in_a_manual_backup_is_not_judged(ask, tool):
    backup = set_machine("qemu/100", status="prelaunch", lock="backup")
    assert not list_warnings(ask(*LOST_OUTSIDE_JOBS, backup, tool=tool))


@in_cluster_wide_lists
def test_a_running_vm_keeps_its_warning_during_a_backup(ask, tool):
    backup = set_machine("qemu/100", status="running", lock="backup")
    assert list_warnings(ask(*LOST_OUTSIDE_JOBS, backup, tool=tool)) == [WARNING]


def test_a_vm_that_runs_only_for_its_backup_is_not_judged(monkeypatch):
    state = "vm-backups/during-stopped"
    machines = replay_state(monkeypatch, state, 0, tool="list_machines").data["machines"]
    (vm_id,) = (machine["vm_id"] for machine in machines if machine.get("runs_only_for_backup"))
    answer = replay_state(
        monkeypatch,
        state,
        0,
        set_response(f"/nodes/pve/qemu/{vm_id}/config?current=1", {"scsi1": "/dev/sdb"}),
        set_disk_list(SYSTEM_DISK, node="pve"),
        tool="list_machines",
        name=str(vm_id),
    )
    assert "on disk /dev/sdb" in answer.text
    assert not list_warnings(answer)


def test_a_container_is_not_judged(ask):
    config = set_response("/nodes/pve1/lxc/200/config?current=1", {"mp0": "/dev/sdb1,mp=/data"})
    assert not list_warnings(ask(*LOST_DISK, config, tool="list_machines", name="200"))


def test_a_vm_that_the_loss_has_frozen_is_judged(ask):
    assert list_warnings(ask(*LOST_DISK, set_resource("qemu/100", status="io-error"), **LOOKUP))


@pytest.mark.parametrize("call", [LOOKUP, {"tool": "list_storage"}])
@pytest.mark.parametrize(
    ("current", "change", "is_lost"),
    [
        ("/dev/sdb", {}, True),
        ("/dev/sdb", {"pending": "/dev/sdb,backup=0"}, True),
        ("/dev/sdb", {"delete": 1}, False),
        ("/dev/sdb", {"pending": "/dev/sda"}, False),
        ("/dev/sdb", {"pending": "local:100/vm-100-disk-1.qcow2"}, False),
        ("/dev/sda", {"pending": "/dev/sdb"}, True),
    ],
)
def test_the_drives_of_the_next_start_count(ask, call, current, change, is_lost):
    answer = ask(*LOST_DISK, pass_through(current), set_pending(value=current, **change), **call)
    assert list_warnings(answer) == [WARNING] * is_lost


def test_a_lookup_judges_a_first_disk_that_is_still_pending(ask):
    state = set_pending(pending="/dev/sdb"), *set_disks(SYSTEM_DISK)
    assert list_warnings(ask(*state, **LOOKUP)) == [WARNING]


def test_unread_pending_changes_do_not_excuse_the_loss(ask):
    answer = ask(*LOST_DISK, set_response(f"{VM}/pending", None, 500), **LOOKUP)
    assert list_warnings(answer) == [WARNING]


def test_an_empty_list_proves_nothing(ask):
    assert not list_warnings(ask(*LOST_DISK, *set_disks(), **LOOKUP))


@pytest.mark.parametrize("fault", [set_response(DISKS, None, 500), delay_response(DISKS, 60)])
def test_a_failed_list_is_a_gap_and_is_not_repeated(ask, monkeypatch, fault):
    urls = record_requests(monkeypatch)
    answer = ask(*LOST_DISK, fault, **LOOKUP)
    assert not list_warnings(answer)
    assert "passed-through disks" in " ".join(list_section(answer, "Not checked"))
    assert not any("skipsmart" in url for url in urls)


@pytest.mark.parametrize(
    "arguments", [{"name": "100"}, {"details": True}, {"node": "pve1", "details": True}]
)
@pytest.mark.parametrize("drive", ["/dev/sdb", f"{BY_ID}ata-Example_NAS1,shared=1"])
def test_a_list_with_details_waits_for_the_disks(ask, monkeypatch, arguments, drive):
    urls = record_requests(monkeypatch)
    state = *LOST_DISK, pass_through(drive, scsi0="local:disk"), delay_response(DISKS, 7)
    answer = ask(*state, tool="list_machines", **arguments)
    assert len(list_warnings(answer)) == 1
    assert not list_other_gaps(answer)
    assert sum(DISKS in url for url in urls) == 1


@pytest.mark.parametrize(
    ("arguments", "slow_node", "seconds"),
    [
        ({"name": "100"}, "pve1", 8),
        ({"name": "112"}, "pve1", 1),
        ({"details": True}, "pve2", 1),
        ({"node": "pve1"}, "pve1", 3),  # too many machines for details
    ],
)
def test_only_passed_through_disks_prolong_the_wait(monkeypatch, arguments, slow_node, seconds):
    slow_list = delay_response(f"/nodes/{slow_node}/disks/list", 20)
    server = LongRunningServer(monkeypatch, *LOST_DISK, slow_list)
    notes = " ".join(server.client.get_all_machines(**arguments).notes)
    assert seconds < server.cluster.clock.now < seconds + 1
    assert "still being read" in notes
    assert "no response" not in notes
    assert LIVE_DISKS not in server.disk_queries


@pytest.mark.parametrize("arguments", [{}, {"details": True}])
def test_no_list_is_requested_while_lvm_may_hang(monkeypatch, arguments):
    recorded = build_recorded_call("dead-disk/grey").recorded["before"]
    vms = [{"vmid": 900, "name": "nas", "status": "running"}]
    state = (
        set_response("/nodes/pve/qemu", recorded["/nodes/pve/qemu"]["data"] + vms),
        set_response("/nodes/pve/qemu/900/config?current=1", {"scsi1": "/dev/sdz"}),
    )
    urls = record_requests(monkeypatch)
    answer = replay_state(
        monkeypatch, "dead-disk/grey", -1, *state, tool="list_machines", **arguments
    )
    assert not any("/disks/list" in url for url in urls)
    assert not list_warnings(answer)
    (gap,) = (line for line in list_section(answer, "Not checked") if "passed-through" in line)
    assert "could hang" in gap


class LongRunningServer:
    """A client whose cluster changes between its calls."""

    def __init__(self, patch, *state):
        self.cluster = ChangingCluster(healthy_recording(*state))
        self.cluster.start(patch)
        self.urls = record_requests(patch)
        self.client = new_client()

    def change(self, *state, seconds=30):
        self.cluster.clock.sleep(seconds)
        self.cluster.change_to(healthy_recording(*state))
        self.urls.clear()

    def look_up(self):
        return self.client.get_all_machines(name="100").notes

    @property
    def disk_queries(self):
        return [url.partition("/api2/json")[2] for url in self.urls if "/disks/list" in url]


def test_a_cached_list_is_confirmed_and_the_warning_ends_with_the_repair(monkeypatch):
    server = LongRunningServer(monkeypatch, *LOST_DISK)
    assert WARNING in server.look_up()
    server.change(*LOST_DISK)
    assert WARNING in server.look_up()
    assert server.disk_queries == [LIVE_DISKS]
    assert not any(url.endswith("/disks/lvm") for url in server.urls)
    server.change(*LOST_DISK, *set_disks(SYSTEM_DISK, NAS_DISK))
    assert WARNING not in server.look_up()
    assert server.disk_queries == [LIVE_DISKS]


@pytest.mark.parametrize(("response", "is_gap"), [(([],), False), ((None, 500), True)])
def test_an_unconfirmed_suspicion_is_no_warning(monkeypatch, response, is_gap):
    server = LongRunningServer(monkeypatch, *LOST_DISK)
    server.look_up()
    server.change(*LOST_DISK, set_response(LIVE_DISKS, *response))
    notes = server.look_up()
    assert WARNING not in notes
    assert ("Not checked: passed-through disks" in " ".join(notes)) is is_gap


def test_a_loss_shows_once_list_storage_has_renewed_the_list(monkeypatch):
    server = LongRunningServer(monkeypatch, *LOST_DISK, *set_disks(SYSTEM_DISK, NAS_DISK))
    server.look_up()
    server.change(*LOST_DISK, seconds=601)
    assert WARNING not in server.look_up()
    assert not server.disk_queries
    assert WARNING in server.client.get_all_storage().notes
    assert WARNING in server.look_up()


def keep_only_vm_100(recorded):
    """Make the cluster so small that a list without arguments has details."""
    for path, response in recorded["before"].items():
        if path == "/cluster/resources" or path.endswith(("/qemu", "/lxc")):
            response["data"] = [row for row in response["data"] if row.get("vmid", 100) == 100]


def test_a_short_list_without_arguments_warns_without_a_smart_query(monkeypatch):
    server = LongRunningServer(monkeypatch, *LOST_DISK, keep_only_vm_100)
    assert WARNING in server.client.get_all_machines().notes
    assert server.disk_queries == [LIVE_DISKS]
    server.change(*LOST_DISK, *set_disks(SYSTEM_DISK, NAS_DISK), keep_only_vm_100)
    assert WARNING not in server.client.get_all_machines().notes
    server.client.get_all_machines()
    assert server.disk_queries == [LIVE_DISKS]


def test_a_short_list_without_arguments_does_not_scan_healthy_disks_again(monkeypatch):
    state = *LOST_DISK, *set_disks(SYSTEM_DISK, NAS_DISK), keep_only_vm_100
    server = LongRunningServer(monkeypatch, *state)
    server.client.get_all_machines()
    server.change(*state, seconds=3600)
    assert WARNING not in server.client.get_all_machines().notes
    assert not server.disk_queries


@pytest.mark.parametrize("health", ["PASSED", "FAILED!"])
def test_a_short_list_without_arguments_knows_what_list_storage_has_found(monkeypatch, health):
    state = *LOST_DISK, keep_only_vm_100
    server = LongRunningServer(monkeypatch, *state, *set_disks(SYSTEM_DISK, NAS_DISK))
    server.client.get_all_machines()
    server.change(*state, *set_disks(SYSTEM_DISK | {"health": health}))
    assert WARNING in server.client.get_all_storage().notes
    assert WARNING in server.client.get_all_machines().notes


@pytest.mark.parametrize(("seconds", "queries"), [(30, []), (7 * 3600, [LIVE_DISKS])])
def test_a_short_list_without_arguments_uses_the_cached_list(monkeypatch, seconds, queries):
    state = *LOST_DISK, *set_disks(SYSTEM_DISK, NAS_DISK), keep_only_vm_100
    server = LongRunningServer(monkeypatch, *state)
    server.look_up()
    server.change(*state, seconds=seconds)
    assert WARNING not in server.client.get_all_machines().notes
    assert server.disk_queries == queries


SLOW_LISTS = [delay_response(f"/nodes/pve{number}/disks/list", 20) for number in (1, 2, 3)]


@pytest.mark.parametrize("call", ["lookup", "overview", "storage"])
def test_a_warning_stays_while_the_full_list_is_slow(monkeypatch, call):
    state = *LOST_DISK, keep_only_vm_100, *SLOW_LISTS
    server = LongRunningServer(monkeypatch, *state)
    assert WARNING in server.client.get_all_machines().notes
    server.change(*state)
    if call == "overview":
        overview = server.client.get_overview()
        lines = overview.attention + overview.not_seen
    else:
        lines = server.look_up() if call == "lookup" else server.client.get_all_storage().notes
    assert WARNING in lines
    (gap,) = (line for line in lines if "disk health" in line)
    assert "passed-through disks" not in gap


def test_a_warning_stays_while_the_list_that_gave_it_is_renewed(monkeypatch):
    server = LongRunningServer(monkeypatch, *LOST_DISK)
    assert WARNING in server.client.get_all_storage().notes
    server.change(*LOST_DISK, *SLOW_LISTS, seconds=601)
    assert WARNING in server.client.get_all_storage().notes
    server.change(*LOST_DISK, *SLOW_LISTS, *set_disks(SYSTEM_DISK, NAS_DISK), seconds=1)
    assert WARNING not in server.look_up()


def test_one_call_during_a_hang_of_lvm_does_not_end_the_checks(monkeypatch):
    state = *LOST_DISK, keep_only_vm_100
    hang = []
    for path in DISKS, LIVE_DISKS, "/nodes/pve1/disks/lvm", "/nodes/pve1/disks/lvmthin":
        hang += set_response(path, None, 596, "Connection timed out"), delay_response(path, 30)
    server = LongRunningServer(monkeypatch, *state)
    server.client.get_all_machines()
    server.change(*state, *hang, seconds=120)
    server.client.get_overview()
    server.change(*state, *hang, seconds=60)
    server.change(*state, seconds=900)
    notes = server.client.get_all_storage().notes
    assert WARNING in notes
    assert "Not checked" not in " ".join(notes)


def test_a_warning_stays_after_the_full_list_has_failed(monkeypatch):
    state = *LOST_DISK, keep_only_vm_100
    server = LongRunningServer(monkeypatch, *state, *set_disks(SYSTEM_DISK, NAS_DISK))
    server.client.get_all_machines()
    server.change(*state)
    assert WARNING in server.client.get_all_storage().notes
    server.change(*state, set_response(DISKS, None, 500), seconds=601)
    assert "Not checked: disk health" in " ".join(server.client.get_all_storage().notes)
    assert WARNING in server.client.get_all_machines().notes


@pytest.fixture
def read_advice(ask):
    """Provide a function that returns what a reboot of pve1 would do to VM 100."""

    def read_advice(*state):
        answer = ask(*LOST_DISK, *state, tool="list_machines", node="pve1")
        lines = list_section(answer, "If pve1 is rebooted")
        return [line for line in lines if "VM 100" in line and "migrating" not in line]

    return read_advice


def test_the_advice_on_the_nodes_reboot_does_not_promise_a_restart(read_advice):
    line = (
        "After the reboot, VM 100 (web) may not start because of a passed-through disk that pve1 "
        "does not list."
    )
    assert read_advice() == [line]
    assert line in read_advice(set_resource("qemu/100", hastate="started"))
    (healthy,) = read_advice(*set_disks(SYSTEM_DISK, NAS_DISK))
    assert healthy.startswith("Rebooting pve1 stops and then tries to restart")


UNCHECKED = (
    "Whether pve1 can restart VM 100 (web) depends on passed-through disks that were not checked."
)
FAILED_LIST = set_response(DISKS, None, 500)


@pytest.mark.parametrize("fault", [FAILED_LIST, delay_response(DISKS, 20), set_disk_list()])
def test_the_advice_promises_no_restart_without_the_list(read_advice, fault):
    assert read_advice(fault) == [UNCHECKED]
    assert UNCHECKED in read_advice(fault, set_resource("qemu/100", hastate="started"))


def test_the_advice_needs_no_list_for_other_vms(read_advice):
    (not_judged,) = read_advice(FAILED_LIST, pass_through("/dev/md0"))
    assert not_judged.startswith("Rebooting pve1 stops and then tries to restart")
    (stays_off,) = read_advice(FAILED_LIST, pass_through(onboot=0))
    assert stays_off.endswith("Start at boot is off.")


def test_the_advice_names_both_unread_thin_pools_and_unchecked_disks(read_advice):
    storage = {"type": "lvmthin", "content": "images", "active": 1, "used": 1, "total": 100}
    thin_pools, disks = read_advice(
        FAILED_LIST,
        set_response("/nodes/pve1/disks/lvmthin", None, 500),
        set_row("/nodes/pve1/storage", "storage", "thin", **storage),
        pass_through(scsi0="thin:vm-100-disk-0"),
    )
    assert "depends on thin pools that were not read" in thin_pools
    assert disks == UNCHECKED


@pytest.mark.parametrize(
    ("listed", "is_checked"), [((SYSTEM_DISK, NAS_DISK), True), ((SYSTEM_DISK,), False)]
)
def test_a_cached_list_is_a_check_unless_its_confirmation_fails(monkeypatch, listed, is_checked):
    state = *LOST_DISK, *set_disks(*listed)
    server = LongRunningServer(monkeypatch, *state)
    server.look_up()
    server.change(*state, set_response(LIVE_DISKS, None, 500))
    notes = " ".join(server.client.get_all_machines(node="pve1").notes)
    assert (UNCHECKED not in notes) is is_checked


@in_cluster_wide_lists
@pytest.mark.parametrize("volume", ["/dev/sdb", "/srv/films", "local:100/vm-100-disk-0.qcow2"])
@pytest.mark.usefixtures("no_guest_searches")
def test_the_configuration_of_a_vm_in_a_job_is_read_only_if_the_job_shows_a_device(
    ask, monkeypatch, tool, volume
):
    urls = record_requests(monkeypatch)
    disks = set_disks(SYSTEM_DISK)
    ask(pass_through(), *disks, list_in_backup_job("qemu/100", "local:disk"), tool=tool)
    usual = set(urls)
    ask(pass_through(), *disks, list_in_backup_job("qemu/100", volume), tool=tool)
    added = {url.partition("/api2/json")[2] for url in set(urls) - usual if "/qemu/" in url}
    assert added == ({f"{VM}/config?current=1", f"{VM}/pending"} if "/dev" in volume else set())


@in_cluster_wide_lists
def test_a_vm_whose_disks_are_all_excluded_from_its_job_is_judged(ask, tool):
    volume = {"id": "100:scsi1", "name": "/dev/sdb", "included": 0}
    volumes = {"children": [{"id": 100, "type": "qemu", "name": "web", "children": [volume]}]}
    state = pass_through("/dev/sdb,backup=0"), set_response(JOB_VOLUMES, volumes)
    assert list_warnings(ask(*state, *set_disks(SYSTEM_DISK), tool=tool)) == [WARNING]


@in_cluster_wide_lists
def test_two_vms_on_one_node_each_have_their_own_warning(ask, tool):
    other_vm = (
        set_response("/nodes/pve1/qemu/112/config?current=1", {"sata2": "/dev/sdc"}),
        list_in_backup_job("qemu/112", "/dev/sdc"),
    )
    first, second = list_warnings(ask(*LOST_DISK, *other_vm, tool=tool))
    assert first == WARNING
    assert "a disk that is passed through to VM 112" in second
    assert ": /dev/sdc (sata2)." in second


@in_cluster_wide_lists
@pytest.mark.parametrize(("reason", "is_gap"), [("pool 'lab' does not exist", False), ("", True)])
def test_a_job_whose_pool_was_deleted_is_no_gap(ask, tool, reason, is_gap):
    job = change_job(all=0, pool="lab"), set_response(JOB_VOLUMES, None, 500, reason)
    answer = ask(*LOST_DISK, *job, tool=tool)
    assert list_warnings(answer) == [WARNING]
    assert ("passed-through disks" in " ".join(list_section(answer, "Not checked"))) is is_gap


@in_cluster_wide_lists
@pytest.mark.parametrize(
    "jobs",
    [
        change_job(exclude="100"),
        change_job(enabled=0),
        change_job(node="pve2"),
        set_response("/cluster/backup", []),
        set_response("/cluster/backup", None, 500),
    ],
    ids=["excluded", "disabled", "other node", "no job", "unread"],
)
def test_a_vm_that_no_enabled_job_includes_is_judged(ask, monkeypatch, tool, jobs):
    urls = record_requests(monkeypatch)
    answer = ask(pass_through(), jobs, *set_disks(SYSTEM_DISK), tool=tool)
    assert list_warnings(answer) == [WARNING]
    assert sum(DISKS in url for url in urls) == 1


def test_a_warning_stays_when_the_vm_is_added_to_a_job(monkeypatch):
    others = set_response(JOB_VOLUMES, {"children": [{"id": 112, "type": "qemu"}]})
    server = LongRunningServer(monkeypatch, *LOST_OUTSIDE_JOBS, others)
    assert WARNING in server.client.get_all_storage().notes
    server.change(*LOST_OUTSIDE_JOBS, change_job(exclude=""))
    assert WARNING in server.client.get_all_storage().notes
    assert WARNING in server.client.get_overview().attention
    assert not any("included_volumes" in url for url in server.urls)


def test_the_vms_of_two_jobs_are_all_inside_jobs(ask, monkeypatch):
    urls = record_requests(monkeypatch)
    first_job = change_job(exclude="100,112")
    second_job = list_in_backup_job("qemu/112", "local:112/vm-112-disk-0.qcow2")
    answer = ask(*LOST_OUTSIDE_JOBS, first_job, second_job, tool="list_storage")
    assert list_read_configs(urls) == {100}
    assert list_warnings(answer) == [WARNING]


def add_vms_outside_jobs(running, stopped):
    """Add VMs from ID 1000 on to pve1. Apart from VM 100, only they are in no backup job."""
    statuses = dict(enumerate(["running"] * running + ["stopped"] * stopped, 1000))
    overrides = [change_job(exclude=",".join(map(str, [100, *statuses])))]
    for vm_id, status in statuses.items():
        row = {"vmid": vm_id, "name": f"vm{vm_id}", "status": status}
        overrides.append(set_resource(f"qemu/{vm_id}", type="qemu", node="pve1", **row))
        overrides.append(set_row("/nodes/pve1/qemu", "vmid", vm_id, **row))
    return overrides


def list_read_configs(urls):
    return {int(url.split("/")[-2]) for url in urls if url.partition("?")[0].endswith("/config")}


@pytest.mark.parametrize(
    ("running", "stopped", "read_count"), [(9, 20, 30), (9, 21, 10), (29, 5, 30), (30, 0, 0)]
)
def test_at_most_30_vms_outside_jobs_are_read(ask, monkeypatch, running, stopped, read_count):
    urls = record_requests(monkeypatch)
    answer = ask(*LOST_OUTSIDE_JOBS, *add_vms_outside_jobs(running, stopped), tool="list_storage")
    assert len(list_read_configs(urls)) == read_count
    assert list_warnings(answer) == [WARNING] * bool(read_count)
    assert not list_section(answer, "Not checked")


def test_only_the_vms_of_nodes_with_a_list_of_disks_are_searched(ask, monkeypatch):
    urls = record_requests(monkeypatch)
    failed_list = set_response("/nodes/pve2/disks/list", None, 500)
    ask(*LOST_OUTSIDE_JOBS, change_job(enabled=0), failed_list, tool="list_storage")
    # pve1 also has template 900 and containers.
    assert list_read_configs(urls) == {*range(100, 109), 112}


def test_without_pvestatd_only_a_node_with_a_list_of_disks_is_asked_for_its_vms(ask, monkeypatch):
    urls = record_requests(monkeypatch)
    silent = (set_row("/nodes", "node", node, status="unknown") for node in ("pve1", "pve2"))
    stopped = set_row("/nodes/pve1/services", "service", "pvestatd", **{"active-state": "inactive"})
    unknown_vm = set_resource("qemu/100", status="unknown")
    answer = ask(*LOST_OUTSIDE_JOBS, *silent, stopped, unknown_vm, tool="list_storage")
    assert list_warnings(answer) == [WARNING]
    assert not any("/nodes/pve2/qemu" in url for url in urls)


@pytest.mark.parametrize("state", [LOST_OUTSIDE_JOBS, LOST_DISK])
def test_list_storage_does_not_request_the_tasks_for_the_search(ask, monkeypatch, state):
    urls = record_requests(monkeypatch)
    assert list_warnings(ask(*state, tool="list_storage")) == [WARNING]
    assert not any("/cluster/tasks" in url for url in urls)


def test_list_storage_does_not_search_for_disks_if_no_node_has_listed_any(ask, monkeypatch):
    urls = record_requests(monkeypatch)
    ask(*LOST_DISK, *SLOW_LISTS, tool="list_storage")
    assert any(url.endswith(DISKS) for url in urls)
    assert not any("included_volumes" in url or f"{VM}/pending" in url for url in urls)


def test_a_reboot_is_sent_without_reading_the_disks(monkeypatch):
    recorded = load_recording("vm-reboot")
    node, vm_id = recorded["action"]["node"], recorded["action"]["vm_id"]
    set_response(f"/nodes/{node}/qemu/{vm_id}/config?current=1", {"scsi1": "/dev/sdb"})(recorded)
    set_disk_list(SYSTEM_DISK, node=node)(recorded)
    answer, replay = run_scenario(power_scenario("", recorded), monkeypatch)
    assert answer.data["finished"]
    assert len(replay.posts) == 1
    assert not any("/disks/" in path for path in replay.source_by_path)


DISKS_OF_9_3 = set_disks(SYSTEM_DISK | {"transport": "sata"})
NVME_EUI = f"{BY_ID}nvme-eui.0025385b01234567"


@pytest.mark.parametrize("drive", [f"{NVME_EUI},shared=1", f"{BY_ID}nvme-uuid.1b36c0de-0001"])
def test_on_9_3_an_nvme_disk_that_looks_remote_gets_no_warning(ask, drive):
    assert not list_warnings(ask(pass_through(drive), *DISKS_OF_9_3, **LOOKUP))
    (warning,) = list_warnings(ask(pass_through(drive), *set_disks(SYSTEM_DISK), **LOOKUP))
    assert "Without it, the VM cannot start again" in warning


@pytest.mark.parametrize("drive", [NVME_EUI, "/dev/nvme1n1"])
def test_on_9_3_another_nvme_disk_is_lost_only_if_it_is_local(ask, drive):
    (warning,) = list_warnings(ask(pass_through(drive), *DISKS_OF_9_3, **LOOKUP))
    assert "If this disk is local, the VM cannot start again" in warning


def test_on_9_3_other_disks_are_lost_as_before(ask):
    assert list_warnings(ask(pass_through(), *DISKS_OF_9_3, **LOOKUP)) == [WARNING]
