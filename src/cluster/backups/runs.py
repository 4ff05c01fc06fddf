"""The runs of each backup job, from the task lists alone.

A task does not name its job. It counts as a job's run if root started it when the job was due,
unless the job is limited to another node, or the task's error names another storage.

Known limits:

- Manual runs, runs that caught up after downtime, and runs on an earlier schedule are not counted.
- Proxmox does not say how old a job is, so a job inherits the runs of a deleted job that had the
  same schedule.
- A job has no count if another starts at the same time, or if a disabled job has its schedule.
"""

from collections import Counter, defaultdict
from itertools import chain
from typing import NamedTuple

from ...text.times import DAY, MINUTE, WEEK, TimeFormatter
from ...transport.reader import ClusterReader
from ..tasks.backup_targets import DEFAULT_TARGET
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory, once_per_call
from ..tasks.vzdump_log import parse_storage_name
from .backups import JOB_START_TOLERANCE, BackupJob, build_schedule_endpoints
from .job_config import BACKUP_JOBS, JobConfig, fetch_enabled_jobs

type Slot = tuple[int, int, int]  # a weekday, an hour and a minute in local time
type DueTimes = dict[Task, int]  # when the run that each task belongs to was due


class FailedRuns(NamedTuple):
    """The runs of a job that had errors. A run has one task on each of the job's nodes.

    Attributes:
        failed: The number of runs with a failed task.
        total: The number of all finished runs, or None if tasks of the week are missing.
        last_time: When the last failed run began, in seconds since 1970.
    """

    failed: int
    total: int | None
    last_time: int


def fetch_failed_runs(history: TaskHistory) -> dict[str, FailedRuns]:
    """Return the failed runs of the last week by job ID.

    A job is omitted if it had none, or if one of its failed tasks may be another job's.
    """
    reader = history.reader
    jobs = fetch_enabled_jobs(reader)
    tasks = _list_finished_tasks(history, reader.now - WEEK) if jobs else []
    if not any(task.failed for task in tasks):
        return {}
    due_times_by_job = _fetch_due_times_by_job(reader, jobs, tasks)
    job_counts = Counter(chain.from_iterable(due_times_by_job.values()))
    runs_by_job = {}
    for job in jobs:
        due_times = due_times_by_job[job.id]
        if any(task.failed for task in due_times) and not _is_ambiguous(due_times, job_counts):
            runs_by_job[job.id] = _count_runs(history, job, due_times)
    return runs_by_job


def may_be_stuck(history: TaskHistory, backup: Task) -> bool:
    """Whether a running backup has held its node's lock for longer than a backup usually takes."""
    return backup.start_time < history.reader.now - DAY and backup not in history.waiting


def find_blocking_backup(history: TaskHistory, node: str, time: float) -> Task | None:
    """Return the backup that holds a node's lock, if it began before a time, such as a due time.

    It can be any job's. The scheduler skips a job whose last task is still running (Jobs.pm),
    and every other backup waits for that task's lock (`getlock` in VZDump.pm).
    """
    working = (task for task in reversed(history.running) if task not in history.waiting)
    for task in working:
        if task.type == "vzdump" and task.node == node and task.start_time < time:
            return task
    return None


@once_per_call
def fetch_runs_of_other_jobs(history: TaskHistory, job: BackupJob) -> set[Task]:
    """Return the backup tasks, of any age, that started when other jobs were due but `job` not."""
    return {
        task
        for task, job_ids in _fetch_job_ids_by_task(history, 0).items()
        if job_ids != [job.config.id] and job.due_times.isdisjoint(_list_possible_due_times(task))
    }


def fetch_job_id_by_task(history: TaskHistory) -> dict[Task, str]:
    """Return the job of each backup task, of any age, that can only be at one job's times."""
    job_ids_by_task = _fetch_job_ids_by_task(history, 0)
    return {task: job_ids[0] for task, job_ids in job_ids_by_task.items() if len(job_ids) == 1}


@once_per_call
def _fetch_job_ids_by_task(history: TaskHistory, since: float) -> dict[Task, list[str]]:
    """Return the jobs that each task since a time may belong to, if it must be one of theirs."""
    reader = history.reader
    tasks = _list_finished_tasks(history, since)
    due_times_by_job = _fetch_due_times_by_job(reader, fetch_enabled_jobs(reader), tasks)
    job_counts = Counter(chain.from_iterable(due_times_by_job.values()))
    job_ids = defaultdict(list)
    for job_id, due_times in due_times_by_job.items():
        # If a node has more tasks than jobs at one time, any of them may be another job's late run.
        task_counts = Counter((task.node, due) for task, due in due_times.items())
        for task, due in due_times.items():
            if task_counts[task.node, due] <= job_counts[task]:
                job_ids[task].append(job_id)
    return job_ids


