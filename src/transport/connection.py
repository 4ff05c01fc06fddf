"""The HTTP adapter for all requests. It enforces the request allowlist and the timeouts."""

import re
import time
from collections.abc import Iterator
from email.utils import parsedate_to_datetime
from functools import lru_cache
from itertools import count
from threading import Lock, Semaphore
from typing import Any, override

import requests
from requests import PreparedRequest, Response
from requests.adapters import HTTPAdapter
from requests.utils import DEFAULT_CA_BUNDLE_PATH
from urllib3.exceptions import ProtocolError

from ..models import ProxmoxError
from ..settings import Settings
from ..tls import create_tls_context
from .addresses import AddressBook, create_pool_class
from .responses import check_sender, parse_error_message, read_body, redact
from .tls_socket import DeadlineSocket

CONNECT_TIMEOUT = 5.0
READ_TIMEOUT = 31.0  # just above the 30 s after which Proxmox reports that a node timed out
# Proxmox closes idle connections after 5 s. A laptop that was asleep at the time does not notice.
MAX_IDLE_TIME = 4.0
MAX_CONNECTIONS = 128  # the size of the keep-alive pool
# A TLS handshake takes more CPU time than several requests, so the pool starts small and grows.
# Session resumption would rarely work, because each pveproxy worker has its own ticket key.
INITIAL_CONNECTIONS = 8
REQUESTS_PER_NEW_CONNECTION = 8  # of those that find all connections busy
MAX_WAIT_FOR_CONNECTION = 0.15  # seconds; the busy connections may all be waiting for a hung node
# Through a proxy, urllib3 wraps the socket's error in a ProxyError instead of a ProtocolError.
BROKEN_CONNECTION_ERRORS = (ProtocolError, ConnectionResetError, ConnectionAbortedError)
# The requests that can hang on a dead mount, pool or disk; see gate.py. Without `healthonly`,
# disks/smart is sent only after disks/list has run smartctl on the same disk.
GATED_PATH = re.compile(
    r"nodes/[^/]+/(storage|disks/(list|lvm|lvmthin|zfs|zfs/[^/?]+|smart\?healthonly=0))([?&]|$)"
)
AGENT_PATH = re.compile(r"nodes/[^/]+/qemu/(\d+)/agent/")  # see agent_queue.py
ALLOWED_REQUESTS = re.compile(
    r"GET .*|POST [^?#]*/api2/json/nodes/[\w-]+/(qemu|lxc)/\d+/status/(start|stop|shutdown|reboot)"
)


