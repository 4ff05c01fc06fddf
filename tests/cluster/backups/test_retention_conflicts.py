"""Compare the conflicts between seeded pairs of jobs with a simulation of their archives."""

import os
import random
from bisect import bisect
from datetime import UTC, datetime, timedelta
from itertools import count, islice, takewhile
from typing import NamedTuple
from unittest.mock import Mock
from zoneinfo import ZoneInfo

import pytest

from src.cluster.backups.backups import BackupJob, get_job_target
from src.cluster.backups.retention_conflicts import fetch_retention_conflicts

START = datetime(2026, 1, 5, tzinfo=UTC)
PAIRS = int(os.environ.get("RETENTION_SEEDS", "50"))
MAX_COMPARED_ARCHIVES = 60  # of a job that prunes nothing
# Whether a job runs on a day, and at how many hours of that day
SCHEDULES = {
    "nightly": (lambda day: True, 1),
    "twice a day": (lambda day: True, 2),
    "every four hours": (lambda day: True, 6),
    "workdays": (lambda day: day.weekday() < 5, 1),
    "twice a week": (lambda day: day.weekday() in (2, 5), 1),
    "weekly": (lambda day: day.weekday() == 6, 1),
    "monthly": (lambda day: day.day == 1, 1),
}
MAX_COUNTS = {"last": 14, "hourly": 12, "daily": 14, "weekly": 6, "monthly": 4}
PERIOD_BY_UNIT = {  # in the order in which Proxmox applies the options
    "last": lambda time: time,
    "hourly": lambda time: (time.date(), time.hour),
    "daily": lambda time: time.date(),
    "weekly": lambda time: time.isocalendar()[:2],
    "monthly": lambda time: (time.year, time.month),
}


class Job(NamedTuple):
    schedule: str
    offset: timedelta
    retention: dict[str, int]  # empty if the job prunes nothing
    is_protected: bool = False

    def iterate_runs(self, start=START):
        runs_on, times = SCHEDULES[self.schedule]
        for day in filter(runs_on, (start + timedelta(n) for n in count())):
            yield from (day + self.offset + timedelta(n / times) for n in range(times))


def generate_job(generator, minute):
    units = generator.sample(list(MAX_COUNTS), generator.choice([0, 1, 1, 1, 2, 2, 3]))
    return Job(
        generator.choice(["nightly", *SCHEDULES]),
        timedelta(hours=generator.randrange(4), minutes=minute),
        {unit: generator.randint(1, MAX_COUNTS[unit]) for unit in units},
        generator.random() < 0.1,
    )


def prune(archives, retention):
    """Return the archives that `prune_mark_backup_group` in Storage.pm keeps, oldest first."""
    kept = set()
    for unit, get_period in PERIOD_BY_UNIT.items():
        covered = set(map(get_period, kept))
        limit = len(covered) + retention.get(unit, 0)
        for archive in reversed(archives):
            if len(covered) == limit:
                break
            if get_period(archive) not in covered:
                covered.add(get_period(archive))
                kept.add(archive)
    return sorted(kept)


def simulate(jobs, days):
    """Return each run's time and the unprotected archives after it."""
    end = START + timedelta(days)
    runs = [(time, job) for job in jobs for time in takewhile(end.__gt__, job.iterate_runs())]
    archives = []
    states = {}
    for time, job in sorted(runs):
        archives = archives if job.is_protected else [*archives, time]
        archives = states[time] = prune(archives, job.retention) if job.retention else archives
    return states


def fetch_conflicts(*jobs, start=START):
    machine = Mock(vm_id=100)
    backup_jobs = []
    for index, job in enumerate(jobs):
        retention = {f"keep-{unit}": n for unit, n in (job.retention or {"all": 1}).items()}
        row = {"schedule": index, "next-run": 1, "enabled": 1, "remove": 1, "storage": "nas"}
        row |= {"prune-backups": retention, "protected": job.is_protected}
        target = get_job_target(row)
        backup_jobs.append(BackupJob(index, "", True, target, [machine], row, frozenset(), 0, 0))

    def list_runs(endpoint):
        job = jobs[int(endpoint.path.partition("schedule=")[2][0])]
        return [int(time.timestamp()) for time in islice(job.iterate_runs(start), 100)]

    return fetch_retention_conflicts(Mock(fetch_list=list_runs), backup_jobs)


