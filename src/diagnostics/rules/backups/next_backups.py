"""Report a storage that has less room than its next backups need.

vzdump writes one guest's archive at a time, and prunes that guest's old ones afterwards. The need
is therefore the largest archive, or the sum of those that are never pruned if that is more.

The storage must have had room for the need in the hours before those archives' tasks. Otherwise
something else lets them fit, such as a hook that frees space or mounts the disk, or compression.

Known limits:

- A list of machines knows only their own backups. It can lack the overview's finding on a sum, or
  on a reserve of over 6%.
- Before it reports a finding, such a list asks one node for the status of its backup storages.
- The history is cached for an hour, and reaches back a month. Older archives do not count.
- A script that frees space hours before each run can cause a false finding.
- A storage without room in the six hours before the last run gets no finding, and neither does a
  Backup Server, whose logs do not show the space that a backup takes.
- The need omits other nodes that write at the same time, and a container's copy in suspend mode.
- retention_sizes.py has the limits of the notice on a retention that does not fit.
"""

from dataclasses import replace
from typing import NamedTuple

from ....cluster.backups.archives import Archive, BackupStorage, Guest, probe_all_later_logs
from ....cluster.backups.record import BackupRecord
from ....cluster.backups.retention import probe_never_pruned
from ....cluster.history.stretches import REACH_BY_TIMEFRAME
from ....cluster.storage.history import fetch_history_before
from ....cluster.storage.shared_space import get_free_space
from ....cluster.storage.storages import fetch_live_storage
from ....cluster.tasks.logs import fetch_vzdump_logs
from ....models import Storage
from ....text.formatting import format_bytes, format_file_size, inflect, join_present, pluralize
from ....text.names import format_storage_location
from ....text.times import HOUR, MINUTE
from ....transport.endpoint import NO_GAP
from ....transport.reader import ClusterReader
from ..base import Finding, Severity
from .backup_outcomes import find_failures_without_room

MIN_USAGE_RATIO = 0.5
NOTICE_FACTOR = 1.2  # of the need
MAX_RESERVE_RATIO = 0.06  # of the size; by default, ext4 keeps a little over 5% for root
SETTLING_TIME = 2 * MINUTE  # after a backup, until the figures show what it has pruned
# A single row can include another job's archive. Twelve hours would reach the previous clean-up of
# a hook that runs twice a day.
ROOM_PERIOD = 6 * HOUR
GAP_LABEL = "whether the next backups fit"
CONDITION = "unless space is freed first or there is less data now"
ADVICE = "Add or free space, but keep each machine's latest backup."


class Need(NamedTuple):
    """The archives whose successors must fit into the free space together."""

    archives: list[Archive]

    @property
    def size(self) -> int:
        return sum(archive.size for archive in self.archives)

    @property
    def start_time(self) -> int:
        return min(archive.log.task.start_time for archive in self.archives)


def check_next_backups(record: BackupRecord, backup_storage: BackupStorage) -> Finding | None:
    reader = record.reader
    storage = backup_storage.storage
    if storage.fullness < MIN_USAGE_RATIO:
        return None
    failed_ids = _find_ids_without_room(record, backup_storage)  # these have a warning already
    guests = [guest for guest in backup_storage.guests if guest.machine.vm_id not in failed_ids]
    needs = [need for need in _fetch_needs(reader, storage, guests) if _may_not_fit(storage, need)]
    if not needs or probe_in_use(record, storage):
        return None
    need = next((need for need in needs if _probe_had_room(reader, storage, need)), None)
    if not need:
        return None
    storage = fetch_live_storage(reader, storage, need.archives[0].log.task.node)
    severity = _choose_severity(storage, need)
    if severity is None:
        return None
    last = _choose_adjectives(record, guests, need)
    sentences = (
        _describe_need(storage, need, severity, last),
        _describe_reserve(storage, need),
        _describe_pruning(guests, need),
        ADVICE,
    )
    return Finding(severity, join_present(*sentences, separator=" "))


def probe_next_backups_fit(record: BackupRecord, backup_storage: BackupStorage) -> bool:
    """Whether the last backups had room, and the free space covers the need."""
    if _find_ids_without_room(record, backup_storage):
        return False
    storage = backup_storage.storage
    needs = _fetch_needs(record.reader, storage, backup_storage.guests)
    return all(need.size <= get_free_space(storage) for need in needs)


def choose_archives(reader: ClusterReader, guests: list[Guest]) -> list[tuple[Guest, Archive]]:
    """Return the archive that predicts each guest's next one, unless it predates the history."""
    start_of_history = reader.now - REACH_BY_TIMEFRAME["month"]
    chosen = ((guest, _choose_archive(guest)) for guest in guests if guest.archives)
    return [(guest, a) for guest, a in chosen if a.log.task.start_time > start_of_history]


def _choose_archive(guest: Guest) -> Archive:
    """Prefer a scheduled archive, because a manual one can have another compression."""
    return next((a for a in guest.archives if a.log.is_scheduled), guest.archives[0])


def _fetch_needs(reader: ClusterReader, storage: Storage, guests: list[Guest]) -> list[Need]:
    """Return the largest archive, preceded by the unpruned ones if their sum is more."""
    chosen = choose_archives(reader, guests)
    if not chosen:
        return []
    largest = Need([max((archive for _, archive in chosen), key=lambda archive: archive.size)])
    unpruned = _fetch_unpruned(reader, storage, chosen)
    return [unpruned, largest] if unpruned.size > largest.size else [largest]


