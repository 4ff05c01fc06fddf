"""Test that the warning about a hang leads to the cure, and ends when the hang does."""

from functools import partial

import pytest

from tests.support.dead_mount import LISTS_WITH_BACKUPS, TIMEOUT
from tests.support.faults import delay_response
from tests.support.faulty_host import SILENCE, start_faulty_host
from tests.support.overrides import set_row, set_storage
from tests.support.periods import list_section, replay_state
from tests.support.tasks import DAY, add_task

STORAGES = "/nodes/pve/storage"
UNREACHABLE = (
    "unable to activate storage 'nas' - directory '/mnt/pve/nas' does not exist or is unreachable"
)
STALE_MOUNT = (
    "If pvesm calls the directory unreachable although the server works, one possible cause is a "
    "stale mount, which Proxmox renews only after you run umount on that directory."
)


@pytest.fixture
def replay(monkeypatch):
    return lambda state, *args: replay_state(monkeypatch, f"nas-recovery/{state}", *args)


@pytest.fixture
def start_host(monkeypatch):
    return partial(start_faulty_host, monkeypatch)


def fetch_problems(client):
    return " ".join(client.get_overview().attention)


def test_a_disabled_directory_is_a_candidate_and_the_restart_comes_second(replay):
    (problem,) = list_section(replay("disabled", 1), "Problems")
    assert 'disabled storage "synology" at "/mnt/synology"' in problem
    assert problem.endswith(
        "you can disable its storage instead. Then run systemctl restart pvestatd if its report "
        "stays overdue. Finally, to replace any stuck API workers, run systemctl reload pvedaemon."
    )
    elsewhere = set_row("/storage", "storage", "synology", nodes="pve2")
    assert "/mnt/synology" not in replay("disabled", 0, elsewhere).text


def test_no_command_touches_a_directory_that_has_just_become_inactive(replay):
    (problem,) = list_section(replay("gone-early", 0), "Problems")
    assert problem.endswith("Check the storage's server or disk. Run journalctl -k on pve.")
    assert "Run pvesm status" in replay("shares-off", 1).text
    assert "pvesm status" not in replay("shares-off", 1, set_storage("usb", active=0)).text


def find_warning(answer, storage):
    start = f'WARNING: Storage "{storage}"'
    (warning,) = (line for line in list_section(answer, "Problems") if line.startswith(start))
    return warning


@pytest.mark.parametrize("storage_type", ["nfs", "cifs", "pbs", "iscsi"])
def test_only_an_inactive_nfs_or_cifs_share_may_be_a_stale_mount(replay, storage_type):
    warning = find_warning(replay("shares-off", 1, set_storage("nas", type=storage_type)), "nas")
    hint = f" {STALE_MOUNT}" if storage_type in ("nfs", "cifs") else ""
    assert warning.endswith(f"Run pvesm status on pve.{hint}")


def test_no_umount_is_advised_while_a_mount_may_hang(replay):
    warning = find_warning(replay("shares-off", 1, set_storage("usb", active=0)), "nas")
    assert warning.endswith("Run journalctl -k on pve.")


@pytest.mark.parametrize(
    ("error", "may_be_stale"),
    [("storage 'nas' is not online", False), (UNREACHABLE, True)],
)
def test_a_share_whose_server_is_not_online_is_no_stale_mount(replay, error, may_be_stale):
    def fail_start(recorded):
        task = {"upid": "UPID:pve:1:qmstart:101:", "node": "pve", "type": "qmstart", "id": "101"}
        task |= {"starttime": recorded["now"] - 2, "endtime": recorded["now"] - 1}
        add_task(task | {"user": "root@pam", "status": error}, [])(recorded)

    warning = find_warning(replay("shares-off", 1, fail_start), "nas")
    assert error in warning
    assert (STALE_MOUNT in warning) is may_be_stale


@pytest.mark.parametrize("position", [0, 3])
def test_an_inactive_backup_server_does_not_vouch_for_the_other_storages(replay, position):
    answer = replay("four-off", position)
    line = 'storages "nas", "smb", "usb": not read; call list_storage, which waits longer'
    assert line in list_section(answer, "Not checked")
    assert answer.text.count("WARNING") == 1


def test_no_restart_is_promised_that_needs_an_unread_share(replay):
    doubt, promise = list_section(replay("four-off", 3), "If pve")
    assert "CT 201 (jellyfin) may not start because storage nas" in doubt
    assert "tries to restart VM 100 (web), VM 101 (db), CT 200 (dns):" in promise


def test_list_storage_is_advised_for_shares_while_pvestatd_is_current(replay):
    advice = "Call list_storage, which waits longer."
    assert advice in replay("shares-off", 0).text
    assert advice not in replay("shares-off", 0, set_row("/nodes", "node", "pve", uptime=0)).text
    assert advice not in replay("gone-early", 1).text  # it has only directories


