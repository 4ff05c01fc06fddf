"""Replay a recording of a real cluster (see tests/recordings/README.md) on a virtual clock.

Requests and sleeps advance the clock by their duration without really waiting, so a tool call
always gives exactly the same answer.
"""

import math
import re
from collections.abc import Callable
from concurrent.futures import ALL_COMPLETED
from enum import Enum
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pytest
import requests
from pydantic_core import from_json, to_json  # the json module takes up to three times as long

from src.transport.responses import Body
from src.transport.workers import release_frames
from tests.support import healthy
from tests.support.cluster import build_environ
from tests.support.request_queues import limit_request_queues
from tests.support.routing import route_requests
from tests.support.secret import SECRET

RECORDINGS = Path(__file__).parents[1] / "recordings"
ENVIRON = build_environ("https://pve1.example.com:8006", "mcp@pve", "mcp-token", SECRET, "true")
ROUND_TRIP_SECONDS = 0.01  # seconds
# These do not select a recorded response. `limit` is applied to that response afterwards.
IGNORED_PARAMS = ("limit", "start", "since", "starttime", "start-time")

type Row = dict[str, Any]


class Source(Enum):
    """Where a replayed response comes from."""

    RECORDING = "recorded, or set by the test"
    DERIVED = "derived from other responses"
    DEFAULT = "defaults from tests/support/healthy.py"


class ReplayedResponse(requests.Response):
    """A response without a cookie jar, and with a known encoding, which need not be guessed."""

    def __init__(self, status: int, reason: str | None, body: bytes) -> None:
        self.status_code = status
        self.reason = reason
        self.headers = {}
        self.encoding = "utf-8"
        self._content = Body(body)


def load_recording(name: str) -> Row:
    """Load tests/recordings/NAME.json."""
    return from_json((RECORDINGS / f"{name}.json").read_bytes())


class Clock:
    """A virtual clock that replaces the `time` module, thread pools and `futures.wait`.

    The clock simulates threads. `submit` runs a function immediately, notes the end time, and
    rewinds the clock. The future is done when the clock reaches that end time.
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
        """Run a function now, and return a future that completes at its virtual end time."""
        previous_time = self.now
        try:
            return VirtualFuture(self, call(*args), None)
        except Exception as error:  # noqa: BLE001 - result() raises it again
            release_frames(error)
            return VirtualFuture(self, None, error)
        finally:
            self.now = previous_time

    def wait(
        self, futures: Any, timeout: float, return_when: str = ALL_COMPLETED
    ) -> tuple[set[Any], set[Any]]:
        """Return the futures that are done within the timeout, and those that are not."""
        choose_end = max if return_when == ALL_COMPLETED else min
        end = choose_end((future.end for future in futures), default=self.now)
        self.now = min(max(self.now, end), self.now + timeout)
        done = {future for future in futures if future.done()}
        return done, set(futures) - done


class VirtualFuture:
    """The outcome of a simulated thread, which has just ended on the clock.

    It replaces `Future`, whose locks are slow, and needless without real threads.
    """

    def __init__(self, clock: Clock, result: Any, error: Exception | None) -> None:
        self.end = clock.now
        self._clock = clock
        self._result = result
        self._error = error

    def done(self) -> bool:
        return self.end <= self._clock.now

    def running(self) -> bool:
        return not self.done()

    def cancel(self) -> bool:
        return False  # a simulated thread starts at once

    def cancelled(self) -> bool:
        return False

    def exception(self) -> Exception | None:
        return self._error

    def result(self) -> Any:
        """Advance the clock to the thread's end, and return its result or raise its error."""
        self._clock.now = max(self._clock.now, self.end)
        if self._error:
            raise self._error
        return self._result

    def add_done_callback(self, callback: Callable[[VirtualFuture], object]) -> None:
        """Run the callback now, with the clock temporarily set to the thread's end."""
        previous_time, self._clock.now = self._clock.now, self.end
        callback(self)
        self._clock.now = previous_time


