"""Determine the cluster's time zone, which is the most common one, and how far each clock is off.

A node's *offset* is how far its clock is ahead of the HTTP `Date`. It need not have held at a past
event, so it is only a tolerance: it widens a comparison to anything from zero to its present value,
and never changes a task's time.

Known limits:

- A clock that has been set right since an event still gives a false past, and times stay shifted.
- A stop, a crash or a second migration within the offset of a migration can be misread. So can the
  order of events on two nodes, such as a node's crash and HA's recovery of its guests.
- A boot can still look like a crash if it set the clock back, or if the clock is ahead and the boot
  has no startall task yet.
- With fewer than three nodes online, a jump ahead of the clock that gives the `Date` can invent a
  crash of that node, and restarts of its guests.
- An offline node has no offset. The others' are cached for ten minutes, also after a failover.
- If only a node's `time` hangs, the history waits up to 3 s for it, and that node has no offset.
"""

from collections import Counter
from collections.abc import Mapping
from datetime import UTC, timedelta, timezone, tzinfo
from typing import NamedTuple, TypedDict
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from ..models import ProxmoxError
from ..text.sanitize import sanitize
from ..text.times import HOUR, MINUTE
from .cache import Ttl
from .endpoint import DETAIL_TIMEOUT, Endpoint
from .values import Number, parse_int

UTC_NAMES = ("UTC", "Etc/UTC")
MIN_CLOCK_OFFSET = 2  # seconds; both clocks are read in whole seconds
MAX_CLOCK_OFFSET = 2 * HOUR  # a larger tolerance would let unrelated events explain each other


class NodeTime(TypedDict, total=False):
    """The response of nodes/{node}/time. `localtime` is `time` plus the node's UTC offset."""

    timezone: str
    time: Number
    localtime: Number


class ClusterZone(NamedTuple):
    """The time zone of a cluster, and the nodes whose zone or clock differs."""

    name: str
    zone: tzinfo
    other_zones: dict[str, str]  # by node
    clock_offsets: dict[str, float]  # in seconds, by node; negative for a clock that lags


class ClockTolerance(NamedTuple):
    """By how many seconds a node's tasks may be dated earlier or later than an uptime implies."""

    lag: float
    lead: float


NODE_TIME: Endpoint[NodeTime] = Endpoint("nodes/{node}/time", "node clocks", DETAIL_TIMEOUT)
# Never requested: this endpoint is only a cache key. The combined result of all nodes is cached, so
# that a hung node delays only the first call.
CLUSTER_ZONE: Endpoint[ClusterZone] = Endpoint("time zone", cache_ttl=Ttl.TIME_ZONE)


def choose_time_zone(
    results: Mapping[str, NodeTime | ProxmoxError], before: float, after: float
) -> ClusterZone:
    """Choose the zone from each node's NODE_TIME. Raises ProxmoxError if no node reports one.

    `before` and `after` are the times of the HTTP `Date` around those requests.
    """
    responses = {
        node: result
        for node, result in results.items()
        if isinstance(result, dict) and result.get("timezone")
    }
    if not responses:
        errors = (result for result in results.values() if isinstance(result, ProxmoxError))
        raise next(errors, ProxmoxError("no node reports its time zone"))
    names = {node: sanitize(response["timezone"], 60) for node, response in responses.items()}
    # A node that is on UTC while others have a local zone was probably never configured.
    local_names = [name for name in names.values() if name not in UTC_NAMES]
    name = Counter(local_names or names.values()).most_common(1)[0][0]
    response = next(responses[node] for node in names if names[node] == name)
    other_zones = {node: other for node, other in names.items() if other != name}
    offsets = {node: _parse_clock_offset(responses[node], before, after) for node in responses}
    return ClusterZone(name, _parse_zone(name, response), other_zones, offsets)


def _parse_clock_offset(response: NodeTime, before: float, after: float) -> float:
    """Return how far a node's time lies outside the span in which it was read, or 0."""
    time = parse_int(response.get("time"))
    if time is None:
        return 0
    offset = time - min(max(time, before), after)
    return offset if MIN_CLOCK_OFFSET <= abs(offset) <= MAX_CLOCK_OFFSET else 0


def compute_clock_tolerance(offsets: Mapping[str, float], node: str) -> ClockTolerance:
    """Allow for a node's own offset, and for one that all other nodes share.

    Several nodes that agree suggest that this one gives the `Date`, and that its clock has jumped.
    """
    others = [offset for other, offset in offsets.items() if other != node]
    shared = others if len(others) > 1 else [0]
    own = offsets.get(node, 0)
    return ClockTolerance(lag=-min(0, own, max(shared)), lead=max(0, own, min(shared)))


def _parse_zone(name: str, response: NodeTime) -> tzinfo:
    """Return the time zone with this name.

    If Python lacks that zone, or any time zone database as on Windows without the package tzdata,
    fall back to the node's current UTC offset.
    """
    try:
        return ZoneInfo(name)
    except ZoneInfoNotFoundError, ValueError, OSError:
        utc = parse_int(response.get("time"))
        local = parse_int(response.get("localtime"))
        if utc is None or local is None:
            return UTC
        return timezone(timedelta(minutes=round((local - utc) / MINUTE)))