def test_the_wait_after_a_second_lost_list_is_a_precaution_with_an_end(start_host):
    host, client = start_host()
    host.lose(LISTS_WITH_BACKUPS)
    for _ in range(2):
        client.get_all_storage()
        host.clock.sleep(30)
    host.recover()
    problems = fetch_problems(client)
    assert "As a precaution, the node's storages will not be read for about 4 minutes." in problems
    assert "hanging" not in problems
    assert len(host.requests_to(STORAGES)) == 2
    host.clock.sleep(4 * 60)
    assert all(storage.active for storage in client.get_all_storage().storages)


def test_a_precaution_is_not_announced_after_its_end(start_host):
    host, client = start_host()
    host.lose("/disks/")
    client.get_all_storage()
    host.recover()
    host.clock.sleep(60)
    assert "precaution" in fetch_problems(client)
    host.stop_pvestatd()
    host.clock.sleep(600)
    assert "precaution" not in fetch_problems(client)


@pytest.mark.parametrize(
    ("age", "is_withheld", "may_be_busy"),
    [(25, False, False), (40, True, True), (100, True, False)],
)
def test_a_report_that_is_overdue_once_may_mean_a_busy_node(
    start_host, age, is_withheld, may_be_busy
):
    host, client = start_host()
    host.node_report = -age
    problems = fetch_problems(client)
    assert ("may only be busy" in problems) is may_be_busy
    assert ("may be hanging" in problems) is is_withheld
    assert bool(host.requests_to(STORAGES)) is not is_withheld


def test_a_directory_on_zfs_is_no_suspect(start_host):
    host, client = start_host(
        set_row("/storage", "storage", "usb", path="/tank/backup"),
        set_row("/storage", "storage", "tank", type="zfspool", pool="tank"),
    )
    host.node_report = -100
    assert "may be hanging" not in fetch_problems(client)


def test_a_healthy_list_that_is_always_slow_alarms_only_once(start_host):
    host, client = start_host(delay_response(STORAGES, 10))
    assert "may be hanging" in fetch_problems(client)
    host.clock.sleep(100)
    assert "may be hanging" not in fetch_problems(client)
    host.clock.sleep(100)
    notes = " ".join(client.get_all_machines(node="pve").notes)
    assert "may be hanging" not in notes
    assert "not read; call list_storage" in notes
    host.stop_pvestatd()
    host.clock.sleep(100)
    assert "may be hanging" in fetch_problems(client)


@pytest.mark.parametrize("has_shares", [True, False])
def test_a_slow_list_of_yesterday_does_not_vouch_for_a_share(start_host, has_shares):
    local = [set_storage(name, type="lvm", shared=0) for name in ("nas", "smb", "usb")]
    host, client = start_host(delay_response(STORAGES, 8), *([] if has_shares else local))
    client.get_all_storage()
    host.clock.sleep(DAY)
    host.before[STORAGES]["seconds"] = 14
    notes = client.get_all_machines(node="pve").notes
    promise = " ".join(note for note in notes if "Start at boot is on" in note)
    assert "VM 100 (web)" in promise
    assert ("VM 102 (files)" in promise) is not has_shares
    assert any("may not start because storage nas" in note for note in notes) is has_shares


def test_an_unexplained_timeout_casts_doubt_on_local_storages_too(start_host):
    local = [set_storage(name, type="lvm", shared=0) for name in ("nas", "smb", "usb")]
    _, client = start_host(delay_response(STORAGES, 14), *local)
    notes = " ".join(client.get_all_machines(node="pve").notes)
    assert "may not start because storage local-lvm" in notes


@pytest.mark.parametrize(("seconds", "active"), [(1, 1), (10, 0)], ids=["fast", "share off"])
def test_only_a_slow_and_healthy_list_explains_the_next_timeout(start_host, seconds, active):
    host, client = start_host(delay_response(STORAGES, seconds), set_storage("nas", active=active))
    client.get_all_storage()
    host.clock.sleep(100)
    host.before[STORAGES]["seconds"] = 10
    assert "may be hanging" in fetch_problems(client)


@pytest.mark.parametrize(
    "response", [SILENCE, TIMEOUT, {"status": 504, "seconds": 30}], ids=["timeout", "596", "504"]
)
def test_the_connection_is_named_unless_proxmox_reported_the_timeout(start_host, response):
    host, client = start_host()
    host.lose("/disks/", response)
    client.get_overview()
    host.recover()
    host.clock.now = 35
    problems = fetch_problems(client)
    assert "Disk queries timed out" in problems
    assert ("connection to Proxmox may have failed" in problems) is (response is SILENCE)
    host.clock.sleep(15)
    problems = fetch_problems(client)
    assert "hanging" not in problems
    assert ("precaution" in problems) is (response is not SILENCE)