class Connection(HTTPAdapter):
    """A thread-safe HTTP adapter that permits only GET requests and the four power actions."""

    def __init__(self, settings: Settings) -> None:
        self.date = ""  # the Date header of the latest response
        self._last_used = 0.0  # when something was last sent or received
        self._idle_lock = Lock()
        self._addresses = AddressBook()
        self._free_connections = Semaphore(INITIAL_CONNECTIONS)
        self._busy_count = count(1)  # counts the requests that find all connections busy
        self._secret = settings.token_secret
        self._tls_context = create_tls_context(
            settings.ca, settings.verify_ssl, DEFAULT_CA_BUNDLE_PATH, DeadlineSocket
        )
        super().__init__(pool_maxsize=MAX_CONNECTIONS)

    @property
    def now(self) -> float:
        """The current time on Proxmox's clock, in seconds since 1970."""
        date = self.date  # read once, because another thread can replace it with ""
        return parsedate_to_datetime(date).timestamp() if date else time.time()

    @override
    def send(self, request: PreparedRequest, **options: Any) -> Response:  # type: ignore[override]
        """Send a request if the allowlist permits it. Retry most GETs once if a connection breaks.

        If all connections are busy, most requests wait briefly for one instead of opening another.
        """
        if not ALLOWED_REQUESTS.fullmatch(f"{request.method} {request.url}"):
            raise ProxmoxError(f"This MCP server never sends {request.method} {request.url}")
        self._close_if_idle()
        free_connections = self._free_connections  # read once, because a pause replaces it
        all_busy = not free_connections.acquire(blocking=False)
        if all_busy and next(self._busy_count) % REQUESTS_PER_NEW_CONNECTION:
            free_connections.acquire(timeout=MAX_WAIT_FOR_CONNECTION)
        try:
            try:
                response = super().send(request, **options)
            except requests.ConnectionError as error:
                if not _may_be_repeated(request) or not _has_connection_broken(error):
                    raise
                response = super().send(request, **options)
        finally:
            free_connections.release()  # even if it was not acquired, as the pool has then grown
        self._last_used = time.time()
        self.date = response.headers.get("Date", "")
        redact(response, self._secret)
        check_sender(response, request.method)
        if response.status_code >= 400:
            response.reason = parse_error_message(response)  # proxmoxer reports only the reason
        return response

    @override
    def build_response(self, *args: Any) -> Response:
        response = super().build_response(*args)
        read_body(response)
        return response

    def forget_addresses_if_idle(self) -> None:
        """Call this only when a call begins. A slow lookup is itself a pause within its call."""
        if self._is_idle:
            self._addresses.forget_all()

    @property
    def _is_idle(self) -> bool:
        return time.time() - self._last_used > MAX_IDLE_TIME

    def _close_if_idle(self) -> None:
        """Close the keep-alive sockets after a long idle time, as Proxmox may have dropped them.

        HTTPAdapter.close() is not enough: in urllib3 2 it only discards the connection pools. A
        socket then stays open while any object, such as a traceback, refers to its pool.
        """
        with self._idle_lock:
            if self._is_idle:
                for manager in (self.poolmanager, *self.proxy_manager.values()):
                    for key in manager.pools.keys():  # noqa: SIM118 - the container is not iterable
                        manager.pools.pop(key).close()
                self._free_connections = Semaphore(INITIAL_CONNECTIONS)
            self._last_used = time.time()

    @override
    def init_poolmanager(self, *args: Any, **options: Any) -> None:
        super().init_poolmanager(*args, **options, ssl_context=self._tls_context)
        self.poolmanager.pool_classes_by_scheme = {"https": create_pool_class(self._addresses)}

    @override
    def proxy_manager_for(self, proxy: str, **options: Any) -> Any:
        try:
            return super().proxy_manager_for(proxy, **options, ssl_context=self._tls_context)
        except UnicodeEncodeError:  # a header allows only Latin-1 for the user and the password
            raise requests.exceptions.InvalidProxyURL from None

    @override
    def request_url(self, request: PreparedRequest, proxies: Any) -> str:
        """Return the path. HTTPAdapter parses the proxy's URL too, and fails on a bracket in it."""
        return request.path_url

    @override
    def cert_verify(self, *_: Any) -> None:
        """Do nothing, so that HTTPAdapter does not add the public CAs to our TLS context."""


def _may_be_repeated(request: PreparedRequest) -> bool:
    """A gated request can still be hanging on the node, and an agent's VM can be locked by now."""
    url = str(request.url)
    return request.method == "GET" and not (GATED_PATH.search(url) or AGENT_PATH.search(url))


def _has_connection_broken(error: BaseException) -> bool:
    return any(isinstance(cause, BROKEN_CONNECTION_ERRORS) for cause in walk_exception_chain(error))


def walk_exception_chain(error: Any) -> Iterator[BaseException]:
    """Yield an exception and all the exceptions that requests and urllib3 wrapped in it."""
    while isinstance(error, BaseException):
        yield error
        wrapped = (argument for argument in error.args if isinstance(argument, BaseException))
        error = error.__cause__ or next(wrapped, None)


@lru_cache(maxsize=1024)  # each request asks several times
def parse_node_from_path(path: str) -> str:
    """Return the node name in an API path, or "" for a cluster-wide path."""
    match = re.search(r"\bnodes/([\w-]+)", path)
    return match[1] if match else ""
