"""Test that a stop gets no time, cause or actor beyond what the tasks and metrics show."""

import re

import pytest

from tests.support.events import ALICE, ROOT, START, add_crashes, add_task_at
from tests.support.faults import PVE3_OFFLINE
from tests.support.overrides import set_machine
from tests.support.scenarios import NOW
from tests.support.stopped_vm import LONG_RUN, TIMEOUT, list_problems_of_vm, set_metrics_until
from tests.support.tasks import DAY, HOUR, format_log_time

LOOKUP = {"tool": "list_machines", "name": "100"}
STOP_LINE = "INFO: stopping virtual guest"
LOCK_LINES = ["INFO: trying to get global lock - waiting...", "INFO: got global lock"]


def build_section(vm_id, start, end, *lines):
    return [
        f"INFO: Starting Backup of VM {vm_id} (qemu)",
        f"INFO: Backup started at {format_log_time(START + start)}",
        *lines,
        f"INFO: Backup finished at {format_log_time(START + end)}",
    ]


def add_job(start, end, *lines):
    """Add a backup job. Without an `end`, it is still running."""
    log = ["INFO: starting new backup job: vzdump --all 1 --storage nas --quiet 1", *lines]
    if end is None:
        return add_task_at(start, "vzdump", "", ROOT, status=None, log=log)
    return add_task_at(start, "vzdump", "", ROOT, seconds=end - start, log=log)


BACKUP_START, BACKUP_END = -15 * HOUR, -12 * HOUR + 660  # 03:00 and 06:11


def outlast_guest(metrics_end=BACKUP_END, version=9):
    """Let a job back up VM 101 from 02:00, then VM 100, and then VM 112 until 08:00."""
    job = add_job(
        -16 * HOUR,
        -10 * HOUR,
        *build_section(101, -16 * HOUR, BACKUP_START),
        *build_section(100, BACKUP_START, BACKUP_END),
        *build_section(112, BACKUP_END, -10 * HOUR),
    )
    return *LONG_RUN, job, *set_metrics_until(metrics_end, version)


@pytest.mark.parametrize(("version", "end"), [(9, "06:12"), (8, "06:30")])
def test_a_vm_whose_metrics_end_with_its_backup_may_have_stopped_during_it(ask, version, end):
    answer = ask(*outlast_guest(version=version), **LOOKUP)
    (problem,) = list_problems_of_vm(answer)
    assert problem.startswith(f"WARNING: VM 100 (web) on pve1 stopped between 03:00 and {end}")
    assert 'journalctl --since "2026-12-17 02:55"' in problem
    assert f"Stopped since some time between 03:00 and {end}" in answer.text
    assert f"Between today 03:00 and {end} VM 100 (web) stopped" in answer.text


@pytest.mark.parametrize(
    ("time", "clock"),
    [(-14 * HOUR, "04:00"), (-11 * HOUR, "07:00"), (-10 * HOUR + 120, "08:02")],
    ids=["during its backup", "after its backup", "after the job"],
)
def test_a_vm_whose_metrics_end_at_another_time_keeps_that_time(ask, time, clock):
    (problem,) = list_problems_of_vm(ask(*outlast_guest(time)))
    assert f"stopped at about {clock}" in problem


def test_coarse_rows_get_the_range_from_the_start_of_the_job_without_its_log(ask):
    job = add_task_at(-3 * DAY, "vzdump", "", ROOT, seconds=8 * HOUR)
    (problem,) = list_problems_of_vm(
        ask(*LONG_RUN, job, *set_metrics_until(-3 * DAY + 8 * HOUR, 8))
    )
    assert "stopped between Mon 18:00 and Tue 0" in problem


def test_the_range_of_a_backup_lets_no_earlier_shutdown_excuse_the_stop(ask):
    shutdown = add_task_at(BACKUP_START - 600, "qmshutdown", 100, status=TIMEOUT, seconds=60)
    (problem,) = list_problems_of_vm(ask(*outlast_guest(), shutdown))
    assert problem.startswith("WARNING: VM 100 (web) on pve1 stopped between 03:00 and 06:12")


