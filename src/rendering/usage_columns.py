"""The columns in which a long list of machines shows their usage in a past period."""

from ..models import Usage
from ..usage.figures import METRIC_LABELS, format_statistic, format_usage, format_value
from ..usage.samples import Metric

# A peak is shown only if it exceeds the average by this factor, and by its metric's amount.
MIN_PEAK_RATIO = 1.25
MIN_PEAK_EXCESS = {Metric.CPU: 0.05, Metric.MEMORY: 64e6, Metric.DISK: 1e6, Metric.NETWORK: 1e6}


def format_usage_cells(usage: Usage) -> dict[str, str]:
    """Return a machine's cells by heading. Peaks that are close to the average are left out."""
    cells = {}
    for metric, min_excess in MIN_PEAK_EXCESS.items():
        average, peak, time = (
            getattr(usage, f"{metric}_{name}") for name in ("average", "peak", "peak_time")
        )
        heading = f"Average {METRIC_LABELS[metric]} (and peak, if far above)"
        if average is None:
            cells[heading] = ""
        elif peak is not None and peak < max(MIN_PEAK_RATIO * average, average + min_excess):
            cells[heading] = format_value(metric, average)
        else:
            cells[heading] = format_statistic(metric, average, peak, time).removeprefix("average ")
    running_share = None if usage.running_share == 1 else usage.running_share
    cells["In the period"] = format_usage(
        Usage(running_share=running_share, coverage=usage.coverage)
    )
    return cells
