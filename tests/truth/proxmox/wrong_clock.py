"""Serve a history in which one node's clock is wrong, with the HTTP `Date` of the entry node.

The clock dates that node's tasks, metrics and HA timestamps. The times inside task logs stay right.
"""

from dataclasses import replace
from email.utils import formatdate
from typing import Any, NamedTuple

import requests

from tests.support.replay import Row
from tests.truth.cluster.history import ENTRY_NODE, FOREVER, History, Span, Task
from tests.truth.proxmox import rrd
from tests.truth.proxmox.api import Api
from tests.truth.proxmox.replay import HistoryReplay, Loss


class WrongClock(NamedTuple):
    """A node's clock that is `offset` seconds ahead from the true time `since` on."""

    node: str
    offset: int
    since: int = 0

    def read(self, node: str, time: int) -> int:
        """Return what any node's clock shows at a true time."""
        is_wrong = node == self.node and self.since <= time < FOREVER
        return time + self.offset if is_wrong else time


class WrongClockApi(Api):
    def __init__(self, history: History, clock: WrongClock) -> None:
        self.clock = clock
        self.date = clock.read(ENTRY_NODE, history.now)
        super().__init__(replace(history, tasks=list(map(self._misdate, history.tasks))))

    def _misdate(self, task: Task) -> Task:
        times = (self.clock.read(task.node, time) for time in (task.span.start, task.span.end))
        return replace(task, span=Span(*times))

    def _render(self, path: str, query: dict[str, str]) -> Any:
        data = super()._render(path, query)
        if path == f"/nodes/{self.clock.node}/time":
            return data | {name: data[name] + self.clock.offset for name in ("time", "localtime")}
        if path == "/cluster/ha/status/current":
            for row in (row for row in data if "timestamp" in row):
                row["timestamp"] = self.clock.read(row["node"], row["timestamp"])
        return data

    def _list_segments(self, subject: int | str) -> list[rrd.Segment]:
        """RRDtool refuses a value that is older than the last one."""
        now = self.history.now
        segments = [rrd.Segment(0, 1, {})]
        for segment in super()._list_segments(subject):
            true_end = min(segment.end, now)
            end = self.clock.read(self._find_node(subject, true_end), true_end)
            if end > segments[-1].end:
                segments.append(rrd.Segment(segments[-1].end, end, segment.values))
        return [*segments, rrd.Segment(segments[-1].end, FOREVER, {})]

    def _find_node(self, subject: int | str, time: int) -> str:
        if isinstance(subject, str):
            return subject
        guests = (g for g in self.history.guests if g.vm_id == subject and g.life.has(time))
        return next((guest.node_at(time) for guest in guests), "")

    def _render_rows(self, subject: int | str, timeframe: str, cf: str) -> str:
        segments = self.list_segments(subject)
        return rrd.render_rows(segments, self.history.version, timeframe, cf, self.date)


class DatedReplay(HistoryReplay):
    """A replay with a `Date` header. The client's own clock is right."""

    def __init__(self, api: WrongClockApi) -> None:
        super().__init__(api, Loss())
        self._date = api.date

    def _build_response(self, entry: Row, age: float, path: str) -> requests.Response:
        response = super()._build_response(entry, age, path)
        response.headers["Date"] = formatdate(self._date + self.clock.now, usegmt=True)
        return response
