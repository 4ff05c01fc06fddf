"""Test how many requests and how much time the checks before a power action take."""

import pytest

from tests.support.faults import delay_response
from tests.support.overrides import set_response
from tests.support.replay import load_recording, record_requests
from tests.support.scenarios import power_scenario
from tests.support.transcripts import run_scenario

VM = "/nodes/pve2/qemu/300"
LOST_DISK = {"key": "scsi2", "value": "/dev/disk/by-id/ata-ST4000VN008-2DR166_ZDH1LOST"}
UNKNOWN_STORAGE = {"key": "scsi1", "value": "nas:300/vm-300-disk-0.qcow2"}
HANG = {"status": 200, "hangs": True}


def list_requests_before_post(recorded, patch):
    machine = recorded["post"]["path"].rsplit("/", 2)[0]
    recorded["before"][f"{machine}/status/current"]["data"]["uptime"] = 600
    urls = record_requests(patch)
    answer, replay = run_scenario(power_scenario("", recorded), patch)
    assert answer.data["finished"]
    paths = [url.partition("/api2/json")[2] for url in urls]
    return paths[: paths.index(recorded["post"]["path"])], replay


@pytest.mark.parametrize(
    ("name", "count"), [("vm-stop", 3), ("ha-stop", 3), ("ha-shutdown", 4), ("vm-reboot", 8)]
)
def test_an_ordinary_guest_costs_only_its_configuration(monkeypatch, name, count):
    paths, _ = list_requests_before_post(load_recording(name), monkeypatch)
    assert len(paths) == count
    assert sum("/config" in path for path in paths) == ("stop" not in name)


def test_an_ordinary_start_needs_no_request_to_rule_out_saved_memory(monkeypatch):
    paths, _ = list_requests_before_post(load_recording("vm-start"), monkeypatch)
    assert [path.partition("?")[0].rpartition("/")[2] for path in paths] == [
        *("resources", "current"),
        *("pending", "resources", "tasks"),
    ]


@pytest.mark.parametrize(
    "hanging",
    [
        [f"{VM}/pending", f"{VM}/config?current=1"],
        ["/storage", f"{VM}/config?current=1"],
        ["/access/permissions?path=/storage/nas"],
        ["/nodes/pve2/disks/list?skipsmart=1"],
        ["/storage", "/nodes/pve2/disks/list?skipsmart=1"],
    ],
)
def test_checks_that_hang_delay_a_reboot_by_ten_seconds(monkeypatch, hanging):
    recorded = load_recording("vm-reboot")
    set_response(f"{VM}/pending", [UNKNOWN_STORAGE, LOST_DISK])(recorded)
    recorded["before"] |= dict.fromkeys(hanging, HANG)
    paths, replay = list_requests_before_post(recorded, monkeypatch)
    assert 9.9 < replay.zero < 10.2
    assert replay.posts[0][1] == {"timeout": "1800" if "config" in hanging[-1] else "600"}
    assert not [path for path in paths if "/agent" in path or path.endswith(("smart", "/list"))]


def test_slow_checks_of_a_reboot_share_their_limit(monkeypatch):
    recorded = load_recording("vm-reboot")
    set_response(f"{VM}/pending", [LOST_DISK])(recorded)
    for path in (f"{VM}/pending", "/nodes/pve2/disks/lvm", "/nodes/pve2/disks/list?skipsmart=1"):
        delay_response(path, 4)(recorded)
    _, replay = list_requests_before_post(recorded, monkeypatch)
    assert 9.9 < replay.zero < 10.2


def test_a_reboot_sends_no_disk_list_that_the_gate_withholds(monkeypatch):
    recorded = load_recording("vm-reboot")
    set_response(f"{VM}/pending", [LOST_DISK])(recorded)
    for row in recorded["before"]["/cluster/resources"]["data"]:
        if row["type"] == "storage":  # pvestatd's report has expired, on a node with LVM
            row |= {"status": "unknown", "plugintype": "lvmthin"}
    set_response("/nodes", [{"node": "pve2", "status": "unknown"}])(recorded)
    paths, _ = list_requests_before_post(recorded, monkeypatch)
    assert "/nodes" in paths  # the gate has asked
    assert not [path for path in paths if "/disks/" in path]


def test_a_reboot_sends_no_disk_list_if_lvm_hangs(monkeypatch):
    recorded = load_recording("vm-reboot")
    set_response(f"{VM}/pending", [LOST_DISK])(recorded)
    recorded["before"]["/nodes/pve2/disks/lvm"] = HANG
    paths, replay = list_requests_before_post(recorded, monkeypatch)
    assert [path for path in paths if "/disks/" in path] == ["/nodes/pve2/disks/lvm"]
    assert replay.zero < 10.2


def test_a_reboot_that_began_during_slow_checks_is_joined(monkeypatch):
    recorded = load_recording("vm-reboot")
    recorded["before"][f"{VM}/status/current"]["data"]["uptime"] = 600
    recorded["before"][f"{VM}/config?current=1"] = HANG
    upid = recorded["post"]["data"]
    task = {"upid": upid, "type": "qmreboot", "node": "pve2", "id": "300", "status": "RUNNING"}
    path = "/nodes/pve2/tasks?source=all&vmid=300"
    recorded["after"].insert(0, {"t": 0, "path": path, "status": 200, "data": [task]})
    recorded["after"].sort(key=lambda entry: entry["t"])
    for entry in recorded["after"]:  # the recorded reboot begins 2.9 s after the call
        entry["t"] += 2.9
    answer, replay = run_scenario(power_scenario("", recorded, at=0), monkeypatch)
    assert replay.posts == []
    assert answer.text.startswith("A reboot was already in progress, so this call sent nothing.")
