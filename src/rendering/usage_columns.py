"""The columns in which a long list of machines shows their usage in a past period."""

from dataclasses import replace

from ..models import Usage
from ..text.formatting import join_present
from ..usage.figures import (
    INSIDE_GUEST,
    METRIC_LABELS,
    ON_NODE,
    format_change,
    format_memory_remark,
    format_statistic,
    format_usage,
    format_value,
)
from ..usage.samples import Metric

# A peak is shown only if it exceeds the average by this factor, and by its metric's amount.
MIN_PEAK_RATIO = 1.25
MIN_PEAK_EXCESS = {Metric.CPU: 0.05, Metric.MEMORY: 64e6, Metric.DISK: 1e6, Metric.NETWORK: 1e6}


def format_usage_cells(usage: Usage) -> dict[str, str]:
    """Return a machine's cells by heading. Peaks that are close to the average are left out."""
    cells = {
        f"Average {METRIC_LABELS[metric]} (and peak, if far above)": _format_cell(usage, metric)
        for metric in MIN_PEAK_EXCESS
    }
    rest = replace(
        usage,
        cpu_average=None,
        memory_average=None,
        disk_average=None,
        network_average=None,
        running_share=None if usage.running_share == 1 else usage.running_share,
    )
    return cells | {"In the period": format_usage(rest)}


def _format_cell(usage: Usage, metric: Metric) -> str:
    average, peak, time = (
        getattr(usage, f"{metric}_{name}") for name in ("average", "peak", "peak_time")
    )
    if average is None:
        return ""
    text = format_statistic(metric, average, peak, time).removeprefix("average ")
    if peak is not None and peak < max(MIN_PEAK_RATIO * average, average + MIN_PEAK_EXCESS[metric]):
        text = format_value(metric, average)
    if metric is Metric.MEMORY and usage.memory_is_on_node:
        text += f" {ON_NODE}"
    elif metric is Metric.MEMORY and usage.memory_on_node_average:
        text += f" {INSIDE_GUEST} {format_memory_remark(usage)}"
    return join_present(text, format_change(usage, metric), separator="; ")
