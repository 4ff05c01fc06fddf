"""Test what the answers say that a backup in stop mode has done to a guest."""

import pytest

from tests.support.events import ALICE, ROOT, START, add_task_at
from tests.support.overrides import set_response
from tests.support.periods import replay_state
from tests.support.rrd import build_guest_metrics, build_rrd_rows, stopped_episode
from tests.support.scenarios import NOW
from tests.support.stopped_vm import LONG_RUN, NO_ONBOOT, TIMEOUT, set_metrics_until
from tests.support.tasks import HOUR, format_log_time

TURN = -5 * HOUR  # when the job reaches VM 100
LOOKUP = {"tool": "list_machines", "name": "100"}
LEFT_OFF = "shut down by a stop mode backup"
STOP_LINE = "INFO: stopping virtual guest"
QM_ERROR = "command 'qm shutdown 100 --skiplock --keepActive --timeout 60' failed: exit code 255"
ISO_ERROR = "volume 'local:iso/setup.iso' does not exist"
SHUTDOWN = add_task_at(TURN + 1, "qmshutdown", 100, ROOT)


def add_job(error="", delay=60, seconds=70):
    """Add a job that reaches VM 100 after `delay`. Without an error, the job is still running."""
    end_time = format_log_time(START + TURN + seconds)
    log = [
        "INFO: starting new backup job: vzdump --all 1 --storage nas --mode stop --quiet 1",
        "INFO: Starting Backup of VM 101 (qemu)",
        f"INFO: Backup started at {format_log_time(START + TURN - delay)}",
        f"INFO: Backup finished at {format_log_time(START + TURN)}",
        "INFO: Starting Backup of VM 100 (qemu)",
        f"INFO: Backup started at {format_log_time(START + TURN)}",
        STOP_LINE,
    ]
    if error:
        log += [f"ERROR: Backup of VM 100 failed - {error}", f"INFO: Failed at {end_time}"]
    else:
        log.append(f"INFO: Backup finished at {end_time}")
    status = "job errors" if error else None
    return add_task_at(
        TURN - delay, "vzdump", "", ROOT, status=status, seconds=delay + seconds, log=log
    )


def go_off(at, version=9):
    return *LONG_RUN, *set_metrics_until(at, version)


def fail_start(at, user=ROOT):
    return add_task_at(at, "qmstart", 100, user, status=ISO_ERROR)


def test_a_guest_that_ignored_the_shutdown_was_not_stopped(monkeypatch):
    state = "vm-backups/stop-mode-ignored"
    assert "; 2 were stopped for the backup" in replay_state(monkeypatch, state, 0).text
    assert "was stopped" not in replay_state(monkeypatch, state, 1).text


@pytest.mark.parametrize(
    ("error", "was_stopped"),
    [
        (QM_ERROR, False),
        ("command '/root/hook.sh pre-stop stop 100' failed: exit code 1", False),
        ("container did not stop", False),
        ("interrupted by signal", True),
    ],
)
def test_only_a_failure_after_the_shutdown_has_stopped_the_guest(ask, error, was_stopped):
    assert ("it was stopped for the backup" in ask(add_job(error), **LOOKUP).text) is was_stopped


def test_a_job_at_its_second_vm_counts_that_vm_once_it_has_stopped(monkeypatch):
    def rewind_logs(recorded):
        for path, response in recorded["before"].items():
            while ":vzdump:" in path and response["data"][-1]["t"] != STOP_LINE:
                response["data"].pop()

    call = monkeypatch, "vm-backups/stop-mode-during", 0
    assert "VM 100 (web); 2 were stopped" in replay_state(*call).text
    assert "VM 100 (web); it was stopped" in replay_state(*call, rewind_logs).text


@pytest.mark.parametrize("position", [0, 1])
def test_a_backup_that_left_a_vm_off_is_named(monkeypatch, position):
    text = replay_state(monkeypatch, "vm-backups/stop-mode-no-restart", position).text
    assert f"WARNING: VM 101 (app) on pve stopped at about 02:00 (6 h ago): {LEFT_OFF}" in text
    assert f"02:00 VM 101 (app) stayed off after being {LEFT_OFF}." in text
    assert "no stop task" not in text


@pytest.mark.parametrize(
    ("version", "starts"),
    [
        (8, []),
        (8, [fail_start(TURN + 10), add_task_at(TURN + 300, "qmresume", 100)]),
        (8, [fail_start(TURN + 600, ALICE)]),
        (8, [fail_start(TURN + HOUR)]),
        (9, [fail_start(TURN + 600)]),
    ],
    ids=[
        "no start",
        "a resume",
        "a user's start",
        "a start after the job",
        "RRD data shows the run",
    ],
)
def test_a_vm_that_died_after_it_was_resumed_was_not_left_off(ask, version, starts):
    job = add_job("VM 100 not running", seconds=610)
    text = ask(*go_off(TURN + 590, version), job, SHUTDOWN, *starts).text
    assert "WARNING: VM 100 (web) on pve1 stopped" in text
    assert LEFT_OFF not in text


