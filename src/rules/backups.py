"""Backups: whether the last ones are good, why others are not, and what no job covers.

Jobs with the same storage are judged together: a good backup there is good, whoever began it.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from ..inventory.backups import JOBS, NEVER, Job, find_results, last_good, read_jobs, read_logs
from ..inventory.storages import LAST_KNOWN, ON_NODES
from ..models import Machine, ProxmoxError
from ..tasks.failure_reasons import kind_of
from ..tasks.history import ALL, RECENT
from ..tasks.vzdump_log import Log, Result
from ..text.formatting import count, some_of
from ..text.sanitize import clean, quote
from ..text.times import DAY, MINUTE, write_pasts
from ..transport.cache import Ttl
from ..transport.endpoint import DETAIL_TIMEOUT, Source
from ..transport.endpoints import RIGHTS
from ..transport.permissions import find_missing
from ..transport.values import flag, rows_of
from .base import Finding, Rank, Rule
from .context import Facts

Due = dict[tuple[int, str], tuple[Job, Machine]]  # by vm_id and storage
BACKED_UP = "Backed up to"
MISSED = "not made when due"  # instead of an error
HINT = "The job's option Repeat missed makes up for a node that was off."


class Backup(NamedTuple):
    """A machine's last backup to a storage."""

    vm_id: int
    machine: str  # VM 100 (db)
    storage: str
    last: Result
    good: int  # when the last good one ended, 0 if none is known


def _find(facts: Facts) -> Iterator[Finding]:
    machines = [machine for machine in facts.machines if not machine.template]
    jobs = [job for job in read_jobs(facts.view, machines) if job.machines or facts.is_whole]
    # Of several jobs that back up a machine to the same storage, the one that was due last counts.
    due: Due = {
        (machine.vm_id, job.storage): (job, machine)
        for job in sorted(jobs, key=lambda job: job.last_due)
        for machine in job.machines
        if job.enabled
    }
    logs = read_logs(facts.view, facts.history, facts.machines, due)
    if facts.is_whole:
        yield from _find_running(facts, logs)
    yield from _find_last(facts, due, logs)
    if not due:
        yield from _find_scripted(machines, logs, facts.view.now)
    yield from _find_without_storage(facts, jobs)
    if off := [job.name for job in jobs if not job.enabled]:
        yield Finding(Rank.NOTICE, f"Backup jobs that are switched off: {some_of(off)}.")
    yield from _find_uncovered(facts, jobs, machines)
    yield from _find_left_out(facts, [job for job in jobs if job.enabled])


def _find_running(facts: Facts, logs: list[Log]) -> Iterator[Finding]:
    now, waiting = facts.view.now, {log.task.upid for log in logs if log.waits}
    for task in facts.history.running:
        if task.type == "vzdump":
            does = "waiting for another" if task.upid in waiting else "running"
            text = f"A backup has been {does} on {task.node} since"
            text += f" {write_pasts([task.began], now)}."
            if task.began < now - DAY:
                yield Finding(Rank.WARNING, f"{text} It may hang: see its log there.")
            else:
                yield Finding(Rank.GOOD, text)


def _find_without_storage(facts: Facts, jobs: list[Job]) -> Iterator[Finding]:
    """Yield the jobs whose storage was renamed, removed or disabled."""
    known = {row["storage"] for row in facts.view.rows(LAST_KNOWN) if row["type"] == "storage"}
    if not known or find_missing(facts.view.answer(RIGHTS), {"/storage": "Datastore.Audit"}):
        return  # the token does not see them all
    for job in jobs:
        if job.enabled and job.storage not in known:
            text = f"The backup job {job.name} cannot run: storage {job.storage} does not exist, or"
            text += " is disabled. Choose another in Datacenter > Backup."
            yield Finding(Rank.WARNING, text)


def _find_scripted(machines: list[Machine], logs: list[Log], now: float) -> Iterator[Finding]:
    """Yield how many machines have a backup of the last week although no job is seen to make it."""
    ended = {each.short: last_good(find_results(logs, each.vm_id)).ended for each in machines}
    recent = {name: time for name, time in ended.items() if time and time > now - 7 * DAY}
    if recent:
        text = f"Backed up in the last week: {len(recent)} of {count(len(machines), 'machine')}"
        text += f", {write_pasts(recent.values(), now)}."
        if others := [name for name in ended if name not in recent]:
            text += f" Not so: {some_of(others)}."
        yield Finding(Rank.GOOD, text)


