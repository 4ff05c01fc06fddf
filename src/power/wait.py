"""Follow a power action until the machine itself shows the outcome, and say what it is."""

import time
from dataclasses import replace

from ..explanations.start_failures import explain_last_start, explain_start_error
from ..inventory.guest_agent import fetch_addresses
from ..inventory.machines import live_status_endpoint, parse_live_status
from ..models import Machine, PowerResult, ProxmoxError
from ..tasks.failure_reasons import fetch_failure_reason
from ..tasks.task import is_success, task_path
from ..text.formatting import join_truncated
from ..text.sanitize import quote_proxmox, sanitize
from ..transport.api import Api, wait_for_result
from ..transport.endpoint import Endpoint
from ..transport.reader import ClusterReader
from .advice import describe_pending_outcome, failure_advice
from .request import PowerRequest, fetch_later_tasks, fetch_machine

POWER_TIMEOUT = 45.0  # MCP clients commonly give up after 60 s
SETTLE_TIME = 2.0  # seconds: a container that fails to start seems to run for a moment


def wait_for_outcome(api: Api, request: PowerRequest, began: float) -> PowerResult:
    """Wait until the task has ended and the machine itself shows the outcome.

    A VM's reboot task ends when the guest is down, and HA's task when the request is queued.
    What then goes wrong is found in later tasks.
    """
    machine, status, ended, reason = request.before, "", 0.0, ""
    while True:
        machine, status = _fetch_progress(api, request, machine, status)
        seconds = time.monotonic() - began
        if status and request.is_goal_reached(machine, seconds):
            return request.result(machine, _explain_success(api, request, machine, status, seconds))
        if not status:
            ended = seconds
        elif not is_success(status):
            # Somebody's forced stop ends our task at once, and a container seconds later.
            is_stopping = any(
                task.is_running for task in fetch_later_tasks(api, machine, request.task)
            )
            if seconds > ended + SETTLE_TIME and not is_stopping:
                raise _explain_failure(api, request, machine, status, request.task)
        elif machine.managed or request.action == "reboot":
            later = fetch_later_tasks(api, machine, request.task)
            if later and later[0].failed:
                reason = str(later[0].status)
                if machine.ha == "error" or not machine.managed:  # else HA tries again
                    raise _explain_failure(api, request, machine, reason, later[0].upid)
        if seconds > POWER_TIMEOUT:
            return _unfinished_result(api, request, machine, status, reason)
        time.sleep(min(1.0, 0.1 + seconds / 4))


def _fetch_progress(
    api: Api, request: PowerRequest, machine: Machine, status: str
) -> tuple[Machine, str]:
    """GET the machine's state, and the exit status of the task, "" while it runs."""
    reader, state = ClusterReader(api), live_status_endpoint(machine)
    task_status = Endpoint(f"{task_path(request.task)}/status", timeout=5.0)
    reader.prefetch(task_status, state)
    task, row = reader.fetch_dict(task_status), reader.fetch_dict(state)
    if task.get("status") == "stopped":
        status = sanitize(task["exitstatus"])
    if row:
        return parse_live_status(row, machine), status
    # HA may have moved it, or another address in PROXMOX_URL may still reach it.
    found = wait_for_result(api.submit(fetch_machine, api, machine.vm_id), 1.0)
    node = found.node if isinstance(found, Machine) else machine.node
    return replace(machine, node=node, status="unknown"), status


def _explain_success(
    api: Api, request: PowerRequest, after: Machine, status: str, seconds: float
) -> str:
    message = f"{after.label} is {after.status}"
    if request.action == "stop":
        message += ": its power was cut."
    elif is_success(status) and not request.was_in_progress:
        message += f": the {request.action} took {max(1, round(seconds))} s."
    else:  # somebody may have cut its power meanwhile
        message += "."
    if after.status == "running":
        addresses = fetch_addresses(ClusterReader(api), [after], seconds=0.5)[after.vm_id]
        if addresses and isinstance(addresses, tuple):
            message += f" Its address: {join_truncated(addresses)}."
        message += " Its services may need longer."
    message = " ".join([message, *request.notes])
    if status != "OK":
        message += f" {quote_proxmox(fetch_failure_reason(ClusterReader(api), task_path(request.task), status))}."
    return message


def _unfinished_result(
    api: Api, request: PowerRequest, after: Machine, status: str, reason: str
) -> PowerResult:
    """Say what to expect. Raises ProxmoxError if the machine's node does not answer."""
    if after.status == "unknown":
        raise ProxmoxError(
            f"The {request} was sent. But {after.node} does not tell the machine's state now, so the "
            "outcome is unknown",
            "Call list_infrastructure to see what is wrong.",
            lost=True,
        )
    message = f"The {request} is not finished after {POWER_TIMEOUT:.0f} s: it is {after.status}."
    if reason:
        message += f" {quote_proxmox(reason)}."
    outlook = describe_pending_outcome(request, after, task_has_ended=bool(status))
    return request.result(after, f"{message} {outlook}", finished=False)


def _explain_failure(
    api: Api, request: PowerRequest, after: Machine, status: str, upid: str
) -> ProxmoxError:
    reader, why = ClusterReader(api), ""
    reason = fetch_failure_reason(reader, task_path(upid), status)
    if ":hastart:" in upid:  # HA's own task says nothing about the start
        why = explain_last_start(reader, after)
    elif request.goal == "running":
        why = explain_start_error(reader, after, reason)
    cause = " ".join(
        filter(None, [f"The {request} failed. {quote_proxmox(reason)}.", why, *request.notes])
    )
    return ProxmoxError(cause, failure_advice(request, after, status))
