"""Finds a node's longest backup task in each line of the overview's table, and in the period.

A task belongs to the line in which it began, or to the first if it began before the period. Its
duration is that of the whole task, including any wait for another backup. Several jobs can share a
column, which would read as a slowdown, so tasks that began at different times of day say when.

A task "may have ended earlier" if the node's metrics are missing before its end, because Proxmox
records the end late while pvestatd is stopped. "No data" means that the tasks were not read, have
left the node's task history, died with the node, or are from before it joined the cluster.
"""

import math
from bisect import bisect_right
from datetime import UTC
from operator import attrgetter
from typing import NamedTuple

from ...cluster.history.boots import fetch_next_boot
from ...cluster.tasks.task import Task
from ...cluster.tasks.task_lists import NO_INDEX, TaskHistory
from ...text.formatting import format_duration, group_by, join_present
from ...text.times import DAY, HOUR, MINUTE, TimeFormatter
from .intervals import Interval
from .samples import Samples
from .series import NO_DATA_CELL, Cell, Series

# The lines of a node whose backups varied differ by at least this factor, and by this time.
MIN_RATIO = 1.5
MIN_DIFFERENCE = 5 * MINUTE
MAX_START_DELAY = 3 * MINUTE  # the scheduler looks for due jobs once a minute
MAX_MISSING_ROWS = 2  # the newest RRD row is unfinished, and the one before may be unwritten
NO_TASK_CELL = Cell("none on record")
LATER_LINE_NOTE = "A backup task counts only for the line in which it began."


class Longest(NamedTuple):
    """The longest known task of a line. `is_complete` says that no other can have been longer."""

    task: Task
    seconds: int
    is_complete: bool
    may_have_ended_earlier: bool


def build_backup_series(
    history: TaskHistory,
    node: str,
    samples: Samples | None,
    intervals: list[Interval],
    times: TimeFormatter,
) -> Series | None:
    """Return None if the node has no task of a known duration in the period.

    `samples` are the node's RRD rows, or None if they were not read.
    """
    tasks = history.list_node_tasks(node, *intervals[0].period, types=("vzdump",))
    later_starts = [interval.whole.start for interval in intervals[1:]]
    tasks_by_line = group_by(tasks, lambda task: bisect_right(later_starts, task.start_time))
    record_start = _find_start_of_record(history, node)
    are_complete = [record_start <= interval.part.start for interval in intervals]
    longest_by_line = {
        index: _find_longest(history, line_tasks, samples, are_complete[index])
        for index, line_tasks in tasks_by_line.items()
    }
    figures = [longest for longest in longest_by_line.values() if longest]
    if not figures:
        return None
    with_starts = _began_at_different_times([figure.task.start_time for figure in figures], times)
    cells = []
    footnote = ""
    for index, interval in enumerate(intervals):
        if longest := longest_by_line.get(index):
            began = _describe_start(longest.task, interval, times) if with_starts else ""
            cells.append(Cell(_format_task(longest, began), longest.seconds))
        elif index in tasks_by_line or not are_complete[index]:
            cells.append(NO_DATA_CELL)
        else:
            cells.append(NO_TASK_CELL)
            earlier = (f.task for f in figures if f.task.start_time < interval.part.start)
            if any(task.overlaps(*interval.part) for task in earlier):
                footnote = LATER_LINE_NOTE
    highest = max(figures, key=attrgetter("seconds"))
    has_varied = any(_is_much_shorter(figure, highest) for figure in figures)
    began = f"began {times.format(highest.task.start_time)}" if has_varied else ""
    summary = f"{node} {_format_task(highest._replace(is_complete=True), began)}"
    return Series(f"longest backup task on {node}", cells, has_varied, summary, footnote)


def _find_start_of_record(history: TaskHistory, node: str) -> float:
    """An offline node may have run on. The history omits the tasks from before a node joined."""
    if node in history.reader.offline:
        return math.inf
    return max(history.find_start_of_record([node]), history.indexes.get(node, NO_INDEX).join_time)


def _find_longest(
    history: TaskHistory, tasks: list[Task], samples: Samples | None, is_complete: bool
) -> Longest | None:
    def measure(task: Task) -> int:
        return max(0, (task.end_time or int(history.reader.now)) - task.start_time)

    measurable = (task for task in tasks if not _probe_died_with_node(history, task))
    if not (task := max(measurable, key=measure, default=None)):
        return None
    return Longest(task, measure(task), is_complete, _may_have_ended_earlier(task, samples))


def _may_have_ended_earlier(task: Task, samples: Samples | None) -> bool:
    """Whether the node's rows, which pvestatd writes, are missing before a task's end.

    While pvestatd is dead, a scheduled task gets its end time only when another starts or ends.
    """
    if not samples or task.is_running:
        return False
    times = [samples.span.start, *samples.ends, *samples.later_ends]
    last_row_end = times[bisect_right(times, task.end_time, lo=1) - 1]
    step = samples.step or samples.first_step
    return step > 0 and task.end_time - max(task.start_time, last_row_end) > MAX_MISSING_ROWS * step


def _probe_died_with_node(history: TaskHistory, task: Task) -> bool:
    """Such a task gets its end time only after the boot.

    Its status does not show this. A task that is stopped, or that gives up waiting for another
    backup, can have "unexpected status" too.
    """
    boot = fetch_next_boot(history, task.node, task.start_time) if task.failed else None
    return boot is not None and boot.up_since <= task.end_time


def _is_much_shorter(figure: Longest, highest: Longest) -> bool:
    """A figure that is only a lower bound does not show that a line's tasks were shorter."""
    return (
        figure.is_complete
        and not figure.task.is_running
        and highest.seconds >= max(MIN_RATIO * figure.seconds, figure.seconds + MIN_DIFFERENCE)
    )


def _began_at_different_times(starts: list[float], times: TimeFormatter) -> bool:
    """A schedule can be in local time or in UTC, so the times of day must differ in both."""
    local_starts = [times.to_local(start).replace(tzinfo=UTC).timestamp() for start in starts]
    return all(
        any(abs(math.remainder(start - clock[0], DAY)) > MAX_START_DELAY for start in clock)
        for clock in (starts, local_starts)
    )


def _describe_start(task: Task, interval: Interval, times: TimeFormatter) -> str:
    """Example: began 12:30. A line of up to an hour has the time of day in its label."""
    if task.start_time < interval.whole.start:
        return f"began {times.format_with_day(task.start_time)}"
    return f"began {times.format_clock(task.start_time)}" if interval.whole.duration > HOUR else ""


def _format_task(figure: Longest, began: str = "") -> str:
    """Examples: 12 min, at least 12 min, 41 min (began Tue 01:00, with errors)."""
    task = figure.task
    is_minimum = not figure.is_complete and not figure.may_have_ended_earlier
    duration = f"{'at least ' if is_minimum else ''}{format_duration(figure.seconds)}"
    remarks = join_present(
        began,
        task.failed and "with errors",
        task.is_running and "still running",
        figure.may_have_ended_earlier and "may have ended earlier",
    )
    return f"{duration} ({remarks})" if remarks else duration
