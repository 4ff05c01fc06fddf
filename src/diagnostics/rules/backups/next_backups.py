"""Report the storages that have less room than their next backups need.

vzdump writes one guest's archive at a time, and prunes that guest's old ones afterwards. The need
is therefore the largest archive, or the sum of those that are never pruned if that is more.

The storage must have had room for the need when those archives were begun. Otherwise something else
lets them fit, such as a script that frees space or mounts the disk, or a compressing file system.

Known limits:

- A list of machines knows only their archives, so it can lack the overview's finding on a sum.
- The history is cached for an hour, and reaches back a month.
- A script that frees space hours before each run can cause a false finding.
"""

from collections.abc import Iterator
from typing import NamedTuple

from ....cluster.backups.archives import Archive, BackupStorage, Guest, has_all_later_logs
from ....cluster.backups.backups import DueBackups
from ....cluster.backups.retention import probe_never_pruned
from ....cluster.forecast.forecasts import FORECAST_MAX_USAGE_RATIO
from ....cluster.storage.history import build_history_endpoint, fetch_measurement_before
from ....cluster.storage.shared_space import get_free_space
from ....cluster.storage.storages import fetch_live_storage
from ....cluster.tasks.logs import fetch_vzdump_logs
from ....cluster.tasks.task_lists import TaskHistory
from ....cluster.tasks.vzdump_log import BackupLog
from ....models import Storage
from ....text.formatting import format_bytes, format_file_size, inflect, join_present, pluralize
from ....text.names import format_storage_location
from ....text.times import DAY, MINUTE
from ....transport.endpoint import NO_GAP
from ....transport.reader import ClusterReader
from ....transport.values import parse_bool
from ..base import Finding, Severity
from .backup_outcomes import find_failures_without_room

MIN_USAGE_RATIO = 0.5
NOTICE_FACTOR = 1.2  # of the need
MAX_RESERVE_RATIO = 0.06  # of the size; by default, ext4 keeps a little over 5% for root
SETTLING_TIME = 2 * MINUTE  # after a backup, until the figures show what it has pruned
MAX_AGE_IN_WEEKS_ROWS = 6 * DAY
GAP_LABEL = "whether the next backups fit"
PRUNING_EXPLANATION = "A new backup must fit before old ones are pruned."
ADVICE = "Add or free space, but keep each machine's latest backup."


class Need(NamedTuple):
    """The archives whose successors must fit into the free space together."""

    archives: list[Archive]

    @property
    def size(self) -> int:
        return sum(archive.size for archive in self.archives)

    @property
    def start_time(self) -> int:
        return min(a.result.start_time or a.log.task.start_time for a in self.archives)


def check_next_backups(
    history: TaskHistory,
    due: DueBackups,
    logs: list[BackupLog],
    backup_storages: list[BackupStorage],
) -> Iterator[Finding]:
    """Each storage has its own thread, so that the requests to hung nodes do not add up."""
    workers = [
        history.reader.api.submit(_check_storage, history, due, logs, backup_storage)
        for backup_storage in backup_storages
        if MIN_USAGE_RATIO <= backup_storage.storage.fullness < FORECAST_MAX_USAGE_RATIO
    ]
    return filter(None, (worker.result() for worker in workers))


def _check_storage(
    history: TaskHistory, due: DueBackups, logs: list[BackupLog], backup_storage: BackupStorage
) -> Finding | None:
    reader = history.reader
    storage, guests = backup_storage
    need = _fetch_need(reader, backup_storage)
    if not _may_not_fit(storage, need) or _probe_in_use(history, logs, storage):
        return None
    if _has_failed_without_room(due, logs, backup_storage, reader.now):
        return None
    live = fetch_live_storage(reader, storage, need.archives[0].log.task.node)
    if not (live and _may_not_fit(live, need) and _probe_had_room(reader, live, need)):
        return None
    severity = Severity.WARNING if get_free_space(live) < need.size else Severity.NOTICE
    last = _choose_adjectives(history, logs, guests, need)
    return Finding(severity, _describe_need(live, need, severity, last))


def _choose_archive(guest: Guest) -> Archive:
    """Prefer a scheduled archive, because a manual one can have another compression."""
    return next((a for a in guest.archives if a.log.is_scheduled), guest.archives[0])


