"""Report the VMs whose latest backup holds no disk.

Such a backup ends with OK, and prunes older ones. It can be intended, as for a VM that boots from
the network. vzdump counts an EFI or TPM disk as a disk, so a backup of only those is not reported
here. Its VM still gets the notice on excluded disks.
"""

from collections.abc import Iterator

from ....cluster.backups.backups import find_last_good_backup, get_backup_results
from ....cluster.backups.search import find_start_of_backup_record
from ....cluster.guests.failed_restores import fetch_vms_left_without_disks
from ....cluster.tasks.vzdump_log import BackupLog
from ....text.formatting import inflect
from ....text.names import format_names_or_ids
from ..base import Finding, RuleContext, Severity

ADVICE = (
    "If that is not intended, protect any older backups that hold disks. Then check under Hardware "
    "that the disks exist and have the option Backup, before you run a new backup."
)


def check_empty_backups(context: RuleContext, logs: list[BackupLog]) -> Iterator[Finding]:
    history = context.fetch_history()
    suspect_ids = {
        vm_id for log in logs for vm_id, result in log.results.items() if result.has_no_disks
    }
    latest = {
        vm_id: find_last_good_backup(get_backup_results(logs, vm_id)) for vm_id in suspect_ids
    }
    suspects = [vm for vm in context.fetch_machines() if vm.vm_id in suspect_ids]
    reported = fetch_vms_left_without_disks(history, suspects)  # by `check_failed_tasks`
    vms = [vm for vm in suspects if latest[vm.vm_id].has_no_disks and vm not in reported]
    if not vms:
        return
    is_complete = all(
        find_start_of_backup_record(history, logs, vm, latest[vm.vm_id].end_time) == 0 for vm in vms
    )
    text = (
        f"The {'latest' if is_complete else 'latest known'} {inflect(vms, 'backup', 'backups')} of "
        f"{format_names_or_ids(vms)} {inflect(vms, 'holds only its', 'hold only their')} "
        f"configuration, and no disks. {ADVICE}"
    )
    yield Finding(Severity.NOTICE, text)
