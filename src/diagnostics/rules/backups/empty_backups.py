"""Report the VMs whose latest backup holds no disk.

Such a backup ends with OK, and prunes older ones. It can be intended, as for a VM that boots from
the network. vzdump counts an EFI or TPM disk as a disk, so a backup of only those is not reported
here. Its VM still gets the notice on excluded disks.
"""

from collections.abc import Iterator

from ....cluster.backups.record import BackupRecord
from ....cluster.guests.failed_restores import fetch_vms_left_without_disks
from ....cluster.tasks.vzdump_log import BackupResult
from ....text.formatting import inflect
from ....text.names import format_names_or_ids
from ..base import Finding, RuleContext, Severity

ADVICE = (
    "If that is not intended, protect any older backups that hold disks. Then check under Hardware "
    "that the disks exist and have the option Backup, before you run a new backup."
)


def check_empty_backups(context: RuleContext, record: BackupRecord) -> Iterator[Finding]:
    suspect_ids = {
        vm_id for log in record.logs for vm_id, result in log.results.items() if result.has_no_disks
    }
    suspects = [vm for vm in context.fetch_machines() if vm.vm_id in suspect_ids]
    reported = fetch_vms_left_without_disks(record.history, suspects)  # by `check_failed_tasks`
    vms = [vm for vm in suspects if record.find_last_good(vm).has_no_disks and vm not in reported]
    if not vms:
        return
    is_complete = all(
        record.probe_complete_since(vm, record.find_last_good(vm).end_time) for vm in vms
    )
    text = (
        f"The {'latest' if is_complete else 'latest known'} {inflect(vms, 'backup', 'backups')} of "
        f"{format_names_or_ids(vms)} {inflect(vms, 'holds only its', 'hold only their')} "
        f"configuration, and no disks. {ADVICE}"
    )
    yield Finding(Severity.NOTICE, text)


def describe_empty_backups(backups: list[BackupResult]) -> str:
    """Return the clause that follows a count of good backups, with a leading comma, or ""."""
    count = sum(backup.has_no_disks for backup in backups)
    if not count:
        return ""
    return inflect(backups, ", but without disks", f", but {count} of them without disks")
