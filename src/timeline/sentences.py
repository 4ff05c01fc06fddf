"""Describes a group of timeline entries in one line of text."""

from urllib.parse import unquote

from ..tasks.task import ROOT_USER, Task
from ..tasks.task_types import MACHINE_SUBJECT, Operation
from ..text.formatting import join_truncated
from ..text.sanitize import quote, sanitize
from ..text.times import MINUTE
from .backup_sentences import describe_backups
from .entry import NODE_EVENT_KINDS, Entry, Kind
from .merging import Group
from .phrases import (
    MAX_ROUTINE_NAMES,
    STILL_RUNNING_SUFFIX,
    Phrases,
    choose_was_or_were,
    format_migration_route,
    format_nodes,
    format_repetitions,
    format_task_error,
)
from .subtasks import BULK_TYPES, CLUSTER_BULK_TYPES, CREATIONS, HA_REQUESTS, STARTS, STOPS

LONG_ACTION_SECONDS = 15 * MINUTE  # from this duration on, a line also gives the end time
# The times of these entries are estimated from RRD data.
KINDS_WITH_ESTIMATED_TIME = (Kind.STOP_BY_BACKUP, Kind.STOP_WITH_NODE, Kind.STOP_WITHOUT_TASK)
SENTENCE_BY_KIND = {
    Kind.HA_RECOVERY: "HA recovered {machines}{count} on {node} after losing node {lost_node}",
    Kind.HA_RESTART: "HA restarted {machines}{count} after a stop that nobody had requested",
    Kind.STOP_BY_BACKUP: "A backup stopped {machines}, and no start followed",
    Kind.STOP_WITH_NODE: "{machines} went down with node {node}",
    Kind.STOP_WITHOUT_TASK: (
        "{machines} stopped without a Proxmox task (a shutdown from inside, or a crash)"
    ),
    Kind.RESTART_WITHOUT_TASK: "{machines} restarted without a Proxmox task, as the uptime shows",
}


def describe_group(phrases: Phrases, group: Group) -> str:
    """Describe merged entries in one line. Example: 18:00 root@pam destroyed VM 120 (test)."""
    first, last = group[0], group[-1]
    if first.type in NODE_EVENT_KINDS:
        text = _describe_node_event(phrases, group)
    elif isinstance(first.type, Kind) or not first.task:
        text = SENTENCE_BY_KIND[Kind(first.type)].format(
            machines=phrases.format_machines(group),
            count=format_repetitions(group),
            node=first.node,
            lost_node=first.lost_node,
        )
    elif first.parent:
        text = _describe_failed_subtask(phrases, group, first.task, first.parent)
    elif first.type == "vzdump":
        text = describe_backups(phrases, group)
    elif first.type in BULK_TYPES:
        text = _describe_bulk_action(phrases, group, first.task)
    else:
        text = _describe_task(phrases, group, first.task)
    is_long = last.end_time - last.time >= LONG_ACTION_SECONDS and not last.is_running
    span = phrases.times.format_span(first.time, last.end_time if is_long else last.time)
    return f"{'About ' if first.type in KINDS_WITH_ESTIMATED_TIME else ''}{span} {text}."


def _describe_task(phrases: Phrases, group: Group, task: Task) -> str:
    first, actor = group[0], phrases.format_actor(group[0])
    action = _format_action(phrases, group, task)
    is_request = task.type in HA_REQUESTS  # HA has not carried it out
    if first.request or (is_request and first.failed):
        action += " through HA"
    if first.type in CREATIONS and all(entry.subtasks for entry in group):
        action += f" and started {'it' if len(group) == 1 else 'them'}"
    action += format_repetitions(group)
    if first.failed:
        return f"{actor} failed to {action}{format_task_error(group)}"
    if is_request:
        return f"{actor} asked HA to {action}"
    if first.is_running:
        return f"{actor} began to {action}{STILL_RUNNING_SUFFIX}"
    return f"{actor} {task.description.to_past(action)}"


