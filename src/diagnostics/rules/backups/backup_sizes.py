"""Give the size of the latest good backups on each storage.

Templates are left out, as in the count of the machines that were backed up.
"""

from collections.abc import Iterator

from ....cluster.backups.archives import BackupStorage, Guest, probe_all_later_logs
from ....cluster.backups.record import BackupRecord
from ....text.formatting import format_bytes, format_file_size, pluralize
from ....text.names import format_storage_location
from ..base import Finding, Severity

MAX_LARGEST_BACKUPS = 3
MIN_STORED_RATIO = 0.9  # of the archives' sum


def check_backup_sizes(
    record: BackupRecord, backup_storages: list[BackupStorage]
) -> Iterator[Finding]:
    for backup_storage in backup_storages:
        guests = [guest for guest in backup_storage.guests if not guest.machine.template]
        if any(guest.archives for guest in guests):
            yield Finding(Severity.OK, _explain_sizes(record, backup_storage, guests))


def _explain_sizes(record: BackupRecord, backup_storage: BackupStorage, guests: list[Guest]) -> str:
    storage = backup_storage.storage
    archives = [guest.archives[0] for guest in guests if guest.archives]
    latest = "latest good" if probe_all_later_logs(record, archives) else "latest known good"
    total = sum(archive.size for archive in archives)
    ending = f"to {format_storage_location(storage)} wrote {format_file_size(total)}"
    if storage.total and storage.available is not None:
        ending += f", and the storage has {format_bytes(storage.available)} free"
    ending += f". {_compare_with_usage(backup_storage, total)}"
    machines = f"the {pluralize(len(guests), 'machine')}"
    if len(archives) == 1:
        others = f" (1 of {machines})" if len(guests) > 1 else ""
        return f"The {latest} backup of {archives[0].machine.short}{others} {ending}"
    if len(archives) < len(guests):
        machines = f"{len(archives):,} of {machines}"
    archives.sort(key=lambda archive: -archive.size)
    largest = ", ".join(
        f"{archive.machine.short} {format_file_size(archive.size)}"
        for archive in archives[:MAX_LARGEST_BACKUPS]
    )
    return f"Together, the {latest} backups of {machines} {ending} Largest: {largest}."


def _compare_with_usage(backup_storage: BackupStorage, total: int) -> str:
    storage = backup_storage.storage
    used = storage.used if storage.total and not backup_storage.may_be_local else None
    if used is None or used >= MIN_STORED_RATIO * total:
        return "Older backups can take further space."
    return (
        f"The storage uses only {format_file_size(used)}, so archives may have been moved, deleted "
        "or compressed, or may be on a disk that is not mounted."
    )
