"""Describes tasks other than backups: single tasks, bulk actions, and steps that failed."""

from urllib.parse import unquote

from ...cluster.history.boots import Prelude
from ...cluster.tasks.task import ROOT_USER
from ...cluster.tasks.task_types import MACHINE_SUBJECT, Operation
from ...text.formatting import join_truncated
from ...text.names import join_or_count
from ...text.sanitize import quote, sanitize
from .action import ParentEvent, ParentTask, TaskAction
from .entry import Effect
from .line import Line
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
from .subtasks import CLUSTER_BULK_TYPES


def describe_tasks(formatter: NameFormatter, line: Line, action: TaskAction) -> str:
    """Say who ran a line's tasks, on what, and how they ended."""
    if action.parent:
        return _describe_failed_steps(formatter, line, action, action.parent)
    if action.bulk_type:
        return _describe_bulk_actions(formatter, line, action)
    return _describe_single_tasks(formatter, line, action)


def _describe_single_tasks(formatter: NameFormatter, line: Line, action: TaskAction) -> str:
    actor = formatter.format_actor(action.actor)
    phrase = _format_verb_phrase(formatter, line, action)
    pronoun = "it" if line.has_one_subject else "them"
    if action.is_through_ha or (action.is_ha_request and action.failed):
        phrase += " through HA"
    if action.includes_start:
        phrase += f" and started {pronoun}"
    phrase += format_repetitions(formatter, line)
    if action.failed:
        return f"{actor} failed to {phrase}{format_task_error(line)}"
    if action.effect is Effect.NONE:
        return f"{actor} asked to {phrase}, but found {pronoun} stopped"
    if action.effect is Effect.UNKNOWN or _may_be_idle_reboot(line):
        return f"{actor} asked to {phrase}"
    if action.is_ha_request:
        return f"{actor} asked HA to {phrase}"
    if action.is_running:
        return f"{actor} began to {phrase}{STILL_RUNNING_SUFFIX}"
    return f"{actor} {action.type_info.to_past_tense(phrase)}"


def _may_be_idle_reboot(line: Line) -> bool:
    """Whether no start followed a VM's reboot, and a missing task may have stopped the VM first."""
    lacks_start = any(entry.type == "qmreboot" and not entry.subtasks for entry in line.entries)
    return lacks_start and line.may_have_more


def _format_verb_phrase(formatter: NameFormatter, line: Line, action: TaskAction) -> str:
    """Say what was done to what, and then where.

    Example: migrate VM 200 (web) from pve1 to pve2
    """
    entries = line.entries
    phrase = _fill_in_phrase(formatter, line, action)
    if action.type_info.operation is Operation.MIGRATE:
        return phrase + format_migration_route(entries)
    storages = {entry.details.source_storage for entry in entries}
    if len(storages) == 1 and "" not in storages:
        phrase += f" from storage {quote(storages.pop())}"
    if clones := [(e.details.new_vm_id, e) for e in entries if e.details.new_vm_id]:
        phrase += f" to {join_or_count(formatter.list_names(clones))}"
    names_node = "{node}" in action.type_info.phrase
    node_matters = (action.failed or action.is_ha_start) and formatter.is_cluster
    needs_node = node_matters or not action.has_machine
    return f"{phrase} on {format_nodes(entries)}" if needs_node and not names_node else phrase


def _fill_in_phrase(formatter: NameFormatter, line: Line, action: TaskAction) -> str:
    """Fill in a task type's phrase, with the items from the logs if all are known."""
    type_info = action.type_info
    items = dict.fromkeys(entry.details.item for entry in line.entries)
    # A line with several machines and several items would not show which belong together.
    max_items = MAX_NAMES_IN_ROUTINE_EVENT if line.has_one_subject else 1
    has_items = type_info.item_template and "" not in items and len(items) <= max_items
    return (type_info.item_template if has_items else type_info.phrase).format(
        _format_subject(formatter, line, action),
        item=", ".join(map(quote, items)),
        volume="backup" if all(":backup/" in item for item in items) else "volume",
        node=format_nodes(line.entries),
    )


def _format_subject(formatter: NameFormatter, line: Line, action: TaskAction) -> str:
    """Name what the tasks worked on. Examples: VM 100 (web), disks "sda", "sdb"."""
    if action.has_machine:
        return formatter.format_machines(line.entries)
    noun = action.type_info.subject
    ids = dict.fromkeys(entry.task.id for entry in line.entries if entry.task and entry.task.id)
    if not ids or noun == MACHINE_SUBJECT:
        return noun and f"an unnamed {noun}"
    names = join_truncated(quote(sanitize(unquote(task_id), 80)) for task_id in ids)
    return f"{noun}{'s' if len(ids) > 1 else ''} {names}"


def _describe_failed_steps(
    formatter: NameFormatter, line: Line, action: TaskAction, parent: ParentTask | ParentEvent
) -> str:
    subject = f" of {formatter.format_machines(line.entries)}" if action.has_machine else ""
    count = format_repetitions(formatter, line)
    context = _format_context(formatter, parent)
    return f"The {action.type_info.label}{subject} failed{count} {context}{format_task_error(line)}"


def _format_context(formatter: NameFormatter, parent: ParentTask | ParentEvent) -> str:
    if isinstance(parent, ParentTask):
        actor = "" if parent.is_backup_job else f" by {formatter.format_actor(parent.actor)}"
        return f"during a {parent.label}{actor}"
    if parent.prelude is None:
        return f"during the shutdown of {parent.node}"
    if parent.prelude is Prelude.REBOOT:
        return f"during the reboot of {parent.node}"
    if parent.is_before_boot:
        return f"before the boot of {parent.node}"
    return f"during the boot of {parent.node}"


def _describe_bulk_actions(formatter: NameFormatter, line: Line, action: TaskAction) -> str:
    type_info = action.type_info
    actor = formatter.format_actor(action.actor)
    steps = line.subtasks
    count = len(line.entries)
    label = f"a {type_info.label}" if count == 1 else f"{count} {type_info.label}s"
    route = format_migration_route(steps) if any(step.target_node for step in steps) else ""
    if not route and action.bulk_type not in CLUSTER_BULK_TYPES:
        label += f" on {format_nodes(line.entries)}"
    state = STILL_RUNNING_SUFFIX if action.is_running else ""
    if action.is_running and action.bulk_type == "stopall" and action.actor.user == ROOT_USER:
        state += ", and the node itself may be shutting down"
    if action.failed:
        state = f"; the task failed{format_task_error(line)}"
    if not steps:
        return f"{actor} {'began' if action.is_running else 'ran'} {label}{state}"
    phrase = type_info.phrase.format(formatter.format_machines(steps)) + route
    phrase = f"began to {phrase}" if action.is_running else type_info.to_past_tense(phrase)
    return f"{actor} {phrase} in {label}{format_exceptions(line, steps)}{state}"
