"""Look up a host's name once for all new connections.

A call opens several connections, and one lookup can take 5 s, as macOS needs for a name in .local.
Connections through a proxy do not use this module.
"""

import socket
from concurrent.futures import Future
from contextlib import suppress
from threading import Lock
from typing import Any, cast, override

from urllib3 import HTTPSConnectionPool
from urllib3.connection import HTTPSConnection
from urllib3.exceptions import NewConnectionError
from urllib3.util.connection import allowed_gai_family

from .workers import WorkerPool

MAX_LOOKUP_THREADS = 100  # each call after a pause can leave one hanging

type Target = tuple[str, int]  # a host and a port
type Lookup = Future[list[Any]]  # of getaddrinfo


class AddressBook:
    """Opens sockets. The addresses of a host are kept until they fail, or until `forget_all`."""

    def __init__(self) -> None:
        self._lookups: dict[Target, Lookup] = {}
        self._threads = WorkerPool(MAX_LOOKUP_THREADS, idle_timeout=0)
        self._lock = Lock()

    def connect(self, target: Target, timeout: float | None) -> socket.socket:
        """Connect to the first address that accepts. Raises OSError."""
        with self._lock:
            if target not in self._lookups:
                options = (allowed_gai_family(), socket.SOCK_STREAM)
                self._lookups[target] = self._threads.submit(socket.getaddrinfo, *target, *options)
            lookup = self._lookups[target]
        try:
            return _connect_to_any(lookup.result(), timeout)
        except OSError:
            with self._lock:
                if self._lookups.get(target) is lookup:
                    del self._lookups[target]
            raise

    def forget_all(self) -> None:
        with self._lock:
            self._lookups.clear()


def _connect_to_any(addresses: list[Any], timeout: float | None) -> socket.socket:
    """Like socket.create_connection, which would look the addresses up again."""
    *others, last = addresses
    for address in others:
        with suppress(OSError):  # the error of the last address is raised
            return _connect(address, timeout)
    return _connect(last, timeout)


def _connect(address: Any, timeout: float | None) -> socket.socket:
    family, kind, protocol, _, socket_address = address
    connection = socket.socket(family, kind, protocol)
    try:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.settimeout(timeout)
        connection.connect(socket_address)
    except OSError:
        connection.close()
        raise
    return connection


def create_pool_class(addresses: AddressBook) -> type[HTTPSConnectionPool]:
    """Return a class of connection pools whose sockets come from `addresses`."""

    class Connection(HTTPSConnection):
        @override
        def _new_conn(self) -> socket.socket:
            try:
                return addresses.connect((self._dns_host, self.port), cast(float, self.timeout))
            except (OSError, UnicodeError) as error:  # the second is for a malformed name
                raise NewConnectionError(self, str(error)) from error

    class Pool(HTTPSConnectionPool):
        ConnectionCls = Connection

    return Pool
