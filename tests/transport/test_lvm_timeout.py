"""Test a disk that blocks LVM on Proxmox VE 9.3, whose status commands give up after 15 s."""

from functools import partial

import pytest

from tests.support.changing_cluster import new_client
from tests.support.dead_mount import CALLS
from tests.support.faults import delay_response
from tests.support.faulty_host import start_faulty_host
from tests.support.overrides import set_response, set_row, set_storage

STORAGES = "/nodes/pve/storage"
THIN_POOLS = "/nodes/pve/disks/lvmthin"
INACTIVE = 'WARNING: Storage "local-lvm" (lvmthin) is inactive on pve.'
BLOCKED = (
    f"{INACTIVE} A disk may be blocking LVM on pve, which makes even healthy LVM storages "
    "inactive. Run journalctl -k on pve."
)
REPAIR = (
    f"{INACTIVE} Run pvesm status on pve. If the thin pool has failed its check, repair it as "
    "lvmthin(7) describes."
)
FAILED_CHECK = (
    set_storage("local-lvm", active=0, status="unknown"),
    set_response(THIN_POOLS, [{"vg": "pve", "lv": "data", "lv_state": "-"}]),
)


@pytest.fixture
def start_host(monkeypatch):
    return partial(start_faulty_host, monkeypatch, has_lvm_timeout=True)


def test_new_servers_take_no_worker_once_the_figures_of_lvm_have_expired(start_host):
    host, _ = start_host()
    host.hang("lvs")
    host.clock.sleep(600)
    for call in CALLS:
        call(new_client())
    assert host.hung == []
    assert BLOCKED in new_client().get_overview().attention


def test_an_earlier_call_takes_one_worker_and_the_server_recovers(start_host):
    host, client = start_host()
    host.hang("lvs")
    for _ in range(4):
        assert BLOCKED in client.get_all_storage().notes
        host.clock.sleep(100)
    assert host.hung == [THIN_POOLS]

    host.recover()
    host.clock.sleep(10)
    report = client.get_all_storage()
    assert report.disks
    assert report.notes == new_client().get_all_storage().notes


def test_cached_thin_pools_do_not_bring_back_the_advice_to_repair(start_host):
    host, client = start_host()
    client.get_all_storage()
    host.hang("lvs")
    host.clock.sleep(20)
    assert BLOCKED in client.get_all_storage().notes
    assert host.hung == []


def test_a_list_that_has_given_up_on_lvm_allows_no_later_scan(start_host):
    host, client = start_host(delay_response("/nodes/pve/disks/zfs/tank", 20))
    host.hang("lvs")
    host.clock.sleep(600)
    client.get_all_storage()
    assert host.hung == []


@pytest.mark.parametrize("seconds", [0, 2])
def test_a_thin_pool_that_has_failed_its_check_is_still_read(start_host, seconds):
    _, client = start_host(*FAILED_CHECK, delay_response(STORAGES, seconds))
    report = client.get_all_storage()
    assert REPAIR in report.notes
    assert report.disks
    assert "Not checked" not in " ".join(report.notes)


def test_a_slow_list_does_not_withhold_the_scans_while_another_lvm_storage_works(start_host):
    other = set_storage("usb", type="lvm")
    _, client = start_host(*FAILED_CHECK, other, delay_response(STORAGES, 14))
    for _ in range(2):
        report = client.get_all_storage()
        assert REPAIR in report.notes
        assert report.disks


def test_a_healthy_overview_sends_one_storage_list(start_host):
    host, client = start_host()
    client.get_overview()
    assert len(host.requests_to(STORAGES)) == 1


def test_a_node_without_any_storage_report_is_not_suspected(start_host):
    host, client = start_host(delay_response(STORAGES, 6))
    host.stop_pvestatd()
    host.clock.sleep(600)
    assert client.get_all_storage().disks


def test_a_list_that_is_only_slowed_by_a_nas_clears_the_suspicion(start_host):
    host, client = start_host(*FAILED_CHECK, delay_response(STORAGES, 8))
    client.get_all_storage()
    host.clock.sleep(600)
    report = client.get_all_storage()
    assert REPAIR in report.notes
    assert report.disks


def test_an_earlier_quick_list_does_not_excuse_a_later_hang(start_host):
    host, client = start_host(*FAILED_CHECK)
    client.get_all_storage()
    host.hang("lvs")
    host.clock.sleep(900)
    assert BLOCKED in client.get_overview().attention
    assert host.hung == []


def test_a_list_that_this_call_has_received_needs_no_second_one(start_host):
    host, client = start_host(*FAILED_CHECK, delay_response(STORAGES, 5.5))
    for _ in range(4):
        assert REPAIR in client.get_all_storage().notes
        host.clock.sleep(30)


@pytest.mark.parametrize(
    ("version", "is_suspected"),
    [("8.4.21", False), ("9.1.2", False), ("9.2.11", True), ("10.0.1", True), (None, True)],
)
def test_a_release_without_the_timeout_keeps_its_disk_health(start_host, version, is_suspected):
    def delay_storage_lists(recorded):
        for path, response in recorded["before"].items():
            if path.partition("?")[0] == STORAGES:
                response["seconds"] = 14

    def set_version(recorded):
        status = recorded["before"]["/nodes/pve/status"]["data"]
        status["pveversion"] = version and f"pve-manager/{version}/9d436f37a0ac4172"

    _, client = start_host(
        set_version,
        set_storage("local-lvm", active=0, status="unknown"),
        set_response(THIN_POOLS, []),
        delay_storage_lists,
        set_row("/nodes/pve/disks/list", "devpath", "/dev/sda", health="FAILED!"),
    )
    problems = " ".join(client.get_overview().attention)
    assert ("blocking LVM" in problems) is is_suspected
    assert ('SMART status "FAILED!"' in problems) is not is_suspected
