"""Send GET and POST requests to the Proxmox VE API, directly or in the background."""

import logging
import math
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import Future, wait
from copy import copy
from functools import partial
from typing import Any

import requests
from proxmoxer import ResourceException  # type: ignore[import-untyped]
from requests.exceptions import InvalidJSONError
from requests.utils import get_environ_proxies

from ..models import ProxmoxError
from ..settings import Settings
from .agent_queue import SILENT_AGENT_ERROR, VM_LOCKS, AgentQuery, AgentQueue, build_silence_entry
from .cache import Request, ResponseCache
from .connection import AGENT_PATH, Connection, parse_node_from_path
from .endpoint import Endpoint
from .errors import (
    NO_SERVER_NAME_ERROR,
    CallCancelledError,
    TokenRejectedByNodeError,
    build_not_proxmox_error,
    build_old_urllib3_error,
    build_timeout_error,
    build_too_large_error,
    error_from_exception,
    error_from_foreign_response,
    error_from_response,
    error_from_unknown_sender,
)
from .gate import Gate
from .pvestatd import Pvestatd
from .responses import ResponseTooLargeError, UnknownSenderError
from .route import Route
from .scheduler import Scheduler
from .serializer import Serializer
from .workers import WorkerPool

log = logging.getLogger("mcp-proxmox")
# A request to a hung node occupies a thread for 30 s, and sixty concurrent stops on that node send
# 700 requests in that time. Requests to other nodes must not queue behind them.
MAX_REQUEST_THREADS = 1000