@pytest.mark.parametrize("delay", [30, 900])
@pytest.mark.parametrize(("user", "initiator"), [(ROOT, "a stop mode backup"), (ALICE, ALICE)])
def test_a_late_stop_names_whose_shutdown_had_timed_out(ask, delay, user, initiator):
    shutdown = add_task_at(TURN + 1, "qmshutdown", 100, user, status=TIMEOUT, seconds=60)
    jobs = [add_job(QM_ERROR)] if user == ROOT else []
    answer = ask(*go_off(TURN + 61 + delay), *jobs, shutdown, **LOOKUP)
    cause = f"went off after a shutdown by {initiator} had timed out"
    assert answer.data["machines"][0]["stopped_by"] == cause
    assert f"VM 100 (web) {cause}" in answer.text
    assert ("WARNING: VM 100" in answer.text) is bool(jobs)


def test_the_interval_of_late_stops_does_not_read_as_a_delay(ask):
    times = range(TURN, 0, 2 * HOUR)
    tasks = [add_task_at(at, "qmshutdown", 100, status=TIMEOUT, seconds=60) for at in times]
    tasks += [add_task_at(at + 600, "qmstart", 100) for at in times]
    episodes = [stopped_episode(START + at + 120, START + at + 600) for at in times]
    metrics = build_guest_metrics({"cpu": 0.1, "maxcpu": 1, "maxmem": 1}, episodes)
    rows = build_rrd_rows(metrics, {"timeframe": "day"}, NOW)
    day = set_response("/nodes/pve1/qemu/100/rrddata?timeframe=day", rows)
    text = ask(add_task_at(-20 * HOUR, "qmstart", 100), *tasks, day, **LOOKUP).text
    assert f"went off after a shutdown by {ALICE} had timed out 3 times, every 2 h." in text


def test_roots_shutdown_after_the_vms_turn_is_an_event_and_the_step_is_none(ask):
    shutdown = add_task_at(TURN + HOUR, "qmshutdown", 100, ROOT)
    answer = ask(*go_off(TURN + HOUR), add_job(), SHUTDOWN, shutdown, **LOOKUP)
    assert "14:00 root@pam shut down VM 100 (web)." in answer.text
    assert "shut down VM 100" not in ask(add_job(), SHUTDOWN, **LOOKUP).text


def test_that_shutdown_is_shown_with_the_start_that_ended_it(ask):
    shutdown = add_task_at(TURN + HOUR, "qmshutdown", 100, ROOT)
    start = add_task_at(TURN + 2 * HOUR, "qmstart", 100, ROOT)
    answer = ask(add_job(), SHUTDOWN, shutdown, start, **LOOKUP)
    assert "15:00 root@pam started VM 100 (web)." in answer.text


@pytest.mark.parametrize(("user", "is_problem"), [(ROOT, True), (ALICE, False)])
def test_a_job_can_leave_a_vm_off_after_more_than_a_day(ask, user, is_problem):
    job = add_job("VM 100 not running", delay=30 * HOUR)
    answer = ask(*go_off(TURN, 8), job, add_task_at(TURN + 1, "qmshutdown", 100, user))
    assert ("WARNING: VM 100 (web) on pve1 stopped" in answer.text) is is_problem


def test_a_job_that_has_hung_for_days_does_not_hide_another_vms_crash(ask):
    job = add_task_at(-96 * HOUR, "vzdump", "", ROOT, status=None)
    start = add_task_at(-48 * HOUR, "qmstart", 100)
    answer = ask(*go_off(TURN, 8), job, start, NO_ONBOOT)
    assert "NOTICE: VM 100 (web) on pve1 stopped" in answer.text


def test_roots_shutdown_is_no_step_of_a_job_that_has_hung_for_days(ask):
    job = add_task_at(-96 * HOUR, "vzdump", "", ROOT, status=None)
    rollback = add_task_at(TURN + 60, "qmrollback", 100, ROOT)
    assert "WARNING: VM 100" not in ask(*go_off(TURN, 8), job, SHUTDOWN, rollback).text


def test_roots_shutdown_days_after_the_vms_turn_is_no_step(ask):
    log = [
        "INFO: Starting Backup of VM 100 (qemu)",
        STOP_LINE,
        f"ERROR: Backup of VM 100 failed - {QM_ERROR}",
        f"INFO: Failed at {format_log_time(START - 96 * HOUR + 60)}",
    ]
    job = add_task_at(-96 * HOUR, "vzdump", "", ROOT, status=None, log=log)
    assert "WARNING: VM 100" not in ask(*go_off(TURN, 8), job, SHUTDOWN).text


def test_a_backup_whose_log_is_unread_is_not_said_to_have_left_a_vm_off(monkeypatch):
    def lose_logs(recorded):
        for path, response in recorded["before"].items():
            if ":vzdump:" in path:
                response["status"] = 596

    text = replay_state(monkeypatch, "vm-backups/stop-mode-no-restart", 1, lose_logs).text
    assert "WARNING: Start of VM 101 (app) failed" in text
    assert LEFT_OFF not in text


def test_a_task_that_ends_with_ok_does_not_show_that_the_guest_started_again(ask):
    log = [
        "INFO: starting new backup job: vzdump 100 --storage nas --mode stop",
        "INFO: Starting Backup of VM 100 (qemu)",
        f"INFO: Backup started at {format_log_time(START + TURN)}",
        STOP_LINE,
        "INFO: restarting vm",
        f"INFO: Backup finished at {format_log_time(START + TURN + 70)}",
    ]
    backup = add_task_at(TURN, "vzdump", 100, ROOT, seconds=70, log=log)
    answer = ask(*go_off(TURN + 65), backup, SHUTDOWN, fail_start(TURN + 68), **LOOKUP)
    assert "; it was stopped for the backup (stop mode)." in answer.text
