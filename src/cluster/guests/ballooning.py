"""Whether ballooning has cut a VM that fills the rest of its memory.

Linux does not count its file cache as free, so little free memory is evidence only if the guest has
also swapped. The swap counter runs since the guest's boot, so a guest that has recovered looks like
one that is short of memory. On Windows, the counter includes all pages that were read on a fault.
"""

from typing import NamedTuple

from ...transport.values import parse_int
from ..parsing import GuestStatus

MAX_REMAINING_RATIO = 0.5  # of the configured memory
MAX_FREE_RATIO = 0.1  # of the remaining memory
# Linux keeps a reserve free that does not shrink with the balloon.
MAX_KERNEL_RESERVE = 128 * 1024**2


class BalloonCut(NamedTuple):
    """The memory of a VM that ballooning has cut, in bytes."""

    configured: int
    remaining: int
    free: int  # inside the guest
    minimum: int


def parse_balloon_cut(status: GuestStatus) -> BalloonCut | None:
    """Return the figures from a VM's status/current if they show such a cut, or else None."""
    report = status.get("ballooninfo")
    minimum = parse_int(status.get("balloon_min"))
    # pvestatd adjusts only the VMs that have a minimum and shares (AutoBalloon.pm).
    if not minimum or parse_int(status.get("shares")) == 0 or not isinstance(report, dict):
        return None
    configured = parse_int(status.get("maxmem"))
    remaining = parse_int(status.get("balloon"))
    free = parse_int(status.get("freemem"))
    if not configured or not remaining or free is None:
        return None
    is_cut = remaining <= MAX_REMAINING_RATIO * configured
    is_full = free <= max(MAX_FREE_RATIO * remaining, MAX_KERNEL_RESERVE)
    has_swapped = (parse_int(report.get("mem_swapped_in")) or 0) >= remaining
    if is_cut and is_full and has_swapped:
        return BalloonCut(configured, remaining, free, minimum)
    return None
