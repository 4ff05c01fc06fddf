"""Describes the boots, shutdowns and losses of nodes, and what became of their machines."""

from ...cluster.history.boots import Prelude
from ...cluster.history.lifetimes import START_TYPES, STOP_TYPES
from ...cluster.history.outages import Onset, SignOfLife
from ...text.formatting import MAX_NAMES, inflect
from ..explanations.stops import UNCLEAN_BOOT
from .action import NodeEvent
from .entry import Entry, InferredEvent
from .line import Line
from .phrases import (
    NameFormatter,
    format_exceptions,
    format_nodes,
    format_repetitions,
    has_exceptions,
)

PHRASE_BY_PRELUDE = {
    None: "ran a bulk shutdown and later went offline, as when a node is shut down",
    Prelude.CRASH: f"booted{{count}} {UNCLEAN_BOOT}",
    Prelude.SHUTDOWN: "ran a bulk shutdown and later booted again{count}",
    Prelude.REBOOT: "rebooted{count}",
    Prelude.UNKNOWN: "booted{count}",
}
# RRD data cannot tell a stop with the node from one in the minutes before.
WHEN_BY_STOP_TYPE = {
    InferredEvent.STOP_WITH_NODE: "then or just before",
    InferredEvent.STOP_BEFORE_BOOT: "then or earlier, without a Proxmox task",
}


def describe_node_event(formatter: NameFormatter, line: Line, event: NodeEvent) -> str:
    """Say what happened to a line's nodes, or what was measured if nothing more is known."""
    if event.onset is Onset.AFTER_LAST_ROW:
        return _describe_end_of_metrics(formatter, line, event)
    if event.type is InferredEvent.NODE_LOSS:
        return _describe_loss(formatter, line, event)
    return _describe_boot_or_shutdown(formatter, line, event)


def _describe_boot_or_shutdown(formatter: NameFormatter, line: Line, event: NodeEvent) -> str:
    """Say how nodes shut down or booted, and which machines they stopped and started."""
    phrase = PHRASE_BY_PRELUDE[event.prelude].format(count=format_repetitions(formatter, line))
    text = f"{format_nodes(line.entries)} {phrase}"
    steps = [step for step in line.subtasks if not step.is_running]
    stopped = {step.subject: step for step in steps if step.type in STOP_TYPES}
    started = {step.subject: step for step in steps if step.type in START_TYPES}
    # A node cuts the power of a guest that ignores the shutdown, and the task still succeeds.
    clauses = {
        "stopped and started again": [started[key] for key in started.keys() & stopped],
        "stopped": [stopped[key] for key in stopped.keys() - started],
        "started": [started[key] for key in started.keys() - stopped],
    }
    for participle, entries in clauses.items():
        if entries:
            verb = inflect(entries, "was", "were")
            text += f"; {formatter.format_machines(entries)} {verb} {participle}"
            text += format_exceptions(line, entries)
    if event.has_booted and event.is_running:
        text += "; a start or bulk start has not finished"
    return text


def _describe_loss(formatter: NameFormatter, line: Line, event: NodeEvent) -> str:
    nodes = format_nodes(line.entries)
    if event.has_booted:
        text = f"{nodes} went down"
    elif event.onset is Onset.AT_LAST_ROW:
        # If pvestatd hung, the node can have been online for hours more.
        subject = inflect(line.nodes, "it is", "they are")
        text = f"the metrics of {nodes} ended, and {subject} now offline"
    else:
        text = f"{nodes} went offline"
    text += f" without a shutdown on record{format_repetitions(formatter, line)}"
    if boot := event.later_boot:
        text += f", and booted again {_format_later_moment(formatter, line, boot.time)}"
    for event_type, when in WHEN_BY_STOP_TYPE.items():
        if stops := [stop for stop in line.subtasks if stop.type is event_type]:
            text += f"; {formatter.format_machines(stops)} stopped {when}"
            text += _format_possible_exceptions(line, stops)
    return text


def _format_possible_exceptions(line: Line, stops: list[Entry]) -> str:
    """A loss has only the stops that RRD data dates, so a machine that it lacks may have run."""
    return " (not necessarily every time)" if has_exceptions(line, stops) else ""


def _describe_end_of_metrics(formatter: NameFormatter, line: Line, event: NodeEvent) -> str:
    """Give the measurement, because the nodes and their guests may have run on for hours."""
    subjects = format_nodes(line.entries) + _format_guests_of_nodes(formatter, line)
    text = f"the metrics of {subjects} ended{format_repetitions(formatter, line)}"
    if event.sign_of_life:
        text += _describe_sign_of_life(formatter, line, event, event.sign_of_life)
    elif formatter.is_cluster:
        text += ", as after a crash, a power failure or a lost network"
    else:
        text += ", as after a crash or power failure"
    if boot := event.later_boot:
        when = _format_later_moment(formatter, line, boot.time)
        text += f"; {boot.node} booted {when} without a prior shutdown on record"
    return text


def _format_guests_of_nodes(formatter: NameFormatter, line: Line) -> str:
    """Examples: " and of its guest VM 100 (web)", " and of 12 machines"."""
    stops = line.subtasks
    if not stops:
        return ""
    guests = {stop.subject for stop in stops}
    machines = formatter.format_machines(stops) + _format_possible_exceptions(line, stops)
    if len(guests) > MAX_NAMES:  # they are only counted
        return f" and of {machines}"
    owner = inflect(line.nodes, "its", "their")
    noun = inflect(guests, "guest", "guests")
    return f" and of {owner} {noun} {machines}"


def _describe_sign_of_life(
    formatter: NameFormatter, line: Line, event: NodeEvent, sign: SignOfLife
) -> str:
    when = _format_later_moment(formatter, line, sign.time)
    verb = "began" if sign.time == sign.task.start_time else "finished"
    text = f", but the node still ran {when} (it {verb} a task)"
    # The task of an offline node is known only if it still had its network.
    if not event.has_booted:
        return f"{text}, and later went offline without a shutdown on record"
    # The node that serves the RRD data keeps its own rows without a network.
    needs_network = formatter.is_cluster and formatter.serving_node not in line.nodes
    return f"{text}, as after a lost network" if needs_network else text


def _format_later_moment(formatter: NameFormatter, line: Line, time: float) -> str:
    """After a time from another day, a time without a day would read as that day's."""
    moment = formatter.times.format_moment(time)
    needs_day = formatter.is_today(time) and not formatter.is_today(line.time)
    return f"today {moment}" if needs_day else moment
