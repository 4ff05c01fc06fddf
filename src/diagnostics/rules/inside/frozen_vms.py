"""Warn of the VMs that Proxmox shows as running, but whose kernel may have stopped."""

from collections.abc import Iterator

from ....cluster.guests.heartbeat import (
    MIN_SILENT_MINUTES,
    RESUME_GRACE_SECONDS,
    fetch_freeze_times,
)
from ....cluster.tasks.task_lists import TaskHistory
from ....models import Machine
from ..base import Finding, Severity


def check_frozen_vms(history: TaskHistory, machines: list[Machine]) -> Iterator[Finding]:
    """Check the running VMs among machines whose live status the call has already fetched."""
    reader = history.reader
    vms = [vm for vm in machines if vm.type == "qemu" and vm.status == "running"]
    resumes = history.list_tasks_active_since(reader.now - RESUME_GRACE_SECONDS, ("qmresume",))
    resumed_ids = {task.vm_id for task in resumes}
    freeze_times = fetch_freeze_times(reader, [vm for vm in vms if vm.vm_id not in resumed_ids])
    for vm in vms:
        if vm.vm_id in freeze_times:
            since = reader.fetch_time_formatter().format_with_age(freeze_times[vm.vm_id])
            text = (
                f"{vm.label} may be frozen. Proxmox has seen no report from its balloon driver and "
                f"no disk I/O since {since}. The latest {MIN_SILENT_MINUTES} minutes of RRD data "
                "show no outgoing traffic. Look at the VM's console."
            )
            yield Finding(Severity.WARNING, text)
