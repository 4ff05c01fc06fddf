"""Builds the timeline of a period from tasks, node boots and machine uptimes."""

from collections.abc import Callable, Collection, Hashable, Iterable
from itertools import chain
from typing import NamedTuple

from ...cluster.backups.backups import probe_backup_covered
from ...cluster.history.initiators import fetch_initiator
from ...cluster.history.lifetimes import find_lifetime
from ...cluster.history.locations import was_on_node_at
from ...cluster.history.outages import fetch_outages
from ...cluster.history.runs import list_backup_jobs
from ...cluster.tasks.backup_targets import UNKNOWN_TARGET
from ...cluster.tasks.task import ROOT_USER
from ...cluster.tasks.task_lists import TaskHistory
from ...cluster.tasks.task_types import Importance
from ...cluster.tasks.vzdump_log import BackupLog
from ...models import Event, Machine
from ...text.formatting import join_truncated, pluralize
from ...text.times import HOUR
from .entry import NODE_EVENT_TYPES, Entry, InferredEvent
from .logs import LogReader
from .merging import EntryGroup, group_and_limit_entries
from .names import MachineNames, fetch_former_names
from .phrases import NameFormatter
from .scope import TimelineScope
from .sentences import describe_group
from .sources import fetch_machine_entries, fetch_node_entries

DEFAULT_MAX_EVENTS = 15  # events
RELATED_TASK_LOOKBACK = HOUR  # how far before the period to look for the other tasks of an action
NODE_SHUTDOWN_NOTE = "The task history does not show who rebooted or shut down a node."
DESTROY_TYPES = ("qmdestroy", "vzdestroy")
CRASH_STOP_TYPES = (InferredEvent.STOP_BEFORE_BOOT, InferredEvent.STOP_WITH_NODE)


class Timeline(NamedTuple):
    """The events of a period, oldest first, and notes that say which events are missing."""

    events: list[Event]
    notes: list[str]
    is_complete: bool = False  # no task of the period can be missing
    may_omit_backups: bool = False  # the logs of some successful jobs were not read

    @property
    def lines(self) -> list[str]:
        return [event.text for event in self.events] + self.notes


def fetch_timeline(
    history: TaskHistory,
    machines: Iterable[Machine],
    start: float,
    end: float,
    *,
    vm_ids: Collection[int] | None = None,
    node: str | None = None,
    limit: int = DEFAULT_MAX_EVENTS,
    include_routine_backups: bool = True,
    is_period: bool = False,
) -> Timeline:
    """Return the events that overlap a period. Times are in seconds since 1970.

    Args:
        machines: All machines of the cluster.
        start: The start of the period, or 0 for the whole history of `vm_ids`.
        vm_ids: The machines to report on. By default, the timeline covers the cluster.
        node: Report on this node and on the machines that are on it, instead of the cluster.
        limit: The maximum number of events. Important events may exceed the limit by a third,
            and the start that ended a machine's last listed stop is always added.
        include_routine_backups: Whether to include the backup jobs that succeeded.
        is_period: Whether the user chose the period. The answer then has usage figures too.
    """
    machines_by_id = {machine.vm_id: machine for machine in machines}
    scope = TimelineScope(
        history.reader, history, machines_by_id, start, end, vm_ids, node, include_routine_backups
    )
    logs = LogReader(scope)
    groups, unlisted = _fetch_groups(scope, logs, limit)
    entries = [*group for group in groups]
    backup_notes = _mark_latest_backup(scope, logs, groups)
    names = MachineNames(scope, entries, logs)
    for entry in entries:
        entry.machine_name = names.format(entry.vm_id, entry) if entry.vm_id else ""
    events = _build_events(NameFormatter(scope, names), groups)
    oldest_time = start if is_period else min((event.time for event in events), default=end)
    notes = [
        *_describe_omissions(scope, unlisted),
        *_explain_missing_tasks(scope, oldest_time),
        *backup_notes,
        *_describe_unchecked_thaws(scope, logs, entries),
    ]
    if is_period or any(map(_has_uncertain_time, entries)):
        notes += _explain_rrd_gap(scope, entries)
    if is_period and any(entry.is_node_shutdown for entry in entries):
        notes.append(NODE_SHUTDOWN_NOTE)
    return Timeline(events, notes, scope.record_start <= start, bool(backup_notes))


