"""A replayed cluster whose state changes while one client keeps running."""

from typing import Any, NamedTuple
from urllib.parse import urlsplit

import requests

from src.client import ProxmoxClient
from src.settings import Settings
from tests.support.replay import ENVIRON, Replay, Row, normalize_path


class Exchange(NamedTuple):
    """A request, with the virtual times at which it was sent and answered."""

    path: str  # without the query
    sent: float
    answered: float


class ChangingCluster(Replay):
    """A fake cluster that replays a recording. A test can switch to another recording later.

    `exchanges` lists the requests received.
    """

    def __init__(self, recorded: Row) -> None:
        super().__init__(recorded, at=0)
        self.exchanges: list[Exchange] = []

    def change_to(self, recorded: Row) -> None:
        """Respond to all further requests from this recording. The clock keeps running."""
        self.before = {
            normalize_path(path): response for path, response in recorded["before"].items()
        }

    def send(self, request: Any, *, timeout: Any) -> requests.Response:
        path, sent = urlsplit(request.url).path.removeprefix("/api2/json"), self.clock.now
        try:
            return super().send(request, timeout=timeout)
        finally:
            self.exchanges.append(Exchange(path, sent, self.clock.now))

    def requests_to(self, path: str) -> list[Exchange]:
        return [exchange for exchange in self.exchanges if exchange.path == path]


def new_client() -> ProxmoxClient:
    """Return a client of the replayed cluster, with an empty cache."""
    return ProxmoxClient(Settings.parse(ENVIRON))
