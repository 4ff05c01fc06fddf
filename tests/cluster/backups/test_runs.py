"""Test that a backup job's line counts the runs of the last week that had errors."""

import pytest

from tests.support.backup_nights import (
    LAST_NIGHT,
    NIGHTLY_JOB,
    PVE1_MACHINES,
    STORAGE_DOWN_ERROR,
    THIS_MORNING,
    add_failed_backup,
    add_running_backup,
    build_backup_recording,
)
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.overrides import set_response
from tests.support.tasks import (
    DAY,
    HOUR,
    SCHEDULE_PATH,
    TASK_LIST_PATH,
    add_backup_job,
    add_backup_task,
)
from tests.truth.checks.phrases import FAILED_RUNS

PLAIN_LINE = (
    'Backup job "backup-nightly": storage "nas", schedule "21:00", sets no retention (its storage '
    "may)."
)
THREE_FAILURES = (
    "In the last 7 days, 3 of 7 scheduled runs had errors, the last of them on Wed at 20:00 "
    "(36 h ago)."
)


def add_nights(*failed_nights, nights=9):
    """Run the nightly job on both nodes. Night 0 is the last one."""
    overrides = []
    for night in range(nights):
        start = LAST_NIGHT - night * DAY + 3
        errors = {"_101": "got timeout", "_300": "got timeout"} if night in failed_nights else {}
        overrides.append(add_backup_task(start, *PVE1_MACHINES, **errors))
        overrides.append(add_backup_task(start, 300, node="pve2", id="300", **errors))
    return overrides


@pytest.fixture
def start_cluster(monkeypatch):
    def start_cluster(*overrides):
        cluster = ChangingCluster(build_backup_recording(THIS_MORNING, *overrides))
        cluster.start(monkeypatch)
        return cluster

    return start_cluster


@pytest.fixture
def list_job_lines(start_cluster):
    def list_job_lines(*overrides):
        start_cluster(*overrides)
        lines = new_client().get_overview().good_news
        return [line for line in lines if line.startswith("Backup job")]

    return list_job_lines


def test_a_job_that_worked_last_night_counts_its_earlier_failures(start_cluster):
    start_cluster(NIGHTLY_JOB, *add_nights(1, 3, 5, 7))
    overview = new_client().get_overview()
    assert f"{PLAIN_LINE} {THREE_FAILURES}" in overview.good_news
    assert not overview.attention


def test_the_lookup_of_a_machine_says_that_the_count_is_for_the_whole_job(start_cluster):
    start_cluster(NIGHTLY_JOB, *add_nights(1, 3, 5, 7))
    notes = new_client().get_all_machines(name="200").notes
    # The truth checks would skip a sentence that their pattern does not match.
    (line,) = filter(FAILED_RUNS.search, notes)
    assert line.endswith(f"{THREE_FAILURES} This count is for the whole job, not per machine.")


def test_counting_the_failures_costs_no_request(start_cluster):
    paths = []
    for failed_nights in ((), (3, 5)):
        cluster = start_cluster(NIGHTLY_JOB, *add_nights(*failed_nights))
        new_client().get_overview()
        paths.append(sorted(exchange.path for exchange in cluster.exchanges))
    assert paths[0] == paths[1]


OTHER_FAILURES = {
    "none": add_nights(),
    "over a week ago": add_nights(7),
    "by root at another time": [
        *add_nights(),
        add_failed_backup(LAST_NIGHT - 30 * HOUR, "job errors"),
    ],
    "by a user at the job's time": [
        *add_nights(nights=2),
        add_failed_backup(LAST_NIGHT - 3 * DAY, "job errors", user="ops@pve"),
    ],
    "beside the job's own run": [*add_nights(), add_failed_backup(LAST_NIGHT - DAY, "job errors")],
    "to another storage": [
        *add_nights(nights=2),
        add_failed_backup(LAST_NIGHT - 3 * DAY, STORAGE_DOWN_ERROR.replace("nas", "usb")),
    ],
}


