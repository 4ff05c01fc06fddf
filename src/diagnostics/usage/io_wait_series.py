"""Finds a node's average IO wait in each line of the overview's table.

A backup dominates a shorter time, so only a line with most of a day's data shows that the IO wait
has varied.
"""

from ...text.formatting import round_percent
from ...text.times import HOUR
from .intervals import Interval
from .samples import Metric, Samples, summarize
from .series import NO_DATA_CELL, Cell, Series
from .table_lines import describe_coverage

MIN_DIFFERENCE = 3  # percentage points between the lines of a node whose IO wait varied
MIN_MEASURED_SECONDS = 18 * HOUR


def build_io_wait_series(node: str, samples: Samples, intervals: list[Interval]) -> Series | None:
    """Return None unless the IO wait varied, because the node's usage has its average anyway."""
    if Metric.IO_WAIT not in samples.values or intervals[0].whole.duration < MIN_MEASURED_SECONDS:
        return None
    samples = samples._replace(values={Metric.IO_WAIT: samples.values[Metric.IO_WAIT]})
    samples = samples.clip_to(intervals[0].period)
    cells = []
    comparable = []
    for interval in intervals:
        summary = summarize(samples.select_starting_in(interval.find_rows(samples.step)))
        if Metric.IO_WAIT not in summary.statistics:
            cells.append(NO_DATA_CELL)
            continue
        percent = round_percent(summary.statistics[Metric.IO_WAIT].average)
        coverage = describe_coverage(interval, summary.measured_seconds, samples.step)
        cells.append(Cell(f"{percent}% ({coverage})" if coverage else f"{percent}%", percent))
        if summary.measured_seconds >= MIN_MEASURED_SECONDS:
            comparable.append(percent)
    if not comparable or max(comparable) - min(comparable) < MIN_DIFFERENCE:
        return None
    return Series(f"average IO wait on {node}", cells, has_varied=True)
