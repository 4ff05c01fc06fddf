"""Descriptions of who or what stopped a machine."""

import math
from collections.abc import Sequence

from ...cluster.history.lifetimes import format_user
from ...cluster.history.stop_times import StopWindow
from ...cluster.history.stops import SHUTDOWN_TIMEOUT_STATUSES, Stop, StopCause
from ...cluster.tasks.task import Task
from ...cluster.tasks.task_types import Operation
from ...text.formatting import format_duration
from ...text.times import DAY, HOUR, MINUTE
from ...transport.reader import ClusterReader
from .kills import fetch_kill_line

NO_STOP_TASK = "no stop task was found"
# A node that waits for quorum has no stopall task, even if it is shut down cleanly.
UNCLEAN_BOOT = "without a prior shutdown on record, as after a crash, reset or power failure"
STOP_CAUSE_TEXTS = {
    StopCause.BY_BACKUP: f"{NO_STOP_TASK}, but a stop mode backup ran at about that time",
    StopCause.LEFT_OFF_BY_BACKUP: (
        "shut down by a stop mode backup, which could not start the guest again"
    ),
    StopCause.NO_START: "no successful start is on record",
    StopCause.RESTORED: "no successful start since it was restored",
    StopCause.DURING_TASK: "a task is still running and may start the guest again",
    StopCause.WITH_NODE: "went down with the node, or just before it",
}
STOP_VERBS = {
    Operation.SHUTDOWN: "shut down",
    Operation.STOP: "forced off",
    Operation.HA_STOP: "stopped through HA",
    Operation.HIBERNATE: "hibernated",
}


def explain_stop(
    reader: ClusterReader, stop: Stop, reads_log: bool = False, group: Sequence[Stop] = ()
) -> str:
    """Describe who or what stopped a machine, or return "" if that is unknown.

    The text omits the machine's name, so that one sentence can cover several machines.

    Callers put the text after a colon. Example: shut down by ops@pve

    Only with `reads_log` can the text say that a shutdown killed a VM. A `group` has stops
    that differ only in their machines and times.
    """
    node = stop.run.node
    was_killed = bool(reads_log and stop.task and fetch_kill_line(reader, stop.task))
    if stop.task and stop.is_only_request:
        request = stop.task.type_info.phrase.format("each guest" if group[1:] else "the guest")
        when = reader.fetch_time_formatter().format_when(stop.time, *(s.time for s in group))
        clauses = [f"{format_user(stop.task, stop.machine)} asked to {request} {when}"]
    else:
        clauses = [_describe_cause(stop, was_killed)]
    if stop.node_boot_time == math.inf:
        clauses.append(f"{node} is offline")
    elif stop.node_boot_time:
        clauses.append(
            f"{node} booted {reader.fetch_time_formatter().format_when(stop.node_boot_time)}"
        )
    return "; ".join(filter(None, clauses))


def format_stop_uncertainty(stop: Stop) -> str:
    """Return the qualifiers that follow the time of a stop. Example: ", give or take 6 h"."""
    text = "" if stop.time_range else _format_margin(stop.time, stop.window)
    # Without tasks, RRD data may show a backup, or an earlier machine with the same ID.
    return text + (", unconfirmed" if stop.cause is StopCause.UNKNOWN else "")


def _format_margin(time: int, window: StopWindow | None) -> str:
    """Say how far off a coarse estimate of a time can be."""
    if not window or window.is_exact:
        return ""
    margin = max(time - window.earliest, window.latest - time)
    unit = DAY if margin > DAY else HOUR if margin > HOUR else MINUTE
    return f", give or take {format_duration(math.ceil(margin / unit) * unit)}"


def describe_late_stop(stop: Stop, request: Task) -> str:
    """Example: after a reboot by ops@pve had timed out"""
    outcome = "timed out" if request.status in SHUTDOWN_TIMEOUT_STATUSES else "failed"
    user = format_user(request, stop.machine)
    initiator = "a stop mode backup" if stop.is_request_by_backup else user
    return f"after a {request.label} by {initiator} had {outcome}"


def _describe_cause(stop: Stop, was_killed: bool) -> str:
    task = stop.task
    if task and was_killed and stop.cause is StopCause.IN_BULK:
        return f"killed during a bulk shutdown by {task.user}"
    if task and was_killed and stop.cause is StopCause.BY_TASK:
        return f"killed during a shutdown by {format_user(task, stop.machine)}"
    if task and stop.time_range and stop.cause is StopCause.IN_BULK:
        return f"went off during or after a bulk shutdown by {task.user}"
    if task and stop.cause is StopCause.IN_BULK:
        return f"{_describe_stop_task(task, task.user)} in a bulk shutdown"
    if task and stop.cause is StopCause.BY_TASK:
        return _describe_stop_task(task, format_user(task, stop.machine))
    if task and stop.cause is StopCause.DURING_TASK:
        return f"the {task.label} by {format_user(task, stop.machine)} is still running"
    if stop.cause is StopCause.RESTORED and stop.may_have_run:
        return "no successful start is on record since it was restored"
    if stop.cause is StopCause.WITH_NODE and stop.time_range:
        return "went down with the node, or while the node reported no metrics"
    if stop.cause is not StopCause.NO_STOP_TASK:
        return STOP_CAUSE_TEXTS.get(stop.cause, "")
    if stop.expired_request:
        return f"went off {describe_late_stop(stop, stop.expired_request)}"
    if stop.node_boot_time:  # the machine may also have gone down with its node
        return NO_STOP_TASK
    return f"{NO_STOP_TASK}, as after a shutdown from inside or a crash"


def _describe_stop_task(task: Task, user: str) -> str:
    if verb := STOP_VERBS.get(task.operation):
        return f"{verb} by {user}"
    # A migration, reboot or rollback stops a machine only as one of its steps.
    label = f"failed {task.label}" if task.failed else task.label
    return f"left stopped after a {label} by {user}"
