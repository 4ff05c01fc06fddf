"""The schedules of backup jobs, and the results recorded in the logs of backup tasks."""

import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from functools import lru_cache
from urllib.parse import quote as escape

from ...models import Machine
from ...text.sanitize import quote
from ...text.times import DAY, HOUR, MINUTE
from ...transport.cache import Ttl
from ...transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ...transport.reader import ClusterReader
from ...transport.values import parse_int, parse_rows
from ..history.lifetimes import existed_at
from ..history.locations import find_node_at
from ..tasks.backup_targets import DEFAULT_TARGET, UNKNOWN_TARGET, Target, TargetKind
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from ..tasks.vzdump_log import BackupLog, BackupResult, parse_storage_name
from .job_config import BACKUP_JOBS, GuestSelection, JobConfig, parse_guest_selection

SCHEDULE_PATH = "cluster/jobs/schedule-analyze?schedule={}&starttime={}&iterations=100"
SCHEDULE_GAP_LABEL = "missed backups"
# Proxmox lists at most 100 runs of a schedule. That covers one day of a job that runs every
# 15 minutes, or three months of a nightly job, so both periods are requested.
SCHEDULE_LOOKBACK_DAYS = (1, 95)
# The search for the last run of a job that neither period covers
MAX_SCHEDULE_SEARCH_STEP = 3 * DAY  # one step crosses a weekend
MAX_SCHEDULE_SEARCH_REQUESTS = 12
MAX_SCHEDULER_DELAY = 10  # seconds after a full minute
JOB_START_TOLERANCE = 2 * MINUTE  # from a job's due time until its task starts
ANY_TARGET = UNKNOWN_TARGET  # in a search
NO_BACKUP = BackupResult(0, "")


@dataclass(frozen=True, eq=False)
class BackupJob:
    """A backup job with its machines and its past due times."""

    config: JobConfig
    machines: list[Machine]
    due_times: frozenset[int]  # those of the last three months that Proxmox lists
    last_due: int  # 0 if unknown
    missed_before: float  # a machine whose last backup ended before this time has missed one

    @property
    def label(self) -> str:
        """The ID and the comment. Example: nightly ("Offsite copies")."""
        job_id, comment = self.config.id, self.config.comment
        return f"{job_id} ({quote(comment)})" if comment else job_id

    @property
    def target(self) -> Target:
        return self.config.target

    def was_last_due_for(self, task: Task) -> bool:
        """Whether a task started when the job was last due."""
        return 0 <= task.start_time - self.last_due < JOB_START_TOLERANCE

    def lacks_target_of(self, log: BackupLog) -> bool:
        """Whether a log names a target that the job does not name."""
        return bool(log.targets) and self.target not in log.targets

    def may_have_target_of(self, log: BackupLog) -> bool:
        """Until a task logs its target, only its start time links it to a job.

        If the default storage is down, the task's error names it, but the job does not.
        """
        is_unknown = not log.targets or (self.target == DEFAULT_TARGET and not log.command)
        return self.target in log.targets or (is_unknown and self.was_last_due_for(log.task))


type DueBackups = dict[tuple[int, Target], tuple[BackupJob, Machine]]  # by vm_id and target


def fetch_backup_jobs(reader: ClusterReader, machines: list[Machine]) -> list[BackupJob]:
    """Return all backup jobs. `BackupJob.machines` contains only machines from `machines`."""
    configs = reader.fetch_list(BACKUP_JOBS)
    reader.prefetch(*(*build_schedule_endpoints(config) for config in configs))
    return [_fetch_job(reader, config, machines) for config in configs]


def find_due_backups(jobs: list[BackupJob]) -> DueBackups:
    """Return the backup job that was due most recently for each (vm_id, target) pair.

    Disabled jobs are ignored.
    """
    return {
        (machine.vm_id, job.target): (job, machine)
        for job in sorted(jobs, key=lambda job: job.last_due)
        for machine in job.machines
        if job.config.enabled
    }


def fetch_backup_job_name(reader: ClusterReader, log: BackupLog) -> str:
    """Return the comment or ID of the backup job that wrote a log, or "" if the job is unknown.

    A vzdump log does not name its job, so the logged options are compared with each job's options.
    """
    jobs = [job for job in reader.fetch_list(BACKUP_JOBS) if job_matches_log(job, log)]
    return jobs[0].name if len(jobs) == 1 else ""


def probe_lone_guest_of_job(
    reader: ClusterReader, log: BackupLog, machines: Collection[Machine]
) -> bool:
    """Whether a task that failed before it logged its command was a job's run for one machine.

    If a node has only one of a job's guests, the task has that guest's ID, like a manual backup.
    """
    task = log.task
    if not task.is_by_root or task.start_time % MINUTE > MAX_SCHEDULER_DELAY:
        return False
    on_node = [machine for machine in machines if machine.node == task.node]
    return any(
        [m.vm_id for m in on_node if job.includes(m)] == [task.vm_id]
        for job in reader.fetch_list(BACKUP_JOBS)
        if job.target in log.targets
    )


def job_matches_log(job: JobConfig, log: BackupLog) -> bool:
    """Whether a task has a job's node, target and selection of machines."""
    if not job.runs_on(log.task.node) or job.target not in log.targets:
        return False
    logged = parse_selection(log.command)
    if job.guests.pool:
        return logged.pool == job.guests.pool
    if job.guests.vm_ids is not None:
        return logged.vm_ids is not None and logged.vm_ids <= job.guests.vm_ids
    return logged.has_all


