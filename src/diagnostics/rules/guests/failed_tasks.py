"""Report failed tasks, such as migrations and snapshots, and starts that do not finish.

A failed migration is reported for a day, or until the next attempt begins. After
MIN_PERSISTENT_FAILURES failures in a row, the warning stays during further attempts.
"""

from collections.abc import Iterator
from itertools import groupby, takewhile

from ....cluster.guests.agent import fetch_addresses, has_answered
from ....cluster.guests.failed_restores import (
    fetch_vms_left_without_disks,
    find_failed_live_restore,
    list_failed_restores,
)
from ....cluster.guests.machines import build_live_status_endpoint
from ....cluster.guests.starts import (
    StartEvidence,
    StartResult,
    has_qemu_responded,
    judge_start,
    list_starts_of_process,
)
from ....cluster.history.lifetimes import get_lifetime, list_lifetimes, may_be_former_machine
from ....cluster.history.migrations import (
    count_failed_migrations,
    find_start_on_target,
    has_failed_to_move,
)
from ....cluster.tasks.failure_reasons import fetch_failure_reason, normalize_error
from ....cluster.tasks.task import Task
from ....cluster.tasks.task_lists import (
    CLUSTER_TASKS,
    NODE_TASKS,
    TYPES_LEAVING_MACHINE_RUNNING,
    TaskHistory,
    find_unresolved_failures,
)
from ....cluster.tasks.task_types import Operation
from ....models import Machine
from ....text.formatting import format_repeat_count, group_by, inflect, join_truncated
from ....text.names import join_or_count
from ....text.sanitize import quote, sanitize
from ....text.times import DAY, HOUR
from ....transport.reader import ClusterReader
from ...explanations.start_failures import (
    UNCONFIRMED_BOOT,
    explain_shared_start_error,
)
from ..base import Finding, MachinesById, Rule, RuleContext, Severity, Topic
from .failed_migrations import describe_repeated_failures, explain_migration_targets
from .lost_disks import explain_lost_disks

MAX_START_DURATION = HOUR  # resuming a hibernated VM, or a bulk start with delays, takes minutes
MIN_RECURRING_FAILURES = 10  # in one day
MIN_FAILURE_STREAKS = 3  # with successes between them
MIN_PERSISTENT_FAILURES = 3  # of a migration, in a row; the next attempt will probably fail too


def check_failed_tasks(context: RuleContext) -> Iterator[Finding]:
    """Report the tasks that failed in the last 24 hours, unless a retry has ended that.

    A failed restore is reported for as long as its VM has no disks, or incomplete ones.
    """
    reader = context.reader
    history = context.fetch_history()
    machines = context.fetch_machines_by_id()
    recurring = set()
    for machine in context.fetch_machines():
        clones = (
            _list_recent_clones(history, machine) if machine.vm_id in history.failed_ids else []
        )
        if _keep_failing(clones):
            recurring.update(clones)
            yield _check_recurring_failures(history, machine, clones)
    failures = [
        task
        for vm_id in history.failed_ids
        if context.covers(vm_id)
        for task in _list_failures(history, vm_id, machines)
        if task.end_time > reader.now - DAY and _should_report_failure(history, task, machines)
        if task not in recurring
    ]
    live_restores = (find_failed_live_restore(history, vm) for vm in context.fetch_machines())
    failures += [task for task in live_restores if task and task not in failures]
    for vm in fetch_vms_left_without_disks(history, context.fetch_machines()):
        restores = list_failed_restores(history, vm)
        failures = [task for task in failures if task not in restores] + restores[-1:]
    reasons = {
        task: reader.api.submit(fetch_failure_reason, reader, task.path, task.status)
        for task in sorted(failures, key=lambda task: task.vm_id or 0)
    }
    tasks_by_cause = group_by(
        reasons,
        lambda task: (
            task.equivalence_key,
            normalize_error(reasons[task].result(), task.id),
            _has_moved_guest(history, task, machines),
        ),
    )
    for tasks in tasks_by_cause.values():
        last = max(tasks, key=lambda task: task.end_time)
        text = _explain_failure(history, tasks, last, reasons[last].result(), machines)
        yield Finding(Severity.WARNING, text, [task.end_time for task in tasks])


def _list_recent_clones(history: TaskHistory, source: Machine) -> list[Task]:
    return [
        task
        for task in get_lifetime(history, source).tasks
        if task.operation is Operation.CLONE and task.end_time > history.reader.now - DAY
    ]


def _keep_failing(tasks: list[Task]) -> bool:
    """Whether many of the tasks have failed, and the failures keep returning after successes."""
    outcomes = [task.failed for task in tasks]
    streaks = sum(has_failed for has_failed, _ in groupby(outcomes))
    return sum(outcomes) >= MIN_RECURRING_FAILURES and streaks >= MIN_FAILURE_STREAKS


