"""Start, stop, shut down or reboot one machine, and report the outcome.

The steps are: fetch the machine's state, refuse an action that cannot work, send one POST, and
wait for the result.
"""

import time
from collections.abc import Callable
from dataclasses import replace
from typing import TypedDict

from ..explanations.start_failures import describe_resource_shortages
from ..inventory.guest_config import parse_config
from ..inventory.machines import fetch_machines_with_tasks
from ..models import Action, Machine, PowerResult, ProxmoxError
from ..tasks.history import fetch_history
from ..tasks.task import Task
from ..text.formatting import join_truncated
from ..text.sanitize import sanitize
from ..transport.api import Api
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.endpoints import RESOURCES
from ..transport.failover import connect_to_quorate_node
from ..transport.reader import ClusterReader
from ..transport.values import Row
from .advice import advise_checking_later
from .audit import PowerActionAudit
from .preflight import refuse_if_busy, refuse_if_impossible
from .request import (
    ACTION_BY_TASK_TYPE,
    TARGET_STATUS_BY_ACTION,
    PowerRequest,
    fetch_live_state,
    fetch_machine,
    fetch_power_tasks,
    format_action,
)
from .wait import wait_for_outcome

# These tasks end before their action is complete: a VM's reboot task when the guest is down, and
# an HA task when the request is queued.
TASK_TYPES_WITH_FOLLOW_UP = ("qmreboot", "hastart", "hastop")
FOLLOW_UP_WINDOW = 30  # seconds within which Proxmox continues after such a task


class PendingOption(TypedDict, total=False):
    """A row of {machine}/pending: a configuration option with its current and pending values."""

    key: str
    value: str | int
    pending: str | int
    delete: int


def execute_power_action(
    api: Api, node: str, vm_id: int, action: Action, cancelled: Callable[[], bool]
) -> PowerResult:
    """Carry out the action, and wait up to POWER_TIMEOUT for its outcome.

    Nothing is sent once `cancelled` returns True. Raises ProxmoxError if the action is refused or
    fails, or if its outcome is unknown.
    """
    start_time = time.monotonic()
    audit = PowerActionAudit(action, vm_id, node)
    outcome = "unknown: an unexpected error occurred"
    try:
        request = _prepare_request(api, node, vm_id, action)
        if request.was_in_progress:
            audit.write("in progress", request.task)
            result = wait_for_outcome(api, request, start_time)
            note = f"A {format_action(action)} was already in progress, so nothing was sent."
            result.message = f"{note} {result.message}"
        elif request.is_no_op:
            result = request.build_result(request.before, _describe_no_op(request.before))
        else:
            if cancelled():
                raise ProxmoxError(f"The {request} was cancelled. Nothing was sent")
            audit.write("sending request")
            request.task = _post_action(api, request)
            audit.write("in progress", request.task)
            result = wait_for_outcome(api, request, start_time)
        outcome = result.message
        return result
    except ProxmoxError as error:
        outcome = f"error: {error.cause}"
        raise
    finally:
        audit.close(outcome)


def _prepare_request(api: Api, node: str, vm_id: int, action: Action) -> PowerRequest:
    """Validate a power action and build its PowerRequest.

    If the same action is already in progress, the PowerRequest refers to the existing task. Raises
    ProxmoxError if the action cannot work.
    """
    try:
        machine, live_status = fetch_live_state(api, fetch_machine(api, vm_id, node))
        request = PowerRequest(action, machine)
        # A backup runs its own shutdown and start tasks, which look like a user's.
        active_task = None if machine.lock == "backup" else _fetch_active_task(api, machine)
        if active_task and ACTION_BY_TASK_TYPE[active_task.type] == action:
            return replace(request, task=active_task.upid, was_in_progress=True)
        if active_task:
            refuse_if_busy(request, ACTION_BY_TASK_TYPE[active_task.type])
        if request.is_no_op:
            return request
        if machine.lock:
            reader = ClusterReader(api)
            (request.before,) = fetch_machines_with_tasks(reader, [machine], fetch_history(reader))
        refuse_if_impossible(request, _describe_disk_idle_time(api, live_status))
        if action == "reboot" and not connect_to_quorate_node(api):
            raise ProxmoxError(
                f"The cluster has no quorum, so {machine.label} would shut down and stay off",
                "Call list_infrastructure to see which nodes are missing.",
            )
        if request.target_status == "running":
            request.notes = _explain_start_effects(api, request)
        return request
    except ProxmoxError as error:
        cause = f"{error.cause} Nothing was sent"
        raise ProxmoxError(
            cause, error.advice or advise_checking_later(vm_id), error.status
        ) from None


