"""Follow the advice on retentions literally, and simulate what Proxmox then keeps."""

import os
import random
from datetime import UTC, datetime, timedelta
from functools import partial
from zoneinfo import ZoneInfo

import pytest

from tests.support.backup_nights import call_this_morning
from tests.support.overrides import set_response
from tests.support.pruning import (
    LISTED_RUNS,
    SCHEDULES,
    START,
    Job,
    add_jobs,
    list_periods,
    list_warnings,
    parse_advice,
    prune,
    simulate,
)
from tests.support.tasks import HOUR, SCHEDULE_PATH

SEEDS = int(os.environ.get("RETENTION_SEEDS", "8"))
GUESTS = (100, 101, 200)
MAX_COUNTS = {"last": 14, "hourly": 12, "daily": 14, "weekly": 6, "monthly": 6, "yearly": 2}
DAYS_BY_OPTION = {"daily": 1, "weekly": 7, "monthly": 31, "yearly": 366}
# The option that counts a job's runs. The backups within a day are not promised.
OPTION_BY_SCHEDULE = dict.fromkeys(("nightly", "workdays", "twice-weekly"), "daily")
OPTION_BY_SCHEDULE |= {"weekly": "weekly", "monthly": "monthly"}
YEAR = 365
EARLY = timedelta(minutes=30)  # before the default time of a job


@pytest.fixture
def call(monkeypatch):
    return partial(call_this_morning, monkeypatch)


def follow_advice(jobs, advice):
    return [job._replace(retention=advice.get(str(n), job.retention)) for n, job in enumerate(jobs)]


def count_periods(archives, option):
    return len({list_periods(archive)[option] for archive in archives})


def test_a_weekly_count_deletes_the_other_archives_of_its_weeks():
    nightly = Job("nightly", {"daily": 7, "weekly": 4})
    *_, archives = simulate([nightly], 69).values()  # until a Saturday
    sunday = archives[-1] + timedelta(1)
    assert len(archives) == 11
    assert len(set(archives).difference(prune([*archives, sunday], {"weekly": 4}))) == 8


def test_a_weekly_count_deletes_a_months_last_archive_in_favour_of_that_weeks_sunday():
    march_31, april_5, april_12 = (START + timedelta(days) for days in (85, 90, 97))
    archives = [march_31, april_5, april_12]
    assert prune(archives, {"monthly": 6}) == [march_31, april_12]
    assert prune(archives, {"weekly": 4, "monthly": 6}) == [april_5, april_12]


ADVICE_BY_JOBS = {
    "a second nightly job": (
        [("nightly", {"daily": 7, "weekly": 4}), ("nightly", {"last": 2})],
        [{"last": 2, "daily": 7, "weekly": 4}] * 2,
    ),
    "three generations by Keep Last": (
        [("nightly", {"last": 7}), ("weekly", {"last": 4}), ("monthly", {"last": 6})],
        [{"last": 7, "weekly": 4, "monthly": 6}] * 3,
    ),
    "a weekly job with only a weekly count": (
        [("nightly", {"daily": 7}), ("weekly", {"weekly": 4})],
        [{"daily": 7, "weekly": 4}] * 2,
    ),
    "a monthly job with only a monthly count": (
        [("nightly", {"daily": 7, "weekly": 4, "monthly": 6}), ("monthly", {"monthly": 6})],
        [None, {"daily": 7, "weekly": 4, "monthly": 6}],
    ),
    "a day of hourly backups": (
        [("nightly", {"last": 7}), ("hourly", {"last": 24})],
        [{"last": 7, "daily": 7}, {"last": 24, "daily": 7}],
    ),
    "four days of hourly backups": (
        [("nightly", {"daily": 3, "monthly": 6}), ("hourly", {"last": 96})],
        [{"daily": 5, "monthly": 6}, {"last": 96, "daily": 5, "monthly": 6}],
    ),
    "Keep Last and Keep Hourly add up": (
        [("nightly", {"monthly": 6}), ("four-hourly", {"last": 6, "hourly": 12})],
        [{"daily": 4, "monthly": 6}, {"last": 6, "hourly": 12, "daily": 4, "monthly": 6}],
    ),
    "a frequent job's higher Keep Daily": (
        [("nightly", {"monthly": 6}), ("hourly", {"last": 24, "daily": 9})],
        [{"daily": 9, "monthly": 6}, {"last": 24, "daily": 9, "monthly": 6}],
    ),
    "a frequent job without Keep Last adds no days": (
        [("nightly", {"monthly": 6}), ("hourly", {"weekly": 8})],
        [{"weekly": 8, "monthly": 6}] * 2,
    ),
    "a monthly job without pruning": (
        [("nightly", {"daily": 7}), ("monthly", {})],
        [{"daily": 7, "monthly": 7}, None],
    ),
    "equal retentions at different intervals": (
        [("nightly", {"last": 4}), ("weekly", {"last": 4})],
        [{"last": 4, "weekly": 4}] * 2,
    ),
    "workdays are not rarer than nights": (
        [("nightly", {"last": 2}), ("workdays", {"last": 10})],
        [{"last": 10}, None],
    ),
    "runs that are restated in days": (
        [("workdays", {"last": 2}), ("twice-weekly", {"last": 4})],
        [{"last": 4, "daily": 10}] * 2,
    ),
    "half is kept": ([("nightly", {"daily": 14}), ("weekly", {"daily": 7})], [None, None]),
    "a rare job's finer counts": (
        [("nightly", {"daily": 7}), ("monthly", {"daily": 7, "last": 3})],
        [None, None],
    ),
    "a job without pruning asks for no days": (
        [("nightly", {"weekly": 1}), ("nightly", {})],
        [None, None],
    ),
}


