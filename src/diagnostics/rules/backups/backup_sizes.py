"""Give the size of the latest backups on each storage.

Templates are left out, as in the count of the machines that were backed up.
"""

from collections.abc import Iterator

from ....cluster.backups.archives import BackupStorage, Guest, probe_all_later_logs
from ....cluster.backups.record import BackupRecord
from ....models import Storage
from ....text.formatting import format_bytes, format_file_size, pluralize
from ....text.names import format_storage_location
from ..base import Finding, Severity

MAX_LARGEST_BACKUPS = 3


def check_backup_sizes(
    record: BackupRecord, backup_storages: list[BackupStorage]
) -> Iterator[Finding]:
    for storage, guests in backup_storages:
        guests = [guest for guest in guests if not guest.machine.template]
        if any(guest.archives for guest in guests):
            yield Finding(Severity.OK, _describe_sizes(record, storage, guests))


def _describe_sizes(record: BackupRecord, storage: Storage, guests: list[Guest]) -> str:
    archives = [guest.archives[0] for guest in guests if guest.archives]
    latest = "latest" if probe_all_later_logs(record, archives) else "latest known"
    total = format_file_size(sum(archive.size for archive in archives))
    predicate = f"took {total} on {format_storage_location(storage)}"
    if storage.total and storage.available is not None:
        predicate += f", which has {format_bytes(storage.available)} free"
    predicate += ". Older backups can take further space."
    machines = f"the {pluralize(len(guests), 'machine')}"
    if len(archives) == 1:
        others = f" (1 of {machines})" if len(guests) > 1 else ""
        return f"The {latest} backup of {archives[0].machine.short}{others} {predicate}"
    if len(archives) < len(guests):
        machines = f"{len(archives):,} of {machines}"
    archives.sort(key=lambda archive: -archive.size)
    largest = ", ".join(
        f"{archive.machine.short} {format_file_size(archive.size)}"
        for archive in archives[:MAX_LARGEST_BACKUPS]
    )
    return f"Together, the {latest} backups of {machines} {predicate} Largest: {largest}."
