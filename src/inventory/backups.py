"""Backups: which jobs make them and when, and how the last ones went, as their tasks' logs tell."""

import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any
from urllib.parse import quote as escape

from ..models import Machine, ProxmoxError
from ..tasks.history import TaskHistory
from ..tasks.task import Task
from ..tasks.vzdump_log import BackupLog, BackupResult, parse_backup_log
from ..text.sanitize import quote, sanitize
from ..text.times import DAY, HOUR
from ..transport.cache import Ttl
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.reader import ClusterReader
from ..transport.values import Row, parse_bool, parse_int, parse_rows

BACKUP_JOBS = Endpoint("cluster/backup", "backup jobs")
SCHEDULE = "cluster/jobs/schedule-analyze?schedule={}&starttime={}&iterations=100"
# How many days before the next run to ask from. Proxmox lists 100 runs at most: that is a day of
# those every quarter of an hour, and three months of nightly ones.
SPANS = (1, 95)
ANY_STORAGE = ""  # storage
NO_BACKUP = BackupResult(0, "")
# How many logs to read at once, until a machine has a good backup. That makes 30: an hourly job for
# other machines leaves 24 logs between two of a nightly job.
BATCHES = (2, 4, 8, 16)


@dataclass(frozen=True)
class BackupJob:
    """A job of Datacenter > Backup."""

    id: str
    name: str  # nightly ("Offsite copies")
    enabled: bool
    storage: str
    machines: list[Machine]
    last_due: int  # 0 if unknown
    missed_before: float  # a machine whose last backup ended before this has missed one


def fetch_backup_jobs(reader: ClusterReader, machines: list[Machine]) -> list[BackupJob]:
    """Read /cluster/backup, and find each job's machines among these."""
    rows = reader.fetch_list(BACKUP_JOBS)
    paths = {path for row in rows for path in _schedule_paths(row)}
    endpoints = {
        path: Endpoint(path, "", DETAIL_TIMEOUT, Ttl.IMMUTABLE, parse=_read_times) for path in paths
    }
    answers = reader.fetch_many(endpoints)
    for answer in answers.values():
        if isinstance(answer, ProxmoxError):
            reader.gaps.add("missed backups", answer)
    known = {path: times for path, times in answers.items() if isinstance(times, list)}
    return [_read_job(row, machines, known, reader.now) for row in rows]


def _schedule_paths(row: Row) -> list[str]:
    """Return the paths that tell when a job was due, none if it is switched off or never runs."""
    next_run = parse_int(row.get("next-run"))
    if not next_run or not parse_bool(row.get("enabled", 1)):
        return []
    schedule = escape(str(row.get("schedule")), safe="")
    return [SCHEDULE.format(schedule, next_run - days * DAY - HOUR) for days in SPANS]


def _read_times(answer: Any) -> list[int]:
    return [parse_int(row.get("timestamp")) or 0 for row in parse_rows(answer)]


def _read_job(
    row: Row, machines: list[Machine], known: dict[str, list[int]], now: float
) -> BackupJob:
    id_, comment = sanitize(row.get("id"), 60), sanitize(row.get("comment") or "", 60)
    next_run = parse_int(row.get("next-run")) or 0
    times = [time for path in _schedule_paths(row) for time in known.get(path, ())]
    last_due = max((time for time in times if time < next_run), default=0)
    return BackupJob(
        id=id_,
        name=f"{id_} ({quote(comment)})" if comment else id_,
        enabled=parse_bool(row.get("enabled", 1)),
        storage=str(row.get("storage") or "local"),
        machines=[machine for machine in machines if _selects(row, machine)],
        last_due=last_due,
        # It may have begun just now, or have a new schedule: so a backup counts until the next one.
        missed_before=min(last_due, now - (next_run - last_due) - HOUR),
    )


def _selects(row: Row, machine: Machine) -> bool:
    """Whether a job backs up a machine. A job for a pool leaves out the pools inside it."""
    if row.get("node") not in (None, "", machine.node):
        return False
    if row.get("pool"):
        return machine.pool == str(row["pool"])
    if row.get("vmid"):
        return machine.vm_id in _read_ids(row["vmid"])
    return parse_bool(row.get("all")) and machine.vm_id not in _read_ids(row.get("exclude"))


def _read_ids(text: Any) -> set[int]:
    return set(map(int, re.findall(r"\d+", str(text or ""))))


def fetch_backup_logs(
    reader: ClusterReader,
    history: TaskHistory,
    machines: Collection[Machine],
    due: Collection[tuple[int, str]] = (),
) -> list[BackupLog]:
    """Read logs of backup tasks, newest first, until each machine has a good backup.

    `due` has the vm_ids and the storages that these should be on. Without it, any will do. Besides,
    the last log of each node and machine is read: whoever made a backup wants to know how it went.
    """
    tasks = {
        machine.vm_id: [t for t in history.backups_of(machine) if t.node in history.indexes]
        for machine in machines
    }
    last = {(task.node, task.id): task for own in tasks.values() for task in reversed(own)}
    logs = fetch_task_logs(reader, last.values())
    left = {key: tasks[key[0]] for key in due or [(vm_id, ANY_STORAGE) for vm_id in tasks]}
    for size in BATCHES:
        batch = {task for own in left.values() for task in own[:size]}
        logs |= fetch_task_logs(reader, batch - logs.keys())
        slow = {task.node for task, log in logs.items() if log.unread and log.unread.lost}
        left = {
            key: [task for task in own[size:] if task.node not in slow]
            for key, own in left.items()
            if last_good_backup(backup_results([logs[task] for task in own[:size]], *key))
            == NO_BACKUP
        }
    known = {machine.vm_id: machine for machine in machines}
    own = [log._replace(results=_choose_own(log, known, history)) for log in logs.values()]
    return sorted(own, key=lambda log: -log.task.start_time)


def _choose_own(
    log: BackupLog, machines: dict[int, Machine], history: TaskHistory
) -> dict[int, BackupResult]:
    """Return the results that are not of earlier machines with the same ids."""
    return {
        vm_id: result
        for vm_id, result in log.results.items()
        if vm_id in machines and history.owns_backup(machines[vm_id], result.name, result.end_time)
    }


def fetch_task_logs(reader: ClusterReader, tasks: Iterable[Task]) -> dict[Task, BackupLog]:
    """GET /nodes/{node}/tasks/{upid}/log of each task. Those that have ended do not change."""
    endpoints = {
        task: Endpoint(
            f"{task.path}/log?limit=0",
            "backups",
            timeout=DETAIL_TIMEOUT,
            cache_ttl=Ttl.IMMUTABLE if task.end_time else 0,
            throttle_per_node=True,
            parse=partial(parse_backup_log, task),
        )
        for task in tasks
    }
    return {
        task: BackupLog(task, "", {}, "", set(), answer)
        if isinstance(answer, ProxmoxError)
        else answer
        for task, answer in reader.fetch_many(endpoints).items()
    }


def backup_results(
    logs: Iterable[BackupLog], vm_id: int, storage: str = ANY_STORAGE
) -> list[BackupResult]:
    """Return how a machine's backups to a storage ended, the last one first."""
    return [
        log.results[vm_id]
        for log in logs
        if vm_id in log.results and storage in (ANY_STORAGE, log.storage)
    ]


def last_good_backup(results: Iterable[BackupResult]) -> BackupResult:
    """Return the last good backup, or NEVER if none is known."""
    return next((result for result in results if result.is_good), NO_BACKUP)
