"""A GET endpoint of the Proxmox VE API, with its timeout and cache policy."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import IntEnum
from typing import Any, Generic, Self, TypeVar

T_co = TypeVar("T_co", covariant=True)
CacheKey = tuple[str, object]

LIST_TIMEOUT = 10.0
BULK_TIMEOUT = 25.0  # for a list with a period or with `details`, which sends many more requests
DETAIL_TIMEOUT = 3.0  # for responses that only add detail to an answer


class Cost(IntEnum):
    """How long a request can block one of the three pvedaemon workers of a node."""

    CHEAP = 0
    SLOW = 1  # seconds, if a storage is unreachable
    WAKES_DISKS = 2  # seconds, and sleeping disks spin up


@dataclass(frozen=True)
class Endpoint(Generic[T_co]):
    """A GET endpoint whose parsed response has the type T.

    Attributes:
        path: The API path. `{node}` is a placeholder for a node's name.
        gap_label: What to list as not checked if the request fails. Empty means do not list it.
        timeout: Seconds to wait for the response.
        cache_ttl: Seconds for which later calls may reuse the parsed response.
        max_age: A lower age limit, for a caller that needs a fresher response.
        cost: Slow requests are sent after the cheap ones.
        throttle_per_node: Send only a few such requests to a node at a time.
        retry_on_500: Send the request once more after an HTTP 500.
        parse: Converts the JSON data. It runs in the worker thread, before caching.
        shows_problem: Whether a response shows a problem. See ResponseCache for the effect.
    """

    path: str
    gap_label: str = ""
    timeout: float = LIST_TIMEOUT
    cache_ttl: float = 0.0
    max_age: float | None = None
    cost: Cost = Cost.CHEAP
    throttle_per_node: bool = False
    retry_on_500: bool = False
    parse: Callable[[Any], T_co] = lambda data: data
    shows_problem: Callable[[Any], bool] = lambda response: False

    def for_node(self, node: str) -> Self:
        """Return the endpoint with the node's name filled in."""
        return replace(self, path=self.path.replace("{node}", node)) if node else self

    @property
    def key(self) -> CacheKey:
        """The cache key. It includes the parser, since two endpoints may share a path."""
        return self.path, getattr(self.parse, "func", self.parse)
