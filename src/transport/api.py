"""GET and POST by path, and what is kept of the answers for the next call of a tool."""

import logging
from collections.abc import Callable, Mapping
from concurrent.futures import Future, wait
from functools import partial
from typing import Any, ParamSpec, TypeVar

import requests
from proxmoxer import ResourceException  # type: ignore[import-untyped]
from requests.utils import get_environ_proxies

from ..models import ProxmoxError
from ..settings import Settings
from .cache import Request, ResponseCache
from .connection import Connection, parse_node_from_path
from .endpoint import Endpoint
from .errors import error_from_exception, error_from_response, not_proxmox_error
from .scheduler import Scheduler
from .workers import WorkerPool

P = ParamSpec("P")
T = TypeVar("T")
log = logging.getLogger("mcp-proxmox")
# Threads at once. A request to a node that hangs keeps one for 30 s, and sixty stops there ask 700
# times meanwhile: other nodes' answers must not wait for them.
MAX_REQUEST_THREADS = 1000


class Api:
    """GET and POST by path, over proxmoxer. Every failure becomes a ProxmoxError.

    Several threads may use it at once. `proxmoxes` has one for each address in PROXMOX_URL.
    """

    def __init__(self, clients_by_url: Mapping[str, Any], settings: Settings) -> None:
        self.settings = settings
        self.urls = list(settings.urls)  # the first one is asked
        self.last_nodes: list[str] = []  # that were not offline at the last call
        self.clients_by_url = clients_by_url
        self._connection = Connection(settings)
        self._threads = WorkerPool(MAX_REQUEST_THREADS)
        self._scheduler = Scheduler()
        self.cache = ResponseCache()
        for url, client in clients_by_url.items():
            session = client._store["session"]  # proxmoxer has no public way to it
            session.proxies = get_environ_proxies(url)
            session.trust_env = False  # or it would read the whole environment for each request
            session.max_redirects = 0  # the API sends none, and no POST may be sent twice
            session.mount("https://", self._connection)

    @property
    def now(self) -> float:
        """The time by Proxmox's clock, in seconds since 1970."""
        return self._connection.now

    def prefer(self, url: str) -> None:
        """Ask this address in PROXMOX_URL from now on, and try it first."""
        self.urls[:] = sorted(self.urls, key=lambda other: other != url)

    def get(self, path: str, url: str = "") -> Any:
        """GET what the API has at a path, such as nodes/pve1/qemu."""
        return self._request("get", path, url or self.urls[0])

    def post(self, path: str, **params: Any) -> Any:
        """POST once, never again."""
        return self._request("post", path, self.urls[0], **params)

    def start_get(
        self, endpoint: Endpoint[Any], url: str = "", pool: WorkerPool | None = None
    ) -> Request:
        """Start a GET in the background, or return the cached request if it is still valid."""
        send = partial(self._fetch, endpoint, url)
        start = partial(self._scheduler.submit, pool or self._threads, endpoint, send)
        return self.cache.get_or_start(endpoint, start)

    def _fetch(self, endpoint: Endpoint[T], url: str) -> T:
        try:
            data = self.get(endpoint.path, url)
        except ProxmoxError as error:
            if not (endpoint.retry_on_500 and error.status == 500):
                raise
            data = self.get(endpoint.path, url)
        return endpoint.parse(data)

    def clean_up(self) -> None:
        """Release expired responses and finished requests."""
        self.cache.evict_expired()
        self._scheduler.discard_finished()

    def submit(self, call: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Begin a call in another thread."""
        return self._threads.submit(call, *args, **kwargs)

    def _request(self, method: str, path: str, url: str, **params: Any) -> Any:
        """Send a request to an address in PROXMOX_URL."""
        node = parse_node_from_path(path)
        try:
            data = getattr(self.clients_by_url[url](path), method)(**params)
        except ResourceException as error:
            raise error_from_response(error, url, node, self.settings) from None
        except (requests.TooManyRedirects, KeyError, TypeError, AttributeError):
            raise not_proxmox_error(url) from None  # a redirect, or another service's JSON
        except requests.RequestException as error:
            raise error_from_exception(error, url, node, self.settings) from None
        if isinstance(data, dict) and isinstance(data.get("errors"), bytes):  # it is not JSON
            raise not_proxmox_error(url)
        return data


def wait_for_result(request: Future[T], timeout: float) -> T | ProxmoxError:
    """Return the answer, or the ProxmoxError instead of it if it fails or takes longer."""
    wait([request], max(timeout, 0))
    if request.cancel() or not request.done():
        return ProxmoxError("No answer came in time", "Look again in a minute.", lost=True)
    error = request.exception()
    if error is None:
        return request.result()
    if isinstance(error, ProxmoxError):
        return error
    log.error("This should not happen. Please report it:", exc_info=error)
    return ProxmoxError("An unexpected answer came from Proxmox; the server's log has it")
