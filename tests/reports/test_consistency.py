"""Test that the parts of one answer do not contradict each other."""

import pytest

from tests.support.backup_nights import (
    LAST_NIGHT,
    NIGHTLY_JOB,
    PVE1_MACHINES,
    PVE2_BACKUP,
    THIS_MORNING,
    build_backup_recording,
)
from tests.support.overrides import set_machine, set_response
from tests.support.periods import list_section
from tests.support.scenarios import Scenario
from tests.support.tasks import DAY, add_backup_task
from tests.support.transcripts import run_scenario

GIB = 1 << 30


@pytest.fixture
def list_configured(ask):
    def list_configured(machine, config):
        override = set_response(f"/nodes/pve1/{machine}/config?current=1", config)
        return ask(override, tool="list_machines", name=machine.partition("/")[2])

    return list_configured


@pytest.fixture
def list_events(monkeypatch):
    def list_events(*overrides):
        recorded = build_backup_recording(THIS_MORNING, NIGHTLY_JOB, *overrides)
        scenario = Scenario("", recorded, "list_infrastructure", {"since": "14d"}, 0)
        return [event["text"] for event in run_scenario(scenario, monkeypatch)[0].data["timeline"]]

    return list_events


@pytest.mark.parametrize(
    ("machine", "config", "volumes", "devices"),
    [
        ("lxc/200", {"mp0": "/srv/photos,mp=/photos"}, ['mp0 bind mount "/srv/photos"'], []),
        (
            "lxc/200",
            {"dev0": "/dev/ttyUSB0", "dev1": "/dev/fuse"},
            [],
            ["device /dev/ttyUSB0"],
        ),
        (
            "lxc/200",
            {"lxc": [["lxc.mount.entry", f"{p} x none bind"] for p in ("/srv", "/dev/ttyUSB0")]},
            ['lxc.mount.entry bind mount "/srv"'],
            ["device /dev/ttyUSB0"],
        ),
        (
            "qemu/100",
            {"hostpci0": "0000:01:00.0,pcie=1", "usb0": "host=1a86:7523", "serial0": "socket"},
            [],
            ["PCI device 0000:01:00.0", "USB device 1a86:7523"],
        ),
        ("lxc/200", {"mp0": "/dev/sdb1,mp=/data"}, ["mp0 on disk /dev/sdb1"], []),
        ("qemu/100", {"scsi1": "/dev/sdb,backup=0"}, ["scsi1 on disk /dev/sdb"], []),
    ],
)
def test_each_bind_mount_and_device_is_shown_once(
    list_configured, machine, config, volumes, devices
):
    answer = list_configured(machine, config)
    (row,) = answer.data["machines"]
    assert (row.get("volumes", []), row.get("devices", [])) == (volumes, devices)
    assert (f"Volumes: {', '.join(volumes)}" in answer.text) is bool(volumes)
    assert (f"Devices: {', '.join(devices)}" in answer.text) is bool(devices)


@pytest.mark.parametrize("is_incomplete", [True, False])
def test_an_incomplete_snapshot_is_not_none(ask, is_incomplete):
    rows = [{"name": "current"}, *[{"name": "old", "snapstate": "delete"}] * is_incomplete]
    snapshots = set_response("/nodes/pve1/qemu/100/snapshot", rows)
    answer = ask(snapshots, tool="list_machines", name="100")
    assert answer.data["machines"][0]["snapshots"] == 0
    assert f"Snapshots: {'1 incomplete' if is_incomplete else 'none'}" in answer.text
    text = ask(snapshots, tool="list_machines", details=True).text
    assert ("No listed machine has a snapshot" in text) is not is_incomplete


@pytest.mark.parametrize(
    ("machine", "used", "pressure", "is_named"),
    [
        ("lxc/200", 4, "pressurememorysome", True),
        ("lxc/200", 3, "pressurememorysome", False),
        ("lxc/200", 4, "pressurecpusome", False),
        ("qemu/100", 4, "pressurememorysome", False),
    ],
)
def test_a_containers_own_memory_is_the_first_reason(ask, machine, used, pressure, is_named):
    usage = set_machine(machine, mem=used * GIB, maxmem=4 * GIB, **{pressure: 60})
    answer = ask(usage, tool="list_machines", name=machine.partition("/")[2])
    (line,) = (line for line in list_section(answer, "Load") if "waited mainly" in line)
    reason = "last 10 s. CT 200 (ct) uses 100% of its memory limit (4.0 of 4.0 GiB). Node pve1"
    assert (reason in line) is is_named
    assert ("memory limit" in line) is is_named


@pytest.mark.parametrize("memory_wait", [83, 0])
def test_a_longer_disk_wait_does_not_hide_a_containers_used_up_memory(ask, memory_wait):
    waits = {"pressureiosome": 90, "pressurememorysome": memory_wait}
    usage = set_machine("lxc/200", mem=int(1.94 * GIB), maxmem=2 * GIB, **waits)
    line = list_section(ask(usage, tool="list_machines", name="200"), "Load")[0]
    assert "waited mainly for disk" in line
    assert "The disks are on storage" in line
    assert ("uses 97% of its memory limit" in line) is bool(memory_wait)


def test_nobody_is_told_to_wait_for_a_stale_lock(ask):
    text = ask(set_machine("qemu/100", lock="backup"), tool="list_machines", name="100").text
    assert "qm unlock 100" in text
    assert "not requested while it is locked" in text
    assert "until" not in text


@pytest.mark.parametrize("has_failed", [True, False])
def test_good_runs_with_unread_logs_do_not_cover_the_failed_ones(list_events, has_failed):
    runs = []
    for nights_ago in range(12):
        start = LAST_NIGHT - nights_ago * DAY
        error = {"_300": "got timeout"} if has_failed and nights_ago < 3 else {}
        runs += [
            add_backup_task(start, *PVE1_MACHINES),
            add_backup_task(start, 300, node="pve2", **error),
        ]
    (line,) = (line for line in list_events(*runs) if "Backup jobs ended with OK" in line)
    assert ("in these runs: " in line and "20:00 (on pve1)" in line) is has_failed
    assert ("on pve1, pve2" in line) is not has_failed


def test_the_machines_that_a_failed_job_backed_up_are_those_of_one_node(list_events):
    failure = add_backup_task(LAST_NIGHT, 100, 202, _202="got timeout")
    (line,) = (line for line in list_events(failure, PVE2_BACKUP) if "failed" in line)
    assert line.endswith('CT 202 (old): "got timeout"; backed up 1 machine on pve1.')
