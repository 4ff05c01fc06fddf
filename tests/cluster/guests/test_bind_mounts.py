"""Test that a container depends on the storage of its bind mount, as CT 201 does in lost-nas."""

import pytest

from tests.support.changing_cluster import new_client
from tests.support.dead_mount import DeadMountHost
from tests.support.faults import delay_response
from tests.support.outcomes import expect_error_if
from tests.support.overrides import set_response, set_row, set_storage
from tests.support.periods import build_recorded_call, list_section, replay_state
from tests.support.transcripts import run_scenario

OUTAGE = "lost-nas/nfs-gone-later"
REBOOT = "/nodes/pve/lxc/201/status/reboot"


def mount(path):
    def override(recorded):
        for name, response in recorded["before"].items():
            if name.startswith("/nodes/pve/lxc/201/config"):
                response["data"]["mp0"] = f"{path},mp=/films"

    return override


@pytest.fixture
def list_container(monkeypatch):
    def list_container(state, *overrides):
        return replay_state(monkeypatch, state, 3, *overrides, tool="list_machines", name="201")

    return list_container


@pytest.mark.parametrize("state", [OUTAGE, "lost-nas/nfs-gone"])
@pytest.mark.parametrize(("path", "name"), [("nas/films", "nas"), ("nas", "nas"), ("smb/a", "smb")])
def test_a_bind_mount_on_a_lost_share_is_critical(list_container, state, path, name):
    backups_answer_soon = delay_response("/nodes/pve/storage", 3)
    answer = list_container(state, mount(f"/mnt/pve/{path}"), backups_answer_soon)
    assert list_section(answer, "Problems")[0] == (
        f'CRITICAL: CT 201 (jellyfin) is running with bind mounts on inactive storage "{name}".'
    )


@pytest.mark.parametrize("path", ["/mnt/pve/nas2/films", "/mnt/usb/films", "/srv/films"])
def test_a_bind_mount_elsewhere_is_shown_but_is_no_problem(list_container, path):
    answer = list_container(OUTAGE, mount(path))
    assert "storage" not in " ".join(list_section(answer, "Problems")).lower()
    assert f'mp0 bind mount "{path}"' in answer.data["machines"][0]["volumes"]
    assert f'mp0 bind mount "{path}"' in answer.text


def test_a_bind_mount_on_a_directory_that_hangs_is_reported_without_touching_it(monkeypatch):
    host = DeadMountHost(mount("/mnt/usb/films"))
    host.start(monkeypatch)
    host.fail()
    host.clock.sleep(60)
    assert "may be hanging" in " ".join(new_client().get_all_machines(name="201").notes)
    assert "may be hanging" not in " ".join(new_client().get_all_machines(name="200").notes)
    assert host.hung == []


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/mnt/pve/nas/films", "will stay stopped while pve cannot use storage nas"),
        ("/mnt/pve/nas/", "may start with an empty bind mount"),
        ("/mnt/pve/nas2", "Rebooting pve stops and then tries to restart"),
    ],
)
def test_the_reboot_advice_follows_the_bind_mount(monkeypatch, path, expected):
    advice = list_section(replay_state(monkeypatch, OUTAGE, 3, mount(path)), "If pve")
    (line,) = (line for line in advice if "CT 201" in line)
    assert expected in line


def test_a_directory_can_be_mounted_although_its_storage_is_disabled(monkeypatch):
    disabled = set_row("/storage", "storage", "old", type="dir", path="/srv", disable=1)
    answer = replay_state(monkeypatch, OUTAGE, 3, mount("/srv/films"), disabled)
    assert "tries to restart VM 100 (web), CT 200 (dns), CT 201" in answer.text


def test_a_failed_start_says_whether_the_storage_is_back(list_container):
    assert 'Storage "nas" is active on pve.' in list_container("lost-nas/nas-late-up").text
    text = list_container("lost-nas/nas-late-up", set_storage("nas", active=0)).text
    assert 'Storage "nas" is inactive on pve. Bring the storage back first.' in text
    assert "pct start" not in text


@pytest.mark.parametrize(("path", "is_lost"), [("/mnt/pve/nas/films", True), ("/mnt/usb/a", False)])
def test_a_reboot_that_hangs_names_the_lost_storage(monkeypatch, path, is_lost):
    scenario = build_recorded_call(OUTAGE, -1, mount(path))
    recorded = scenario.recorded
    recorded["post"] = recorded["before"][REBOOT] | {"path": REBOOT, "body": {}}
    answer, replay = run_scenario(scenario, monkeypatch)
    assert len(replay.posts) == 1
    assert ('uses storage "nas", which pve reports as unavailable' in answer.text) is is_lost
    assert ("Proxmox kills the container" in answer.text) is not is_lost


@pytest.mark.parametrize("exit_status", ["OK", "got timeout"])
def test_a_reboot_that_has_ended_names_the_lost_storage(monkeypatch, exit_status):
    scenario = build_recorded_call(OUTAGE, -1, mount("/mnt/pve/nas"))
    recorded = scenario.recorded
    recorded["post"] = recorded["before"][REBOOT] | {"path": REBOOT, "body": {}}
    task = f"/nodes/pve/tasks/{recorded['post']['data']}/status"
    set_response(task, {"status": "stopped", "exitstatus": exit_status})(recorded)
    if exit_status == "OK":
        path = "/nodes/pve/lxc/201/status/current"
        status = recorded["before"][path]["data"] | {"uptime": 1}
        recorded["after"] = [{"t": 1, "path": path, "status": 200, "data": status}]
    answer, _ = run_scenario(scenario, monkeypatch, expect_error_if(exit_status != "OK"))
    assert answer.data["finished"] if exit_status == "OK" else answer.is_error
    assert 'uses storage "nas", which pve reports as unavailable' in answer.text


def test_an_optional_mount_does_not_prevent_a_start(monkeypatch):
    entry = ["lxc.mount.entry", "/mnt/pve/nas/films films none bind,optional 0 0"]
    config = set_response("/nodes/pve/lxc/201/config?current=1", {"onboot": 1, "lxc": [entry]})
    text = replay_state(monkeypatch, OUTAGE, 3, config).text
    assert "CT 201 (jellyfin) may start with an empty bind mount" in text


def test_a_storage_of_another_node_does_not_hold_a_bind_mount(monkeypatch):
    other = set_row("/storage", "storage", "other", type="dir", path="/srv", nodes="pve2")
    answer = replay_state(monkeypatch, OUTAGE, 3, mount("/srv/films"), other)
    assert "tries to restart VM 100 (web), CT 200 (dns), CT 201" in answer.text
