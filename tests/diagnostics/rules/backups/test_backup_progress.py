"""Test what is said about the progress of a running backup."""

import pytest

from tests.support.backup_nights import backup_scenario
from tests.support.overrides import apply_to_all_nodes, set_resource, set_response
from tests.support.replay import load_recording
from tests.support.scenarios import NOW
from tests.support.tasks import HOUR, add_backup_task, add_task, format_log_time
from tests.support.transcripts import run_scenario

PROGRESS = '"85% (877.7 MiB of 1.0 GiB) in 6s, read: 146.3 MiB/s, write: 58.5 MiB/s"'
BERLIN = {"time": 0, "localtime": HOUR, "timezone": "Europe/Berlin"}
LOCK_LINES = ["INFO: trying to get global lock - waiting...", "INFO: got global lock"]


def build_running_backup(waited=0, knows_zone=True):
    """Cut off a recorded backup of VM 101 at 85%, and ask ten minutes after it began."""
    backups = load_recording("health/backups")["answers"]
    (backup,) = (row for row in backups if row.get("case") == "vm-running")
    start = backup["row"]["starttime"]
    task = backup["row"] | {"status": "RUNNING", "endtime": None, "starttime": start - waited}
    log = [{"t": line} for line in LOCK_LINES if waited] + backup["log"][:16]
    zone = set_response("/nodes/pve1/time", BERLIN, 200 if knows_zone else 500)
    overrides = add_task(task, log), set_resource("qemu/101", lock="backup")
    return backup_scenario("", start + 600, *overrides, apply_to_all_nodes("time", zone))


@pytest.mark.parametrize("waited", [0, HOUR])
def test_a_running_backup_has_its_machine_and_last_progress_line(monkeypatch, waited):
    expected = (
        "It has been at VM 101 (files) since 19:39 (10 min ago). Last progress line, timed from "
        f"about then: {PROGRESS}."
    )
    overview = build_running_backup(waited)
    machine = overview._replace(tool="list_machines", arguments={"name": "101"})
    for scenario, field in ((overview, "good_news"), (machine, "notes")):
        answer, _ = run_scenario(scenario, monkeypatch)
        assert expected in answer.text
        assert expected in " ".join(answer.data[field])
    other = machine._replace(arguments={"name": "100"})
    assert PROGRESS not in run_scenario(other, monkeypatch)[0].text


@pytest.mark.parametrize("waited", [0, HOUR])
def test_without_a_time_zone_a_wait_hides_the_age_of_the_progress(monkeypatch, waited):
    text = run_scenario(build_running_backup(waited, knows_zone=False), monkeypatch)[0].text
    assert PROGRESS in text
    assert ("line, of unknown age" in text) is bool(waited)


def add_running_backup(*lines, **fields):
    return add_backup_task(NOW - 600, end=lines, status="RUNNING", endtime=None, **fields)


def test_a_container_has_its_own_progress_line_and_not_that_of_the_previous_machine(ask):
    progress = "processed 12.65 GiB in 2m, uploaded 1.446 GiB"
    lines = (
        "INFO: Starting Backup of VM 101 (qemu)",
        f"INFO:  {PROGRESS[1:-1]}",
        f"INFO: Backup finished at {format_log_time(NOW - 500)}",
        "INFO: Starting Backup of VM 200 (lxc)",
    )
    assert f'"{progress}".' in ask(add_running_backup(*lines, f"INFO: {progress}")).text
    text = ask(add_running_backup(*lines)).text
    assert "It is at CT 200" in text
    assert "progress line" not in text


def test_a_backup_that_waits_is_not_at_its_machine_yet(ask):
    first = add_running_backup("INFO: Starting Backup of VM 101 (qemu)")
    second = add_running_backup(LOCK_LINES[0], id="102", upid="UPID:pve1:2", starttime=NOW - 60)
    text = ask(first, second).text
    assert "waiting for another backup" in text
    assert "It is at VM 101" in text
    assert "It is at VM 102" not in text


@pytest.mark.parametrize(
    ("vm_id", "hours", "storage", "is_slow"),
    [
        (200, 5, "nas", True),
        (200, 0.5, "nas", False),
        (112, 5, "nas", False),
        (200, 5, "usb", False),
    ],
)
def test_a_backup_that_is_at_one_container_for_hours_is_a_warning(
    ask, vm_id, hours, storage, is_slow
):
    kind = "lxc" if vm_id == 200 else "qemu"
    begun = (f"INFO: Starting Backup of VM {vm_id} ({kind})",)
    running = add_backup_task(
        NOW - int(hours * HOUR),
        100,
        options=f"--all 1 --storage {storage}",
        end=begun,
        status=None,
        endtime=None,
    )
    warning = (
        "It has spent 4 h 59 min on CT 200 (ct), whose earlier backup to that storage took 1 min."
    )
    assert [warning in line for line in ask(running).data["attention"]] == [True] * is_slow
