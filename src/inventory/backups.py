"""Backups: which jobs make them and when, and how the last ones went, as their tasks' logs tell."""

import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any
from urllib.parse import quote as escape

from ..models import Machine, ProxmoxError
from ..tasks.history import History
from ..tasks.task import Task
from ..tasks.vzdump_log import Log, Result, read_log
from ..text.sanitize import clean, quote
from ..text.times import DAY, HOUR
from ..transport.cache import Ttl
from ..transport.endpoint import DETAIL_TIMEOUT, Source
from ..transport.reader import View
from ..transport.values import Row, flag, integer, rows_of

JOBS = Source("cluster/backup", "backup jobs")
SCHEDULE = "cluster/jobs/schedule-analyze?schedule={}&starttime={}&iterations=100"
# How many days before the next run to ask from. Proxmox lists 100 runs at most: that is a day of
# those every quarter of an hour, and three months of nightly ones.
SPANS = (1, 95)
ANY = ""  # storage
NEVER = Result(0, "")
# How many logs to read at once, until a machine has a good backup. That makes 30: an hourly job for
# other machines leaves 24 logs between two of a nightly job.
BATCHES = (2, 4, 8, 16)


@dataclass(frozen=True)
class Job:
    """A job of Datacenter > Backup."""

    id: str
    name: str  # nightly ("Offsite copies")
    enabled: bool
    storage: str
    machines: list[Machine]
    last_due: int  # 0 if unknown
    oldest: float  # a machine whose last backup ended before this has missed one


def read_jobs(view: View, machines: list[Machine]) -> list[Job]:
    """Read /cluster/backup, and find each job's machines among these."""
    rows = view.rows(JOBS)
    paths = {path for row in rows for path in _schedule_paths(row)}
    sources = {
        path: Source(path, "", DETAIL_TIMEOUT, Ttl.IMMUTABLE, read=_read_times) for path in paths
    }
    answers = view.read(sources)
    for answer in answers.values():
        if isinstance(answer, ProxmoxError):
            view.miss("missed backups", answer)
    known = {path: times for path, times in answers.items() if isinstance(times, list)}
    return [_read_job(row, machines, known, view.now) for row in rows]


def _schedule_paths(row: Row) -> list[str]:
    """Return the paths that tell when a job was due, none if it is switched off or never runs."""
    next_run = integer(row.get("next-run"))
    if not next_run or not flag(row.get("enabled", 1)):
        return []
    schedule = escape(str(row.get("schedule")), safe="")
    return [SCHEDULE.format(schedule, next_run - days * DAY - HOUR) for days in SPANS]


def _read_times(answer: Any) -> list[int]:
    return [integer(row.get("timestamp")) or 0 for row in rows_of(answer)]


def _read_job(row: Row, machines: list[Machine], known: dict[str, list[int]], now: float) -> Job:
    id_, comment = clean(row.get("id"), 60), clean(row.get("comment") or "", 60)
    next_run = integer(row.get("next-run")) or 0
    times = [time for path in _schedule_paths(row) for time in known.get(path, ())]
    last_due = max((time for time in times if time < next_run), default=0)
    return Job(
        id=id_,
        name=f"{id_} ({quote(comment)})" if comment else id_,
        enabled=flag(row.get("enabled", 1)),
        storage=str(row.get("storage") or "local"),
        machines=[machine for machine in machines if _selects(row, machine)],
        last_due=last_due,
        # It may have begun just now, or have a new schedule: so a backup counts until the next one.
        oldest=min(last_due, now - (next_run - last_due) - HOUR),
    )


def _selects(row: Row, machine: Machine) -> bool:
    """Whether a job backs up a machine. A job for a pool leaves out the pools inside it."""
    if row.get("node") not in (None, "", machine.node):
        return False
    if row.get("pool"):
        return machine.pool == str(row["pool"])
    if row.get("vmid"):
        return machine.vm_id in _read_ids(row["vmid"])
    return flag(row.get("all")) and machine.vm_id not in _read_ids(row.get("exclude"))


def _read_ids(text: Any) -> set[int]:
    return set(map(int, re.findall(r"\d+", str(text or ""))))


def read_logs(
    view: View,
    history: History,
    machines: Collection[Machine],
    due: Collection[tuple[int, str]] = (),
) -> list[Log]:
    """Read logs of backup tasks, newest first, until each machine has a good backup.

    `due` has the vm_ids and the storages that these should be on. Without it, any will do. Besides,
    the last log of each node and machine is read: whoever made a backup wants to know how it went.
    """
    tasks = {
        machine.vm_id: [t for t in history.backups_of(machine) if t.node in history.memories]
        for machine in machines
    }
    last = {(task.node, task.id): task for own in tasks.values() for task in reversed(own)}
    logs = get_logs(view, last.values())
    left = {key: tasks[key[0]] for key in due or [(vm_id, ANY) for vm_id in tasks]}
    for size in BATCHES:
        batch = {task for own in left.values() for task in own[:size]}
        logs |= get_logs(view, batch - logs.keys())
        slow = {task.node for task, log in logs.items() if log.unread and log.unread.lost}
        left = {
            key: [task for task in own[size:] if task.node not in slow]
            for key, own in left.items()
            if last_good(find_results([logs[task] for task in own[:size]], *key)) == NEVER
        }
    known = {machine.vm_id: machine for machine in machines}
    own = [log._replace(results=_choose_own(log, known, history)) for log in logs.values()]
    return sorted(own, key=lambda log: -log.task.began)


def _choose_own(log: Log, machines: dict[int, Machine], history: History) -> dict[int, Result]:
    """Return the results that are not of earlier machines with the same ids."""
    return {
        vm_id: result
        for vm_id, result in log.results.items()
        if vm_id in machines and history.is_own(machines[vm_id], result.name, result.ended)
    }


def get_logs(view: View, tasks: Iterable[Task]) -> dict[Task, Log]:
    """GET /nodes/{node}/tasks/{upid}/log of each task. Those that have ended do not change."""
    sources = {
        task: Source(
            f"{task.path}/log?limit=0",
            "backups",
            seconds=DETAIL_TIMEOUT,
            keep=Ttl.IMMUTABLE if task.ended else 0,
            is_single=True,
            read=partial(read_log, task),
        )
        for task in tasks
    }
    return {
        task: Log(task, "", {}, "", set(), answer) if isinstance(answer, ProxmoxError) else answer
        for task, answer in view.read(sources).items()
    }


def find_results(logs: Iterable[Log], vm_id: int, storage: str = ANY) -> list[Result]:
    """Return how a machine's backups to a storage ended, the last one first."""
    return [
        log.results[vm_id] for log in logs if vm_id in log.results and storage in (ANY, log.storage)
    ]


def last_good(results: Iterable[Result]) -> Result:
    """Return the last good backup, or NEVER if none is known."""
    return next((result for result in results if result.is_good), NEVER)
