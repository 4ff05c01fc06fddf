"""The VMs that a shutdown killed. Such a task still ends with OK, so only its log shows the kill.

A call reads at most ten logs of successful shutdowns:

- A list of up to 3 machines reads each VM's last one. With a period, it reads the period's last and
  longest. If either killed the VM, it also reads that VM's others of 60 s or more.
- The overview reads the last day's of 180 s or more, or a period's of 60 s or more. It misses a
  kill after a shorter timeout, such as `down=30` in the VM's option `startup`.

Both miss containers, and a paused VM that Proxmox stops at once.
"""

import math
from collections.abc import Iterable
from typing import NamedTuple

from ...cluster.history.lifetimes import list_own_tasks
from ...cluster.tasks.logs import build_log_endpoint
from ...cluster.tasks.task import Task, parse_log_lines
from ...cluster.tasks.task_lists import TaskHistory
from ...models import Machine, ProxmoxError
from ...text.formatting import group_by, inflect, join_truncated, pluralize
from ...text.period import Span
from ...text.sanitize import quote
from ...text.times import DAY
from ...transport.endpoint import NO_GAP, Endpoint
from ...transport.reader import ClusterReader

# From _do_vm_stop in qemu-server.
KILL_LINES = (
    "VM still running - terminating now with SIGTERM",
    "VM quit/powerdown failed - terminating now with SIGTERM",
)
# The seconds for which HA, and a node that shuts down, wait for a VM by default.
HA_SHUTDOWN_TIMEOUT = 60
NODE_SHUTDOWN_TIMEOUT = 180
MAX_SHUTDOWN_LOGS = 10
MAX_SEPARATE_KILLS = 3  # more share one sentence
KILL_GAP_LABEL = "whether some shutdowns killed their VMs"


class Kill(NamedTuple):
    """A successful shutdown that killed its VM, and the line of its log that says so."""

    task: Task
    vm_name: str
    line: str


def explain_kills_in_cluster(
    history: TaskHistory, machines: list[Machine], period: Span | None
) -> list[str]:
    """Name the VMs that long shutdowns killed in a period, or else in the last day."""
    min_seconds = HA_SHUTDOWN_TIMEOUT if period else NODE_SHUTDOWN_TIMEOUT
    span = period or Span(history.reader.now - DAY, math.inf)
    tasks = history.list_tasks_active_since(span.start, ("qmshutdown",))
    shutdowns = _rank_long_shutdowns(_select_shutdowns(tasks, span), min_seconds)
    return _explain_shutdowns(history, machines, shutdowns, span, min_seconds)


def explain_kills_of_machines(
    history: TaskHistory, machines: list[Machine], period: Span | None
) -> list[str]:
    """Name the kills of a few machines. Only a VM that was killed is worth more than two logs."""
    reader = history.reader
    span = period or Span(0, math.inf)
    shutdowns: list[Task] = []
    samples: list[Task] = []
    for machine in machines:
        machine_shutdowns = _select_shutdowns(list_own_tasks(history, machine), span)
        samples += machine_shutdowns[-1:]
        if period:
            samples += _sort_longest_first(machine_shutdowns)[:1]
            shutdowns += machine_shutdowns
    reader.prefetch(*map(_build_endpoint, samples))
    killed_ids = {task.vm_id for task in samples if fetch_kill_line(reader, task)}
    if not killed_ids:
        _record_offline_logs(reader, _rank_long_shutdowns(samples, HA_SHUTDOWN_TIMEOUT))
        return []
    suspects = [task for task in shutdowns if task.vm_id in killed_ids]
    ranked = dict.fromkeys([*samples, *_rank_long_shutdowns(suspects, HA_SHUTDOWN_TIMEOUT)])
    return _explain_shutdowns(history, machines, list(ranked), span, HA_SHUTDOWN_TIMEOUT)


def _select_shutdowns(tasks: Iterable[Task], span: Span) -> list[Task]:
    """Return the successful shutdowns of VMs within a span."""
    return [t for t in tasks if t.type == "qmshutdown" and t.succeeded and t.overlaps(*span)]


def _sort_longest_first(shutdowns: Iterable[Task]) -> list[Task]:
    return sorted(shutdowns, key=lambda t: (t.end_time - t.start_time, t.start_time), reverse=True)


def _rank_long_shutdowns(shutdowns: Iterable[Task], min_seconds: int) -> list[Task]:
    """Return the shutdowns that lasted long enough for a kill, longest first.

    Each VM's longest comes before all others, so that one slow VM cannot use up the logs.
    """
    ranked = _sort_longest_first(t for t in shutdowns if t.end_time - t.start_time >= min_seconds)
    longest = [group[0] for group in group_by(ranked, lambda task: task.vm_id).values()]
    return list(dict.fromkeys([*longest, *ranked]))


