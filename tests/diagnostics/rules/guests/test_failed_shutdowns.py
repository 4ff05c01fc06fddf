"""Test when a shutdown that failed is a request to stay off."""

import re

import pytest

from tests.support.events import ALICE, ROOT, START, add_task_at, forget_tasks_before, set_boot_time
from tests.support.overrides import set_machine
from tests.support.stopped_vm import (
    LONG_RUN,
    NO_ONBOOT,
    TIMEOUT,
    list_problems_of_vm,
    set_metrics_until,
)
from tests.support.tasks import DAY, HOUR, format_log_time

ALL_TIMEFRAMES = ("day", "week", "month", "year")
LOCKED = "VM is locked (backup)"


def go_off(at, version=8):
    timeframes = ALL_TIMEFRAMES if version == 8 else ("week", "month")  # version 9 has many rows
    return *LONG_RUN, *set_metrics_until(at, version, timeframes=timeframes)


def fail_shutdown(at, user=ALICE, status=TIMEOUT, seconds=60):
    return add_task_at(at, "qmshutdown", 100, user, status=status, seconds=seconds)


def fail_backup(at, mode="stop", seconds=1210, hook_seconds=0):
    """Add a job that begins ten minutes before `at`, and fails on VM 100 ten minutes after it."""
    command = "qm shutdown 100 --skiplock --keepActive --timeout 600"
    error = f"command '{command}' failed: exit code 255"
    log = [
        f"INFO: starting new backup job: vzdump --all 1 --storage nas --mode {mode}",
        "INFO: Starting Backup of VM 101 (qemu)",
        f"INFO: Backup started at {format_log_time(START + at - 600)}",
        f"INFO: Backup finished at {format_log_time(START + at)}",
        "INFO: Starting Backup of VM 100 (qemu)",
        f"INFO: Backup started at {format_log_time(START + at)}",
        *(["INFO: stopping virtual guest", f"INFO: {TIMEOUT}"] if mode == "stop" else []),
        f"ERROR: Backup of VM 100 failed - {error if mode == 'stop' else 'interrupted by signal'}",
        f"INFO: Failed at {format_log_time(START + at + 605)}",
    ]
    start = at - 600 - hook_seconds
    seconds += hook_seconds
    yield add_task_at(start, "vzdump", "", ROOT, status="job errors", seconds=seconds, log=log)
    if mode == "stop":
        yield fail_shutdown(at + 1, ROOT, seconds=600)


def lose_logs(recorded):
    for path, response in recorded["before"].items():
        if path.endswith("/log"):
            response["status"] = 596


def list_levels(answer):
    problems = list_problems_of_vm(answer)
    return [problem.partition(":")[0] for problem in problems if "start at boot" in problem]


@pytest.mark.parametrize("version", [8, 9])
@pytest.mark.parametrize("minutes", [5, 50])
@pytest.mark.parametrize(("off", "level"), [(-2 * DAY, "WARNING"), (-9 * DAY, "NOTICE")])
def test_the_shutdown_of_a_backup_is_no_request(ask, off, level, minutes, version):
    backup = fail_backup(off - minutes * 60 - 600)
    assert list_levels(ask(*go_off(off, version), *backup)) == [level]


def test_a_long_hook_that_shifts_the_logs_times_does_not_hide_the_step(ask):
    backup = fail_backup(-2 * DAY - 900, hook_seconds=2400)
    earlier = fail_shutdown(-20 * DAY, ROOT)
    assert list_levels(ask(*go_off(-2 * DAY), earlier, *backup)) == ["WARNING"]


def test_a_later_shutdown_during_that_job_is_still_a_request(ask):
    backup = fail_backup(-2 * DAY - HOUR, seconds=2 * HOUR, hook_seconds=2400)
    shutdown = add_task_at(-2 * DAY, "qmshutdown", 100, ROOT)
    assert not list_levels(ask(*go_off(-2 * DAY), *backup, shutdown))


