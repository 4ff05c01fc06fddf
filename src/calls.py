"""A call of a tool, from the current settings to the answer."""

import logging
from collections.abc import Callable
from functools import lru_cache
from threading import Lock

from .current_client import ProxmoxClient
from .rendering.response import Rendered, Result, render
from .settings import Settings

log = logging.getLogger("mcp-proxmox")
_client_lock = Lock()  # a client may make many calls at once


def answer(call: Callable[[ProxmoxClient], Result]) -> Rendered:
    """Make a call, and write what it found."""
    return render(call(current_client()))


def current_client() -> ProxmoxClient:
    """Return the client of the current settings: a correction in .env counts at the next call."""
    settings = Settings.read()
    with _client_lock:
        return client_for(settings)


@lru_cache(maxsize=1)
def client_for(settings: Settings) -> ProxmoxClient:
    """Create a client, and log which Proxmox it is for."""
    urls = ", ".join(settings.urls)
    warning = "" if settings.verify_ssl else ", whose certificate is NOT verified,"
    log.info("Serving %s%s to the MCP client on stdin", urls, warning)
    return ProxmoxClient(settings)
