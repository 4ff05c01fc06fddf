"""Estimates from RRD data when a machine or a node stopped without leaving a task."""

import math
from collections.abc import Sequence
from typing import NamedTuple

from ...models import ProxmoxError
from ...text.times import HOUR, MINUTE
from ...transport.connection import parse_node_from_path
from ...transport.reader import ClusterReader
from ..tasks.task import Task
from .runs import Run
from .stretches import REACH_BY_TIMEFRAME, Stretch, build_stretches_endpoint, probe_safe_to_request

RRD_TOLERANCE = 2 * MINUTE  # Proxmox fills shorter gaps in the RRD data with the next values
MAX_EXACT_WINDOW = 3 * MINUTE
MAX_PRECISE_WINDOW = 60 * MINUTE  # two rows of the day's data in Proxmox VE 8
MAX_CONCLUSIVE_STEP = 3 * HOUR  # of the week's data in Proxmox VE 8; coarser rows hide long runs
MIN_CERTAIN_RUN = 6 * HOUR  # a shorter one may be a backup whose task is forgotten


class StopWindow(NamedTuple):
    """When a run ended, in seconds since 1970.

    Attributes:
        time: The best estimate, or 0 if the RRD data does not show the run.
        earliest, latest: The bounds of the time.
        metrics_end: The latest time at which the run's metrics can have ended.
        is_unread: The request for the RRD data failed.
        covers_start: The data shows the time at which the run would have begun.
        short_run_end: The end of the last run that was ignored as a possible backup, or 0.
        begins_after_metrics: The run's start task lies well within a gap, and no row follows it.
        hidden_until: If the metrics may have ended because the node that serves them was down,
            when that node had metrics again.
    """

    time: int
    earliest: float
    latest: float
    metrics_end: float
    is_unread: bool = False
    covers_start: bool = False
    short_run_end: int = 0
    begins_after_metrics: bool = False
    hidden_until: float = 0

    @property
    def may_have_run_later(self) -> bool:
        return self.short_run_end > self.latest

    @property
    def measurement(self) -> StopWindow:
        """The window in which the metrics ended, whether or not the run did."""
        return self._replace(latest=self.metrics_end)

    @property
    def cut_off(self) -> StopWindow:
        """The window of a run that ended because its node went down."""
        return self._replace(latest=max(self.metrics_end, self.hidden_until))

    @property
    def is_exact(self) -> bool:
        return bool(self.time) and self.latest - self.earliest <= MAX_EXACT_WINDOW

    @property
    def is_precise(self) -> bool:
        return bool(self.time) and self.latest - self.earliest <= MAX_PRECISE_WINDOW


class StopQuery(NamedTuple):
    """A run whose end is to be estimated."""

    path: str  # the API path of the machine or node
    run: Run
    backups: Sequence[Task] = ()  # the backup of a stopped VM starts QEMU, which then has metrics
    backups_known_since: float = 0
    horizon: float = 0  # no timeframe is fetched only for the rows before this time


def fetch_stop_windows(
    reader: ClusterReader, queries: Sequence[StopQuery], timeframes: Sequence[str]
) -> list[StopWindow]:
    """Return a window for each query. A timeframe is fetched only if no finer one shows the run."""
    windows = [StopWindow(0, query.run.start, query.run.end, query.run.end) for query in queries]
    covered_since = reader.now
    for timeframe in timeframes:
        finer_since, covered_since = covered_since, reader.now - REACH_BY_TIMEFRAME[timeframe]
        endpoints = {
            position: build_stretches_endpoint(query.path, timeframe)
            for position, (query, window) in enumerate(zip(queries, windows, strict=True))
            if not (window.time or window.is_unread)
            if query.horizon < finer_since and query.run.end > covered_since
            if window.earliest < finer_since or window.latest == query.run.end
            if probe_safe_to_request(reader, query.path, timeframe)
        }
        for position, response in reader.fetch_many(endpoints).items():
            query = queries[position]
            if not isinstance(response, ProxmoxError):
                window = _narrow_window(windows[position], query, response)
                windows[position] = _fetch_window_beyond_gaps(reader, window, query, timeframe)
            elif "No such file" not in response.detail:  # without metrics, there is no RRD file
                reader.gaps.add("stop times", response, parse_node_from_path(query.path))
                windows[position] = windows[position]._replace(is_unread=True)
    return list(map(_date_short_run, windows, queries, strict=True))


