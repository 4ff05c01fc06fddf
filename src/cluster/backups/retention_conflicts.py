"""Which backup jobs are set to delete backups that another would keep, and which counts end that.

After each backup, vzdump prunes all of the guest's archives on the target, whichever job made them
(`exec_backup_task` in VZDump.pm). The options of a retention add up, but two retentions can keep
less than either alone, even if one only adds to the other (`prune_mark_backup_group` in
Storage.pm). So all jobs that prune the same archives need the same counts, and through a job's
other guests, so do the jobs that prune those.

Known limits:

- No conflict is found for the loss of backups within a day, for a rare job's finer counts other
  than a lone Keep Last, or for Keep Weekly 1 beside a job that prunes nothing.
- A reach is an estimate from the most frequent job's runs. Keep Last counts those of all jobs, and
  Keep Hourly skips the hours without one, so either can lose over half without a conflict.
- A job that is disabled, or whose date has passed, is ignored. "Run now" still lets it prune.
- Two storages on one path count as different targets. A job that names no storage is compared only
  with other such jobs, by their own retentions.
- A guest that the token cannot see links no jobs.
"""

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from functools import lru_cache
from itertools import pairwise
from typing import NamedTuple

from ...models import Machine
from ...text.times import DAY, HOUR, WEEK
from ...transport.reader import ClusterReader
from ...transport.storage_config import STORAGE_CONFIGS
from ..tasks.backup_targets import LOCAL_AS_DEFAULT, Target
from .backups import BackupJob, build_schedule_endpoints
from .job_config import JobConfig
from .prune_options import KEEP_ALL, Retention, removes_backups
from .retention import fetch_retention

SECONDS_BY_OPTION = {  # in Proxmox's order
    "last": 0,
    "hourly": HOUR,
    "daily": DAY,
    "weekly": WEEK,
    "monthly": 30 * DAY,
    "yearly": 365 * DAY,
}
CALENDAR_OPTIONS = ("daily", "weekly", "monthly", "yearly")
MAX_REACH_RATIO = 2  # between what a job asks for and what each pruning job keeps
RARE_JOB_RATIO = 1.5  # between a job's interval and its group's shortest; workdays have 1.4
# Every new storage has keep-all, so a job that prunes nothing may rely on another job's pruning.
RUNS_ASKED_WITHOUT_PRUNING = 7

type Group = tuple[BackupJob, ...]  # the enabled jobs that back up one guest to one target


class Policy(NamedTuple):
    """A job's retention, and the number of seconds between the backups that it adds."""

    retention: Retention
    interval: float  # infinite if the job asks for nothing, although it may prune
    is_inherited: bool  # the job sets no retention


class RetentionConflict(NamedTuple):
    """Groups that are linked by their pruning jobs, and the counts that end their conflicts.

    Attributes:
        machines: The selected machines that have a conflict.
        jobs: The jobs of all linked groups, beginning with those of `machines`.
        advice: The new retention of each job that must change. Empty if the request for a job's
            schedule or retention has failed. Other jobs could then get an hourly job's count, or
            counts that lose backups beside the unread ones.
        uncompared: The jobs that may prune the same backups, for which nothing can be advised.
    """

    machines: list[Machine]
    jobs: list[BackupJob]
    advice: dict[BackupJob, Retention]
    uncompared: list[BackupJob]


def fetch_retention_conflicts(
    reader: ClusterReader, jobs: list[BackupJob], all_machines: list[Machine]
) -> list[RetentionConflict]:
    """Return the conflicts of the jobs' `machines`. The advice covers `all_machines`."""
    jobs = [job for job in jobs if job.config.enabled and not job.config.has_expired]
    machines_by_group = _group_machines({job: job.machines for job in jobs})
    policies = _fetch_policies(reader, machines_by_group)
    conflicting = {
        group: machines
        for group, machines in machines_by_group.items()
        if _has_conflict({policies[job] for job in group})
    }
    if not conflicting:
        return []
    targets = {group[0].target for group in conflicting}
    all_groups = conflicting | _group_machines(
        {
            job: list(filter(job.config.includes, all_machines))
            for job in jobs
            if job.target in targets
        }
    )
    policies = _fetch_policies(reader, all_groups)
    conflicts = []
    for linked in _link_groups(all_groups, policies):
        if groups := [group for group in linked if group in conflicting]:
            machines = [*conflicting[group] for group in groups]
            machines.sort(key=lambda machine: machine.vm_id)
            linked_jobs = _list_jobs(groups + linked)
            has_gap = any(_probe_request_failed(reader, job.config) for job in linked_jobs)
            advice = {} if has_gap else _advise(linked, policies)
            uncompared = _fetch_uncompared_jobs(reader, jobs, linked_jobs)
            conflicts.append(RetentionConflict(machines, linked_jobs, advice, uncompared))
    return conflicts


