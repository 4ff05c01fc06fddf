"""The notes that follow a timeline's events, and say what the events leave out."""

from ...cluster.history.outages import fetch_outages
from ...cluster.tasks.task_types import Importance
from ...text.formatting import join_truncated, pluralize
from .entry import Entry
from .logs import LogReader
from .scope import TimelineScope

OMITTED_BACKUPS_NOTE = "Not every successful backup job is listed."
NODE_SHUTDOWN_NOTE = "The task history does not show who rebooted or shut down a node."


def describe_omissions(scope: TimelineScope, unlisted: list[Entry]) -> list[str]:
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


def has_uncertain_time(entry: Entry) -> bool:
    return bool(entry.window and (entry.window.hidden_until or not entry.is_exact))


def explain_rrd_gap(scope: TimelineScope, entries: list[Entry]) -> list[str]:
    """Return a note if the node that serves the RRD data of a cluster was down in the period."""
    node = scope.reader.fetch_serving_node() if len(scope.reader.nodes) > 1 else ""
    since = min([scope.routine_event_cutoff, *(e.time for e in entries if e.is_measurement)])
    outages = fetch_outages(scope.history, [node], since) if node else []
    if not any(outage.window.earliest <= scope.end for outage in outages):
        return []
    return [f"RRD data comes from {node}, so all nodes and machines have a gap while it was down."]


def explain_missing_tasks(scope: TimelineScope, oldest_time: float) -> list[str]:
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


def describe_unchecked_thaws(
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