def _list_finished_tasks(history: TaskHistory, since: float) -> list[Task]:
    """Return the finished backup tasks that root started after a time."""
    return [
        task
        for task in history.list_tasks_active_since(since, ["vzdump"])
        if task.is_by_root and task.start_time > since and not task.is_running
    ]


def _fetch_due_times_by_job(
    reader: ClusterReader, enabled_jobs: list[JobConfig], tasks: list[Task]
) -> dict[str, DueTimes]:
    # Proxmox lists no runs of a disabled job, which may have run at the same times until recently.
    jobs_by_schedule = {job.schedule: job for job in enabled_jobs}
    candidates = _index_by_slot(tasks, reader.fetch_time_formatter())
    due_times_by_schedule = {
        schedule: _find_due_times(_fetch_slots(reader, job), candidates)
        for schedule, job in jobs_by_schedule.items()
    }
    failed = (task for task in tasks if task.failed)
    storages = {task.upid: parse_storage_name([str(task.status)]) for task in failed}
    return {
        job.id: _select_tasks_of_job(job, due_times_by_schedule[job.schedule], storages)
        for job in reader.fetch_list(BACKUP_JOBS)
        if job.schedule in due_times_by_schedule
    }


def _is_ambiguous(due_times: DueTimes, job_counts: Counter[Task]) -> bool:
    """Whether a failed task may be another job's. `job_counts` has each task's number of jobs."""
    # A second task at the same time on one node comes from a script or from a former job.
    task_counts = Counter((task.node, due) for task, due in due_times.items())
    return any(
        job_counts[task] > 1 or task_counts[task.node, due] > 1
        for task, due in due_times.items()
        if task.failed
    )


def _count_runs(history: TaskHistory, job: JobConfig, due_times: DueTimes) -> FailedRuns:
    reader = history.reader
    nodes = job.select_nodes(reader.nodes)
    is_complete = history.find_start_of_record(nodes) <= reader.now - WEEK
    total = len(set(due_times.values())) if is_complete else None
    failed_times = {due for task, due in due_times.items() if task.failed}
    return FailedRuns(len(failed_times), total, max(failed_times))


def _select_tasks_of_job(job: JobConfig, due_times: DueTimes, storages: dict[str, str]) -> DueTimes:
    """Return the tasks that may belong to a job. `storages` are those in their errors, by UPID.

    A task's ID is no evidence: if a node has only one of a job's guests, the task has its ID.
    """
    return {
        task: due
        for task, due in due_times.items()
        if job.runs_on(task.node)
        if job.target == DEFAULT_TARGET or storages.get(task.upid, "") in ("", job.target.storage)
    }


def _fetch_slots(reader: ClusterReader, job: JobConfig) -> set[Slot]:
    """Return the times of the week at which a job was due in the last 7 days.

    Proxmox lists only 100 runs of a schedule. For a job that runs several times a day, those omit
    most of the last week, but the same times recur in other weeks. If they span less than a week,
    the job is taken to run at those times on every day.
    """
    times = reader.fetch_time_formatter()
    since = reader.now - WEEK
    slots: set[Slot] = set()
    for runs in map(reader.fetch_list, build_schedule_endpoints(job)):
        if runs and runs[0] <= since and runs[-1] >= reader.now:
            return {_get_slot(run, times) for run in runs if since - MINUTE < run <= reader.now}
        spans_week = bool(runs) and runs[-1] - runs[0] >= WEEK
        day_shifts = range(1 if spans_week else WEEK // DAY)
        for weekday, hour, minute in {_get_slot(run, times) for run in runs}:
            slots.update(((weekday + days) % 7, hour, minute) for days in day_shifts)
    return slots


def _index_by_slot(tasks: list[Task], times: TimeFormatter) -> dict[Slot, DueTimes]:
    """Return the tasks that a run at each time of the week may have started."""
    candidates: dict[Slot, DueTimes] = defaultdict(dict)
    for task in tasks:
        for time in _list_possible_due_times(task):
            candidates[_get_slot(time, times)][task] = time
    return candidates


def _find_due_times(slots: set[Slot], candidates: dict[Slot, DueTimes]) -> DueTimes:
    due_times: DueTimes = {}
    for slot in slots & candidates.keys():
        for task, time in candidates[slot].items():
            due_times[task] = max(time, due_times.get(task, 0))
    return due_times


def _list_possible_due_times(task: Task) -> range:
    minute = task.start_time // MINUTE * MINUTE
    return range(minute, minute - JOB_START_TOLERANCE, -MINUTE)


def _get_slot(time: int, times: TimeFormatter) -> Slot:
    local = times.to_local(time)
    return local.weekday(), local.hour, local.minute
