"""Test what is sent and said if a disk blocks LVM, or pvedaemon's workers are stuck."""

from functools import partial

import pytest

from src.transport import reader
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.dead_mount import CALLS, DROPPED
from tests.support.faults import delay_response
from tests.support.faulty_host import start_faulty_host
from tests.support.overrides import set_response, set_storage
from tests.support.periods import build_recorded_call, list_section, replay_state

LVM_QUERIES = ("/disks/list", "/disks/lvm", "/disks/lvmthin")
THIN_POOLS = "/nodes/pve/disks/lvmthin"
RELOAD = "If both are running, API workers may be stuck: run systemctl reload pvedaemon."


@pytest.fixture
def start_host(monkeypatch):
    return partial(start_faulty_host, monkeypatch)


def has_scanned_lvm(host):
    return any(request.path.endswith(LVM_QUERIES) for request in host.exchanges)


@pytest.mark.parametrize("call", CALLS)
def test_a_healthy_directory_does_not_let_a_new_server_scan_lvm(monkeypatch, call):
    host = ChangingCluster(build_recorded_call("dead-disk/grey").recorded)
    host.start(monkeypatch)
    call(new_client())
    assert not has_scanned_lvm(host)


@pytest.mark.parametrize(
    ("age", "has_lvm", "state", "is_withheld"),
    [
        (80, True, "active", False),
        (100, True, "active", True),
        (400, True, "active", True),
        (400, True, "inactive", False),
        (400, False, "active", False),
    ],
)
def test_lvm_is_not_scanned_while_pvestatd_is_stalled(start_host, age, has_lvm, state, is_withheld):
    host, client = start_host(has_lvm=has_lvm)
    host.node_report = host.storage_report = -age
    host.service_state = state
    gaps = [line for line in client.get_overview().not_seen if "disk health" in line]
    assert has_scanned_lvm(host) is not is_withheld
    assert any("not requested" in line for line in gaps) is is_withheld


def test_a_slow_node_status_does_not_keep_the_thin_pools_unread(monkeypatch):
    slow = delay_response("/nodes/pve/status", 6)
    answer = replay_state(monkeypatch, "lost-nas/nas-late-up", -1, slow, tool="list_infrastructure")
    assert "thin pools" not in " ".join(answer.data["not_seen"])


def test_an_expired_report_withholds_lvm_queries_without_the_node_status(start_host):
    host, client = start_host()
    host.node_report = host.storage_report = -400
    host.lose("/nodes/pve/status", {"status": 500, "reason": ""})
    client.get_all_storage()
    assert not has_scanned_lvm(host)


def test_the_storages_of_guests_are_read_during_a_nas_outage(start_host):
    host, client = start_host()
    host.hang("mount")
    host.clock.sleep(200)
    notes = " ".join(client.get_all_machines(name="100").notes)
    assert host.requests_to("/nodes/pve/storage")
    assert "may be hanging" not in notes
    assert host.hung == []


@pytest.mark.parametrize("state", ["early", "grey"])
@pytest.mark.parametrize("storage_type", ["lvmthin", "zfspool"])
def test_a_disk_is_a_candidate_on_a_node_with_lvm(monkeypatch, state, storage_type):
    def change_types(recorded):
        for path, response in recorded["before"].items():
            if path.startswith("/cluster/resources"):
                for row in response["data"]:
                    if row.get("plugintype") == "lvmthin":
                        row["plugintype"] = storage_type

    hanging = delay_response(THIN_POOLS, 60)  # the recorded response is from before the fault
    text = replay_state(monkeypatch, f"dead-disk/{state}", 0, change_types, hanging).text
    if (state, storage_type) == ("early", "lvmthin"):  # the storage list is not sent
        assert "WARNING: Disk queries timed out on pve, so a disk or pool may be hanging" in text
    else:
        assert 'network storage "nas"' in text
        assert ('"nas"; a disk that blocks LVM.' in text) is (storage_type == "lvmthin")


def test_lvm_is_no_candidate_if_its_storage_has_just_been_read(start_host):
    config = set_response("/nodes/pve/lxc/201/config", {"mp0": "/mnt/usb/films,mp=/a"})
    host, client = start_host(config)
    host.hang("mount")
    host.clock.sleep(60)
    notes = " ".join(client.get_all_machines(name="201").notes)
    assert "may be hanging" in notes
    assert "blocks LVM" not in notes


