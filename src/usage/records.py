"""Fetches the RRD data of nodes and machines, and summarises it.

The worker thread that receives a response also summarises it. Responses are never cached.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import NamedTuple, TypeVar

from ..models import Machine, ProxmoxError
from ..text.period import Span
from ..transport.connection import parse_node_from_path
from ..transport.endpoint import Endpoint
from ..transport.reader import ClusterReader
from .peaks import Peak, detect_peaks
from .placement import Placement
from .samples import UsageSummary, parse_samples, summarize
from .timeframes import fetch_timeframe

T = TypeVar("T")


class NodeRecord(NamedTuple):
    """A node's resource usage and load peaks in a period, from its RRD data."""

    summary: UsageSummary
    peaks: list[Peak]


class MachineRecord(NamedTuple):
    """A machine's resource usage in a whole period, and during each load peak of a node."""

    summary: UsageSummary
    during_peaks: list[UsageSummary]  # per peak, limited to the time on the peak's node


def fetch_node_records(
    reader: ClusterReader, period: Span, nodes: Iterable[str]
) -> dict[str, NodeRecord]:
    """Return each node's usage and load peaks, unless the request for its RRD data fails.

    Offline nodes are included, because the node that we connect to serves all RRD data.
    """
    parsers = {f"nodes/{node}": partial(_parse_node_record, node, period) for node in sorted(nodes)}
    records = _fetch_and_parse_rrd(reader, period, parsers, "past usage")
    return {parse_node_from_path(path): record for path, record in records.items()}


def fetch_machine_records(
    reader: ClusterReader,
    period: Span,
    selected: list[Machine],
    extra: list[Machine],
    peaks: list[Peak],
    placements: Mapping[int, list[Placement]],
) -> dict[int, MachineRecord]:
    """Return the machines' usage during a period and during each load peak, by vm_id.

    A machine is omitted if the request for its RRD data fails.
    """
    parsers = {
        m.path: partial(_parse_machine_record, period, peaks, placements[m.vm_id]) for m in selected
    }
    if extra:
        # The extra machines only explain the peaks, so the rest of the period is not needed.
        span = Span(min(peak.span.start for peak in peaks), max(peak.span.end for peak in peaks))
        parsers |= {
            m.path: partial(_parse_machine_record, span, peaks, placements[m.vm_id]) for m in extra
        }
    records = _fetch_and_parse_rrd(reader, period, parsers, "past usage of machines")
    machines = selected + extra
    return {machine.vm_id: records[machine.path] for machine in machines if machine.path in records}


def fetch_exact_peaks(
    reader: ClusterReader, period: Span, summaries: Mapping[str, UsageSummary]
) -> dict[str, UsageSummary]:
    """Return a copy of `summaries` whose peak values have a resolution of one minute.

    `summaries` is keyed by the API path of a node or machine.
    """
    # An RRD row longer than a minute is an average, which hides short peaks. Fetching the maxima of
    # such rows takes a second request.
    coarse_paths = [path for path, s in summaries.items() if s.statistics and not s.has_exact_peaks]
    parsers = dict.fromkeys(coarse_paths, partial(_parse_maxima, period))
    maxima = _fetch_and_parse_rrd(reader, period, parsers, "usage peaks", "&cf=MAX")
    return {
        path: summary.with_maxima(maxima[path]) if path in maxima else summary
        for path, summary in summaries.items()
    }


def _fetch_and_parse_rrd(
    reader: ClusterReader,
    period: Span,
    parsers: Mapping[str, Callable[[object], T]],
    gap_label: str,
    options: str = "",
) -> dict[str, T]:
    """Fetch {path}/rrddata for each API path in `parsers`, and return the parsed data by path."""
    query = f"timeframe={fetch_timeframe(reader, period)}{options}"
    endpoints = {
        path: Endpoint(f"{path}/rrddata?{query}", parse=parser) for path, parser in parsers.items()
    }
    results = {}
    for path, response in reader.fetch_many(endpoints).items():
        if not isinstance(response, ProxmoxError):
            results[path] = response
        elif "No such file" in response.detail:  # the node or machine has no RRD file yet
            results[path] = parsers[path]([])
        else:
            reader.gaps.add(gap_label, response, parse_node_from_path(path))
    return results


def _parse_node_record(node: str, period: Span, data: object) -> NodeRecord:
    samples = parse_samples(data, period)
    summary = summarize(samples)
    return NodeRecord(summary, detect_peaks(node, samples, summary))


def _parse_machine_record(
    period: Span, peaks: list[Peak], placements: list[Placement], data: object
) -> MachineRecord:
    samples = parse_samples(data, period)
    # A row that spans a migration mixes the load on two nodes, so `select_span` leaves it out.
    during_peaks = [
        summarize(samples.select_span(_clip_peak_to_placement(placements, peak))) for peak in peaks
    ]
    return MachineRecord(summarize(samples), during_peaks)


def _clip_peak_to_placement(placements: list[Placement], peak: Peak) -> Span:
    """Return the longest part of a load peak that a machine spent on the peak's node.

    If the machine is not known to have been on that node, return the whole peak.
    """
    start, end = peak.span
    overlaps = [
        Span(max(start, placement.span.start), min(end, placement.span.end))
        for placement in placements
        if placement.node == peak.node and placement.span.overlap(start, end)
    ]
    return max(overlaps, key=lambda span: span.duration, default=peak.span)


def _parse_maxima(period: Span, data: object) -> UsageSummary:
    # The maxima of the two directions may be from different minutes, so their sum could overstate.
    return summarize(parse_samples(data, period, combine=max))
