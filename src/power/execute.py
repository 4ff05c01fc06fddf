"""Start, stop, shut down or reboot one machine, and report what became of it.

`switch` reads from top to bottom: look at the machine, refuse what cannot work, send one
request, and follow it.
"""

import time
from collections.abc import Callable

from ..explanations.start_failures import describe_shortages
from ..inventory.guest_config import parse_config
from ..inventory.machines import fetch_running_tasks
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
from .advice import check_later_advice
from .audit import Audit
from .preflight import refuse_if_busy, refuse_if_impossible
from .request import (
    ACTION_BY_TASK_TYPE,
    GOAL_BY_ACTION,
    PowerRequest,
    action_label,
    fetch_live_state,
    fetch_machine,
    fetch_power_tasks,
)
from .wait import wait_for_outcome

FOLLOW_UP_WINDOW = (
    30  # seconds in which HA acts on a request, or a VM starts again after its reboot task
)


def execute_power_action(
    api: Api, node: str, vm_id: int, action: Action, cancelled: Callable[[], bool]
) -> PowerResult:
    """Carry out the action and wait for its outcome, for TIMEOUT at most.

    Sends nothing once `cancelled` returns true. Raises ProxmoxError if the action was refused
    or failed, or if its outcome is unknown.
    """
    began = time.monotonic()
    audit, outcome = Audit(action, vm_id, node), "unknown, because of an unexpected error"
    try:
        request = _prepare_request(api, node, vm_id, action)
        if request.is_no_op and not request.task:
            result = request.result(request.before, _describe_no_op(request.before))
        elif request.was_in_progress:
            audit.write("is under way", request.task)
            result = wait_for_outcome(api, request, began)
            under_way = f"A {action_label(action)} was under way already, so nothing was sent."
            result.message = f"{under_way} {result.message}"
        else:
            if cancelled():
                raise ProxmoxError(f"The {request} was cancelled. Nothing was sent")
            audit.write("is being sent")
            request.task = _post_action(api, request)
            audit.write("is under way", request.task)
            result = wait_for_outcome(api, request, began)
        outcome = result.message
        return result
    except ProxmoxError as error:
        outcome = f"error: {error.cause}"
        raise
    finally:
        audit.close(outcome)


def _prepare_request(api: Api, node: str, vm_id: int, action: Action) -> PowerRequest:
    """Return the order to send, with a task if one does the same already.

    Raises ProxmoxError if it cannot work.
    """
    try:
        machine, row = fetch_live_state(api, fetch_machine(api, vm_id, node))
        request = PowerRequest(action, machine)
        # Its backup shuts it down and starts it again by tasks like ours.
        other = None if machine.lock == "backup" else _fetch_active_task(api, machine)
        if other and ACTION_BY_TASK_TYPE[other.type] == action:
            request.task, request.was_in_progress = other.upid, True
            return request
        if other:
            refuse_if_busy(request, ACTION_BY_TASK_TYPE[other.type])
        if not request.is_no_op:
            if machine.lock:
                reader = ClusterReader(api)
                (request.before,) = fetch_running_tasks(reader, [machine], fetch_history(reader))
            refuse_if_impossible(request, _describe_disk_idle_time(api, row))
            if action == "reboot" and not connect_to_quorate_node(api):
                raise ProxmoxError(
                    f"The cluster has no quorum, so {machine.label} would go down and stay down",
                    "Call list_infrastructure to see which nodes are missing.",
                )
            if request.goal == "running":
                request.notes = _explain_start_effects(api, request)
        return request
    except ProxmoxError as error:
        cause = f"{error.cause} Nothing was sent"
        raise ProxmoxError(cause, error.advice or check_later_advice(vm_id), error.status) from None


def _describe_disk_idle_time(api: Api, row: Row) -> str:
    """Say since when a VM has used no disk: in state io-error, that is when QEMU froze it."""
    disks = row.get("blockstat", {}).values()
    idle = [disk["idle_time_ns"] / 1e9 for disk in disks if "idle_time_ns" in disk]
    if not idle:
        return ""
    times = ClusterReader(api).times
    return f"It has used no disk since {times.format_with_age(times.now - min(idle))}."


def _explain_start_effects(api: Api, request: PowerRequest) -> list[str]:
    """GET {machine}/pending and cluster/resources: say what a start changes, and what it meets."""
    machine = request.before
    reader, pending = ClusterReader(api, DETAIL_TIMEOUT), Endpoint(f"{machine.path}/pending")
    reader.prefetch(pending, RESOURCES)
    options, resources = reader.fetch_list(pending), reader.fetch_list(RESOURCES)
    notes = []
    changes = [row["key"] for row in options if "pending" in row or "delete" in row]
    if changes and not machine.lock:  # a hibernated VM goes on as it was
        names = join_truncated(sanitize(key, 40) for key in changes)
        notes.append(f"Its start applies pending changes: {names}.")
    if request.action == "start":
        config = {row["key"]: row.get("pending", row.get("value")) for row in options}
        notes += describe_shortages(machine, parse_config(config).storages, resources)
    return notes


def _fetch_active_task(api: Api, machine: Machine) -> Task | None:
    """Return the power task that runs on the machine, or that Proxmox will act on soon."""
    tasks = fetch_power_tasks(api, machine)
    if running := [task for task in tasks if task.is_running]:
        return running[0]
    if not tasks or tasks[0].status != "OK":
        return None
    # A VM's reboot task ends when it is down, and HA's when it has queued the request.
    last = tasks[0]
    is_recent = abs(api.now - last.end_time) < FOLLOW_UP_WINDOW
    is_done = last.type not in ("qmreboot", "hastart", "hastop")
    is_done = is_done or GOAL_BY_ACTION[ACTION_BY_TASK_TYPE[last.type]] == machine.status
    return last if is_recent and not is_done else None


def _describe_no_op(machine: Machine) -> str:
    message = f"{machine.label} is already {machine.status}. Nothing was sent."
    if machine.status == "stopped" and machine.ha in ("started", "migrate", "relocate"):
        message += " But HA may start it again: Datacenter > HA says that it should run."
    if machine.status == "stopped" and machine.lock == "backup":
        message += " But its backup may start it again."
    return message


def _post_action(api: Api, request: PowerRequest) -> str:
    """POST the action once, and return the task's UPID."""
    machine, path = request.before, f"{request.before.path}/status/{request.action}"
    try:
        if request.action == "stop" and not machine.managed:
            return _post_forced_stop(api, path)
        return str(api.post(path))
    except ProxmoxError as error:
        if not error.lost:
            cause = f"Proxmox did not carry out the {request}. {error.cause}"
            advice = error.advice or check_later_advice(machine.vm_id)
            raise ProxmoxError(cause, advice, error.status) from None
        raise ProxmoxError(
            f"The answer to the {request} was lost, so its outcome is unknown: Proxmox may still "
            f"carry it out. {error.cause}",
            f'Call list_machines(name="{machine.vm_id}") before you try again.',
            error.status,
            lost=True,
        ) from None


def _post_forced_stop(api: Api, path: str) -> str:
    """POST a forced stop, which also ends a shutdown that holds the machine's lock."""
    try:
        return str(api.post(path, **{"overrule-shutdown": 1}))
    except ProxmoxError as error:
        if error.status != 400:  # Proxmox VE before 8.2: nothing was done
            raise
        return str(api.post(path))
