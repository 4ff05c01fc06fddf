"""Which backup jobs are set to delete the backups that another job would keep.

After each backup, vzdump prunes all of the guest's archives on the target, whichever job made them
(`exec_backup_task` in VZDump.pm). Each option of a retention keeps archives in addition to those of
the others, and a period without a backup does not count (`prune_mark_backup_group` in Storage.pm).

Known limits:

- Jobs with equal retentions have no conflict, although the rarer one keeps fewer of its backups.
- A job that names no storage is compared only with other such jobs, by their own retentions.
- The comparison is an estimate. A job with Keep Hourly or Keep Last can have a conflict although it
  loses only backups from within a day, which the warning's advice does not bring back.
"""

import math
from bisect import bisect_left
from collections import defaultdict
from itertools import permutations
from typing import NamedTuple

from ...models import Machine
from ...text.times import DAY, HOUR, WEEK
from ...transport.reader import ClusterReader
from ..tasks.backup_targets import Target
from .backups import BackupJob, BackupJobRow, build_schedule_endpoints, get_job_target
from .retention import Retention, fetch_retention, protects_backups, removes_backups

SECONDS_BY_UNIT = {
    "hourly": HOUR,
    "daily": DAY,
    "weekly": WEEK,
    "monthly": 30 * DAY,
    "yearly": 365 * DAY,
}
# A conflict shortens the history by at least this factor, and by this time.
MIN_REACH_RATIO = 2
MIN_REACH_DIFFERENCE = 3 * DAY
MIN_COUNT_DIFFERENCE = 2  # between the archives that a guest has and those that a job keeps
# Every new storage has keep-all, so a job that prunes nothing may rely on another job's pruning.
ASSUMED_RETENTION = {"last": 10}


class Policy(NamedTuple):
    """A job's retention, and the average number of seconds between the backups that it adds."""

    retention: Retention
    interval: float  # infinite if the backups are protected, because no retention counts those


class RetentionConflict(NamedTuple):
    """Two jobs that back up the same machines to the same target.

    Attributes:
        pruner: The job that is set to delete backups.
        keeper: The job that would keep them if it ran alone.
        is_keeper_too_short: The keeper's retention also counts the pruner's backups, and so
            shortens the history too.
    """

    pruner: BackupJob
    keeper: BackupJob
    machines: list[Machine]
    is_keeper_too_short: bool


def fetch_retention_conflicts(
    reader: ClusterReader, jobs: list[BackupJob]
) -> list[RetentionConflict]:
    machines_by_jobs = _group_machines_by_shared_jobs(jobs)
    compared = dict.fromkeys(job for shared in machines_by_jobs for job in shared)
    policies = {job: _fetch_policy(reader, job.row) for job in compared}
    machines_by_pair: dict[tuple[BackupJob, BackupJob], list[Machine]] = defaultdict(list)
    for shared, machines in machines_by_jobs.items():
        for pruner, keeper in permutations(shared, 2):
            machines_by_pair[pruner, keeper] += machines
    return [
        RetentionConflict(
            pruner,
            keeper,
            sorted(machines, key=lambda machine: machine.vm_id),
            _is_too_short(policies[keeper], policies[pruner]),
        )
        for (pruner, keeper), machines in machines_by_pair.items()
        if _overrides(policies[pruner], policies[keeper])
    ]


def probe_overrides(reader: ClusterReader, pruner: BackupJobRow, keeper: BackupJobRow) -> bool:
    """Whether two jobs that share a machine have a conflict."""
    return get_job_target(pruner) == get_job_target(keeper) and _overrides(
        _fetch_policy(reader, pruner), _fetch_policy(reader, keeper)
    )


def _group_machines_by_shared_jobs(
    jobs: list[BackupJob],
) -> dict[tuple[BackupJob, ...], list[Machine]]:
    """Return the machines that several enabled jobs back up to one target, by those jobs."""
    jobs_by_backup: dict[tuple[Target, int], list[BackupJob]] = defaultdict(list)
    machine_by_id = {}
    for job in jobs:
        for machine in job.machines if job.enabled else ():
            jobs_by_backup[job.target, machine.vm_id].append(job)
            machine_by_id[machine.vm_id] = machine
    machines_by_jobs = defaultdict(list)
    for (_, vm_id), shared in jobs_by_backup.items():
        if len(shared) > 1:
            machines_by_jobs[tuple(shared)].append(machine_by_id[vm_id])
    return machines_by_jobs


