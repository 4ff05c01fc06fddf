"""The record of what was done, by whom and when: the reader may see in it what no rule foresees."""

import math
import re
from collections import defaultdict
from collections.abc import Collection, Iterable

from ..inventory.nodes import Boot
from ..models import Machine
from ..tasks.failure_reasons import fetch_failure_reason, normalize_error
from ..tasks.history import REPORTED_TYPES, TaskHistory
from ..tasks.task import Operation, Task
from ..text.formatting import join_truncated, pluralize
from ..text.sanitize import quote, sanitize
from ..text.times import DAY
from ..transport.reader import ClusterReader

IN_FULL = 3  # machines whose whole record is told; of more, the last day
MOST = 8  # of what was done, in one record
NAMED = 3  # machines for which the same was done: more are only counted
ROOT = "root@pam"  # a person, a script or Proxmox itself
OF_HA = re.compile("(qm|vz)(start|stop|shutdown|migrate)|qmigrate")  # what it does as that user
AFTER_REBOOT = 5  # seconds after which Proxmox starts a VM that went off for a reboot
# What is told elsewhere, or changes nothing that people ask about.
ROUTINE = ("vzdump", "startall", "stopall", "aptupdate", "srvreload")


def explain_machine_activity(
    reader: ClusterReader,
    history: TaskHistory,
    machines: Collection[Machine],
    told: Collection[str],
) -> list[str]:
    """Return what was done to these machines, without the tasks whose UPIDs are in `told`."""
    if len(machines) > IN_FULL:
        ids = {str(machine.vm_id) for machine in machines}
        tasks = [task for task in history.since(reader.now - DAY) if task.id in ids]
        return _record(reader, history, tasks, machines, told)
    records = []
    for machine in machines:
        tasks = history.since_creation(str(machine.vm_id))
        own = [
            task for task in tasks if task.operation is not Operation.DESTROY
        ]  # of the one that had its id
        records += _record(reader, history, own, [machine], told, machine.short)
    return records


def explain_recent_activity(
    reader: ClusterReader, history: TaskHistory, machines: Collection[Machine]
) -> list[str]:
    """Return what people, jobs and HA did in the last day, without the failures that rules tell."""
    tasks = history.since(reader.now - DAY)
    done = [task for task in tasks if task.succeeded or not REPORTED_TYPES.fullmatch(task.type)]
    return _record(reader, history, done, machines)


def _record(
    reader: ClusterReader,
    history: TaskHistory,
    tasks: Iterable[Task],
    machines: Collection[Machine],
    told: Collection[str] = (),
    whose: str = "",
) -> list[str]:
    """Write each kind of task once, the last first. `whose` names the machine if it is only one.

    start of VM 100 (web) by ana@pve 3 times at 07:06 to 09:06 UTC (3 h to 1 h ago); shutdown ...
    """
    known = {str(machine.vm_id): machine for machine in machines}
    kinds: dict[tuple[str, str, str], list[Task]] = defaultdict(list)
    tasks = sorted(tasks, key=lambda task: -task.start_time)
    reboots = [(task.id, task.end_time) for task in tasks if task.type == "qmreboot"]
    for task in tasks:
        if task.is_running or task.type in ROUTINE or task.upid in told:
            continue
        if task.type == "qmstart" and any(
            id_ == task.id and 0 <= task.start_time - ended < AFTER_REBOOT for id_, ended in reboots
        ):
            continue  # it belongs to the reboot
        machine = known.get(task.id)
        word = task.label
        if task.type == "qmshutdown" and machine and _is_in_backup(history, task):
            word += " during a backup"  # which may have ordered it
        status = "" if task.succeeded else normalize_error(str(task.status), task.id)
        kinds[word, _find_actor(reader, task, machine), status].append(task)
    done = []
    for (word, actor, status), same in list(kinds.items())[:MOST]:
        tasks_of = {task.id: task for task in same if task.id}
        some = pluralize(len(tasks_of), "machine")
        if len(tasks_of) <= NAMED:
            some = join_truncated(_name(history, task, known) for task in tasks_of.values())
        text = f"{word} of {some} by {actor}" if some and not whose else f"{word} by {actor}"
        text += " failed" if status else ""
        text += f" {len(same)} times" if len(same) > max(1, len(tasks_of)) else ""
        text += f" at {reader.times.format_range(task.start_time for task in same)}"
        if status:
            text += f": {quote(fetch_failure_reason(reader, same[0].path, same[0].status))}"
        done.append(text)
    if others := len(kinds) - len(done):
        done.append(f"and {pluralize(others, 'other kind')} of tasks")
    title = f"Done to {whose}" if whose else "Done in the last day"
    return [f"{title}: {'; '.join(done)}."] if done else []


def _is_in_backup(history: TaskHistory, task: Task) -> bool:
    return any(
        each.type == "vzdump" and each.start_time <= task.start_time <= (each.end_time or math.inf)
        for each in (*history.node_level_tasks.get(task.node, ()), *history.for_id(task.id))
    )


def _find_actor(reader: ClusterReader, task: Task, machine: Machine | None) -> str:
    """Return who did something. What root@pam does with a machine that HA manages, HA did."""
    if machine and machine.managed and task.user == ROOT and OF_HA.fullmatch(task.type):
        return "HA"
    is_own = task.user == reader.settings.token_id
    return f"{sanitize(task.user, 80)}{' (this server)' if is_own else ''}"


def _name(history: TaskHistory, task: Task, machines: dict[str, Machine]) -> str:
    """Name the machine of a task, by its id alone if an earlier machine had that."""
    is_own = (
        task.id in machines
        and task.operation is not Operation.DESTROY
        and task in history.since_creation(task.id)
    )
    return machines[task.id].short if is_own else sanitize(task.id, 40)


def describe_boots(reader: ClusterReader, boots: Iterable[Boot]) -> list[str]:
    """Return when nodes booted: pve1, pve2 at about 20:01 UTC (5 h ago)."""
    nodes: dict[str, list[str]] = defaultdict(list)
    for boot in boots:
        nodes[reader.times.format_range([boot.time])].append(boot.node)
    told = [f"{join_truncated(names)} at about {when}" for when, names in nodes.items()]
    return [f"Booted: {join_truncated(told)}."] if told else []