class Replay:
    """A fake cluster that responds to requests from a recording.

    A recording covers one event, such as a VM start or a node failure. It holds the responses from
    before and after that event. By default, the client's POST triggers the event. If `at` is given,
    the event happened `at` seconds before the client's first request.

    `posts` lists the POSTs that the client sent. `source_by_path` says for each GET whether the
    response was in the recording, was derived from other responses, or was a default.
    """

    def __init__(self, recorded: Row, at: float | None = None) -> None:
        self.at = at
        self.zero: float | None = None  # the clock's time at second 0 of the recording
        self.posts: list[tuple[str, Row]] = []
        self.source_by_path: dict[str, Source] = {}
        self.unknown: set[str] = set()  # requested paths for which there is no response
        self.before = {normalize_path(path): entry for path, entry in recorded["before"].items()}
        self.after: dict[str, list[Row]] = {}
        for entry in recorded.get("after", []):
            self.after.setdefault(normalize_path(entry["path"]), []).append(entry)
        post = recorded.get("post") or {}
        self.recorded_posts = [*([post] if post else []), *recorded.get("earlier", [])]
        self.clock = Clock((recorded.get("now") or _infer_start_time(recorded)) + (at or 0))
        events = [event["what"] for event in recorded.get("events", [])]
        self.dead_nodes = {*re.findall(r"\bpve\d", " ".join(e for e in events if "power" in e))}

    def start(self, patch: pytest.MonkeyPatch) -> None:
        """Route the requests of new clients to the replay, and install the virtual clock."""
        for name, value in ENVIRON.items():
            patch.setenv(name, value)
        modules = (
            "transport.agent_queue",
            "transport.cache",
            "transport.gate",
            "transport.scheduler",
            "transport.reader",
            "transport.connection",
        )
        for module in (*modules, "power.wait", "power.execute"):
            patch.setattr(f"src.{module}.time", self.clock)
        for module in ("api", "throttle"):
            patch.setattr(f"src.transport.{module}.WorkerPool", lambda *_, **__: self.clock)
        for module in ("agent_queue", "api", "failover", "gate", "scheduler"):
            patch.setattr(f"src.transport.{module}.wait", self.clock.wait)
        limit_request_queues(patch, self.clock, "agent_queue")
        route_requests(patch, self.send)

    def send(self, request: Any, *, timeout: Any) -> requests.Response:
        """Replace `HTTPAdapter.send`: advance the clock, and return the recorded response."""
        self.clock.sleep(ROUND_TRIP_SECONDS)
        connect_timeout, read_timeout = timeout
        path, full_path = _parse_url(request.url)
        if self.zero is None and self.at is not None:
            self.zero = self.clock.monotonic() - self.at
        if request.method == "POST":
            entry, age = self._look_up_post(path, request.body), 0.0
        else:
            entry, age = self._look_up_get(full_path)
            self.source_by_path[full_path] = entry.get("source", Source.RECORDING)
        if entry["status"] == 0:  # a connection error, which has no HTTP status
            self.clock.sleep(min(entry.get("seconds", 0), connect_timeout))
            raise requests.ConnectTimeout if "113" in entry["error"] else requests.ConnectionError
        seconds = 3600 if entry.get("hangs") else entry.get("seconds", 0)
        self.clock.sleep(min(seconds, read_timeout))
        if seconds > read_timeout:
            raise requests.ReadTimeout(TimeoutError())
        return self._build_response(_apply_limit(entry, request.url), age, path)

    def _look_up_post(self, path: str, body: Row) -> Row:
        self.posts.append((path, body))
        # Some POSTs were recorded without overrule-shutdown, because no shutdown was running.
        # None was recorded with a timeout.
        plain_body = {name: body[name] for name in body.keys() - {"overrule-shutdown", "timeout"}}
        for candidate in (body, plain_body):
            for post in self.recorded_posts:
                recorded_body = {name: str(value) for name, value in post["body"].items()}
                if (post["path"], recorded_body) == (path, candidate):
                    self.zero = self.zero or self.clock.monotonic()
                    return post | {"body": post.get("body_of_answer")}
        return {"status": 501, "reason": "not recorded"}

    def _look_up_get(self, path: str) -> tuple[Row, float]:
        """Return the recorded response to a GET, and the virtual seconds since it was recorded."""
        now = None if self.zero is None else self.clock.monotonic() - self.zero
        if path not in self.before and "/storage?content=" in path:
            path, _, content = path.partition("?content=")
            entry, age = self._look_up_get(path)
            return _select_storages(entry, content.replace(",", "|")), age
        if path not in self.before:  # fall back to the response without a type filter
            path = path.partition("?type=")[0]
        entry, age = self.before.get(path), now or 0.0
        for later in self.after.get(path, []):
            if now is not None and later["t"] <= now:
                entry, age = later, now - later["t"]
        return entry or self._make_default_entry(path), age

    def _make_default_entry(self, path: str) -> Row:
        """Return a plausible response for a path that was not recorded."""
        path, _, query = path.partition("?")
        # The node that we connect to serves the RRD data of all nodes and guests.
        is_local = path.endswith("/rrddata") and "/storage/" not in path
        if not is_local and (node := re.match("/nodes/[^/]+/", path)):
            # A node's pveproxy serves its status, tasks and network, and its pvedaemon the rest.
            similar_path = node[0] + ("status" if re.search("/tasks|/network$", path) else "lxc")
            if similar_path in self.before and self._look_up_get(similar_path)[0]["status"] > 500:
                # That daemon is not responding.
                return self._look_up_get(similar_path)[0] | {"source": Source.DERIVED}
        if path.endswith("/tasks") and (tasks := self._filter_tasks(path, dict(parse_qsl(query)))):
            return tasks | {"source": Source.DERIVED}
        data = healthy.find_response(path, healthy.RESPONSES, healthy.REPLAY_ONLY_RESPONSES)
        source = Source.DEFAULT
        if re.fullmatch("/nodes/[^/]+/(qemu|lxc)/[^/]+/status/current", path):
            data, source = self._derive_machine_status(path), Source.DERIVED
        if self.recorded_posts and (match := re.fullmatch("/nodes/([^/]+)/qemu", path)):
            resources = self._look_up_get("/cluster/resources")[0].get("data") or []
            data = [
                row for row in resources if (row["type"], row.get("node")) == ("qemu", match[1])
            ]
            source = Source.DERIVED
        if disks := self._derive_disks(path):
            data = {key: value for key, value in data.items() if key not in ("scsi0", "rootfs")}
            data, source = data | disks, Source.DERIVED
        if path == "/cluster/ha/status/current":  # it agrees with a recorded loss of quorum
            rows = self._look_up_get("/cluster/status")[0].get("data") or []
            data[0]["quorate"] = int(all(row.get("quorate", 1) for row in rows))
        if data is None:
            self.unknown.add(path)
            return {
                "status": 501,
                "reason": f"Method 'GET {path}' not implemented",
                "source": source,
            }
        return {"status": 200, "data": data, "source": source}

    def _derive_machine_status(self, path: str) -> Row | None:
        """Build a status/current response from the node's guest list and /cluster/resources."""
        _, _, node, kind, vm_id, *_ = path.split("/")
        rows = self._look_up_get(f"/nodes/{node}/{kind}")[0].get("data") or []
        resources = self._look_up_get("/cluster/resources")[0].get("data") or []
        rows = rows + [row for row in resources if (row["type"], row.get("node")) == (kind, node)]
        machine = next((row for row in rows if str(row["vmid"]) == vm_id), None)
        state = next(
            (row["status"] for row in resources if row.get("id") == f"{kind}/{vm_id}"), None
        )
        if machine and kind == "qemu" and machine["status"] != "stopped":
            machine = machine | {"running-qemu": "10.0.2"}  # shows that QEMU responds
        return machine and machine | {"qmpstatus": state or machine["status"]}

    def _derive_disks(self, path: str) -> Row:
        """Return the disks of an HA machine's configuration, if a recorded backup job lists them.

        The default disk is local, which would be a problem for such a machine.
        """
        if not (match := re.fullmatch(r"/nodes/[^/]+/((?:qemu|lxc)/(\d+))/config", path)):
            return {}
        resources = self._look_up_get("/cluster/resources")[0].get("data") or []
        if not any(row.get("id") == match[1] and row.get("hastate") for row in resources):
            return {}
        return {
            volume["id"].partition(":")[2]: volume["name"]
            for name, entry in self.before.items()
            if name.endswith("/included_volumes") and isinstance(entry.get("data"), dict)
            for guest in entry["data"].get("children", [])
            if str(guest["id"]) == match[2]
            for volume in guest.get("children", [])
            if "name" in volume
        }

    def _filter_tasks(self, path: str, query: dict[str, str]) -> Row | None:
        """Answer an unrecorded task query by filtering the node's recorded task lists."""
        entries = [entry for name, entry in self.before.items() if name.partition("?")[0] == path]
        if not entries:
            return None
        worst = max(entries, key=lambda entry: (entry["status"], entry.get("seconds", 0)))
        if worst["status"] != 200:
            return worst
        rows = {str(row.get("upid", row)): row for entry in entries for row in entry["data"]}
        if "source" not in query:  # by default, Proxmox lists only the ended tasks
            rows = {upid: row for upid, row in rows.items() if row.get("endtime")}
        for param, field in (("typefilter", "type"), ("vmid", "id")):
            if value := query.get(param):
                rows = {upid: row for upid, row in rows.items() if row.get(field) == value}
        # Proxmox lists the running tasks first, and then the others by their end, newest first.
        tasks = sorted(rows.values(), key=lambda row: -(row.get("endtime") or math.inf))
        return worst | {"data": tasks}

    def _build_response(self, entry: Row, age: float, path: str) -> requests.Response:
        body = entry.get("body")
        if entry["status"] == 200 and not int(age):
            body = {"data": entry.get("data")}
        elif entry["status"] == 200:
            data = entry.get("data")
            stale_nodes = self.dead_nodes if path in ("/nodes", "/cluster/resources") else set()
            rows = data if type(data) is list else [data]
            rows = [_advance_uptime(row, int(age), stale_nodes) for row in rows]
            body = {"data": rows if type(data) is list else rows[0]}
        if "changes" in entry:
            body["changes"] = entry["changes"]
        content = b"" if body is None else to_json(body)
        return ReplayedResponse(entry["status"], entry.get("reason"), content)


