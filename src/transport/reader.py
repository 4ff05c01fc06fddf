"""Read access to the cluster for the duration of one tool call."""

import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from concurrent.futures import Future
from dataclasses import replace
from datetime import UTC
from functools import partial
from threading import TIMEOUT_MAX, RLock
from typing import Any, NamedTuple, cast

from ..models import ProxmoxError
from ..text.times import TimeFormatter
from .api import Api, wait_for_all, wait_for_result
from .cache import Request, is_answered
from .deadlines import LIST_TIMEOUT, LONGER_LIST_TIMEOUT
from .endpoint import DETAIL_TIMEOUT, NO_GAP, CacheKey, Cost, Endpoint
from .endpoints import CLUSTER_STATUS, NODE_STATUS, NODES, PERMISSIONS, ResourceRow
from .errors import (
    CallCancelledError,
    OutOfTimeError,
    build_timeout_error,
    is_timeout,
    is_unanswered,
    is_unforwarded,
)
from .gaps import DISK_QUERY_ADVICE, STILL_BEING_READ, GapLog
from .permissions import has_privilege
from .pvestatd import Pvestatd
from .throttle import LOCALLY_SERVED_RRD_PATH, Throttle
from .time_zone import (
    CLUSTER_ZONE,
    NODE_TIME,
    ClockTolerance,
    ClusterZone,
    choose_time_zone,
    compute_clock_tolerance,
)
from .values import parse_bool, parse_int

GRACE_TIMEOUT = 1.0  # seconds for a request that starts near or after the call's deadline
MAX_OVERRUN = 3.0  # seconds during which such requests are sent; a loop would add up its graces
OUT_OF_TIME = "not requested, because this call had used up its time"
OPTIONAL_NODE_STATUS = replace(NODE_STATUS, gap_label=NO_GAP, timeout=DETAIL_TIMEOUT)


class PendingRequest(NamedTuple):
    """A request, and the monotonic times at which the tool call starts and stops waiting for it."""

    request: Request
    start: float
    deadline: float
    timeout: float  # of the endpoint that started the request


