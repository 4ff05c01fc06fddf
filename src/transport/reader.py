"""Proxmox as one call of a tool sees it, and what that call could not see."""

import time
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from threading import Lock
from typing import Any, NamedTuple, TypeVar

from ..models import ProxmoxError
from ..text.times import TimeFormatter
from .api import Api, wait_for_result
from .cache import Request
from .connection import parse_node_from_path
from .endpoint import DETAIL_TIMEOUT, LIST_TIMEOUT, Endpoint
from .endpoints import NODE_STATUS
from .gaps import Gap, describe_error
from .values import Row, parse_int
from .workers import WorkerPool

T = TypeVar("T")
GRACE_TIMEOUT = 1.0  # seconds for each question that a call begins when its time is over
MAX_THROTTLED_PER_NODE = (
    2  # questions about single machines at once: a node has three workers for all
)


class PendingRequest(NamedTuple):
    request: Request
    until: float  # when this call gives up, by this computer's clock


class ClusterReader:
    """Proxmox as one call of a tool sees it: from one address, and each path asked once.

    `ask` begins to ask, so that answers come at the same time. Whoever reads one waits for that
    alone, and what hangs keeps nothing else waiting. What cannot be read is in `unseen`.
    """

    def __init__(self, api: Api, seconds: float = LIST_TIMEOUT, url: str = "") -> None:
        """Take as many seconds. What is asked only then has AFTERWARDS each."""
        api.clean_up()
        self.api = api
        self.settings = api.settings
        self.nodes: dict[str, Row] = {}  # the rows of /nodes by name, none for a power action
        self.offline: set[str] = set()
        self.gaps: list[Gap] = []
        self._url = url or api.urls[0]  # whatever another call prefers meanwhile
        self._until = time.monotonic() + seconds
        self._asked: dict[tuple[str, object], PendingRequest] = {}
        self._missed: set[str] = set()  # paths that are in `unseen`
        self._asking = Lock()  # rules read in several threads
        self._few = defaultdict[str, WorkerPool](
            lambda: WorkerPool(MAX_THROTTLED_PER_NODE, idle_timeout=0)
        )

    @property
    def now(self) -> float:
        """The time by Proxmox's clock, in seconds since 1970."""
        return self.api.now

    @property
    def times(self) -> TimeFormatter:
        """The formatter for all times in this call's answer."""
        return TimeFormatter(self.now)

    def prefetch(self, *endpoints: Endpoint, nodes: Collection[str] = ()) -> None:
        """Begin to GET sources, those with {node} in their path from each of these nodes."""
        online = [node for node in nodes if node not in self.offline]
        for endpoint in sorted(endpoints, key=lambda endpoint: endpoint.cost):
            for node in online if "{node}" in endpoint.path else [""]:
                self._ask(endpoint.for_node(node))

    def _ask(self, endpoint: Endpoint) -> PendingRequest:
        """Ask for a path unless that was done. Whoever is first says how long to wait."""
        with self._asking:
            if endpoint.key not in self._asked:
                now = time.monotonic()
                few = (
                    self._few[parse_node_from_path(endpoint.path)]
                    if endpoint.throttle_per_node
                    else None
                )
                request = self.api.start_get(endpoint, self._url, few)
                until = min(now + endpoint.timeout, max(self._until, now + GRACE_TIMEOUT))
                self._asked[endpoint.key] = PendingRequest(request, until)
        return self._asked[endpoint.key]

    def fetch(self, endpoint: Endpoint, node: str = "") -> Any:
        """Return what a source tells, or the ProxmoxError instead of it.

        A node that is offline is not asked.
        """
        endpoint, node = endpoint.for_node(node), node or parse_node_from_path(endpoint.path)
        answer = self._wait(endpoint) if node not in self.offline else ProxmoxError("offline")
        if (
            endpoint.gap_label
            and isinstance(answer, ProxmoxError)
            and endpoint.path not in self._missed
        ):
            self._missed.add(endpoint.path)
            self.record_gap(endpoint.gap_label, answer, node)
        if isinstance(answer, ProxmoxError) and answer.lost:
            return self._ask(endpoint).request.known_problem or answer
        return answer

    def _wait(self, endpoint: Endpoint) -> Any:
        request, until = self._ask(endpoint)
        return wait_for_result(request.response, until - time.monotonic())

    def fetch_many(self, endpoints: Mapping[T, Endpoint]) -> dict[T, Any]:
        """GET many sources at once."""
        self.prefetch(*endpoints.values())
        return {key: self.fetch(endpoint) for key, endpoint in endpoints.items()}

    def fetch_dict(self, endpoint: Endpoint, node: str = "") -> dict[str, Any]:
        """Return the object that a source tells, an empty one if it fails."""
        answer = self.fetch(endpoint, node)
        return answer if isinstance(answer, dict) else {}

    def fetch_list(self, endpoint: Endpoint, node: str = "") -> list[Any]:
        """Return the rows that a source tells, or what is read from them, [] if it fails."""
        answer = self.fetch(endpoint, node)
        return answer if isinstance(answer, list) else []

    def fetch_error(self, endpoint: Endpoint, node: str = "") -> ProxmoxError | None:
        answer = self.fetch(endpoint, node)
        return answer if isinstance(answer, ProxmoxError) else None

    def fetch_node_rows(
        self, endpoint: Endpoint, nodes: Collection[str]
    ) -> Iterator[tuple[str, Row]]:
        """Yield each row that these nodes tell, with its node."""
        self.prefetch(endpoint, nodes=nodes)
        for node in nodes:
            for row in self.fetch_list(endpoint, node):
                yield node, row

    def invalidate(self, endpoint: Endpoint, node: str = "") -> None:
        """Ask for a source again in the next call: what it told may have been put right by then."""
        self.api.cache.invalidate(endpoint.for_node(node))

    def record_gap(self, what: str, why: ProxmoxError | str, node: str = "") -> None:
        """Note that something cannot be seen."""
        if isinstance(why, str):
            self.gaps.append(Gap(what, why, node))
        else:
            cure = why.advice if why.status >= 595 and not why.lost else ""
            self.gaps.append(Gap(what, describe_error(why), node, cure))

    def late_nodes(self) -> set[str]:
        """Return the nodes that have not answered all questions yet."""
        asked = list(self._asked.items())  # others may still add to it
        responses = ((path, question.request.response) for (path, _), question in asked)
        late = [path for path, response in responses if response.cancelled() or not response.done()]
        return set(map(parse_node_from_path, late))

    @property
    def online(self) -> list[str]:
        return sorted(self.nodes.keys() - self.offline)

    @property
    def reporting(self) -> set[str]:
        """The nodes that tell the cluster about themselves. What it has of others is old."""
        return {name for name, row in self.nodes.items() if row.get("status") == "online"}

    def resolve_node(self, name: str) -> str:
        """Return the node that somebody calls so. Raises ProxmoxError if there is none."""
        for node in self.nodes:
            if matches_node_name(node, name):
                return node
        raise unknown_node_error(name, self.nodes)

    def fetch_boot_time(self, node: str) -> float:
        """GET nodes/{node}/status: when it booted, in seconds since 1970, 0 if that is unknown.

        The cluster tells the old uptime for some seconds after a boot.
        """
        told = self.fetch_dict(replace(NODE_STATUS, gap_label="", timeout=DETAIL_TIMEOUT), node)
        uptime = parse_int(told.get("uptime", self.nodes.get(node, {}).get("uptime")))
        return self.now - uptime if uptime else 0


def matches_node_name(node: str, name: str) -> bool:
    """Compare a node with its name in any capitals, with or without the domain."""
    return node.lower() == name.partition(".")[0].lower()


def unknown_node_error(node: str, nodes: Iterable[str]) -> ProxmoxError:
    return ProxmoxError(f"There is no node {node}", f"The nodes are: {', '.join(sorted(nodes))}.")