class Api:
    """A thread-safe wrapper around proxmoxer that turns every failure into a ProxmoxError.

    All requests of an Api go to `url`, which never changes. A call gets its Api from
    `failover.choose_url`, so an action is always sent to the URL at which it was checked.

    Attributes:
        deadline: The value of time.monotonic() after which no ClusterReader of this Api waits.
        is_power_action: Whether a ClusterReader has until `deadline` by default. A list gives up
            on late requests, which would let a power action skip a check.
        is_cancelled: Once this function returns True, the Api sends no further request.
    """

    def __init__(self, clients_by_url: Mapping[str, Any], settings: Settings) -> None:
        self.settings = settings
        self.url = settings.urls[0]
        self.deadline = math.inf
        self.is_power_action = False
        self.is_cancelled: Callable[[], bool] = lambda: False
        self.route = Route(settings.urls)
        self.clients_by_url = clients_by_url
        self._connection = Connection(settings)
        self._threads = WorkerPool(MAX_REQUEST_THREADS)
        self._action_threads = WorkerPool(MAX_REQUEST_THREADS)
        self.submit = self._threads.submit  # runs a function in a worker thread
        self._scheduler = Scheduler()
        self.gate = Gate(self.submit)
        self.cache = ResponseCache()
        self._agent_queues: dict[tuple[str, str], AgentQueue] = {}  # by URL and node
        for url, client in clients_by_url.items():
            session = client._store["session"]  # proxmoxer has no public accessor
            session.proxies = get_environ_proxies(url)
            session.trust_env = False  # avoids scanning the environment for each request
            session.max_redirects = 0  # the API never redirects, and a POST must not be resent
            session.mount("https://", self._connection)
            client._store["serializer"] = Serializer(client._store["serializer"])

    @property
    def now(self) -> float:
        """The current time on Proxmox's clock, in seconds since 1970."""
        return self._connection.now

    def begin_call(self) -> Api:
        """Return this Api for a new call, which after a pause looks the host's name up again."""
        self._connection.forget_addresses_if_idle()
        return self

    def with_url(self, url: str) -> Api:
        """Return an Api for another URL in PROXMOX_URL, with the same connections and cache."""
        api = copy(self)
        api.url = url
        return api

    def with_deadline(self, deadline: float) -> Api:
        """Return an Api for a call that uses several readers, and has to end by `deadline`."""
        api = copy(self)
        api.deadline = deadline
        return api

    def with_cancellation(self, is_cancelled: Callable[[], bool] | None) -> Api:
        """Return an Api for a call that can be cancelled, or with None for one that cannot."""
        api = copy(self)
        api.is_cancelled = is_cancelled or (lambda: False)
        return api

    def for_power_action(self, deadline: float) -> Api:
        """Return an Api for a power action, whose requests must not queue behind those of lists."""
        api = self.with_deadline(deadline)
        api.is_power_action = True
        api._threads = self._action_threads
        api.submit = api._threads.submit
        return api

    def raise_if_cancelled(self) -> None:
        if self.is_cancelled():
            raise CallCancelledError("The call was cancelled")

    def get(self, path: str) -> Any:
        """GET an API path, such as nodes/pve1/qemu, and return the data of the response."""
        return self.gate.send(path, partial(self._request, "get"))

    def post(self, path: str, **params: Any) -> Any:
        """Send a POST request. It is never retried."""
        return self._request("post", path, **params)

    def start_get(
        self,
        endpoint: Endpoint[Any],
        thread_pool: WorkerPool | None = None,
        pvestatd: Pvestatd | None = None,
        deadline: float = math.inf,
    ) -> Request:
        """Start a GET request in the background, unless a valid result is in the cache.

        A query to a guest agent is not sent after `deadline`.
        """
        threads = thread_pool or self._threads
        if match := AGENT_PATH.match(endpoint.path):
            query = self._build_agent_query(endpoint, int(match[1]), deadline)
            queue = self._agent_queues.setdefault((self.url, endpoint.node), AgentQueue())
            return Request(threads.submit(queue.send, query))
        send = partial(self._fetch, endpoint)
        prepare = partial(self.gate.apply_evidence, endpoint.path, pvestatd) if pvestatd else None
        start = partial(self._scheduler.submit, threads, endpoint, send, prepare)
        return self.cache.get_or_send_request(endpoint, self.url, start)

    def _build_agent_query[T](
        self, endpoint: Endpoint[T], vm_id: int, deadline: float
    ) -> AgentQuery[T]:
        """Return a query that is skipped if the agent was recently silent, to any command."""
        silence = build_silence_entry(endpoint)

        def raise_if_needless() -> None:
            self.raise_if_cancelled()
            if error := self.cache.get_response(silence):
                raise _copy_error(error)

        def fetch() -> T:
            try:
                return self._fetch(endpoint)
            except ProxmoxError as error:
                if SILENT_AGENT_ERROR in error.detail:
                    self.cache.store(silence, self.url, _copy_error(error))
                raise

        return AgentQuery[T](
            vm_id,
            endpoint.path,
            deadline,
            raise_if_needless,
            request_locks=partial(self.submit, self._fetch, VM_LOCKS.for_node(endpoint.node)),
            fetch=fetch,
            schedule=partial(self._scheduler.submit, self._threads, endpoint),
        )

    def _fetch[T](self, endpoint: Endpoint[T]) -> T:
        try:
            data = self.get(endpoint.path)
        except ProxmoxError as error:
            if not (endpoint.retry_on_500 and error.status == 500):
                raise
            data = self.get(endpoint.path)
        if endpoint.follow_up:
            # These requests complete a response that is cached for later calls.
            endpoint.follow_up(self.with_cancellation(None), endpoint.node, data)
        return endpoint.parse(data)

    def clean_up(self) -> None:
        """Remove expired responses from the cache, and finished requests from the scheduler."""
        self.cache.evict_expired()
        self._scheduler.discard_finished()

    def _request(self, method: str, path: str, **params: Any) -> Any:
        """Send one request and return its data. Raises ProxmoxError if it fails."""
        self.raise_if_cancelled()
        url = self.url
        node = parse_node_from_path(path)
        try:
            data = getattr(self.clients_by_url[url](path), method)(**params)
            # proxmoxer returns a body that it cannot decode, such as a truncated one, as "errors".
            if not (isinstance(data, dict) and isinstance(data.get("errors"), bytes)):
                return data
            failure = build_not_proxmox_error(url)
        except ResourceException as error:
            failure = error_from_response(error, url, node, self.settings)
        except UnknownSenderError as error:
            failure = error_from_unknown_sender(error.response, url)
        except requests.HTTPError as error:
            failure = error_from_foreign_response(error.response, url)
            # A proxy can also replace the response to an action that Proxmox has carried out.
            failure.lost |= method == "post"
        except ResponseTooLargeError:
            failure = build_too_large_error(url)
            failure.lost = method == "post"
        except requests.TooManyRedirects, InvalidJSONError:
            failure = build_not_proxmox_error(url)
        except requests.RequestException as error:
            failure = error_from_exception(error, url, node, self.settings)
        except ValueError as error:
            if str(error) != NO_SERVER_NAME_ERROR:
                raise
            failure = build_old_urllib3_error(url)
        if isinstance(failure, TokenRejectedByNodeError):
            self.get("version")  # raises the right error if the URL rejects the token too
        raise failure


def wait_for_all[T](requests: Collection[Future[T]], timeout: float) -> None:
    """Wait a limited time for requests. Unlike `wait_for_result`, this cancels none of them."""
    wait(requests, timeout)


def wait_for_result[T](request: Future[T], timeout: float) -> T | ProxmoxError:
    """Wait for a request and return its result, or a ProxmoxError if it fails or times out."""
    if not request.done():  # most are, and `wait` is slow
        wait([request], max(timeout, 0))
    if request.cancel() or not request.done():
        return build_timeout_error()
    error = request.exception()
    if error is None:
        return request.result()
    if isinstance(error, ProxmoxError):
        return _copy_error(error)
    log.error("Unexpected error. Please report it as a bug:", exc_info=error)
    return ProxmoxError("Proxmox sent an unexpected response (see the MCP server's log)")


def _copy_error(error: ProxmoxError) -> ProxmoxError:
    """Return a copy to raise. A traceback on the cached original would keep the call in memory."""
    duplicate = type(error).__new__(type(error), *error.args)  # subclasses differ in `__init__`
    vars(duplicate).update(vars(error))
    return duplicate
