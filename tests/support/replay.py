"""Replay a recording of a real cluster (see tests/recordings/README.md) on a made-up clock.

A request takes as long as it took the cluster, and a sleep as long as was asked for, but
nobody really waits. So a call always gives the same answer, to the letter.
"""

import json
import re
from concurrent.futures import Future
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

import pytest
import requests
from proxmoxer.backends.https import ProxmoxHttpSession
from requests.adapters import HTTPAdapter

from tests.support import healthy
from tests.support.cluster import SECRET, variables

RECORDINGS = Path(__file__).parents[1] / "recordings"
ENVIRON = variables("https://pve1.example.com:8006", "mcp@pve", "mcp-token", SECRET, "true")
ROUND_TRIP = 0.01
FREE = ("limit", "start", "since", "starttime", "start-time")

Row = dict[str, Any]


def recording(name: str) -> Row:
    read: Row = json.loads((RECORDINGS / f"{name}.json").read_text())
    return read


class Clock:
    """Stand in for the module `time`, for a thread pool and for `wait`.

    What is submitted runs at once, and the clock is then put back to where it was.
    """

    def __init__(self, started: float) -> None:
        self.started = started
        self.now = 0.0

    def monotonic(self) -> float:
        return self.now

    def time(self) -> float:
        return self.started + self.now

    def sleep(self, seconds: float) -> None:
        self.now += seconds

    def submit(self, call: Any, *args: Any) -> Any:
        future: Any = Future()
        began = self.now
        try:
            future.set_result(call(*args))
        except Exception as error:  # noqa: BLE001 - it is raised again by result()
            future.set_exception(error)
        future.end, self.now = self.now, began
        future.done = lambda: future.end <= self.now
        future.running = lambda: not future.done()
        future.result = lambda: self._result(future)
        future.add_done_callback = lambda callback: self._call_at(future.end, callback, future)
        return future

    def _call_at(self, moment: float, callback: Any, *args: Any) -> None:
        began, self.now = self.now, moment
        callback(*args)
        self.now = began

    def _result(self, future: Any) -> Any:
        self.now = max(self.now, future.end)
        return Future.result(future)

    def wait(self, futures: Any, timeout: float) -> tuple[set[Any], set[Any]]:
        """Return the futures that have ended in time, and the others."""
        last = max([self.now, *(future.end for future in futures)])
        self.now = min(last, self.now + timeout)
        done = {future for future in futures if future.done()}
        return done, set(futures) - done


