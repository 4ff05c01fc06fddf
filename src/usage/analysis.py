"""Analyses the past resource usage of nodes and machines, and the load peaks of the nodes."""

from collections.abc import Collection
from itertools import chain
from typing import NamedTuple

from ..models import Machine
from ..tasks.history import TaskHistory
from ..text.period import Span
from .peak_machines import (
    PeakMachines,
    choose_machines_for_maxima,
    choose_machines_to_fetch,
    fetch_machine_query,
    fetch_peak_machines,
)
from .peaks import Peak, rank_peaks
from .records import Record, fetch_exact_peaks, fetch_machine_records, fetch_node_records

MAX_EXPLAINED_PEAKS = 3


class UsageAnalysis(NamedTuple):
    """The resource usage of nodes and machines during one period, by their API paths.

    A node or machine is omitted if its RRD data could not be fetched.
    """

    nodes: dict[str, Record]
    machines: dict[str, Record]
    explained_peaks: list[PeakMachines]
    other_peaks: list[Peak]

    @property
    def resolution(self) -> int | None:
        """The duration of the coarsest RRD row in seconds, or None without any data."""
        records = chain(self.nodes.values(), self.machines.values())
        return int(max((record.summary.step for record in records), default=0)) or None


def fetch_analysis(
    history: TaskHistory,
    period: Span,
    nodes: Collection[str],
    all_machines: list[Machine],
    selected: list[Machine],
) -> UsageAnalysis:
    """Return the usage of the nodes and the selected machines, and the nodes' load peaks."""
    reader = history.reader
    node_records, peaks_by_node = fetch_node_records(reader, period, nodes)
    ranked_peaks = rank_peaks(peaks_by_node)
    peaks = sorted(ranked_peaks[:MAX_EXPLAINED_PEAKS], key=lambda peak: peak.span)
    groups = [fetch_peak_machines(history, all_machines, peak) for peak in peaks]

    queries = {m.path: fetch_machine_query(history, m, period, peaks) for m in selected}
    for machine in choose_machines_to_fetch(groups, selected):
        span = Span(peaks[0].span.start, max(peak.span.end for peak in peaks))
        queries[machine.path] = fetch_machine_query(history, machine, span, peaks)
    records = fetch_machine_records(reader, period, queries)

    measured = [machine for machine in selected if machine.path in records]
    suspects = [choose_machines_for_maxima(g.with_loads(records, n)) for n, g in enumerate(groups)]
    averages = {machine.path: records[machine.path] for machine in chain(measured, *suspects)}
    records |= fetch_exact_peaks(reader, period, queries, averages)
    return UsageAnalysis(
        node_records,
        {machine.path: records[machine.path] for machine in measured},
        [group.with_loads(records, index) for index, group in enumerate(groups)],
        ranked_peaks[MAX_EXPLAINED_PEAKS:],
    )
