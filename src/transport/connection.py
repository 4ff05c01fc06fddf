"""The only way out of this program: what may be sent to Proxmox, and for how long."""

import re
import time
from contextlib import suppress
from email.utils import parsedate_to_datetime
from threading import Lock
from typing import Any

import requests
from requests import PreparedRequest, Response
from requests.adapters import HTTPAdapter
from urllib3.exceptions import ProtocolError

from ..models import ProxmoxError
from ..settings import Settings
from ..tls import tls_context

CONNECT_TIMEOUT = 5.0
READ_TIMEOUT = 31.0  # after 30 s Proxmox gives up waiting for another node, and says so
# Proxmox closes idle connections after 5 s. A laptop that was asleep at the time does not notice.
MAX_IDLE_TIME = 4.0
MAX_CONNECTIONS = 128  # that are kept open for the next requests
ALLOWED_REQUESTS = re.compile(  # all that can be sent
    r"GET .*|POST [^?#]*/api2/json/nodes/[\w-]+/(qemu|lxc)/\d+/status/(start|stop|shutdown|reboot)"
)


class Connection(HTTPAdapter):
    """Sends GET, and POST to the four power actions. Several threads may use it at once."""

    def __init__(self, settings: Settings) -> None:
        self.date = ""  # of the newest answer
        self._last_used = 0.0  # when something was last sent or received
        self._idle_lock = Lock()
        self._tls_context = tls_context(settings.ca, settings.verify_ssl)
        super().__init__(pool_maxsize=MAX_CONNECTIONS)

    @property
    def now(self) -> float:
        """The time by Proxmox's clock, in seconds since 1970."""
        return parsedate_to_datetime(self.date).timestamp() if self.date else time.time()

    def send(self, request: PreparedRequest, **options: Any) -> Response:  # type: ignore[override]
        """Send a request if it is allowed, and a GET again if the connection breaks."""
        if not ALLOWED_REQUESTS.fullmatch(f"{request.method} {request.url}"):
            raise ProxmoxError(f"This server never sends {request.method} {request.url}")
        self._close_if_idle()
        try:
            response = super().send(request, **options)
        except requests.ConnectionError as error:
            if request.method != "GET" or not isinstance(error.__context__, ProtocolError):
                raise
            response = super().send(request, **options)
        self._last_used = time.time()
        self.date = response.headers.get("Date", "")
        if response.status_code >= 400:
            # proxmoxer reports the reason phrase, which is only the message's first line.
            with suppress(ValueError, KeyError, TypeError):
                response.reason = str(response.json()["message"]).strip()
        return response

    def _close_if_idle(self) -> None:
        """Close the pooled sockets if Proxmox may have closed its end of them.

        In urllib3 2, HTTPAdapter.close() only drops the pools. Their sockets stay open for as long
        as something refers to them, such as the traceback of an error.
        """
        with self._idle_lock:
            if time.time() - self._last_used > MAX_IDLE_TIME:
                for manager in (self.poolmanager, *self.proxy_manager.values()):
                    for key in manager.pools.keys():  # noqa: SIM118 - the container is not iterable
                        manager.pools.pop(key).close()
            self._last_used = time.time()

    def init_poolmanager(self, *args: Any, **options: Any) -> None:
        super().init_poolmanager(*args, **options, ssl_context=self._tls_context)

    def proxy_manager_for(self, proxy: str, **options: Any) -> Any:
        return super().proxy_manager_for(proxy, **options, ssl_context=self._tls_context)

    def cert_verify(self, *_: Any) -> None:
        """Do nothing: the TLS context has the CAs, and requests would add the public ones."""


def parse_node_from_path(path: str) -> str:
    """Return the node that a path is about, or ""."""
    match = re.search(r"\bnodes/([\w-]+)", path)
    return match[1] if match else ""