@pytest.mark.parametrize("state", ADVICE_BY_JOBS)
def test_the_advice_has_these_counts_and_ends_the_warning(call, state):
    settings, expected = ADVICE_BY_JOBS[state]
    jobs = [Job(*setting) for setting in settings]
    advice = parse_advice(call(*add_jobs(*jobs)))
    assert [advice.get(str(n)) for n in range(len(jobs))] == expected
    assert not (advice and list_warnings(call(*add_jobs(*follow_advice(jobs, advice)))))


def test_the_advice_for_a_nightly_and_a_weekly_job_keeps_the_histories_of_both(call):
    jobs = [Job("nightly", {"daily": 7}), Job("weekly", {"weekly": 4}, EARLY)]
    jobs = follow_advice(jobs, parse_advice(call(*add_jobs(*jobs))))
    for archives in list(simulate(jobs, 90).values())[-30:]:
        assert count_periods(archives[-7:], "daily") == 7
        assert count_periods(archives, "weekly") >= 5


def test_a_quiet_group_passes_the_advice_on_and_adds_its_own_counts(call):
    jobs = add_jobs(
        Job("nightly", {"daily": 2}),
        Job("nightly", {"daily": 14}, vm_ids=(100, 101)),
        Job("nightly", {"daily": 20}, vm_ids=(101, 200)),
        Job("weekly", {"last": 20, "daily": 1}, vm_ids=(200,)),
    )
    expected = {job: {"last": 20, "daily": 20} for job in "0123"}
    for answer in (call(*jobs), call(*jobs, tool="list_machines", name="100")):
        assert parse_advice(answer) == expected
        assert 'backups of VM 100 (db) from storage "nas"' in answer.text
    assert not list_warnings(call(*jobs, tool="list_machines", name="101"))


def test_a_job_that_prunes_nothing_links_no_groups(call):
    answer = call(
        *add_jobs(
            Job("nightly", {"daily": 7}),
            Job("monthly", {}, vm_ids=(100, 101)),
            Job("nightly", {"weekly": 2}, vm_ids=(101,)),
        )
    )
    assert len(list_warnings(answer)) == 2
    assert parse_advice(answer) == {
        "0": {"daily": 7, "monthly": 7},
        "2": {"weekly": 2, "monthly": 7},
    }


@pytest.mark.parametrize("month", [2, 4, 9])
@pytest.mark.parametrize(("kept", "is_conflict"), [(14, False), (13, True)])
def test_the_limit_does_not_depend_on_a_clock_change(call, month, kept, is_conflict):
    jobs = Job("nightly", {"last": kept}), Job("nightly", {"daily": 14, "weekly": 2})
    start = datetime(2026, month, 3, tzinfo=ZoneInfo("Europe/Paris"))
    assert bool(list_warnings(call(*add_jobs(*jobs, start=start)))) is is_conflict