def _find_last(facts: Facts, due: Due, logs: list[Log]) -> Iterator[Finding]:
    """Yield how many of the last backups to each storage are good, and why others are not."""
    good: dict[str, list[int]] = defaultdict(list)
    unknown: dict[str, list[str]] = defaultdict(list)
    failed: list[Backup] = []
    for job, machine in due.values():
        backup = _judge(facts, job, machine, logs)
        if not backup:
            continue
        if backup.last.error:
            failed.append(backup)
        if backup.last == NEVER:
            unknown[job.storage].append(machine.short)
        elif backup.last.is_good or backup.good > job.last_due:
            good[job.storage].append(backup.good)
    # Whoever lists a few machines wants to know how their backups are, however old.
    failed += _find_failed(facts.machines, logs, facts.view.now - DAY if facts.is_whole else 0)
    yield from _write_failed(dict.fromkeys(failed), facts.view.now)
    yield from _find_failed_tasks(logs, {backup.last.error for backup in failed}, facts.view.now)
    totals = Counter(storage for _, storage in due)
    for storage, times in good.items():
        text = f"{BACKED_UP} {storage}: {len(times)} of {count(totals[storage], 'machine')}"
        yield Finding(Rank.GOOD, f"{text}, {write_pasts(times, facts.view.now)}.")
    for storage, names in unknown.items():
        yield Finding(Rank.GOOD, f"No backup to {storage} is known yet: {some_of(names)}.")


def _judge(facts: Facts, job: Job, machine: Machine, logs: list[Log]) -> Backup | None:
    """Return a machine's last backup by a job, None if a newer one may have been made."""
    results = find_results(logs, machine.vm_id, job.storage)
    last = results[0] if results else NEVER
    runs = (log for log in logs if _was_to_back_up(log, job, machine))
    run = next(runs, None) if last.ended < job.last_due else None
    if run and not facts.history.is_own(machine, "", run.task.ended or facts.view.now):
        run = None  # the machine is newer
    if run and last == NEVER and _may_be_cloned(facts, machine, run.task.began):
        run = None
    if run and run.error:
        last = Result(run.task.began, run.error)
    elif last == NEVER or last.ended < job.oldest:
        if run and run.task.runs:
            facts.view.miss("backups", "one still runs", machine.node)
        # Of a machine that has moved, another node may have made it.
        if run or not facts.sees_tasks or facts.view.nodes.keys() - facts.history.memories.keys():
            return None
        if last != NEVER:
            last = Result(job.last_due, MISSED)
    return Backup(machine.vm_id, machine.short, job.storage, last, last_good(results).ended)


def _may_be_cloned(facts: Facts, machine: Machine, since: float) -> bool:
    """Whether a machine may be a clone that was made since: that task has the id of its source."""
    if any(task.began < since for task in facts.history.about(str(machine.vm_id))):
        return False
    return any(task.word == "clone" for task in facts.history.since(since))


def _was_to_back_up(log: Log, job: Job, machine: Machine) -> bool:
    """Whether a task was to back up a machine when that was due, but does not tell of it."""
    since_due = log.task.began - job.last_due
    return (
        since_due >= 0
        and log.task.node == machine.node
        and log.task.id in ("", str(machine.vm_id))
        and bool(log.error or log.unread or log.task.runs)
        # Before a task names its storage, only its time tells whose it is.
        and (log.storage == job.storage or (not log.storage and since_due < 2 * MINUTE))
    )


def _find_failed(machines: list[Machine], logs: list[Log], since: float) -> Iterator[Backup]:
    """Yield the last backups that have failed since then, also those that no job makes."""
    for machine in machines:
        own = [log for log in logs if machine.vm_id in log.results]
        for storage in sorted({log.storage for log in own}):
            results = find_results(own, machine.vm_id, storage)
            # One that failed before it named its storage matters until any later one.
            is_newest = storage or not own[0].storage
            if is_newest and results[0].error and results[0].ended > since:
                good = last_good(results).ended
                yield Backup(machine.vm_id, machine.short, storage, results[0], good)


