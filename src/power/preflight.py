"""Refuse power actions that cannot work, before anything is sent."""

from ..explanations.machines import unlock_advice
from ..models import BROKEN, Action, ProxmoxError
from .advice import HA_ERROR_ADVICE, IGNORED_REQUEST_SIGNS, check_later_advice, force_stop_advice
from .request import PowerRequest, action_label


def refuse_if_busy(request: PowerRequest, doing: Action) -> None:
    """Raise ProxmoxError while another power action is under way. Force ends a graceful one."""
    if (
        request.action == "stop"
        and doing in IGNORED_REQUEST_SIGNS
        and request.before.status != "stopped"
    ):
        return
    what = f"A {action_label(doing)} of {request.before.label} is under way"
    raise ProxmoxError(what, check_later_advice(request.before.vm_id))


def refuse_if_impossible(request: PowerRequest, disk_use: str) -> None:
    """Raise ProxmoxError if the action cannot work in the machine's state.

    `disk_use` says since when the machine has used no disk, if that is known.
    """
    action, machine = request.action, request.before
    label, status, lock = machine.label, machine.status, machine.lock
    if machine.template:
        raise ProxmoxError(f"{label} is a template, which cannot run", "Clone it in Proxmox.")
    if action == "reboot" and status == "stopped":
        raise ProxmoxError(f"{label} is stopped", "Call start_machine instead.")
    if request.needs_ha and machine.ha == "error" and action == "reboot":
        raise ProxmoxError(f"{label} is in HA state error", HA_ERROR_ADVICE)
    if action == "reboot" and machine.ha in ("migrate", "relocate"):
        cause = f"HA is moving {label} to another node"
        raise ProxmoxError(cause, check_later_advice(machine.vm_id))
    if request.needs_ha and machine.ha == "freeze":
        raise ProxmoxError(
            f"HA is disarmed or restarting (state freeze), so nothing would carry out the {request}",
            "Try again in a few minutes. If list_infrastructure says that HA is disarmed, an "
            "administrator must arm it first.",
        )
    # Proxmox resumes a hibernated VM, and one that it has started only to back it up.
    is_for_backup = lock == "backup" and status != "stopped"
    resumes = action == "start" and (lock == "suspended" or is_for_backup)
    if lock and lock != "mounted" and not resumes:
        _refuse_locked(request)
    if machine.trouble and not (action == "stop" or resumes):
        advice = f"If {force_stop_advice(request)}"
        if status == "io-error":
            advice = f'Call list_machines(name="{machine.vm_id}") to see which storage it is.'
        elif status not in (*BROKEN, "shutdown", "prelaunch"):
            resume = f"Run qm resume {machine.vm_id} on {machine.node} first. If that does not help"
            advice = f"{resume} and {force_stop_advice(request)}"
        what = f"{label} is in state {status}: {machine.trouble}."
        parts = [what, disk_use, f"A {action} would not work."]
        raise ProxmoxError(" ".join(filter(None, parts)), advice)


def _refuse_locked(request: PowerRequest) -> None:
    """Raise ProxmoxError that says what holds the machine's lock and, if nothing does, the cure."""
    machine, refused = (
        request.before,
        f"a {action_label(request.action)} is refused until that ends",
    )
    if task := machine.task:
        since = f"its {task.type} has been running since {task.since_time}"
        raise ProxmoxError(f"{machine.label} is locked: {since}, and {refused}")
    locked = f"{machine.label} is locked ({machine.lock})"
    if machine.lock_without_task:
        raise ProxmoxError(f"{locked}, but no task runs on it", unlock_advice(machine))
    raise ProxmoxError(f"{locked}, and {refused}", check_later_advice(machine.vm_id))
