"""Test the observation that a job's backups have begun to take longer."""

from unittest.mock import Mock

import pytest

from src.cluster.backups.runs import fetch_job_id_by_task
from tests.support.backup_nights import (
    LAST_NIGHT,
    NIGHTLY_JOB,
    add_failed_backup,
    call_this_morning,
)
from tests.support.overrides import set_row
from tests.support.tasks import DAY, HOUR, add_backup_job, add_task

MINUTE = 60
USUAL = [30] * 8
RISE = [*USUAL, 85, 89, 95]
EARLIER = "whereas most earlier ones took up to"


def add_run(start_time, minutes, status="OK", **options):
    return add_failed_backup(start_time, status, endtime=start_time + minutes * MINUTE, **options)


def add_runs(durations, last=LAST_NIGHT, every=DAY, **options):
    """Add a task for each duration in minutes, oldest first. None is a run without a task."""
    return [
        add_run(last + 2 - age * every, minutes, **options)
        for age, minutes in enumerate(reversed(durations))
        if minutes
    ]


def add_console(start_time, seconds=30):
    row = {"upid": f"UPID:pve1:{start_time}:vncshell::root@pam:", "node": "pve1", "id": ""}
    row |= {"type": "vncshell", "user": "root@pam", "status": "OK"}
    return add_task(row | {"starttime": start_time, "endtime": start_time + seconds}, [])


@pytest.fixture
def find_observation(monkeypatch):
    def find_observation(*overrides, job=NIGHTLY_JOB):
        lines = call_this_morning(monkeypatch, job, *overrides).data["observations"]
        return " ".join(line for line in lines if "take longer" in line)

    return find_observation


def test_a_rise_has_its_date_and_both_durations(find_observation):
    assert find_observation(*add_runs(RISE)) == (
        'Backups take longer on pve1: the successful tasks at the times of job "backup-nightly" '
        "have taken about 1 h 29 min since 2026-12-15, whereas most earlier ones took up to "
        "30 min. More guests or data, a changed job, or a slower disk or network can cause this. "
        "Compare the logs of a task from before and after."
    )


@pytest.mark.parametrize(
    ("durations", "expected"),
    [
        ([10] * 5 + [20] * 3, f"20 min since 2026-12-15, {EARLIER} 10 min"),
        ([*USUAL, *[60] * 30], f"1 h since 2026-11-18, {EARLIER} 30 min"),
        ([10] * 30 + [30] * 6 + [90] * 4, f"1 h 30 min since 2026-12-14, {EARLIER} 30 min"),
        ([*USUAL, 200, *USUAL, 70, 70, 70], f"1 h 10 min since 2026-12-15, {EARLIER} 30"),
        ([*RISE, None], "1 h 29 min since 2026-12-14"),
    ],
    ids=["the least", "a month ago", "the last of two", "after a full read", "one run is missing"],
)
def test_the_last_rise_is_dated_by_its_first_run(find_observation, durations, expected):
    assert f"have taken about {expected}" in find_observation(*add_runs(durations))


def test_a_rise_that_grew_further_is_dated_by_its_first_run(find_observation):
    assert "since 2026-12-14" in find_observation(*add_runs([*USUAL, 70, 90, 90, 90]))


def test_a_weekly_job_can_have_a_rise(find_observation):
    job = add_backup_job(LAST_NIGHT, every=7 * DAY, all=1)
    assert "since 2026-12-03" in find_observation(*add_runs(RISE, every=7 * DAY), job=job)


def test_each_job_is_compared_with_its_own_runs(find_observation):
    job = add_backup_job(LAST_NIGHT - 8 * HOUR, id="noon", schedule="13:00", all=1)
    runs = *add_runs([200] * 11), *add_runs(RISE, LAST_NIGHT - 8 * HOUR)
    observation = find_observation(job, *runs)
    assert observation.count("take longer") == 1
    assert 'job "noon"' in observation


def test_the_largest_three_rises_are_described_and_the_others_counted(find_observation):
    overrides = []
    for number in (1, 2):
        due = LAST_NIGHT - 4 * number * HOUR
        overrides.append(add_backup_job(due, id=f"job{number}", schedule=str(number), all=1))
        for node, minutes in (("pve1", 80), ("pve2", 60)):
            overrides += add_runs([*USUAL, *[minutes + number] * 3], due, node=node)
    observation = find_observation(*overrides)
    assert observation.startswith("Backups take longer on pve1: the successful tasks at the")
    assert observation.count("take longer") == 3
    assert "1 h 1 min" not in observation
    assert "Not listed: 1 more such rise, on pve2. More guests" in observation


