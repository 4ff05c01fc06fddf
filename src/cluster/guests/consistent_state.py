"""Machines and tasks that agree with each other, although they were read at different moments.

A status is *outdated* if the guest's last successful start, stop, pause or resume on its node
leaves another one, and pvestatd's report is not newer than that task. A current guest list shows
whether a process exists, but not QEMU's state. It therefore settles only that a guest is stopped,
or is running after a stop. An outdated status is read again, and is unknown without a response.
A VM's response counts only if its QEMU has responded too, or if it reveals an unexpected process.

A state is *unexplained* if it looks like a crash or a stale lock. An action between two responses
can cause that, so the tasks are read again, and so is the status just after a task.

Known limits:

- Only guests whose list the call has requested can be outdated.
- A report whose age cannot be read counts as five minutes old. Without Sys.Audit, a VM that froze
  just after its start is therefore unknown if its status hangs.
- A status's timeout includes its wait in the node's queue of two. Behind two slow statuses, the
  node's other outdated guests are therefore unknown, and its unexplained ones keep their state.
- Each call has its own queues, so overlapping lists can still delay a power action.
- After a wait for a hung node, the statuses and a busy node's ended tasks have only the reader's
  grace of one second.
"""

from collections.abc import Collection
from dataclasses import replace

from ...models import Machine, ProxmoxError
from ...text.times import MINUTE
from ...transport.errors import build_timeout_error, is_unanswered
from ...transport.pvestatd import REPORT_INTERVAL, REPORT_LIFETIME
from ...transport.reader import OPTIONAL_NODE_STATUS, ClusterReader
from ...transport.values import parse_int
from ..history.running_tasks import MAX_STATUS_AGE, probe_runs_only_for_backup
from ..history.runs import Ending, fetch_runs
from ..parsing import GuestStatus
from ..tasks.task import Task
from ..tasks.task_lists import (
    CLUSTER_TASKS,
    TYPES_LEAVING_MACHINE_RUNNING,
    TYPES_LEAVING_MACHINE_STOPPED,
    TaskHistory,
    fetch_history,
    fetch_later_tasks,
    once_per_call,
)
from .machines import (
    STATUS_GAP_LABEL,
    build_live_status_endpoint,
    fetch_machines_with_tasks,
    find_guest_list,
    is_qemu_silent,
    parse_live_status,
)

type Statuses = dict[int, GuestStatus | ProxmoxError]  # by vm_id

STATUS_AFTER_TASK = {
    **dict.fromkeys(TYPES_LEAVING_MACHINE_RUNNING, "running"),
    **dict.fromkeys(TYPES_LEAVING_MACHINE_STOPPED, "stopped"),
    "qmpause": "paused",
}


def fetch_machines_and_history(
    reader: ClusterReader,
    machines: list[Machine],
    examined_ids: Collection[int],
    nodes: Collection[str],
    horizon: float,
    excluded_ids: Collection[int] = (),
) -> tuple[list[Machine], TaskHistory]:
    """Fetch the tasks of the `nodes`, and return the corrected machines with their running tasks.

    Only the examined machines are checked for an unexplained state. An excluded machine costs no
    request, so it is unknown if its status is outdated.
    """
    # The check for a crash needs these nodes' boot times. The waits for hung nodes must not add up.
    suspects = (m for m in machines if m.vm_id in examined_ids and _may_have_crashed(m))
    reader.prefetch(OPTIONAL_NODE_STATUS, nodes={m.node for m in suspects}.intersection(nodes))
    history = fetch_history(reader, nodes, horizon)
    result = fetch_machines_with_tasks(reader, machines, history)
    if any(_probe_doubtful(history, m) for m in result if m.vm_id in examined_ids):
        later_tasks = reader.derive(fetch_later_tasks)
        if later_tasks != reader.fetch_list(CLUSTER_TASKS):
            history = fetch_history(reader, nodes, horizon, later_tasks)
            result = fetch_machines_with_tasks(reader, machines, history)
    return _correct_statuses(history, result, examined_ids, excluded_ids), history


def _probe_doubtful(history: TaskHistory, machine: Machine) -> bool:
    return (
        _probe_unexplained(history, machine)
        or _probe_stopped_without_runs(history, machine)
        or probe_outdated(history, machine)
    )


