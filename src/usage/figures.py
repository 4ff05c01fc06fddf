"""Converts RRD summaries into the public Usage model, and formats that model as text."""

from typing import Any

from ..models import Usage
from ..text.formatting import format_bytes, format_percent, format_rate, join_present
from ..text.period import Span
from ..text.times import TimeFormatter
from .samples import Metric, UsageSummary

# The metrics of Usage. Their values are the prefixes of its fields.
METRIC_LABELS = {
    Metric.CPU: "CPU",
    Metric.IO_WAIT: "IO wait",
    Metric.MEMORY: "memory",
    Metric.DISK: "disk",
    Metric.NETWORK: "network",
}
FRACTION_METRICS = (Metric.CPU, Metric.IO_WAIT, Metric.MEMORY_RATIO)
MIN_FULL_COVERAGE = 0.95  # the newest RRD row is up to one step old, so some data is always missing


def build_usage(
    summary: UsageSummary, period: Span, times: TimeFormatter, is_machine: bool
) -> Usage:
    """Convert an RRD summary into the public Usage model. Metrics without data are None."""
    fields: dict[str, Any] = {}
    for metric in METRIC_LABELS.keys() & summary.statistics.keys():
        statistic = summary.statistics[metric]
        digits = 4 if metric in FRACTION_METRICS else None
        fields[f"{metric}_average"] = round(statistic.average, digits)
        if summary.has_exact_peaks:
            fields[f"{metric}_peak"] = round(statistic.peak, digits)
        if summary.has_exact_peaks and statistic.peak:
            fields[f"{metric}_peak_at"] = int(statistic.peak_time)
            fields[f"{metric}_peak_time"] = times.format(statistic.peak_time)
    if is_machine and summary.measured_seconds:
        fields["running_share"] = round(summary.running_seconds / summary.measured_seconds, 4)
    return Usage(coverage=round(summary.measured_seconds / period.duration, 4), **fields)


def format_usage(usage: Usage) -> str:
    """Format usage as one line. Example: CPU average 12%, peak 97% at 02:10; memory ..."""
    if not usage.coverage:
        return "no data for this period"
    metrics = [_format_metric(usage, metric) for metric in METRIC_LABELS]
    is_incomplete = usage.coverage < MIN_FULL_COVERAGE
    time = "measured time" if is_incomplete else "time"
    running = None
    if usage.running_share == 0:
        running = f"stopped the whole {time}"
    elif usage.running_share:
        running = f"ran {format_percent(usage.running_share)} of the {time}"
    missing_data = (
        is_incomplete and f"no data for {format_percent(1 - usage.coverage)} of the period"
    )
    return join_present(*metrics, running, missing_data, separator="; ")


def _format_metric(usage: Usage, metric: Metric) -> str:
    average = getattr(usage, f"{metric}_average")
    peak = getattr(usage, f"{metric}_peak")
    peak_time = getattr(usage, f"{metric}_peak_time")
    if average is None:
        return ""
    return f"{METRIC_LABELS[metric]} {format_statistic(metric, average, peak, peak_time)}"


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
