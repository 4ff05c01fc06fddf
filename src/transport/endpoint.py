"""A GET endpoint of the Proxmox VE API, with its timeout and cache policy."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import IntEnum
from typing import Any

LIST_TIMEOUT = 10.0
DETAIL_TIMEOUT = 3.0  # for responses that only add detail to an answer


class Cost(IntEnum):
    """How long a request can block one of the three pvedaemon workers of a node."""

    CHEAP = 0
    SLOW = 1  # seconds, if a storage is unreachable
    WAKES_DISKS = 2  # seconds, and sleeping disks spin up


@dataclass(frozen=True)
class Endpoint:
    """A path of the API, and how to read it. {node} in it stands for each node.

    `seconds` is how long to wait for it. What `read` makes of the response is cached for `keep`
    seconds. A caller that needs a fresher response sets `max_age`.
    """

    path: str
    gap_label: str = ""  # what is not seen without it
    timeout: float = LIST_TIMEOUT
    cache_ttl: float = 0.0
    max_age: float | None = None
    cost: Cost = Cost.CHEAP
    throttle_per_node: bool = (
        False  # about a single machine: a node gets only a few of these at once
    )
    parse: Callable[[Any], Any] = lambda answer: answer
    retry_on_500: bool = False  # it may fail while something moves: then it is asked once more
    shows_problem: Callable[[Any], bool] = lambda response: False  # see ResponseCache

    def for_node(self, node: str) -> "Endpoint":
        """Return the source of one node."""
        return replace(self, path=self.path.replace("{node}", node)) if node else self

    @property
    def key(self) -> tuple[str, object]:
        """What its answer is kept under: two sources may read one path in different ways."""
        return self.path, getattr(self.parse, "func", self.parse)