def _fetch_groups(
    scope: TimelineScope, logs: LogReader, limit: int
) -> tuple[list[EntryGroup], list[Entry]]:
    """Return the entries of each line, oldest first, and the entries that exceed the limit.

    Logs are read only for failed backups and for the entries within the limit. Their details can
    change which entries belong to the scope and share a line, so the entries are grouped twice.
    """
    entries = _fetch_entries(scope, logs)
    backups = [entry for entry in entries if entry.type == "vzdump"]
    logs.fetch_failed_backups(_select_in_scope(scope, backups))
    groups, omitted = group_and_limit_entries(_select_in_scope(scope, entries), limit)
    unrelated_boots = [entry for entry in entries if entry.boot and not _is_in_scope(scope, entry)]
    crash_stops = [s for e in entries for s in (e, *e.subtasks) if s.type in CRASH_STOP_TYPES]
    logs.fetch_entry_details(groups)
    entries = _reselect_with_details(scope, groups)
    groups, more_omitted = group_and_limit_entries(entries, limit)
    groups.sort(key=_get_line_sort_key)
    unlisted = [e for e in chain(*omitted, *more_omitted) if _is_confirmed(scope, e)]
    hidden = unlisted + _list_unconfirmed_steps(backups)
    failed_jobs = [e for e in entries if e.is_backup_job and (e.failed or e.has_thaw_error)]
    for group in groups:
        first = group[0]
        first.has_failed_runs = any(_may_be_later_run(failure, first) for failure in failed_jobs)
        first.may_have_more = _may_have_unseen_repetitions(scope, first)
        first.has_omitted_boots = _is_repeated_among(group, unrelated_boots)
        may_lack_stops = first.window and _may_lack_stops(scope, group, crash_stops)
        first.is_countable = not may_lack_stops and _is_countable(scope, logs, group, hidden)
    return groups, unlisted


def _select_in_scope(scope: TimelineScope, entries: list[Entry]) -> list[Entry]:
    return [entry for entry in entries if _is_in_scope(scope, entry)]


def _reselect_with_details(scope: TimelineScope, groups: list[EntryGroup]) -> list[Entry]:
    """Return the entries that belong to the timeline now that their logs are read, oldest first."""
    entries = list(chain(*groups))
    entries += [*_detach_unrelated_backup_subtasks(scope, e) for e in entries]
    confirmed = [e for e in _select_in_scope(scope, entries) if _is_confirmed(scope, e)]
    return sorted(confirmed, key=_get_time_sort_key)


def _list_unconfirmed_steps(backups: list[Entry]) -> list[Entry]:
    """Unless its log was read, a backup may have taken unrelated tasks for its own steps."""
    return [*backup.subtasks for backup in backups if not backup.backup]


def _may_have_unseen_repetitions(scope: TimelineScope, entry: Entry) -> bool:
    lacks_logs = entry.type is InferredEvent.HA_RESTART and bool(scope.reader.timeouts)
    may_be_elsewhere = (entry.vm_id or entry.backup) and scope.may_have_moved
    record_start = scope.history.complete_since if may_be_elsewhere else scope.record_start
    return entry.time <= record_start or lacks_logs


def _is_countable(
    scope: TimelineScope, logs: LogReader, group: EntryGroup, hidden: list[Entry]
) -> bool:
    """Whether a line's entries are all repetitions of its action within its time."""
    first = group[0]
    if first.type == "vzdump" and first.user in (None, ROOT_USER) and all(map(_has_saved, group)):
        # The machine may also be in runs whose lines name no machines, or whose logs are unread.
        return scope.vm_ids is not None and not logs.has_unread_backup_jobs(first.time)
    if first.type is InferredEvent.NODE_LOSS or (first.boot and first.boot.may_hide_crash):
        return False  # other outages can be part of the lines about boots
    if first.type == "vzdump" and first.vm_id and _has_failed_job_during(scope, group):
        return False  # a job that fails at once does not name its machines
    names_failed_machines = first.failed and first.backup and first.backup.results
    if names_failed_machines and logs.has_unread_failed_backups(first.time, group[-1].time):
        return False
    return not (first.has_omitted_boots or _is_repeated_among(group, hidden))


