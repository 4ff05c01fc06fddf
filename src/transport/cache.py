"""A cache for the API responses that are reused between tool calls, and their lifetimes.

A lifetime is fixed when an entry is stored. The only cached failures are a disk list that timed
out, a failed SMART query (with its disk list) and a guest agent that is not running.
"""

import math
import time
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from threading import Lock
from typing import Any, NamedTuple

from ..text.times import DAY, HOUR, MINUTE
from .endpoint import CacheKey, Cost, Endpoint
from .errors import WithheldError, is_dropped, is_timeout


class Ttl:
    """How many seconds each kind of response stays in the cache. Unlisted kinds are not cached."""

    NODE_TASKS = 10  # newer tasks come from cluster/tasks, which is not cached
    GUEST_CONFIG = 10
    STORAGE_STATUS = 10
    LISTED_STORAGE_STATUS = 1  # list_storage wants fresher values
    CEPH_STATUS = 10
    MULTIPATH_STATUS = 10
    LATE_GUEST_LISTS = 30  # in list_infrastructure
    ZFS_POOLS = 30
    ZFS_POOL_DETAILS = MINUTE
    STOP_TIME = MINUTE  # when a machine stopped, according to its RRD data
    GUEST_NAMES = MINUTE  # on an offline node
    NODE_METRICS = MINUTE
    PACKAGES = MINUTE  # an upgrade in a shell leaves no task
    SILENT_AGENT = 3 * MINUTE  # finding out that a guest agent is not running takes 3 s
    THIN_POOLS = 5 * MINUTE
    TIME_ZONE = 10 * MINUTE
    SERVICES = 10 * MINUTE
    REPLICATION_STATUS = 10 * MINUTE
    RECENT_DISK_LIST = 10 * MINUTE  # in list_storage
    SLOW_PROBLEM = 10 * MINUTE  # at most, for a slow request whose response shows a problem
    BACKUP_VOLUMES = HOUR
    CEPH_HOSTS = HOUR
    CERTIFICATES = HOUR
    STORAGE_GROWTH = HOUR
    DAILY_CPU = HOUR
    DISKS = 6 * HOUR  # also after a timeout, because SMART queries wake sleeping disks
    TOKEN_EXPIRY = 6 * HOUR
    LAST_KNOWN = math.inf  # only stands in for a late response
    IMMUTABLE = DAY  # the log of a finished task, and the run times of a schedule


def is_answered(response: Future[Any]) -> bool:
    """Whether a request has finished without an error."""
    return response.done() and not response.cancelled() and not response.exception()


class Request(NamedTuple):
    """An API request that has been started. Its `response` may still be pending."""

    response: Future[Any]
    known_problem: Any = None  # the previous response if it showed a problem; it can stand in
    cache_age: float | None = None  # seconds since another tool call started it, if one did
    known_problem_age: float = 0  # in seconds, when this request was started

    def get_age(self, is_stand_in: bool) -> float:
        """Return the age in seconds of the response, or of the known problem that stands in."""
        return (self.cache_age or 0) + (self.known_problem_age if is_stand_in else 0)


@dataclass
class _Entry:
    endpoint: Endpoint[Any]  # the endpoint of the call that stored the entry; it sets the lifetime
    url: str  # the URL from PROXMOX_URL to which the request was sent
    request: Request
    monotonic_start: float
    wall_clock_start: float
    previous: _Entry | None  # the last answered entry that this one has replaced
    duration: float = 0.0  # seconds that the request took; 0 until it has finished

    def record_duration(self, _: Future[Any]) -> None:
        self.duration = self.age

    @property
    def age(self) -> float:
        """Seconds since the request started.

        The monotonic clock stops while a laptop sleeps, and the wall clock can be set back. The age
        is therefore measured with both clocks, and the larger value is used.
        """
        return max(time.monotonic() - self.monotonic_start, time.time() - self.wall_clock_start)

    @property
    def last_answered(self) -> _Entry | None:
        """This entry if it has a response, otherwise the previous one."""
        return self if is_answered(self.request.response) else self.previous

    @property
    def problem_response(self) -> Any:
        """The latest response if it reports a problem and may stand in. Otherwise None."""
        if not self.endpoint.may_stand_in:
            return None
        if not is_answered(self.request.response):
            return self.request.known_problem
        response = self.request.response.result()
        if self.endpoint.shows_problem(response) or self.endpoint.shows_lasting_problem(response):
            return response
        return None

    @property
    def max_reuse_age(self) -> float:
        """The maximum age in seconds at which the entry may be reused, or 0 if it may not be."""
        response = self.request.response
        wakes_disks = self.endpoint.cost is Cost.WAKES_DISKS
        if response.running():
            return self.endpoint.cache_ttl
        if response.cancelled() or not response.done():
            return 0  # a queued request is cancelled when the call that queued it gives up
        if error := response.exception():
            if isinstance(error, WithheldError) or is_dropped(error):
                return 0
            return self.endpoint.cache_ttl if wakes_disks and is_timeout(error) else 0
        if self.endpoint.is_cached_only_if_late and self.duration <= self.endpoint.timeout:
            return 0
        if not self.endpoint.shows_problem(response.result()):
            return self.endpoint.cache_ttl
        # A problem is checked again by the next call, unless the request was slow.
        is_slow = self.duration > self.endpoint.slow_after(response.result())
        return Ttl.SLOW_PROBLEM if is_slow else 0


