"""Describes the tasks and the destroyed machines that were on a node during a load peak."""

import math

from ...cluster.backups.backups import fetch_backup_job_name
from ...cluster.history.lifetimes import Lifetime, find_lifetime, format_user, list_lifetimes
from ...cluster.history.runs import Run, fetch_run_history
from ...cluster.tasks.logs import fetch_vzdump_logs
from ...cluster.tasks.task import Task
from ...cluster.tasks.task_lists import TaskHistory
from ...cluster.tasks.task_types import Operation
from ...models import KINDS, Machine
from ...text.formatting import join_truncated
from ...text.sanitize import quote
from ...transport.endpoint import NO_GAP
from .peaks import MIN_PEAK_DURATION, Peak

MIN_TASK_SHARE = 0.1  # of a peak's duration


def fetch_destroyed_machines(history: TaskHistory, peak: Peak) -> list[str]:
    """Name the machines that ran on a node during its peak, and have been destroyed since.

    A machine whose only sign of running is an instant stop comes last, as "perhaps VM 100".
    """
    certain = []
    possible = []
    for vm_id in sorted({task.vm_id for task in history.list_node_tasks(peak.node) if task.vm_id}):
        for lifetime in list_lifetimes(history, vm_id)[:-1]:
            runs = _fetch_runs_during(history, lifetime, peak)
            name = _format_former_machine(vm_id, lifetime)
            if any(not run.is_assumed for run in runs):
                certain.append(name)
            # On a complete record, a run from the beginning of a lifetime would have a start task.
            elif any(max(run.start, history.complete_since) > lifetime.start for run in runs):
                possible.append(f"perhaps {name}")
    return certain + possible


def _fetch_runs_during(history: TaskHistory, lifetime: Lifetime, peak: Peak) -> list[Run]:
    return [
        run
        for run in fetch_run_history(history, lifetime).runs
        if run.node == peak.node and peak.span.overlap(run.start, min(run.end, lifetime.end))
    ]


def _format_former_machine(vm_id: int, lifetime: Lifetime | None) -> str:
    kind = lifetime.kind if lifetime else None
    return f"{KINDS[kind].noun if kind else 'machine'} {vm_id}"


def explain_tasks(history: TaskHistory, machines: list[Machine], peak: Peak) -> str:
    """Name the tasks that ran on a node for a relevant part of its peak, the longest first."""
    seconds_by_task = {
        task: peak.span.overlap(task.start_time, task.end_time or math.inf)
        for task in history.list_tasks_active_since(peak.span.start)
        if task.overlaps(*peak.span) and _is_on_node(history, task, peak.node)
    }
    # A brief peak is only a part of its span.
    min_seconds = MIN_PEAK_DURATION if peak.is_brief else MIN_TASK_SHARE * peak.span.duration
    tasks = [
        task
        for task in sorted(seconds_by_task, key=lambda task: -seconds_by_task[task])
        if seconds_by_task[task] >= min_seconds
    ]
    names = join_truncated(dict.fromkeys(_fetch_task_name(history, machines, t) for t in tasks))
    running = names and f"Running: {names}."
    if history.find_start_of_record([peak.node]) > peak.span.start:
        return (
            f"{running} The task history of {peak.node} is incomplete for that time, so an ID may "
            "have belonged to another machine."
        ).strip()
    # The history omits console sessions, in which somebody can cause any load.
    others = "only short tasks ran" if seconds_by_task else "no task was running"
    return running or f"Apart from any consoles and shells, {others}."


def _is_on_node(history: TaskHistory, task: Task, node: str) -> bool:
    """Whether a task ran on a node. On its target node, a migration stands for its steps."""
    lifetime = find_lifetime(history, task.vm_id, task.start_time, task) if task.vm_id else None
    migrations = lifetime.migration_by_step if lifetime else {}
    step_nodes = [step.node for step, migration in migrations.items() if migration == task]
    return task not in migrations and node in (task.node, *step_nodes)


def _fetch_task_name(history: TaskHistory, machines: list[Machine], task: Task) -> str:
    """Name a task. Examples: disk move of VM 144 (files) by anna@pve, backup job "weekly"."""
    reader = history.reader
    if task.operation is Operation.BACKUP:
        log = fetch_vzdump_logs(reader, [task], NO_GAP)[task]
        if log.is_scheduled:
            job = fetch_backup_job_name(reader, log)
            return f"backup job {quote(job)}" if job else "a backup job"
    if task.vm_id is None:
        return f"{task.label} by {task.user}"
    lifetime = find_lifetime(history, task.vm_id, task.start_time, task)
    machine = next((machine for machine in machines if machine.vm_id == task.vm_id), None)
    if machine and lifetime and lifetime.is_current:
        return f"{task.label} of {machine.short} by {format_user(task, machine)}"
    return f"{task.label} of {_format_former_machine(task.vm_id, lifetime)} by {task.user}"