def _fetch_need(reader: ClusterReader, backup_storage: BackupStorage) -> Need:
    """The storage's own retention is requested only if it could decide a finding."""
    storage, guests = backup_storage
    chosen = [(guest, _choose_archive(guest)) for guest in guests if guest.archives]
    largest = Need([max((archive for _, archive in chosen), key=lambda archive: archive.size)])
    suspects = [
        (guest, archive)
        for guest, archive in chosen
        if archive.log.is_scheduled
        if _is_protected(guest, archive) or not archive.result.had_retention
    ]
    if len(suspects) < 2 or not _may_not_fit(storage, Need([archive for _, archive in suspects])):
        return largest
    unpruned = [
        archive
        for guest, archive in suspects
        if _is_protected(guest, archive) or probe_never_pruned(reader, storage.storage, guest.jobs)
    ]
    return max(largest, Need(unpruned), key=lambda need: need.size)


def _is_protected(guest: Guest, archive: Archive) -> bool:
    """Whether an archive's job protects its backups. Among several jobs, the log shows which."""
    protects = [parse_bool(job.get("protected")) for job in guest.jobs]
    return any(protects) if archive.result.is_protected else all(protects)


def _may_not_fit(storage: Storage, need: Need) -> bool:
    """/cluster/resources lacks the available space, so the usual reserve stands in for it."""
    free = get_free_space(storage)
    available = storage.available
    if available is None:
        available = free - round(MAX_RESERVE_RATIO * (storage.total or 0))
    return free < NOTICE_FACTOR * need.size or available < need.size


def _probe_in_use(history: TaskHistory, logs: list[BackupLog], storage: Storage) -> bool:
    """Whether a backup may be writing to a storage, or has only just ended."""
    reader = history.reader
    tasks = history.list_tasks_active_since(reader.now - SETTLING_TIME, ["vzdump"])
    tasks = [task for task in tasks if storage.shared or task.node in storage.nodes]
    running = [task for task in tasks if task.is_running]  # the history has read their logs
    known = [*fetch_vzdump_logs(reader, running, NO_GAP).values(), *logs]
    storage_by_task = {log.task: log.storage for log in known}
    return any(storage_by_task.get(task, "") in ("", storage.storage) for task in tasks)


def _has_failed_without_room(
    due: DueBackups, logs: list[BackupLog], backup_storage: BackupStorage, now: float
) -> bool:
    storage, guests = backup_storage
    machines = [guest.machine for guest in guests]
    return any(
        log.storage == storage.storage and (storage.shared or log.task.node in storage.nodes)
        for _, log in find_failures_without_room(machines, due, logs, now)
    )


def _probe_had_room(reader: ClusterReader, storage: Storage, need: Need) -> bool:
    timeframe = "month" if need.start_time < reader.now - MAX_AGE_IN_WEEKS_ROWS else "week"
    if error := reader.fetch_error(build_history_endpoint(storage, timeframe)):
        reader.gaps.add(GAP_LABEL, error, storage.nodes[0])
    before = fetch_measurement_before(reader, storage, need.start_time, timeframe)
    return before is not None and before.free >= need.size


def _choose_adjectives(
    history: TaskHistory, logs: list[BackupLog], guests: list[Guest], need: Need
) -> str:
    """Return "last", with the qualifiers that make it true of the archives."""
    latest = {guest.machine.vm_id: guest.archives[0] for guest in guests if guest.archives}
    has_later = any(latest[archive.machine.vm_id] is not archive for archive in need.archives)
    is_complete = has_all_later_logs(history, logs, need.archives)
    return join_present(
        "last", not is_complete and "known", has_later and "scheduled", separator=" "
    )


def _describe_need(storage: Storage, need: Need, severity: Severity, last: str) -> str:
    archives = need.archives
    verdict = f"may not fit on {format_storage_location(storage)}"
    if severity is Severity.WARNING:
        verdict = (
            f"will probably not fit on {format_storage_location(storage)}, unless there is less "
            "data now"
        )
    if last != "last":
        last += inflect(archives, " one", " ones")
    size = format_file_size(need.size)
    available = storage.available or 0
    if len(archives) == 1:
        subject = f"The next backup of {archives[0].machine.short}"
        explanation = PRUNING_EXPLANATION
    else:
        subject = f"The next backups of {pluralize(len(archives), 'machine')}"
        size += " together"
        is_protected = any(archive.result.is_protected for archive in archives)
        remark = " from these jobs" if is_protected else ""  # other jobs' backups can be pruned
        explanation = f"Proxmox does not prune these machines' old backups{remark}."
    reserve = ""
    if available < need.size <= get_free_space(storage):
        reserved = format_bytes(get_free_space(storage) - available)
        reserve = f"Another {reserved} appears to be reserved for root, and a backup may get that."
    figures = f"the {last} took {size}, and {format_bytes(available)} is free"
    finding = f"{subject} {verdict}: {figures}."
    return join_present(finding, reserve, explanation, ADVICE, separator=" ")