def test_the_reload_is_advised_if_all_workers_are_stuck(start_host):
    host, client = start_host()
    host.hung = ["another client's request"] * 3
    for _ in range(2):  # the second call withholds the list of ZFS pools
        problem = client.get_overview().attention[0]
        assert problem.startswith("CRITICAL: Node pve is not responding")
        assert problem.endswith(RELOAD)
        host.clock.sleep(100)
    assert len(host.requests_to("/nodes/pve/disks/zfs")) == 1


def test_the_reload_is_not_advised_for_a_node_that_may_be_off(ask):
    unreachable = set_response("/nodes/pve3/status", None, 595, "No route to host")
    members = set_response("/cluster/status", [{"type": "node", "name": "pve3", "online": 0}])
    problem = list_section(ask(unreachable, members), "Problems")[0]
    assert problem.endswith("Run systemctl status pveproxy pvedaemon on pve3.")


@pytest.mark.parametrize("pause", [100, 1], ids=["withheld", "waiting"])
def test_a_request_that_was_not_sent_is_no_timeout_of_the_node(start_host, pause):
    host, client = start_host(delay_response("/nodes/pve/lxc", 2.5))
    host.hang("lvs")
    for path in ("disks/lvmthin", "storage"):
        host.clock.submit(client.api.get, f"nodes/pve/{path}")
    host.clock.sleep(pause)
    problems = " ".join(client.get_overview().attention)
    assert not host.requests_to("/nodes/pve/disks/zfs")
    assert "not responding" not in problems
    assert "may be hanging" in problems


def test_a_lost_list_of_pools_is_no_timeout_of_the_node_in_later_calls(start_host):
    host, client = start_host(delay_response("/nodes/pve/lxc", 2.5))
    host.fail("/disks/zfs")
    client.get_all_storage()
    host.clock.sleep(100)
    assert "not responding" not in " ".join(client.get_overview().attention)
    assert len(host.requests_to("/nodes/pve/disks/zfs")) == 1


@pytest.mark.parametrize("reason", ["No route to host", "status code 595"])
def test_the_reload_is_not_advised_if_no_connection_was_made(ask, reason):
    problem = ask(set_response("/nodes/pve3/status", None, 595, reason)).data["attention"][0]
    assert "online in the cluster" in problem
    assert RELOAD not in problem


@pytest.mark.parametrize("is_cached", [True, False])
def test_only_a_new_scan_clears_lvm(start_host, is_cached):
    host, client = start_host()
    if is_cached:
        client.get_overview()
        host.clock.sleep(20)
    host.hang("mount")
    problems = " ".join(client.get_overview().attention)
    assert "may be hanging" in problems
    assert ("blocks LVM" in problems) is is_cached


def test_a_question_about_one_machine_on_a_grey_node_sends_no_storage_list(monkeypatch):
    host = ChangingCluster(build_recorded_call("dead-disk/grey-one-machine").recorded)
    host.start(monkeypatch)
    new_client().get_all_machines(name="web")
    assert not host.requests_to("/nodes/pve/storage")


@pytest.mark.parametrize(
    ("has_lvm", "state", "shared", "is_withheld"),
    [
        (True, "active", 1, True),
        (True, "active", 0, True),
        (True, "inactive", 1, False),
        (False, "active", 1, False),
    ],
)
def test_a_local_storage_on_a_grey_node_is_at_most_a_gap(
    start_host, has_lvm, state, shared, is_withheld
):
    shares = (set_storage(name, shared=shared) for name in ("nas", "smb"))
    host, client = start_host(*shares, has_lvm=has_lvm)
    host.node_report = host.storage_report = -400
    host.service_state = state
    notes = " ".join(client.get_all_machines(name="100").notes)
    assert bool(host.requests_to("/nodes/pve/storage")) is not is_withheld
    assert ("storage status, thin pools: not requested" in notes) is is_withheld
    assert "may be hanging" not in notes


def test_a_machine_on_a_share_of_a_grey_node_gets_the_warning(start_host):
    host, client = start_host()
    host.node_report = host.storage_report = -400
    assert "may be hanging" in " ".join(client.get_all_machines(name="102").notes)


