"""Backups: whether the last ones are good, why others are not, and what no job covers.

Jobs with the same storage are judged together: a good backup there is good, whoever began it.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from ..inventory.backups import (
    BACKUP_JOBS,
    NO_BACKUP,
    BackupJob,
    backup_results,
    fetch_backup_jobs,
    fetch_backup_logs,
    last_good_backup,
)
from ..inventory.storages import CLUSTER_STORAGE, NODE_STORAGE
from ..models import Machine, ProxmoxError
from ..tasks.failure_reasons import normalize_error
from ..tasks.history import CLUSTER_TASKS, NODE_TASKS
from ..tasks.task import Operation
from ..tasks.vzdump_log import BackupLog, BackupResult
from ..text.formatting import join_truncated, pluralize
from ..text.sanitize import quote, sanitize
from ..text.times import DAY, MINUTE, TimeFormatter
from ..transport.cache import Ttl
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.endpoints import PERMISSIONS
from ..transport.permissions import missing_privileges
from ..transport.values import parse_bool, parse_rows
from .base import Finding, Rule, Severity, Topic
from .context import RuleContext

Due = dict[tuple[int, str], tuple[BackupJob, Machine]]  # by vm_id and storage
BACKED_UP = "Backed up to"
MISSED = "not made when due"  # instead of an error
HINT = "The job's option Repeat missed makes up for a node that was off."


class Backup(NamedTuple):
    """A machine's last backup to a storage."""

    vm_id: int
    machine: str  # VM 100 (db)
    storage: str
    last: BackupResult
    good: int  # when the last good one ended, 0 if none is known


def _find(context: RuleContext) -> Iterator[Finding]:
    machines = [machine for machine in context.machines if not machine.template]
    jobs = [
        job
        for job in fetch_backup_jobs(context.reader, machines)
        if job.machines or context.is_cluster_wide
    ]
    # Of several jobs that back up a machine to the same storage, the one that was due last counts.
    due: Due = {
        (machine.vm_id, job.storage): (job, machine)
        for job in sorted(jobs, key=lambda job: job.last_due)
        for machine in job.machines
        if job.enabled
    }
    logs = fetch_backup_logs(context.reader, context.history, context.machines, due)
    if context.is_cluster_wide:
        yield from _find_running(context, logs)
    yield from _find_last(context, due, logs)
    if not due:
        yield from _find_scripted(machines, logs, context.reader.times)
    yield from _find_without_storage(context, jobs)
    if off := [job.name for job in jobs if not job.enabled]:
        yield Finding(Severity.NOTICE, f"Backup jobs that are switched off: {join_truncated(off)}.")
    yield from _find_uncovered(context, jobs, machines)
    yield from _find_left_out(context, [job for job in jobs if job.enabled])


def _find_running(context: RuleContext, logs: list[BackupLog]) -> Iterator[Finding]:
    now, waiting = context.reader.now, {log.task.upid for log in logs if log.waits}
    for task in context.history.running:
        if task.type == "vzdump":
            does = "waiting for another" if task.upid in waiting else "running"
            text = f"A backup has been {does} on {task.node} since"
            text += f" {context.reader.times.format_range([task.start_time])}."
            if task.start_time < now - DAY:
                yield Finding(Severity.WARNING, f"{text} It may hang: see its log there.")
            else:
                yield Finding(Severity.OK, text)


def _find_without_storage(context: RuleContext, jobs: list[BackupJob]) -> Iterator[Finding]:
    """Yield the jobs whose storage was renamed, removed or disabled."""
    known = {
        row["storage"]
        for row in context.reader.fetch_list(CLUSTER_STORAGE)
        if row["type"] == "storage"
    }
    if not known or missing_privileges(
        context.reader.fetch(PERMISSIONS), {"/storage": "Datastore.Audit"}
    ):
        return  # the token does not see them all
    for job in jobs:
        if job.enabled and job.storage not in known:
            text = f"The backup job {job.name} cannot run: storage {job.storage} does not exist, or"
            text += " is disabled. Choose another in Datacenter > Backup."
            yield Finding(Severity.WARNING, text)


def _find_scripted(
    machines: list[Machine], logs: list[BackupLog], times: TimeFormatter
) -> Iterator[Finding]:
    """Yield how many machines have a backup of the last week although no job is seen to make it."""
    ended = {
        each.short: last_good_backup(backup_results(logs, each.vm_id)).end_time for each in machines
    }
    recent = {name: time for name, time in ended.items() if time and time > times.now - 7 * DAY}
    if recent:
        text = f"Backed up in the last week: {len(recent)} of {pluralize(len(machines), 'machine')}"
        text += f", {times.format_range(recent.values())}."
        if others := [name for name in ended if name not in recent]:
            text += f" Not so: {join_truncated(others)}."
        yield Finding(Severity.OK, text)


