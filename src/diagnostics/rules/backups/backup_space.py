"""Report the backup storages that are too small, with at most one finding for each.

A storage from 98% full has the finding on its usage instead.
"""

from collections.abc import Iterator

from ....cluster.backups.archives import BackupStorage
from ....cluster.backups.record import BackupRecord
from ....cluster.forecast.forecasts import FORECAST_MAX_USAGE_RATIO
from ..base import Finding, RuleContext
from .next_backups import check_next_backups
from .retention_sizes import check_retention_size


def check_backup_space(
    context: RuleContext, record: BackupRecord, backup_storages: list[BackupStorage]
) -> Iterator[Finding]:
    """Each storage has its own thread, so that the requests to hung nodes do not add up."""
    workers = [
        context.reader.api.submit(_check_storage, context, record, backup_storage)
        for backup_storage in backup_storages
        if backup_storage.storage.fullness < FORECAST_MAX_USAGE_RATIO
        if not backup_storage.may_be_local
    ]
    return filter(None, (worker.result() for worker in workers))


def _check_storage(
    context: RuleContext, record: BackupRecord, backup_storage: BackupStorage
) -> Finding | None:
    if finding := check_next_backups(record, backup_storage):
        return finding
    # A list of machines knows only their own archives.
    return check_retention_size(record, backup_storage) if context.is_cluster_wide else None
