"""Converts RRD summaries into the public Usage model, and formats that model as text."""

from typing import Any

from ..models import Usage, UsageChange
from ..text.formatting import format_bytes, format_percent, format_rate, join_present
from ..text.period import Span
from ..text.times import TimeFormatter
from .changes import Steps
from .samples import Metric, UsageSummary

# The metrics of Usage. Their values are the prefixes of its fields.
METRIC_LABELS = {
    Metric.CPU: "CPU",
    Metric.IO_WAIT: "IO wait",
    Metric.MEMORY: "memory",
    Metric.DISK: "disk",
    Metric.NETWORK: "network",
}
LABELS = METRIC_LABELS | {Metric.CORES: "CPU", Metric.MEMORY_RATIO: "memory"}
FRACTION_METRICS = (Metric.CPU, Metric.IO_WAIT, Metric.MEMORY_RATIO)
MIN_FULL_COVERAGE = 0.95  # the newest RRD row is up to one step old, so some data is always missing
INSIDE_GUEST, ON_NODE = "inside the guest", "on the node"
MIN_MEMORY_DIFFERENCE = 512 * 1024**2  # between these two figures; QEMU itself needs some memory
MIN_ZFS_CACHE = 1024**2  # the ZFS module has a tiny cache even without a pool
MAX_PLATEAU_RATIO = 1.25  # a lower peak after a change is noise on the new level


def build_usage(summary: UsageSummary, steps: Steps, period: Span, times: TimeFormatter) -> Usage:
    """Convert an RRD summary into the public Usage model. Metrics without data are None."""
    fields: dict[str, Any] = {}
    for metric in METRIC_LABELS.keys() & summary.statistics.keys():
        average, peak, peak_time = summary.statistics[metric]
        digits = 4 if metric in FRACTION_METRICS else None
        fields[f"{metric}_average"] = round(average, digits)
        if step := steps.get(metric):
            since = int(step.span.start)
            levels = round(step.before, digits), round(step.after, digits)
            fields[f"{metric}_change"] = UsageChange(*levels, since, times.format(since))
            if peak <= MAX_PLATEAU_RATIO * step.after:
                peak_time = min(peak_time, since)
        if summary.has_exact_peaks:
            fields[f"{metric}_peak"] = round(peak, digits)
        if summary.has_exact_peaks and peak:
            fields[f"{metric}_peak_at"] = int(peak_time)
            fields[f"{metric}_peak_time"] = times.format(peak_time)
    usage = Usage(coverage=round(summary.measured_seconds / summary.span.duration, 4), **fields)
    if summary.span != period:
        usage.covers = times.format_span(*summary.span)
    usage.memory_is_on_node = summary.is_memory_on_node or None
    on_node, cache = map(summary.statistics.get, (Metric.MEMORY_ON_NODE, Metric.ZFS_CACHE))
    if on_node and abs(on_node.average - (usage.memory_average or 0)) >= MIN_MEMORY_DIFFERENCE:
        usage.memory_on_node_average = round(on_node.average)
    if cache and cache.average >= MIN_ZFS_CACHE:
        usage.zfs_cache_average = round(cache.average)
    return usage


def format_usage(usage: Usage) -> str:
    """Format usage as one line. Example: CPU average 12%, peak 97% at 02:10; memory ..."""
    if not usage.coverage:
        return "no data for this period"
    missing = format_percent(1 - usage.coverage)
    return join_present(
        usage.covers and f"figures for {usage.covers}, because no finer data remains",
        *(_format_metric(usage, metric) for metric in METRIC_LABELS),
        format_running_share(usage),
        usage.may_have_run and "no load was recorded, but short runs leave no data",
        usage.coverage < MIN_FULL_COVERAGE and f"no data for {missing} of the period",
        separator="; ",
    )


def format_running_share(usage: Usage) -> str:
    """Say for how much of the time a machine ran, if that is known."""
    share = usage.running_share
    time = "recorded time" if usage.coverage < MIN_FULL_COVERAGE else "time"
    if share is None:
        return ""
    if not share:
        return f"stopped the whole {time}"
    return f"ran {format_percent(share) if share >= 0.01 else 'under 1%'} of the {time}"


def format_change(usage: Usage, metric: Metric) -> str:
    """Describe a metric's lasting change, if any. Example: CPU rose from 3% to 18% at 19:11."""
    change = getattr(usage, f"{metric}_change", None)
    if not change:
        return ""
    verb = "rose" if change.after > change.before else "fell"
    levels = f"from {format_value(metric, change.before)} to {format_value(metric, change.after)}"
    return f"{_format_label(usage, metric)} {verb} {levels} at {change.since_time}"


def format_memory_remark(usage: Usage) -> str:
    """Say what else the memory figures include or leave out."""
    if usage.memory_on_node_average:
        return f"({format_bytes(usage.memory_on_node_average)} {ON_NODE})"
    if usage.zfs_cache_average:
        return f"(including {format_bytes(usage.zfs_cache_average)} of ZFS cache on average)"
    return "(including the ZFS cache)" if usage.has_zfs_cache else ""


def _format_label(usage: Usage, metric: Metric) -> str:
    if metric is Metric.MEMORY and (usage.memory_is_on_node or usage.memory_on_node_average):
        return f"memory {ON_NODE if usage.memory_is_on_node else INSIDE_GUEST}"
    return METRIC_LABELS[metric]


def _format_metric(usage: Usage, metric: Metric) -> str:
    average = getattr(usage, f"{metric}_average")
    peak = getattr(usage, f"{metric}_peak")
    peak_time = getattr(usage, f"{metric}_peak_time")
    if average is None:
        return ""
    change = format_change(usage, metric)
    return join_present(
        f"{change} and stayed there," if change else _format_label(usage, metric),
        format_statistic(metric, average, peak, peak_time),
        metric is Metric.MEMORY and format_memory_remark(usage),
        separator=" ",
    )


def format_statistic(
    metric: Metric, average: float, peak: float | None, peak_time: str | None = None
) -> str:
    """Format an average and its peak. Examples: average 12%, peak 97% at 02:10; steady at 3%."""
    average_text = format_value(metric, average)
    peak_text = "unknown" if peak is None else format_value(metric, peak)
    if peak_text == average_text:
        return f"steady at {average_text}"
    return join_present(f"average {average_text}, peak {peak_text}", peak_time, separator=" at ")


def format_value(metric: Metric, value: float) -> str:
    """Format a value with its unit. Examples: 62%, 3.9 cores, 4.0 GiB, 12.5 MiB/s."""
    if metric in FRACTION_METRICS:
        return format_percent(value)
    if metric is Metric.CORES:
        return f"{value:.1f} cores"
    return format_bytes(value) if metric is Metric.MEMORY else format_rate(value)
