"""Test that a running backup is mentioned, and is a warning once it has run for more than a day."""

from tests.support.backup_nights import (
    LAST_NIGHT,
    NIGHTLY_JOB,
    PREVIOUS_BACKUPS,
    PVE2_BACKUP,
    backup_scenario,
)
from tests.support.overrides import set_resource
from tests.support.tasks import DAY, HOUR, add_backup_task, format_log_time
from tests.support.transcripts import run_scenario

SECOND_MACHINE_LINES = (
    "INFO: Starting Backup of VM 101 (qemu)",
    f"INFO: Backup started at {format_log_time(LAST_NIGHT + 60)}",
)
RUNNING_BACKUP = (  # it has finished VM 100, and is now backing up VM 101
    add_backup_task(LAST_NIGHT, 100, status="RUNNING", endtime=None, end=SECOND_MACHINE_LINES),
    set_resource("qemu/101", lock="backup"),
)
WARNING = (
    "WARNING: A backup on pve1 has been running since Thu 20:00 (26 h ago). It is at VM 101 "
    "(files). It may be stuck. Check its task log. A container's log can be silent while its "
    "archive grows, so stop the task only if its log, its archive and any hook script all make no "
    "progress. A stop can leave a guest locked, and a task on a hung disk or share may not stop."
)


def build_scenario(seconds, *overrides):
    return backup_scenario("", LAST_NIGHT + seconds, NIGHTLY_JOB, PVE2_BACKUP, *overrides)


def test_a_backup_that_takes_much_longer_than_last_time_is_no_problem(monkeypatch):
    scenario = build_scenario(5 * HOUR, *PREVIOUS_BACKUPS, *RUNNING_BACKUP)
    data = run_scenario(scenario, monkeypatch)[0].data
    assert not data["attention"]
    line = "A backup on pve1 has been running since Thu 20:00 (5 h ago). It is at VM 101 (files)."
    assert line in data["good_news"]


def test_a_backup_that_has_run_for_more_than_a_day_is_a_warning(monkeypatch):
    scenario = build_scenario(DAY + 2 * HOUR, *RUNNING_BACKUP)
    assert WARNING in run_scenario(scenario, monkeypatch)[0].data["attention"]


def test_a_backup_that_has_waited_for_more_than_a_day_is_not_called_stuck(monkeypatch):
    log = ("INFO: trying to get global lock - waiting...",)
    waiting = add_backup_task(LAST_NIGHT, status="RUNNING", endtime=None, end=log)
    text = run_scenario(build_scenario(DAY + 2 * HOUR, waiting), monkeypatch)[0].text
    assert "A backup on pve1 has been waiting for another backup since Thu 20:00" in text
    assert "stuck" not in text


def test_list_machines_warns_only_if_the_backup_is_working_on_a_listed_machine(monkeypatch):
    scenario = build_scenario(DAY + 2 * HOUR, *RUNNING_BACKUP)
    for name, is_stuck in (("101", True), ("100", False)):
        listing = scenario._replace(tool="list_machines", arguments={"name": name})
        assert (WARNING in run_scenario(listing, monkeypatch)[0].text) is is_stuck
