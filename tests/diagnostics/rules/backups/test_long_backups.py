"""Test backups that take long or hang, and the jobs that wait for them."""

import pytest

from tests.support.backup_nights import (
    LAST_NIGHT,
    add_failed_backup,
    add_running_backup,
    backup_scenario,
)
from tests.support.events import ROOT, add_task_at
from tests.support.overrides import set_response
from tests.support.periods import list_section, replay_state
from tests.support.tasks import DAY, HOUR, SCHEDULE_PATH, add_backup_job, add_backup_task
from tests.support.transcripts import run_scenario


def list_warnings(answer):
    return [line for line in list_section(answer, "Problems") if line.startswith("WARNING")]


@pytest.mark.parametrize("position", [0, 1])
@pytest.mark.parametrize("state", ["long-other-failed", "long-done"])
def test_a_job_that_gave_up_waiting_is_one_warning_that_stops_nothing(monkeypatch, state, position):
    (warning,) = list_warnings(replay_state(monkeypatch, f"long-backups/{state}", position))
    assert "failed at 05:00" in warning
    assert "Another backup was running" in warning
    assert warning.endswith("holds the backup lock.") is (state == "long-other-failed")
    assert "stop" not in warning


@pytest.mark.parametrize("position", [0, 1])
def test_only_the_finding_on_a_stuck_task_mentions_stopping_it(monkeypatch, position):
    answer = replay_state(monkeypatch, "long-backups/disk-hung-stopped", position)
    stuck, blocked = list_warnings(answer)
    for caveat in ("silent while its archive grows", "leave a guest locked", "may not stop"):
        assert caveat in stuck
    assert "check that task's log" in blocked
    assert "stop" not in blocked


def test_a_task_that_was_stopped_after_weeks_has_an_old_archive_and_a_new_failure(monkeypatch):
    call = monkeypatch, "long-backups/hung-stopped-again", 0
    answer = replay_state(*call)
    archive, failure = list_warnings(answer)
    assert "(21 days ago), but a later step failed at 08:01" in archive
    assert (
        'CT 201 (nextcloud) to storage "usb" failed between 2027-01-05 02:00 and today 08:01'
        in failure
    )
    assert "backed up" not in " ".join(answer.data["good_news"])
    lookup = replay_state(*call, tool="list_machines", name="200")
    assert lookup.data["machines"][0]["last_backup_time"] == "2027-01-05 02:00 (21 days ago)"


def test_a_run_that_hung_is_not_the_usual_duration(monkeypatch):
    def wait_three_hours(recorded):
        recorded["now"] += 3 * HOUR

    answer = replay_state(monkeypatch, "long-backups/hung-stopped-again", 0, wait_three_hours)
    assert "It has spent 3 h 11 min on CT 200" in answer.text


def test_a_waiting_task_is_called_neither_manual_nor_scheduled(monkeypatch):
    text = replay_state(monkeypatch, "long-backups/long-waiting", 0).text
    assert "02:00 A backup by root@pam of CT 200 (pihole) is waiting" in text


def test_a_command_line_shows_that_a_backup_is_manual(ask_in_the_morning):
    task = add_backup_task(LAST_NIGHT, by="hand", status="RUNNING", endtime=None, end=("",))
    assert "A manual backup" in ask_in_the_morning(task, tool="list_infrastructure").text


@pytest.mark.parametrize(
    ("storage", "days", "backup_days", "is_missed"),
    [("nas", 0, 1, False), ("nas", 2, 3, True), ("usb", 0, 1, True), ("nas", 0, 22, True)],
    ids=["its own task", "its stuck task", "another job's task", "already behind"],
)
def test_a_run_that_follows_its_jobs_task_is_not_missed(
    monkeypatch, storage, days, backup_days, is_missed
):
    due = LAST_NIGHT + 4 * HOUR
    runs = [{"timestamp": time + n * DAY} for n in range(-5, 2) for time in (LAST_NIGHT, due)]
    scenario = backup_scenario(
        "",
        due + HOUR // 2,
        add_backup_job(due, 20 * HOUR, all=1, node="pve1", storage=storage),
        set_response(SCHEDULE_PATH.format("21:00"), runs),
        add_backup_task(due - backup_days * DAY, 100, 101, options=f"--all 1 --storage {storage}"),
        add_running_backup(LAST_NIGHT - days * DAY, 100),
    )
    assert ("that run was missed" in run_scenario(scenario, monkeypatch)[0].text) is is_missed


def test_the_holder_of_the_lock_is_named_if_it_was_due_in_the_same_minute(ask_in_the_morning):
    error = "ERROR: can't acquire lock '/var/run/vzdump.lock' - got timeout"
    failure = add_failed_backup(LAST_NIGHT + 2, "unexpected status", error)
    (warning,) = list_warnings(
        ask_in_the_morning(add_running_backup(LAST_NIGHT), failure, name="101")
    )
    assert warning.endswith("holds the backup lock.")


def test_a_backup_on_the_new_node_of_a_machine_is_not_blamed_for_the_lock(ask):
    log = ["ERROR: can't acquire lock '/var/run/vzdump.lock' - got timeout"]
    answer = ask(
        add_task_at(-600, "vzdump", "", ROOT, status=None),
        add_task_at(0, "vzdump", 100, node="pve2", status="unexpected status", log=log),
        add_task_at(600, "qmigrate", 100, node="pve2"),
    )
    (warning,) = list_warnings(answer)
    assert warning.endswith("a node runs only one at a time.")


@pytest.mark.parametrize(
    ("interval", "hours", "is_missed"), [(2, 20, True), (2, 6, True), (2, 5, False), (8, 15, False)]
)
def test_a_jobs_task_excuses_it_for_two_due_times_and_six_hours(
    monkeypatch, interval, hours, is_missed
):
    due = LAST_NIGHT + hours // interval * interval * HOUR
    scenario = backup_scenario(
        "",
        LAST_NIGHT + hours * HOUR + 600,
        add_backup_job(due, interval * HOUR, all=1, node="pve1"),
        add_backup_task(LAST_NIGHT - interval * HOUR, 100, 101),
        add_running_backup(LAST_NIGHT),
    )
    warnings = " ".join(list_warnings(run_scenario(scenario, monkeypatch)[0]))
    assert ("that run was missed" in warnings) is is_missed
    assert "stop" not in warnings


def test_a_task_that_waits_for_the_lock_does_not_excuse_a_hung_job(monkeypatch):
    due = LAST_NIGHT + 20 * HOUR
    waiting = "INFO: trying to get global lock - waiting..."
    scenario = backup_scenario(
        "",
        due + 600,
        add_backup_job(due, 2 * HOUR, all=1, node="pve1"),
        add_backup_task(LAST_NIGHT - 2 * HOUR, 100, 101),
        add_running_backup(LAST_NIGHT),
        add_failed_backup(due + 2, "RUNNING", waiting, endtime=None),
    )
    assert "that run was missed" in run_scenario(scenario, monkeypatch)[0].text
