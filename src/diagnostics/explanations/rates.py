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
    """Return one note if any of an answer's usage figures or lines has a rate.

    The lines are already text, so a rate in them is recognised by its unit.
    """
    # Proxmox records network traffic for every running machine, even one without a network device.
    has_usage_rate = any(usage and usage.network_average is not None for usage in usages)
    if not (has_usage_rate or any(map(RATE_PATTERN.search, lines))):
        return []
    is_coarse = resolution and resolution > MINUTE
    return [f"{RATE_NOTE} {COARSE_PEAK_NOTE}" if is_coarse else RATE_NOTE]