class ResponseCache:
    """A thread-safe cache of API responses, including those that are still pending.

    A response that arrives too late for one tool call can serve the next tool call.

    A response is not reused if its endpoint's `shows_problem` finds one, such as a failed service.
    The next tool call therefore notices if the problem has been fixed.
    """

    def __init__(self) -> None:
        self._entries: dict[CacheKey, _Entry] = {}
        self._lock = Lock()

    def get_or_send_request(
        self, endpoint: Endpoint[Any], url: str, send: Callable[[], Future[Any]]
    ) -> Request:
        """Reuse the endpoint's cache entry if valid. Otherwise call `send` to start a request."""
        if not endpoint.cache_ttl:
            return Request(send())
        max_age = endpoint.cache_ttl if endpoint.max_age is None else endpoint.max_age
        with self._lock:
            cached = self._entries.get(endpoint.key)
            is_fresh = cached and cached.age < min(cached.max_reuse_age, max_age)
            # After a failover, a request to the previous URL may never get a response.
            if cached and is_fresh and (is_answered(cached.request.response) or cached.url == url):
                return cached.request._replace(cache_age=cached.age)
            previous = cached.last_answered if cached else None
            request = Request(
                send(),
                known_problem=cached.problem_response if cached else None,
                known_problem_age=previous.age if previous else 0,
            )
            if previous:
                previous.previous = None  # or all earlier responses would stay in memory
            entry = _Entry(endpoint, url, request, time.monotonic(), time.time(), previous)
            self._entries[endpoint.key] = entry
        request.response.add_done_callback(entry.record_duration)
        return request

    def store[T](self, endpoint: Endpoint[T], url: str, value: T) -> None:
        """Cache a value for `get_response`, unless the endpoint has a valid entry."""
        response: Future[T] = Future()
        response.set_result(value)
        self.get_or_send_request(endpoint, url, lambda: response)

    def get_response(self, endpoint: Endpoint[Any]) -> Any:
        """Return the endpoint's last response, or None if it has expired.

        This includes a response that shows a problem, or whose renewal is pending or has failed.
        """
        answered = self._find_last_answered(endpoint)
        if answered and answered.age < endpoint.cache_ttl:
            return answered.request.response.result()
        return None

    def get_response_age(self, endpoint: Endpoint[Any]) -> float:
        """Return the age of the endpoint's last response in seconds, or 0 if there is none."""
        answered = self._find_last_answered(endpoint)
        return answered.age if answered else 0

    def _find_last_answered(self, endpoint: Endpoint[Any]) -> _Entry | None:
        with self._lock:
            cached = self._entries.get(endpoint.key)
            return cached.last_answered if cached else None

    def invalidate(self, endpoint: Endpoint[Any]) -> None:
        """Remove an endpoint's cache entry, so that the next tool call sends a new request."""
        with self._lock:
            self._entries.pop(endpoint.key, None)

    def evict_expired(self) -> None:
        """Remove the cache entries that no tool call can use any more."""
        with self._lock:
            self._entries = {
                key: entry
                for key, entry in self._entries.items()
                if entry.age < entry.endpoint.cache_ttl
                or not entry.request.response.done()
                or entry.problem_response is not None
            }
