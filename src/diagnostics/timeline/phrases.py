"""Formats the users, machines, nodes, counts and errors in the timeline's sentences."""

import re
from collections.abc import Hashable, Iterable, Sequence

from ...cluster.history.lifetimes import START_TYPES
from ...cluster.tasks.task import HA_OR_ROOT
from ...cluster.tasks.task_types import Importance
from ...text.formatting import (
    MAX_NAMES,
    SHOW_DAYS_FROM,
    format_duration,
    format_repeat_count,
    group_by,
    inflect,
    join_truncated,
    pluralize,
)
from ...text.names import join_or_count
from ...text.sanitize import quote
from ...text.times import DAY, HOUR, MINUTE
from .action import MachineEvent
from .entry import Actor, Entry
from .line import Line
from .names import MachineNames
from .scope import TimelineScope
from .series import find_regular_interval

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

    def format_actor(self, actor: Actor) -> str:
        """Name who requested an action: a user, an API token or HA."""
        if actor.user is None:
            return "HA"
        if actor.may_be_by_ha:
            return HA_OR_ROOT
        if not actor.user:
            return "An unknown user"
        is_own_token = actor.user == self._token_id
        return f"{actor.user}{' (this server)' if is_own_token else ''}"

    def format_machine(self, entry: Entry) -> str:
        """Name an entry's machine, or return "" if it has none."""
        return self._names.format(entry.vm_id, entry) if entry.vm_id else ""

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


def format_nodes(entries: list[Entry]) -> str:
    nodes = sorted({entry.node for entry in entries})
    if len(nodes) <= MAX_NAMES_IN_ROUTINE_EVENT:
        return join_truncated(nodes)
    is_routine = all(entry.importance < Importance.DISRUPTION for entry in entries)
    return pluralize(len(nodes), "node") if is_routine else join_truncated(nodes)


def format_migration_route(migrations: list[Entry]) -> str:
    """Format the source and target nodes of migrations. Example: " from pve1 to pve2".

    The source or the target is omitted if it is ambiguous.
    """
    sources = sorted({entry.node for entry in migrations})
    targets = sorted({entry.target_node for entry in migrations})
    source = f" from {sources[0]}" if len(sources) == 1 else ""
    is_unambiguous = "" not in targets and (len(targets) == 1 or source)
    return source + (f" to {join_truncated(targets)}" if is_unambiguous else "")


def format_repetitions(formatter: NameFormatter, line: Line) -> str:
    """Say how often an action was repeated. Example: " 4 times, once an hour"."""
    # An ID can have several names if tasks are missing, because it may have been reused.
    subjects = {
        (e.subject, formatter.format_machine(e), e.details.new_vm_id, e.details.item)
        for e in line.entries
    }
    if len(subjects) == len(line.entries):
        return ""
    count = format_count(len(line.entries), line)
    if len(subjects) > 1 and _is_estimated_stop(line):
        return f"{count} in total"
    if len(subjects) > 1:
        return f" ({count.strip()} in total)" if line.is_countable else ""
    interval = None if line.has_omitted_boots else find_regular_interval(line.entries)
    return f"{count}, {_format_interval(interval)}" if interval else count


def format_count(count: int, line: Line) -> str:
    if count > 1 and not line.is_countable:
        # Without a number, the times of several stops would read as the bounds of one.
        return f" {count} or more times" if _is_estimated_stop(line) else " repeatedly"
    return format_repeat_count(count, line.may_have_more)


def _is_estimated_stop(line: Line) -> bool:
    return isinstance(line.action, MachineEvent) and line.action.is_estimate


def _format_interval(seconds: float) -> str:
    for interval, words in PHRASE_BY_INTERVAL.items():
        if abs(seconds - interval) < interval * INTERVAL_PHRASE_TOLERANCE:
            return words
    unit = DAY if seconds >= SHOW_DAYS_FROM else MINUTE  # format_duration would round down
    return f"every {format_duration(round(seconds / unit) * unit)}"


def format_exceptions(line: Line, steps: list[Entry]) -> str:
    """Say if the machines of these steps were not part of each of a line's actions."""
    if not has_exceptions(line, steps):
        return ""
    subjects = {step.subject for step in steps}
    return f", but not {inflect(subjects, 'every time', 'every machine every time')}"


def has_exceptions(line: Line, steps: list[Entry]) -> bool:
    """Whether only some of a node's entries on a line stop or start a machine of these steps."""
    irregular: set[Hashable] = set()
    for entries in group_by(line.entries, lambda entry: entry.node).values():
        all_steps = {*_identify_steps(entry.subtasks) for entry in entries}
        for entry in entries:
            if not entry.may_lack_steps:
                missing = all_steps - _identify_steps(entry.subtasks + entry.earlier_steps)
                irregular.update(subject for subject, _ in missing)
    return any(step.subject in irregular for step in steps)


def _identify_steps(steps: list[Entry]) -> set[tuple[Hashable, bool]]:
    return {(step.subject, step.type in START_TYPES) for step in steps}


def format_error(errors: Sequence[str]) -> str:
    """Quote the last error message, and label it "last error" if the messages differ."""
    label = "" if len(set(errors)) == 1 else "; last error"
    return f"{label}: {quote(errors[-1])}"


def format_task_error(line: Line) -> str:
    return format_error([entry.error for entry in line.entries])
