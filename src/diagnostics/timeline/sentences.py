"""Writes a line of the timeline: its time, and the sentence for its kind of action."""

import re

from .action import BackupAction, MachineEvent, NodeEvent, TaskAction
from .backup_sentences import describe_backups
from .entry import Entry, InferredEvent
from .line import Line
from .node_sentences import describe_node_event
from .phrases import NameFormatter, format_repetitions
from .task_sentences import describe_tasks

CLOCK = re.compile(r"\d\d:\d\d")
# A count can end with an interval, and "every 2 h after a stop" would read as a delay.
SENTENCE_BY_EVENT_TYPE = {
    InferredEvent.HA_RECOVERY: (
        "HA recovered {machines}{count} on {node} after {lost_node} went offline"
    ),
    InferredEvent.HA_RESTART: (
        "HA restarted {machines} after a stop without a Proxmox task{count}"
    ),
    InferredEvent.STOP_BY_BACKUP: (
        "{machines} stopped without a Proxmox task{count}, at about the time of a stop mode backup"
    ),
    InferredEvent.LEFT_OFF_BY_BACKUP: (
        "{machines} stayed off after being shut down by a stop mode backup{count}"
    ),
    InferredEvent.STOP_WITH_NODE: (
        "{machines} stopped{count} when node {node} went down, or just before"
    ),
    InferredEvent.STOP_BEFORE_BOOT: (
        "{machines} stopped without a Proxmox task{count}, before or when node {node} went down"
    ),
    InferredEvent.STOP_WITHOUT_TASK: (
        "{machines} stopped without a Proxmox task on record{count}, as after a shutdown from "
        "inside or a crash"
    ),
    InferredEvent.UNEXPLAINED_STOP: "{machines} stopped{count}; the cause is unknown",
    InferredEvent.LATE_STOP: "{machines} went off {cause}{count}",
    InferredEvent.RESTART_WITHOUT_TASK: (
        "{machines} restarted without a Proxmox task{count}, as the uptime shows"
    ),
}


def describe_line(formatter: NameFormatter, line: Line, names_today: bool) -> str:
    """Describe a line's entries. Example: 18:00 root@pam destroyed VM 120 (test)."""
    match action := line.action:
        case TaskAction():
            text = describe_tasks(formatter, line, action)
        case BackupAction():
            text = describe_backups(formatter, line, action)
        case NodeEvent():
            text = describe_node_event(formatter, line, action)
        case MachineEvent():
            text = _describe_machine_event(formatter, line, action)
    return f"{_format_time(formatter, line, names_today)} {text}."


def _describe_machine_event(formatter: NameFormatter, line: Line, event: MachineEvent) -> str:
    return SENTENCE_BY_EVENT_TYPE[event.type].format(
        machines=formatter.format_machines(line.entries),
        count=format_repetitions(formatter, line),
        node=event.node,
        lost_node=event.lost_node,
        cause=event.cause,
    )


def _format_time(formatter: NameFormatter, line: Line, names_today: bool) -> str:
    """Format the time of a line, so that it covers all of the line's entries."""
    end = max(map(_choose_shown_end, line.entries))
    is_range = any(map(_needs_range, line.entries))
    text = formatter.times.format_span(line.time, end, "and" if is_range else "to")
    if names_today and formatter.is_today(line.time):
        text = f"today {text}"
    if is_range:
        text = f"between {text}"
    elif any(entry.window for entry in line.entries):  # after the day, if the text begins with one
        text = CLOCK.sub(r"at about \g<0>", text, count=1).removeprefix("at ")
    return text[0].upper() + text[1:]


def _needs_range(entry: Entry) -> bool:
    # "05:56 to 10:07" would read as the duration of a task that died with its node.
    return not entry.is_exact or (entry.is_long and entry.has_unknown_end)


def _choose_shown_end(entry: Entry) -> int:
    """A short action has one time. A machine's backup has both, as "Last backup" gives its end."""
    if entry.is_long or entry.window or entry.has_own_times:
        return entry.end_time
    return entry.time
