"""Say which VMs have saved memory that may be outdated, by the same test as a start."""

from ....cluster.guests.config import fetch_config
from ....cluster.guests.pending_changes import build_pending_changes_endpoint
from ....cluster.guests.saved_memory import has_saved_memory, is_memory_current, is_memory_in_use
from ....cluster.guests.volumes import VolumeKind
from ....cluster.history.lifetimes import get_lifetime
from ....models import HIBERNATION_LOCK, Machine
from ..selection import Details, Selection


def fetch_saved_memory_details(selection: Selection) -> Details:
    """Such a VM's row explains its lock. With no row or lock, or with a task, it gets a note."""
    details = Details()
    for vm in _list_machines_to_check(selection):
        if vm.status == "unknown" or not _probe_saved_memory(selection, vm):
            continue
        tasks = get_lifetime(selection.history, vm).tasks
        if is_memory_current(vm, tasks) or is_memory_in_use(vm, tasks, selection.reader.now):
            continue
        if vm.lock == HIBERNATION_LOCK and not vm.task and vm.vm_id in selection.shown_ids:
            details.update(vm, lock_without_task=True)
        else:
            details.notes.append(
                f"{vm.short} has saved memory from a hibernation that may be outdated. The next "
                "start would load it, and outdated memory can corrupt the disks."
            )
    return details


def _list_machines_to_check(selection: Selection) -> list[Machine]:
    """The advice on a reboot also covers the stopped VMs that a filter hides."""
    if not selection.has_reboot_advice:
        return selection.without_templates
    return [
        machine
        for machine in selection.filters.select_on_node(selection.all_machines)
        if not machine.template
        if machine.vm_id in selection.shown_ids or machine.status == "stopped"
    ]


def _probe_saved_memory(selection: Selection, machine: Machine) -> bool:
    """Without the lock, only responses that the details or the reboot advice need can show it."""
    if machine.lock == HIBERNATION_LOCK:
        return True
    has_response = selection.is_detailed or (selection.has_reboot_advice and not machine.runs)
    if not (machine.type == "qemu" and machine.live and has_response):
        return False
    reader = selection.reader
    if machine.runs:  # a cached configuration may be from before the resume
        return has_saved_memory(reader.fetch_list(build_pending_changes_endpoint(machine)))
    config = fetch_config(reader, machine)
    return bool(config and any(v.kind is VolumeKind.SAVED_MEMORY for v in config.volumes))
