"""Requests for RRD data. Each response is reduced in its worker thread, and is never cached."""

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
from .samples import Summary, parse_samples, summarize
from .timeframes import fetch_timeframe

T = TypeVar("T")


class NodeRecord(NamedTuple):
    """What a node's RRD data says about a period."""

    summary: Summary
    peaks: list[Peak]


class MachineRecord(NamedTuple):
    """What a machine's RRD data says about a period."""

    summary: Summary
    during_peaks: list[Summary]  # for each given peak; only the time on its node, if there was any


def fetch_node_records(
    reader: ClusterReader, period: Span, nodes: Iterable[str]
) -> dict[str, NodeRecord]:
    """Return the usage and the peaks of nodes, including offline ones. Failures are omitted."""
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
    """Return the usage of machines in a period and during peaks, by vm_id. Failures are omitted.

    The `extra` machines only explain the peaks, so their records cover only the time of the peaks.
    """
    parsers = {
        m.path: partial(_parse_machine_record, period, peaks, placements[m.vm_id]) for m in selected
    }
    if extra:
        span = Span(min(peak.span.start for peak in peaks), max(peak.span.end for peak in peaks))
        parsers |= {
            m.path: partial(_parse_machine_record, span, peaks, placements[m.vm_id]) for m in extra
        }
    records = _fetch_and_parse_rrd(reader, period, parsers, "past usage of machines")
    machines = selected + extra
    return {machine.vm_id: records[machine.path] for machine in machines if machine.path in records}


def fetch_exact_peaks(
    reader: ClusterReader, period: Span, summaries: Mapping[str, Summary]
) -> dict[str, Summary]:
    """Return summaries with one-minute peaks. The keys are the API paths of nodes or machines.

    A coarse RRD row is an average that hides short peaks. Its maximum takes a second request.
    """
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
    """Fetch the RRD data below each API path, and return what its reducer makes of the rows."""
    query = f"timeframe={fetch_timeframe(reader, period)}{options}"
    endpoints = {
        path: Endpoint(f"{path}/rrddata?{query}", parse=parser) for path, parser in parsers.items()
    }
    results = {}
    for path, response in reader.fetch_many(endpoints).items():
        if not isinstance(response, ProxmoxError):
            results[path] = response
        elif "No such file" in response.detail:  # it has never had metrics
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
    # A row that spans a migration mixes the load on two nodes, so `within` leaves it out.
    during_peaks = [
        summarize(samples.within(_clip_peak_to_placement(placements, peak))) for peak in peaks
    ]
    return MachineRecord(summarize(samples), during_peaks)


def _clip_peak_to_placement(placements: list[Placement], peak: Peak) -> Span:
    """Return the longest part of a peak that a machine spent on its node, or else all of it."""
    start, end = peak.span
    parts = [
        Span(max(start, placement.span.start), min(end, placement.span.end))
        for placement in placements
        if placement.node == peak.node and placement.span.overlap(start, end)
    ]
    return max(parts, key=lambda part: part.duration, default=peak.span)


def _parse_maxima(period: Span, data: object) -> Summary:
    # The maxima of the two directions may be from different minutes, so their sum could overstate.
    return summarize(parse_samples(data, period, combine=max))
