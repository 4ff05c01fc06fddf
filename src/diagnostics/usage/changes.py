"""Detects a lasting change: a step in CPU or memory usage that holds until a period ends."""

from bisect import bisect_left
from itertools import accumulate, compress
from statistics import median
from typing import NamedTuple

from ...text.period import Span
from ...text.times import DAY, HOUR, MINUTE
from .samples import Metric, Samples, parse_samples, summarize

# The levels of a change differ by at least this amount, and by this factor.
MIN_DIFFERENCE_AND_RATIO = {Metric.CPU: (0.08, 1.5), Metric.MEMORY: (256 * 1024**2, 1.25)}
# A level is the median of a window of rows, which has to meet all three limits.
MIN_WINDOW_DURATION = 15 * MINUTE
MIN_WINDOW_ROWS = 3
MIN_WINDOW_SHARE = 0.02
MIN_SHARE_BEFORE = 0.1  # a shorter first level is a burst at the start of the period
MAX_STRAY_SHARE = 0.1  # of the rows before or after a change that tend towards the other level
SETTLING_TIME = HOUR  # after a start, usage changes by itself
RHYTHM_DAYS = 3  # how many earlier days are compared; a weekend has two


class Step(NamedTuple):
    """A change of a metric from one level to another."""

    before: float
    after: float
    span: Span  # the time at the new level


type Steps = dict[Metric, Step]


def detect_steps(samples: Samples) -> Steps:
    """Return the lasting changes of a node or machine. A daily rhythm is not yet ruled out."""
    return {
        metric: step
        for metric in MIN_DIFFERENCE_AND_RATIO
        if (step := _detect_step(samples, metric))
    }


def _detect_step(samples: Samples, metric: Metric) -> Step | None:
    column = samples.values[metric]
    values = [value for value in column if value is not None]
    if not values or column[-1] is None:
        return None
    window = int(
        max(MIN_WINDOW_DURATION / samples.step, MIN_WINDOW_ROWS, MIN_WINDOW_SHARE * len(values))
    )
    first, last = median(values[:window]), median(values[-window:])
    if not _is_significant(metric, first, last):
        return None
    # Split where the most rows before are nearer the first level, and the most after the last.
    scores = list(accumulate(1 if abs(v - first) < abs(v - last) else -1 for v in values))
    split = scores.index(max(scores)) + 1
    earlier, later = values[:split], values[split:]
    if len(earlier) < max(window, MIN_SHARE_BEFORE * len(values)) or len(later) < window:
        return None
    before, after = median(earlier[-window:]), median(later)
    starts = list(compress(samples.starts, [value is not None for value in column]))
    settling = Span(starts[split] - max(SETTLING_TIME, 2 * samples.step), starts[split])
    running_seconds = (split - bisect_left(starts, settling.start)) * samples.step
    is_lasting = (
        _is_significant(metric, before, after)
        and _holds_level(earlier, before, after)
        and _holds_level(later, after, before)
        and _holds_level([median(later[-MIN_WINDOW_ROWS:])], after, before)
        and running_seconds >= settling.overlap(*samples.span) - MINUTE
    )
    return Step(before, after, Span(starts[split], samples.ends[-1])) if is_lasting else None


def _is_significant(metric: Metric, first: float, second: float) -> bool:
    difference, ratio = MIN_DIFFERENCE_AND_RATIO[metric]
    low, high = sorted((first, second))
    return high >= max(low + difference, low * ratio)


def _holds_level(values: list[float], level: float, other_level: float) -> bool:
    """Whether few values are more than a third of the way from a level to the other level."""
    strays = sum((value - level) / (other_level - level) > 1 / 3 for value in values)
    return strays <= MAX_STRAY_SHARE * len(values)


def drop_daily_steps(steps: Steps, data: object) -> Steps:
    """Drop each step whose new level also occurred at that time of day shortly before.

    `data` is an RRD response that reaches back RHYTHM_DAYS before the steps.
    """
    return {metric: step for metric, step in steps.items() if not _is_daily(metric, step, data)}


def _is_daily(metric: Metric, step: Step, data: object) -> bool:
    if step.span.duration >= DAY:
        return False
    for days in range(1, RHYTHM_DAYS + 1):
        span = Span(step.span.start - days * DAY, step.span.end - days * DAY)
        earlier = summarize(parse_samples(data, span)).statistics.get(metric)
        if earlier and abs(earlier.average - step.after) < abs(earlier.average - step.before):
            return True
    return False