def _fetch_window_beyond_gaps(
    reader: ClusterReader, window: StopWindow, query: StopQuery, timeframe: str
) -> StopWindow:
    """Set `hidden_until` if the serving node was down when another node's metrics ended."""
    if window.metrics_end >= window.latest:
        return window
    node = reader.fetch_serving_node()  # it serves all RRD data
    if node in ("", query.run.node) or reader.fetch_boot_time(node) < window.earliest:
        return window
    measured_from = window.latest
    for stretch in reader.fetch_list(build_stretches_endpoint(f"nodes/{node}", timeframe)):
        if stretch.is_running and stretch.end >= window.metrics_end:
            measured_from = min(measured_from, stretch.start + stretch.step)
    is_hidden = measured_from > window.metrics_end
    return window._replace(hidden_until=measured_from) if is_hidden else window


def _date_short_run(window: StopWindow, query: StopQuery) -> StopWindow:
    """Give a time to the end of a run that was too short to appear in the RRD data."""
    is_short = window.latest - window.earliest <= MAX_EXACT_WINDOW
    if is_short and query.run.start_task and not window.time:
        return window._replace(time=int(window.earliest + window.latest) // 2)
    return window


def _narrow_window(window: StopWindow, query: StopQuery, stretches: list[Stretch]) -> StopWindow:
    run = query.run
    time = 0
    earliest = run.start
    short_run_end = window.short_run_end
    begins_after_metrics = False
    stopped_at = unmeasured_at = math.inf
    for stretch in stretches:
        start, end = _clip_to_run(stretch, run)
        margin = _choose_margin(stretch, stretches)
        if run.start_task and stretch.start < run.start <= min(stretch.end, end):
            time = start  # the machine ran at the start, even if too briefly for a row
            begins_after_metrics = _begins_in_gap(run, stretch, stretches)
        if start >= end:
            continue
        has_stopped = stopped_at < math.inf
        was_off = has_stopped or not time
        may_be_backup = was_off and _may_be_forgotten_backup(stretch, query)
        is_backup = may_be_backup or (was_off and _is_during_backups(stretch, query))
        is_filled_gap = has_stopped and start > run.end - RRD_TOLERANCE
        if stretch.is_running is None:
            unmeasured_at = min(unmeasured_at, start + margin)
        elif not stretch.is_running:
            stopped_at = min(stopped_at, start + margin)
        elif may_be_backup:
            short_run_end = max(short_run_end, end)
        elif not (is_backup or is_filled_gap):
            time = end
            earliest = end - margin
            begins_after_metrics = False
            stopped_at = unmeasured_at = math.inf
    latest = min(window.latest, stopped_at)
    metrics_end = min(latest, unmeasured_at) if time else latest
    return StopWindow(
        int(min(time, latest)),
        min(earliest, latest),
        latest,
        metrics_end,
        covers_start=window.covers_start or _covers(stretches, run.start),
        short_run_end=short_run_end,
        begins_after_metrics=begins_after_metrics,
    )


def _clip_to_run(stretch: Stretch, run: Run) -> tuple[int, int]:
    """Return the start and end of a stretch's rows within a run. Others may show another run."""
    start = int(run.start + (stretch.start - run.start) % stretch.step)
    end = int(run.end - (run.end - stretch.start) % stretch.step)
    return max(stretch.start, start), min(stretch.end, end)


def _choose_margin(stretch: Stretch, stretches: list[Stretch]) -> float:
    """Return how far a change of state can be from the edge of a stretch.

    A row shows a run that fills half of it. But a coarse row can hide a gap or a backup, and
    RRDtool writes a row at the next update, so a node that is still off lacks its last.
    """
    return stretch.step if stretch.step > MINUTE or stretch is stretches[-1] else stretch.step / 2


def _begins_in_gap(run: Run, stretch: Stretch, stretches: list[Stretch]) -> bool:
    """Whether the stretch in which a run begins is a gap that began well before the run."""
    if stretch.is_running is not None:
        return False
    if stretch is stretches[0]:  # the gap began before the data
        return True
    return run.start > stretch.start + _choose_margin(stretch, stretches) + RRD_TOLERANCE


def _may_be_forgotten_backup(stretch: Stretch, query: StopQuery) -> bool:
    _, end = _clip_to_run(stretch, query.run)
    return stretch.end - stretch.start < MIN_CERTAIN_RUN and end < query.backups_known_since


def _is_during_backups(stretch: Stretch, query: StopQuery) -> bool:
    start, end = _clip_to_run(stretch, query.run)
    return all(
        any(backup.overlaps(row_start, row_start + stretch.step) for backup in query.backups)
        for row_start in range(start, end, stretch.step)
    )


def _covers(stretches: list[Stretch], time: float) -> bool:
    """Whether the data has the first whole row after a time. Earlier rows may be empty."""
    return any(
        stretch.start <= time + stretch.step + RRD_TOLERANCE and stretch.end > time
        for stretch in stretches
        if stretch.is_running is not None and stretch.step <= MAX_CONCLUSIVE_STEP
    )
