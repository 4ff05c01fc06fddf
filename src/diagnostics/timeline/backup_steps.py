"""Checks the subtasks of a backup against its log. Until then, only their times link them to it."""

from ...cluster.history.initiators import fetch_initiator
from ...cluster.tasks.vzdump_log import BackupLog
from .entry import Entry
from .scope import TimelineScope


def detach_unrelated_subtasks(scope: TimelineScope, entry: Entry) -> list[Entry]:
    """Detach and return the subtasks that were wrongly attributed to a backup."""
    log = entry.backup
    if not log or not log.command:
        return []
    released = []
    shut_down_ids = set()  # by root, so the backup does not start them again
    for subtask in entry.subtasks:
        is_restart = subtask.type == "qmstart" and subtask.vm_id in shut_down_ids
        if is_restart or not _probe_caused_by_backup(scope, subtask, log):
            released.append(subtask)
            if subtask.type == "qmshutdown":
                shut_down_ids.add(subtask.vm_id)
    entry.subtasks = [subtask for subtask in entry.subtasks if subtask not in released]
    for subtask in released:
        subtask.parent = None
    return released


def _probe_caused_by_backup(scope: TimelineScope, subtask: Entry, log: BackupLog) -> bool:
    machine = None if subtask.former_machine else scope.machines.get(subtask.vm_id or 0)
    if machine and subtask.task and subtask.type == "qmshutdown":
        return fetch_initiator(scope.history, machine, subtask.task).may_be_backup
    if subtask.type in ("qmshutdown", "qmstart"):
        return subtask.vm_id in log.stopped_ids
    return subtask.vm_id in log.results or log.task.is_running  # a pause or resume in suspend mode