def test_an_unread_log_is_only_a_gap_after_a_shutdown_that_worked(ask):
    shutdown = add_task_at(-2 * DAY, "qmshutdown", 100, ROOT)
    answer = ask(*go_off(-2 * DAY), *fail_backup(-2 * DAY, "snapshot"), shutdown, lose_logs)
    assert not list_levels(answer)
    assert "backups: no response in time" in answer.data["not_seen"]


def test_an_unread_log_does_not_turn_a_failed_step_into_a_request(ask):
    answer = ask(*go_off(-2 * DAY), *fail_backup(-2 * DAY - 900), lose_logs)
    assert list_levels(answer) == ["WARNING"]


@pytest.mark.parametrize("off", [-2 * DAY, -9 * DAY])
@pytest.mark.parametrize(
    ("user", "delay", "mode"),
    [(ROOT, -300, "stop"), (ROOT, 700, "stop"), (ALICE, 100, "stop"), (ROOT, 100, "snapshot")],
    ids=["before its section", "after its section", "not by root", "not in stop mode"],
)
def test_a_persons_shutdown_during_a_backup_job_is_a_request(ask, user, delay, mode, off):
    backup = fail_backup(off - 900, mode, seconds=2 * HOUR)
    assert not list_levels(ask(*go_off(off, 9), *backup, fail_shutdown(off - 900 + delay, user)))


ROTATIONS = pytest.mark.parametrize(
    "rotation", [[], [forget_tasks_before(-50 * DAY)]], ids=["start on record", "start forgotten"]
)


@ROTATIONS
@pytest.mark.parametrize(("status", "version"), [(TIMEOUT, 8), (LOCKED, 9)])
def test_a_shutdown_that_a_vm_outlived_for_weeks_excuses_nothing(ask, status, version, rotation):
    state = *go_off(-9 * DAY, version), fail_shutdown(-40 * DAY, status=status), *rotation
    assert list_levels(ask(*state)) == ["NOTICE"]
    assert list_levels(ask(*state, tool="list_machines", name="100")) == ["NOTICE"]


@ROTATIONS
@pytest.mark.parametrize("off", [-9 * DAY, -40 * DAY])
@pytest.mark.parametrize("status", [TIMEOUT, "VM quit/powerdown failed"])
def test_a_vm_that_obeyed_late_stays_excused(ask, status, off, rotation):
    assert not list_levels(ask(*go_off(off), fail_shutdown(off - 3000, status=status), *rotation))


def test_without_any_rrd_data_the_vm_may_have_obeyed(ask):
    assert not list_levels(ask(*LONG_RUN, fail_shutdown(-40 * DAY)))


def shut_down_in_bulk(off, status):
    yield from go_off(off)
    yield add_task_at(off - 200, "stopall", user=ROOT, seconds=190)
    yield add_task_at(off - 199, "qmshutdown", 100, ROOT, status=status, seconds=180)


@pytest.mark.parametrize(
    ("off", "changes"),
    [
        (-2 * DAY, []),
        (-2 * DAY, [NO_ONBOOT]),
        (-2 * DAY, [forget_tasks_before(-50 * DAY)]),
        (-9 * DAY, []),
    ],
)
def test_a_nodes_shutdown_gives_the_same_finding_if_it_timed_out(ask, off, changes):
    boot = add_task_at(off + 120, "startall", user=ROOT, uptime=20), set_boot_time(off + 100)
    (problem,) = list_problems_of_vm(ask(*shut_down_in_bulk(off, "OK"), *boot, *changes))
    assert list_problems_of_vm(ask(*shut_down_in_bulk(off, TIMEOUT), *boot, *changes)) == [problem]


def test_a_bulk_shutdown_without_a_boot_is_a_request(ask):
    assert not list_problems_of_vm(ask(*shut_down_in_bulk(-2 * DAY, TIMEOUT)))