def _probe_request_failed(reader: ClusterReader, job: JobConfig) -> bool:
    """Whether a job's retention or interval is unknown only in this call."""
    if not fetch_retention(reader, job):
        return bool(job.target.storage and reader.fetch_error(STORAGE_CONFIGS))
    endpoints = [] if job.protects_backups else build_schedule_endpoints(job)
    return bool(endpoints) and all(map(reader.fetch_error, endpoints))


def _fetch_uncompared_jobs(
    reader: ClusterReader, jobs: list[BackupJob], linked: list[BackupJob]
) -> list[BackupJob]:
    """Return the jobs whose retention, guests or storage are unknown, and could link them."""
    target = linked[0].target
    are_pools_hidden = reader.probe_lacks_privilege("/pool", "Pool.Audit")
    linked_jobs = set(linked)

    def probe_uncompared(job: BackupJob) -> bool:
        if job in linked_jobs:
            return not fetch_retention(reader, job.config)
        has_hidden_pool = are_pools_hidden and bool(job.config.guests.pool)
        has_hidden_guests = job.target == target and has_hidden_pool
        may_have_same_target = {job.target, target} == set(LOCAL_AS_DEFAULT)
        may_share_backups = has_hidden_guests or may_have_same_target
        return may_share_backups and fetch_retention(reader, job.config) != KEEP_ALL

    return list(filter(probe_uncompared, jobs))


def _group_machines(machines_by_job: dict[BackupJob, list[Machine]]) -> dict[Group, list[Machine]]:
    """Return the machines of each group that has several jobs."""
    jobs_by_backup: dict[tuple[Target, int], list[BackupJob]] = defaultdict(list)
    machine_by_id = {}
    for job, machines in machines_by_job.items():
        for machine in machines:
            jobs_by_backup[job.target, machine.vm_id].append(job)
            machine_by_id[machine.vm_id] = machine
    machines_by_group = defaultdict(list)
    for (_, vm_id), jobs in jobs_by_backup.items():
        if len(jobs) > 1:
            machines_by_group[tuple(jobs)].append(machine_by_id[vm_id])
    return machines_by_group


def _list_jobs(groups: Iterable[Group]) -> list[BackupJob]:
    return list(dict.fromkeys(*group for group in groups))


def _fetch_policies(reader: ClusterReader, groups: Iterable[Group]) -> dict[BackupJob, Policy]:
    return {job: _fetch_policy(reader, job.config) for job in _list_jobs(groups)}


def _fetch_policy(reader: ClusterReader, job: JobConfig) -> Policy:
    retention = fetch_retention(reader, job)
    listed = next(filter(None, map(reader.fetch_list, build_schedule_endpoints(job))), [])
    runs = sorted(set(filter(None, listed)))
    asks = retention and len(runs) > 1 and not job.protects_backups
    interval = _compute_interval(runs) if asks else math.inf
    return Policy(retention, interval, is_inherited=not job.retention)


def _compute_interval(runs: list[int]) -> int:
    """Average over whole weeks if possible, so that neither weekends nor a clock change matter."""
    if whole_weeks := (runs[-1] - runs[0]) // WEEK * WEEK:
        end = runs[0] + whole_weeks
        return whole_weeks // bisect_left(runs, end if end in runs else end - HOUR)
    runs_per_day = len({run % DAY for run in runs})
    if runs_per_day < len(runs):  # the shortest gap would ignore the nights of an office's schedule
        return DAY // runs_per_day
    return min(later - earlier for earlier, later in pairwise(runs))


