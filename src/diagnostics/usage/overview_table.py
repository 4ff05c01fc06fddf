"""Describes the storages, the backups and the IO wait of a period, with a table of what varied."""

from collections.abc import Iterable, Mapping
from operator import attrgetter

from ...cluster.tasks.task_lists import TaskHistory
from ...text.formatting import format_duration, group_by, join_truncated
from ...text.period import Span
from ...text.times import TimeFormatter
from .backup_series import build_backup_series
from .intervals import Interval, Scale, choose_scale, divide_period
from .io_wait_series import build_io_wait_series
from .samples import Samples
from .series import Series
from .storage_records import StorageRecord
from .storage_series import build_storage_series
from .table_lines import Line, format_table

MAX_COLUMNS_PER_KIND = 3
STORAGE_CAVEAT = "A peak can be missing, and writes can fail with space left."
BACKUP_CAVEAT = "Tasks can be of different machines, and can wait for each other."


def describe_figures_over_time(
    history: TaskHistory,
    period: Span,
    records: list[StorageRecord],
    samples_by_node: Mapping[str, Samples],
    resolution: int,
    times: TimeFormatter,
) -> list[str]:
    """Return the section's entries. `resolution` is the one that the answer states, or a minute."""
    reader = history.reader
    step = max([resolution, *(record.samples.step for record in records)])
    scale = choose_scale(period, step)
    intervals = divide_period(period, scale, step, times)
    storages = _rank(build_storage_series(reader, record, intervals, times) for record in records)
    backups = _rank(
        build_backup_series(history, node, samples_by_node.get(node), intervals, times)
        for node in sorted(reader.nodes)
    )
    io_waits = _rank(build_io_wait_series(n, s, intervals) for n, s in samples_by_node.items())
    entries = []
    if storages:
        peaks = _join(storages)
        entries.append(f"Storages peaked at these levels or higher: {peaks}. {STORAGE_CAVEAT}")
    entries += _describe_coarse_storages(records, resolution)
    if backups:
        entries.append(f"Longest backup task on record: {_join(backups)}. {BACKUP_CAVEAT}")
    return entries + _format_table([storages, backups, io_waits], intervals, scale, step, times)


def _rank(all_series: Iterable[Series | None]) -> list[Series]:
    return sorted(filter(None, all_series), key=attrgetter("highest"), reverse=True)


def _join(all_series: list[Series]) -> str:
    return join_truncated(series.summary for series in all_series)


def _describe_coarse_storages(records: list[StorageRecord], resolution: int) -> list[str]:
    """A storage's rows come from its own node, which can have an older version."""
    coarse = (record for record in records if record.samples.step > resolution)
    return [
        f"For {join_truncated(record.label for record in group)}, times and the edges of the "
        f"period can be off by up to {format_duration(step)}."
        for step, group in sorted(group_by(coarse, lambda record: record.samples.step).items())
    ]


def _format_table(
    kinds: list[list[Series]],
    intervals: list[Interval],
    scale: Scale,
    step: int,
    times: TimeFormatter,
) -> list[str]:
    """Return the table, if there is one, and a sentence on the figures that it has no room for."""
    columns = []
    others = []
    for kind in kinds:
        varied = [series for series in kind if series.has_varied]
        columns += varied[:MAX_COLUMNS_PER_KIND]
        others += varied[MAX_COLUMNS_PER_KIND:]
    if not columns:
        return []
    lines = [
        Line(interval, [cell.text for cell in cells], any(c.value is not None for c in cells))
        for interval, *cells in zip(intervals, *(series.cells for series in columns), strict=True)
    ]
    headings = [series.heading for series in columns]
    if not (table := format_table("Figures that varied:", headings, lines, scale, step, times)):
        return []
    entries = [table, *{series.footnote for series in columns if series.footnote}]
    if names := join_truncated(series.heading for series in others):
        entries.append(f"These varied too, but have no column: {names}.")
    return entries
