"""A GET endpoint of the Proxmox VE API, with its timeout and cache policy."""

import math
from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import IntEnum
from functools import cached_property, lru_cache
from typing import Any

from .connection import parse_node_from_path
from .deadlines import LIST_TIMEOUT

type CacheKey = tuple[str, object]

DEFAULT_GAP_LABEL = "some details"
NO_GAP = None  # in place of a gap label
PROBE_TIMEOUT = 8.0  # for the requests that test a node; leaves time to confirm a timeout
DETAIL_TIMEOUT = 3.0  # for responses that only add detail to an answer


class Cost(IntEnum):
    """How slow a request can be. Each request occupies one of a node's three pvedaemon workers."""

    CHEAP = 0
    SLOW = 1  # seconds, if a storage is unreachable
    WAKES_DISKS = 2  # seconds, and sleeping disks spin up


@dataclass(frozen=True, eq=False)
class Endpoint[T]:
    """A GET endpoint whose parsed response has the type T.

    Attributes:
        path: The API path. `{node}` is a placeholder for a node's name.
        gap_label: The name to show under "Not checked" if the request fails. NO_GAP if the
            answer is complete without the response, or if the caller reports the failure.
        timeout: Seconds to wait for the response.
        cache_ttl: Seconds for which later tool calls may reuse the parsed response. Of a query to
            a guest agent, they reuse only the error that the agent is silent.
        is_cached_only_if_late: Reuse only a response that is pending, or took over `timeout`.
        max_age: The maximum age of a cached response, if cache_ttl is too long for this caller.
        cost: Slow requests are sent after the cheap ones.
        throttle_per_node: Send only a few such requests to a node at a time.
        retry_on_500: Send the request once more after an HTTP 500.
        parse: Converts the JSON data. It runs in the worker thread, before caching.
        shows_problem: Tests whether a response shows a problem. Such a response is not reused.
        shows_lasting_problem: The same for a problem that need not be checked at every call. Such
            a response is reused. Both kinds stand in for a later one that is lost or withheld.
        may_stand_in: False if the problems can wait, so that an old response never stands in.
        slow_after: For a response that shows a problem, returns a number of seconds. The response
            is reused for a while if it took longer.
        follow_up: Called with the Api, the node and each new response, before it is parsed. It can
            start requests that may be sent only together with this one.
    """

    path: str
    gap_label: str | None = DEFAULT_GAP_LABEL
    timeout: float = LIST_TIMEOUT
    cache_ttl: float = 0.0
    is_cached_only_if_late: bool = False
    max_age: float | None = None
    cost: Cost = Cost.CHEAP
    throttle_per_node: bool = False
    retry_on_500: bool = False
    parse: Callable[[Any], T] = lambda data: data
    shows_problem: Callable[[Any], bool] = lambda response: False
    shows_lasting_problem: Callable[[Any], bool] = lambda response: False
    may_stand_in: bool = True
    slow_after: Callable[[Any], float] = lambda response: math.inf
    follow_up: Callable[[Any, str, Any], None] | None = None

    def for_node(self, node: str) -> Endpoint[T]:
        """Return the endpoint with the node's name filled in."""
        return _fill_in_node(self, node) if node and "{node}" in self.path else self

    @cached_property
    def node(self) -> str:
        """The node in the path, or "" for a cluster-wide path."""
        return parse_node_from_path(self.path)

    @cached_property
    def key(self) -> CacheKey:
        """The cache key. It includes the parser, since two endpoints may share a path."""
        return self.path, getattr(self.parse, "func", self.parse)


@lru_cache(maxsize=1024)  # a call needs hundreds of these, and `replace` is slow
def _fill_in_node[T](endpoint: Endpoint[T], node: str) -> Endpoint[T]:
    return replace(endpoint, path=endpoint.path.replace("{node}", node))
