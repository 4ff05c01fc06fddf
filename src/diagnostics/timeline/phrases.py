"""Formats the users, machines, nodes, counts and errors in the timeline's sentences."""

import re
from collections.abc import Iterable, Sequence

from ...cluster.tasks.task import HA_OR_ROOT
from ...cluster.tasks.task_types import Importance
from ...text.formatting import (
    MAX_NAMES,
    SHOW_DAYS_FROM,
    format_duration,
    format_repeat_count,
    inflect,
    join_truncated,
    pluralize,
)
from ...text.names import join_or_count
from ...text.sanitize import quote
from ...text.times import DAY, HOUR, MINUTE
from .entry import Entry
from .merging import EntryGroup, find_irregular_subjects, find_regular_interval
from .names import MachineNames
from .scope import TimelineScope

MAX_NAMES_IN_ROUTINE_EVENT = 4  # a routine action on more machines or nodes only counts them
PHRASE_BY_INTERVAL = {HOUR: "once an hour", DAY: "once a day", 7 * DAY: "once a week"}
INTERVAL_PHRASE_TOLERANCE = 0.02
QUOTED_ERROR = re.compile(r'(?:; last error)?: ("[^"]*")')  # as written by `format_error`
STILL_RUNNING_SUFFIX = "; the task is still running"


class NameFormatter:
    """Formats the names of users and machines for the sentences of one timeline.

    A filtered timeline has only its machines' part of a job, a bulk action or a reboot. A plain
    count would read as that of the whole action.
    """

    def __init__(self, scope: TimelineScope, names: MachineNames) -> None:
        self.times = scope.reader.fetch_time_formatter()
        self.nodes = set(scope.reader.nodes)
        self.is_cluster = len(self.nodes) > 1
        self.is_filtered = scope.vm_ids is not None
        self.serving_node = scope.reader.fetch_serving_node() if self.is_cluster else ""
        self._token_id = scope.reader.settings.token_id
        self._names = names

    def is_today(self, time: float) -> bool:
        return self.times.to_local(time).date() == self.times.to_local(self.times.now).date()

    def format_actor(self, entry: Entry) -> str:
        """Name who requested an entry's action: a user, an API token or HA."""
        if entry.user is None:
            return "HA"
        if entry.may_be_by_ha:
            return HA_OR_ROOT
        if not entry.user:
            return "An unknown user"
        is_own_token = entry.user == self._token_id
        return f"{entry.user}{' (this server)' if is_own_token else ''}"

    def format_machines(self, entries: list[Entry]) -> str:
        """List the machines of timeline entries by name.

        Many machines are only counted, each on its own even if they have had the same ID.
        """
        count = len({entry.subject for entry in entries})
        is_routine = entries[0].importance < Importance.DISRUPTION
        max_names = MAX_NAMES_IN_ROUTINE_EVENT if is_routine else MAX_NAMES
        if count > max_names and not self.is_filtered:
            return pluralize(count, "machine")
        return self.format_names((entry.vm_id, entry) for entry in entries if entry.vm_id)

    def format_names(self, machines: Iterable[tuple[int, Entry]]) -> str:
        names = self.list_names(machines)
        if self.is_filtered and len(names) > MAX_NAMES:
            return f"{len(names):,} of the listed machines"
        return join_or_count(names)

    def list_names(self, machines: Iterable[tuple[int, Entry]]) -> list[str]:
        """Return the distinct names of machines, given pairs of a vm_id and a timeline entry.

        Each machine gets the name that it had at the time of its entry.
        """
        names = {(vm_id, self._names.format(vm_id, entry)) for vm_id, entry in machines}
        return [name for _, name in sorted(names)]


def format_nodes(group: EntryGroup) -> str:
    nodes = sorted({entry.node for entry in group})
    if len(nodes) > MAX_NAMES_IN_ROUTINE_EVENT and group[0].importance < Importance.DISRUPTION:
        return pluralize(len(nodes), "node")
    return join_truncated(nodes)


def format_migration_route(migrations: list[Entry]) -> str:
    """Format the source and target nodes of migrations. Example: " from pve1 to pve2".

    The source or the target is omitted if it is ambiguous.
    """
    sources = {entry.node for entry in migrations}
    targets = sorted({entry.target_node for entry in migrations})
    source = f" from {migrations[0].node}" if len(sources) == 1 else ""
    is_unambiguous = "" not in targets and (len(targets) == 1 or source)
    return source + (f" to {join_truncated(targets)}" if is_unambiguous else "")


def format_repetitions(group: EntryGroup) -> str:
    """Say how often an action was repeated. Example: " 4 times, once an hour"."""
    subjects = {
        (entry.subject, entry.machine_name, entry.details.new_vm_id, entry.details.item)
        for entry in group
    }
    if len(subjects) == len(group):
        return ""
    count = format_count(len(group), group)
    if len(subjects) > 1 and _is_estimated_stop(group[0]):
        return f"{count} in total"
    if len(subjects) > 1:
        return f" ({count.strip()} in total)" if group[0].is_countable else ""
    interval = None if group[0].has_omitted_boots else find_regular_interval(group)
    return f"{count}, {_format_interval(interval)}" if interval else count


def format_exceptions(group: EntryGroup, steps: list[Entry]) -> str:
    """Say if the machines of these steps were not part of each of a line's actions."""
    subjects = {step.subject for step in steps}
    if subjects.isdisjoint(find_irregular_subjects(group)):
        return ""
    return f", but not {inflect(subjects, 'every time', 'every machine every time')}"


def format_count(count: int, group: EntryGroup) -> str:
    if count > 1 and not group[0].is_countable:
        # Without a number, the times of several stops would read as the bounds of one.
        return f" {count} or more times" if _is_estimated_stop(group[0]) else " repeatedly"
    return format_repeat_count(count, group[0].may_have_more)


def _is_estimated_stop(entry: Entry) -> bool:
    return bool(entry.window and entry.vm_id)


def _format_interval(seconds: float) -> str:
    for interval, words in PHRASE_BY_INTERVAL.items():
        if abs(seconds - interval) < interval * INTERVAL_PHRASE_TOLERANCE:
            return words
    unit = DAY if seconds >= SHOW_DAYS_FROM else MINUTE  # format_duration would round down
    return f"every {format_duration(round(seconds / unit) * unit)}"


def format_error(errors: Sequence[str]) -> str:
    """Quote the last error message, and label it "last error" if the messages differ."""
    label = "" if len(set(errors)) == 1 else "; last error"
    return f"{label}: {quote(errors[-1])}"


def format_task_error(group: EntryGroup) -> str:
    return format_error([entry.error for entry in group])
