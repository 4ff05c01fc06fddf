"""Report storages that are inactive or hang, and the running machines that use them."""

from collections.abc import Iterator

from ...cluster.history.lifetimes import START_TYPES
from ...cluster.inventory.guest_config import fetch_configs, fetch_machines_with_configs
from ...cluster.inventory.nodes import probe_hung, probe_unresponsive
from ...cluster.inventory.storages import (
    CLUSTER_STORAGE,
    NODE_STORAGE,
    fetch_node_storages,
    holds_guest_disks,
    list_node_storages,
)
from ...cluster.tasks.logs import fetch_vzdump_logs
from ...cluster.tasks.task import Task
from ...cluster.tasks.task_lists import CLUSTER_TASKS
from ...models import Storage
from ...text.formatting import format_command_advice, group_by, inflect, join_truncated
from ...text.names import format_names_or_count
from ...text.sanitize import quote
from ...transport.errors import is_timeout
from ..explanations.storages import format_storage_names
from .base import Finding, Rule, RuleContext, Severity, Topic

FINGERPRINT_ADVICE = (
    "Check the Backup Server's new certificate, then update the storage's fingerprint in "
    "Datacenter > Storage."
)


def check_inactive_storages(context: RuleContext) -> Iterator[Finding]:
    online = context.online
    storages = [s for s in fetch_node_storages(context.reader, online) if s.nodes[0] in online]
    inactive = [storage for storage in storages if storage.active is False]
    for name, group in sorted(group_by(inactive, lambda storage: storage.storage).items()):
        nodes = sorted(storage.nodes[0] for storage in group)
        reason = _explain_inactive_storage(context, name, nodes)
        text = f"Storage {quote(name)} ({group[0].type}) is inactive on {join_truncated(nodes)}."
        yield Finding(Severity.WARNING, f"{text} {reason}", storages=list_node_storages(group))
    if inactive:
        yield from _check_machines_on_inactive_storages(context, inactive)
    elif nodes := [node for node in online if _probe_storage_list_timed_out(context, node)]:
        suspects = [storage for storage in storages if storage.nodes[0] in nodes]
        failed = [s for s in suspects if _fetch_current_failure(context, s.storage, s.nodes)]
        names = format_storage_names(storage.storage for storage in failed)
        subject = f"{names}, which a task failed to activate," if failed else "a storage"
        text = (
            f"The storage list timed out on {join_truncated(nodes)}, so {subject} may be hanging. "
            f"{format_command_advice(nodes, 'pvesm status')}"
        )
        yield Finding(Severity.WARNING, text, storages=list_node_storages(failed or suspects))


def _explain_inactive_storage(context: RuleContext, storage: str, nodes: list[str]) -> str:
    """Quote the error that a storage currently causes, if there is one, and give the next step."""
    task = _fetch_current_failure(context, storage, nodes)
    error = str(task and task.status)
    command = "zpool import" if "no such pool available" in error else "pvesm status"
    advice = FINGERPRINT_ADVICE if "fingerprint" in error else format_command_advice(nodes, command)
    if not task:
        return advice
    when = context.reader.fetch_time_formatter().format_when(task.end_time)
    return f"A task on {task.node} failed {when}: {quote(error)}. {advice}"


def _fetch_current_failure(context: RuleContext, storage: str, nodes: list[str]) -> Task | None:
    """Return the last task that a storage made fail, unless a backup or start has used it since."""
    reader = context.reader
    errors = f"activate storage '{storage}'", f"storage '{storage}' is not online"
    tasks = [task for task in reader.fetch_list(CLUSTER_TASKS) if task.node in nodes]
    failures = [task for task in tasks if any(error in str(task.status) for error in errors)]
    if not failures:
        return None
    last = max(failures, key=lambda task: task.end_time)
    later = [task for task in tasks if task.start_time > last.end_time]
    logs = fetch_vzdump_logs(reader, (task for task in later if task.type == "vzdump"))
    if any(log.fetch_error or log.storage == storage for log in logs.values()):
        return None
    started_ids = {task.vm_id for task in later if task.type in START_TYPES and task.succeeded}
    started = [machine for machine in context.fetch_all_machines() if machine.vm_id in started_ids]
    configs = fetch_configs(reader, started).values()
    return None if any(storage in config.required_storages for config in configs) else last


def _probe_storage_list_timed_out(context: RuleContext, node: str) -> bool:
    """Return True if a node answers other requests but the request for its storages timed out."""
    reader = context.reader
    if not is_timeout(reader.fetch(NODE_STORAGE, node)) or context.probe_only_local_storages():
        return False
    if probe_unresponsive(reader, node):
        return False
    # list_storage has waited longer than disks take to wake up.
    return context.is_storage_list or probe_hung(reader, node, "storage")


def _check_machines_on_inactive_storages(
    context: RuleContext, inactive: list[Storage]
) -> Iterator[Finding]:
    """Report the running machines with a disk on a storage that is inactive on their node."""
    lost = set(list_node_storages(filter(holds_guest_disks, inactive)))
    nodes = {node for node, _ in lost}
    # check_qemu_states reports the machines that are already frozen.
    running = [m for m in context.fetch_machines() if m.status == "running" and m.node in nodes]
    affected = []
    storages = set[str]()
    for machine, config in fetch_machines_with_configs(context.reader, running):
        if missing := {name for name in config.storages if (machine.node, name) in lost}:
            affected.append(machine)
            storages |= missing
    if affected:
        names = format_names_or_count(affected)
        verb = inflect(affected, "is", "are")
        text = f"{names} {verb} running with disks on inactive {format_storage_names(storages)}."
        yield Finding(Severity.CRITICAL, text, storages=list_node_storages(inactive))


RULES = (
    Rule("storage status", Topic.STORAGE, check_inactive_storages, (CLUSTER_STORAGE, NODE_STORAGE)),
)