def back_up_without_disks(at, restart_user=ROOT, restart_delay=12):
    """In stop mode, Proxmox VE 8 starts such a VM again with a task."""
    lines = build_section(100, at, at + 15, STOP_LINE, "INFO: backup contains no disks")
    yield add_job(at, at + 15, *lines)
    yield add_task_at(at + 1, "qmshutdown", 100, ROOT, seconds=9)
    yield add_task_at(at + restart_delay, "qmstart", 100, restart_user)
    yield set_machine("qemu/100", uptime=NOW - START - at - restart_delay)


def repeat_backups(interval, count, **options):
    times = [-number * interval - HOUR // 2 for number in reversed(range(count))]
    runs = [*back_up_without_disks(at, **options) for at in times]
    return add_task_at(-20 * DAY, "qmstart", 100), *runs, *set_metrics_until(DAY, 8)


@pytest.mark.parametrize(("interval", "count"), [(DAY, 6), (HOUR, 12)], ids=["nightly", "hourly"])
def test_a_backup_that_restarts_a_vm_with_a_task_is_no_unexplained_stop(ask, interval, count):
    answer = ask(*repeat_backups(interval, count), since="7d")
    assert not re.search("without a Proxmox task|again and again", str(answer.data))


@pytest.mark.parametrize("options", [{"restart_user": ALICE}, {"restart_delay": 1500}], ids=str)
def test_another_start_after_a_backup_does_not_explain_the_stop(ask, options):
    problems = list_problems_of_vm(ask(*repeat_backups(DAY, 6, **options)))
    assert any("has stopped without a Proxmox task on record" in problem for problem in problems)


def test_a_missing_stop_task_is_given_no_cause(ask):
    answer = ask(*LONG_RUN, *set_metrics_until(-HOUR), **LOOKUP)
    cause = "as after a shutdown from inside or a crash"
    assert answer.data["machines"][0]["stopped_by"] == f"no stop task was found, {cause}"
    assert f"VM 100 (web) stopped without a Proxmox task on record, {cause}." in answer.text


def test_boots_without_a_bulk_shutdown_are_not_said_to_lack_a_shutdown(ask):
    times = [-5 * HOUR, -4 * HOUR, -3 * HOUR]
    interrupted = {"user": ROOT, "uptime": 20, "status": "received interrupt", "seconds": 3000}
    startups = [add_task_at(at + 20, "startall", **interrupted) for at in times]
    answer = ask(*add_crashes(-2 * HOUR), *startups)
    assert "WARNING: Node pve1 booted 4 times" in answer.text
    assert not re.search("without a (prior )?shutdown(?! on record)", answer.text)


def test_a_vm_is_off_since_the_end_of_its_shutdown(ask):
    at = -13 * HOUR - 180
    tasks = [
        add_task_at(at, "stopall", user=ROOT, seconds=182),
        add_task_at(at + 1, "qmshutdown", 100, ROOT, seconds=180),
    ]
    (machine,) = ask(*LONG_RUN, *tasks, **LOOKUP).data["machines"]
    assert machine["off_since_time"].startswith("05:00")
    assert machine["off_since"] == START + at + 181


def test_a_vm_that_stays_off_after_a_reboot_is_off_since_the_end_of_that_task(ask):
    reboot = add_task_at(-13 * HOUR - 480, "qmreboot", 100, seconds=480)
    (machine,) = ask(*LONG_RUN, reboot, **LOOKUP).data["machines"]
    assert machine["off_since_time"].startswith("05:00")


@pytest.mark.parametrize("call", [LOOKUP, {}], ids=["lookup", "overview"])
def test_the_shutdown_by_a_job_that_has_waited_is_that_jobs_step(ask, call):
    start, turn = -3 * HOUR, -HOUR
    text = ask(
        add_job(start, turn, *build_section(100, start, turn, STOP_LINE)),
        add_task_at(start + 5, "qmshutdown", 100, ROOT),
        add_job(start + 1, None, *LOCK_LINES, *build_section(100, turn, turn + 300, STOP_LINE)),
        add_task_at(turn + 2, "qmshutdown", 100, ROOT),
        **call,
    ).text
    assert "(stop mode); the task is still running" in text
    assert "shut down VM 100" not in text


def test_a_stop_on_an_offline_node_without_metrics_gets_no_time(ask):
    start = add_task_at(-HOUR, "qmstart", 100, node="pve3")
    answer = ask(set_machine("qemu/100", status="stopped"), PVE3_OFFLINE, start)
    assert list_problems_of_vm(answer) == [
        "WARNING: VM 100 (web) on pve1 is stopped. It is set to start at boot."
    ]