@pytest.mark.parametrize("has_mounts", [True, False])
def test_disabling_is_offered_only_for_a_mount(start_host, has_mounts):
    san = [set_storage(name, type="lvm", shared=1) for name in ("nas", "smb", "usb")]
    host, client = start_host(*([] if has_mounts else san))
    host.node_report = host.storage_report = -400
    (problem,) = (line for line in client.get_overview().attention if "may be hanging" in line)
    assert "first bring it back." in problem
    assert ("If it is a network mount, you can disable" in problem) is has_mounts


@pytest.mark.parametrize("age", [0, 100], ids=["read", "withheld"])
def test_no_restart_is_promised_on_a_thin_pool_that_was_not_read(start_host, age):
    host, client = start_host()
    host.node_report = host.storage_report = -age
    notes = " ".join(client.get_all_machines(node="pve").notes)
    assert notes.count("depends on thin pools that were not read") == bool(age)
    assert ("Rebooting pve stops and then tries to restart VM 100" in notes) is not bool(age)


def test_pending_sectors_stay_known_while_the_disk_list_is_withheld(start_host):
    smart = "/nodes/pve/disks/smart?disk=/dev/sda"
    attributes = [{"name": "Current_Pending_Sector", "raw": "48"}]
    host, client = start_host(set_response(smart, {"attributes": attributes}))
    client.get_overview()
    client.get_overview()
    host.hang("mount")
    host.clock.sleep(700)
    assert "48 pending sectors" in " ".join(client.get_all_storage().notes)
    assert "48 pending sectors" in " ".join(client.get_overview().attention)
    assert len(host.requests_to("/nodes/pve/disks/list")) == 1
    host.recover()
    host.before[smart]["data"]["attributes"] = []
    assert "pending sectors" not in " ".join(client.get_overview().attention)


@pytest.mark.parametrize("call", CALLS)
def test_a_dead_disk_costs_a_new_server_one_worker_and_is_reported(start_host, call):
    host, client = start_host()
    host.hang("lvs")
    result = call(client)
    assert host.hung == [THIN_POOLS]
    assert "may be hanging" in " ".join(getattr(result, "attention", result.notes))


def test_a_storage_list_follows_a_slow_scan(start_host):
    host, client = start_host(delay_response(THIN_POOLS, 4))
    assert client.get_overview().attention == new_client().get_overview().attention
    scan, storage_list = (host.requests_to(path)[0] for path in (THIN_POOLS, "/nodes/pve/storage"))
    assert scan.answered <= storage_list.sent


def test_a_release_with_the_lvm_timeout_needs_no_package_list(start_host):
    def upgrade(recorded):
        recorded["before"]["/nodes/pve/status"]["data"]["pveversion"] = "pve-manager/9.3.1/9d436f37"

    no_packages = set_response("/nodes/pve/apt/versions", [])
    host, client = start_host(upgrade, no_packages, has_lvm_timeout=True)
    host.hang("lvs")
    assert "A disk may be blocking LVM" in " ".join(client.get_all_storage().notes)


@pytest.mark.parametrize("has_lvm", [True, False])
def test_a_plain_list_scans_lvm_only_on_a_node_with_an_lvm_storage(start_host, has_lvm):
    host, client = start_host(has_lvm=has_lvm)
    client.get_all_machines()
    assert has_scanned_lvm(host) is has_lvm


def lose_nas(seconds):
    return set_storage("nas", active=0), delay_response("/nodes/pve/storage", seconds)


@pytest.mark.parametrize("scan_seconds", [4, 8])
def test_a_slow_scan_does_not_use_up_the_time_of_the_storage_list(start_host, scan_seconds):
    _, client = start_host(delay_response(THIN_POOLS, scan_seconds), *lose_nas(6))
    problems = " ".join(client.get_overview().attention)
    assert 'Storage "nas" (nfs) is inactive' in problems
    assert "hanging" not in problems


def test_a_scan_whose_connection_broke_does_not_withhold_the_storage_list(start_host):
    host, client = start_host(*lose_nas(0))
    host.lose("/disks/lvmthin", DROPPED)
    assert 'Storage "nas" (nfs) is inactive' in " ".join(client.get_overview().attention)


@pytest.mark.parametrize("scan_seconds", [8, 29.5])
def test_a_slow_scan_never_makes_list_storage_outlast_its_timeout(start_host, scan_seconds):
    _, client = start_host(delay_response(THIN_POOLS, scan_seconds), *lose_nas(99))
    start = reader.time.monotonic()  # a virtual clock
    client.get_all_storage()
    assert reader.time.monotonic() - start < 33
