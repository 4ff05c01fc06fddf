"""Fetch the past resource usage of nodes and machines."""

from typing import NamedTuple

from ..models import Usage
from ..rules.context import RuleContext
from ..rules.runner import record_errors_as_unchecked
from ..text.period import Span
from ..usage.analysis import fetch_cluster_analysis, fetch_machine_analysis
from ..usage.figures import build_usage
from ..usage.peak_sentences import describe_peaks
from ..usage.rankings import describe_busiest_machines, describe_idle_machines
from .selection import Details, Selection


class ClusterUsage(NamedTuple):
    """Each node's resource usage during a past period, and sentences that describe the peaks."""

    nodes: dict[str, Usage]
    peaks: list[str]
    resolution: int | None = None


def fetch_cluster_usage(context: RuleContext, period: Span) -> ClusterUsage:
    """Fetch the usage of all nodes, and explain their peaks."""
    reader = context.reader
    with record_errors_as_unchecked(reader, "past usage"):
        analysis = fetch_cluster_analysis(reader, period, context.history, context.machines)
        nodes = {
            node: build_usage(summary, period, reader.times, is_machine=False)
            for node, summary in analysis.nodes.items()
        }
        peaks = describe_peaks(analysis, context.machines, reader.times)
        return ClusterUsage(nodes, peaks, analysis.resolution)
    return ClusterUsage({}, [])


def fetch_machine_usage(period: Span, selection: Selection) -> Details:
    """Fetch the past usage of the listed machines, and rank the machines by usage.

    Also explain the usage peaks of the nodes that host these machines.
    """
    reader, all_machines = selection.reader, selection.all_machines
    machines = [machine for machine in selection.shown if not machine.template]
    analysis = fetch_machine_analysis(reader, period, selection.history, all_machines, machines)
    details = Details(
        usage=describe_busiest_machines(machines, analysis.machines),
        peaks=describe_peaks(analysis, all_machines, reader.times),
        resolution=analysis.resolution,
    )
    details.usage += describe_idle_machines(machines, analysis.machines, period)
    for machine in machines:
        if summary := analysis.machines.get(machine.vm_id):
            details.update(
                machine, usage=build_usage(summary, period, reader.times, is_machine=True)
            )
    return details
