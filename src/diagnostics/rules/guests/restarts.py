"""Report machines that HA restarted or failed over, or that tasks keep restarting."""

from collections.abc import Iterator
from itertools import pairwise

from ....cluster.backups.replication import fetch_jobs, fetch_replica_nodes, parse_vm_id
from ....cluster.history.ha import HaStart, fetch_ha_starts, fetch_starts_after_shutdowns
from ....cluster.history.lifetimes import MAX_HA_DELAY, format_user, get_lifetime
from ....cluster.history.runs import Ending, fetch_backups_during, fetch_runs
from ....cluster.tasks.task import Task
from ....cluster.tasks.task_lists import NODE_TASKS, TaskHistory
from ....cluster.tasks.task_types import Operation
from ....models import Machine
from ....text.formatting import group_by, inflect, join_truncated
from ....text.names import (
    format_names_or_count,
    join_or_count,
)
from ....text.times import DAY, MINUTE
from ..base import Finding, Rule, RuleContext, Severity, Topic, format_occasions

MIN_REPORTED_RESTARTS = 10  # in one day
MAX_RESTART_PAUSE = 5 * MINUTE  # a stop and a start that are this close count as a restart


def check_ha_restarts(context: RuleContext) -> Iterator[Finding]:
    """Report the machines that should run, and that HA restarted or recovered in the last day."""
    history = context.fetch_history()
    times = context.reader.fetch_time_formatter()
    ha_starts = fetch_ha_starts(history, _fetch_active_machines(context), times.now - DAY)
    starts_by_cause = group_by(ha_starts, lambda start: (start.lost_node, start.is_certain))
    for (lost_node, is_certain), starts in sorted(starts_by_cause.items()):
        actor = "HA" if is_certain else "HA probably"
        starts_by_name = group_by(starts, lambda start: start.machine.short)
        if lost_node:
            names = join_or_count(starts_by_name)
            when = times.format_when(*(start.task.start_time for start in starts))
            text = f"{actor} recovered {names} {when} after {lost_node} went offline."
            machines = {start.machine.vm_id: start.machine for start in starts}.values()
            if replicated := [m for m in machines if fetch_replica_nodes(context.reader, m)]:
                text += f" {_describe_lost_writes(replicated)}"
        else:
            names = join_or_count(
                [f"{name} {_explain_restarts(history, g)}" for name, g in starts_by_name.items()]
            )
            pronoun = inflect(starts_by_name, "it", "they")
            text = f"{actor} restarted {names} because {pronoun} had stopped without a stop task."
            if len(starts) > len(starts_by_name):  # the first of a series may not be its beginning
                text = f"In the last 24 hours, {text}"
        yield Finding(Severity.WARNING, text)


def check_failovers_after_shutdowns(context: RuleContext) -> Iterator[Finding]:
    """Report the machines that HA started from a replica in the last day, after a node's shutdown.

    On shared storage, such a failover loses nothing.
    """
    reader = context.reader
    managed = [machine for machine in _fetch_active_machines(context) if machine.managed]
    replicated_ids = set(map(parse_vm_id, fetch_jobs(reader, managed)))
    replicated = [machine for machine in managed if machine.vm_id in replicated_ids]
    ha_starts = fetch_starts_after_shutdowns(context.fetch_history(), replicated, reader.now - DAY)
    starts_by_cause = group_by(ha_starts, lambda start: (start.lost_node, start.is_certain))
    for (node, is_certain), starts in sorted(starts_by_cause.items()):
        actor = "HA" if is_certain else "HA probably"
        machines = list({start.machine.vm_id: start.machine for start in starts}.values())
        names = format_names_or_count(machines)
        when = reader.fetch_time_formatter().format_when(*(s.task.start_time for s in starts))
        text = f"{actor} started {names} on another node {when} after {node} went offline."
        yield Finding(Severity.WARNING, f"{text} {_describe_lost_writes(machines)}")


def _fetch_active_machines(context: RuleContext) -> list[Machine]:
    return [m for m in context.fetch_machines() if m.runs or m.ha == "started"]


