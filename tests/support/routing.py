"""Send the product's requests to a function, past the slow parts of proxmoxer and requests.

The tests replay so many requests that small costs of each add up. Subclasses replace the libraries'
classes, because CPython stops caching the attributes of a class after a thousand patches.
"""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any
from urllib.parse import urlencode

import pytest
from proxmoxer.backends.https import ProxmoxHttpSession
from proxmoxer.core import ProxmoxAPI, ProxmoxResource
from pydantic_core import from_json
from requests import Response
from requests.adapters import HTTPAdapter

from src.transport.connection import Connection

_destination = SimpleNamespace(send=None)


def route_requests(patch: pytest.MonkeyPatch, send: Callable[..., Response]) -> None:
    """Let `send` take the place of `HTTPAdapter.send`. Call this before a client is created."""
    patch.setattr(_destination, "send", send)
    patch.setattr("src.client.ProxmoxAPI", _Api)
    patch.setattr("proxmoxer.backends.https.ProxmoxHttpSession", _Session)
    patch.setattr("proxmoxer.backends.https.json", SimpleNamespace(loads=from_json))
    patch.setattr("src.transport.api.Connection", _Connection)
    # Nothing is encrypted here, and reading the public CAs takes longer than most calls.
    patch.setattr("src.transport.connection.create_tls_context", lambda *_: None)


class _Api(ProxmoxAPI):
    def __call__(self, path: str) -> ProxmoxResource:
        """Join the URL without parsing it."""
        url = f"{self._store['base_url']}/{path}"
        return _Resource(**self._store | {"base_url": url})


class _Resource(ProxmoxResource):
    def get(self) -> Any:
        """Send a GET without building the URL a second time."""
        return self._request("GET")


class _Session(ProxmoxHttpSession):
    def request(self, method: str, url: str, *, params: Any, data: Any) -> Response:
        """Pass a request directly to the adapter. Preparing it takes longer than all the rest.

        test_connection.py covers that preparation with real requests.
        """
        url = f"{url}?{urlencode(params)}" if params else url
        body = {name: str(value) for name, value in (data or {}).items()}
        request = SimpleNamespace(method=method, url=url, body=body)
        return self.adapters["https://"].send(request, timeout=self.auth.timeout)


class _Adapter(HTTPAdapter):
    def send(self, request: Any, *, timeout: Any) -> Response:
        return _destination.send(request, timeout=timeout)


class _Connection(Connection, _Adapter):
    """The product's adapter, whose `super().send` is that of `_Adapter`."""
