"""Simulate backup jobs with Proxmox's pruning, and read the advice of the warning about them."""

import re
from datetime import UTC, datetime, timedelta
from functools import cache
from itertools import count, islice, takewhile
from typing import NamedTuple

from tests.support.backup_nights import LAST_NIGHT
from tests.support.overrides import set_response
from tests.support.tasks import SCHEDULE_PATH, add_backup_job

START = datetime(2026, 1, 5, tzinfo=UTC)  # a Monday
LISTED_RUNS = 100
# Whether a job runs on a day, and at how many hours of that day
SCHEDULES = {
    "hourly": (lambda day: True, 24),
    "four-hourly": (lambda day: True, 6),
    "twice-daily": (lambda day: True, 2),
    "nightly": (lambda day: True, 1),
    "workdays": (lambda day: day.weekday() < 5, 1),
    "twice-weekly": (lambda day: day.weekday() in (2, 5), 1),
    "weekly": (lambda day: day.weekday() == 6, 1),
    "monthly": (lambda day: day.day == 1, 1),
}
PERIOD_FORMATS = {  # in the order in which Proxmox applies the options
    "last": "%F %T",
    "hourly": "%F %H",
    "daily": "%F",
    "weekly": "%G %V",
    "monthly": "%Y %m",
    "yearly": "%Y",
}
ADVICE = re.compile(r"of (each of these jobs|jobs? .+?) to (Keep .+?) \(which keeps up to (\d+) ")


class Job(NamedTuple):
    schedule: str
    retention: dict[str, int]  # empty if the job prunes nothing
    offset: timedelta = timedelta(hours=1)
    vm_ids: tuple[int, ...] = (100,)
    is_protected: bool = False

    def iterate_runs(self, start=START):
        runs_on, times = SCHEDULES[self.schedule]
        for day in filter(runs_on, (start + timedelta(n) for n in count())):
            yield from (day + self.offset + timedelta(n / times) for n in range(times))


def add_jobs(*jobs, start=START):
    """Return the overrides for these jobs, whose IDs are their positions: "0", "1" and so on."""
    overrides = []
    for index, job in enumerate(jobs):
        counts = {f"keep-{option}": str(n) for option, n in (job.retention or {"all": 1}).items()}
        schedule = f"{job.schedule}-{index}"
        row = {"id": str(index), "schedule": schedule, "vmid": ",".join(map(str, job.vm_ids))}
        row |= {"prune-backups": counts, "protected": int(job.is_protected)}
        times = islice(job.iterate_runs(start), LISTED_RUNS)
        runs = [{"timestamp": int(time.timestamp())} for time in times]
        overrides += (
            add_backup_job(LAST_NIGHT, **row),
            set_response(SCHEDULE_PATH.format(schedule), runs),
        )
    return overrides


def list_warnings(answer):
    """Return all warnings, whatever their words."""
    lines = answer.data.get("attention", answer.data["notes"])
    return [line for line in lines if line.startswith("WARNING")]


def parse_advice(answer):
    """Return the retentions that an answer advises, by the names of the jobs."""
    advice = {}
    for warning in list_warnings(answer):
        steps = ADVICE.findall(warning.partition("set the retention ")[2])
        assert steps, warning
        for subject, options, total in steps:
            counts = {name.lower(): int(n) for name, n in re.findall(r"Keep (\w+) (\d+)", options)}
            assert sum(counts.values()) == int(total)
            names = re.findall('"(.+?)"', subject) or re.findall('Job "(.+?)"', warning)
            assert not advice.keys() & names
            advice |= dict.fromkeys(names, counts)
    return advice


@cache
def list_periods(time):
    return {option: f"{time:{pattern}}" for option, pattern in PERIOD_FORMATS.items()}


def prune(archives, retention):
    """Return the archives that a retention keeps, oldest first, as Storage.pm would choose them.

    An option keeps the newest archive of each of its periods. It marks the others of that period
    for removal, so that no later option can keep them.
    """
    kept = []
    unmarked = archives[::-1]
    for option in filter(retention.get, PERIOD_FORMATS):
        covered = {list_periods(archive)[option] for archive in kept}
        newest_by_period = {}
        left = []
        for archive in unmarked:
            period = list_periods(archive)[option]
            if period not in covered and len(newest_by_period) < retention[option]:
                newest_by_period.setdefault(period, archive)
            if period not in newest_by_period:
                left.append(archive)
        kept += newest_by_period.values()
        unmarked = left
    return sorted(kept)


def simulate(jobs, days, start=START, archives=()):
    """Return a guest's unprotected archives after each run of its jobs, by the time of the run."""
    end = start + timedelta(days)
    runs = [(time, job) for job in jobs for time in takewhile(end.__gt__, job.iterate_runs(start))]
    states = {}
    for time, job in sorted(runs, key=lambda run: run[0]):
        archives = list(archives) if job.is_protected else [*archives, time]
        archives = states[time] = prune(archives, job.retention) if job.retention else archives
    return states