def _describe_lost_writes(machines: list[Machine]) -> str:
    return (
        f"The disks of {format_names_or_count(machines)} are replicated, so the writes after the "
        "last sync are lost."
    )


def _explain_restarts(history: TaskHistory, starts: list[HaStart]) -> str:
    """Say when HA restarted one machine, and how often if that is certain.

    The first start on record is not known to be a restart, and a start that failed may have worked.
    """
    latest = starts[0]
    moments = [start.task.start_time for start in starts]
    since = min(moments) - MAX_HA_DELAY
    has_failed_start = any(
        task.operation is Operation.START and task.failed and task.overlaps(since, max(moments))
        for task in get_lifetime(history, latest.machine).tasks
    )
    is_on_record = latest.task.node in history.indexes and history.complete_since <= since
    times = history.reader.fetch_time_formatter()
    if (latest.is_certain and is_on_record and not has_failed_start) or len(starts) == 1:
        is_minimum = _may_lack_tasks_of_day(history, latest.machine)
        is_minimum |= _probe_first_start_may_be_restart(history, latest.machine)
        return format_occasions(moments, times, is_minimum)
    return f"repeatedly {times.format_when(*moments)}"


def _may_lack_tasks_of_day(history: TaskHistory, machine: Machine) -> bool:
    """Whether a count for the last 24 hours is only a minimum, because tasks may be missing."""
    since = max(history.reader.now - DAY, get_lifetime(history, machine).start)
    return history.complete_since > since


def _probe_first_start_may_be_restart(history: TaskHistory, machine: Machine) -> bool:
    """Whether a machine's first start on record was in the last day, and may have been HA's."""
    lifetime = get_lifetime(history, machine)
    start = fetch_runs(history, machine)[0].start_task
    if not start or history.complete_since <= lifetime.start:
        return False
    is_unrequested = start.is_by_root and start not in lifetime.request_by_task
    return is_unrequested and start.start_time > history.reader.now - DAY


def check_repeated_restarts(context: RuleContext) -> Iterator[Finding]:
    """Report the machines that were reset or restarted again and again in the last day."""
    history = context.fetch_history()
    times = context.reader.fetch_time_formatter()
    since = times.now - DAY
    descriptions = []
    for machine in context.fetch_machines():
        latest = history.list_tasks(machine.vm_id)[-MIN_REPORTED_RESTARTS:]
        if len(latest) < MIN_REPORTED_RESTARTS or latest[0].start_time <= since:
            continue
        restarts = [task for task in _fetch_restarts(history, machine) if task.start_time > since]
        if len(restarts) >= MIN_REPORTED_RESTARTS:
            moments = [task.start_time for task in restarts]
            occasions = format_occasions(moments, times, _may_lack_tasks_of_day(history, machine))
            users = join_truncated(sorted({format_user(task, machine) for task in restarts}))
            descriptions.append(f"{machine.short} {occasions} by {users}")
    if descriptions:
        machines = join_truncated(descriptions, "; ")
        text = f"Reset or restarted again and again in the last 24 hours: {machines}."
        yield Finding(Severity.WARNING, text)


def _fetch_restarts(history: TaskHistory, machine: Machine) -> list[Task]:
    """Return a machine's resets and reboots, and the stops that a start followed at once."""
    lifetime = get_lifetime(history, machine)
    return [task for task in lifetime.tasks if task.type == "qmreset" and task.succeeded] + [
        run.stop_task
        for run, following in pairwise(fetch_runs(history, machine))
        if run.ending is Ending.BY_TASK
        and run.stop_task
        and not run.is_assumed
        and following.start - run.stop_task.end_time < MAX_RESTART_PAUSE
        and not fetch_backups_during(history, lifetime, run.stop_task)
    ]


RULES = (
    Rule("HA restarts", Topic.MACHINE, check_ha_restarts, (NODE_TASKS,)),
    Rule("HA restarts", Topic.MACHINE, check_failovers_after_shutdowns, (NODE_TASKS,)),
    Rule("repeated restarts", Topic.MACHINE, check_repeated_restarts, (NODE_TASKS,)),
)
