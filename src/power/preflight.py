"""Refuse power actions that cannot work, before anything is sent."""

from ..explanations.machines import format_qemu_state, format_unlock_advice
from ..models import BROKEN, Action, ProxmoxError
from ..text.sanitize import quote
from .advice import HA_ERROR_ADVICE, advise_checking_later, advise_forced_stop
from .request import GRACEFUL_ACTIONS, PowerRequest, format_action


def refuse_if_busy(request: PowerRequest, active_action: Action) -> None:
    """Raise ProxmoxError to refuse a request while `active_action` is in progress.

    A forced stop is not refused if it interrupts a shutdown or a reboot.
    """
    machine = request.before
    is_interruptible = active_action in GRACEFUL_ACTIONS and machine.status != "stopped"
    if request.action == "stop" and is_interruptible:
        return
    cause = f"A {format_action(active_action)} of {machine.label} is in progress"
    raise ProxmoxError(cause, advise_checking_later(machine.vm_id))


def refuse_if_impossible(request: PowerRequest, disk_idle_note: str) -> None:
    """Raise ProxmoxError if the action cannot work in the machine's current state.

    `disk_idle_note` is a sentence about the VM's last disk access, or "" if that is unknown.
    """
    action, machine = request.action, request.before
    if machine.template:
        cause = f"{machine.label} is a template and cannot run"
        raise ProxmoxError(cause, "Clone the template in Proxmox to get a machine.")
    is_hibernated = machine.lock == "suspended"
    if action == "reboot" and machine.status == "stopped":
        if is_hibernated:
            cause = f"{machine.label} is hibernated, so it cannot be rebooted"
            raise ProxmoxError(cause, "Call start_machine to resume it from its saved state.")
        cause = f"{machine.label} is stopped, so it cannot be rebooted"
        raise ProxmoxError(cause, "Call start_machine instead.")
    _refuse_if_blocked_by_ha(request)
    # A start resumes a hibernated VM, and one that Proxmox has started only to back it up.
    runs_for_backup = machine.lock == "backup" and machine.status != "stopped"
    if action == "start" and (is_hibernated or runs_for_backup):
        return
    if machine.lock and machine.lock != "mounted":
        raise _build_lock_error(request)
    if machine.trouble and action != "stop":
        raise _build_halted_guest_error(request, disk_idle_note)


def _refuse_if_blocked_by_ha(request: PowerRequest) -> None:
    machine = request.before
    if request.is_handled_by_ha and machine.ha == "error" and request.action == "reboot":
        raise ProxmoxError(f"{machine.label} is in HA state error", HA_ERROR_ADVICE)
    if request.action == "reboot" and machine.ha in ("migrate", "relocate"):
        cause = f"HA is moving {machine.label} to another node"
        raise ProxmoxError(cause, advise_checking_later(machine.vm_id))
    if request.is_handled_by_ha and machine.ha == "freeze":
        raise ProxmoxError(
            f"{machine.label} is in HA state freeze: HA is disarmed or restarting, and would not "
            f"carry out the {format_action(request.action)}",
            "Try again in a few minutes. If list_infrastructure says that HA is disarmed, an "
            "administrator must arm it first.",
        )


def _build_lock_error(request: PowerRequest) -> ProxmoxError:
    """Return an error that names the task holding the lock, or explains how to remove it."""
    machine = request.before
    refusal = f"A {format_action(request.action)} is not possible until the lock is released"
    if task := machine.task:
        holder = f"its {task.type}, which has been running since {task.since_time}"
        return ProxmoxError(f"{machine.label} is locked by {holder}. {refusal}")
    locked = f"{machine.label} has the lock {quote(str(machine.lock))}"
    if machine.lock_without_task:
        return ProxmoxError(f"{locked}, but no task is running", format_unlock_advice(machine))
    return ProxmoxError(f"{locked}. {refusal}", advise_checking_later(machine.vm_id))


def _build_halted_guest_error(request: PowerRequest, disk_idle_note: str) -> ProxmoxError:
    """Return the error for a VM whose QEMU process exists, but whose guest is not running."""
    machine = request.before
    if machine.status == "io-error":
        advice = f'Call list_machines(name="{machine.vm_id}") to see which storage is affected.'
    elif machine.status in (*BROKEN, "shutdown", "prelaunch"):
        advice = f"To force the VM off, {advise_forced_stop(request)}"
    else:
        advice = (
            f"Run qm resume {machine.vm_id} on {machine.node} first. If resuming does not help, "
            f"{advise_forced_stop(request)}"
        )
    state = f"{machine.label} is {format_qemu_state(machine.status)}"
    state += f", so a {request.action} would not work."
    return ProxmoxError(f"{state} {machine.trouble} {disk_idle_note}".rstrip(), advice)