def _find_failed_tasks(logs: list[Log], told: set[str], now: float) -> Iterator[Finding]:
    """Yield why the last task to a storage failed, unless `told` has that reason already.

    A hook script may have failed after good backups, or the storage was away.
    """
    last = {(log.task.node, log.storage, log.task.id): log for log in reversed(logs)}
    newest = {(log.task.node, log.task.id): log for log in reversed(logs)}
    for (node, storage, id_), log in last.items():
        # A task that failed before it logged its storage is superseded by any later task.
        is_current = storage or log is newest[node, id_]
        if log.error not in ("", *told) and is_current and log.task.ended > now - DAY:
            text = f"A backup task{f' to {storage}' if storage else ''} failed on {node} at"
            text += f" {write_pasts([log.task.ended], now)}: {quote(log.error)}."
            yield Finding(Rank.WARNING, text)


def _write_failed(backups: Iterable[Backup], now: float) -> Iterator[Finding]:
    """Write a line for each reason."""
    same: dict[tuple[str, str, bool, bool], list[Backup]] = defaultdict(list)
    for backup in backups:
        last, reason = backup.last, kind_of(backup.last.error, backup.vm_id)
        same[backup.storage, reason, last.is_good, backup.good > 0].append(backup)
    for (storage, _, is_good, has_good), group in same.items():
        to = f" to {storage}" if storage else ""  # else it failed before it named that
        names = some_of(backup.machine for backup in group)
        times = write_pasts((backup.last.ended for backup in group), now)
        good = f"No good one{to} is known."
        if has_good:
            good = f"Last good: {write_pasts((backup.good for backup in group), now)}."
        why = group[0].last.error
        text = f"Backup{to} failed for {names} at {times}: {quote(why)}. {good}"
        if is_good:
            text = f"After backing up {names}{to} at {times}, this failed: {quote(why)}."
        elif why == MISSED:
            text = f"No backup{to} was made of {names} when due at {times}, unless they are new"
            text += f" in the job. {good} {HINT}"
        yield Finding(Rank.WARNING, text)


def _find_uncovered(facts: Facts, jobs: list[Job], machines: list[Machine]) -> Iterator[Finding]:
    """Yield the machines that no enabled job backs up."""
    covered = {machine.vm_id for job in jobs if job.enabled for machine in job.machines}
    bare = [machine.short for machine in machines if machine.vm_id not in covered]
    if bare and (jobs or facts.is_whole) and not facts.view.error(JOBS):
        text = f"{count(len(bare), 'machine')} in no backup job that runs: {some_of(bare)}."
        yield Finding(Rank.NOTICE, text)


def _find_left_out(facts: Facts, jobs: list[Job]) -> Iterator[Finding]:
    """Yield the disks and mount points that jobs leave out, and the jobs whose pool was deleted."""
    paths = {job.name: f"cluster/backup/{job.id}/included_volumes" for job in jobs}
    sources = {
        name: Source(path, "", DETAIL_TIMEOUT, Ttl.BACKUP_VOLUMES) for name, path in paths.items()
    }
    left_out: set[str] = set()  # several jobs may leave out the same one
    for name, answer in facts.view.read(sources).items():
        if isinstance(answer, ProxmoxError):
            if "does not exist" in answer.cause:
                text = f"The backup job {name} never runs. {answer.cause}"
                yield Finding(Rank.WARNING, f"{text} Edit or remove it in Datacenter > Backup.")
            else:
                facts.view.miss("disks that backups leave out", answer)
            continue
        guests = rows_of(answer.get("children") if answer else None)
        for guest in (each for each in guests if facts.is_about(each.get("id"))):
            if guest.get("type") == "unknown":
                text = f"The backup job {name} fails for machine {guest.get('id')}: that is gone"
                yield Finding(Rank.NOTICE, f"{text}. Remove it in Datacenter > Backup.")
                facts.view.forget(sources[name])
            for volume in rows_of(guest.get("children")):
                disk = clean(volume.get("id")).partition(":")[2]
                # An EFI disk is left out only if the VM has no UEFI firmware to use it.
                if not flag(volume.get("included")) and not disk.startswith("efidisk"):
                    left_out.add(f"{disk} of {guest.get('id')} ({clean(guest.get('name'), 40)})")
                    facts.view.forget(sources[name])
    if left_out:
        yield Finding(Rank.NOTICE, f"Backups leave out {some_of(sorted(left_out))}.")


RULES = (Rule("backups", _find, (RIGHTS, JOBS, ON_NODES, RECENT, ALL)),)
