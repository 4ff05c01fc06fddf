"""Test that a stop gets no time, cause or actor beyond what the tasks and metrics show."""

import pytest

from tests.support.events import ROOT, START, add_task_at
from tests.support.stopped_vm import LONG_RUN, TIMEOUT, list_problems_of_vm, set_metrics_until
from tests.support.tasks import HOUR, format_log_time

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
