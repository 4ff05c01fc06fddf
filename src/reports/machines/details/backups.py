"""Fetch each machine's last backup, and the retentions that apply to it."""

from collections import defaultdict

from ....cluster.backups.backups import NO_BACKUP, fetch_backup_jobs, find_due_backups
from ....cluster.backups.job_config import probe_no_enabled_job
from ....cluster.backups.record import fetch_backup_record
from ....cluster.backups.search import list_backup_tasks_since
from ....cluster.tasks.task import Task
from ....cluster.tasks.task_lists import TaskHistory
from ....diagnostics.explanations.backup_jobs import explain_jobs_of_machines
from ....diagnostics.explanations.retentions import explain_retentions_of_machine
from ....models import Machine
from ....text.formatting import join_truncated
from ....transport.values import parse_text
from ..selection import Details, Selection


def fetch_retention_details(selection: Selection) -> Details:
    """Find the retention of the jobs that back up the machines. A note describes each job."""
    details = Details()
    if not selection.has_many_machines:
        for machine in selection.without_templates:
            retentions = tuple(explain_retentions_of_machine(selection.reader, machine))
            details.update(machine, backup_retention=retentions)
    if selection.has_few_machines or selection.wants_details:
        details.notes += explain_jobs_of_machines(selection.history, selection.shown)
    return details


def fetch_backup_details(selection: Selection) -> Details:
    """Find each machine's last successful backup. If a later backup failed, add its error."""
    details = Details()
    history = selection.history
    machines = selection.shown
    due = find_due_backups(fetch_backup_jobs(selection.reader, selection.without_templates))
    record = fetch_backup_record(history, machines, due, on_any_storage=True)
    times = selection.reader.fetch_time_formatter()
    # `check_backup_jobs` then has one notice for all machines.
    lacks_jobs = bool(selection.without_templates) and probe_no_enabled_job(selection.reader)
    unread = {log.task for log in record.logs if log.fetch_error}
    names_by_note: dict[str, list[str]] = defaultdict(list)
    for machine in machines:
        results = record.list_results(machine)
        good = record.find_last_good(machine)
        latest = results[0] if results else NO_BACKUP
        known_since = record.fetch_start(machine, good.end_time)
        if good.is_good and known_since == 0:
            log = record.find_log(machine, good)
            details.update(
                machine,
                last_backup=good.archive_time,
                last_backup_time=times.format_with_age(good.archive_time),
                last_backup_storage=parse_text(log.storage),
                last_backup_size=good.size,
                backup_leaves_out=good.excluded_disks,
                backup_has_no_disks=good.has_no_disks,
            )
        elif good.is_good or known_since is None:
            note = "The backups of {} could not be checked"
            if good.is_good:
                when = times.format_when(good.archive_time)
                # A missing task may have destroyed that machine and reused its ID.
                owner = "under the ID of" if history.complete_since > good.end_time else "of"
                note = f"A backup {owner} {{}} was made {when}. Later ones could not be checked"
            reason = _describe_missing_backups(history, machine, unread, good.end_time)
            names_by_note[f"{note}: {reason}."].append(machine.short)
        elif not (results or lacks_jobs):
            limit = f", but the backup logs were read only back to {times.format(known_since)}"
            note = f"No backup of {{}} is on record{limit if known_since else ''}."
            names_by_note[note].append(machine.short)
        if latest.error and not latest.is_good:
            error_time = times.format_range(latest.end_bounds)
            details.update(machine, backup_error=latest.error, backup_error_time=error_time)
    details.notes += [note.format(join_truncated(names)) for note, names in names_by_note.items()]
    return details


def _describe_missing_backups(
    history: TaskHistory, machine: Machine, unread: set[Task], since: float
) -> str:
    """Say why the backups since a time are unknown. `unread` has the tasks whose logs failed."""
    if history.is_hidden:
        return "the token cannot see the tasks"
    if not unread.isdisjoint(list_backup_tasks_since(history, machine, since)):
        return "a backup's log could not be read"
    if nodes := sorted({machine.node, *history.reader.nodes} - history.indexes.keys()):
        return f"the tasks of {join_truncated(nodes)} are unavailable"
    return "not all tasks and logs were read"
