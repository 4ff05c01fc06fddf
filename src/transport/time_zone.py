"""Determine the cluster's time zone, which is the most common time zone among its nodes."""

import time
from collections import Counter
from collections.abc import Collection
from concurrent.futures import Future
from datetime import UTC, timedelta, timezone, tzinfo
from functools import partial
from typing import NamedTuple, TypedDict
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from ..models import ProxmoxError
from ..text.sanitize import sanitize
from ..text.times import MINUTE
from .api import Api, wait_for_result
from .cache import Ttl
from .endpoint import DETAIL_TIMEOUT, Endpoint
from .endpoints import NODES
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


def request_time_zone(api: Api, url: str, nodes: Collection[str]) -> Future[ClusterZone]:
    """Start to look up the time zone in the background, unless the result is cached.

    If `nodes` is empty, all online nodes are queried.
    """
    start = partial(api.submit, _fetch_zone, api, url, nodes)
    return api.cache.get_or_send_request(CLUSTER_ZONE, url, start).response


def _fetch_zone(api: Api, url: str, nodes: Collection[str]) -> ClusterZone:
    """Query the nodes concurrently. Raises ProxmoxError if none of them reports its zone."""
    deadline = time.monotonic() + NODE_TIME.timeout
    if not nodes:
        rows = wait_for_result(api.start_get(NODES, url).response, NODE_TIME.timeout)
        if isinstance(rows, ProxmoxError):
            raise rows
        nodes = [row["node"] for row in rows if row.get("status") != "offline"]
    requests = {node: api.start_get(NODE_TIME.for_node(node), url) for node in sorted(nodes)}
    responses: dict[str, NodeTime] = {}
    errors = []
    for node, request in requests.items():
        result = wait_for_result(request.response, deadline - time.monotonic())
        if isinstance(result, ProxmoxError):
            errors.append(result)
        elif isinstance(result, dict) and result.get("timezone"):
            responses[node] = request.response.result()
    if not responses:
        raise errors[0] if errors else ProxmoxError("no node reports its time zone")
    names = {node: sanitize(response["timezone"], 60) for node, response in responses.items()}
    # A node that is on UTC while others have a local zone was probably never configured.
    local_names = [name for name in names.values() if name not in UTC_NAMES]
    name = Counter(local_names or names.values()).most_common(1)[0][0]
    response = next(responses[node] for node in names if names[node] == name)
    other_zones = {node: other for node, other in names.items() if other != name}
    return ClusterZone(name, _parse_zone(name, response), other_zones)


def _parse_zone(name: str, response: NodeTime) -> tzinfo:
    """Return the time zone with this name.

    Without a time zone database, as on Windows, fall back to the node's current UTC offset.
    """
    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError):
        utc, local = parse_int(response.get("time")), parse_int(response.get("localtime"))
        if utc is None or local is None:
            return UTC
        return timezone(timedelta(minutes=round((local - utc) / MINUTE)))
