"""Keep a start or reboot from loading saved memory that may be older than the VM's disks.

This also refuses some harmless starts, as when the node has forgotten the hibernation's task.

A token without Sys.Audit gets the warning on a VM that runs with saved memory only after its own
failed resume. Otherwise, only the VM's row in `list_machines` with `name` mentions that memory.
"""

from ..cluster.guests.saved_memory import has_saved_memory, is_memory_in_use
from ..cluster.tasks.task import had_no_effect
from ..diagnostics.explanations.machines import describe_discarding, describe_leftover_memory
from ..models import HIBERNATION_LOCK, Machine, ProxmoxError
from ..text.formatting import join_present
from ..transport.values import parse_bool
from .progress import Failure
from .request import PowerRequest

# The condition for discarding a running VM's memory. QEMU may be exiting after a hibernation, whose
# task the token may not see.
IF_STILL_RUNNING = "If the VM is still running in a minute"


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
    discard = describe_discarding(vm, _fetch_protection(request))
    if not vm.runs:
        options = (
            "Ask an administrator. If the VM has not run since, they can start it in Proxmox. "
            f"Otherwise, they must {discard}"
        )
    else:
        options = f"{IF_STILL_RUNNING}, ask an administrator to {discard}"
    advice = join_present(
        not request.has_read_tasks
        and "The VM's tasks could not be read, so try again in a minute first.",
        options,
        separator=" ",
    )
    return ProxmoxError(cause, advice)


def explain_failed_resume(request: PowerRequest) -> str:
    """Advise on a start that has failed, and has left the memory unproven."""
    discard = describe_discarding(request.before, _fetch_protection(request))
    return (
        "The VM still has its saved memory. If the guest ran before the start failed, that memory "
        "is outdated and can corrupt the disks, so start_machine will not load it. Ask an "
        "administrator to read the task's log. If the guest did not run, they can start the VM in "
        f"Proxmox once the cause is fixed. Otherwise, they must {discard}"
    )


def has_kept_memory(request: PowerRequest, after: Machine, exit_status: str) -> bool:
    """Whether a start that has failed may have run the guest, and has left its saved memory."""
    is_locked = after.lock == HIBERNATION_LOCK
    return request.action == "start" and is_locked and not had_no_effect(exit_status)


def explain_leftover_memory(request: PowerRequest, after: Machine, failure: Failure | None) -> str:
    """Warn if a failed resume has left the VM running with its saved memory, or return ""."""
    if failure and after.runs and has_kept_memory(request, after, failure.exit_status):
        return format_leftover_warning(after, _fetch_protection(request))
    return ""


def format_leftover_warning(vm: Machine, is_protected: bool | None = None) -> str:
    """Warn of a VM that runs with the lock of a hibernation, and say what to do."""
    discard = describe_discarding(vm, is_protected)
    return f"{describe_leftover_memory(vm)} {IF_STILL_RUNNING}, ask an administrator to {discard}"


def _fetch_protection(request: PowerRequest) -> bool | None:
    """Return whether the VM is protected, or None if its options cannot be read."""
    rows = request.fetch_pending_rows()
    if rows is None:
        return None
    return any(row.get("key") == "protection" and parse_bool(row.get("value")) for row in rows)
