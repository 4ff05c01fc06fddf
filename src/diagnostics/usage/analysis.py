"""Analyses the past resource usage of nodes and machines, and the load peaks of the nodes."""

from collections.abc import Collection
from itertools import chain
from typing import NamedTuple

from ...cluster.tasks.task_lists import TaskHistory
from ...models import Machine, Usage
from ...text.period import Span
from ...transport.reader import ClusterReader
from .figures import build_usage
from .peak_machines import (
    choose_machines_for_maxima,
    choose_machines_to_fetch,
    fetch_machine_query,
    fetch_peak_machines,
)
from .peak_sentences import describe_no_peaks, describe_other_peaks, explain_peak
from .records import (
    Records,
    fetch_exact_peaks,
    fetch_lasting_steps,
    fetch_machine_records,
    fetch_node_records,
)

MAX_EXPLAINED_PEAKS = 3


class UsageAnalysis(NamedTuple):
    """The resource usage of nodes and machines during one period.

    Attributes:
        peaks: The sentences that describe the load peaks of the nodes.
        resolution: The duration of the coarsest RRD row in seconds, or None without any data.
    """

    nodes: Records
    machines: Records
    peaks: list[str]
    resolution: int | None


def fetch_analysis(
    history: TaskHistory,
    period: Span,
    nodes: Collection[str],
    all_machines: list[Machine],
    selected: list[Machine],
    for_tables: bool = False,
) -> UsageAnalysis:
    """Return the usage of the nodes and the selected machines, and the nodes' load peaks.

    With `for_tables`, the records of the selected machines keep their samples.
    """
    reader = history.reader
    node_records, ranked_peaks = fetch_node_records(reader, period, nodes)
    peaks = sorted(ranked_peaks[:MAX_EXPLAINED_PEAKS], key=lambda peak: peak.span)
    groups = [fetch_peak_machines(history, all_machines, peak) for peak in peaks]

    queries = {
        m.path: fetch_machine_query(history, m, period, peaks)._replace(for_table=for_tables)
        for m in selected
    }
    for machine in choose_machines_to_fetch(groups, queries):
        span = Span(peaks[0].span.start, max(peak.span.end for peak in peaks))
        queries[machine.path] = fetch_machine_query(history, machine, span, peaks)
    records = fetch_machine_records(reader, period, queries)
    suspects = [choose_machines_for_maxima(group, records) for group in groups]
    queries = {m.path: queries[m.path] for m in chain(selected, *suspects)}
    records |= fetch_exact_peaks(reader, period, queries, records)

    lines = [explain_peak(history, group, records, all_machines) for group in groups]
    lines += describe_other_peaks(ranked_peaks[MAX_EXPLAINED_PEAKS:])
    machine_records = {m.path: records[m.path] for m in selected if m.path in records}
    steps = [record.summary.step for record in (node_records | machine_records).values()]
    resolution = max(steps, default=0) or None
    return UsageAnalysis(
        node_records, machine_records, lines or describe_no_peaks(node_records), resolution
    )


def fetch_usage(reader: ClusterReader, period: Span, records: Records) -> dict[str, Usage]:
    """Convert records into the public Usage model, including their lasting changes."""
    steps = fetch_lasting_steps(reader, period, records)
    times = reader.fetch_time_formatter()
    return {
        path: build_usage(record.summary, steps.get(path, {}), period, times)
        for path, record in records.items()
    }
