"""Follow a power action until the machine itself shows the outcome, and say what it is."""

import time
from dataclasses import replace

from ..explanations.start_failures import explain_last_start, explain_reason
from ..inventory.guest_agent import ask_addresses
from ..inventory.machines import read_state, state_of
from ..models import Machine, PowerResult, ProxmoxError
from ..tasks.failure_reasons import get_reason
from ..tasks.task import succeeded, task_path
from ..text.formatting import some_of
from ..text.sanitize import clean, says
from ..transport.api import Api, wait_for
from ..transport.endpoint import Source
from ..transport.reader import View
from .advice import expect, next_step
from .request import Order, find_machine, later_tasks

TIMEOUT = 45.0  # MCP clients commonly give up after 60 s
SETTLES = 2.0  # seconds: a container that fails to start seems to run for a moment


def follow(api: Api, order: Order, began: float) -> PowerResult:
    """Wait until the task has ended and the machine itself shows the outcome.

    A VM's reboot task ends when the guest is down, and HA's task when the request is queued.
    What then goes wrong is found in later tasks.
    """
    machine, status, ended, reason = order.before, "", 0.0, ""
    while True:
        machine, status = _look(api, order, machine, status)
        seconds = time.monotonic() - began
        if status and order.is_reached(machine, seconds):
            return order.result(machine, _success(api, order, machine, status, seconds))
        if not status:
            ended = seconds
        elif not succeeded(status):
            # Somebody's forced stop ends our task at once, and a container seconds later.
            is_stopping = any(task.runs for task in later_tasks(api, machine, order.task))
            if seconds > ended + SETTLES and not is_stopping:
                raise _failure(api, order, machine, status, order.task)
        elif machine.managed or order.action == "reboot":
            later = later_tasks(api, machine, order.task)
            if later and later[0].failed:
                reason = str(later[0].status)
                if machine.ha == "error" or not machine.managed:  # else HA tries again
                    raise _failure(api, order, machine, reason, later[0].upid)
        if seconds > TIMEOUT:
            return _unfinished(api, order, machine, status, reason)
        time.sleep(min(1.0, 0.1 + seconds / 4))


def _look(api: Api, order: Order, machine: Machine, status: str) -> tuple[Machine, str]:
    """GET the machine's state, and the exit status of the task, "" while it runs."""
    view, state = View(api), state_of(machine)
    task_status = Source(f"{task_path(order.task)}/status", seconds=5.0)
    view.ask(task_status, state)
    task, row = view.row(task_status), view.row(state)
    if task.get("status") == "stopped":
        status = clean(task["exitstatus"])
    if row:
        return read_state(row, machine), status
    # HA may have moved it, or another address in PROXMOX_URL may still reach it.
    found = wait_for(api.submit(find_machine, api, machine.vm_id), 1.0)
    node = found.node if isinstance(found, Machine) else machine.node
    return replace(machine, node=node, status="unknown"), status


def _success(api: Api, order: Order, after: Machine, status: str, seconds: float) -> str:
    message = f"{after.label} is {after.status}"
    if order.action == "stop":
        message += ": its power was cut."
    elif succeeded(status) and not order.is_joined:
        message += f": the {order.action} took {max(1, round(seconds))} s."
    else:  # somebody may have cut its power meanwhile
        message += "."
    if after.status == "running":
        addresses = ask_addresses(View(api), [after], seconds=0.5)[after.vm_id]
        if addresses and isinstance(addresses, tuple):
            message += f" Its address: {some_of(addresses)}."
        message += " Its services may need longer."
    message = " ".join([message, *order.notes])
    if status != "OK":
        message += f" {says(get_reason(View(api), task_path(order.task), status))}."
    return message


def _unfinished(api: Api, order: Order, after: Machine, status: str, reason: str) -> PowerResult:
    """Say what to expect. Raises ProxmoxError if the machine's node does not answer."""
    if after.status == "unknown":
        raise ProxmoxError(
            f"The {order} was sent. But {after.node} does not tell the machine's state now, so the "
            "outcome is unknown",
            "Call list_infrastructure to see what is wrong.",
            lost=True,
        )
    message = f"The {order} is not finished after {TIMEOUT:.0f} s: it is {after.status}."
    if reason:
        message += f" {says(reason)}."
    outlook = expect(order, after, task_has_ended=bool(status))
    return order.result(after, f"{message} {outlook}", finished=False)


def _failure(api: Api, order: Order, after: Machine, status: str, upid: str) -> ProxmoxError:
    view, why = View(api), ""
    reason = get_reason(view, task_path(upid), status)
    if ":hastart:" in upid:  # HA's own task says nothing about the start
        why = explain_last_start(view, after)
    elif order.goal == "running":
        why = explain_reason(view, after, reason)
    cause = " ".join(filter(None, [f"The {order} failed. {says(reason)}.", why, *order.notes]))
    return ProxmoxError(cause, next_step(order, after, status))