EARLIER_RUNS = add_runs([*USUAL, None, None, None])
LAST_STARTS = [LAST_NIGHT + 2 - age * DAY for age in range(3)]
QUIET_STATES = {
    "under twice as long": add_runs([*USUAL, 59, 59, 59]),
    "under ten minutes more": add_runs([5] * 8 + [14] * 3),
    "only two runs": add_runs([*USUAL, 90, 90]),
    "a full read after a reboot": add_runs([*USUAL, 200]),
    "a full read once a week": add_runs(([200] + [30] * 6) * 4 + [200]),
    "a third of the runs were as long": add_runs([90, 30, 30] * 4 + [90] * 3),
    "a short history": add_runs([30] * 4 + [90] * 6),
    "the earlier runs are over 90 days old": add_runs([*USUAL, *[None] * 85, 90, 90, 90]),
    "the rise is over 30 days old": add_runs([*USUAL, *[90] * 31]),
    "quick again": add_runs([*RISE, 30]),
    "the runs have ceased": add_runs([*RISE, None, None]),
    "failed runs": [*EARLIER_RUNS, *add_runs([90] * 3, status="job errors")],
    "manual runs": [*EARLIER_RUNS, *add_runs([90] * 3, LAST_NIGHT + HOUR)],
    "a user's runs": [*EARLIER_RUNS, *add_runs([90] * 3, user="ops@pve")],
    "a job at new times": [*add_runs(USUAL, LAST_NIGHT - 3 * DAY - HOUR), *add_runs([90] * 3)],
    "another job at the same times": [*add_runs(RISE), add_backup_job(LAST_NIGHT, id="b", all=1)],
    "they waited for another backup": [
        *add_runs(RISE),
        *add_runs([70] * 3, LAST_NIGHT - 10 * MINUTE, id="100"),
    ],
    "they waited for a long backup, during which a short one failed": [
        *add_runs(RISE),
        *add_runs([70] * 3, LAST_NIGHT - 10 * MINUTE, id="100"),
        *add_runs([1] * 3, LAST_NIGHT - 5 * MINUTE, id="101", status="interrupted by signal"),
    ],
    "an offline node": [*add_runs(RISE), set_row("/nodes", "node", "pve1", status="offline")],
    **{
        f"they ended {delay} s after a console began": [
            *EARLIER_RUNS,
            *add_runs([90] * 3),
            *(add_console(start + 90 * MINUTE - delay) for start in LAST_STARTS),
        ]
        for delay in (0, 1)
    },
    "they ended together with a console": [
        *EARLIER_RUNS,
        *add_runs([90] * 3),
        *(add_console(start + 10 * MINUTE, 80 * MINUTE) for start in LAST_STARTS),
    ],
}


@pytest.mark.parametrize("state", QUIET_STATES)
def test_a_state_without_a_lasting_rise_is_quiet(find_observation, state):
    assert not find_observation(*QUIET_STATES[state])


def test_a_console_at_another_time_hides_no_rise(find_observation):
    consoles = (add_console(start + 90 * MINUTE - 2) for start in LAST_STARTS)
    assert find_observation(*add_runs([*USUAL, 90, 90, 90]), *consoles)


@pytest.mark.parametrize(("count", "is_reported"), [(4, False), (5, True)])
def test_the_longer_runs_must_be_on_three_days(find_observation, count, is_reported):
    job = add_backup_job(LAST_NIGHT, every=12 * HOUR, all=1)
    runs = add_runs([*USUAL, *[90] * count], every=12 * HOUR)
    assert bool(find_observation(*runs, job=job)) is is_reported


def test_a_lookup_has_no_such_observation(monkeypatch):
    state = NIGHTLY_JOB, *add_runs(RISE)
    answer = call_this_morning(monkeypatch, *state, tool="list_machines", name="100")
    assert "take longer" not in answer.text


def test_the_clusters_tasks_are_not_matched_to_the_jobs_again_for_each_node(
    find_observation, monkeypatch
):
    match_tasks = Mock(wraps=fetch_job_id_by_task)
    monkeypatch.setattr("src.cluster.backups.durations.fetch_job_id_by_task", match_tasks)
    observation = find_observation(*add_runs(RISE), *add_runs(RISE, node="pve2"))
    assert observation.count("take longer") == 2
    assert match_tasks.call_count == 1
