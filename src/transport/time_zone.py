"""Determine the cluster's time zone, which is the most common time zone among its nodes."""

from collections import Counter
from collections.abc import Mapping
from datetime import UTC, timedelta, timezone, tzinfo
from typing import NamedTuple, TypedDict
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from ..models import ProxmoxError
from ..text.sanitize import sanitize
from ..text.times import MINUTE
from .cache import Ttl
from .endpoint import DETAIL_TIMEOUT, Endpoint
from .values import Number, parse_int

UTC_NAMES = ("UTC", "Etc/UTC")


class NodeTime(TypedDict, total=False):
    """The response of nodes/{node}/time. `localtime` is `time` plus the node's UTC offset."""

    timezone: str
    time: Number
    localtime: Number


class ClusterZone(NamedTuple):
    """The time zone of a cluster, and the nodes that are set to a different one."""

    name: str
    zone: tzinfo
    other_zones: dict[str, str]  # by node


NODE_TIME: Endpoint[NodeTime] = Endpoint("nodes/{node}/time", "node clocks", DETAIL_TIMEOUT)
# Never requested: this endpoint is only a cache key. The combined result of all nodes is cached, so
# that a hung node delays only the first call.
CLUSTER_ZONE: Endpoint[ClusterZone] = Endpoint("time zone", cache_ttl=Ttl.TIME_ZONE)


def choose_time_zone(results: Mapping[str, NodeTime | ProxmoxError]) -> ClusterZone:
    """Choose the zone from each node's NODE_TIME. Raises ProxmoxError if no node reports one."""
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
    return ClusterZone(name, _parse_zone(name, response), other_zones)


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
