"""Fetches the RRD data of nodes and machines, and summarises it.

The worker thread that receives a machine's data also summarises it. Responses are never cached.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from operator import add
from typing import NamedTuple

from ...cluster.history.stretches import REACH_BY_TIMEFRAME, probe_safe_to_request
from ...models import ProxmoxError
from ...text.period import Span
from ...text.times import DAY, HOUR, MINUTE
from ...transport.connection import parse_node_from_path
from ...transport.endpoint import NO_GAP, Endpoint
from ...transport.endpoints import VERSION
from ...transport.node_versions import NodeVersion, is_version_7_or_8
from ...transport.reader import ClusterReader
from ...transport.values import parse_version
from .changes import RHYTHM_DAYS, Steps, detect_steps, drop_daily_steps
from .gaps import find_longest_gap
from .network_silence import NetworkSilences, detect_network_silences
from .peaks import Peak, detect_peaks, rank_peaks
from .root_disk import RootDisk, parse_root_disk
from .samples import Samples, UsageSummary, ValueCombiner, parse_samples, summarize
from .silence import detect_silence

MAXIMA = "&cf=MAX"  # a row longer than a minute is an average, unless its maximum is requested


# How far back each timeframe reaches, finest first. See create_rrd_data in pve-cluster's RRD.pm.
TIMEFRAME_SECONDS_BEFORE_PVE_9 = {
    "hour": 70 * MINUTE,
    "day": 35 * HOUR,
    "week": 210 * HOUR,
    "month": 35 * DAY,
}


class Record(NamedTuple):
    """The resource usage of a node or machine, from its RRD data."""

    summary: UsageSummary
    steps: Steps
    during_peaks: dict[Peak, UsageSummary]  # see MachineQuery
    root_disk: RootDisk | None = None
    silence: Span | None = None
    network_silences: NetworkSilences | None = None  # only of a node
    longest_gap: Span | None = None  # only of a node
    samples: Samples | None = None  # of a node, or of a machine with a usage table
    maxima: Samples | None = None  # only for a usage table, if the samples are coarse


# By API path. A node or machine is omitted if the request for its RRD data fails.
type Records = dict[str, Record]


class MachineQuery(NamedTuple):
    """The times for which a machine's usage is needed.

    Attributes:
        created: Older RRD rows belong to an earlier machine with the same ID.
        during_peaks: For each load peak, the time that the machine spent on the peak's node.
        for_table: Whether the record keeps its samples, from which the usage table is built.
    """

    span: Span
    created: float
    during_peaks: dict[Peak, Span]
    for_table: bool = False


def fetch_node_records(
    reader: ClusterReader, period: Span, nodes: Iterable[str]
) -> tuple[Records, list[Peak]]:
    """Return the usage of nodes, and their load peaks with the most important first.

    Offline nodes are included, because the node that we connect to serves their RRD data.
    """
    parse = partial(parse_samples, period=period)
    parsers = {f"nodes/{node}": parse for node in sorted(nodes)}
    averages = _fetch_and_parse_rrd(reader, period, parsers, "past usage")
    parsers = {
        path: partial(parse, combine=max) for path in averages if averages[path].step > MINUTE
    }
    maxima = _fetch_and_parse_rrd(reader, period, parsers, "usage peaks", MAXIMA)
    records = {}
    peaks = []
    for path, samples in averages.items():
        summary = summarize(samples)
        highest = maxima.get(path)
        peaks.append(detect_peaks(parse_node_from_path(path), samples, summary, highest))
        exact = summary.with_maxima(summarize(highest)) if highest else summary
        records[path] = Record(
            exact,
            detect_steps(samples),
            {},
            network_silences=detect_network_silences(samples),
            longest_gap=find_longest_gap(samples),
            samples=samples,
        )
    return records, rank_peaks(peaks)


def fetch_machine_records(
    reader: ClusterReader, period: Span, queries: dict[str, MachineQuery]
) -> Records:
    """Return the usage of the machines with the API paths in `queries`."""
    parsers = {path: partial(_parse_machine_record, query, add) for path, query in queries.items()}
    return _fetch_and_parse_rrd(reader, period, parsers, "past usage of machines")


def fetch_exact_peaks(
    reader: ClusterReader, period: Span, queries: dict[str, MachineQuery], records: Records
) -> Records:
    """Return new records with one-minute peaks for the queried machines that have coarser ones."""
    parsers = {
        path: partial(_add_maxima, queries[path], record)
        for path, record in records.items()
        if path in queries and record.summary.lacks_maxima
    }
    return _fetch_and_parse_rrd(reader, period, parsers, "usage peaks", MAXIMA)


def fetch_lasting_steps(reader: ClusterReader, period: Span, records: Records) -> dict[str, Steps]:
    """Return the steps in these records that are not part of a daily rhythm, by API path."""
    parsers = {
        path: partial(drop_daily_steps, record.steps)
        for path, record in records.items()
        if record.steps
    }
    earlier_days = Span(period.end - (RHYTHM_DAYS + 1) * DAY, period.end)
    return _fetch_and_parse_rrd(reader, earlier_days, parsers, "changes in usage")


def _fetch_and_parse_rrd[T](
    reader: ClusterReader,
    period: Span,
    parsers: Mapping[str, Callable[[object], T]],
    gap_label: str,
    options: str = "",
) -> dict[str, T]:
    """Fetch {path}/rrddata for each API path in `parsers`, and return the parsed data by path."""
    # The node that we connect to serves all RRD data of nodes and guests, so its version decides.
    version = parse_version(reader.fetch_dict(VERSION).get("version"))
    timeframe = choose_timeframe(version, period, reader.now)
    query = f"timeframe={timeframe}{options}"
    endpoints = {}
    for path, parser in parsers.items():
        if probe_safe_to_request(reader, path, timeframe):
            endpoints[path] = Endpoint(f"{path}/rrddata?{query}", NO_GAP, parse=parser)
        else:
            node = parse_node_from_path(path)
            reason = "the node reports no metrics" if node in reader.online else "offline"
            reader.gaps.add(gap_label, reason, node)
    results = {}
    first_errors: dict[int, ProxmoxError] = {}
    for path, response in reader.fetch_many(endpoints).items():
        if isinstance(response, ProxmoxError):
            # RRD errors name their file, so quoting them all could take a line for each machine.
            error = first_errors.setdefault(response.status, response)
            reader.gaps.add(gap_label, error, parse_node_from_path(path))
        else:
            results[path] = response
    return results


def choose_timeframe(version: NodeVersion, period: Span, now: float) -> str:
    """Return the most detailed RRD timeframe that reaches back to the start of a period.

    `version` is that of the node that serves the data.
    """
    timeframes = (
        TIMEFRAME_SECONDS_BEFORE_PVE_9 if is_version_7_or_8(version) else REACH_BY_TIMEFRAME
    )
    age = int(now) - period.start
    return next((timeframe for timeframe, seconds in timeframes.items() if age <= seconds), "year")


def _parse_machine_record(
    query: MachineQuery, combine: ValueCombiner, data: object, is_memory_on_node: bool | None = None
) -> Record:
    samples = parse_samples(
        data, query.span, combine, query.created, query.for_table, is_memory_on_node
    )
    # A row that spans a migration mixes the load on two nodes, so `select_span` leaves it out.
    during_peaks = {
        peak: summarize(samples.select_span(span)) for peak, span in query.during_peaks.items()
    }
    root_disk = parse_root_disk(data, query.span, query.created)
    silence = detect_silence(samples)
    record = Record(summarize(samples), detect_steps(samples), during_peaks, root_disk, silence)
    return record._replace(samples=samples) if query.for_table else record


def _add_maxima(query: MachineQuery, record: Record, data: object) -> Record:
    # The maxima of the two directions may be from different minutes, so their sum could overstate.
    # One boot gives a row's maximum the node's memory figure, so the averages choose the figure.
    maxima = _parse_machine_record(query, max, data, record.summary.is_memory_on_node)
    during_peaks = {
        peak: summary.with_maxima(maxima.during_peaks[peak])
        for peak, summary in record.during_peaks.items()
    }
    summary = record.summary.with_maxima(maxima.summary)
    return record._replace(summary=summary, during_peaks=during_peaks, maxima=maxima.samples)
