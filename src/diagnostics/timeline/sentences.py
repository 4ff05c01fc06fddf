"""Describes a group of timeline entries in one line of text."""

import re
from urllib.parse import unquote

from ...cluster.history.lifetimes import START_TYPES, STOP_TYPES
from ...cluster.history.outages import Onset, SignOfLife
from ...cluster.tasks.task import ROOT_USER, Task
from ...cluster.tasks.task_types import MACHINE_SUBJECT, Operation
from ...text.formatting import MAX_NAMES, inflect, join_truncated
from ...text.names import join_or_count
from ...text.sanitize import quote, sanitize
from ..explanations.stops import UNCLEAN_BOOT
from .backup_sentences import describe_backups
from .entry import NODE_EVENT_TYPES, Entry, InferredEvent
from .merging import EntryGroup
from .phrases import (
    MAX_NAMES_IN_ROUTINE_EVENT,
    STILL_RUNNING_SUFFIX,
    NameFormatter,
    format_exceptions,
    format_migration_route,
    format_nodes,
    format_repetitions,
    format_task_error,
)
from .subtasks import (
    BULK_TYPES,
    CLUSTER_BULK_TYPES,
    CREATION_TASK_TYPES,
    HA_REQUEST_TYPES,
)

CLOCK = re.compile(r"\d\d:\d\d")
SENTENCE_BY_EVENT_TYPE = {
    InferredEvent.HA_RECOVERY: (
        "HA recovered {machines}{count} on {node} after {lost_node} went offline"
    ),
    InferredEvent.HA_RESTART: (
        "HA restarted {machines}{count} after a stop without a Proxmox task"
    ),
    InferredEvent.STOP_BY_BACKUP: (
        "{machines} stopped without a Proxmox task{count}, at about the time of a stop mode backup"
    ),
    InferredEvent.LEFT_OFF_BY_BACKUP: (
        "{machines} stayed off{count} after being shut down by a stop mode backup"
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
    InferredEvent.LATE_STOP: "{machines} went off{count} {cause}",
    InferredEvent.RESTART_WITHOUT_TASK: (
        "{machines} restarted without a Proxmox task{count}, as the uptime shows"
    ),
}
# RRD data cannot tell a stop with the node from one in the minutes before.
WHEN_BY_STOP_TYPE = {
    InferredEvent.STOP_WITH_NODE: "then or just before",
    InferredEvent.STOP_BEFORE_BOOT: "then or earlier, without a Proxmox task",
}


def describe_group(formatter: NameFormatter, group: EntryGroup, names_today: bool) -> str:
    """Describe merged entries in one line. Example: 18:00 root@pam destroyed VM 120 (test)."""
    first = group[0]
    if first.is_measurement:
        text = _describe_end_of_metrics(formatter, group)
    elif first.type is InferredEvent.NODE_LOSS:
        text = _describe_node_loss(formatter, group)
    elif first.type in NODE_EVENT_TYPES:
        text = _describe_node_event(formatter, group)
    elif isinstance(first.type, InferredEvent) or not first.task:
        text = SENTENCE_BY_EVENT_TYPE[InferredEvent(first.type)].format(
            machines=formatter.format_machines(group),
            count=format_repetitions(group),
            node=first.node,
            lost_node=first.lost_node,
            cause=first.cause,
        )
    elif first.parent:
        text = _describe_failed_subtask(formatter, group, first.task, first.parent)
    elif first.type == "vzdump":
        text = describe_backups(formatter, group)
    elif first.type in BULK_TYPES:
        text = _describe_bulk_action(formatter, group, first.task)
    else:
        text = _describe_task(formatter, group, first.task)
    return f"{_format_time(formatter, group, names_today)} {text}."


def _format_time(formatter: NameFormatter, group: EntryGroup, names_today: bool) -> str:
    """Format the time of a line, so that it covers all of the line's entries."""
    first = group[0]
    end = max(map(_choose_shown_end, group))
    is_estimate = first.window and not first.window.is_exact
    # "05:56 to 10:07" would read as the duration of a task that died with its node.
    is_range = is_estimate or any(entry.is_long and entry.has_unknown_end for entry in group)
    text = formatter.times.format_span(first.time, end, "and" if is_range else "to")
    if names_today and formatter.is_today(first.time):
        text = f"today {text}"
    if is_range:
        text = f"between {text}"
    elif first.window:  # after the day, if the text begins with one
        text = CLOCK.sub(r"at about \g<0>", text, count=1).removeprefix("at ")
    return text[0].upper() + text[1:]


def _choose_shown_end(entry: Entry) -> int:
    """A short action has one time. A machine's backup has both, as "Last backup" gives its end."""
    if entry.is_long or entry.window or entry.has_own_times:
        return entry.end_time
    return entry.time


def _describe_task(formatter: NameFormatter, group: EntryGroup, task: Task) -> str:
    first = group[0]
    actor = formatter.format_actor(group[0])
    action = _format_action(formatter, group, task)
    pronoun = "it" if len({entry.subject for entry in group}) == 1 else "them"
    is_request = task.type in HA_REQUEST_TYPES  # HA has not carried it out
    if first.request or (is_request and first.failed):
        action += " through HA"
    if first.type in CREATION_TASK_TYPES and all(entry.subtasks for entry in group):
        action += f" and started {pronoun}"
    action += format_repetitions(group)
    if first.failed:
        return f"{actor} failed to {action}{format_task_error(group)}"
    if first.is_idle:
        return f"{actor} asked to {action}, but found {pronoun} stopped"
    if first.may_be_idle:
        return f"{actor} asked to {action}"
    if first.type == "qmreboot" and first.may_have_more and not first.subtasks:
        return f"{actor} asked to {action}"  # a missing task may have stopped the VM first
    if is_request:
        return f"{actor} asked HA to {action}"
    if first.is_running:
        return f"{actor} began to {action}{STILL_RUNNING_SUFFIX}"
    return f"{actor} {task.type_info.to_past_tense(action)}"


def _format_action(formatter: NameFormatter, group: EntryGroup, task: Task) -> str:
    """Format an action as a verb phrase: what was done to what, and then where.

    Example: migrate VM 200 (web) from pve1 to pve2
    """
    first = group[0]
    action = _fill_in_phrase(formatter, group, task)
    if task.operation is Operation.MIGRATE:
        return action + format_migration_route(group)
    storages = {entry.details.source_storage for entry in group}
    if len(storages) == 1 and "" not in storages:
        action += f" from storage {quote(storages.pop())}"
    if clones := [(entry.details.new_vm_id, entry) for entry in group if entry.details.new_vm_id]:
        action += f" to {join_or_count(formatter.list_names(clones))}"
    names_node = "{node}" in task.type_info.phrase
    needs_node = ((first.failed or first.is_ha_start) and formatter.is_cluster) or not first.vm_id
    return f"{action} on {format_nodes(group)}" if needs_node and not names_node else action


def _fill_in_phrase(formatter: NameFormatter, group: EntryGroup, task: Task) -> str:
    """Fill in a task type's phrase, with the items from the logs if all are known."""
    type_info = task.type_info
    items = dict.fromkeys(entry.details.item for entry in group)
    # A line with several machines and several items would not show which belong together.
    max_items = MAX_NAMES_IN_ROUTINE_EVENT if len({entry.subject for entry in group}) == 1 else 1
    has_items = type_info.item_template and "" not in items and len(items) <= max_items
    return (type_info.item_template if has_items else type_info.phrase).format(
        _format_subject(formatter, group, task),
        item=", ".join(map(quote, items)),
        volume="backup" if all(":backup/" in item for item in items) else "volume",
        node=format_nodes(group),
    )


def _format_subject(formatter: NameFormatter, group: EntryGroup, task: Task) -> str:
    """Name what the tasks worked on. Examples: VM 100 (web), disks "sda", "sdb"."""
    if group[0].vm_id:
        return formatter.format_machines(group)
    noun = task.type_info.subject
    ids = dict.fromkeys(entry.task.id for entry in group if entry.task and entry.task.id)
    if not ids or noun == MACHINE_SUBJECT:
        return noun and f"an unnamed {noun}"
    names = join_truncated(quote(sanitize(unquote(task_id), 80)) for task_id in ids)
    return f"{noun}{'s' if len(ids) > 1 else ''} {names}"


def _describe_failed_subtask(
    formatter: NameFormatter, group: EntryGroup, task: Task, parent: Entry
) -> str:
    if parent.task:
        actor = f" by {formatter.format_actor(parent)}" if not parent.is_backup_job else ""
        context = f"during a {parent.task.label}{actor}"
    elif not parent.boot:
        context = f"during the shutdown of {parent.node}"
    elif parent.boot.shutdown and not parent.boot.may_hide_crash:
        context = f"during the reboot of {parent.node}"
    elif task.start_time < parent.boot.up_since:
        context = f"before the boot of {parent.node}"
    else:
        context = f"during the boot of {parent.node}"
    subject = f" of {formatter.format_machines(group)}" if group[0].vm_id else ""
    failure = f"failed{format_repetitions(group)} {context}{format_task_error(group)}"
    return f"The {task.label}{subject} {failure}"


def _describe_bulk_action(formatter: NameFormatter, group: EntryGroup, task: Task) -> str:
    first = group[0]
    actor = formatter.format_actor(group[0])
    subtasks = [*entry.subtasks for entry in group]
    label = f"a {task.label}" if len(group) == 1 else f"{len(group)} {task.label}s"
    route = (
        format_migration_route(subtasks) if any(subtask.target_node for subtask in subtasks) else ""
    )
    if not route and first.type not in CLUSTER_BULK_TYPES:
        label += f" on {format_nodes(group)}"
    state = STILL_RUNNING_SUFFIX if first.is_running else ""
    if first.is_running and first.type == "stopall" and first.user == ROOT_USER:
        state += ", and the node itself may be shutting down"
    if first.failed:
        state = f"; the task failed{format_task_error(group)}"
    if not subtasks:
        return f"{actor} {'began' if first.is_running else 'ran'} {label}{state}"
    action = task.type_info.phrase.format(formatter.format_machines(subtasks)) + route
    action = f"began to {action}" if first.is_running else task.type_info.to_past_tense(action)
    return f"{actor} {action} in {label}{format_exceptions(group, subtasks)}{state}"


def _describe_node_loss(formatter: NameFormatter, group: EntryGroup) -> str:
    first = group[0]
    nodes = format_nodes(group)
    event = f"{nodes} went down" if first.boot else f"{nodes} went offline"
    if not first.boot and first.outage and first.outage.onset is Onset.AT_LAST_ROW:
        # If pvestatd hung, the node can have been online for hours more.
        subject = inflect({entry.node for entry in group}, "it is", "they are")
        event = f"the metrics of {nodes} ended, and {subject} now offline"
    text = f"{event} without a shutdown on record{format_repetitions(group)}"
    if first.boot and first.outlasts_period:
        text += f", and booted again {_format_later_moment(formatter, first, first.boot.time)}"
    subtasks = [*entry.subtasks for entry in group]
    for event_type, when in WHEN_BY_STOP_TYPE.items():
        if stops := [stop for stop in subtasks if stop.type is event_type]:
            text += f"; {formatter.format_machines(stops)} stopped {when}"
    return text


def _describe_end_of_metrics(formatter: NameFormatter, group: EntryGroup) -> str:
    """Give the measurement, because the nodes and their guests may have run on for hours."""
    first = group[0]
    subjects = format_nodes(group) + _format_guests_of_nodes(formatter, group)
    text = f"the metrics of {subjects} ended{format_repetitions(group)}"
    if sign := first.outage and first.outage.sign_of_life:
        text += _describe_sign_of_life(formatter, first, sign)
    elif formatter.is_cluster:
        text += ", as after a crash, a power failure or a lost network"
    else:
        text += ", as after a crash or power failure"
    if first.boot and first.outlasts_period:
        when = _format_later_moment(formatter, first, first.boot.time)
        text += f"; {first.node} booted {when} without a prior shutdown on record"
    return text


def _format_guests_of_nodes(formatter: NameFormatter, group: EntryGroup) -> str:
    """Examples: " and of its guest VM 100 (web)", " and of 12 machines"."""
    stops = [*entry.subtasks for entry in group]
    if not stops:
        return ""
    guests = {stop.subject for stop in stops}
    if len(guests) > MAX_NAMES:  # they are only counted
        return f" and of {formatter.format_machines(stops)}"
    owner = inflect({entry.node for entry in group}, "its", "their")
    noun = inflect(guests, "guest", "guests")
    return f" and of {owner} {noun} {formatter.format_machines(stops)}"


def _describe_sign_of_life(formatter: NameFormatter, loss: Entry, sign: SignOfLife) -> str:
    when = _format_later_moment(formatter, loss, sign.time)
    verb = "began" if sign.time == sign.task.start_time else "finished"
    text = f", but the node still ran {when} (it {verb} a task)"
    if not loss.boot:  # the task of an offline node is known only if it still had its network
        return f"{text}, and later went offline without a shutdown on record"
    # The node that serves the RRD data keeps its own rows without a network.
    needs_network = formatter.is_cluster and loss.node != formatter.serving_node
    return f"{text}, as after a lost network" if needs_network else text


def _format_later_moment(formatter: NameFormatter, entry: Entry, time: float) -> str:
    """After a time from another day, a time without a day would read as that day's."""
    moment = formatter.times.format_moment(time)
    needs_day = formatter.is_today(time) and not formatter.is_today(entry.time)
    return f"today {moment}" if needs_day else moment


def _describe_node_event(formatter: NameFormatter, group: EntryGroup) -> str:
    """Say how nodes shut down or booted, and which machines they stopped and started."""
    text = f"{format_nodes(group)} {_format_node_action(group)}"
    subtasks = [subtask for entry in group for subtask in entry.subtasks if not subtask.is_running]
    stopped = {subtask.subject: subtask for subtask in subtasks if subtask.type in STOP_TYPES}
    started = {subtask.subject: subtask for subtask in subtasks if subtask.type in START_TYPES}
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
            text += format_exceptions(group, entries)
    if group[0].boot and group[-1].is_running:
        text += "; a start or bulk start has not finished"
    return text


def _format_node_action(group: EntryGroup) -> str:
    boot = group[0].boot
    count = format_repetitions(group)
    if not boot:
        return "ran a bulk shutdown and later went offline, as when a node is shut down"
    if boot.is_crash:
        return f"booted{count} {UNCLEAN_BOOT}"
    if boot.may_hide_crash:
        return f"ran a bulk shutdown and later booted again{count}"
    return f"{'rebooted' if boot.shutdown else 'booted'}{count}"