def _is_repeated_among(group: EntryGroup, others: list[Entry]) -> bool:
    """Whether other entries repeat a line's action within its time."""
    actions = set(map(_identify_action, group))
    return len(group) > 1 and any(
        _identify_action(entry) in actions and group[0].time <= entry.time <= group[-1].time
        for entry in others
    )


def _has_saved(backup: Entry) -> bool:
    """Whether a backup is listed as a success. Its task can have failed afterwards."""
    results = backup.backup.results.values() if backup.backup else ()
    return not backup.failed or (bool(results) and all(result.is_good for result in results))


def _identify_action(entry: Entry) -> Hashable:
    """A line may name a destroyed machine only by its ID, which other machines have had too."""
    return entry.type, entry.vm_id or entry.subject


def _may_lack_stops(scope: TimelineScope, group: EntryGroup, crash_stops: list[Entry]) -> bool:
    if group[0].type in CRASH_STOP_TYPES:
        return True  # such a stop is listed only if RRD data dates it
    subjects = {entry.subject for entry in group}
    start, end = group[0].time, max(entry.end_time for entry in group)
    if any(s.subject in subjects and s.time <= end and s.bounds[1] >= start for s in crash_stops):
        return True  # that machine may have stopped by itself, before its node
    if scope.reader.timeouts:
        return True  # without its RRD data, any stop can be missing
    # A stop after which HA restarted the machine appears only as that restart.
    return any(scope.machines[entry.vm_id].managed for entry in group if entry.vm_id)


def _has_failed_job_during(scope: TimelineScope, group: EntryGroup) -> bool:
    user = group[0].user or ROOT_USER  # a scheduled backup has no user, and runs as root
    return any(
        job.failed and job.user == user and job.overlaps(group[0].time, group[-1].time)
        for node in scope.nodes
        for job in list_backup_jobs(scope.history, node)
    )


def _mark_latest_backup(
    scope: TimelineScope, logs: LogReader, groups: list[EntryGroup]
) -> list[str]:
    """Keep selected machines' backups from looking complete if some logs were not read.

    A whole history has only the last day's jobs, so its last backup is marked as the latest. If a
    job of the period or of that day was not read, return a note instead.
    """
    if scope.vm_ids is None or not scope.include_routine_backups:
        return []
    backups = [group for group in groups if group[0].type == "vzdump" and not group[0].failed]
    if (scope.start or backups) and logs.has_unread_backup_jobs(scope.routine_event_cutoff):
        return ["Not every successful backup job is listed."]
    if backups and logs.has_unread_backup_jobs(scope.start):
        first, *others = max(backups, key=lambda group: group[-1].time)
        first.is_latest_backup = not others and first.time >= scope.routine_event_cutoff
    return []


def _describe_unchecked_thaws(
    scope: TimelineScope, logs: LogReader, entries: list[Entry]
) -> list[str]:
    """Return a note if a thaw has failed, and unread backup logs may hold more such failures."""
    if not any(entry.has_thaw_error for entry in entries):
        return []
    has_unread_log = any(entry.type == "vzdump" and not entry.backup for entry in entries)
    # The timeline of selected machines has no entry for a job whose log was not read.
    if scope.vm_ids is not None and scope.include_routine_backups:
        has_unread_log |= logs.has_unread_backup_jobs(scope.start)
    note = "Some backup logs were not read, so a thaw command may have failed in other runs too."
    return [note] if has_unread_log else []


def _build_events(formatter: NameFormatter, groups: list[EntryGroup]) -> list[Event]:
    # After a line that names a day, a time without one would read as the same day.
    names_today = bool(groups) and not formatter.is_today(min(group[0].time for group in groups))
    return [_build_event(g, describe_group(formatter, g, names_today)) for g in groups]


