"""One line of the timeline: an action, and the entries that repeat it."""

from dataclasses import dataclass

from ...cluster.tasks.task_types import Importance
from .action import Action, BackupAction, TaskAction
from .entry import Entry


@dataclass(frozen=True, eq=False)
class Line:
    """Entries with an equal action, and whether they are all of its repetitions.

    Attributes:
        entries: Oldest first.
        rank: The priority for a place in the timeline, which all entries share.
        is_countable: False if the timeline itself has left out repetitions of the action.
        may_have_more: Tasks of that time may be missing, and with them repetitions of the action.
        has_omitted_boots: The node also booted within the line's time, without the machines.
        has_failed_runs: The same backup job has failed, or had a failed thaw, since the line began.
        is_latest_backup: The timeline lacks older backups of the machines, but no later one.
    """

    action: Action
    entries: list[Entry]
    rank: Importance
    is_countable: bool = True
    may_have_more: bool = False
    has_omitted_boots: bool = False
    has_failed_runs: bool = False
    is_latest_backup: bool = False

    @property
    def time(self) -> int:
        """When the first entry began."""
        return self.entries[0].time

    @property
    def last_time(self) -> int:
        """When the last entry began."""
        return self.entries[-1].time

    @property
    def end_time(self) -> int:
        return max(entry.end_time for entry in self.entries)

    @property
    def failed(self) -> bool:
        return isinstance(self.action, TaskAction | BackupAction) and self.action.failed

    @property
    def is_daily_failure(self) -> bool:
        return all(entry.is_daily_failure for entry in self.entries)

    @property
    def subtasks(self) -> list[Entry]:
        return [*entry.subtasks for entry in self.entries]

    @property
    def nodes(self) -> set[str]:
        return {entry.node for entry in self.entries}

    @property
    def has_one_subject(self) -> bool:
        """Whether all entries acted on the same machine, node, disk or other resource."""
        return len({entry.subject for entry in self.entries}) == 1


def list_entries(lines: list[Line]) -> list[Entry]:
    return [*line.entries for line in lines]
