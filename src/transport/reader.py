"""Proxmox as one call of a tool sees it, and what that call could not see."""

import time
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from threading import Lock
from typing import Any, NamedTuple, TypeVar

from ..models import ProxmoxError
from .api import Api, wait_for
from .cache import Request
from .connection import node_in
from .endpoint import DETAIL_TIMEOUT, LIST_TIMEOUT, Source
from .endpoints import LIVE
from .gaps import Unseen, why_not_seen
from .values import Row, integer
from .workers import WorkerPool

T = TypeVar("T")
AFTERWARDS = 1.0  # seconds for each question that a call begins when its time is over
MAX_PER_NODE = 2  # questions about single machines at once: a node has three workers for all


class Question(NamedTuple):
    request: Request
    until: float  # when this call gives up, by this computer's clock


class View:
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
        self.unseen: list[Unseen] = []
        self._url = url or api.urls[0]  # whatever another call prefers meanwhile
        self._until = time.monotonic() + seconds
        self._asked: dict[tuple[str, object], Question] = {}
        self._missed: set[str] = set()  # paths that are in `unseen`
        self._asking = Lock()  # rules read in several threads
        self._few = defaultdict[str, WorkerPool](lambda: WorkerPool(MAX_PER_NODE, idle_timeout=0))

    @property
    def now(self) -> float:
        """The time by Proxmox's clock, in seconds since 1970."""
        return self.api.now

    def ask(self, *sources: Source, nodes: Collection[str] = ()) -> None:
        """Begin to GET sources, those with {node} in their path from each of these nodes."""
        online = [node for node in nodes if node not in self.offline]
        for source in sorted(sources, key=lambda source: source.cost):
            for node in online if "{node}" in source.path else [""]:
                self._ask(source.of(node))

    def _ask(self, source: Source) -> Question:
        """Ask for a path unless that was done. Whoever is first says how long to wait."""
        with self._asking:
            if source.key not in self._asked:
                now = time.monotonic()
                few = self._few[node_in(source.path)] if source.is_single else None
                request = self.api.ask(source, self._url, few)
                until = min(now + source.seconds, max(self._until, now + AFTERWARDS))
                self._asked[source.key] = Question(request, until)
        return self._asked[source.key]

    def answer(self, source: Source, node: str = "") -> Any:
        """Return what a source tells, or the ProxmoxError instead of it.

        A node that is offline is not asked.
        """
        source, node = source.of(node), node or node_in(source.path)
        answer = self._wait(source) if node not in self.offline else ProxmoxError("offline")
        if source.tells and isinstance(answer, ProxmoxError) and source.path not in self._missed:
            self._missed.add(source.path)
            self.miss(source.tells, answer, node)
        if isinstance(answer, ProxmoxError) and answer.lost:
            return self._ask(source).request.known_problem or answer
        return answer

    def _wait(self, source: Source) -> Any:
        request, until = self._ask(source)
        return wait_for(request.response, until - time.monotonic())

    def read(self, sources: Mapping[T, Source]) -> dict[T, Any]:
        """GET many sources at once."""
        self.ask(*sources.values())
        return {key: self.answer(source) for key, source in sources.items()}

    def row(self, source: Source, node: str = "") -> dict[str, Any]:
        """Return the object that a source tells, an empty one if it fails."""
        answer = self.answer(source, node)
        return answer if isinstance(answer, dict) else {}

    def rows(self, source: Source, node: str = "") -> list[Any]:
        """Return the rows that a source tells, or what is read from them, [] if it fails."""
        answer = self.answer(source, node)
        return answer if isinstance(answer, list) else []

    def error(self, source: Source, node: str = "") -> ProxmoxError | None:
        answer = self.answer(source, node)
        return answer if isinstance(answer, ProxmoxError) else None

    def node_rows(self, source: Source, nodes: Collection[str]) -> Iterator[tuple[str, Row]]:
        """Yield each row that these nodes tell, with its node."""
        self.ask(source, nodes=nodes)
        for node in nodes:
            for row in self.rows(source, node):
                yield node, row

    def forget(self, source: Source, node: str = "") -> None:
        """Ask for a source again in the next call: what it told may have been put right by then."""
        self.api.cache.invalidate(source.of(node))

    def miss(self, what: str, why: ProxmoxError | str, node: str = "") -> None:
        """Note that something cannot be seen."""
        if isinstance(why, str):
            self.unseen.append(Unseen(what, why, node))
        else:
            cure = why.advice if why.status >= 595 and not why.lost else ""
            self.unseen.append(Unseen(what, why_not_seen(why), node, cure))

    def find_late(self) -> set[str]:
        """Return the nodes that have not answered all questions yet."""
        asked = list(self._asked.items())  # others may still add to it
        responses = ((path, question.request.response) for (path, _), question in asked)
        late = [path for path, response in responses if response.cancelled() or not response.done()]
        return set(map(node_in, late))

    @property
    def online(self) -> list[str]:
        return sorted(self.nodes.keys() - self.offline)

    @property
    def reporting(self) -> set[str]:
        """The nodes that tell the cluster about themselves. What it has of others is old."""
        return {name for name, row in self.nodes.items() if row.get("status") == "online"}

    def find_node(self, name: str) -> str:
        """Return the node that somebody calls so. Raises ProxmoxError if there is none."""
        for node in self.nodes:
            if is_node(node, name):
                return node
        raise unknown_node(name, self.nodes)

    def find_boot(self, node: str) -> float:
        """GET nodes/{node}/status: when it booted, in seconds since 1970, 0 if that is unknown.

        The cluster tells the old uptime for some seconds after a boot.
        """
        told = self.row(replace(LIVE, tells="", seconds=DETAIL_TIMEOUT), node)
        uptime = integer(told.get("uptime", self.nodes.get(node, {}).get("uptime")))
        return self.now - uptime if uptime else 0


def is_node(node: str, name: str) -> bool:
    """Compare a node with its name in any capitals, with or without the domain."""
    return node.lower() == name.partition(".")[0].lower()


def unknown_node(node: str, nodes: Iterable[str]) -> ProxmoxError:
    return ProxmoxError(f"There is no node {node}", f"The nodes are: {', '.join(sorted(nodes))}.")