def _check_recurring_failures(history: TaskHistory, source: Machine, clones: list[Task]) -> Finding:
    reader = history.reader
    times = reader.fetch_time_formatter()
    failures = [task for task in clones if task.failed]
    last = failures[-1]
    last_success = max(task.end_time for task in clones if task.succeeded)
    is_minimum = history.find_start_of_record([last.node]) > reader.now - DAY
    count = format_repeat_count(len(failures), is_minimum)
    reason = quote(fetch_failure_reason(reader, last.path, last.status))
    text = (
        f"Clone of {source.short} failed{count} in the last 24 hours, most recently on {last.node} "
        f"{times.format_when(*last.end_bounds)}: {reason}. The last clone that worked ended "
        f"{times.format_when(last_success)}."
    )
    return Finding(Severity.WARNING, text, [last.end_time])


def _list_failures(history: TaskHistory, vm_id: int | None, machines: MachinesById) -> list[Task]:
    tasks = list_lifetimes(history, vm_id)[-1].current_tasks if vm_id else history.list_tasks(None)
    # A new clone is another machine, so it resolves nothing until it has worked.
    tasks = [task for task in tasks if not (task.is_running and task.operation is Operation.CLONE)]
    machine = machines.get(vm_id)
    if machine and count_failed_migrations(history, machine).number >= MIN_PERSISTENT_FAILURES:
        tasks = [task for task in tasks if not _is_pending_migration(task)]
    return find_unresolved_failures(tasks, machine)


def _is_pending_migration(task: Task) -> bool:
    """Whether a task is a running migration, or only the request for one that HA has accepted."""
    is_accepted_request = task.type == "hamigrate" and task.succeeded
    return is_accepted_request or (task.operation is Operation.MIGRATE and task.is_running)


def _should_report_failure(history: TaskHistory, task: Task, machines: MachinesById) -> bool:
    """Return True if a failed task should appear in the report of failed tasks."""
    if task.vm_id and task.vm_id not in machines:
        # The machine does not exist, so only a failed attempt to create it matters.
        return task.operation in (Operation.RESTORE, Operation.CREATE)
    if task.vm_id and may_be_former_machine(
        history, machines[task.vm_id], task.node, task.end_time
    ):
        return False
    # `check_backups` reports failed backups, but only if the node's task list is available.
    return task.operation is not Operation.BACKUP or task.node not in history.indexes


def _has_moved_guest(history: TaskHistory, task: Task, machines: MachinesById) -> bool:
    """Whether a failed task is a migration that went wrong only after its guest had moved."""
    machine = machines.get(task.vm_id)
    if not machine:
        return False
    lifetime = get_lifetime(history, machine)
    if has_failed_to_move(lifetime, task):
        return False
    # If the connection breaks, a VM stays although no task stops its copy on the target node.
    start = find_start_on_target(lifetime, task)
    return bool(start and start.node == machine.node)


def _explain_failure(
    history: TaskHistory,
    tasks: list[Task],
    last: Task,
    reason: str,
    machines: MachinesById,
) -> str:
    """Describe a group of tasks that have the same type and failed for the same reason.

    Example: Start of VM 100 (web) failed on pve1 at 20:01 (5 h ago): "got timeout".
    """
    reader = history.reader
    subject = last.label[0].upper() + last.label[1:]
    if names := join_or_count([_format_task_target(task, machines) for task in tasks if task.id]):
        subject += f" of {names}"
    nodes = join_truncated(sorted({task.node for task in tasks}))
    when = reader.fetch_time_formatter().format_when(
        *(time for t in tasks for time in t.end_bounds)
    )
    is_migration = last.operation is Operation.MIGRATE
    # A migration's error can be about either node, and does not say which.
    targets = explain_migration_targets(reader, tasks) if is_migration else ""
    route = f"from {nodes} to {targets}" if targets else f"from {nodes}"
    if _has_moved_guest(history, last, machines):
        failure = f"{route} moved the {inflect(tasks, 'guest', 'guests')}, but ended with problems"
    else:
        failure = f"{route} failed" if targets else f"failed on {nodes}"
    sentences = [f"{subject} {failure} {when}: {quote(reason)}."]
    affected = [machines[task.vm_id] for task in tasks if task.vm_id in machines]
    if is_migration:
        sentences.append(describe_repeated_failures(history, affected))
    elif last.operation is Operation.RESTORE:
        sentences.append(explain_lost_disks(history, affected))
    elif last.operation is Operation.CLONE:
        sentences += (_describe_failed_clones(history, source) for source in affected)
    elif last.type in TYPES_LEAVING_MACHINE_RUNNING and last.vm_id in machines:
        ordered = sorted(tasks, key=lambda task: task is last)
        failed = [machines[task.vm_id] for task in ordered if task.vm_id in machines]
        sentences.append(explain_shared_start_error(reader, failed, last.node, reason))
    return " ".join(filter(None, sentences))