def _fetch_policy(reader: ClusterReader, job: BackupJobRow) -> Policy:
    """Return a policy without a retention if the retention or the schedule is unknown."""
    listed = next(filter(None, map(reader.fetch_list, build_schedule_endpoints(job))), [])
    runs = sorted(set(filter(None, listed)))
    if len(runs) < 2:
        return Policy({}, math.inf)
    interval = math.inf if protects_backups(job) else _compute_interval(runs)
    return Policy(fetch_retention(reader, job), interval)


def _compute_interval(runs: list[int]) -> float:
    """Average over whole weeks if possible, so that neither weekends nor a clock change matter."""
    duration = runs[-1] - runs[0]
    if whole_weeks := duration // WEEK * WEEK:
        return whole_weeks / bisect_left(runs, runs[0] + whole_weeks - HOUR)
    return duration / (len(runs) - 1)


def _overrides(pruner: Policy, keeper: Policy) -> bool:
    is_known = bool(keeper.retention) and keeper.interval < math.inf
    if not (is_known and removes_backups(pruner.retention)) or pruner.retention == keeper.retention:
        return False
    if not removes_backups(keeper.retention):
        keeper = keeper._replace(retention=ASSUMED_RETENTION)
    return _finds_too_many(pruner, keeper) and _shortens_history(pruner, keeper)


def _finds_too_many(pruner: Policy, keeper: Policy) -> bool:
    """Whether the pruner ever finds more archives than it keeps, although the keeper prunes too.

    The pruner must use up its extra counts with its own backups, between two runs of the keeper.
    """
    extra_counts = sum(pruner.retention.values()) - sum(keeper.retention.values())
    runs = keeper.interval / pruner.interval
    used_counts = math.ceil(_estimate_used_counts(pruner, keeper.interval))
    return extra_counts <= min(runs - MIN_COUNT_DIFFERENCE, used_counts)


def _estimate_used_counts(policy: Policy, seconds: float) -> float:
    """Return how many of a retention's counts the job's backups of a period use up.

    Each option counts at its own step, in the time that the finer options have left.
    """
    steps = _compute_steps(policy.retention, policy.interval)
    *finer_units, unit = sorted(steps, key=lambda unit: steps[unit])
    used = 0
    for finer_unit in finer_units:
        count, step = policy.retention[finer_unit], steps[finer_unit]
        if seconds <= count * step:
            return used + seconds / step
        used += count
        seconds -= count * step
    return used + seconds / steps[unit]


def _is_too_short(keeper: Policy, pruner: Policy) -> bool:
    if not removes_backups(keeper.retention):
        return False
    return _shortens_history(pruner._replace(retention=keeper.retention), keeper)


def _shortens_history(pruner: Policy, keeper: Policy) -> bool:
    """Whether the pruner's retention, applied to both jobs' backups, keeps much less history."""
    reach = _compute_reach(pruner.retention, min(pruner.interval, keeper.interval))
    limit = max(MIN_REACH_RATIO * reach, reach + MIN_REACH_DIFFERENCE)
    return _compute_reach(keeper.retention, keeper.interval) >= limit


def _compute_reach(retention: Retention, interval: float) -> float:
    """Return about how many seconds of history a retention keeps.

    The option with the smallest step keeps the newest backup, which is only one interval's worth.
    """
    steps = _compute_steps(retention, interval)
    total = sum(count * steps[unit] for unit, count in retention.items())
    return total - min(steps.values()) + interval


def _compute_steps(retention: Retention, interval: float) -> dict[str, float]:
    """Return the seconds between the archives that each option counts."""
    return {unit: max(SECONDS_BY_UNIT.get(unit, 0), interval) for unit in retention}