def fetch_destroyed_machine_ids(history: TaskHistory, matches: Callable[[str], bool]) -> list[int]:
    """Return the IDs of the destroyed machines whose name satisfies `matches`, newest first.

    The name of a destroyed machine is only known from the logs of its backups.
    """
    deletions = history.list_tasks_active_since(0, DESTROY_TYPES)
    lifetimes = (
        find_lifetime(history, task.vm_id, task.start_time, task)
        for task in reversed(deletions)
        if task.vm_id
    )
    logs = LogReader(TimelineScope(history.reader, history, {}, 0, history.reader.now))
    names = fetch_former_names(history, filter(None, lifetimes), logs)
    return [lifetime.vm_id for lifetime, name in names.items() if matches(name)]


def _fetch_entries(scope: TimelineScope, logs: LogReader) -> list[Entry]:
    """Return the timeline entries in and around the period, oldest first."""
    node_entries = fetch_node_entries(scope)
    earliest = min([scope.start, *(e.time for e in node_entries if not e.window)])
    tasks = {
        *scope.list_relevant_tasks_since(earliest - RELATED_TASK_LOOKBACK),
        *logs.fetch_clone_tasks_that_created_machines(),
    }
    ordered_tasks = sorted(tasks, key=lambda task: (task.start_time, task.upid))
    return sorted(fetch_machine_entries(scope, ordered_tasks, node_entries), key=_get_time_sort_key)


def _is_in_scope(scope: TimelineScope, entry: Entry) -> bool:
    """Whether an entry overlaps the period and may concern the selected machines."""
    start, end = entry.bounds
    if end < scope.start or (start > scope.end and scope.end < scope.reader.now):
        return False  # a period that ends now includes tasks from a clock that is ahead
    if not scope.include_routine_backups and _is_routine_backup(entry):
        return False
    if scope.node:
        nodes = {step.node for step in (entry, *entry.subtasks)} | {entry.lost_node}
        machine = scope.machines.get(entry.vm_id or 0)
        return scope.node in nodes or bool(machine and machine.node == scope.node)
    return scope.vm_ids is None or bool(entry.vm_id) or _may_involve_selected_machines(scope, entry)


def _may_involve_selected_machines(scope: TimelineScope, entry: Entry) -> bool:
    """Whether a backup job, a bulk action or a node's event may involve the selected machines.

    Such an event counts if it names one of them. A recent one also counts if it may have affected
    them: a backup that failed or is still unread, or an outage of their node.
    """
    end = entry.bounds[1]
    if all(end < lifetimes[0].start for lifetimes in scope.lifetimes.values()):
        return False
    is_recent = end >= scope.routine_event_cutoff
    if entry.type == "vzdump" and not entry.backup:
        return is_recent or entry.failed or not entry.is_backup_job
    if entry.vm_ids or not is_recent:
        return bool(entry.vm_ids)
    if entry.backup:
        return bool(entry.backup.error)
    return entry.type in NODE_EVENT_TYPES and any(
        _was_present(scope.history, machine, entry) for machine in scope.selected_machines
    )


def _was_present(history: TaskHistory, machine: Machine, event: Entry) -> bool:
    """Whether a machine that a node's boot or outage does not involve was on that node."""
    if machine.managed:  # HA moves stopped machines off and back onto a node without a task
        return machine.node == event.node and not event.boot
    return was_on_node_at(
        history, machine, event.node, event.end_time if event.window else event.time
    )


def _is_routine_backup(entry: Entry) -> bool:
    """Whether an entry is a successful scheduled backup, which the timeline may omit."""
    is_successful_job = entry.is_backup_job and not (entry.failed or entry.is_running)
    # The subtasks might be unrelated events. Only the backup's log shows whether it caused them.
    return is_successful_job and bool(entry.backup or not entry.subtasks)


def _is_confirmed(scope: TimelineScope, entry: Entry) -> bool:
    """False for a backup that is not known to concern any of the selected machines."""
    if scope.vm_ids is None or entry.type != "vzdump" or entry.vm_ids or not entry.task:
        return True
    return not entry.task.succeeded and any(
        probe_backup_covered(scope.history, entry.task, entry.backup, machine)
        for machine in scope.selected_machines
    )