@pytest.mark.parametrize(("minutes", "last", "days"), [(30, 200, 11), (60, 110, 16)])
@pytest.mark.parametrize("hours", [0, 10, 4 * 24 + 15], ids=["Monday", "at 10:00", "Friday"])
def test_an_office_schedule_is_judged_by_its_days_at_any_hour(call, hours, minutes, last, days):
    first = int(START.timestamp()) + hours * HOUR
    times = (datetime.fromtimestamp(first + n * minutes * 60, UTC) for n in range(500))
    in_office = (time for time in times if time.weekday() < 5 and 8 <= time.hour < 18)
    runs = [{"timestamp": int(time.timestamp())} for time in in_office]
    jobs = add_jobs(Job("hourly", {"last": last}), Job("nightly", {"daily": 3}))
    answer = call(*jobs, set_response(SCHEDULE_PATH.format("hourly-0"), runs[:LISTED_RUNS]))
    assert parse_advice(answer)["1"] == {"daily": days}


@pytest.mark.parametrize(("retention", "days"), [({"hourly": 72}, 4), ({"last": 600}, 3)], ids=str)
def test_a_job_whose_listed_runs_span_under_a_day_has_its_shortest_gap(call, retention, days):
    starts = [*range(0, 5 * HOUR, 300), *range(12 * HOUR, 15 * HOUR, 300)]
    runs = [{"timestamp": int(START.timestamp()) + start} for start in starts]
    jobs = add_jobs(Job("hourly", retention), Job("nightly", {"monthly": 6}))
    answer = call(*jobs, set_response(SCHEDULE_PATH.format("hourly-0"), runs))
    assert parse_advice(answer)["1"] == {"daily": days, "monthly": 6}


def generate_jobs(generator):
    jobs = []
    for number in range(generator.randint(2, 4)):
        options = generator.sample(list(MAX_COUNTS), generator.choice([0, 1, 1, 1, 2, 2, 3]))
        jobs.append(
            Job(
                generator.choice(["nightly", *(name for name in SCHEDULES if name != "hourly")]),
                {option: generator.randint(1, MAX_COUNTS[option]) for option in options},
                timedelta(hours=generator.randrange(4), minutes=10 * number),
                tuple(generator.sample(GUESTS, generator.randint(1, 3))),
                is_protected=generator.random() < 0.1,
            )
        )
    return jobs


def list_asks(job):
    """Return the numbers of days, weeks, months and years for which a job wants an archive."""
    if job.is_protected:
        return {}
    if job.retention.keys() == {"last"} and job.schedule in OPTION_BY_SCHEDULE:
        return {OPTION_BY_SCHEDULE[job.schedule]: job.retention["last"]}
    return {option: n for option, n in job.retention.items() if option in DAYS_BY_OPTION}


def assert_history_is_kept(jobs, advised):
    """Run a guest's jobs for a year, and then with the advice until the history has filled."""
    asks = [*list_asks(job).items() for job in jobs]
    shortest = min(DAYS_BY_OPTION[OPTION_BY_SCHEDULE.get(job.schedule, "daily")] for job in jobs)
    days = max((n * max(DAYS_BY_OPTION[option], shortest) for option, n in asks), default=0)
    *_, archives = simulate(jobs, YEAR).values()
    filled = START + timedelta(YEAR + days)
    for time, kept in simulate(advised, days + 62, START + timedelta(YEAR), archives).items():
        for option, count in asks if time > filled else ():
            assert 2 * count_periods(kept, option) >= count, (time, option)


@pytest.mark.parametrize("seed", range(SEEDS))
def test_the_advice_lowers_no_count_ends_the_warning_and_keeps_the_history(call, seed):
    generator = random.Random(seed)
    advice = {}
    while not advice:
        jobs = generate_jobs(generator)
        overview = call(*add_jobs(*jobs))
        advice = parse_advice(overview)
    advised = follow_advice(jobs, advice)
    for job, new in zip(jobs, advised, strict=True):
        assert bool(job.retention) is bool(new.retention)
        assert all(new.retention[option] >= count for option, count in job.retention.items())
    assert not list_warnings(call(*add_jobs(*advised)))

    advice_of_lookups = {}
    for vm_id in GUESTS:
        own_advice = parse_advice(call(*add_jobs(*jobs), tool="list_machines", name=str(vm_id)))
        assert own_advice.items() <= advice.items()
        assert bool(own_advice) is any(f" {vm_id} (" in line for line in list_warnings(overview))
        advice_of_lookups |= own_advice
        own = [n for n, job in enumerate(jobs) if vm_id in job.vm_ids]
        if any(str(n) in advice for n in own):
            assert_history_is_kept([jobs[n] for n in own], [advised[n] for n in own])
    assert advice_of_lookups == advice
