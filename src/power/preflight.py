"""Refuse power actions that cannot work or would start a duplicate, before anything is sent.

If an error has no advice, the caller advises checking the machine again in a minute.
"""

from ..cluster.guests.machines import fetch_machines_with_tasks
from ..cluster.guests.saved_memory import SAVING_LOCK, is_memory_current, is_memory_in_use
from ..cluster.history.migrated_copies import (
    fetch_remote_migration,
    find_migration_without_move,
    probe_local_migration,
    probe_migration_unread,
)
from ..cluster.history.running_tasks import TASK_GRACE_PERIOD, probe_task_controls_power
from ..cluster.tasks.task_lists import TaskHistory, fetch_history
from ..diagnostics.explanations.machines import (
    describe_migrated_copies,
    describe_qemu_state,
    format_qemu_state,
    format_unlock_advice,
)
from ..models import BROKEN, HIBERNATION_LOCK, Action, Machine, ProxmoxError
from ..text.formatting import join_present
from ..text.sanitize import quote
from ..transport.quorum import fetch_membership
from ..transport.reader import ClusterReader
from .advice import BUSY_HA_NOTE, HA_ERROR_ADVICE, advise_forced_stop, describe_stopped_state
from .hibernation import IF_STILL_RUNNING, build_saved_memory_error, describe_unread_configuration
from .request import ACTION_BY_TASK_TYPE, HA_STOPPING_STATES, PowerRequest, format_action


def refuse_if_busy(request: PowerRequest, active_action: Action) -> None:
    """Raise ProxmoxError to refuse a request while `active_action` is in progress.

    A forced stop is sent during a shutdown, and during a reboot whose guest has not shut down yet.
    Without HA, it aborts a shutdown, but has to wait for the lock that a reboot holds.
    """
    machine = request.before
    if machine.ha == "stopped":  # HA can repeat its shutdown without end
        refuse_if_ha_is_stopping(request)
    is_interruptible = active_action == "shutdown" or (
        active_action == "reboot" and machine.status != "stopped"
    )
    if request.action == "stop" and is_interruptible:
        return
    raise ProxmoxError(
        f"A {format_action(active_action)} of {machine.label} was already in progress"
    )


def refuse_if_ha_is_stopping(request: PowerRequest) -> None:
    """Raise ProxmoxError to refuse the start or reboot of a running guest that HA is stopping."""
    machine = request.before
    if request.target_status == machine.status == "running" and machine.ha in HA_STOPPING_STATES:
        outlook = describe_stopped_state(request, machine) or BUSY_HA_NOTE
        advice = "If the machine should run, call start_machine once it is off."
        if machine.ha == "stopped" and machine.type == "lxc":
            advice = (
                "If it should keep running instead, an administrator can set its HA state to "
                "started in Datacenter > HA."
            )
        raise ProxmoxError(
            f"{machine.label} is still running, but HA is stopping it (HA state {machine.ha})",
            f"{outlook} {advice}",
        )


def build_ha_reboot_error(machine: Machine) -> ProxmoxError:
    """Return the error for the forced stop of an HA-managed machine during its reboot."""
    return ProxmoxError(
        f"A reboot of {machine.label} is in progress and holds its lock. HA's forced stop would "
        "fail on that lock, and put the machine into HA state error",
        "Try again when the reboot's task has ended, which can take 10 minutes or more, or ask an "
        "administrator to stop that task in Proxmox first.",
    )


def refuse_if_impossible(request: PowerRequest) -> None:
    """Raise ProxmoxError if the action cannot work in the machine's current state.

    Details that only explain a refusal are fetched after the decision, so that they never delay an
    action.
    """
    api = request.reader.api
    reader = ClusterReader(api)
    action = request.action
    machine = request.before
    if machine.template:
        cause = f"{machine.label} is a template and cannot run"
        raise ProxmoxError(cause, "Clone the template in Proxmox to get a machine.")
    _refuse_if_migrated_copy(reader, request)
    is_hibernated = is_memory_current(machine, request.earlier_tasks)
    if machine.lock == HIBERNATION_LOCK and not is_hibernated:
        if is_memory_in_use(machine, request.earlier_tasks, api.now):
            raise _explain_lock(reader, request)
        raise build_saved_memory_error(request)
    if action == "reboot" and is_hibernated:
        cause = f"{machine.label} is off and locked as hibernated, so it cannot be rebooted"
        raise ProxmoxError(cause, "Call start_machine to resume it.")
    if action == "reboot" and machine.status == "stopped":
        cause = f"{machine.label} is stopped, so it cannot be rebooted"
        raise ProxmoxError(cause, "Call start_machine instead.")
    _refuse_if_blocked_by_ha(request)
    if is_hibernated:
        return  # a start removes the lock
    if action == "start" and machine.lock == "backup" and machine.status != "stopped":
        return  # a start resumes a VM that Proxmox has started only to back it up
    if machine.lock and machine.lock != "mounted":
        raise _explain_lock(reader, request)
    if machine.is_halted and action != "stop":
        raise _explain_halted_guest(request)
    if action == "reboot" and fetch_membership(api).is_quorate is False:
        raise ProxmoxError(
            f"The cluster has no quorum, so {machine.label} would shut down and stay off",
            "Call list_infrastructure to see which nodes are missing.",
        )


