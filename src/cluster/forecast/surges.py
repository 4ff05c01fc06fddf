"""A surge: a storage that will not last another day like each of the last two.

On Proxmox VE 8, whose RRD data is coarser, a surge can appear some hours late.
"""

from ...models import Storage
from ...text.times import DAY, HOUR
from ..storage.history import History, Measurement
from .series import Basis, find_past_row, find_past_usages

MAX_ROW_AGE = 8 * HOUR  # on Proxmox VE 8, the last row with figures can be two steps of 3 h old


def find_surge(storage: Storage, history: History, current: Measurement) -> Basis | None:
    """Return a storage's growth if it exceeded the free space on each of the last two days.

    Two nights are too few for recurring growth, but such a storage would not last a third.
    """
    if storage.type == "lvm":  # thick LVM may be wholly allocated
        return None
    usages = find_past_usages(history, (2, 1.5, 1, 0.5, 0))
    if not usages or history[-1].time < current.time - MAX_ROW_AGE:
        return None
    first, before_midpoint, midpoint, after_midpoint, last = usages
    last = min(last, current.used)  # space may have been freed since the last row
    # A single jump at the midpoint would count for both days, but not for the two outer half days.
    outer_growth = (before_midpoint - first) + (last - after_midpoint)
    free = int(current.free) if storage.available is None else storage.available
    # `available` omits root's reserve on ext4. Near 0, even a trickle would exceed it.
    limit = current.free if storage.is_full else free
    if min(last - midpoint, midpoint - first, outer_growth) <= limit:
        return None
    days = (current.time - find_past_row(history, 2).time) / DAY
    return Basis(current.used - first, days, rate=last - midpoint)
