"""Say which VMs have saved memory that may be outdated, by the same test as a start."""

from ..cluster.guests.config import fetch_config
from ..cluster.guests.pending_changes import build_pending_changes_endpoint
from ..cluster.guests.saved_memory import (
    HIBERNATION_LOCK,
    has_saved_memory,
    is_memory_current,
    is_memory_in_use,
)
from ..cluster.guests.volumes import VolumeKind
from ..cluster.history.lifetimes import get_lifetime
from ..models import Machine
from .selection import Details, Selection


def fetch_saved_memory_details(selection: Selection) -> Details:
    """A row explains the lock of such a VM. A VM without the lock, or with a task, gets a note."""
    details = Details()
    for vm in selection.without_templates:
        if vm.status == "unknown" or not _probe_saved_memory(selection, vm):
            continue
        tasks = get_lifetime(selection.history, vm).tasks
        if is_memory_current(vm, tasks) or is_memory_in_use(vm, tasks, selection.reader.now):
            continue
        if vm.lock == HIBERNATION_LOCK and not vm.task:
            details.update(vm, lock_without_task=True)
        else:
            details.notes.append(
                f"{vm.short} has saved memory from a hibernation that may be outdated. The next "
                "start would load it, and outdated memory can corrupt the disks."
            )
    return details


def _probe_saved_memory(selection: Selection, machine: Machine) -> bool:
    """Without the lock, only the responses that a list with details has requested can show it."""
    if machine.lock == HIBERNATION_LOCK:
        return True
    if not (machine.type == "qemu" and machine.live and selection.is_detailed):
        return False
    reader = selection.reader
    if machine.runs:  # a cached configuration may be from before the resume
        return has_saved_memory(reader.fetch_list(build_pending_changes_endpoint(machine)))
    config = fetch_config(reader, machine)
    return bool(config and any(v.kind is VolumeKind.SAVED_MEMORY for v in config.volumes))