def _apply_limit(entry: Row, url: str) -> Row:
    """Keep the first rows of a task list or a log. The limit 0 requests a whole log."""
    limit = re.search(r"[?&]limit=([1-9]\d*)", url)
    if limit and isinstance(entry.get("data"), list):
        return entry | {"data": entry["data"][: int(limit[1])]}
    return entry


def _select_storages(entry: Row, content_pattern: str) -> Row:
    """Filter a node's storage list by content, as `storage_info` in pve-storage does.

    If the filter omits every inactive storage, it also omits the delay that they caused.
    """
    if not entry.get("data"):
        return entry
    for general, restricted in (("images", "vm-vol|vm-state"), ("rootdir", "ct-vol")):
        content_pattern = content_pattern.replace(general, f"{general}|{restricted}")
    rows = [
        row
        for row in entry["data"]
        if row.get("enabled", 1) and re.search(content_pattern, row.get("content", "images"))
    ]
    inactive = [row for row in entry["data"] if row.get("enabled", 1) and not row.get("active")]
    if inactive and not any(row in rows for row in inactive):
        return entry | {"data": rows, "seconds": 0}
    return entry | {"data": rows}


def _infer_start_time(recorded: Row) -> int:
    """Return the Unix time at which a recording starts.

    This is the start time of the recorded POST's task. Without a POST, it is the latest time in
    the recorded task lists.
    """
    if started := str((recorded.get("post") or {}).get("data")).split(":")[4:5]:  # from the UPID
        return int(started[0], 16)
    times = re.findall(rb'"(?:start|end)time":(\d+)', to_json(recorded["before"]))
    return max(map(int, times), default=0)