def measure_loss(states, keeper_states):
    """Add up how far each archive that the keeper alone would have is from the nearest real one.

    The oldest archive would not show a loss, because two jobs can leave holes.
    """
    loss = timedelta()
    expected = []
    for time, archives in states.items():
        expected = keeper_states.get(time, expected)
        for lost in set(expected[-MAX_COMPARED_ARCHIVES:]).difference(archives):
            index = bisect(archives, lost)
            loss += min(abs(lost - near) for near in archives[max(0, index - 1) : index + 1])
    return loss


def follow_advice(job):
    raised = {unit: job.retention.get(unit, 0) + 12 for unit in ("daily", "weekly", "monthly")}
    return job._replace(retention=job.retention | raised)


def test_each_conflict_loses_a_backup_and_the_advice_lengthens_the_history():
    conflict_count = 0
    for seed in range(PAIRS):
        generator = random.Random(seed)
        jobs = [generate_job(generator, minute) for minute in (0, 30)]
        for conflict in fetch_conflicts(*jobs):
            conflict_count += 1
            pruner, keeper = jobs[conflict.pruner.id], jobs[conflict.keeper.id]
            advised = [pruner, keeper] if conflict.is_keeper_too_short else [pruner]
            assert all(job.retention for job in advised), (seed, jobs)
            improved = [follow_advice(job) if job in advised else job for job in jobs]
            days = 600 if keeper.schedule == "monthly" else 200
            alone = simulate([keeper], days)
            loss = measure_loss(simulate(jobs, days), alone)
            assert loss > measure_loss(simulate(improved, days), alone), (seed, jobs)
    assert conflict_count > PAIRS / 4


def test_a_job_adds_only_one_archive_a_day_to_a_daily_count():
    keeper = Job("weekly", timedelta(hours=1), {"monthly": 2})
    pruner = Job("every four hours", timedelta(hours=2), {"daily": 14})
    assert not [conflict for conflict in fetch_conflicts(keeper, pruner) if conflict.pruner.id == 1]


@pytest.mark.parametrize("month", [2, 4, 9])
@pytest.mark.parametrize("schedule", ["nightly", "workdays"])
def test_a_conflict_at_the_limit_does_not_depend_on_the_date(schedule, month):
    keeper = Job(schedule, timedelta(hours=6), {"daily": 6})
    pruner = Job(schedule, timedelta(hours=22), {"daily": 3})
    for day in range(1, 8):
        start = datetime(2026, month, day, tzinfo=ZoneInfo("Europe/Paris"))
        assert len(fetch_conflicts(keeper, pruner, start=start)) == 1


@pytest.mark.parametrize(("daily", "is_conflict"), [(3, True), (14, False)])
def test_frequent_backups_use_up_only_one_daily_count_a_day(daily, is_conflict):
    keeper = Job("weekly", timedelta(hours=1), {"monthly": 3})
    pruner = Job("every four hours", timedelta(hours=2), {"last": 6, "daily": daily})
    *_, archives = simulate([keeper, pruner], 100).values()
    assert (archives[0].month > 2) is is_conflict
    assert any(c.pruner.id == 1 for c in fetch_conflicts(keeper, pruner)) is is_conflict


def test_a_nightly_job_with_weekly_counts_prunes_a_monthly_jobs_backups():
    keeper = Job("monthly", timedelta(hours=1), {"monthly": 4})
    pruner = Job("nightly", timedelta(hours=2), {"daily": 5, "weekly": 6})
    assert any(conflict.pruner.id == 1 for conflict in fetch_conflicts(keeper, pruner))