def _correct_statuses(
    history: TaskHistory,
    machines: list[Machine],
    examined_ids: Collection[int],
    excluded_ids: Collection[int],
) -> list[Machine]:
    """Read each status again that is outdated, or unexplained just after a task."""
    outdated_ids = {machine.vm_id for machine in machines if probe_outdated(history, machine)}
    wanted_ids = outdated_ids.difference(excluded_ids)
    asked = {}
    for machine in machines:
        is_unexplained = machine.vm_id in examined_ids and _probe_unexplained(history, machine)
        if is_unexplained and (node := _find_node_of_recent_task(history, machine)):
            # A migration ends with a start on its target. Without the lock, it has left its source.
            is_migrating = machine.lock == "migrate"
            asked[machine.vm_id] = replace(machine, node=node) if is_migrating else machine
        elif machine.vm_id in wanted_ids and _probe_worth_asking(history, machine):
            asked[machine.vm_id] = machine
    # Without a response, only an outdated status becomes unknown, so the others go first.
    queue = sorted(asked.values(), key=lambda machine: machine.vm_id in outdated_ids)
    responses = _fetch_statuses(history.reader, queue)
    result = []
    for machine in machines:
        response = responses.get(machine.vm_id)
        needs_qemu_state = machine.runs or machine.vm_id in outdated_ids
        if needs_qemu_state and isinstance(response, dict) and is_qemu_silent(machine, response):
            response = build_timeout_error()
        if isinstance(response, dict):
            result.append(_apply_status(history, asked[machine.vm_id], response))
        elif machine.vm_id in outdated_ids:
            result.append(_forget_status(machine))
            if response:
                history.reader.gaps.add(STATUS_GAP_LABEL, response, machine.node)
        elif response:  # a stopped machine may have migrated, and is then no longer locked
            result.append(replace(machine, lock_without_task=False))
        else:
            result.append(machine)
    return result


def _probe_unexplained(history: TaskHistory, machine: Machine) -> bool:
    """Whether a machine is locked, halted, stopped or just restarted, and no task says why."""
    if machine.task or history.is_empty:
        return False
    if machine.lock_without_task or machine.is_halted:
        return True
    if not (history.indexes and _may_have_crashed(machine)):
        return False
    runs = fetch_runs(history, machine)[-2 if machine.runs else -1 :]
    return any(run.ending in (Ending.NO_TASK, Ending.RESTARTED) for run in runs)


def _may_have_crashed(machine: Machine) -> bool:
    """Whether a machine is not known to be running, or has been up for at most a minute."""
    return (machine.uptime or 0) <= MINUTE


def _probe_stopped_without_runs(history: TaskHistory, machine: Machine) -> bool:
    """Whether a stopped machine's start may be forgotten. Its stop task may be brand new."""
    index = history.indexes.get(machine.node)
    if machine.status != "stopped" or machine.template or not (index and index.complete_since):
        return False
    return not fetch_runs(history, machine)


def _find_node_of_recent_task(history: TaskHistory, machine: Machine) -> str:
    """Return the node on which a task of the machine or a backup job has just ended, or ""."""
    tasks = history.list_jobs(machine.node) + history.list_tasks(machine.vm_id)
    recently = history.reader.now - MAX_STATUS_AGE
    return next((task.node for task in reversed(tasks) if task.end_time > recently), "")


def probe_outdated(history: TaskHistory, machine: Machine) -> bool:
    """Whether a task contradicts a status from `fetch_machines`, and no response settles that."""
    reader = history.reader
    if machine.vm_id not in _collect_changed_ids(history, machine.node):
        return False
    task = _find_last_change(history, machine)
    if not task or machine.status in ("unknown", STATUS_AFTER_TASK[task.type]):
        return False
    if not (guest_list := find_guest_list(reader, machine)):
        return False
    if machine.live:
        runs_after_stop = machine.status == "running" and STATUS_AFTER_TASK[task.type] == "stopped"
        reused_list_age = reader.get_cache_age(guest_list, machine.node)
        if reused_list_age is None and (machine.status == "stopped" or runs_after_stop):
            return False
        if reused_list_age and task.end_time >= reader.now - reused_list_age:
            return True  # the status rests on that list, however new the report is
    return not _probe_report_newer(reader, task)


