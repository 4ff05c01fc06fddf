"""Start, stop, shut down or reboot one machine, and report what became of it.

`switch` reads from top to bottom: look at the machine, refuse what cannot work, send one
request, and follow it.
"""

import time
from collections.abc import Callable

from ..explanations.start_failures import find_shortages
from ..inventory.guest_config import read_configuration
from ..inventory.machines import add_tasks
from ..models import Action, Machine, PowerResult, ProxmoxError
from ..tasks.history import read_history
from ..tasks.task import Task
from ..text.formatting import some_of
from ..text.sanitize import clean
from ..text.times import write_past
from ..transport.api import Api
from ..transport.endpoint import DETAIL_TIMEOUT, Source
from ..transport.endpoints import RESOURCES
from ..transport.failover import find_quorum
from ..transport.reader import View
from ..transport.values import Row
from .advice import look_later, refuse_during, refuse_what_cannot_work
from .audit import Audit
from .request import GOALS, TASKS, Order, find_machine, get_state, name_of, power_tasks
from .wait import follow

FOLLOWS = 30  # seconds in which HA acts on a request, or a VM starts again after its reboot task


def switch(
    api: Api, node: str, vm_id: int, action: Action, cancelled: Callable[[], bool]
) -> PowerResult:
    """Carry out the action and wait for its outcome, for TIMEOUT at most.

    Sends nothing once `cancelled` returns true. Raises ProxmoxError if the action was refused
    or failed, or if its outcome is unknown.
    """
    began = time.monotonic()
    audit, outcome = Audit(action, vm_id, node), "unknown, because of an unexpected error"
    try:
        order = _prepare(api, node, vm_id, action)
        if order.is_needless and not order.task:
            result = order.result(order.before, _nothing_to_do(order.before))
        elif order.is_joined:
            audit.write("is under way", order.task)
            result = follow(api, order, began)
            under_way = f"A {name_of(action)} was under way already, so nothing was sent."
            result.message = f"{under_way} {result.message}"
        else:
            if cancelled():
                raise ProxmoxError(f"The {order} was cancelled. Nothing was sent")
            audit.write("is being sent")
            order.task = _send(api, order)
            audit.write("is under way", order.task)
            result = follow(api, order, began)
        outcome = result.message
        return result
    except ProxmoxError as error:
        outcome = f"error: {error.cause}"
        raise
    finally:
        audit.close(outcome)


def _prepare(api: Api, node: str, vm_id: int, action: Action) -> Order:
    """Return the order to send, with a task if one does the same already.

    Raises ProxmoxError if it cannot work.
    """
    try:
        machine, row = get_state(api, find_machine(api, vm_id, node))
        order = Order(action, machine)
        # Its backup shuts it down and starts it again by tasks like ours.
        other = None if machine.lock == "backup" else _under_way(api, machine)
        if other and TASKS[other.type] == action:
            order.task, order.is_joined = other.upid, True
            return order
        if other:
            refuse_during(order, TASKS[other.type])
        if not order.is_needless:
            if machine.lock:
                view = View(api)
                add_tasks(view, [machine], read_history(view))
            refuse_what_cannot_work(order, _disk_use(api, row))
            if action == "reboot" and not find_quorum(api):
                raise ProxmoxError(
                    f"The cluster has no quorum, so {machine.label} would go down and stay down",
                    "Call list_infrastructure to see which nodes are missing.",
                )
            if order.goal == "running":
                order.notes = _look_ahead(api, order)
        return order
    except ProxmoxError as error:
        cause = f"{error.cause} Nothing was sent"
        raise ProxmoxError(cause, error.advice or look_later(vm_id), error.status) from None


def _disk_use(api: Api, row: Row) -> str:
    """Say since when a VM has used no disk: in state io-error, that is when QEMU froze it."""
    disks = row.get("blockstat", {}).values()
    idle = [disk["idle_time_ns"] / 1e9 for disk in disks if "idle_time_ns" in disk]
    return f"It has used no disk since {write_past(api.now - min(idle), api.now)}." if idle else ""


def _look_ahead(api: Api, order: Order) -> list[str]:
    """GET {machine}/pending and cluster/resources: say what a start changes, and what it meets."""
    machine = order.before
    view, pending = View(api, DETAIL_TIMEOUT), Source(f"{machine.path}/pending")
    view.ask(pending, RESOURCES)
    options, resources = view.rows(pending), view.rows(RESOURCES)
    notes = []
    changes = [row["key"] for row in options if "pending" in row or "delete" in row]
    if changes and not machine.lock:  # a hibernated VM goes on as it was
        names = some_of(clean(key, 40) for key in changes)
        notes.append(f"Its start applies pending changes: {names}.")
    if order.action == "start":
        config = {row["key"]: row.get("pending", row.get("value")) for row in options}
        notes += find_shortages(machine, read_configuration(config).storages, resources)
    return notes


def _under_way(api: Api, machine: Machine) -> Task | None:
    """Return the power task that runs on the machine, or that Proxmox will act on soon."""
    tasks = power_tasks(api, machine)
    if running := [task for task in tasks if task.runs]:
        return running[0]
    if not tasks or tasks[0].status != "OK":
        return None
    # A VM's reboot task ends when it is down, and HA's when it has queued the request.
    last = tasks[0]
    is_recent = abs(api.now - last.ended) < FOLLOWS
    is_done = last.type not in ("qmreboot", "hastart", "hastop")
    is_done = is_done or GOALS[TASKS[last.type]] == machine.status
    return last if is_recent and not is_done else None


def _nothing_to_do(machine: Machine) -> str:
    message = f"{machine.label} is already {machine.status}. Nothing was sent."
    if machine.status == "stopped" and machine.ha in ("started", "migrate", "relocate"):
        message += " But HA may start it again: Datacenter > HA says that it should run."
    if machine.status == "stopped" and machine.lock == "backup":
        message += " But its backup may start it again."
    return message


def _send(api: Api, order: Order) -> str:
    """POST the action once, and return the task's UPID."""
    machine, path = order.before, f"{order.before.path}/status/{order.action}"
    try:
        if order.action == "stop" and not machine.managed:
            return _post_stop(api, path)
        return str(api.post(path))
    except ProxmoxError as error:
        if not error.lost:
            cause = f"Proxmox did not carry out the {order}. {error.cause}"
            advice = error.advice or look_later(machine.vm_id)
            raise ProxmoxError(cause, advice, error.status) from None
        raise ProxmoxError(
            f"The answer to the {order} was lost, so its outcome is unknown: Proxmox may still "
            f"carry it out. {error.cause}",
            f'Call list_machines(name="{machine.vm_id}") before you try again.',
            error.status,
            lost=True,
        ) from None


def _post_stop(api: Api, path: str) -> str:
    """POST a forced stop, which also ends a shutdown that holds the machine's lock."""
    try:
        return str(api.post(path, **{"overrule-shutdown": 1}))
    except ProxmoxError as error:
        if error.status != 400:  # Proxmox VE before 8.2: nothing was done
            raise
        return str(api.post(path))