def _explain_shutdowns(
    history: TaskHistory,
    machines: list[Machine],
    shutdowns: list[Task],
    span: Span,
    min_seconds: int,
) -> list[str]:
    """Read the logs of the first shutdowns, and describe their kills, oldest first."""
    reader = history.reader
    read = _fetch_first_logs(reader, shutdowns, min_seconds)
    kills = [
        Kill(task, _format_vm(history, machines, task), line)
        for task in sorted(read, key=lambda task: task.end_time)
        if (line := fetch_kill_line(reader, task))
    ]
    if len(kills) <= MAX_SEPARATE_KILLS:
        return [_explain_kill(reader, kill) for kill in kills]
    killed_ids = {kill.task.vm_id for kill in kills}
    tasks = [*history.list_tasks(vm_id) for vm_id in killed_ids]
    nodes = {task.node for task in tasks} | {m.node for m in machines if m.vm_id in killed_ids}
    has_all_tasks = history.find_start_of_record(nodes) <= span.start
    # A short shutdown can have been a kill too, after a short timeout.
    has_all_logs = set(read).issuperset(_select_shutdowns(tasks, span))
    return [_summarize_kills(reader, kills, has_all_tasks and has_all_logs)]


def _fetch_first_logs(reader: ClusterReader, shutdowns: list[Task], min_seconds: int) -> list[Task]:
    """Return the shutdowns whose logs were read, and record a gap for the others."""
    _record_offline_logs(reader, shutdowns)
    reachable = [task for task in shutdowns if task.node not in reader.offline]
    if unread := reachable[MAX_SHUTDOWN_LOGS:]:
        # A VM's own Task History lacks the tasks from its earlier nodes.
        nodes = join_truncated(sorted({task.node for task in unread}))
        reader.gaps.add(
            KILL_GAP_LABEL,
            f"only {MAX_SHUTDOWN_LOGS} logs were read, which leaves out "
            f"{pluralize(len(unread), 'shutdown')} of {min_seconds} s or more; look for "
            f'"terminating now" in the shutdown logs in the Task History of {nodes}',
        )
    logs = reader.fetch_many({t: _build_endpoint(t) for t in reachable[:MAX_SHUTDOWN_LOGS]})
    for task, log in logs.items():
        if isinstance(log, ProxmoxError):
            reader.gaps.add(KILL_GAP_LABEL, log, task.node)
    return [task for task, log in logs.items() if not isinstance(log, ProxmoxError)]


def _record_offline_logs(reader: ClusterReader, shutdowns: list[Task]) -> None:
    for node in reader.offline.intersection(task.node for task in shutdowns):
        reader.gaps.add(KILL_GAP_LABEL, "offline", node)


def _format_vm(history: TaskHistory, machines: list[Machine], task: Task) -> str:
    """Name a task's VM. If it has been destroyed or replaced since, give only its ID."""
    for machine in machines:
        if machine.vm_id == task.vm_id and task in list_own_tasks(history, machine):
            return machine.short
    return f"VM {task.vm_id}"


def _explain_kill(reader: ClusterReader, kill: Kill) -> str:
    when = reader.fetch_time_formatter().format_moment(kill.task.end_time)
    return f"{kill.vm_name} was killed during its shutdown {when}: {quote(kill.line)}."


def _summarize_kills(reader: ClusterReader, kills: list[Kill], is_complete: bool) -> str:
    """Example: VM 100 (web) was killed during 7 shutdowns, the last on Thu at 23:03: "..."."""
    names = dict.fromkeys(kill.vm_name for kill in kills)
    count = f"{len(kills)} shutdowns{inflect(names, '', ' in total')}"
    shutdowns = f"{count}, the last" if is_complete else f"at least {count}, the last known one"
    when = reader.fetch_time_formatter().format_moment(kills[-1].task.end_time)
    return (
        f"{join_truncated(names)} {inflect(names, 'was', 'were')} killed during {shutdowns} "
        f"{when}: {quote(kills[-1].line)}."
    )


def fetch_kill_line(reader: ClusterReader, task: Task) -> str:
    """Return the log line in which a successful shutdown task killed its VM, or ""."""
    if task.type != "qmshutdown" or not task.succeeded:
        return ""
    return next(
        (line for line in reader.fetch_list(_build_endpoint(task)) if line in KILL_LINES), ""
    )


def _build_endpoint(task: Task) -> Endpoint[list[str]]:
    return build_log_endpoint(task, parse_log_lines, gap_label=NO_GAP)