def _find_last(context: RuleContext, due: Due, logs: list[BackupLog]) -> Iterator[Finding]:
    """Yield how many of the last backups to each storage are good, and why others are not."""
    good: dict[str, list[int]] = defaultdict(list)
    unknown: dict[str, list[str]] = defaultdict(list)
    failed: list[Backup] = []
    for job, machine in due.values():
        backup = _judge(context, job, machine, logs)
        if not backup:
            continue
        if backup.last.error:
            failed.append(backup)
        if backup.last == NO_BACKUP:
            unknown[job.storage].append(machine.short)
        elif backup.last.is_good or backup.good > job.last_due:
            good[job.storage].append(backup.good)
    # Whoever lists a few machines wants to know how their backups are, however old.
    failed += _find_failed(
        context.machines, logs, context.reader.now - DAY if context.is_cluster_wide else 0
    )
    yield from _write_failed(dict.fromkeys(failed), context.reader.times)
    yield from _find_failed_tasks(
        logs, {backup.last.error for backup in failed}, context.reader.times
    )
    totals = Counter(storage for _, storage in due)
    for storage, end_times in good.items():
        text = f"{BACKED_UP} {storage}: {len(end_times)} of {pluralize(totals[storage], 'machine')}"
        yield Finding(Severity.OK, f"{text}, {context.reader.times.format_range(end_times)}.")
    for storage, names in unknown.items():
        yield Finding(Severity.OK, f"No backup to {storage} is known yet: {join_truncated(names)}.")


def _judge(
    context: RuleContext, job: BackupJob, machine: Machine, logs: list[BackupLog]
) -> Backup | None:
    """Return a machine's last backup by a job, None if a newer one may have been made."""
    results = backup_results(logs, machine.vm_id, job.storage)
    last = results[0] if results else NO_BACKUP
    runs = (log for log in logs if _was_to_back_up(log, job, machine))
    run = next(runs, None) if last.end_time < job.last_due else None
    if run and not context.history.owns_backup(
        machine, "", run.task.end_time or context.reader.now
    ):
        run = None  # the machine is newer
    if run and last == NO_BACKUP and _may_be_cloned(context, machine, run.task.start_time):
        run = None
    if run and run.error:
        last = BackupResult(run.task.start_time, run.error)
    elif last == NO_BACKUP or last.end_time < job.missed_before:
        if run and run.task.is_running:
            context.reader.gaps.add("backups", "one still runs", machine.node)
        # Of a machine that has moved, another node may have made it.
        if (
            run
            or not context.can_see_tasks
            or context.reader.nodes.keys() - context.history.indexes.keys()
        ):
            return None
        if last != NO_BACKUP:
            last = BackupResult(job.last_due, MISSED)
    return Backup(
        machine.vm_id, machine.short, job.storage, last, last_good_backup(results).end_time
    )


def _may_be_cloned(context: RuleContext, machine: Machine, since: float) -> bool:
    """Whether a machine may be a clone that was made since: that task has the id of its source."""
    if any(task.start_time < since for task in context.history.for_id(str(machine.vm_id))):
        return False
    return any(task.operation is Operation.CLONE for task in context.history.since(since))


def _was_to_back_up(log: BackupLog, job: BackupJob, machine: Machine) -> bool:
    """Whether a task was to back up a machine when that was due, but does not tell of it."""
    since_due = log.task.start_time - job.last_due
    return (
        since_due >= 0
        and log.task.node == machine.node
        and log.task.id in ("", str(machine.vm_id))
        and bool(log.error or log.unread or log.task.is_running)
        # Before a task names its storage, only its time tells whose it is.
        and (log.storage == job.storage or (not log.storage and since_due < 2 * MINUTE))
    )


def _find_failed(machines: list[Machine], logs: list[BackupLog], since: float) -> Iterator[Backup]:
    """Yield the last backups that have failed since then, also those that no job makes."""
    for machine in machines:
        own = [log for log in logs if machine.vm_id in log.results]
        for storage in sorted({log.storage for log in own}):
            results = backup_results(own, machine.vm_id, storage)
            # One that failed before it named its storage matters until any later one.
            is_newest = storage or not own[0].storage
            if is_newest and results[0].error and results[0].end_time > since:
                good = last_good_backup(results).end_time
                yield Backup(machine.vm_id, machine.short, storage, results[0], good)


