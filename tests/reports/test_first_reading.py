"""Test the sentences that readers have misunderstood, and the facts that they have missed."""

import re
from datetime import UTC

import pytest

from src.text.formatting import format_duration
from src.text.times import TimeFormatter
from tests.support.backup_nights import (
    LAST_NIGHT,
    NIGHTLY_JOB,
    PREVIOUS_BACKUPS,
    PVE1_MACHINES,
    PVE2_BACKUP,
    STORAGE_DOWN_ERROR,
    THIS_MORNING,
    add_failed_backup,
    build_backup_recording,
)
from tests.support.faults import add_finished_task
from tests.support.overrides import ensure_response, set_resource, set_response
from tests.support.periods import list_section, replay_state
from tests.support.scenarios import Scenario
from tests.support.tasks import DAY, HOUR, add_backup_job, add_backup_task
from tests.support.transcripts import run_scenario

GIB = 1 << 30


@pytest.fixture
def ask_in_the_morning(monkeypatch):
    """Provide a function that calls a tool after the nightly backup job."""

    def ask(*overrides, tool="list_machines", **arguments):
        recorded = build_backup_recording(THIS_MORNING, NIGHTLY_JOB, *overrides)
        return run_scenario(Scenario("", recorded, tool, arguments, 0), monkeypatch)[0]

    return ask


@pytest.mark.parametrize("position", [0, 1])
def test_qemus_options_do_not_bury_the_reason(monkeypatch, position):
    answer = replay_state(monkeypatch, "ceph/after-failed-start", position)
    assert "\"start failed: command '/usr/bin/kvm ...' failed: got timeout\"" in answer.text


@pytest.mark.parametrize(("storage", "is_marked"), [("nas", True), ("usb", False)])
def test_good_runs_are_listed_if_the_same_job_failed(ask_in_the_morning, storage, is_marked):
    failure = add_failed_backup(LAST_NIGHT, STORAGE_DOWN_ERROR.replace("nas", storage))
    text = ask_in_the_morning(
        *PREVIOUS_BACKUPS, PVE2_BACKUP, failure, tool="list_infrastructure", since="2d"
    ).text
    (line,) = [line for line in text.splitlines() if "ran without errors" in line]
    assert bool(re.search(r"in these runs: \w+ 20:00 \(on pve2\), \w+ 20:00\.$", line)) is is_marked


def test_a_machines_history_has_the_times_of_its_own_backup(ask_in_the_morning):
    runs = add_backup_task(LAST_NIGHT, *PVE1_MACHINES), PVE2_BACKUP
    (event,) = ask_in_the_morning(*runs, name="lab").data["timeline"]
    assert (event["time"], event["end_time"]) == (LAST_NIGHT + 120, LAST_NIGHT + 180)


@pytest.mark.parametrize("has_stop_task", [False, True])
def test_a_stopped_ha_machine_has_the_same_last_good_backup_as_in_the_overview(
    ask_in_the_morning, has_stop_task
):
    """HA has moved it from pve2 without a task, and its second job has failed for ten nights."""
    offsite = {"options": "--all 1 --storage offsite"}
    overrides = [
        set_resource("qemu/100", status="stopped", hastate="stopped"),
        set_response("/nodes/pve1/qemu", []),
        add_backup_job(LAST_NIGHT + HOUR, id="offsite", storage="offsite", schedule="22:00", all=1),
        add_backup_task(LAST_NIGHT + HOUR - 10 * DAY, 100, 300, node="pve2", **offsite),
        *([add_finished_task("hastop", 100, 20 * 24 * 60)] if has_stop_task else []),
    ]
    for night in range(LAST_NIGHT - 9 * DAY, THIS_MORNING, DAY):
        for node, vm_id in (("pve1", 100), ("pve2", 300)):
            error = {f"_{vm_id}": "No space left on device"}
            overrides.append(add_backup_task(night, vm_id, node=node))
            overrides.append(add_backup_task(night + HOUR, vm_id, node=node, **offsite, **error))
    for call in ({"tool": "list_infrastructure"}, {"name": "db"}):
        (line,) = list_section(ask_in_the_morning(*overrides, **call), "Problems")
        assert 'Last known good backup to storage "offsite": 2026-12-07' in line


def test_a_template_has_its_last_backup(ask_in_the_morning):
    template = set_resource("qemu/102", template=1, status="stopped")
    run = add_backup_task(LAST_NIGHT, *PVE1_MACHINES)
    (machine,) = ask_in_the_morning(template, run, name="lab").data["machines"]
    assert machine["template"]
    assert machine["last_backup"] == LAST_NIGHT + 180


def test_memory_that_is_counted_on_the_node_says_so(monkeypatch):
    answer = replay_state(monkeypatch, "ceph/pool-with-two-copies", 1)
    assert "The running machines use 87.1 MiB of memory, as measured on the node" in answer.text


@pytest.mark.parametrize("position", [0, 1])
def test_with_equal_times_an_outage_comes_before_the_boot(monkeypatch, position):
    text = replay_state(monkeypatch, "ceph/pool-with-two-copies", position).text
    assert text.index("- About 19:34 pve2 went down") < text.index("- 19:34 pve2 booted")


def test_a_running_stop_is_not_said_to_start_the_machine_again(monkeypatch):
    text = replay_state(monkeypatch, "ceph/forced-stop-running").text
    assert "the forced stop by alice@pve!cli is still running" in text
    assert "may start" not in text


@pytest.mark.parametrize("hours", [10.7, 47.6, 71, 92])
def test_an_age_is_rounded_like_an_uptime(hours):
    seconds = int(hours * HOUR)
    times = TimeFormatter(THIS_MORNING, UTC)
    assert times.format_with_age(THIS_MORNING - seconds).endswith(
        f"({format_duration(seconds)} ago)"
    )


def test_up_to_three_machines_have_each_volume(ask):
    config = {
        "scsi0": "local:100/vm-100-disk-0.qcow2,size=32G",
        "scsi1": "nas:100/vm-100-disk-1.qcow2,size=2T",
        "scsi2": "/dev/sdb",
        "ide2": "local:iso/debian.iso,media=cdrom",
    }
    disks = set_response("/nodes/pve1/qemu/100/config?current=1", config)
    answer = ask(disks, tool="list_machines", name="100")
    volumes = answer.data["machines"][0]["volumes"]
    assert sorted(volumes) == [
        "disk /dev/sdb",
        'ide2 ISO "local:iso/debian.iso"',
        "scsi0 32.0 GiB on local",
        "scsi1 2.0 TiB on nas",
    ]
    assert f"Volumes: {', '.join(volumes)};" in answer.text
    assert "Volumes" not in ask(disks, tool="list_machines", details=True).text


@pytest.mark.parametrize("total", [0, 8 * GIB])
def test_a_node_shows_its_swap_whenever_it_has_any(ask, total):
    def set_swap(recorded):
        ensure_response(recorded, "/nodes/pve1/status")["data"]["swap"] = {
            "used": 0,
            "total": total,
        }

    line = list_section(ask(set_swap), "Nodes")[0]
    assert ("swap" in line) is bool(total)
