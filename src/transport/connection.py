"""The HTTP adapter for all requests. It enforces the request allowlist and the timeouts."""

import re
import time
from contextlib import suppress
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from itertools import count
from threading import Lock, Semaphore
from typing import Any

import requests
from requests import PreparedRequest, Response
from requests.adapters import HTTPAdapter
from requests.exceptions import InvalidJSONError
from requests.utils import DEFAULT_CA_BUNDLE_PATH
from urllib3.exceptions import ProtocolError

from ..models import ProxmoxError
from ..settings import Settings
from ..tls import create_tls_context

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
PROXMOX_RESULT = re.compile(rb'\s*\{.*?"data"\s*:', re.DOTALL)  # other keys can come first
CHUNKED = "chunked transfer encoding not supported"  # pveproxy refuses such a request unread
# The requests that can hang on a dead mount, pool or disk; see gate.py. Without `healthonly`,
# disks/smart is sent only after disks/list has run smartctl on the same disk.
GATED_PATH = re.compile(
    r"nodes/[^/]+/(storage|disks/(list|lvm|lvmthin|zfs|zfs/[^/?]+|smart\?healthonly=0))([?&]|$)"
)
ALLOWED_REQUESTS = re.compile(
    r"GET .*|POST [^?#]*/api2/json/nodes/[\w-]+/(qemu|lxc)/\d+/status/(start|stop|shutdown|reboot)"
)


class UnknownSenderError(requests.HTTPError):
    """An HTTP error for a POST that can be from pveproxy, but just as well from a proxy."""


class Connection(HTTPAdapter):
    """A thread-safe HTTP adapter that permits only GET requests and the four power actions."""

    def __init__(self, settings: Settings) -> None:
        self.date = ""  # the Date header of the latest response
        self._last_used = 0.0  # when something was last sent or received
        self._idle_lock = Lock()
        self._free_connections = Semaphore(INITIAL_CONNECTIONS)
        self._busy_count = count(1)  # counts the requests that find all connections busy
        self._tls_context = create_tls_context(
            settings.ca, settings.verify_ssl, DEFAULT_CA_BUNDLE_PATH
        )
        super().__init__(pool_maxsize=MAX_CONNECTIONS)

    @property
    def now(self) -> float:
        """The current time on Proxmox's clock, in seconds since 1970."""
        date = self.date  # read once, because another thread can replace it with ""
        return parsedate_to_datetime(date).timestamp() if date else time.time()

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
                if not _may_be_repeated(request) or not isinstance(
                    error.__context__, ProtocolError
                ):
                    raise
                response = super().send(request, **options)
            _ = response.content  # reading the body returns the connection to the pool
        finally:
            free_connections.release()  # even if it was not acquired, as the pool has then grown
        self._last_used = time.time()
        self.date = response.headers.get("Date", "")
        if response.status_code >= 400:
            if not _is_proxmox_error(response):
                raise requests.HTTPError(response=response)
            if request.method == "POST" and not _is_certainly_from_proxmox(response):
                raise UnknownSenderError(response=response)
            # proxmoxer reports the reason phrase, which is only the message's first line. A
            # proxy may have replaced it, so a plain body is better too.
            if not response.text.startswith("{"):
                response.reason = response.text.strip() or response.reason
            with suppress(ValueError, KeyError, TypeError):
                response.reason = str(response.json()["message"]).strip()
        elif not PROXMOX_RESULT.match(response.content):
            # For another service's JSON, proxmoxer raises errors that look like our bugs.
            raise InvalidJSONError(response=response)
        return response

    def _close_if_idle(self) -> None:
        """Close the keep-alive sockets after a long idle time, as Proxmox may have dropped them.

        HTTPAdapter.close() is not enough: in urllib3 2 it only discards the connection pools. A
        socket then stays open while any object, such as a traceback, refers to its pool.
        """
        with self._idle_lock:
            if time.time() - self._last_used > MAX_IDLE_TIME:
                for manager in (self.poolmanager, *self.proxy_manager.values()):
                    for key in manager.pools.keys():  # noqa: SIM118 - the container is not iterable
                        manager.pools.pop(key).close()
                self._free_connections = Semaphore(INITIAL_CONNECTIONS)
            self._last_used = time.time()

    def init_poolmanager(self, *args: Any, **options: Any) -> None:
        super().init_poolmanager(*args, **options, ssl_context=self._tls_context)

    def proxy_manager_for(self, proxy: str, **options: Any) -> Any:
        return super().proxy_manager_for(proxy, **options, ssl_context=self._tls_context)

    def cert_verify(self, *_: Any) -> None:
        """Do nothing, so that HTTPAdapter does not add the public CAs to our TLS context."""


def _may_be_repeated(request: PreparedRequest) -> bool:
    """A gated request may not, because the first one can still be hanging on the node."""
    return request.method == "GET" and not GATED_PATH.search(str(request.url))


def _is_proxmox_error(response: Response) -> bool:
    """Whether an HTTP error can be from pveproxy.

    The Server header cannot decide this, because a reverse proxy replaces it in all responses.
    """
    status = response.status_code
    body = response.text.strip()
    if status in (401, 403):
        # pveproxy sends no challenge, and no body but its JSON or its reason, which is specific.
        is_bare = body in ("", response.reason) and response.reason != "Forbidden"
        return (is_bare or '"data"' in body) and "WWW-Authenticate" not in response.headers
    return (status in (400, 500, 501) or status >= 595) and not body.startswith(("<", "[", '"'))


def _is_certainly_from_proxmox(response: Response) -> bool:
    """Whether an error that can be from pveproxy has a form that no proxy's own error has."""
    body = response.text.strip()
    if response.status_code >= 595 or PROXMOX_RESULT.match(response.content) or body == CHUNKED:
        return True
    # pveproxy puts its message in the reason phrase, where a proxy has the standard one.
    reason = response.reason or ""
    if reason.lower() in ("", HTTPStatus(response.status_code).phrase.lower()):
        return False
    return not body or body.startswith("{") or response.status_code == 401


def parse_node_from_path(path: str) -> str:
    """Return the node name in an API path, or "" for a cluster-wide path."""
    match = re.search(r"\bnodes/([\w-]+)", path)
    return match[1] if match else ""