def _format_action(phrases: Phrases, group: Group, task: Task) -> str:
    """Format an action as a verb phrase. Example: migrate VM 200 (web) from pve1 to pve2."""
    first, description = group[0], task.description
    items = dict.fromkeys(entry.details.item for entry in group)
    phrase = description.phrase
    # A line with several machines and several items would not show which belong together.
    max_items = MAX_ROUTINE_NAMES if len({entry.subject for entry in group}) == 1 else 1
    if description.detailed_phrase and "" not in items and len(items) <= max_items:
        phrase = description.detailed_phrase
    is_backup = all(":backup/" in item for item in items)
    action = phrase.format(
        _format_subject(phrases, group, task),
        item=", ".join(map(quote, items)),
        volume="backup" if is_backup else "volume",
        node=format_nodes(group),
    )
    if task.operation is Operation.MIGRATE:
        return action + format_migration_route(group)
    storages = {entry.details.source_storage for entry in group}
    if len(storages) == 1 and "" not in storages:
        action += f" from storage {quote(storages.pop())}"
    if clones := [(entry.details.new_vm_id, entry) for entry in group if entry.details.new_vm_id]:
        action += f" to {phrases.format_names(clones)}"
    needs_node = (first.failed and phrases.is_cluster) or not first.vm_id
    return f"{action} on {format_nodes(group)}" if needs_node and "{node}" not in phrase else action


def _format_subject(phrases: Phrases, group: Group, task: Task) -> str:
    """Name what the tasks worked on. Examples: VM 100 (web), disks "sda", "sdb"."""
    if group[0].vm_id:
        return phrases.format_machines(group)
    noun = task.description.subject
    ids = dict.fromkeys(entry.task.id for entry in group if entry.task and entry.task.id)
    if not ids or noun == MACHINE_SUBJECT:
        return noun and f"an unnamed {noun}"
    names = join_truncated(quote(sanitize(unquote(task_id), 80)) for task_id in ids)
    return f"{noun}{'s' if len(ids) > 1 else ''} {names}"


def _describe_failed_subtask(phrases: Phrases, group: Group, task: Task, parent: Entry) -> str:
    if parent.task:
        actor = f" by {phrases.format_actor(parent)}" if parent.user or parent.by_ha else ""
        context = f"a {parent.task.label}{actor}"
    elif parent.boot:
        context = f"the {'reboot' if parent.boot.shutdown else 'boot'} of {parent.node}"
    else:
        context = f"the shutdown of {parent.node}"
    subject = f" of {phrases.format_machines(group)}" if group[0].vm_id else ""
    failure = f"failed{format_repetitions(group)} during {context}{format_task_error(group)}"
    return f"The {task.label}{subject} {failure}"


def _describe_bulk_action(phrases: Phrases, group: Group, task: Task) -> str:
    first, actor = group[0], phrases.format_actor(group[0])
    subtasks = [subtask for entry in group for subtask in entry.subtasks]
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
    action = task.description.phrase.format(phrases.format_machines(subtasks)) + route
    action = f"began to {action}" if first.is_running else task.description.to_past(action)
    return f"{actor} {action} in {label}{state}"


def _describe_node_event(phrases: Phrases, group: Group) -> str:
    boot = group[0].boot
    count = format_repetitions(group)
    if not boot:
        action = "shut down"
    elif boot.is_crash:
        action = f"booted{count} without a prior shutdown, as after a crash or power failure"
    elif boot.shutdown and boot.time - boot.shutdown.end_time >= LONG_ACTION_SECONDS:
        action = f"shut down and later booted again{count}"
    else:
        action = f"{'rebooted' if boot.shutdown else 'booted'}{count}"
    text = f"{format_nodes(group)} {action}"

    subtasks = [subtask for entry in group for subtask in entry.subtasks]
    stopped = {subtask.vm_id: subtask for subtask in subtasks if subtask.type in STOPS}
    started = {subtask.vm_id: subtask for subtask in subtasks if subtask.type in STARTS}
    clauses = {
        "shut down and started again": [started[id_] for id_ in started if id_ in stopped],
        "shut down": [stopped[id_] for id_ in stopped if id_ not in started],
        "started": [started[id_] for id_ in started if id_ not in stopped],
    }
    for participle, entries in clauses.items():
        if entries:
            verb = choose_was_or_were(len(entries))
            text += f"; {phrases.format_machines(entries)} {verb} {participle}"
    if boot and group[-1].is_running:
        text += "; the node is still starting its machines"
    if not boot or boot.shutdown:
        text += f". Proxmox does not record who {'rebooted' if boot else 'shut down'} a node"
    return text
