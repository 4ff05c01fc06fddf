"""Test that a stuck backup is reported, and that slow or first backups are not called stuck."""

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


def add_running_backup(vm_id, *lines, waited=0):
    """Add a running backup task that has finished VM 100 and is now backing up `vm_id`."""
    section = (
        f"INFO: Starting Backup of VM {vm_id} (qemu)",
        f"INFO: Backup started at {format_log_time(LAST_NIGHT + waited + 60)}",
        *lines,
    )
    return add_backup_task(
        LAST_NIGHT, 100, status="RUNNING", endtime=None, end=section, waited=waited
    )


def format_progress_line(percent, elapsed):
    return f"INFO:  {percent}% (1.0 TiB of 2.0 TiB) in {elapsed}, read: 9 MiB/s, write: 9 MiB/s"


def call_list_infrastructure_after(monkeypatch, seconds, *overrides):
    scenario = backup_scenario("", LAST_NIGHT + seconds, NIGHTLY_JOB, PVE2_BACKUP, *overrides)
    return run_scenario(scenario, monkeypatch)[0].data


def test_a_stuck_backup_warning_names_the_current_and_the_waiting_machines(monkeypatch):
    data = call_list_infrastructure_after(
        monkeypatch, 5 * HOUR + 60, *PREVIOUS_BACKUPS, add_running_backup(200)
    )
    assert data["attention"] == [
        (
            "WARNING: The backup of CT 200 (web) on pve1 has been running for 5 h, but took "
            "1 min last time. It may be stuck. Check its task log. CT 201 (mail), CT 202 (old) are "
            "still waiting for a backup."
        )
    ]


def test_list_machines_warns_about_a_stuck_backup_only_for_a_listed_machine(monkeypatch):
    overrides = NIGHTLY_JOB, *PREVIOUS_BACKUPS, add_running_backup(200)
    scenario = backup_scenario("", LAST_NIGHT + 5 * HOUR, *overrides)
    for name, is_stuck in (("200", True), ("100", False)):
        listing = scenario._replace(tool="list_machines", arguments={"name": name})
        assert ("It may be stuck" in run_scenario(listing, monkeypatch)[0].text) is is_stuck


def test_a_backup_without_progress_for_hours_is_reported_as_stuck(monkeypatch):
    stuck = add_running_backup(101, format_progress_line(3, "5s"))
    (finding,) = call_list_infrastructure_after(monkeypatch, 5 * HOUR, *PREVIOUS_BACKUPS, stuck)[
        "attention"
    ]
    assert finding.startswith("WARNING: The backup of VM 101 (files)")


def test_a_slow_backup_that_progresses_is_only_a_notice(monkeypatch):
    slow = add_running_backup(101, format_progress_line(50, "4h 55m 2s"))
    (finding,) = call_list_infrastructure_after(monkeypatch, 5 * HOUR, *PREVIOUS_BACKUPS, slow)[
        "attention"
    ]
    assert finding.startswith("NOTICE: The backup of VM 101 (files)")
    assert "50% done" in finding


def test_a_normally_running_backup_is_shown_with_its_current_machine(monkeypatch):
    data = call_list_infrastructure_after(
        monkeypatch, 600, *PREVIOUS_BACKUPS, add_running_backup(101)
    )
    assert not data["attention"]
    assert "is now at VM 101 (files)." in data["good_news"][0]


def test_a_long_first_backup_is_not_reported_while_it_makes_progress(monkeypatch):
    first = add_running_backup(101, format_progress_line(80, "1d 1h 50m 0s"))
    data = call_list_infrastructure_after(monkeypatch, DAY + 2 * HOUR, first)
    assert not [line for line in data["attention"] if "VM 101" in line]
    assert "is now at VM 101 (files), 80% done." in data["good_news"][0]


def test_a_backup_duration_excludes_the_time_spent_waiting_for_another_backup(monkeypatch):
    def attention(seconds):
        clock = set_response("/nodes/pve1/time", {"localtime": LAST_NIGHT + seconds + HOUR})
        delayed = add_running_backup(101, waited=2 * HOUR)
        return call_list_infrastructure_after(
            monkeypatch, seconds, *PREVIOUS_BACKUPS, delayed, clock
        )["attention"]

    assert not attention(2 * HOUR + 600)
    assert "running for 3 h," in attention(5 * HOUR + 60)[0]
