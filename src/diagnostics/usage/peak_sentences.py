"""Describes the load peaks of nodes: what ran at the same time, without claiming a cause."""

from collections import Counter

from ...cluster.tasks.task_lists import TaskHistory
from ...models import Machine
from ...text.formatting import (
    format_duration,
    format_percent,
    join_present,
    join_truncated,
    pluralize,
)
from ...transport.connection import parse_node_from_path
from .figures import LABELS, ON_NODE, format_value
from .peak_activity import explain_tasks, fetch_destroyed_machines
from .peak_machines import Loads, PeakMachines
from .peaks import LOAD_METRICS, MIN_PEAK_DURATION, PEAK_THRESHOLDS, Peak
from .records import Record, Records
from .samples import Metric, UsageSummary

MAX_BUSIEST_MACHINES = 3
# The machine metric that corresponds to each node metric.
MACHINE_METRIC_BY_NODE_METRIC = {
    Metric.CPU: Metric.CORES,
    Metric.IO_WAIT: Metric.DISK,
    Metric.MEMORY_RATIO: Metric.MEMORY,
}
MIN_REPORTED_LOAD_BY_METRIC = {Metric.CORES: 0.25, Metric.DISK: 1 << 20, Metric.MEMORY: 1 << 30}
MIN_SHARE_OF_BUSIEST = 0.1
MIN_UNEXPLAINED_SHARE = 1 / 3  # of a node's busy CPUs; the node's own services need some
LOAD_SUFFIXES = {
    Metric.CORES: "",
    Metric.DISK: " of disk IO",
    Metric.MEMORY: " of memory",
    Metric.MEMORY_ON_NODE: f" of memory {ON_NODE}",
}


def describe_other_peaks(peaks: list[Peak]) -> list[str]:
    """Count the peaks that the answer leaves out."""
    counts = Counter(peak.node for peak in peaks)
    by_node = join_truncated(f"{count} on {node}" for node, count in sorted(counts.items()))
    total = pluralize(len(peaks), "more peak")
    line = f"Not shown: {total} ({by_node}). Ask for a shorter period to see them."
    return [line] if peaks else []


def describe_no_peaks(nodes: Records) -> list[str]:
    """Say which peaks the data of the nodes rules out."""
    names = [parse_node_from_path(path) for path in nodes if nodes[path].summary.statistics]
    limits = " or ".join(
        f"{format_percent(PEAK_THRESHOLDS[metric])} {LABELS[metric]}" for metric in LOAD_METRICS
    )
    steps = [record.summary.step for record in nodes.values()]
    duration = format_duration(max([MIN_PEAK_DURATION, *steps]))
    where = join_truncated(names)
    line = (
        f"The node-wide data of {where} shows no peak above {limits} that lasted {duration} or "
        "more."
    )
    return [line] if names else []


def explain_peak(
    history: TaskHistory, group: PeakMachines, records: Records, machines: list[Machine]
) -> str:
    """Describe a node's load peak in one line."""
    peak = group.peak
    times = history.reader.fetch_time_formatter()
    levels = " and ".join(
        f"{LABELS[metric]} {format_percent(level)}" for metric, level in peak.levels.items()
    )
    duration = format_duration(int(peak.span.duration))
    when = f"from {times.format_span(*peak.span)} ({duration}{' or longer' if peak.is_cut else ''})"
    if peak.is_brief:
        when = f"for part of the time between {times.format_span(*peak.span, 'and')}"
    loads = group.list_loads(records)
    unchecked = len(group.present) - len(loads)
    destroyed = join_truncated(fetch_destroyed_machines(history, peak))
    omissions = join_present(
        _describe_unexplained_load(peak, loads),
        destroyed and f"Also running then, and destroyed since: {destroyed}.",
        unchecked and f"Not checked: the load of {pluralize(unchecked, 'machine')} on {peak.node}.",
        _describe_unlocated_machines(group, records),
        separator=" ",
    )
    return join_present(
        f"{peak.node}: {levels} {when}.",
        _describe_loads(peak, loads, is_complete=not omissions),
        omissions,
        explain_tasks(history, machines, peak),
        separator=" ",
    )


def _describe_loads(peak: Peak, loads: Loads, is_complete: bool) -> str:
    """Name the machines that used the most of each resource that was high during a node's peak."""
    loads_by_name: dict[str, list[str]] = {}
    for node_metric in peak.levels:
        metric = MACHINE_METRIC_BY_NODE_METRIC[node_metric]
        levels = [(_get_load(peak, s, metric), machine, s) for machine, s in loads]
        levels.sort(key=lambda load: -load[0])
        for level, machine, summary in levels[:MAX_BUSIEST_MACHINES]:
            if level >= max(
                MIN_REPORTED_LOAD_BY_METRIC[metric], MIN_SHARE_OF_BUSIEST * levels[0][0]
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
    if any(summary.measured_seconds for _, summary in loads):
        return "No machine with data shows a notable load."
    return "No machine has data for that time." if loads else ""


def _get_load(peak: Peak, summary: UsageSummary, metric: Metric) -> float:
    """Return a machine's average load during a peak, or its highest load during a brief peak."""
    metric = summary.prefer_on_node(metric)
    if metric not in summary.statistics:
        return 0
    average = summary.total(metric) / summary.measured_seconds
    return summary.statistics[metric].peak if peak.is_brief else average


def _describe_unexplained_load(peak: Peak, loads: Loads) -> str:
    explained = sum(summary.total(Metric.CORES) for _, summary in loads) / peak.span.duration
    rest = peak.busy_cores - explained
    if rest <= MIN_UNEXPLAINED_SHARE * peak.busy_cores:
        return ""
    return f"Unexplained by the machines' data: {rest:.1f} of {peak.busy_cores:.1f} busy CPUs."


def _describe_unlocated_machines(group: PeakMachines, records: Records) -> str:
    text = join_truncated(
        m.short for m in group.unlocated if not _was_stopped(records.get(m.path), group.peak)
    )
    return text and f"Not counted: {text}, whose node at that time is unknown."


def _was_stopped(record: Record | None, peak: Peak) -> bool:
    if not record:
        return False
    summary = record.during_peaks[peak]
    return summary.measured_seconds >= peak.span.duration and not summary.running_seconds
