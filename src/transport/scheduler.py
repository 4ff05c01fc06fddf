"""Keep cheap requests from queueing behind a slow one on the same node.

A pvedaemon worker accepts all waiting connections, then serves them one after the other
(`accept_connections` in pve-http-server). A cheap request that arrives together with a slow one can
therefore time out, and make a healthy node look dead.

A busy worker accepts no more connections. The scheduler therefore only has to ensure that no cheap
request arrives at the same moment as a slow one.
"""

import time
from collections.abc import Callable
from concurrent.futures import Future, wait
from dataclasses import dataclass
from threading import Lock
from typing import Any

from .endpoint import Cost, Endpoint
from .workers import WorkerPool

# After this time, a pvedaemon worker has accepted a request, even if it has not responded yet.
WORKER_ACCEPT_SECONDS = 0.4
MAX_SLOW_REQUEST_DELAY = 1.0  # so that a steady stream of cheap requests cannot hold up a slow one
POLL_INTERVAL = 0.05
PAUSE_AFTER_SLOW_REQUEST = 0.1  # seconds for the slow request to reach a pvedaemon worker


@dataclass(eq=False)
class _ScheduledRequest:
    node: str  # "" for a cluster-wide path, which the node that we connect to serves
    cost: Cost
    sent: float | None = None

    @property
    def age(self) -> float:
        """Seconds since the request was sent, or 0 if it has not been sent yet."""
        return 0 if self.sent is None else time.monotonic() - self.sent

    def shares_node_with(self, other: _ScheduledRequest) -> bool:
        return self.node == other.node or not self.node or not other.node


_Futures = dict[_ScheduledRequest, Future[Any]]


class Scheduler:
    """Send requests in the background. On each node, cheap requests go before slow ones."""

    def __init__(self) -> None:
        self._futures: dict[Cost, _Futures] = {cost: {} for cost in Cost}
        self._lock = Lock()

    def submit[T](
        self,
        thread_pool: WorkerPool,
        endpoint: Endpoint[Any],
        send: Callable[[], T],
        prepare: Callable[[], None] | None = None,
    ) -> Future[T]:
        """Call `send` in a worker thread, after any delay that the request's cost requires.

        `prepare` runs before that delay, and may wait for other responses.
        """
        request = _ScheduledRequest(endpoint.node, endpoint.cost)
        future = thread_pool.submit(self._wait_and_send, request, send, prepare)
        with self._lock:
            self._futures[request.cost][request] = future
        return future

    def discard_finished(self) -> None:
        """Stop tracking the requests that have finished."""
        with self._lock:
            for cost, futures in self._futures.items():
                self._futures[cost] = {r: f for r, f in futures.items() if not f.done()}

    def _wait_and_send[T](
        self, request: _ScheduledRequest, send: Callable[[], T], prepare: Callable[[], None] | None
    ) -> T:
        if prepare:
            prepare()
        if request.cost is not Cost.CHEAP:
            self._wait_for_cheaper_requests(request)
        self._pause_after_slow_request(request)
        request.sent = time.monotonic()
        return send()

    def _wait_for_cheaper_requests(self, request: _ScheduledRequest) -> None:
        """Wait a limited time for the node to accept all requests that have a lower cost."""
        deadline = time.monotonic() + MAX_SLOW_REQUEST_DELAY
        cheaper = [cost for cost in Cost if cost < request.cost]
        while (remaining := deadline - time.monotonic()) > 0:
            pending = self._find_competing_requests(request, cheaper)
            recent = [
                future for other, future in pending.items() if other.age < WORKER_ACCEPT_SECONDS
            ]
            if not recent:
                return
            wait(recent, min(remaining, POLL_INTERVAL))

    def _pause_after_slow_request(self, request: _ScheduledRequest) -> None:
        """Pause briefly if a slow request was just sent to the same node."""
        pending = self._find_competing_requests(request, [Cost.SLOW, Cost.WAKES_DISKS])
        for other, future in pending.items():
            if other.sent is not None and 0 <= other.age < PAUSE_AFTER_SLOW_REQUEST:
                wait([future], PAUSE_AFTER_SLOW_REQUEST - other.age)

    def _find_competing_requests(self, request: _ScheduledRequest, costs: list[Cost]) -> _Futures:
        """Return the unfinished requests to the same node whose cost is in `costs`."""
        with self._lock:
            return {
                other: future
                for cost in costs
                for other, future in self._futures[cost].items()
                if other.shares_node_with(request) and not future.done()
            }
