"""Puts backup tasks into words, from the per-machine results in their logs."""

from collections import Counter
from typing import NamedTuple

from ..tasks.failure_reasons import normalize_error
from ..text.formatting import pluralize
from ..text.sanitize import quote, sanitize
from .entry import Entry
from .merging import Group
from .phrases import (
    MAX_ROUTINE_NAMES,
    STILL_RUNNING,
    Phrases,
    format_count,
    format_error,
    format_nodes,
    was_or_were,
)


class Result(NamedTuple):
    """One machine's backup in one task. `error` is empty if it succeeded."""

    vm_id: int
    entry: Entry
    error: str


def describe_backups(phrases: Phrases, group: Group) -> str:
    """Describe a group of backup tasks. Example: Backup job "nightly": 7 of 7 succeeded."""
    first = group[0]
    results = [
        Result(vm_id, entry, result.error)
        for entry in group
        if entry.backup
        for vm_id, result in entry.backup.results.items()
    ]
    if not results or not all(entry.backup for entry in group):
        return _describe_without_results(phrases, group)
    # The backup rules do not count templates, and both counts appear in the same answer.
    results = [r for r in results if r.error or r.vm_id not in phrases.template_ids] or results
    failures = [result for result in results if result.error]
    machine_count = len({result.vm_id for result in results})
    if machine_count <= MAX_ROUTINE_NAMES and len(failures) in (0, len(results)):
        verb = "failed to back up" if failures else "backed up"
        machines = phrases.names((result.vm_id, result.entry) for result in results)
        text = f"{_format_actor(phrases, first)} {verb} {machines}{_format_storage(group)}"
        if len(results) > machine_count:
            text += f" {len(group)} times" if machine_count == 1 else f" ({len(results)} backups)"
        text += _format_reason(failures) + _format_stops(group, machine_count)
    else:
        runs = max(Counter(entry.node for entry in group).values())
        text = _format_title(phrases, group) + (f", {runs} runs" if runs > 1 else "")
        text += f": {len(results) - len(failures)} of {len(results)} succeeded"
        text += _format_stops(group, machine_count)
        if failures:
            machines = phrases.names((result.vm_id, result.entry) for result in failures)
            text += f"; {machines} failed{_format_reason(failures)}"
    if first.is_running:
        return text + STILL_RUNNING
    if first.failed and not failures:
        return f"{text}; then the task failed{format_error(group[-1].error)}"
    return text


def _describe_without_results(phrases: Phrases, group: Group) -> str:
    """Describe tasks whose logs are unavailable, or that did not finish any machine."""
    first = group[0]
    error = format_error(group[-1].error) if first.failed else ""
    if first.vm_id:
        verb = "failed to back up" if first.failed else "backed up"
        verb = "began to back up" if first.is_running else verb
        machines = f"{phrases.machines(group)}{_format_storage(group)}{format_count(group)}"
        state = STILL_RUNNING if first.is_running else error
        return f"{_format_actor(phrases, first)} {verb} {machines}{state}"
    if first.is_running:
        return f"{_format_title(phrases, group)} is still running"
    count = f" ({pluralize(len(group), 'task')})" if len(group) > 1 else ""
    return f"{_format_title(phrases, group)} {'failed' if error else 'succeeded'}{count}{error}"


def _format_actor(phrases: Phrases, entry: Entry) -> str:
    if not entry.is_backup_job:
        return phrases.actor(entry)
    return f"Backup job {quote(entry.job)}" if entry.job else "A backup job"


def _format_title(phrases: Phrases, group: Group) -> str:
    first = group[0]
    title = _format_actor(phrases, first)
    if not first.is_backup_job:
        title = f"Manual backup by {title}"
    nodes = f" on {format_nodes(group)}" if phrases.is_cluster else ""
    return title + _format_storage(group) + nodes


def _format_storage(group: Group) -> str:
    """Name the target storage, unless the job's name implies it or the tasks differ in it."""
    storages = {entry.backup.storage if entry.backup else "" for entry in group}
    if group[0].job or len(storages) > 1 or "" in storages:
        return ""
    return f" to storage {quote(sanitize(storages.pop(), 80))}"


def _format_stops(group: Group, machine_count: int) -> str:
    count = len({vm_id for entry in group if entry.backup for vm_id in entry.backup.stopped_ids})
    if not count:
        return ""
    subject = "it" if machine_count == 1 else count
    return f"; {subject} {was_or_were(count)} stopped temporarily (stop mode)"


def _format_reason(failures: list[Result]) -> str:
    if not failures:
        return ""
    is_same = len({normalize_error(result.error, result.vm_id) for result in failures}) == 1
    return ("" if is_same else " for different reasons, last") + format_error(failures[-1].error)
