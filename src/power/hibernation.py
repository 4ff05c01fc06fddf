"""Keep a start or reboot from loading saved memory that may be older than the VM's disks.

This also refuses some harmless starts, as when the node has forgotten the hibernation's task.
"""

from ..cluster.guests.saved_memory import HIBERNATION_LOCK, has_saved_memory, is_memory_in_use
from ..models import ProxmoxError
from ..text.formatting import join_present
from ..transport.values import parse_bool
from .request import PowerRequest


def refuse_if_memory_lacks_lock(request: PowerRequest) -> None:
    """Raise ProxmoxError for the start or reboot of a VM with saved memory but not its lock."""
    vm = request.before
    if vm.type != "qemu" or request.target_status != "running" or vm.lock == HIBERNATION_LOCK:
        return
    rows = request.fetch_pending_rows()
    request.is_memory_unchecked = rows is None
    if has_saved_memory(rows or []):
        raise build_saved_memory_error(request)


def describe_unread_configuration(request: PowerRequest) -> str:
    """Say which checks of a VM's start or reboot had no configuration, or return ""."""
    if not request.is_memory_unchecked:
        return ""
    subject = "whether it had saved memory from a hibernation"
    if request.action == "reboot":
        subject += ", or lacked a storage or disk that its start needs"
    return f"Not checked, because the VM's configuration could not be read: {subject}."


def build_saved_memory_error(request: PowerRequest) -> ProxmoxError:
    """Return the refusal for a VM whose saved memory is not known to be current."""
    vm = request.before
    cause = (
        f"{vm.label} has saved memory from a hibernation, and there is no proof that it is "
        "current. The next start would load it, and outdated memory can corrupt the disks"
    )
    # A backup starts an unlocked VM, which loads the memory and then deletes it.
    if vm.lock == "backup" or is_memory_in_use(vm, request.earlier_tasks, request.reader.api.now):
        return ProxmoxError(cause)  # the memory must not be discarded
    discard = _explain_discarding(request)
    options = (
        f"Ask an administrator to {discard}"
        if vm.runs
        else "Ask an administrator. If the VM has not run since, they can start it in Proxmox. "
        f"Otherwise, they must {discard}"
    )
    advice = join_present(
        not request.has_read_tasks
        and "The VM's tasks could not be read, so try again in a minute first.",
        options,
        separator=" ",
    )
    return ProxmoxError(cause, advice)


def explain_failed_resume(request: PowerRequest) -> str:
    """Advise on a start that has failed, and has left the memory unproven."""
    return (
        "The VM still has its saved memory. If the guest ran before the start failed, that memory "
        "is outdated and can corrupt the disks, so start_machine will not load it. Ask an "
        "administrator to read the task's log. If the guest did not run, they can start the VM in "
        f"Proxmox once the cause is fixed. Otherwise, they must {_explain_discarding(request)}"
    )


def _explain_discarding(request: PowerRequest) -> str:
    """Return the text that completes "They must ..."."""
    vm = request.before
    text = (
        f"discard the memory: qm set {vm.vm_id} --delete vmstate on {vm.node}. That also removes "
        "its lock, whereas qm unlock keeps the memory."
    )
    rows = request.fetch_pending_rows() or []
    if not any(row.get("key") == "protection" and parse_bool(row.get("value")) for row in rows):
        return text
    # Protection forbids the deletion, and the lock forbids any other change (`update_vm_api`).
    return (
        f"{text} The VM is protected, so the memory can be discarded only after qm set {vm.vm_id} "
        "--protection 0 --skiplock 1. Turn protection on again afterwards."
    )