def _describe_failed_clones(history: TaskHistory, source: Machine) -> str:
    """Count a machine's failed clones since the last one that worked. Return "" for only one."""
    lifetime = get_lifetime(history, source)
    clones = [t for t in lifetime.tasks if t.operation is Operation.CLONE and not t.is_running]
    failures = list(takewhile(lambda task: task.failed, reversed(clones)))
    may_lack_tasks = history.find_start_of_record([source.node]) > lifetime.start
    count = format_repeat_count(len(failures), may_lack_tasks and len(failures) == len(clones))
    return count and f"Cloning {source.short} has failed{count} in a row."


def _format_task_target(task: Task, machines: MachinesById) -> str:
    """Format a task's ID field as the name of the machine or storage that the task ran on."""
    if task.vm_id in machines:
        return machines[task.vm_id].short
    return f"machine {task.vm_id}" if task.vm_id else quote(sanitize(task.id, 80))


def check_unconfirmed_boots(context: RuleContext) -> Iterator[Finding]:
    """Report the VMs whose process is left over from a failed start, however long ago."""
    reader = context.reader
    history = context.fetch_history()
    starts_by_id = {
        machine.vm_id: list_starts_of_process(
            history.list_tasks(machine.vm_id), machine, reader.now
        )
        for machine in context.fetch_machines()
        if machine.vm_id in history.failed_ids
    }
    # The tasks clear most VMs, so only the others are asked whether they respond.
    suspects = [
        machine
        for machine in context.fetch_machines()
        if machine.vm_id in starts_by_id
        and _has_failed(machine, starts_by_id[machine.vm_id], qemu_responds=False)
    ]
    responding_ids = _fetch_responding_ids(reader, suspects)
    for machine in suspects:
        starts = starts_by_id[machine.vm_id]
        if _has_failed(machine, starts, qemu_responds=machine.vm_id in responding_ids):
            task = next(task for task in starts if task.failed)
            reason = quote(fetch_failure_reason(reader, task.path, task.status))
            when = reader.fetch_time_formatter().format_when(*task.end_bounds)
            text = f"Start of {machine.label} failed {when}: {reason}. {UNCONFIRMED_BOOT}"
            yield Finding(Severity.WARNING, text, [task.end_time])


def _has_failed(machine: Machine, starts: list[Task], qemu_responds: bool) -> bool:
    evidence = StartEvidence([task.status for task in starts], qemu_responds)
    return judge_start(machine, evidence) is StartResult.FAILED


def _fetch_responding_ids(reader: ClusterReader, vms: list[Machine]) -> set[int]:
    """Return the IDs of the VMs whose QEMU or, failing that, whose guest agent answers."""
    statuses = reader.fetch_many({vm.vm_id: build_live_status_endpoint(vm) for vm in vms})
    ids = {
        vm_id
        for vm_id, status in statuses.items()
        if isinstance(status, dict) and has_qemu_responded(status)
    }
    responses = fetch_addresses(reader, (vm for vm in vms if vm.vm_id not in ids))
    return ids | {vm_id for vm_id, response in responses.items() if has_answered(response)}


def check_stuck_starts(context: RuleContext) -> Iterator[Finding]:
    """Report the start tasks that have been running for much longer than a start takes."""
    reader = context.reader
    machines = context.fetch_machines_by_id()
    for task in context.fetch_history().running:
        is_start = task.operation is Operation.START or task.type == "startall"
        if (
            is_start
            and context.covers(task.vm_id)
            and task.start_time < reader.now - MAX_START_DURATION
        ):
            target = f" of {_format_task_target(task, machines)}" if task.id else ""
            since = reader.fetch_time_formatter().format_with_age(task.start_time)
            text = (
                f"The {task.label}{target} on {task.node} has been running since {since}. It may "
                "be stuck. Check its task log."
            )
            yield Finding(Severity.WARNING, text)


RULES = (
    Rule("failed tasks", Topic.MACHINE, check_failed_tasks, (CLUSTER_TASKS, NODE_TASKS)),
    Rule("failed tasks", Topic.STATUS, check_unconfirmed_boots, (CLUSTER_TASKS,)),
    Rule("stuck starts", Topic.MACHINE, check_stuck_starts, (CLUSTER_TASKS,)),
)
