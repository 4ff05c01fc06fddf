"""Detects and ranks the peaks in a node's CPU load, IO wait and memory usage."""

from collections.abc import Iterable
from typing import NamedTuple

from ..text.period import Span
from ..text.times import MINUTE
from .samples import Metric, Samples, UsageSummary, summarize

PEAK_THRESHOLDS = {Metric.CPU: 0.8, Metric.IO_WAIT: 0.15, Metric.MEMORY_RATIO: 0.9}
COARSE_DATA_THRESHOLD_RATIO = 0.75
MIN_PEAK_DURATION = 3 * MINUTE
MAX_DIP_DURATION = 2 * MINUTE  # a longer dip ends a peak


class Peak(NamedTuple):
    """A span of time in which a node's load was above a threshold."""

    node: str
    span: Span
    levels: dict[Metric, float]  # the average of each metric that was high in that span

    @property
    def importance(self) -> float:
        """A measure of importance that grows with the duration and the height of the peak."""
        heights = (level / PEAK_THRESHOLDS[metric] for metric, level in self.levels.items())
        return self.span.duration * sum(heights)

    @property
    def is_memory_only(self) -> bool:
        return self.levels.keys() == {Metric.MEMORY_RATIO}


def detect_peaks(node: str, samples: Samples, summary: UsageSummary) -> list[Peak]:
    """Return a node's load peaks, the most important first.

    If two peaks overlap in time, only the more important one is kept.
    """
    thresholds = _choose_thresholds(summary)
    candidates = [
        _measure_peak(node, samples, span, thresholds, metric)
        for metric, threshold in thresholds.items()
        if metric in summary.statistics
        for span in _find_spans_above_threshold(samples, metric, threshold)
    ]
    peaks: list[Peak] = []
    for candidate in sorted(candidates, key=_get_importance_sort_key):
        if not any(peak.span.overlap(*candidate.span) for peak in peaks):
            peaks.append(candidate)
    return peaks


def _choose_thresholds(summary: UsageSummary) -> dict[Metric, float]:
    """Return, for each metric, the threshold above which a node's load counts as a peak.

    RRD rows longer than a minute average out short peaks, so such data gets lower thresholds.
    """
    thresholds = dict(PEAK_THRESHOLDS)
    for metric in (Metric.CPU, Metric.IO_WAIT):
        if summary.step > MINUTE and metric in summary.statistics:
            threshold = PEAK_THRESHOLDS[metric]
            # Stay well above the node's average, or its normal load would count as a peak.
            halfway = (summary.statistics[metric].average + threshold) / 2
            thresholds[metric] = min(
                threshold, max(halfway, COARSE_DATA_THRESHOLD_RATIO * threshold)
            )
    return thresholds


def _find_spans_above_threshold(samples: Samples, metric: Metric, threshold: float) -> list[Span]:
    """Return the time spans in which a metric stayed above a threshold, ignoring short dips."""
    spans: list[Span] = []
    for start, end, value in zip(samples.starts, samples.ends, samples.values[metric], strict=True):
        if value is None or value < threshold:
            continue
        if spans and start - spans[-1].end <= MAX_DIP_DURATION:
            spans[-1] = Span(spans[-1].start, end)
        else:
            spans.append(Span(start, end))
    return [span for span in spans if span.duration >= MIN_PEAK_DURATION]


def _measure_peak(
    node: str, samples: Samples, span: Span, thresholds: dict[Metric, float], trigger: Metric
) -> Peak:
    """Build a Peak for a span in which the `trigger` metric exceeded its threshold."""
    statistics = summarize(samples.select_span(span)).statistics
    levels = {
        metric: statistics[metric].average
        for metric, threshold in thresholds.items()
        if metric is trigger or (metric in statistics and statistics[metric].average >= threshold)
    }
    return Peak(node, span, levels)


def _get_importance_sort_key(peak: Peak) -> tuple[bool, float]:
    """Return a key that sorts peaks by importance, highest first.

    Peaks in memory usage alone come last, because memory usage often stays high for days.
    """
    return peak.is_memory_only, -peak.importance


def rank_peaks(peaks_by_node: Iterable[list[Peak]]) -> list[Peak]:
    """Sort the peaks of several nodes by importance, taking one peak from each node in turn."""
    ranked = [
        ((peak.is_memory_only, position, -peak.importance, peak.node), peak)
        for peaks in peaks_by_node
        for position, peak in enumerate(peaks)
    ]
    return [peak for _, peak in sorted(ranked, key=lambda item: item[0])]
