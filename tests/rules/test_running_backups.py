"""Test that a stuck backup is reported, and that a slow or first one is not mistaken for it."""

from tests.support.backup_nights import (
    LAST_NIGHT,
    NIGHTLY_JOB,
    PREVIOUS_BACKUPS,
    PVE2_BACKUP,
    backup_scenario,
)
from tests.support.overrides import set_response
from tests.support.tasks import DAY, HOUR, add_backup_task, format_log_time
from tests.support.transcripts import run_scenario


def running_at(vm_id, *lines, waited=0):
    """Add the nightly task. It has finished VM 100, and then started on another machine."""
    section = (
        f"INFO: Starting Backup of VM {vm_id} (qemu)",
        f"INFO: Backup started at {format_log_time(LAST_NIGHT + waited + 60)}",
        *lines,
    )
    return add_backup_task(
        LAST_NIGHT, 100, status="RUNNING", endtime=None, end=section, waited=waited
    )


def progress(percent, elapsed):
    return f"INFO:  {percent}% (1.0 TiB of 2.0 TiB) in {elapsed}, read: 9 MiB/s, write: 9 MiB/s"


def overview_after(monkeypatch, seconds, *overrides):
    scenario = backup_scenario("", LAST_NIGHT + seconds, NIGHTLY_JOB, PVE2_BACKUP, *overrides)
    return run_scenario(scenario, monkeypatch)[0].data


def test_a_stuck_backup_names_its_machine_and_those_that_wait(monkeypatch):
    data = overview_after(monkeypatch, 5 * HOUR + 60, *PREVIOUS_BACKUPS, running_at(200))
    assert data["attention"] == [
        (
            "WARNING: The backup of CT 200 (web) on pve1 has been running for 5 h, but took "
            "1 min last time. It may be stuck. Check its task log. CT 201 (mail), CT 202 (old) are "
            "still waiting for a backup."
        )
    ]


def test_a_list_of_machines_warns_only_about_their_own_stuck_backup(monkeypatch):
    overrides = NIGHTLY_JOB, *PREVIOUS_BACKUPS, running_at(200)
    scenario = backup_scenario("", LAST_NIGHT + 5 * HOUR, *overrides)
    for name, is_stuck in (("200", True), ("100", False)):
        listing = scenario._replace(tool="list_machines", arguments={"name": name})
        assert ("It may be stuck" in run_scenario(listing, monkeypatch)[0].text) is is_stuck


def test_a_backup_whose_progress_ended_hours_ago_is_stuck(monkeypatch):
    stuck = running_at(101, progress(3, "5s"))
    (finding,) = overview_after(monkeypatch, 5 * HOUR, *PREVIOUS_BACKUPS, stuck)["attention"]
    assert finding.startswith("WARNING: The backup of VM 101 (files)")


def test_a_slow_backup_that_progresses_is_only_a_notice(monkeypatch):
    slow = running_at(101, progress(50, "4h 55m 2s"))
    (finding,) = overview_after(monkeypatch, 5 * HOUR, *PREVIOUS_BACKUPS, slow)["attention"]
    assert finding.startswith("NOTICE: The backup of VM 101 (files)")
    assert "50% done" in finding


def test_a_backup_of_normal_duration_names_its_current_machine(monkeypatch):
    data = overview_after(monkeypatch, 600, *PREVIOUS_BACKUPS, running_at(101))
    assert not data["attention"]
    assert "is now at VM 101 (files)." in data["good_news"][0]


def test_a_large_first_backup_that_progresses_is_no_problem(monkeypatch):
    first = running_at(101, progress(80, "1d 1h 50m 0s"))
    data = overview_after(monkeypatch, DAY + 2 * HOUR, first)
    assert not [line for line in data["attention"] if "VM 101" in line]
    assert "is now at VM 101 (files), 80% done." in data["good_news"][0]


def test_the_wait_for_another_backup_does_not_count_towards_a_machine(monkeypatch):
    def attention(seconds):
        clock = set_response("/nodes/pve1/time", {"localtime": LAST_NIGHT + seconds + HOUR})
        delayed = running_at(101, waited=2 * HOUR)
        return overview_after(monkeypatch, seconds, *PREVIOUS_BACKUPS, delayed, clock)["attention"]

    assert not attention(2 * HOUR + 600)
    assert "running for 3 h," in attention(5 * HOUR + 60)[0]
