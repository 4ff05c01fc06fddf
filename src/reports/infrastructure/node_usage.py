"""Fetch the past usage of the nodes and storages, for the overview of a period."""

from typing import NamedTuple

from ...cluster.storage.storages import fetch_zfs_node_names
from ...diagnostics.rules.base import RuleContext, record_errors_as_unchecked
from ...diagnostics.usage.analysis import fetch_analysis, fetch_usage
from ...diagnostics.usage.figures import lacks_much_data
from ...diagnostics.usage.gaps import format_gap
from ...diagnostics.usage.network_silence import describe_network_silences
from ...diagnostics.usage.overview_table import describe_figures_over_time
from ...diagnostics.usage.samples import Samples
from ...diagnostics.usage.storage_records import fetch_storage_records
from ...models import Usage
from ...text.period import Span
from ...text.times import MINUTE
from ...transport.connection import parse_node_from_path


class ClusterUsage(NamedTuple):
    """Each node's resource usage during a past period, and sentences that describe the peaks."""

    nodes: dict[str, Usage]
    peaks: list[str]
    samples_by_node: dict[str, Samples]
    resolution: int | None = None


def fetch_cluster_usage(context: RuleContext, period: Span) -> ClusterUsage:
    """Fetch the usage of all nodes, and explain their peaks."""
    reader = context.reader
    with record_errors_as_unchecked(reader, "past usage"):
        analysis = fetch_analysis(
            context.fetch_history(), period, reader.nodes, context.fetch_machines(), []
        )
        nodes = {}
        samples_by_node = {}
        zfs_nodes = fetch_zfs_node_names(reader)
        times = reader.fetch_time_formatter()
        for path, usage in fetch_usage(reader, period, analysis.nodes).items():
            node = parse_node_from_path(path)
            # Proxmox VE 8 does not record the size of the cache.
            if usage.zfs_cache_average or node in zfs_nodes:
                usage.has_zfs_cache = True
            if silences := analysis.nodes[path].network_silences:
                usage.network_silence = describe_network_silences(silences, times)
            gap = analysis.nodes[path].longest_gap
            if gap and lacks_much_data(usage.coverage, period.duration, analysis.resolution):
                usage.longest_gap = format_gap(gap, period, times)
            if samples := analysis.nodes[path].samples:
                samples_by_node[node] = samples
            nodes[node] = usage
        return ClusterUsage(nodes, analysis.peaks, samples_by_node, analysis.resolution)
    return ClusterUsage({}, [], {})


def fetch_figures_over_time(context: RuleContext, period: Span, usage: ClusterUsage) -> list[str]:
    """Say how full the storages were, how long the backups took, and which figures varied.

    Call this last, so that its request for each storage holds up no other.
    """
    reader = context.reader
    with record_errors_as_unchecked(reader, "storages, backups and IO wait over time"):
        return describe_figures_over_time(
            context.fetch_history(),
            period,
            fetch_storage_records(reader, period),
            usage.samples_by_node,
            usage.resolution or MINUTE,
            reader.fetch_time_formatter(),
        )
    return []