def _detach_unrelated_backup_subtasks(scope: TimelineScope, entry: Entry) -> list[Entry]:
    """Detach and return the subtasks that were wrongly attributed to a backup.

    The backup's log shows which subtasks the backup really caused.
    """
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


def _may_be_later_run(later: Entry, run: Entry) -> bool:
    """Whether an entry may be a later run of the same job.

    A run has no job name if it failed early, or if its log was not read.
    """
    if (
        run.backup
        and later.backup
        and later.backup.target not in (UNKNOWN_TARGET, *run.backup.targets)
    ):
        return False
    may_be_same_job = later.job == run.job or not (later.job and run.job)
    return may_be_same_job and later.end_time >= run.time


def _get_time_sort_key(entry: Entry) -> tuple[int, bool, str]:
    """Order by time. With equal times, a node's outage comes before its boot."""
    is_loss = entry.type is InferredEvent.NODE_LOSS
    return entry.time, not is_loss, entry.task.upid if entry.task else ""


def _get_line_sort_key(group: EntryGroup) -> tuple[int, bool, str]:
    """Order by the first entry, but list a range after the tasks that preceded its event."""
    time, is_not_loss, upid = _get_time_sort_key(group[0])
    after_tasks = (entry.listed_after + 1 for entry in group if entry.time == time)
    return max(time, *after_tasks), is_not_loss, upid


def _build_event(group: EntryGroup, text: str) -> Event:
    first = group[0]
    actor = first.parent or first
    is_running = any(entry.is_running for entry in group)
    return Event(
        time=first.time,
        end_time=None if is_running else max(entry.end_time for entry in group),
        node=first.node,
        user=None if actor.may_be_by_ha else actor.user or None,
        vm_ids=sorted({*entry.vm_ids for entry in group}),
        succeeded=None if is_running and not first.failed else not first.failed,
        text=text,
    )


def _describe_omissions(scope: TimelineScope, unlisted: list[Entry]) -> list[str]:
    """Return a note on the events that exceeded the limit."""
    if not unlisted:
        return []
    important = sum(entry.importance >= Importance.DISRUPTION for entry in unlisted)
    events = pluralize(len(unlisted), "more event" if important else "routine event")
    if important:
        events += f", including {important:,} failed or disruptive"
    is_one_machine = scope.vm_ids is not None and len(scope.vm_ids) == 1
    alternative = "" if is_one_machine else ", or call list_machines with a name"
    return [f"Not listed: {events}. To see more, set since and until{alternative}."]


def _has_uncertain_time(entry: Entry) -> bool:
    return bool(entry.window and (entry.window.hidden_until or not entry.window.is_exact))


def _explain_rrd_gap(scope: TimelineScope, entries: list[Entry]) -> list[str]:
    """Return a note if the node that serves the RRD data of a cluster was down in the period."""
    node = scope.reader.fetch_serving_node() if len(scope.reader.nodes) > 1 else ""
    since = min([scope.routine_event_cutoff, *(e.time for e in entries if e.is_measurement)])
    outages = fetch_outages(scope.history, [node], since) if node else []
    if not any(outage.window.earliest <= scope.end for outage in outages):
        return []
    return [f"RRD data comes from {node}, so all nodes and machines have a gap while it was down."]


def _explain_missing_tasks(scope: TimelineScope, oldest_time: float) -> list[str]:
    """Return a note if nodes have discarded tasks of the period, or have not listed them.

    `oldest_time` is the time of the oldest event or usage figure in the answer.
    """
    history = scope.history
    reader = scope.reader
    candidates = sorted(reader.nodes) if scope.may_have_arrived_unseen else scope.nodes
    nodes = [node for node in candidates if history.find_start_of_record([node]) > scope.start]
    if not nodes:
        return []
    start = history.find_start_of_record(nodes)
    limit = f" before {reader.fetch_time_formatter().format(start)}" if start < reader.now else ""
    note = f"The task history of {join_truncated(nodes)} is incomplete{limit}."
    if oldest_time < start:
        note += " Older events and usage may be those of an earlier machine with the same ID."
    return [note]
