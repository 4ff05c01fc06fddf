"""Describes the load peaks of nodes: what ran at the same time, without claiming a cause."""

from collections import Counter
from collections.abc import Mapping

from ..models import Machine
from ..tasks.history import TaskHistory
from ..text.formatting import MAX_NAMES, format_duration, join_present, join_truncated, pluralize
from ..transport.connection import parse_node_from_path
from .analysis import UsageAnalysis
from .figures import ON_NODE, format_value
from .peak_activity import explain_tasks, fetch_destroyed_machines
from .peak_machines import PeakMachines
from .peaks import MIN_PEAK_DURATION, PEAK_THRESHOLDS, Peak
from .samples import Metric, UsageSummary

MAX_BUSIEST_MACHINES = 3
NODE_METRIC_LABELS = {Metric.CPU: "CPU", Metric.IO_WAIT: "IO wait", Metric.MEMORY_RATIO: "memory"}
# The machine metric that corresponds to each node metric.
MACHINE_METRIC_BY_NODE_METRIC = {
    Metric.CPU: Metric.CORES,
    Metric.IO_WAIT: Metric.DISK,
    Metric.MEMORY_RATIO: Metric.MEMORY,
}
MIN_REPORTED_LOAD_BY_METRIC = {Metric.CORES: 0.25, Metric.DISK: 1 << 20, Metric.MEMORY: 1 << 30}
MIN_SHARE_OF_BUSIEST = 0.1
MIN_UNEXPLAINED_SHARE = 1 / 3  # of a node's busy cores; the node's own services need some
LOAD_SUFFIXES = {
    Metric.CORES: "",
    Metric.DISK: " of disk IO",
    Metric.MEMORY: " of memory",
    Metric.MEMORY_ON_NODE: f" of memory {ON_NODE}",
}


def explain_peaks(
    history: TaskHistory, analysis: UsageAnalysis, machines: list[Machine]
) -> list[str]:
    """Describe each of the most important load peaks in one line, and count the remaining peaks."""
    if not analysis.explained_peaks:
        return _describe_no_peaks(analysis)
    machines_by_id = {machine.vm_id: machine for machine in machines}
    lines = [_explain_peak(history, group, machines_by_id) for group in analysis.explained_peaks]
    if analysis.other_peaks:
        counts = Counter(peak.node for peak in analysis.other_peaks)
        by_node = join_truncated(f"{count} on {node}" for node, count in sorted(counts.items()))
        peaks = pluralize(len(analysis.other_peaks), "more peak")
        lines.append(f"Not explained: {peaks} ({by_node}). Ask for a shorter period to see them.")
    return lines


def _describe_no_peaks(analysis: UsageAnalysis) -> list[str]:
    summaries = {
        parse_node_from_path(path): record.summary
        for path, record in analysis.nodes.items()
        if record.summary.statistics
    }
    if not summaries:
        return []
    count = len(summaries)
    where = ", ".join(summaries) if count <= MAX_NAMES else pluralize(count, "node")
    limits = " or ".join(
        f"{format_value(metric, PEAK_THRESHOLDS[metric])} {NODE_METRIC_LABELS[metric]}"
        for metric in (Metric.CPU, Metric.IO_WAIT)
    )
    steps = [int(summary.step) for summary in summaries.values() if summary.lacks_maxima]
    duration = format_duration(max([MIN_PEAK_DURATION, *steps]))
    return [f"The data of {where} shows no peak above {limits} that lasted {duration} or more."]


def _explain_peak(
    history: TaskHistory, group: PeakMachines, machines: Mapping[int, Machine]
) -> str:
    peak, times = group.peak, history.reader.fetch_time_formatter()
    levels = " and ".join(
        f"{NODE_METRIC_LABELS[metric]} {format_value(metric, level)}"
        for metric, level in peak.levels.items()
    )
    when = f"from {times.format_span(*peak.span)} ({format_duration(int(peak.span.duration))})"
    if peak.is_brief:
        when = f"for part of the time between {times.format_span(*peak.span, 'and')}"
    unchecked = len(group.present) - len(group.loads)
    destroyed = join_truncated(fetch_destroyed_machines(history, peak))
    omissions = join_present(
        _describe_unexplained_load(group),
        destroyed and f"Also running then, and destroyed since: {destroyed}.",
        unchecked and f"Not checked: the load of {pluralize(unchecked, 'machine')} on {peak.node}.",
        _describe_machines_with_unknown_node(group),
        separator=" ",
    )
    return join_present(
        f"{peak.node}: {levels} {when}.",
        _describe_loads(group, is_complete=not omissions),
        omissions,
        explain_tasks(history, machines, peak),
        separator=" ",
    )


def _describe_loads(group: PeakMachines, is_complete: bool) -> str:
    """Name the machines that used the most of each resource that was high during a node's peak."""
    peak = group.peak
    loads_by_name: dict[str, list[str]] = {}
    for node_metric in peak.levels:
        metric = MACHINE_METRIC_BY_NODE_METRIC[node_metric]
        loads = [(_get_load(peak, s, metric), machine, s) for machine, s in group.loads]
        loads.sort(key=lambda load: -load[0])
        for level, machine, summary in loads[:MAX_BUSIEST_MACHINES]:
            if level >= max(
                MIN_REPORTED_LOAD_BY_METRIC[metric], MIN_SHARE_OF_BUSIEST * loads[0][0]
            ):
                is_partial = summary.measured_seconds < peak.span.duration
                name = f"{machine.short}{' for part of that time' if is_partial else ''}"
                text = format_value(metric, level) + LOAD_SUFFIXES[summary.prefer_on_node(metric)]
                if peak.is_brief:
                    text += " at its peak" if summary.has_exact_peaks else " on average"
                loads_by_name.setdefault(name, []).append(text)
    busiest = "; ".join(f"{name}, {' and '.join(texts)}" for name, texts in loads_by_name.items())
    if busiest:
        # For a brief peak, only some machines' maxima are fetched.
        return f"{'Busiest' if is_complete and not peak.is_brief else 'Measured'}: {busiest}."
    if any(summary.measured_seconds for _, summary in group.loads):
        return "No machine with data shows a notable load."
    return "No machine has data for that time." if group.loads else ""


def _get_load(peak: Peak, summary: UsageSummary, metric: Metric) -> float:
    """Return a machine's average load during a peak, or its highest load during a brief peak."""
    metric = summary.prefer_on_node(metric)
    if metric not in summary.statistics:
        return 0
    average = summary.total(metric) / summary.measured_seconds
    return summary.statistics[metric].peak if peak.is_brief else average


def _describe_unexplained_load(group: PeakMachines) -> str:
    peak = group.peak
    explained = sum(summary.total(Metric.CORES) for _, summary in group.loads) / peak.span.duration
    rest = peak.busy_cores - explained
    if rest <= MIN_UNEXPLAINED_SHARE * peak.busy_cores:
        return ""
    return f"Unexplained by the machines' data: {rest:.1f} of {peak.busy_cores:.1f} busy cores."


def _describe_machines_with_unknown_node(group: PeakMachines) -> str:
    if not group.unlocated:
        return ""
    names = join_truncated(machine.short for machine in group.unlocated)
    if len(group.unlocated) > MAX_BUSIEST_MACHINES:
        names = pluralize(len(group.unlocated), "machine")
    return f"Not counted: {names}, whose node at that time is unknown."
