"""Test what is reported on a real host whose NAS is gone. See tests/recordings/lost-nas."""

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.faults import delay_response
from tests.support.overrides import set_response, set_storage
from tests.support.periods import build_recorded_call, list_section, replay_state


@pytest.fixture
def replay(monkeypatch):
    return lambda state, *args, **call: replay_state(
        monkeypatch, f"lost-nas/{state}", *args, **call
    )


@pytest.mark.parametrize("position", [0, 1], ids=["overview", "list_storage"])
def test_the_directories_that_may_hang_are_named_with_their_paths(replay, position):
    problems = list_section(replay("fstab-nfs-gone", position), "Problems")
    doubt = "" if position else "Or the node may only be busy: check again in a minute. "
    lvm = "; a disk that blocks LVM" if position else ""  # the first call has read the thin pools
    assert (
        "WARNING: The status report of pvestatd is overdue on pve, so a storage may be hanging. "
        f"{doubt}"
        'Likely candidates: directory storages "synology" at "/mnt/synology", "usb" at "/mnt/usb"'
        f"{lvm}. "
        "Storage figures may be old or missing until pvestatd reports again, because requesting "
        "them could block logins to Proxmox. Check the storage's server or disk. Run "
        "journalctl -k on pve. If a storage is dead, first bring it back. If it is a network "
        "mount, you can disable its storage instead. Then run systemctl restart "
        "pvestatd if its report stays overdue. Finally, to replace any stuck API workers, run "
        "systemctl reload pvedaemon."
    ) in problems


@pytest.mark.parametrize("state", ["fstab-nfs-gone", "workers-stuck", "grey"])
def test_no_next_step_touches_a_dead_mount(replay, state):
    problems = " ".join(replay(state, tool="list_infrastructure").data["attention"])
    assert "may be hanging" in problems
    assert "pvesm" not in problems
    assert "list_storage" not in problems


@pytest.mark.parametrize(("state", "name"), [("nfs-gone", "nas"), ("cifs-off", "smb")])
def test_list_storage_names_a_share_that_is_off(replay, state, name):
    storages = {row["storage"]: row for row in replay(state, 1).data["storages"]}
    assert storages[name]["active"] is False
    assert storages["usb"]["active"] is True


def test_uptimes_that_stand_still_show_no_restart(replay):
    assert "restarted without" not in replay("workers-stuck").text
    lost_status = delay_response("/nodes/pve/status", 60)
    assert "restarted without" not in replay("workers-stuck", 0, lost_status).text


def test_a_machine_of_unknown_status_is_not_called_stopped(replay):
    text = replay("grey").text
    assert "stopped now" not in text
    assert "status unknown" in text


def test_pvestatd_is_given_time_after_a_boot(replay):
    text = replay("booting").text
    assert "pvestatd" not in text
    assert "may be hanging" not in text
    later = set_response("/nodes/pve/status", {"uptime": 200})
    assert "Run systemctl status pvestatd" in replay("booting", 0, later).text


def test_a_list_of_machines_does_not_ask_about_an_unavailable_share(monkeypatch):
    """VM 101 has its ISO on the share, and has failed to start because of that."""
    scenario = build_recorded_call(
        "lost-nas/nas-late-up",
        -1,
        set_storage("nas", content="iso", active=0, status="unknown"),
    )
    cluster = ChangingCluster(scenario.recorded)
    cluster.start(monkeypatch)
    notes = " ".join(new_client().get_all_machines(name="101").notes)
    assert 'Storage "nas" (nfs) is inactive' in notes
    assert "Start of VM 101 (db) failed" in notes
    assert len(cluster.requests_to("/nodes/pve/storage")) == 1  # for guest disks


def test_machines_on_a_share_may_not_start_while_the_storage_list_times_out(replay):
    advice = list_section(
        replay("nfs-gone", -1, delay_response("/nodes/pve/storage", 14)), "If pve"
    )
    assert advice == [
        (
            "After the reboot, VM 101 (db), VM 102 (files), CT 201 (jellyfin) may not start "
            "because storage nas may be unavailable: its status could not be read."
        ),
        (
            "Rebooting pve stops and then tries to restart VM 100 (web), CT 200 (dns), CT 202 "
            "(old-wiki): Start at boot is on."
        ),
    ]


def test_a_lost_share_that_no_machine_needs_does_not_change_the_reboot_advice(replay):
    slow = delay_response("/nodes/pve/storage", 14), set_storage("smb", status="unknown")
    advice = list_section(replay("cifs-off"), "If pve")
    assert "storage" not in " ".join(advice)
    assert list_section(replay("cifs-off", -1, *slow), "If pve") == advice