def _has_conflict(group: Collection[Policy]) -> bool:
    pruning = [policy.retention for policy in group if removes_backups(policy.retention)]
    if not pruning or all(policy.is_inherited for policy in group):
        return False
    shortest = min(policy.interval for policy in group)
    asks = _compute_asks(group)
    for period in CALENDAR_OPTIONS:
        kept = min(_compute_reach(retention, period, shortest) for retention in pruning)
        if any(
            _compute_reach(ask, period, shortest) > MAX_REACH_RATIO * kept
            for policy, ask in asks.items()
            if removes_backups(policy.retention) or period == "yearly"
        ):
            return True
    return False


def _compute_asks(group: Collection[Policy]) -> dict[Policy, Retention]:
    shortest = min(policy.interval for policy in group)
    return {
        policy: _compute_ask(policy, shortest) for policy in group if policy.interval < math.inf
    }


def _compute_ask(policy: Policy, shortest: float) -> Retention:
    """Return the counts that keep a job's history beside the backups of the other jobs."""
    retention, interval, _ = policy
    if not removes_backups(retention):
        runs = RUNS_ASKED_WITHOUT_PRUNING
    elif retention.keys() == {"last"} and interval > RARE_JOB_RATIO * shortest:
        runs = retention["last"]
    else:
        return retention
    fitting = [option for option in CALENDAR_OPTIONS if SECONDS_BY_OPTION[option] <= interval]
    option = fitting[-1] if fitting else "daily"
    return frozendict({option: int(runs * interval // max(SECONDS_BY_OPTION[option], shortest))})


@lru_cache(maxsize=4096)  # a job is compared in each of its groups
def _compute_reach(retention: Retention, period: str, shortest: float) -> float:
    """Return for about how many seconds a retention keeps an archive of each period."""
    longest_step = max(SECONDS_BY_OPTION[period], shortest)
    return sum(
        retention.get(option, 0) * max(seconds, shortest)
        for option, seconds in SECONDS_BY_OPTION.items()
        if seconds <= longest_step
    )


def _link_groups(
    groups: Collection[Group], policies: dict[BackupJob, Policy]
) -> Iterator[list[Group]]:
    """Yield each set of groups that pruning jobs link, directly or through other groups."""
    groups_by_job: dict[BackupJob, list[Group]] = defaultdict(list)
    for group in groups:
        for job in group:
            if removes_backups(policies[job].retention):
                groups_by_job[job].append(group)
    while groups_by_job:
        pending = [next(iter(groups_by_job))]
        linked: dict[int, Group] = {}  # by identity, because a long tuple is slow to hash
        while pending:
            for group in groups_by_job.pop(pending.pop(), []):
                if id(group) not in linked:
                    linked[id(group)] = group
                    pending += group
        yield list(linked.values())


def _advise(groups: list[Group], policies: dict[BackupJob, Policy]) -> dict[BackupJob, Retention]:
    pruning = {
        job: policies[job] for job in _list_jobs(groups) if removes_backups(policies[job].retention)
    }
    wanted = {(policy, policy.retention) for policy in pruning.values()}
    for group in groups:
        wanted.update(_compute_asks({policies[job] for job in group}).items())
    common = _take_highest([_restate_in_days(counts, policy.interval) for policy, counts in wanted])
    return {
        job: advised
        for job, policy in pruning.items()
        if (advised := _take_highest([policy.retention, common])) != policy.retention
    }


def _restate_in_days(counts: Retention, interval: float) -> Retention:
    """Replace a frequent job's Keep Last and Keep Hourly, which rarer jobs must not get."""
    seconds = counts.get("last", 0) * interval + counts.get("hourly", 0) * max(HOUR, interval)
    if interval >= DAY or not seconds:
        return counts
    days = max(int(seconds // DAY) + 1, counts.get("daily", 0))
    return counts | {"last": 0, "hourly": 0, "daily": days}


def _take_highest(retentions: list[Retention]) -> Retention:
    return frozendict(
        (option, count)
        for option in SECONDS_BY_OPTION
        if (count := max(retention.get(option, 0) for retention in retentions))
    )
