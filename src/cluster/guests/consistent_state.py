"""Machines and tasks that agree with each other, although they were read at different moments.

An action between two responses can look like a crash or a stale lock: the status is from before
its task, or the task list from before its status. Such evidence is read again before it is used.

Without a node's guest list, a status is as old as pvestatd's last report. It is unknown if a task
has changed it since. A report whose age cannot be read counts as five minutes old.
"""

from collections.abc import Collection
from dataclasses import replace

from ...models import Machine
from ...text.times import MINUTE
from ...transport.endpoint import DETAIL_TIMEOUT
from ...transport.pvestatd import REPORT_INTERVAL, REPORT_LIFETIME
from ...transport.reader import ClusterReader
from ...transport.values import parse_int
from ..history.running_tasks import MAX_STATUS_AGE
from ..history.runs import Ending, fetch_runs
from ..tasks.task import Task
from ..tasks.task_lists import (
    CLUSTER_TASKS,
    TYPES_LEAVING_MACHINE_RUNNING,
    TYPES_LEAVING_MACHINE_STOPPED,
    TaskHistory,
    fetch_history,
)
from .machines import (
    build_live_status_endpoint,
    fetch_machines_with_tasks,
    get_cached_list_age,
    has_missed_guest_list,
    parse_live_status,
)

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
) -> tuple[list[Machine], TaskHistory]:
    """Fetch the tasks of the `nodes`, and return the machines with their running tasks.

    If no task explains the state of an examined machine, the tasks are read once more. If that
    does not explain it either and the state may be outdated, so is the machine's status.
    """
    history = fetch_history(reader, nodes, horizon)
    result = fetch_machines_with_tasks(reader, machines, history)
    later_reader = ClusterReader(reader.api, DETAIL_TIMEOUT)
    doubtful_ids = set()
    for machine in result:
        if machine.vm_id in examined_ids and _probe_unexplained(history, machine):
            later_reader.prefetch(CLUSTER_TASKS)
            doubtful_ids.add(machine.vm_id)
    examined = (machine for machine in result if machine.vm_id in examined_ids)
    if doubtful_ids or any(_probe_stopped_without_runs(history, m) for m in examined):
        later_tasks = later_reader.fetch_list(CLUSTER_TASKS)
        if later_tasks != reader.fetch_list(CLUSTER_TASKS):
            history = fetch_history(reader, nodes, horizon, later_tasks)
            result = fetch_machines_with_tasks(reader, machines, history)
            doubtful_ids.update(examined_ids)  # every status is older than the new tasks
    result = [
        _fetch_later_status(later_reader, history, m) if m.vm_id in doubtful_ids else m
        for m in result
    ]
    return [_forget_status(m) if _probe_outdated(history, m) else m for m in result], history


def _probe_unexplained(history: TaskHistory, machine: Machine) -> bool:
    """Whether a machine is locked, halted, stopped or just restarted, and no task says why."""
    if machine.task or history.is_empty:
        return False
    if machine.lock_without_task or machine.is_halted:
        return True
    if not history.indexes or (machine.uptime or 0) > MINUTE:
        return False
    runs = fetch_runs(history, machine)[-2 if machine.runs else -1 :]
    return any(run.ending in (Ending.NO_TASK, Ending.RESTARTED) for run in runs)


def _probe_stopped_without_runs(history: TaskHistory, machine: Machine) -> bool:
    """Whether a stopped machine's start may be forgotten. Its stop task may be brand new."""
    index = history.indexes.get(machine.node)
    if machine.status != "stopped" or machine.template or not (index and index.complete_since):
        return False
    return not fetch_runs(history, machine)


def _fetch_later_status(reader: ClusterReader, history: TaskHistory, machine: Machine) -> Machine:
    """Read an unexplained status again if a task of the machine or a backup job has just ended."""
    tasks = history.list_jobs(machine.node) + history.list_tasks(machine.vm_id)
    recently = history.reader.now - MAX_STATUS_AGE
    nodes = [task.node for task in tasks if task.end_time > recently]
    if not (nodes and _probe_unexplained(history, machine)):
        return machine
    moved = replace(machine, node=nodes[-1])  # a migration ends with a start on its target
    row = reader.fetch_dict(build_live_status_endpoint(moved))
    if not row:  # a stopped machine may have migrated, and is then no longer locked
        if _probe_outdated(history, machine, get_cached_list_age(history.reader, machine)):
            return _forget_status(machine)
        return replace(machine, lock_without_task=False)
    live = parse_live_status(row, moved)
    # A task can have left another lock, as a hibernation does.
    is_stale = machine.lock_without_task and live.lock == machine.lock
    return replace(
        moved,
        status=live.status,
        uptime=live.uptime,
        lock=live.lock,
        lock_without_task=is_stale,
        live=True,
    )


def _probe_outdated(history: TaskHistory, machine: Machine, list_age: float = 0) -> bool:
    """Whether a machine's status is from a report of pvestatd that a later task contradicts.

    `list_age` is that of a cached guest list, which confirms nothing if it is older than the task.
    """
    reader = history.reader
    if not (list_age or has_missed_guest_list(reader, machine)) or machine.status == "unknown":
        return False
    changes = [
        task
        for task in history.list_tasks(machine.vm_id)
        if task.type in STATUS_AFTER_TASK and task.succeeded and not task.found_machine_running
        if task.node == machine.node and task.guest_type  # not a request to HA
    ]
    if not changes or STATUS_AFTER_TASK[changes[-1].type] == machine.status:
        return False
    task_age = reader.now - changes[-1].end_time
    if task_age > (list_age or REPORT_LIFETIME + REPORT_INTERVAL):
        return False  # without a request to a node that may hang
    # pvestatd reports the node before its guests, so their rows can be one round older.
    return task_age <= _fetch_report_age(reader, changes[-1]) + REPORT_INTERVAL


def _fetch_report_age(reader: ClusterReader, task: Task) -> float:
    """A task's UPID has its node's uptime, which dates the report even if the node hangs."""
    if reported_uptime := parse_int(reader.nodes.get(task.node, {}).get("uptime")):
        age = task.node_uptime + (reader.now - task.start_time) - reported_uptime
        if -REPORT_INTERVAL <= age <= REPORT_LIFETIME:  # otherwise, they are from different boots
            return age
    return reader.pvestatd.fetch_max_report_age(task.node)


def _forget_status(machine: Machine) -> Machine:
    return replace(
        machine,
        status="unknown",
        uptime=None,
        cpu=None,
        memory_used=None,
        memory_on_node=None,
        disk_used=None,
        disk_total=None,
        lock_without_task=False,
        runs_only_for_backup=False,
    )
