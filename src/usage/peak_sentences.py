"""Describes the load peaks of nodes: what ran at the same time, without claiming a cause."""

from collections import Counter
from collections.abc import Mapping

from ..models import Machine
from ..tasks.task import Task
from ..text.formatting import MAX_NAMES, format_duration, join_present, join_truncated, pluralize
from ..text.times import TimeFormatter
from .analysis import PeakContext, UsageAnalysis
from .figures import format_value
from .peaks import MIN_PEAK_DURATION, PEAK_THRESHOLDS
from .samples import Metric

MAX_BUSIEST_MACHINES = 3
MAX_NAMED_TASKS = 3
NODE_METRIC_LABELS = {Metric.CPU: "CPU", Metric.IO_WAIT: "IO wait", Metric.MEMORY_RATIO: "memory"}
# The machine metric that corresponds to each node metric.
MACHINE_METRIC_BY_NODE_METRIC = {
    Metric.CPU: Metric.CORES,
    Metric.IO_WAIT: Metric.DISK,
    Metric.MEMORY_RATIO: Metric.MEMORY,
}
MIN_REPORTED_LOAD_BY_METRIC = {Metric.CORES: 0.25, Metric.DISK: 1 << 20, Metric.MEMORY: 1 << 30}
MIN_SHARE_OF_BUSIEST = 0.1
LOAD_SUFFIXES = {Metric.CORES: "", Metric.DISK: " of disk IO", Metric.MEMORY: " of memory"}


def describe_peaks(
    analysis: UsageAnalysis, machines: list[Machine], times: TimeFormatter
) -> list[str]:
    """Describe each of the most important load peaks in one line, and count the remaining peaks."""
    if not analysis.explained_peaks:
        return _describe_no_peaks(analysis)
    machines_by_id = {machine.vm_id: machine for machine in machines}
    lines = [_describe_peak(context, machines_by_id, times) for context in analysis.explained_peaks]
    if analysis.other_peaks:
        counts = Counter(peak.node for peak in analysis.other_peaks)
        by_node = join_truncated(f"{count} on {node}" for node, count in sorted(counts.items()))
        peaks = pluralize(len(analysis.other_peaks), "more peak")
        lines.append(f"Not explained: {peaks} ({by_node}). Ask for a shorter period to see them.")
    return lines


def _describe_no_peaks(analysis: UsageAnalysis) -> list[str]:
    nodes = [node for node, summary in analysis.nodes.items() if summary.statistics]
    if not nodes:
        return []
    where = ", ".join(nodes) if len(nodes) <= MAX_NAMES else pluralize(len(nodes), "node")
    limits = " or ".join(
        f"{format_value(metric, PEAK_THRESHOLDS[metric])} {NODE_METRIC_LABELS[metric]}"
        for metric in (Metric.CPU, Metric.IO_WAIT)
    )
    duration = format_duration(max(MIN_PEAK_DURATION, analysis.resolution or 0))
    return [f"The data of {where} shows no peak above {limits} that lasted {duration} or more."]


def _describe_peak(
    context: PeakContext, machines: Mapping[int, Machine], times: TimeFormatter
) -> str:
    peak = context.peak
    levels = " and ".join(
        f"{NODE_METRIC_LABELS[metric]} {format_value(metric, level)}"
        for metric, level in peak.levels.items()
    )
    duration = format_duration(int(peak.span.duration))
    unchecked = pluralize(len(context.unchecked), "machine")
    return join_present(
        f"{peak.node}: {levels} from {times.format_span(*peak.span)} ({duration}).",
        _describe_busiest_during_peak(context),
        _describe_tasks(context, machines),
        context.unchecked and f"Not checked: the load of {unchecked} on {peak.node}.",
        _describe_machines_with_unknown_node(context),
        separator=" ",
    )


def _describe_busiest_during_peak(context: PeakContext) -> str:
    """Name the machines that used the most of each resource that was high during a node's peak."""
    loads_by_name: dict[str, list[str]] = {}
    for node_metric in context.peak.levels:
        metric = MACHINE_METRIC_BY_NODE_METRIC[node_metric]
        loads = [
            (summary.total(metric) / summary.measured_seconds, machine, summary)
            for machine, summary in context.loads
            if summary.measured_seconds
        ]
        loads.sort(key=lambda load: -load[0])
        for level, machine, summary in loads[:MAX_BUSIEST_MACHINES]:
            if level >= max(
                MIN_REPORTED_LOAD_BY_METRIC[metric], MIN_SHARE_OF_BUSIEST * loads[0][0]
            ):
                is_partial = summary.measured_seconds < context.peak.span.duration
                name = f"{machine.short}{' for part of that time' if is_partial else ''}"
                text = format_value(metric, level) + LOAD_SUFFIXES[metric]
                loads_by_name.setdefault(name, []).append(text)
    busiest = "; ".join(f"{name}, {' and '.join(texts)}" for name, texts in loads_by_name.items())
    if busiest:
        return f"Busiest: {busiest}."
    if any(summary.measured_seconds for _, summary in context.loads):
        return "No machine with data shows a notable load."
    return "No machine has data for that time." if context.loads else ""


def _describe_tasks(context: PeakContext, machines: Mapping[int, Machine]) -> str:
    tasks = list(dict.fromkeys(_format_task(task, machines) for task in context.tasks))
    if len(tasks) > MAX_NAMED_TASKS:
        tasks[MAX_NAMED_TASKS:] = [f"and {len(tasks) - MAX_NAMED_TASKS} more"]
    running = f"Running: {', '.join(tasks)}." if tasks else ""
    if context.has_all_tasks:
        return running or "No task was running."
    return f"{running} The task history of {context.peak.node} is incomplete for that time.".strip()


def _format_task(task: Task, machines: Mapping[int, Machine]) -> str:
    """Format a task. Example: disk move of VM 144 (files) by anna@pve."""
    if task.vm_id is None:
        return f"{task.label} by {task.user}"
    name = machines[task.vm_id].short if task.vm_id in machines else f"machine {task.vm_id}"
    return f"{task.label} of {name} by {task.user}"


def _describe_machines_with_unknown_node(context: PeakContext) -> str:
    if not context.unlocated:
        return ""
    names = join_truncated(machine.short for machine in context.unlocated)
    if len(context.unlocated) > MAX_BUSIEST_MACHINES:
        names = pluralize(len(context.unlocated), "machine")
    return f"Not counted: {names}, whose node at that time is unknown."
