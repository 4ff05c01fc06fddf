"""Explain that a network or disk rate covers both directions."""

from collections.abc import Iterable

from ...models import Usage
from ...text.formatting import RATE_PATTERN
from ...text.times import MINUTE

RATE_NOTE = (
    "Network rates add both directions (incoming plus outgoing), and so do disk rates (reads plus "
    "writes)."
)
# Coarse RRD rows have one maximum for each direction. These may be from different minutes, so
# usage/records takes the larger one instead of their sum.
COARSE_PEAK_NOTE = "At this period's resolution, a peak may count only the busier direction."


def describe_rates(
    usages: Iterable[Usage | None], lines: Iterable[str], resolution: int | None
) -> list[str]:
    """Return one note if any of an answer's usage figures or lines has a rate."""
    averages = (
        average
        for usage in filter(None, usages)
        for average in (usage.network_average, usage.disk_average)
    )
    if all(average is None for average in averages) and not any(map(RATE_PATTERN.search, lines)):
        return []
    is_coarse = resolution and resolution > MINUTE
    return [f"{RATE_NOTE} {COARSE_PEAK_NOTE}" if is_coarse else RATE_NOTE]