def record_requests(monkeypatch):
    """Start recording requests. Return the list to which each request's URL is appended."""
    urls, send = [], Replay.send

    def record_and_send(replay, request, **options):
        urls.append(request.url)
        return send(replay, request, **options)

    monkeypatch.setattr(Replay, "send", record_and_send)
    return urls


def _advance_uptime(row: Any, seconds: int, stale_nodes: set[str]) -> Any:
    """Add `seconds` to the uptime in a response row. Rows from `stale_nodes` stay unchanged."""
    if not isinstance(row, dict) or (row.get("uptime") or 0) <= 0 or row.get("node") in stale_nodes:
        return row
    return row | {"uptime": row["uptime"] + seconds}


@cache
def _parse_url(url: str) -> tuple[str, str]:
    """Return the API path of a URL, without and with its normalized query."""
    parts = urlsplit(url)
    path = parts.path.removeprefix("/api2/json")
    return path, normalize_path(f"{path}?{parts.query}")


@cache
def normalize_path(path: str) -> str:
    """Sort a path's query parameters and drop IGNORED_PARAMS, so that equal requests match."""
    path, _, query = path.partition("?")
    params = sorted(pair for pair in parse_qsl(query) if pair[0] not in IGNORED_PARAMS)
    return "?".join([path, "&".join(f"{name}={value}" for name, value in params)]).rstrip("?")
