"""Report a storage that is too small for the backups that its jobs will keep.

Each `keep` option retains backups in addition to those of the other options
(`prune_mark_backup_group` in Storage.pm), so a guest ends up with their sum. The next archive is
written before any is pruned.

The last run must have raised the usage by about its archives' size. Otherwise a script removes old
backups, or the usage has levelled off.

Known limits:

- A guest with several jobs on the storage, or with a retention from /etc/vzdump.conf, is left out.
- Other data on the storage is not added, nor are protected backups.
- Once only its weekly or monthly backups accumulate, a job gets the notice only after such a step.
"""

from dataclasses import replace

from ....cluster.backups.archives import Archive, BackupStorage
from ....cluster.backups.record import BackupRecord
from ....cluster.backups.retention import fetch_kept_count
from ....cluster.storage.history import fetch_history_before
from ....cluster.storage.shared_space import shares_root_disk
from ....cluster.storage.storages import fetch_node_storages
from ....models import Storage
from ....text.formatting import format_bytes, inflect, pluralize
from ....text.names import format_storage_location
from ....text.times import WEEK
from ....transport.reader import ClusterReader
from ....transport.storage_config import DEFAULT_STORAGE
from ..base import Finding, Severity
from .next_backups import Need, choose_archives, probe_in_use, probe_next_backups_fit

MIN_GROWTH_RATIO = 0.8  # of the archives' sum
GAP_LABEL = "whether the backups' retention fits"
ADVICE = (
    "Any other data there needs room too. Add space, or lower the retention while backups still "
    "fit. Lowering it deletes older backups."
)


def check_retention_size(record: BackupRecord, backup_storage: BackupStorage) -> Finding | None:
    reader = record.reader
    storage = backup_storage.storage
    if storage.active is False or not storage.total or _probe_may_be_unplugged(reader, storage):
        return None
    counted = _fetch_counts(reader, backup_storage)
    archives = [archive for archive, _ in counted]
    size = sum(archive.size * count for archive, count in counted)
    size += max((archive.size for archive in archives), default=0)
    if size <= storage.total or probe_in_use(record, storage):
        return None
    if not probe_next_backups_fit(record, backup_storage):
        return None
    if not _probe_has_grown(reader, storage, Need(archives)):
        return None
    owners = inflect(archives, archives[0].machine.short, pluralize(len(archives), "machine"))
    text = (
        f"The backups of {owners} will probably outgrow {format_storage_location(storage)}, unless "
        "something else removes or compresses them: at their last sizes, their retention needs "
        f"about {format_bytes(size)}, more than the storage's size of "
        f"{format_bytes(storage.total)}."
    )
    return Finding(Severity.NOTICE, f"{text} {ADVICE}")


def _probe_may_be_unplugged(reader: ClusterReader, storage: Storage) -> bool:
    """Whether a storage other than "local" is on a root disk.

    Its own disk may be unplugged, and a lower retention would delete the backups on that disk once
    it returns.
    """
    if storage.storage == DEFAULT_STORAGE:
        return False
    reported = fetch_node_storages(reader, [])
    copies = [s for s in reported if s.storage == storage.storage and s.nodes[0] in storage.nodes]
    return any(
        # A share that is not mounted is each node's own directory.
        shares_root_disk(replace(copy, shared=False), reader.nodes[copy.nodes[0]], reported)
        for copy in [storage, *copies]
        if copy.nodes[0] in reader.nodes
    )


def _fetch_counts(
    reader: ClusterReader, backup_storage: BackupStorage
) -> list[tuple[Archive, int]]:
    """Return the archives that a known retention applies to, and how many of each it keeps."""
    name = backup_storage.storage.storage
    candidates = [
        (guest.jobs[0], archive)
        for guest, archive in choose_archives(reader, backup_storage.guests)
        if len(guest.jobs) == 1 and archive.result.had_retention and not archive.result.is_protected
    ]
    jobs = {job.id: job for job, _ in candidates}
    counts = {job_id: fetch_kept_count(reader, job, name) for job_id, job in jobs.items()}
    return [(archive, counts[job.id]) for job, archive in candidates if counts[job.id]]


def _probe_has_grown(reader: ClusterReader, storage: Storage, last_run: Need) -> bool:
    rows = fetch_history_before(reader, storage, last_run.start_time, WEEK, GAP_LABEL)
    if not rows:
        return False
    growth = (storage.used or 0) - max(row.used for row in rows)
    return growth >= MIN_GROWTH_RATIO * last_run.size
