"""Fetch each machine's replication jobs, and the disks that they leave out."""

from ....cluster.backups.replication import (
    fetch_job_statuses,
    fetch_jobs,
    fetch_unreplicated_disks,
    parse_last_sync,
    parse_vm_id,
)
from ....cluster.guests.config import fetch_configs
from ....cluster.guests.replication_jobs import REPLICATION_JOBS, is_disabled
from ....diagnostics.explanations.replication import explain_last_sync
from ....text.sanitize import sanitize
from ..selection import Details, Selection

NO_RECOVERY_EFFECT = ", so HA cannot recover the machine on another node"


def fetch_replication_details(selection: Selection) -> Details:
    """Say where each machine has replicas, and which of its disks have none.

    In a cluster without replication, that matters only for the machines that HA would recover.
    """
    details = Details()
    reader = selection.reader
    machines = selection.without_templates
    protected = [machine for machine in machines if machine.managed and len(reader.nodes) > 1]
    if not reader.fetch_list(REPLICATION_JOBS):
        machines = protected
    last_syncs = {
        (parse_vm_id(job), job.get("target")): parse_last_sync(job)
        for _, job in fetch_job_statuses(reader, selection.shown)
    }
    configs = fetch_configs(reader, selection.live)
    for machine in machines:
        parts = []
        for job in sorted(fetch_jobs(reader, [machine]), key=lambda job: job["target"]):
            sync = explain_last_sync(reader, last_syncs.get((machine.vm_id, job["target"])))
            remark = " (job disabled)" if is_disabled(job) else ""
            parts.append(f"to {sanitize(job['target'], 63)}{remark}, {sync}")
        config = configs.get(machine.vm_id)
        disks = fetch_unreplicated_disks(reader, machine, config) if config else []
        if disks:
            subject = ", ".join(disk.option for disk in disks) if parts else "local disks"
            effect = NO_RECOVERY_EFFECT if machine in protected else ""
            parts.append(f"{subject} not replicated{effect}")
        details.update(machine, replication=", and ".join(parts) or None)
    return details