@pytest.mark.parametrize("case", OTHER_FAILURES)
def test_a_job_without_errors_of_its_own_gains_no_words(list_job_lines, case):
    assert list_job_lines(NIGHTLY_JOB, *OTHER_FAILURES[case]) == [PLAIN_LINE]


@pytest.mark.parametrize(
    ("second_job", "is_assigned"),
    [
        (add_backup_job(LAST_NIGHT, id="second", all=1), False),
        (add_backup_job(LAST_NIGHT + HOUR, id="second", schedule="22:00", all=1), True),
        (add_backup_job(LAST_NIGHT, 7 * DAY, id="second", schedule="thu 21:00", all=1), True),
        (
            add_backup_job(LAST_NIGHT - 17 * DAY, 30 * DAY, id="second", schedule="monthly", all=1),
            True,
        ),
        (add_backup_job(LAST_NIGHT, id="second", node="pve2", all=1), True),
    ],
    ids=["same time", "another time", "same time on another day", "monthly", "another node"],
)
def test_a_failure_counts_only_if_it_fits_one_job(list_job_lines, second_job, is_assigned):
    failure = add_failed_backup(LAST_NIGHT - 3 * DAY, "job errors")
    first, second = list_job_lines(NIGHTLY_JOB, second_job, *add_nights(nights=3), failure)
    assert ("1 of 4 scheduled runs had errors, on Mon at 20:00" in first) is is_assigned
    assert "errors" not in second


@pytest.mark.parametrize(("schedule", "is_assigned"), [("21:00", False), ("22:00", True)])
def test_a_disabled_job_may_have_had_the_failures(list_job_lines, schedule, is_assigned):
    disabled = add_backup_job(LAST_NIGHT, id="old", schedule=schedule, all=1, enabled=0)
    (line,) = list_job_lines(NIGHTLY_JOB, disabled, *add_nights(3))
    assert ("had errors" in line) is is_assigned


def test_a_late_run_counts_and_an_unfinished_one_does_not(list_job_lines):
    late = add_failed_backup(LAST_NIGHT - DAY + 70, "job errors")
    (line,) = list_job_lines(NIGHTLY_JOB, late, add_running_backup(LAST_NIGHT, 100))
    assert "1 of 1 scheduled run had errors" in line


def test_a_weekly_job_keeps_its_weekday_if_proxmox_lists_only_later_runs(list_job_lines):
    later = [{"timestamp": LAST_NIGHT + weeks * 7 * DAY} for weeks in range(1, 5)]
    (line,) = list_job_lines(
        add_backup_job(LAST_NIGHT, 7 * DAY, schedule="thu 21:00", all=1),
        set_response(SCHEDULE_PATH.format("thu 21:00"), later),
        add_failed_backup(LAST_NIGHT, "job errors"),
        add_failed_backup(LAST_NIGHT - DAY, "job errors"),
    )
    assert "1 of 1 scheduled run had errors" in line


def test_runs_count_although_proxmox_lists_only_later_ones(list_job_lines):
    hourly = [{"timestamp": THIS_MORNING + hours * HOUR} for hours in range(-24, 76)]
    (line,) = list_job_lines(
        add_backup_job(THIS_MORNING, HOUR, schedule="hourly", all=1),
        set_response(SCHEDULE_PATH.format("hourly"), hourly),
        add_failed_backup(THIS_MORNING - 2 * DAY, "job errors"),
        add_backup_task(THIS_MORNING - HOUR, *PVE1_MACHINES),
    )
    assert "1 of 2 scheduled runs had errors" in line


def test_the_count_is_a_minimum_if_the_tasks_of_a_node_are_missing(list_job_lines):
    lost = (
        set_response(TASK_LIST_PATH.format("pve2"), None, 500),
        set_response("/cluster/tasks", []),
    )
    (line,) = list_job_lines(NIGHTLY_JOB, *add_nights(1, 3), *lost)
    assert "In the last 7 days, at least 2 scheduled runs had errors" in line