def command_includes_machine(log: BackupLog, machine: Machine) -> bool:
    """Whether the command line in a log selects a machine."""
    return parse_selection(log.command).includes(machine)


def command_names_machine(log: BackupLog, machine: Machine) -> bool:
    """Whether a log's command lists a machine, or selects it on the node that it is on now."""
    selection = parse_selection(log.command)
    is_on_node = machine.node == log.task.node
    return selection.includes(machine) and (is_on_node or bool(selection.vm_ids))


@lru_cache(maxsize=256)  # each log is compared with each machine
def parse_selection(command: str) -> GuestSelection:
    """Parse which machines a vzdump command line selects."""
    options = dict(re.findall(r"(?<!\S)--([\w-]+) (\S+)", command))
    vm_ids = command.partition("--")[0].removeprefix("vzdump").strip()
    return parse_guest_selection(options | {"vmid": vm_ids})


def probe_backup_covered(
    history: TaskHistory,
    task: Task,
    log: BackupLog | None,
    machine: Machine,
    default_node: str = "",
) -> bool:
    """Whether a backup task that has no result for a machine was meant to back it up.

    If the task did not log its command line, the jobs for its storage decide, or else all jobs.
    `default_node` is assumed if the machine's node at the time is unknown.
    """
    if task.id:
        return task.vm_id == machine.vm_id
    node = find_node_at(history, machine, task.start_time) or default_node
    if node != task.node or not existed_at(history, machine, task.start_time):
        return False
    if log and log.command:
        return command_includes_machine(log, machine)
    storage = parse_storage_name([task.status or ""])
    target = Target(TargetKind.STORAGE, storage) if storage else log and log.target
    jobs = history.reader.fetch_list(BACKUP_JOBS)
    on_node = [job for job in jobs if job.runs_on(task.node)]
    jobs = [job for job in on_node if job.target == target] or jobs
    return any(job.includes(machine) for job in jobs)


def build_schedule_endpoints(job: JobConfig) -> list[Endpoint[list[int]]]:
    """Return the endpoints that list a backup job's past run times, or [] for a disabled job."""
    if not (job.next_run and job.enabled):
        return []
    starts = (job.next_run - days * DAY - HOUR for days in SCHEDULE_LOOKBACK_DAYS)
    return [_build_schedule_endpoint(job, start) for start in starts]


def _build_schedule_endpoint(job: JobConfig, start: int) -> Endpoint[list[int]]:
    path = SCHEDULE_PATH.format(escape(job.schedule, safe=""), start)
    return Endpoint(path, SCHEDULE_GAP_LABEL, DETAIL_TIMEOUT, Ttl.IMMUTABLE, parse=_parse_run_times)


def _parse_run_times(data: object) -> list[int]:
    return [parse_int(row.get("timestamp")) or 0 for row in parse_rows(data)]


def _fetch_due_times(reader: ClusterReader, job: JobConfig) -> list[int]:
    """Return a job's listed past due times, oldest first, or [] if the last one is unknown."""
    next_run = job.next_run
    lists = list(filter(None, map(reader.fetch_list, build_schedule_endpoints(job))))
    times = {time for runs in lists for time in runs if time < next_run}
    if not times or any(runs[0] < next_run <= runs[-1] for runs in lists):
        return sorted(times)
    latest = _fetch_latest_due_times(reader, job, max(times))
    return sorted(times.union(latest)) if latest else []


def _fetch_latest_due_times(reader: ClusterReader, job: JobConfig, known_due: int) -> list[int]:
    """Search by bisection for a list that has both the last run and the next one."""
    next_run = job.next_run
    earliest, latest = known_due, next_run  # the bounds of the last due time
    for _ in range(MAX_SCHEDULE_SEARCH_REQUESTS):
        start = max((earliest + latest) // 2, latest - MAX_SCHEDULE_SEARCH_STEP) - HOUR
        runs = reader.fetch_list(_build_schedule_endpoint(job, start))
        if not runs:  # the failed request is a gap already
            return []
        if runs[0] >= next_run:
            latest = start
        elif runs[-1] < next_run:
            earliest = runs[-1]
        else:
            return [time for time in runs if time < next_run]
    reason = f"the last due time of job {quote(job.name)} is unknown"
    reader.gaps.add(SCHEDULE_GAP_LABEL, reason)
    return []


def _fetch_job(reader: ClusterReader, config: JobConfig, machines: list[Machine]) -> BackupJob:
    due_times = _fetch_due_times(reader, config)
    last_due = max(due_times, default=0)
    previous_due = max(due_times[:-1], default=0)
    # A pause, such as a weekend, must not excuse the runs before it.
    interval = min(config.next_run - last_due, last_due - previous_due)
    return BackupJob(
        config=config,
        machines=list(filter(config.includes, machines)),
        due_times=frozenset(due_times),
        last_due=last_due,
        # The job may have just started, or its schedule may be new. A backup therefore counts as
        # current for one full interval.
        missed_before=min(last_due, reader.now - interval - HOUR),
    )


def get_backup_results(
    logs: Iterable[BackupLog], vm_id: int, target: Target = ANY_TARGET
) -> list[BackupResult]:
    """Return a machine's results from the given logs, optionally for only one target.

    The results are in the same order as `logs`.
    """
    return [
        log.results[vm_id]
        for log in logs
        if vm_id in log.results and (target == ANY_TARGET or target in log.targets)
    ]


def find_last_good_backup(results: Iterable[BackupResult]) -> BackupResult:
    """Return the newest successful backup, or NO_BACKUP. `results` must be newest first."""
    return next((result for result in results if result.is_good), NO_BACKUP)