@pytest.mark.parametrize(("user", "delay"), [(ROOT, -600), (ALICE, 5)])
def test_a_persons_shutdown_near_a_nodes_reboot_is_a_request(ask, user, delay):
    at = -2 * DAY
    reboot = (
        add_task_at(at, "stopall", user=ROOT, seconds=190),
        add_task_at(at + 320, "startall", user=ROOT, uptime=20),
        set_boot_time(at + 300),
    )
    state = *go_off(at + delay + 90), fail_shutdown(at + delay, user), *reboot
    answer = ask(*state, tool="list_machines", name="100")
    assert not list_levels(answer)
    assert "shut down by" not in answer.data["machines"][0]["stopped_by"]


@ROTATIONS
@pytest.mark.parametrize(
    ("status", "levels"), [(LOCKED, ["WARNING"]), (TIMEOUT, []), ("received interrupt", [])]
)
def test_only_a_shutdown_that_may_have_reached_the_guest_is_an_excuse(
    ask, status, levels, rotation
):
    shutdown = fail_shutdown(-2 * DAY - HOUR // 2, status=status)
    assert list_levels(ask(*go_off(-2 * DAY, 9), shutdown, *rotation)) == levels


@ROTATIONS
@pytest.mark.parametrize(("task_type", "status"), [("qmreset", "OK"), ("qmreboot", TIMEOUT)])
def test_a_restart_ends_the_excuse_of_a_shutdown_that_timed_out(ask, task_type, status, rotation):
    shutdown = fail_shutdown(-2 * DAY - 2400)
    restart = add_task_at(-2 * DAY - 1200, task_type, 100, status=status)
    assert list_levels(ask(*go_off(-2 * DAY, 9), shutdown, restart, *rotation)) == ["WARNING"]


@pytest.mark.parametrize(
    ("status", "seconds", "earliest"),
    [("unexpected status", 9 * HOUR + 30, "03:07"), (TIMEOUT, 180, "03:10")],
    ids=["interrupted", "timed out"],
)
def test_a_failed_shutdown_before_a_long_outage_gives_a_range(ask, status, seconds, earliest):
    start = -15 * HOUR + 7 * 60
    boot = start + 9 * HOUR
    state = (
        *go_off(start + 60),
        add_task_at(start - 1, "stopall", user=ROOT, seconds=seconds, status="unexpected status"),
        fail_shutdown(start, ROOT, status, seconds),
        add_task_at(boot + 20, "startall", user=ROOT, uptime=20),
        set_boot_time(boot),
    )
    answer = ask(*state, tool="list_machines", name="100")
    assert f"Stopped since some time between {earliest} and 12:07" in answer.text
    (problem,) = list_problems_of_vm(answer)
    assert f"stopped between {earliest} and 12:07" in problem


def hibernate_and_resume(*tasks):
    """VM 100 is off since two days ago, and has the lock of its hibernation five days ago."""
    lock = set_machine("qemu/100", lock="suspended")
    return *go_off(-2 * DAY), lock, add_task_at(-5 * DAY, "qmsuspend", 100, seconds=30), *tasks


@pytest.mark.parametrize("status", ["OK", "unexpected status"])
def test_a_leftover_lock_of_a_hibernation_does_not_excuse_a_later_stop(ask, status):
    resume = add_task_at(-4 * DAY, "qmstart", 100, status=status)
    state = hibernate_and_resume(resume)
    assert list_levels(ask(*state)) == ["WARNING"]
    text = ask(*state, tool="list_machines", name="100").text
    assert 'the lock "suspended" is left over' in text
    assert not re.search("hibernated(,| by)", text)
    assert "locked as hibernated" not in text  # the advice after a refused reboot relies on that


def test_a_second_hibernation_is_no_problem(ask):
    tasks = add_task_at(-4 * DAY, "qmstart", 100), add_task_at(-2 * DAY - 30, "qmsuspend", 100)
    answer = ask(*hibernate_and_resume(*tasks), tool="list_machines", name="100")
    assert not list_problems_of_vm(answer)
    assert "locked as hibernated, a start loads its saved memory" in answer.text


def test_a_hibernation_whose_task_is_forgotten_is_no_problem(ask):
    assert not list_problems_of_vm(ask(*hibernate_and_resume(forget_tasks_before(-DAY))))
