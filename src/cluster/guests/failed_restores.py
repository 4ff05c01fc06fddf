"""Finds the VMs that have no disks, or incomplete ones, after a failed restore.

A restore over a VM removes its disks first, and a failure does not bring them back. The failed
restore of a container removes the container, or leaves it intact.

A VM is reported only as long as its configuration is bare, so a change of its hardware or OS type
ends the report. A pending change counts only once it applies, and a passed-through disk with
`shared=1` does not count.

The report ends when the node forgets the failed restore, and pauses during another restore. A
failed live restore leaves incomplete disks instead, and is reported until a later restore succeeds.
"""

from collections.abc import Iterable

from ...models import Machine
from ..history.lifetimes import get_lifetime, may_be_former_machine
from ..history.runs import fetch_backups
from ..tasks.task import Task
from ..tasks.task_lists import TaskHistory
from .config import GuestConfig, fetch_machines_with_configs
from .machines import is_node_silent
from .volumes import DeviceKind

LIVE_RESTORE_ERROR = "live-restore failed"  # `pbs_live_restore` in QemuServer.pm


def fetch_vms_left_without_disks(
    history: TaskHistory, machines: Iterable[Machine]
) -> list[Machine]:
    """Return the VMs that have a bare configuration, and a failed restore on record.

    A later restore that succeeded proves nothing, because its backup may have been empty.
    """
    restoring_ids = {task.vm_id for task in history.running if task.type == "qmrestore"}
    candidates = [
        machine
        for machine in machines
        if machine.vm_id in history.failed_ids and not is_node_silent(history.reader, machine)
        if machine.vm_id not in restoring_ids and list_failed_restores(history, machine)
    ]
    return [
        vm
        for vm, config in fetch_machines_with_configs(history.reader, candidates)
        if _is_bare(config)
    ]


def _is_bare(config: GuestConfig) -> bool:
    """Whether a configuration is as empty as a failed restore leaves it.

    Unused disks do not count, because a rescan adds the excluded disks to such a configuration. A
    PCI device counts, because it may be a disk's controller.
    """
    has_device = any(device.kind in (DeviceKind.DISK, DeviceKind.PCI) for device in config.devices)
    return not (config.disks or has_device or config.ostype or config.interfaces)


def find_failed_live_restore(history: TaskHistory, vm: Machine) -> Task | None:
    """Return a VM's last failed live restore, unless a later restore has worked or is running."""
    if vm.vm_id not in history.failed_ids:
        return None
    failures = [t for t in list_failed_restores(history, vm) if t.status == LIVE_RESTORE_ERROR]
    has_retry = failures and any(
        task.type == "qmrestore" and not task.failed and task.start_time > failures[-1].start_time
        for task in get_lifetime(history, vm).tasks
    )
    return failures[-1] if failures and not has_retry else None


def fetch_earlier_failure(history: TaskHistory, vm: Machine) -> Task | None:
    """Return the first of several unrepaired restore failures, if a backup ran between them."""
    lifetime = get_lifetime(history, vm)
    failures = [t for t in list_failed_restores(history, vm) if t in lifetime.current_tasks]
    if len(failures) < 2:
        return None
    first, last = failures[0], failures[-1]
    backups = fetch_backups(history, lifetime, first.node, first.end_time, last.start_time)
    return first if backups else None


def list_failed_restores(history: TaskHistory, vm: Machine) -> list[Task]:
    """Return a VM's failed restores, oldest first."""
    return [
        task
        for task in get_lifetime(history, vm).tasks
        if task.type == "qmrestore" and task.failed
        if not may_be_former_machine(history, vm, task.node, task.end_time)
    ]