def _describe_disk_idle_time(api: Api, live_status: Row) -> str:
    """Describe when a VM last accessed a disk.

    For a VM in state io-error, this is the time at which QEMU froze the VM.
    """
    disks = live_status.get("blockstat", {}).values()
    idle_seconds = [disk["idle_time_ns"] / 1e9 for disk in disks if "idle_time_ns" in disk]
    if not idle_seconds:
        return ""
    times = ClusterReader(api).times
    return f"The last disk access was {times.format_when(times.now - min(idle_seconds))}."


def _explain_start_effects(api: Api, request: PowerRequest) -> list[str]:
    """Return notes on starting a machine: pending configuration changes and resource shortages."""
    machine = request.before
    reader = ClusterReader(api, DETAIL_TIMEOUT)
    pending: Endpoint[list[PendingOption]] = Endpoint(f"{machine.path}/pending")
    reader.prefetch(pending, RESOURCES)
    options = reader.fetch_list(pending)
    resources = reader.fetch_list(RESOURCES)
    notes = []
    changed_keys = [row["key"] for row in options if "pending" in row or "delete" in row]
    if changed_keys and not machine.lock:  # a hibernated VM resumes with its old configuration
        names = join_truncated(sanitize(key, 40) for key in changed_keys)
        notes.append(f"Pending changes take effect when the machine starts: {names}.")
    if request.action == "start":
        config = {row["key"]: row.get("pending", row.get("value")) for row in options}
        notes += describe_resource_shortages(machine, parse_config(config).storages, resources)
    return notes


def _fetch_active_task(api: Api, machine: Machine) -> Task | None:
    """Return the task of the power action that is in progress on the machine, if any.

    The task itself may already have ended. For example, a VM's reboot task ends before the VM
    starts again.
    """
    tasks = fetch_power_tasks(api, machine)
    if running := [task for task in tasks if task.is_running]:
        return running[0]
    if not tasks:
        return None
    latest = tasks[0]
    if latest.status != "OK" or latest.type not in TASK_TYPES_WITH_FOLLOW_UP:
        return None
    is_recent = abs(api.now - latest.end_time) < FOLLOW_UP_WINDOW
    target_status = TARGET_STATUS_BY_ACTION[ACTION_BY_TASK_TYPE[latest.type]]
    return latest if is_recent and machine.status != target_status else None


def _describe_no_op(machine: Machine) -> str:
    message = f"{machine.label} is already {machine.status}. Nothing was sent."
    if machine.status == "stopped" and machine.ha in ("started", "migrate", "relocate"):
        message += " HA may start the machine again: Datacenter > HA says that it should run."
    if machine.status == "stopped" and machine.lock == "backup":
        message += " A backup is in progress and may start the machine again."
    return message


def _post_action(api: Api, request: PowerRequest) -> str:
    """POST the action once, and return the task's UPID."""
    machine = request.before
    path = f"{machine.path}/status/{request.action}"
    try:
        if request.action == "stop" and not machine.managed:
            return _post_forced_stop(api, path)
        return str(api.post(path))
    except ProxmoxError as error:
        if not error.lost:
            cause = f"Proxmox did not carry out the {request}. {error.cause}"
            advice = error.advice or advise_checking_later(machine.vm_id)
            raise ProxmoxError(cause, advice, error.status) from None
        raise ProxmoxError(
            f"The response to the {request} was lost, so the outcome is unknown: Proxmox may "
            f"still carry it out. {error.cause}",
            f'Call list_machines(name="{machine.vm_id}") before you try again.',
            error.status,
            lost=True,
        ) from None


def _post_forced_stop(api: Api, path: str) -> str:
    """POST a forced stop that also aborts any shutdown task holding the machine's lock."""
    try:
        return str(api.post(path, **{"overrule-shutdown": 1}))
    except ProxmoxError as error:
        # Before Proxmox VE 8.2, the parameter is rejected with HTTP 400 and nothing is done.
        if error.status != 400:
            raise
        return str(api.post(path))
