"""Serve a history on the virtual clock, and lose some of the responses."""

import re
from random import Random
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit

import requests

from tests.support.replay import Replay, ReplayedResponse, Row
from tests.truth.proxmox.api import Api

FAILURES = ({"status": 200, "hangs": True}, {"status": 596, "reason": "Connection timed out"})


class Loss(NamedTuple):
    """Which responses fail or time out: this share of those whose path matches `pattern`."""

    pattern: str = ""
    share: float = 0
    seed: int = 0


class HistoryReplay(Replay):
    """A replay whose responses are rendered from a history. `lost` lists the paths that failed."""

    def __init__(self, api: Api, loss: Loss) -> None:
        super().__init__({"before": {}, "now": api.history.now}, at=0)
        self.api = api
        self.loss = loss
        self.lost: list[str] = []
        self._query: dict[str, str] = {}

    def send(self, request: Any, *, timeout: Any) -> requests.Response:
        # The base class drops parameters such as `limit` and `since`, which matter here.
        self._query = dict(parse_qsl(urlsplit(request.url).query))
        return super().send(request, timeout=timeout)

    def _look_up_get(self, path: str) -> tuple[Row, float]:
        path = unquote(path.partition("?")[0])
        if self.loss.share and re.search(self.loss.pattern, path):
            random = Random(f"{self.loss.seed} {path}")
            if random.random() < self.loss.share:
                self.lost.append(path)
                return random.choice(FAILURES), 0
        response = self.api.get(path, self._query)
        if path.endswith("/time") and "data" in response:
            for name in ("time", "localtime"):
                response["data"][name] += int(self.clock.now)
        return response, self.clock.now

    def _build_response(self, entry: Row, age: float, path: str) -> requests.Response:
        if "json" in entry:
            return ReplayedResponse(entry["status"], None, f'{{"data":{entry["json"]}}}'.encode())
        return super()._build_response(entry, age, path)
