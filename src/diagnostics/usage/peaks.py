"""Detects and ranks the peaks in a node's CPU load, IO wait and memory usage."""

from collections.abc import Iterable
from dataclasses import dataclass

from ...text.period import Span
from ...text.times import MINUTE
from .samples import Column, Metric, Samples, UsageSummary, summarize

PEAK_THRESHOLDS = {Metric.CPU: 0.8, Metric.IO_WAIT: 0.15, Metric.MEMORY_RATIO: 0.9}
LOAD_METRICS = (Metric.CPU, Metric.IO_WAIT)  # unlike memory, these can peak briefly
COARSE_DATA_THRESHOLD_RATIO = 0.75
MIN_PEAK_DURATION = 3 * MINUTE
MIN_BRIEF_PEAK_DURATION = 2 * MINUTE  # less, because this duration can only be estimated
MAX_DIP_DURATION = 2 * MINUTE  # a longer dip ends a peak


@dataclass(frozen=True, eq=False)
class Peak:
    """A span of time in which a node's load was above a threshold."""

    node: str
    span: Span
    levels: dict[Metric, float]  # the average of each metric that was high in that span
    busy_cores: float = 0  # on average, if the CPU was high
    # Only the maximum of a coarse row shows the peak. `span` is that row, and `levels` its maximum.
    is_brief: bool = False
    is_cut: bool = False  # the peak reaches an edge of the period, or of the data

    @property
    def importance(self) -> float:
        """A measure of importance that grows with the duration and the height of the peak."""
        heights = (level / PEAK_THRESHOLDS[metric] for metric, level in self.levels.items())
        return self.span.duration * sum(heights)

    @property
    def tier(self) -> tuple[bool, bool]:
        """A sort key that takes precedence over the importance.

        Peaks in memory usage alone come last, because memory usage often stays high for days.
        """
        return self.levels.keys() == {Metric.MEMORY_RATIO}, self.is_brief


def detect_peaks(
    node: str, samples: Samples, summary: UsageSummary, maxima: Samples | None = None
) -> list[Peak]:
    """Return a node's load peaks, the most important first.

    If two peaks overlap in time, only the more important one is kept. `maxima` are the rows that
    were requested with cf=MAX.
    """
    thresholds = _choose_thresholds(summary)
    candidates = [
        _measure_peak(node, samples, span, thresholds, metric)
        for metric, threshold in thresholds.items()
        if metric in summary.statistics
        for span in _find_spans_above_threshold(samples, samples.values[metric], threshold)
        # Memory usage that is high all the time is a level, not a peak.
        if metric in LOAD_METRICS or span != (samples.starts[0], samples.ends[-1])
    ]
    if maxima:
        for metric in LOAD_METRICS:
            candidates += _find_brief_peaks(node, samples, maxima, metric)
    peaks: list[Peak] = []
    for candidate in sorted(candidates, key=lambda peak: (peak.tier, -peak.importance)):
        start, end = candidate.span
        margin = MAX_DIP_DURATION if candidate.is_brief else 0  # it may be the edge of a peak
        if not any(peak.span.overlap(start - margin, end + margin) for peak in peaks):
            peaks.append(candidate)
    return peaks


def _choose_thresholds(summary: UsageSummary) -> dict[Metric, float]:
    """Return, for each metric, the threshold above which a node's load counts as a peak.

    RRD rows longer than a minute average out short peaks, so such data gets lower thresholds.
    """
    thresholds = dict(PEAK_THRESHOLDS)
    for metric in LOAD_METRICS:
        if summary.step > MINUTE and metric in summary.statistics:
            threshold = PEAK_THRESHOLDS[metric]
            # Stay well above the node's average, or its normal load would count as a peak.
            halfway = (summary.statistics[metric].average + threshold) / 2
            thresholds[metric] = min(
                threshold, max(halfway, COARSE_DATA_THRESHOLD_RATIO * threshold)
            )
    return thresholds


def _find_spans_above_threshold(samples: Samples, column: Column, threshold: float) -> list[Span]:
    """Return the time spans in which a metric stayed above a threshold, ignoring short dips."""
    spans: list[Span] = []
    for start, end, value in zip(samples.starts, samples.ends, column, strict=True):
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
    cores = statistics.get(Metric.CORES)
    busy_cores = cores.average if cores and Metric.CPU in levels else 0
    is_cut = span.start == samples.starts[0] or span.end == samples.ends[-1]
    return Peak(node, span, levels, busy_cores, is_cut=is_cut)


def _find_brief_peaks(node: str, samples: Samples, maxima: Samples, metric: Metric) -> list[Peak]:
    """Return the peaks that are too short to lift the average of a row above the threshold.

    Most nodes have one-minute spikes, so the average must show that the maximum lasted longer.
    """
    averages = [value or 0 for value in samples.values.get(metric, ())]
    highest = dict(zip(maxima.ends, maxima.values.get(metric, ()), strict=False))
    peaks = []
    for index, average in enumerate(averages):
        span = Span(samples.starts[index], samples.ends[index])
        level = highest.get(span.end) or 0
        nearby = averages[max(0, index - 2) : index + 3]
        usual = min(nearby) if len(nearby) > 2 else 0
        lasted = (average - usual) * samples.step >= (level - usual) * MIN_BRIEF_PEAK_DURATION
        if level >= PEAK_THRESHOLDS[metric] and lasted:
            peaks.append(Peak(node, span, {metric: level}, is_brief=True))
    return peaks


def rank_peaks(peaks_by_node: Iterable[list[Peak]]) -> list[Peak]:
    """Sort the peaks of several nodes by importance, taking one peak from each node in turn."""
    sort_keys = {
        peak: (peak.tier, position, -peak.importance, peak.node)
        for peaks in peaks_by_node
        for position, peak in enumerate(peaks)
    }
    return sorted(sort_keys, key=sort_keys.__getitem__)
