"""What a failed restore means for a VM that it has left without its data, and for its backups."""

from ....cluster.backups.job_config import fetch_enabled_jobs
from ....cluster.guests.config import fetch_configs
from ....cluster.guests.failed_restores import (
    fetch_earlier_failure,
    fetch_vms_left_without_disks,
    find_failed_live_restore,
)
from ....cluster.guests.volumes import VolumeKind
from ....cluster.tasks.task_lists import TaskHistory
from ....models import Machine
from ....text.formatting import inflect
from ....text.guide import cite_guide
from ....text.names import join_machine_names
from ....transport.reader import ClusterReader

# The finding lasts, so the VM may have been repaired or reinstalled, and used since.
OVERWRITE_CAUTION = "A restore over a VM erases its disks, so first save any newer data on them."
RECOVERY_ADVICE = (
    "If backups from before the failed restore remain, protect them, and restore one of those. "
    f"See {cite_guide('Backup Protection')}."
)


def explain_lost_disks(history: TaskHistory, machines: list[Machine]) -> str:
    """Name the machines with no disks or incomplete ones, and the next step. Return "" for none."""
    vms = fetch_vms_left_without_disks(history, machines)
    if not vms:
        names = join_machine_names(vm for vm in machines if find_failed_live_restore(history, vm))
        text = f"The disks of {names} may be incomplete. {OVERWRITE_CAUTION} {RECOVERY_ADVICE}"
        return names and text
    sentences = [f"{join_machine_names(vms)} {inflect(vms, 'has', 'have')} no disks."]
    jobs = fetch_enabled_jobs(history.reader)
    if covered := [vm for vm in vms if any(job.includes(vm) for job in jobs)]:
        sentences.append(
            f"{join_machine_names(covered)} {inflect(covered, 'is', 'are')} in a backup job, but "
            f"{inflect(covered, 'its', 'their')} later backups are empty, and can push the good "
            "ones out when the job prunes."
        )
    if earlier := [task.end_time for vm in vms if (task := fetch_earlier_failure(history, vm))]:
        when = history.reader.fetch_time_formatter().format_when(min(earlier))
        sentences.append(f"An earlier restore failed {when}, so backups since then may be empty.")
    return " ".join([*sentences, RECOVERY_ADVICE, _explain_removal(history.reader, vms)])


def _explain_removal(reader: ClusterReader, vms: list[Machine]) -> str:
    """A failed restore to a free ID leaves the same empty VM, which has no backups of its own."""
    text = f"If {inflect(vms, 'the', 'such a')} VM is not needed, remove it"
    configs = fetch_configs(reader, vms).values()
    if any(volume.kind is VolumeKind.UNUSED for config in configs for volume in config.volumes):
        return f"{text}, which also deletes its unused disks."
    return f"{text}."