class Replay:
    """Answer requests as the recorded cluster did.

    The recording's time begins with the POST or, if `at` is given, stands at `at` seconds at
    the first request. `posts` lists the POSTs that were sent.
    """

    def __init__(self, recorded: Row, at: float | None = None) -> None:
        self.at = at
        self.zero: float | None = None  # the clock's time at second 0 of the recording
        self.posts: list[tuple[str, Row]] = []
        self.unknown: set[str] = set()  # paths that were asked and have no answer
        self.before = {key(path): answer for path, answer in recorded["before"].items()}
        self.after: dict[str, list[Row]] = {}
        for answer in recorded.get("after", []):
            self.after.setdefault(key(answer["path"]), []).append(answer)
        post = recorded.get("post") or {}
        self.known_posts = [*([post] if post else []), *recorded.get("earlier", [])]
        self.clock = Clock((recorded.get("now") or _newest_time(recorded)) + (at or 0))
        events = [event["what"] for event in recorded.get("events", [])]
        self.dead = {*re.findall(r"\bpve\d", " ".join(e for e in events if "power" in e))}

    def start(self, patch: pytest.MonkeyPatch) -> None:
        """Answer every request of this process from now on."""
        for name, value in ENVIRON.items():
            patch.setenv(name, value)
        modules = ("proxmox.cache", "proxmox.scheduler", "proxmox.view", "proxmox.connection")
        for module in (*modules, "power.follow", "power.switch"):
            patch.setattr(f"src.{module}.time", self.clock)
        for module in ("api", "view"):
            patch.setattr(f"src.proxmox.{module}.WorkerPool", lambda *_, **__: self.clock)
        for module in ("api", "scheduler"):
            patch.setattr(f"src.proxmox.{module}.wait", self.clock.wait)
        patch.setattr(ProxmoxHttpSession, "request", _request)
        patch.setattr(HTTPAdapter, "send", self.send)
        # Nothing is encrypted here, and reading the public CAs takes longer than most calls.
        patch.setattr("src.proxmox.connection.tls_context", lambda *_: None)

    def send(self, request: Any, *, timeout: Any) -> requests.Response:
        self.clock.sleep(ROUND_TRIP)
        url = urlsplit(request.url)
        path = url.path.removeprefix("/api2/json")
        if self.zero is None and self.at is not None:
            self.zero = self.clock.monotonic() - self.at
        if request.method == "POST":
            answer, since = self._post(path, request.body), 0.0
        else:
            answer, since = self._get(key(f"{path}?{url.query}"))
        if answer["status"] == 0:  # the client's own error
            self.clock.sleep(min(answer.get("seconds", 0), timeout[0]))
            raise requests.ConnectTimeout if "113" in answer["error"] else requests.ConnectionError
        seconds = 3600 if answer.get("hangs") else answer.get("seconds", 0)
        self.clock.sleep(min(seconds, timeout[1]))
        if seconds > timeout[1]:
            raise requests.ReadTimeout(TimeoutError())
        return self._response(answer, since, path)

    def _post(self, path: str, body: Row) -> Row:
        self.posts.append((path, body))
        # Some are recorded without it, where it changes nothing: no shutdown was under way.
        plain = {key: value for key, value in body.items() if key != "overrule-shutdown"}
        for wanted in (body, plain):
            for known in self.known_posts:
                if (known["path"], {k: str(v) for k, v in known["body"].items()}) == (path, wanted):
                    self.zero = self.zero or self.clock.monotonic()
                    return known | {"body": known.get("body_of_answer")}
        return {"status": 501, "reason": "not recorded"}

    def _get(self, path: str) -> tuple[Row, float]:
        """Return the answer of this moment, and for how long it has been the answer."""
        now = None if self.zero is None else self.clock.monotonic() - self.zero
        if path not in self.before:  # rows of all types do as well
            path = path.partition("?type=")[0]
        answer, since = self.before.get(path), now or 0.0
        for later in self.after.get(path, []):
            if now is not None and later["t"] <= now:
                answer, since = later, now - later["t"]
        return answer or self._fill_in(path), since

    def _fill_in(self, path: str) -> Row:
        """Return what the cluster would have answered on a path that was not recorded."""
        path, _, query = path.partition("?")
        if node := re.match("/nodes/[^/]+/", path):
            # A node's pveproxy tells its status and tasks, and its pvedaemon the rest.
            like = node[0] + ("status" if "/tasks" in path else "lxc")
            if like in self.before and self._get(like)[0]["status"] > 500:
                return self._get(like)[0]  # it does not answer
        if path.endswith("/tasks") and (tasks := self._find_tasks(path, dict(parse_qsl(query)))):
            return tasks
        data = healthy.answer(path, healthy.ANSWERS, healthy.OF_FAKEPVE)
        if re.fullmatch("/nodes/[^/]+/(qemu|lxc)/[^/]+/status/current", path):
            data = self._find_machine(path)
        if data is None:
            self.unknown.add(path)
            return {"status": 501, "reason": f"Method 'GET {path}' not implemented"}
        return {"status": 200, "data": data}

    def _find_machine(self, path: str) -> Row | None:
        """Return a machine's row in its node's list, with the state that the cluster knows."""
        _, _, node, kind, vm_id, *_ = path.split("/")
        rows = self._get(f"/nodes/{node}/{kind}")[0].get("data") or []
        known = self._get("/cluster/resources")[0].get("data") or []
        own = next((row for row in rows if str(row["vmid"]) == vm_id), None)
        state = next((row["status"] for row in known if row["id"] == f"{kind}/{vm_id}"), None)
        return own and own | {"qmpstatus": state or own["status"]}

    def _find_tasks(self, path: str, wanted: dict[str, str]) -> Row | None:
        """Return those tasks of a node that a query wants, from its lists for other queries."""
        lists = [told for known, told in self.before.items() if known.partition("?")[0] == path]
        worst = max(lists, key=lambda told: (told["status"], told.get("seconds", 0)), default=None)
        if not worst or worst["status"] != 200:
            return worst
        rows = {str(row.get("upid", row)): row for told in lists for row in told["data"]}
        for option, field in (("typefilter", "type"), ("vmid", "id")):
            if value := wanted.get(option):
                rows = {upid: row for upid, row in rows.items() if row.get(field) == value}
        return worst | {"data": [*rows.values()]}

    def _response(self, answer: Row, since: float, path: str) -> requests.Response:
        body = answer.get("body")
        if answer["status"] == 200:
            data = answer.get("data")
            old = self.dead if path in ("/nodes", "/cluster/resources") else set()
            aged = [_aged(row, int(since), old) for row in (data if type(data) is list else [data])]
            body = {"data": aged if type(data) is list else aged[0]}
        response = requests.Response()
        response.status_code = answer["status"]
        response.reason = answer.get("reason")
        response._content = b"" if body is None else json.dumps(body).encode()
        return response


def _request(
    session: ProxmoxHttpSession, method: str, url: str, *, params: Row | None, data: Row | None
) -> requests.Response:
    """Hand a request over to what sends it.

    All else that proxmoxer and requests do takes longer than a call. test_connection.py
    sends real requests.
    """
    url = f"{url}?{urlencode(params)}" if params else url
    body = {name: str(value) for name, value in (data or {}).items()}
    request = SimpleNamespace(method=method, url=url, body=body)
    return session.get_adapter(url).send(request, timeout=session.auth.timeout)


def _newest_time(recorded: Row) -> int:
    """Return when the POST began its task or, if there is none, the newest time of a task."""
    if started := str((recorded.get("post") or {}).get("data")).split(":")[4:5]:  # of its UPID
        return int(started[0], 16)
    times = re.findall(r'"(?:start|end)time": (\d+)', json.dumps(recorded["before"]))
    return max(map(int, times), default=0)


def _aged(row: Any, seconds: int, dead: set[str]) -> Any:
    """Return a row with the uptime that it has now, unless its node is dead."""
    if not isinstance(row, dict) or (row.get("uptime") or 0) <= 0 or row.get("node") in dead:
        return row
    return row | {"uptime": row["uptime"] + seconds}


def key(path: str) -> str:
    """Return a path as a key of the recording: without its limits and times."""
    path, _, query = path.partition("?")
    kept = sorted(pair for pair in parse_qsl(query) if pair[0] not in FREE)
    return "?".join([path, "&".join(f"{key}={value}" for key, value in kept)]).rstrip("?")