def _find_failed_tasks(
    logs: list[BackupLog], told: set[str], times: TimeFormatter
) -> Iterator[Finding]:
    """Yield why the last task to a storage failed, unless `told` has that reason already.

    A hook script may have failed after good backups, or the storage was away.
    """
    last = {(log.task.node, log.storage, log.task.id): log for log in reversed(logs)}
    newest = {(log.task.node, log.task.id): log for log in reversed(logs)}
    for (node, storage, id_), log in last.items():
        # A task that failed before it logged its storage is superseded by any later task.
        is_current = storage or log is newest[node, id_]
        if log.error not in ("", *told) and is_current and log.task.end_time > times.now - DAY:
            text = f"A backup task{f' to {storage}' if storage else ''} failed on {node} at"
            text += f" {times.format_range([log.task.end_time])}: {quote(log.error)}."
            yield Finding(Severity.WARNING, text)


def _write_failed(backups: Iterable[Backup], times: TimeFormatter) -> Iterator[Finding]:
    """Write a line for each reason."""
    same: dict[tuple[str, str, bool, bool], list[Backup]] = defaultdict(list)
    for backup in backups:
        last, reason = backup.last, normalize_error(backup.last.error, backup.vm_id)
        same[backup.storage, reason, last.is_good, backup.good > 0].append(backup)
    for (storage, _, is_good, has_good), group in same.items():
        to = f" to {storage}" if storage else ""  # else it failed before it named that
        names = join_truncated(backup.machine for backup in group)
        when = times.format_range(backup.last.end_time for backup in group)
        good = f"No good one{to} is known."
        if has_good:
            good = f"Last good: {times.format_range(backup.good for backup in group)}."
        why = group[0].last.error
        text = f"Backup{to} failed for {names} at {when}: {quote(why)}. {good}"
        if is_good:
            text = f"After backing up {names}{to} at {when}, this failed: {quote(why)}."
        elif why == MISSED:
            text = f"No backup{to} was made of {names} when due at {when}, unless they are new"
            text += f" in the job. {good} {HINT}"
        yield Finding(Severity.WARNING, text)


def _find_uncovered(
    context: RuleContext, jobs: list[BackupJob], machines: list[Machine]
) -> Iterator[Finding]:
    """Yield the machines that no enabled job backs up."""
    covered = {machine.vm_id for job in jobs if job.enabled for machine in job.machines}
    bare = [machine.short for machine in machines if machine.vm_id not in covered]
    if bare and (jobs or context.is_cluster_wide) and not context.reader.fetch_error(BACKUP_JOBS):
        text = (
            f"{pluralize(len(bare), 'machine')} in no backup job that runs: {join_truncated(bare)}."
        )
        yield Finding(Severity.NOTICE, text)


def _find_left_out(context: RuleContext, jobs: list[BackupJob]) -> Iterator[Finding]:
    """Yield the disks and mount points that jobs leave out, and the jobs whose pool was deleted."""
    paths = {job.name: f"cluster/backup/{job.id}/included_volumes" for job in jobs}
    endpoints = {
        name: Endpoint(path, "", DETAIL_TIMEOUT, Ttl.BACKUP_VOLUMES) for name, path in paths.items()
    }
    left_out: set[str] = set()  # several jobs may leave out the same one
    for name, answer in context.reader.fetch_many(endpoints).items():
        if isinstance(answer, ProxmoxError):
            if "does not exist" in answer.detail:
                text = f"The backup job {name} never runs. {answer.cause}"
                yield Finding(Severity.WARNING, f"{text} Edit or remove it in Datacenter > Backup.")
            else:
                context.reader.gaps.add("disks that backups leave out", answer)
            continue
        guests = parse_rows(answer.get("children") if answer else None)
        for guest in (each for each in guests if context.covers(each.get("id"))):
            if guest.get("type") == "unknown":
                text = f"The backup job {name} fails for machine {guest.get('id')}: that is gone"
                yield Finding(Severity.NOTICE, f"{text}. Remove it in Datacenter > Backup.")
                context.reader.invalidate(endpoints[name])
            for volume in parse_rows(guest.get("children")):
                disk = sanitize(volume.get("id")).partition(":")[2]
                # An EFI disk is left out only if the VM has no UEFI firmware to use it.
                if not parse_bool(volume.get("included")) and not disk.startswith("efidisk"):
                    left_out.add(f"{disk} of {guest.get('id')} ({sanitize(guest.get('name'), 40)})")
                    context.reader.invalidate(endpoints[name])
    if left_out:
        yield Finding(Severity.NOTICE, f"Backups leave out {join_truncated(sorted(left_out))}.")


RULES = (
    Rule(
        Topic.BACKUPS,
        "backups",
        _find,
        (PERMISSIONS, BACKUP_JOBS, NODE_STORAGE, CLUSTER_TASKS, NODE_TASKS),
    ),
)
