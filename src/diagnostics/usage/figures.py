"""Converts RRD summaries into the public Usage model, and formats that model as text."""

from typing import Any

from ...models import Period, Usage, UsageChange
from ...text.formatting import format_bytes, format_percent, format_rate, join_present
from ...text.period import Span
from ...text.times import MINUTE, TimeFormatter
from .changes import Steps
from .gaps import MAX_UNMENTIONED_ROWS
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
FRACTION_DIGITS = 4
NEARLY_ALL = 0.97  # of a period
ON_NODE = "on the node"
MIN_MEMORY_DIFFERENCE = 512 * 1024**2  # inside a VM and on its node; QEMU itself needs some memory
MIN_NOTABLE_MEMORY_EXCESS = 4 * 1024**3
MIN_ZFS_CACHE = 1024**2  # the ZFS module has a tiny cache even without a pool
MAX_PLATEAU_RATIO = 1.25  # a lower peak after a change is noise on the new level


def build_usage(summary: UsageSummary, steps: Steps, period: Span, times: TimeFormatter) -> Usage:
    """Convert an RRD summary into the public Usage model. Metrics without data are None."""
    fields: dict[str, Any] = {}
    for metric in METRIC_LABELS.keys() & summary.statistics.keys():
        average, peak, peak_time = summary.statistics[metric]
        digits = FRACTION_DIGITS if metric in FRACTION_METRICS else None
        fields[f"{metric}_average"] = round(average, digits)
        if step := steps.get(metric):
            since = int(step.span.start)
            levels = round(step.before, digits), round(step.after, digits)
            fields[f"{metric}_change"] = UsageChange(*levels, since, times.format(since))
            if peak <= MAX_PLATEAU_RATIO * step.after:
                peak_time = min(peak_time, since)
        if summary.has_exact_peaks:
            fields[f"{metric}_peak"] = round(peak, digits)
            if peak:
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


def format_usage(usage: Usage, period: Period) -> str:
    """Format usage as one line. Example: CPU average 12%, peak 97% at 02:10; memory ..."""
    metrics = (_format_metric(usage, metric) for metric in METRIC_LABELS)
    limits = format_data_limits(usage, period)
    silence = usage.network_silence or format_silence(usage)  # of a node, or of a VM
    return join_present(*metrics, silence, _format_root_disk(usage), limits, separator="; ")


def format_silence(usage: Usage) -> str:
    """Say when a VM's activity ceased, if it did. Coarse data can end hours before the period."""
    if not usage.silence:
        return ""
    has_traffic = usage.network_average or usage.network_peak  # a low average is rounded to 0
    caveat = "" if has_traffic else ", but passed-through devices are not measured"
    return (
        f"disk I/O and outgoing traffic stayed at zero from {usage.silence.since_time} up to the "
        f"period's last measurement ({usage.silence.until_time}){caveat}"
    )


def _format_root_disk(usage: Usage) -> str:
    """Example: root disk 49% of 8.0 GiB (Mon 10:00), then 88% of 8.0 GiB (today 18:00)"""
    figures = dict.fromkeys(
        f"{format_percent(disk.fullness)} of {format_bytes(disk.total)} ({disk.measured_time})"
        for disk in (usage.root_disk_first, usage.root_disk_last)
        if disk
    )
    return f"root disk {', then '.join(figures)}" if figures else ""


def format_data_limits(usage: Usage, period: Period) -> str:
    """Say if the figures describe only a part of the period, or a longer time."""
    if not usage.coverage:
        return "no data for this period"
    return join_present(
        usage.covers and f"figures for {usage.covers}, because no finer data remains",
        describe_missing_data(usage.coverage, period.until - period.since, period.resolution),
        usage.longest_gap and f"longest gap: {usage.longest_gap}",
        separator="; ",
    )


def describe_missing_data(coverage: float, period_seconds: float, resolution: int | None) -> str:
    """Say which share of a period has no data, if that is enough to mention."""
    if not lacks_much_data(coverage, period_seconds, resolution):
        return ""
    return f"no data for {format_percent(1 - coverage)} of the period"


def lacks_much_data(coverage: float, period_seconds: float, resolution: int | None) -> bool:
    """Whether enough data of a period is missing to mention that."""
    missing = 1 - coverage
    missing_rows = missing * period_seconds / (resolution or MINUTE)
    return missing >= 1 - NEARLY_ALL and missing_rows > MAX_UNMENTIONED_ROWS


def format_running_share(usage: Usage) -> str:
    """Say for how much of the period a machine ran."""
    share = usage.running_share
    if usage.may_have_run:
        return "no load was recorded, but short runs leave no data"
    if share is None:
        return "running time unknown"
    if share in (0, 1):
        return f"{'ran' if share else 'stopped'} the whole period"
    if share >= NEARLY_ALL:
        return "ran all or nearly all of the period"
    return f"ran about {format_percent(max(share, 0.01))} of the period"


def format_change(usage: Usage, metric: Metric) -> str:
    """Describe a metric's lasting change, if any. Example: CPU rose from 3% to 18% at 19:11."""
    change = getattr(usage, f"{metric}_change", None)
    if not change:
        return ""
    verb = "rose" if change.after > change.before else "fell"
    levels = f"from {format_value(metric, change.before)} to {format_value(metric, change.after)}"
    return f"{_format_label(usage, metric)} {verb} {levels} at {change.since_time}"


def is_memory_on_node_notable(inside: float | None, on_node: float | None) -> bool:
    """Whether a VM occupies far more memory on its node than its guest uses."""
    return bool(inside and on_node and on_node - inside >= max(inside, MIN_NOTABLE_MEMORY_EXCESS))


def format_memory_remark(usage: Usage) -> str:
    """Say what else the memory figures include or leave out."""
    if is_memory_on_node_notable(usage.memory_average, usage.memory_on_node_average):
        return f"({format_bytes(usage.memory_on_node_average or 0)} {ON_NODE})"
    if usage.zfs_cache_average:
        return f"(including {format_bytes(usage.zfs_cache_average)} of ZFS cache on average)"
    return "(including the ZFS cache)" if usage.has_zfs_cache else ""


def _format_label(usage: Usage, metric: Metric) -> str:
    is_on_node = metric is Metric.MEMORY and usage.memory_is_on_node
    return f"memory {ON_NODE}" if is_on_node else METRIC_LABELS[metric]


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