@once_per_call
def _collect_changed_ids(history: TaskHistory, node: str) -> set[int | None]:
    """Return the IDs of a node's machines that have a task which its report may have missed."""
    reader = history.reader
    since = reader.now - REPORT_LIFETIME - REPORT_INTERVAL if node in reader.reporting else 0
    return {task.vm_id for task in history.list_node_tasks(node, since, types=STATUS_AFTER_TASK)}


def _find_last_change(history: TaskHistory, machine: Machine) -> Task | None:
    """Return a machine's last successful start, stop, pause or resume on its node."""
    changes = (
        task
        for task in reversed(history.list_tasks(machine.vm_id))
        if task.type in STATUS_AFTER_TASK and task.succeeded and not task.found_machine_running
        if task.node == machine.node and task.guest_type  # not a request to HA
    )
    return next(changes, None)


def _probe_report_newer(reader: ClusterReader, task: Task) -> bool:
    """Whether pvestatd has reported the guests of a task's node since the task ended."""
    if task.node not in reader.reporting:
        return False
    # pvestatd reports the node before its guests, so their rows can be one round older.
    return reader.now - task.end_time > _fetch_report_age(reader, task) + REPORT_INTERVAL


def _fetch_report_age(reader: ClusterReader, task: Task) -> float:
    """A task's UPID has its node's uptime, which dates the report even if the node hangs."""
    if reported_uptime := parse_int(reader.nodes.get(task.node, {}).get("uptime")):
        age = task.node_uptime + (reader.now - task.start_time) - reported_uptime
        if -REPORT_INTERVAL <= age <= REPORT_LIFETIME:  # otherwise, they are from different boots
            return age
    return reader.pvestatd.fetch_max_report_age(task.node)


def _probe_worth_asking(history: TaskHistory, machine: Machine) -> bool:
    """Whether a machine's guest list got a response, or its state justifies a second wait."""
    guest_list = find_guest_list(history.reader, machine)
    response = history.reader.fetch_unrecorded(guest_list, machine.node) if guest_list else None
    return not is_unanswered(response) or _probe_unexplained(history, machine)


def _fetch_statuses(reader: ClusterReader, machines: list[Machine]) -> Statuses:
    """Fetch the machines' own statuses. A VM can hang alone, so this records no timeout of a node.

    They go through each node's queue, which leaves a worker for logins and power actions.
    """
    endpoints = {
        machine.vm_id: replace(build_live_status_endpoint(machine), throttle_per_node=True)
        for machine in machines
    }
    reader.prefetch(*endpoints.values())
    return {vm_id: reader.fetch_unrecorded(endpoint) for vm_id, endpoint in endpoints.items()}


def _apply_status(history: TaskHistory, machine: Machine, row: GuestStatus) -> Machine:
    live = parse_live_status(row, machine)
    updated = replace(
        _replace_status_and_usage(machine, live),
        # The node's own figure is 0 until it has been measured.
        cpu=machine.cpu if live.status == "running" else live.cpu,
        lock=live.lock,
        # A task can have left another lock, as a hibernation does.
        lock_without_task=machine.lock_without_task and live.lock == machine.lock,
        live=True,
    )
    return replace(updated, runs_only_for_backup=probe_runs_only_for_backup(history, updated))


def _forget_status(machine: Machine) -> Machine:
    unknown = _replace_status_and_usage(machine, parse_live_status({}, machine))
    return replace(unknown, lock_without_task=False, runs_only_for_backup=False)


def _replace_status_and_usage(machine: Machine, source: Machine) -> Machine:
    return replace(
        machine,
        status=source.status,
        uptime=source.uptime,
        cpu=source.cpu,
        memory_used=source.memory_used,
        memory_on_node=source.memory_on_node,
        disk_used=source.disk_used,
        disk_total=source.disk_total,
        waits_for_cpu=source.waits_for_cpu,
        waits_for_disk=source.waits_for_disk,
        waits_for_memory=source.waits_for_memory,
    )
