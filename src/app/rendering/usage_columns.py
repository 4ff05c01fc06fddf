"""The columns in which a long list of machines shows their usage in a past period."""

from ...diagnostics.usage.figures import (
    METRIC_LABELS,
    ON_NODE,
    format_data_limits,
    format_memory_remark,
    format_running_share,
    format_statistic,
    format_value,
)
from ...diagnostics.usage.samples import Metric
from ...models import Period, Usage
from ...text.formatting import join_present

# A peak is shown only if it exceeds the average by this factor, and by its metric's amount.
MIN_PEAK_RATIO = 1.1
MIN_PEAK_EXCESS = {Metric.CPU: 0.05, Metric.MEMORY: 64e6, Metric.DISK: 1e6, Metric.NETWORK: 1e6}


def format_usage_cells(usage: Usage, period: Period) -> dict[str, str]:
    """Return a machine's cells by heading. Peaks that are close to the average are left out."""
    cells = {
        f"Average {METRIC_LABELS[metric]} (and peak, if notable)": _format_cell(usage, metric)
        for metric in MIN_PEAK_EXCESS
    }
    return cells | {
        "Running time": format_running_share(usage),
        "Data": format_data_limits(usage, period),
    }


def _format_cell(usage: Usage, metric: Metric) -> str:
    average, peak, time = (
        getattr(usage, f"{metric}_{name}") for name in ("average", "peak", "peak_time")
    )
    if average is None:
        return ""
    text = format_statistic(metric, average, peak, time).removeprefix("average ")
    if peak is not None and peak < max(MIN_PEAK_RATIO * average, average + MIN_PEAK_EXCESS[metric]):
        text = format_value(metric, average)
    if metric is not Metric.MEMORY:
        return text
    place = usage.memory_is_on_node and ON_NODE
    return join_present(place, text, format_memory_remark(usage), separator=" ")
