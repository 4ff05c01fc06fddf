"""Whether the backup tasks at a job's times have begun to take longer on a node.

Only the task lists are read, so a rise is missed once the node has forgotten the earlier runs. It
is also missed for jobs that start together or wait for each other, and for a job with under five
earlier runs on record.
"""

import math
from collections import defaultdict
from collections.abc import Iterator
from itertools import chain
from operator import attrgetter
from statistics import median, quantiles
from typing import NamedTuple

from ...text.times import DAY, MINUTE, TimeFormatter
from ..tasks.task import Task
from ..tasks.task_lists import NodeTaskIndex, TaskHistory
from .backups import BackupJob
from .runs import fetch_job_id_by_task

MAX_TASK_AGE = 90 * DAY
MAX_RISE_AGE = 30 * DAY
MIN_EARLIER_RUNS = 5
MIN_LONGER_DAYS = 3  # a full read, as after a reboot, makes only one run longer
# Each run since a rise takes longer than usual by at least this factor, and by this time.
MIN_RATIO = 2
MIN_DIFFERENCE = 10 * MINUTE


class DurationRise(NamedTuple):
    """A lasting rise in the duration of a job's tasks on one node.

    Attributes:
        start_time: When the first longer task began.
        seconds: The median duration since then.
        usual_seconds: A duration that most of the earlier tasks did not exceed.
    """

    job: BackupJob
    node: str
    start_time: int
    seconds: int
    usual_seconds: int


def fetch_duration_rises(history: TaskHistory, jobs: list[BackupJob]) -> Iterator[DurationRise]:
    """Yield the last rise of each job on each node, if it is recent and has lasted until now."""
    times = history.reader.fetch_time_formatter()
    job_by_id = {job.config.id: job for job in jobs if job.due_times}
    tasks = [
        task
        for _, index in sorted(history.indexes.items())
        for task in _list_timed_backups(index, times.now - MAX_TASK_AGE)
    ]
    if not (job_by_id and any(_get_duration(task) >= MIN_DIFFERENCE for task in tasks)):
        return  # which saves matching the tasks to the jobs
    job_id_by_task = fetch_job_id_by_task(history)
    runs_by_job_and_node = defaultdict(list)
    for task in tasks:
        if job := job_by_id.get(job_id_by_task.get(task, "")):
            runs_by_job_and_node[job, task.node].append(task)
    for (job, _), runs in runs_by_job_and_node.items():
        is_current = runs[-1].start_time >= min(sorted(job.due_times)[-2:])
        if is_current and (rise := _find_last_rise(job, runs, times)):
            yield rise


def _list_timed_backups(index: NodeTaskIndex, since: float) -> list[Task]:
    """Return the successful backups whose duration is their own, oldest first.

    A backup waits for any other on its node. While pvestatd is stopped, a scheduled task gets its
    end time only when another task starts or ends (`active_workers` in RESTEnvironment.pm).
    """
    backups = (task for task in chain.from_iterable(index.tasks.values()) if task.type == "vzdump")
    timed = []
    busy_until: float = 0
    for task in sorted(backups, key=attrgetter("start_time")):
        may_have_waited = task.start_time <= busy_until
        may_have_late_end = not index.update_times.isdisjoint((task.end_time, task.end_time - 1))
        if (
            task.succeeded
            and task.start_time > since
            and not (may_have_waited or may_have_late_end)
        ):
            timed.append(task)
        busy_until = max(busy_until, task.end_time or math.inf)
    return timed


def _find_last_rise(job: BackupJob, runs: list[Task], times: TimeFormatter) -> DurationRise | None:
    durations = list(map(_get_duration, runs))
    shortest = durations[-1]
    for first in reversed(range(MIN_EARLIER_RUNS, len(runs))):
        shortest = min(shortest, durations[first])
        if runs[first].start_time < times.now - MAX_RISE_AGE:
            break
        if durations[first - 1] >= shortest:
            continue  # no rise can begin here, which saves computing the usual duration
        usual = _compute_usual_duration(durations[:first])
        limit = max(MIN_RATIO * usual, usual + MIN_DIFFERENCE)
        if durations[first - 1] < limit <= shortest:
            days = {times.format_date(task.start_time) for task in runs[first:]}
            if len(days) >= MIN_LONGER_DAYS:
                seconds = round(median(durations[first:]))
                return DurationRise(job, runs[first].node, runs[first].start_time, seconds, usual)
    return None


def _compute_usual_duration(durations: list[int]) -> int:
    """Return the upper quartile, or the latest runs' median if an earlier rise has raised that."""
    upper_quartile = quantiles(durations, method="inclusive")[-1]
    return round(max(upper_quartile, median(durations[-MIN_EARLIER_RUNS:])))


def _get_duration(task: Task) -> int:
    return task.end_time - task.start_time