class ClusterReader:
    """Fetches the API responses for one tool call.

    All requests go to the same URL and share one deadline. Each path is requested only once. A
    storage list that has waited for a scan of LVM gets that time back, up to LONGER_LIST_TIMEOUT.
    Late requests get a short grace, so that one hung node does not cost the facts about the others.

    `prefetch` starts requests in the background. Each `fetch` waits only for the response that it
    needs, so a hung request delays nothing else. The reader is thread-safe.

    Attributes:
        nodes: The rows of /nodes by name. Filled in by `fetch_nodes`, otherwise empty.
        offline: The nodes that the cluster reports as offline. They are never queried.
        throttle: The queues that keep this tool call from overloading a node.
        gaps: The items that could not be checked.
        timeouts: Each node's first unanswered `fetch`, even an optional one. A 595 does not count.
    """

    def __init__(self, api: Api, timeout: float | None = None) -> None:
        """Set the deadline `timeout` seconds from now, by default that of a list or an action."""
        if timeout is None:
            timeout = api.deadline - time.monotonic() if api.is_power_action else LIST_TIMEOUT
        api.clean_up()
        self.api = api
        self.settings = api.settings
        self.nodes: dict[str, ResourceRow] = {}
        self.offline: set[str] = set()
        self.gaps = GapLog()
        self.throttle = Throttle()
        self.timeouts: dict[str, ProxmoxError] = {}
        self._start = time.monotonic()
        self._deadline = self._start + timeout
        self._overrun_start = 0.0  # set by the first request that needs a grace
        self._derived: dict[object, Any] = {}
        self._now: float | None = None
        self._time_zone: Future[ClusterZone] | None = None
        self._requests: dict[CacheKey, PendingRequest] = {}
        self._first_results: dict[CacheKey, Any] = {}  # of the requests with a known problem
        self._lock = RLock()  # a request at the gate starts other requests

    def with_timeout(self, timeout: float) -> ClusterReader:
        """Return a reader that uses the same queues, but has its own deadline and gaps."""
        reader = ClusterReader(self.api, timeout)
        reader.throttle = self.throttle
        reader._lock = self._lock  # the throttle is not thread-safe
        return reader

    @property
    def now(self) -> float:
        """Proxmox's time in seconds since 1970. The value is constant during a tool call."""
        if self._now is not None:  # a large overview asks thousands of times
            return self._now
        with self._lock:
            if self._now is None:
                self._now = self.api.now
            return self._now

    @property
    def elapsed(self) -> float:
        """Seconds since the reader was created."""
        return time.monotonic() - self._start

    @property
    def is_out_of_time(self) -> bool:
        """Whether waiting for a new request could exceed the call's deadline."""
        return time.monotonic() + GRACE_TIMEOUT > self._deadline

    def fetch_time_formatter(self) -> TimeFormatter:
        """Return a TimeFormatter for the cluster's time zone, or for UTC if the zone is unknown."""
        zone = self.fetch_time_zone()
        return TimeFormatter(self.now, UTC if isinstance(zone, ProxmoxError) else zone.zone)

    @property
    def online(self) -> list[str]:
        """The nodes that are not offline, sorted by name."""
        return sorted(self.nodes.keys() - self.offline)

    @property
    def reporting(self) -> set[str]:
        """The nodes whose pvestatd is sending status updates. Data about other nodes is stale."""
        return {name for name, row in self.nodes.items() if row.get("status") == "online"}

    @property
    def pvestatd(self) -> Pvestatd:
        return Pvestatd(self.peek, self._start)

    def fetch_nodes(self) -> list[str]:
        """Fill in `nodes` and `offline`, and return `online`. Raises ProxmoxError on failure."""
        if error := self.fetch_error(NODES):
            raise error
        self.nodes = {str(row["node"]): row for row in self.fetch_list(NODES)}
        self.offline = {name for name, row in self.nodes.items() if row.get("status") == "offline"}
        return self.online

    def resolve_node(self, name: str) -> str:
        """Return the exact node name for a user's input. Raises ProxmoxError if none matches."""
        for node in self.nodes:
            if matches_node_name(node, name):
                return node
        raise build_unknown_node_error(name, self.nodes)

    def prefetch(self, *endpoints: Endpoint[Any], nodes: Collection[str] = ()) -> None:
        """Start requests in the background. A path with {node} is requested from each node."""
        for endpoint in sorted(endpoints, key=lambda endpoint: endpoint.cost):
            for node in nodes if "{node}" in endpoint.path else [""]:
                if not self._needs_offline_node(node_endpoint := endpoint.for_node(node)):
                    self._start_request(node_endpoint)

    def fetch[T](self, endpoint: Endpoint[T], node: str = "") -> T | ProxmoxError:
        """Return the parsed response, or the error if the request fails.

        Unless the endpoint is optional, a failure is also recorded as an unchecked item.
        """
        endpoint, node = endpoint.for_node(node), node or endpoint.node
        result = self.fetch_unrecorded(endpoint)
        if not isinstance(result, ProxmoxError):
            return result
        if not is_unanswered(result):
            self._record_gap(endpoint, result, node)
            return result
        request, _, _, timeout = self._start_request(endpoint)
        # Proxmox runs smartctl on each disk in turn, which often takes longer than a short wait.
        has_failed = request.response.done() and not is_answered(request.response)
        is_being_read = endpoint.cost is Cost.WAKES_DISKS and not has_failed
        if is_being_read and timeout < LIST_TIMEOUT and endpoint.gap_label is not NO_GAP:
            self.gaps.add(endpoint.gap_label, STILL_BEING_READ, node)
        else:
            self._record_gap(endpoint, result, node)
            if not is_unforwarded(result):
                self.timeouts.setdefault(node, result)
        # A missing response must not hide a problem that the previous one reported.
        if request.known_problem and endpoint.gap_label is not NO_GAP:
            self.gaps.mark_outdated(endpoint.gap_label, node, request.get_age(is_stand_in=True))
        return request.known_problem or result

    def fetch_unrecorded[T](self, endpoint: Endpoint[T], node: str = "") -> T | ProxmoxError:
        """Like `fetch`, but a failure is added neither to `gaps` nor to `timeouts`."""
        endpoint = endpoint.for_node(node)
        is_offline = self._needs_offline_node(endpoint)
        return ProxmoxError("offline") if is_offline else self._wait_for_response(endpoint)

    def peek[T](
        self, endpoint: Endpoint[T], node: str = "", timeout: float = DETAIL_TIMEOUT
    ) -> T | None:
        """Return a response, or None if the request fails or takes longer than `timeout`.

        This records no gap, and does not shorten the time for which `fetch` waits.
        """
        endpoint = endpoint.for_node(node)
        if self._needs_offline_node(endpoint):
            return None
        request, start, deadline, _ = pending = self._start_request(endpoint)
        response = request.response
        if not response.done():
            wait_for_all([response], max(min(start + timeout, deadline) - time.monotonic(), 0))
        if self._discard_if_cancelled_by_other(endpoint, pending):
            return self.peek(endpoint, timeout=timeout)
        return cast(T, response.result()) if is_answered(response) else None

    def derive[T](self, build: Callable[[ClusterReader], T]) -> T:
        """Return what `build` makes of the responses. All parts of a call get its first result."""
        if build not in self._derived:
            self._derived.setdefault(build, build(self))
        return cast(T, self._derived[build])

    def restart_timeouts(self) -> None:
        """Give the requests back the time that they have waited, within the call's deadline."""
        with self._lock:
            now = time.monotonic()
            for key, (request, _, _, timeout) in self._requests.items():
                deadline = self._choose_deadline(now, timeout)
                self._requests[key] = PendingRequest(request, now, deadline, timeout)

    def has_requested(self, endpoint: Endpoint[Any], node: str = "") -> bool:
        return endpoint.for_node(node).key in self._requests

    def mark_outdated(self, endpoint: Endpoint[Any], node: str) -> None:
        """Let an endpoint's gap, if it has one, say that `get_cached_response` stands in."""
        if endpoint.gap_label is not NO_GAP:
            age = self.api.cache.get_response_age(endpoint.for_node(node))
            self.gaps.mark_outdated(endpoint.gap_label, node, age)

    def _record_gap(self, endpoint: Endpoint[Any], error: ProxmoxError, node: str) -> None:
        if endpoint.gap_label is not NO_GAP:
            is_cached = endpoint.cost is Cost.WAKES_DISKS and is_timeout(error)
            self.gaps.add(endpoint.gap_label, error, node, DISK_QUERY_ADVICE if is_cached else "")

    def fetch_many[K, T](self, endpoints: Mapping[K, Endpoint[T]]) -> dict[K, T | ProxmoxError]:
        """Fetch several endpoints concurrently, and return the results under the same keys."""
        self.prefetch(*endpoints.values())
        return {key: self.fetch(endpoint) for key, endpoint in endpoints.items()}

    def fetch_dict[D: Mapping[str, object]](self, endpoint: Endpoint[D], node: str = "") -> D:
        """Fetch an endpoint that returns a JSON object. Return {} if the request fails."""
        result = self.fetch(endpoint, node)
        return cast(D, result if isinstance(result, dict) else {})

    def fetch_list[T](self, endpoint: Endpoint[list[T]], node: str = "") -> list[T]:
        """Fetch an endpoint that returns a JSON array. Return [] if the request fails."""
        result = self.fetch(endpoint, node)
        return result if isinstance(result, list) else []

    def fetch_error(self, endpoint: Endpoint[Any], node: str = "") -> ProxmoxError | None:
        """Return the error if the request fails, otherwise None."""
        result = self.fetch(endpoint, node)
        return result if isinstance(result, ProxmoxError) else None

    def fetch_node_rows[T](
        self, endpoint: Endpoint[list[T]], nodes: Collection[str]
    ) -> Iterator[tuple[str, T]]:
        """Query several nodes concurrently, and yield each row with the name of its node."""
        self.prefetch(endpoint, nodes=nodes)
        for node in nodes:
            for row in self.fetch_list(endpoint, node):
                yield node, row

    def fetch_boot_time(self, node: str) -> float:
        """Return when a node booted, in seconds since 1970, or 0 if that is unknown.

        The uptime comes from nodes/{node}/status if possible, because /nodes still reports the old
        uptime for 15 s after a boot.
        """
        status = self.fetch_dict(OPTIONAL_NODE_STATUS, node)
        uptime = parse_int(status.get("uptime", self.nodes.get(node, {}).get("uptime")))
        return self.now - uptime if uptime else 0

    def fetch_earliest_boot_time(self, node: str) -> float:
        """Return the boot time minus the clock's lag, so that no task of this boot precedes it."""
        boot_time = self.fetch_boot_time(node)
        return boot_time and boot_time - self.fetch_clock_tolerance(node).lag

    def fetch_serving_node(self) -> str:
        """Return the node that we connect to, or "" if that is unknown."""
        rows = self.fetch_list(CLUSTER_STATUS)
        return next((row["name"] for row in rows if parse_bool(row.get("local"))), "")

    def probe_lacks_privilege(self, path: str, privilege: str) -> bool:
        """Whether the token is known to lack a privilege, so that Proxmox silently omits rows."""
        permissions = self.fetch(PERMISSIONS)
        return isinstance(permissions, dict) and not has_privilege(permissions, path, privilege)

    def prefetch_time_zone(self) -> Future[ClusterZone]:
        """Start the lookup of the cluster's time zone in the background, once per tool call."""
        with self._lock:
            if self._time_zone is None:
                # Other calls share the lookup, so it must outlive this call's cancellation. A
                # separate reader adds no gaps to this call.
                reader = ClusterReader(self.api.with_cancellation(None), NODE_TIME.timeout)
                start = partial(self.api.submit, reader._look_up_time_zone, self.online)
                request = self.api.cache.get_or_send_request(CLUSTER_ZONE, self.api.url, start)
                self._time_zone = request.response
            return self._time_zone

    def _look_up_time_zone(self, nodes: list[str]) -> ClusterZone:
        """Query these nodes, or all online nodes if the list is empty."""
        endpoints = {node: NODE_TIME.for_node(node) for node in nodes or self.fetch_nodes()}
        before = self.api.now
        responses = self.fetch_many(endpoints)
        return choose_time_zone(responses, before, self.api.now)

    def fetch_time_zone(self) -> ClusterZone | ProxmoxError:
        """Return the cluster's time zone, or the error if the lookup fails."""
        timeout = min(DETAIL_TIMEOUT + GRACE_TIMEOUT, self.api.deadline - time.monotonic())
        return wait_for_result(self.prefetch_time_zone(), timeout)

    def fetch_clock_offsets(self) -> Mapping[str, float]:
        """Return the known offsets of the nodes' clocks. Only a list has them.

        They come with the time zone, which `open_reader` looks up, and never cost a request.
        """
        if self.api.is_power_action or self._time_zone is None:
            return {}
        zone = self.derive(ClusterReader.fetch_time_zone)
        return {} if isinstance(zone, ProxmoxError) else zone.clock_offsets

    def fetch_clock_tolerance(self, node: str) -> ClockTolerance:
        return compute_clock_tolerance(self.fetch_clock_offsets(), node)

    def get_cache_age(self, endpoint: Endpoint[Any], node: str = "") -> float | None:
        """Return the age of a response from the cache, in seconds. Otherwise return None.

        A request that is pending or has failed has no response, and so no age.
        """
        request = self._start_request(endpoint.for_node(node)).request
        return request.cache_age if is_answered(request.response) else None

    def get_response_time(self, endpoint: Endpoint[Any], node: str = "") -> float:
        """Return the time that a fetched response is from. One that stands in can be days old."""
        endpoint = endpoint.for_node(node)
        is_stand_in = isinstance(self._first_results.get(endpoint.key), ProxmoxError)
        return self.now - self._start_request(endpoint).request.get_age(is_stand_in)

    def shares_earlier_request(self, endpoint: Endpoint[Any], node: str = "") -> bool:
        """Whether an earlier call has sent this request, even if it is still pending."""
        return self._start_request(endpoint.for_node(node)).request.cache_age is not None

    def get_cached_response[T](self, endpoint: Endpoint[T], node: str = "") -> T | None:
        """Return a response from the cache, or None. This never sends a request."""
        return cast(T | None, self.api.cache.get_response(endpoint.for_node(node)))

    def invalidate(self, endpoint: Endpoint[Any], node: str = "") -> None:
        """Remove an endpoint's cached response, so that the next tool call sends a new request."""
        self.api.cache.invalidate(endpoint.for_node(node))

    def _needs_offline_node(self, endpoint: Endpoint[Any]) -> bool:
        """Whether only an offline node could answer. pveproxy would wait for it for up to 30 s."""
        return endpoint.node in self.offline and not LOCALLY_SERVED_RRD_PATH.match(endpoint.path)

    def _start_request(self, endpoint: Endpoint[Any]) -> PendingRequest:
        """Start a request, or return the existing one if this reader has already started it.

        An existing request keeps its original deadline.
        """
        with self._lock:
            if endpoint.key not in self._requests:
                now = time.monotonic()
                thread_pool, timeout = self.throttle.choose_thread_pool_and_timeout(endpoint)
                deadline = self._choose_deadline(now, timeout)
                if self.is_out_of_time and not self._overrun_start:
                    self._overrun_start = max(now, self._deadline)
                if not self._overrun_start or now < self._overrun_start + MAX_OVERRUN:
                    request = self.api.start_get(endpoint, thread_pool, self.pvestatd, deadline)
                else:
                    request = self.api.cache.get_or_send_request(endpoint, self.api.url, _give_up)
                self._requests[endpoint.key] = PendingRequest(request, now, deadline, timeout)
            return self._requests[endpoint.key]

    def _choose_deadline(self, now: float, timeout: float) -> float:
        return min(now + timeout, max(self._deadline, now + GRACE_TIMEOUT), self.api.deadline)

    def _wait_for_response[T](self, endpoint: Endpoint[T]) -> T | ProxmoxError:
        pending = self._start_request(endpoint)
        response = pending.request.response
        deadline = pending.deadline
        if not response.done():
            wait_for_all([response], max(deadline - time.monotonic(), 0))
            # A list that has waited for a scan still needs its time, as to find that a NAS is off.
            sent = self.api.gate.find_start_after_scan(endpoint.path)
            if pending.start < sent < deadline:
                latest = min(self._start + LONGER_LIST_TIMEOUT, self.api.deadline)
                deadline = max(deadline, min(deadline + sent - pending.start, latest))
                if deadline > self._deadline:  # the requests that follow the list need a grace too
                    self._overrun_start = max(self._overrun_start, deadline)
        result: T | ProxmoxError = wait_for_result(response, deadline - time.monotonic())
        is_unsent = isinstance(result, CallCancelledError)
        if is_unsent and self._discard_if_cancelled_by_other(endpoint, pending):
            return self._wait_for_response(endpoint)
        if pending.request.known_problem:  # once it has stood in, a late response must not end that
            result = self._first_results.setdefault(endpoint.key, result)
        return result

    def _discard_if_cancelled_by_other(
        self, endpoint: Endpoint[Any], pending: PendingRequest
    ) -> bool:
        """Forget a request that was shared with a call whose cancellation has kept it unsent."""
        response = pending.request.response
        error = response.exception() if response.done() and not response.cancelled() else None
        if not isinstance(error, CallCancelledError) or self.api.is_cancelled():
            return False
        with self._lock:
            if self._requests.get(endpoint.key) is pending:
                del self._requests[endpoint.key]
        return True


def _give_up() -> Future[Any]:
    """Fail a request without sending it. That is no timeout, which would point to a hung node."""
    response: Future[Any] = Future()
    response.set_exception(OutOfTimeError(OUT_OF_TIME))
    return response


def send_by_deadline[T](api: Api, send: Callable[[], T]) -> T:
    """Send a request that bypasses the readers, and wait for it until the Api's deadline.

    Raises ProxmoxError if the request fails or takes longer.
    """
    response = api.submit(send)
    wait_for_all([response], min(api.deadline - time.monotonic(), TIMEOUT_MAX))
    if response.cancel() or not response.done():
        raise build_timeout_error()
    return response.result()


def matches_node_name(node: str, name: str) -> bool:
    """Compare a node's name with user input, ignoring case and any domain."""
    return node.lower() == name.partition(".")[0].lower()


def build_unknown_node_error(node: str, nodes: Iterable[str]) -> ProxmoxError:
    return ProxmoxError(f"Node {node} does not exist", f"Known nodes: {', '.join(sorted(nodes))}.")
