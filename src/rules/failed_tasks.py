"""Tasks that failed, such as starts, migrations and snapshots, and why."""

from collections.abc import Iterable, Iterator, Mapping

from ..explanations.start_failures import explain_start_error, explain_storage_state
from ..inventory.guest_config import fetch_configs
from ..models import Machine
from ..tasks.failure_reasons import fetch_failure_reason, normalize_error
from ..tasks.history import CLUSTER_TASKS, NODE_TASKS, START_TYPES, unresolved_failures
from ..tasks.task import Operation, Task
from ..text.formatting import join_truncated
from ..text.sanitize import quote
from ..text.times import DAY
from ..transport.reader import ClusterReader
from .base import Finding, Rule, Severity, Topic
from .context import RuleContext


def _find(context: RuleContext) -> Iterator[Finding]:
    """Yield the failures of the last day, unless the same has worked since."""
    reader, machines = context.reader, {str(machine.vm_id): machine for machine in context.machines}
    asked = {
        task: reader.api.submit(fetch_failure_reason, reader, task.path, task.status)
        for id_ in sorted(context.history.failed)
        for task in unresolved_failures(context.history.since_creation(id_), machines.get(id_))
        if task.end_time > reader.now - DAY and _matters(context, task, machines.get(id_))
    }
    same: dict[tuple[Operation | str, str], list[Task]] = {}
    for task, reason in asked.items():
        same.setdefault((task.kind, normalize_error(reason.result(), task.id)), []).append(task)
    for tasks in same.values():
        last = max(tasks, key=lambda task: task.end_time)
        why, machine = asked[last].result(), machines.get(last.id)
        text = _describe(reader, tasks, why, machines)
        if machine and last.type in START_TYPES:
            more = explain_start_error(reader, machine, why)
            if len(tasks) > 1:  # what concerns them all
                more = explain_storage_state(reader, last.node, why)
            text = f"{text} {more}".rstrip()
        yield Finding(Severity.WARNING, text)


def _matters(context: RuleContext, task: Task, machine: Machine | None) -> bool:
    """Whether a failed task is worth telling: backups tells of those whose log it can read.

    If the machine is gone, it only matters that it could not be made or restored.
    """
    if task.id.isdecimal() and not machine:
        return task.operation in (Operation.RESTORE, Operation.CREATE)
    return task.type != "vzdump" or task.node not in context.history.indexes


def _describe(
    reader: ClusterReader, tasks: list[Task], why: str, machines: Mapping[str, Machine]
) -> str:
    """Write which machines tasks of one kind failed for, where and when, and why.

    Start of VM 100 (web) failed on pve1 at 20:01 UTC (5 h ago): "got timeout".
    """
    what = tasks[0].label.capitalize()
    names = [machines[t.id].short if t.id in machines else t.id for t in tasks if t.id]
    whose = f" of {join_truncated(names)}" if names else ""
    where = join_truncated(sorted({task.node for task in tasks}))
    times = reader.times.format_range(task.end_time for task in tasks)
    lost = _find_lost(reader, tasks, machines)
    return f"{what}{whose} failed on {where} at {times}: {quote(why)}.{lost}"


def _find_lost(
    reader: ClusterReader, tasks: Iterable[Task], machines: Mapping[str, Machine]
) -> str:
    """Say whose disks failed restores have removed."""
    ids = [task.id for task in tasks if task.operation is Operation.RESTORE]
    off = [machines[id_] for id_ in ids if id_ in machines and not machines[id_].runs]
    found = fetch_configs(reader, off)
    empty = [each.short for each in off if each.vm_id in found and not found[each.vm_id].disks]
    return f" No disk is left of {join_truncated(empty)} until a restore works." if empty else ""


RULES = (Rule(Topic.TASKS, "failed tasks", _find, (CLUSTER_TASKS, NODE_TASKS)),)