def _fetch_unpruned(
    reader: ClusterReader, storage: Storage, chosen: list[tuple[Guest, Archive]]
) -> Need:
    """The storage's own retention is requested only if it could decide a finding."""
    suspects = [
        (guest, archive)
        for guest, archive in chosen
        if archive.log.is_scheduled
        if _is_protected(guest, archive) or not archive.result.had_retention
    ]
    if len(suspects) < 2 or not _may_not_fit(storage, Need([archive for _, archive in suspects])):
        return Need([])
    unpruned = [
        archive
        for guest, archive in suspects
        if _is_protected(guest, archive) or probe_never_pruned(reader, storage.storage, guest.jobs)
    ]
    return Need(unpruned)


def _is_protected(guest: Guest, archive: Archive) -> bool:
    """Whether an archive's job protects its backups. Among several jobs, the log shows which."""
    protects = [job.protects_backups for job in guest.jobs]
    return any(protects) if archive.result.is_protected else all(protects)


def _may_not_fit(storage: Storage, need: Need) -> bool:
    """/cluster/resources lacks the available space, so the usual reserve is assumed for it."""
    if storage.available is None:
        reserve = round(MAX_RESERVE_RATIO * (storage.total or 0))
        storage = replace(storage, available=get_free_space(storage) - reserve)
    return _choose_severity(storage, need) is not None


def _choose_severity(storage: Storage, need: Need) -> Severity | None:
    if storage.active is False or not storage.total:
        return None
    free = get_free_space(storage)
    if free < need.size:
        return Severity.WARNING
    is_narrow = free < NOTICE_FACTOR * need.size or _needs_reserve(storage, need)
    return Severity.NOTICE if is_narrow else None


def _needs_reserve(storage: Storage, need: Need) -> bool:
    if storage.available is None:
        return False
    return storage.available < need.size <= get_free_space(storage)


def probe_in_use(record: BackupRecord, storage: Storage) -> bool:
    """Whether a backup may be writing to a storage, or has only just ended."""
    reader = record.reader
    tasks = record.history.list_tasks_active_since(reader.now - SETTLING_TIME, ["vzdump"])
    tasks = [task for task in tasks if storage.shared or task.node in storage.nodes]
    running = [task for task in tasks if task.is_running]  # the history has read their logs
    known = [*fetch_vzdump_logs(reader, running, NO_GAP).values(), *record.logs]
    storage_by_task = {log.task: log.storage for log in known}
    return any(storage_by_task.get(task, "") in ("", storage.storage) for task in tasks)


def _find_ids_without_room(record: BackupRecord, backup_storage: BackupStorage) -> set[int]:
    storage = backup_storage.storage
    machines = [guest.machine for guest in backup_storage.guests]
    return {
        machine.vm_id
        for machine, log in find_failures_without_room(record, machines)
        if log.storage == storage.storage and (storage.shared or log.task.node in storage.nodes)
    }


def _probe_had_room(reader: ClusterReader, storage: Storage, need: Need) -> bool:
    rows = fetch_history_before(reader, storage, need.start_time, ROOM_PERIOD, GAP_LABEL)
    return any(row.free >= need.size for row in rows)


def _choose_adjectives(record: BackupRecord, guests: list[Guest], need: Need) -> str:
    """Return "last", with the qualifiers that make it true of the archives."""
    latest = {guest.machine.vm_id: guest.archives[0] for guest in guests if guest.archives}
    has_later = any(latest[archive.machine.vm_id] is not archive for archive in need.archives)
    is_complete = probe_all_later_logs(record, need.archives)
    return join_present(
        "last", not is_complete and "known", has_later and "scheduled", separator=" "
    )


def _describe_need(storage: Storage, need: Need, severity: Severity, last: str) -> str:
    archives = need.archives
    subject = f"The next backup of {archives[0].machine.short}"
    size = format_file_size(need.size)
    if len(archives) > 1:
        subject = f"The next backups of {pluralize(len(archives), 'machine')}"
        size += " together"
    if last != "last":
        last += inflect(archives, " one", " ones")
    place = format_storage_location(storage)
    if severity is Severity.WARNING:
        verdict = f"will probably not fit on {place}, {CONDITION}"
        free = "less than that"
    else:
        verdict = f"may not fit on {place}"
        free = "at most a fifth more"
    if storage.available is not None:  # any other figure would differ from that of list_storage
        free = format_bytes(storage.available)
    return f"{subject} {verdict}: the {last} took {size}, and {free} is free."


def _describe_reserve(storage: Storage, need: Need) -> str:
    if not _needs_reserve(storage, need):
        return ""
    rest = format_bytes(get_free_space(storage) - (storage.available or 0))
    return f"Another {rest} is unused, but a backup can get that only if it is root's reserve."


def _describe_pruning(guests: list[Guest], need: Need) -> str:
    if len(need.archives) == 1:
        if need.archives[0].result.had_retention:
            return "A new backup must fit before old ones are pruned."
        return "Proxmox pruned no old backups in that run."
    protected_ids = {a.machine.vm_id for a in need.archives if a.result.is_protected}
    if any(len(guest.jobs) > 1 and guest.machine.vm_id in protected_ids for guest in guests):
        return "Proxmox does not prune these backups."  # those of another job may be pruned
    return "Proxmox does not prune these machines' old backups."
