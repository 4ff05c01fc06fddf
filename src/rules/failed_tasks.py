"""Report failed tasks, such as starts, migrations and snapshots, with their reasons."""

from collections import defaultdict
from collections.abc import Iterator, Mapping

from ..explanations.start_failures import explain_recovered_storage, explain_start_error
from ..inventory.guest_config import fetch_configs
from ..models import Machine
from ..tasks.failure_reasons import fetch_failure_reason, normalize_error
from ..tasks.history import (
    CLUSTER_TASKS,
    NODE_TASKS,
    TYPES_LEAVING_MACHINE_RUNNING,
    find_unresolved_failures,
)
from ..tasks.task import Task
from ..tasks.task_types import Operation
from ..text.formatting import join_truncated
from ..text.sanitize import quote, sanitize
from ..text.times import DAY
from ..transport.reader import ClusterReader
from .base import Finding, Rule, RuleCategory, Severity
from .context import RuleContext
from .wording import inflect


def check_failed_tasks(context: RuleContext) -> Iterator[Finding]:
    """Report the tasks that failed in the last 24 hours and were not retried successfully."""
    reader = context.reader
    machines = {str(machine.vm_id): machine for machine in context.machines}
    reasons = {
        task: reader.api.submit(fetch_failure_reason, reader, task.path, task.status)
        for id_ in sorted(context.history.failed_ids)
        for task in find_unresolved_failures(
            context.history.list_tasks_since_creation(id_), machines.get(id_)
        )
        if task.end_time > reader.now - DAY
        and _should_report_failure(context, task, machines.get(id_))
    }
    tasks_by_cause: dict[tuple[Operation | str, str], list[Task]] = defaultdict(list)
    for task, reason in reasons.items():
        tasks_by_cause[task.equivalence_key, normalize_error(reason.result(), task.id)].append(task)
    for tasks in tasks_by_cause.values():
        last = max(tasks, key=lambda task: task.end_time)
        text = _explain_failure(reader, tasks, last, reasons[last].result(), machines)
        vm_ids = [int(task.id) for task in tasks if task.id.isdecimal()]
        yield Finding(Severity.WARNING, text, vm_ids, sorted({task.node for task in tasks}))


def _should_report_failure(context: RuleContext, task: Task, machine: Machine | None) -> bool:
    """Return True if a failed task should appear in the report of failed tasks."""
    if task.id.isdecimal() and not machine:
        # The machine does not exist, so only a failed attempt to create it matters.
        return task.operation in (Operation.RESTORE, Operation.CREATE)
    # `check_backups` reports failed backups, but only if the node's task list is available.
    return task.operation is not Operation.BACKUP or task.node not in context.history.indexes


def _explain_failure(
    reader: ClusterReader,
    tasks: list[Task],
    last: Task,
    reason: str,
    machines: Mapping[str, Machine],
) -> str:
    """Describe a group of tasks that have the same type and failed for the same reason.

    Example: Start of VM 100 (web) failed on pve1 at 20:01 (5 h ago): "got timeout".
    """
    subject = tasks[0].label.capitalize()
    ids = [task.id for task in tasks if task.id]
    if names := join_truncated(_format_task_target(id_, machines) for id_ in ids):
        subject += f" of {names}"
    nodes = join_truncated(sorted({task.node for task in tasks}))
    when = reader.times.format_when(*(task.end_time for task in tasks))
    sentences = [f"{subject} failed on {nodes} {when}: {quote(reason)}."]
    if last.operation is Operation.RESTORE:
        restored = [machines[id_] for id_ in ids if id_ in machines]
        sentences.append(_explain_machines_left_without_disks(reader, restored))
    elif last.type in TYPES_LEAVING_MACHINE_RUNNING and last.id in machines:
        if len(tasks) == 1:
            sentences.append(explain_start_error(reader, machines[last.id], reason))
        else:  # only the storage's state applies to all of the machines
            sentences.append(explain_recovered_storage(reader, last.node, reason))
    return " ".join(filter(None, sentences))


def _format_task_target(id_: str, machines: Mapping[str, Machine]) -> str:
    """Format a task's ID field as the name of the machine or storage that the task ran on."""
    if id_ in machines:
        return machines[id_].short
    return f"machine {id_}" if id_.isdecimal() else quote(sanitize(id_, 80))


def _explain_machines_left_without_disks(reader: ClusterReader, machines: list[Machine]) -> str:
    """Name the machines that a failed restore has left without any disk."""
    stopped = [machine for machine in machines if not machine.runs]
    configs = fetch_configs(reader, stopped)
    names = [
        machine.short
        for machine in stopped
        if machine.vm_id in configs and not configs[machine.vm_id].disks
    ]
    if not names:
        return ""
    verb = inflect(names, "has", "have")
    return f"{join_truncated(names)} {verb} no disks until a restore succeeds."


RULES = (Rule(RuleCategory.TASKS, "failed tasks", check_failed_tasks, (CLUSTER_TASKS, NODE_TASKS)),)