def describe_open_checks(request: PowerRequest) -> str:
    """Say what is unknown about an action that was not refused, or return ""."""
    memory_note = describe_unread_configuration(request)
    if request.has_read_tasks or request.before.lock == "backup":  # which needs no tasks
        return memory_note
    subject = "whether another action was in progress"
    if request.action == "start":
        subject += ", or whether it is the copy that a migration to another cluster has left"
    task_note = f"Not checked, because the machine's tasks could not be read: {subject}."
    return join_present(memory_note, task_note, separator=" ")


def _refuse_if_migrated_copy(reader: ClusterReader, request: PowerRequest) -> None:
    migration = find_migration_without_move(request.before, request.earlier_tasks[::-1])
    if not (migration or request.before.lock == "migrate"):
        return
    if migration and probe_local_migration(reader, request.before, migration):
        return  # the machine has come back, so no node's task list is needed
    machine, history = _fetch_machine_and_history(reader, request.before)
    if fetch_remote_migration(history, machine):
        raise ProxmoxError(
            describe_migrated_copies(machine),
            "Ask the user to check the machine on the other cluster.",
        )
    lacks_tasks = migration and _may_be_copy(machine) and machine.node not in history.indexes
    if lacks_tasks or probe_migration_unread(history, machine):
        raise ProxmoxError(
            "A task list or log did not arrive, so it is unknown whether the last migration of "
            f"{machine.label} went to another cluster",
            "Try again in a minute.",
        )


def _may_be_copy(machine: Machine) -> bool:
    return not machine.runs and machine.lock in (None, "migrate", "mounted")


def _fetch_machine_and_history(
    reader: ClusterReader, machine: Machine
) -> tuple[Machine, TaskHistory]:
    """Return a machine with its running task. Only a possible copy needs the older tasks."""
    reader.fetch_nodes()  # so that no request goes to an offline node
    history = fetch_history(reader, reader.online if _may_be_copy(machine) else ())
    (machine,) = fetch_machines_with_tasks(reader, [machine], history)
    return machine, history


def _refuse_if_blocked_by_ha(request: PowerRequest) -> None:
    machine = request.before
    if request.is_handled_by_ha and machine.ha == "error" and request.action == "reboot":
        raise ProxmoxError(f"{machine.label} is in HA state error", HA_ERROR_ADVICE)
    if request.action == "reboot" and machine.ha in ("migrate", "relocate"):
        raise ProxmoxError(f"HA is moving {machine.label} to another node")
    is_rebooting = any(
        task.is_running and ACTION_BY_TASK_TYPE.get(task.type) == "reboot"
        for task in request.earlier_tasks
    )
    if request.action == "stop" and machine.managed and is_rebooting:
        raise build_ha_reboot_error(machine)
    if request.is_handled_by_ha and machine.ha == "freeze":
        raise ProxmoxError(
            f"{machine.label} is in HA state freeze: HA is disarmed or restarting, and would not "
            f"carry out the {format_action(request.action)}",
            "Try again in a few minutes. If list_infrastructure says that HA is disarmed, an "
            "administrator must arm it first.",
        )


def _explain_lock(reader: ClusterReader, request: PowerRequest) -> ProxmoxError:
    """Return an error that names the task holding the lock, or explains how to remove it."""
    machine, history = _fetch_machine_and_history(reader, request.before)
    refusal = f"A {format_action(request.action)} is not possible until the lock is released"
    if task := machine.task:
        holder = f"its {task.type}, which has been running since {task.since_time}"
        cause = f"{machine.label} is locked by {holder}. {refusal}"
        is_new = task.since > reader.now - TASK_GRACE_PERIOD
        if is_new or probe_task_controls_power(history, machine):
            return ProxmoxError(cause)
        return ProxmoxError(cause, "Ask the user to check that task's log in Proxmox.")
    locked = f"{machine.label} has the lock {quote(str(machine.lock))}"
    # A hibernation may have ended since its lock was read.
    is_in_use = is_memory_in_use(machine, request.earlier_tasks, reader.now)
    if machine.lock_without_task and not is_in_use:
        condition = IF_STILL_RUNNING if machine.lock == SAVING_LOCK and machine.runs else ""
        advice = format_unlock_advice(history, machine, condition=condition)
        return ProxmoxError(f"{locked}, but no task is running", advice)
    return ProxmoxError(f"{locked}. {refusal}")


def _explain_halted_guest(request: PowerRequest) -> ProxmoxError:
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
    cause = (
        f"{machine.label} is {format_qemu_state(machine.status)}, so a {request.action} would not "
        f"work. {describe_qemu_state(machine.status)}"
    )
    return ProxmoxError(cause, advice)
