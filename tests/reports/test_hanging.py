"""Test that the read-only tools do not wait long for a hanging endpoint or overload a node."""

import asyncio
import re
from typing import Any

import pytest
from aiohttp import web

from src.app import calls
from src.transport.endpoint import Endpoint
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.cluster import Cluster
from tests.support.mcp_client import Patch, call_tool
from tests.support.overrides import Override, set_resource, set_response, set_row, set_vm_disks
from tests.support.replay import Replay, Row
from tests.support.scenarios import NOW, Scenario, healthy_recording
from tests.support.transcripts import run_scenario

HANGING_RESPONSE = {"status": 200, "hangs": True}
# Each list's deadline in seconds. Every request started after it gets one more second.
DEADLINES = {"get_overview": 10, "get_all_machines": 10, "get_all_storage": 31}
GRACE_SECONDS = 3
# A single machine, task or storage. A guest agent has the call's whole time.
DETAIL_PATH_PATTERN = re.compile(r"/\d+/(?!agent/)|/UPID|rrddata")
DETAIL_DEADLINE = 6


def build_task_row(kind: str, vm_id: int, status: str, ago: int) -> Row:
    upid = f"UPID:pve1:0000C350:0A0B0C0D:{NOW - ago:08X}:{kind}:{vm_id}:root@pam:"
    times = {"starttime": NOW - ago, "endtime": NOW - ago + 2}
    fields = {"type": kind, "id": str(vm_id), "node": "pve1", "user": "root@pam"}
    return {"upid": upid, "status": status} | fields | times


FAILED_START = build_task_row("qmstart", 102, "start failed: QEMU exited with code 1", 600)
TASKS = [FAILED_START, build_task_row("qmstart", 101, "OK", 7200)]
PROBLEMS_WITH_FOLLOW_UP_REQUESTS: tuple[
    Override, ...
] = (  # every kind that triggers follow-up requests
    set_resource("qemu/112", status="io-error"),
    set_vm_disks("qemu/112", "fast"),
    set_vm_disks("qemu/100", "fast"),
    set_row("/nodes/pve1/qemu", "vmid", 100, pressureiosome=40),
    set_row("/nodes/pve1/qemu", "vmid", 104, lock="snapshot"),
    set_row("/nodes/pve1/storage", "storage", "fast", type="lvmthin", active=1, used=97, total=100),
    set_row("/nodes", "node", "pve1", mem=23 << 30),
    set_response("/nodes/pve1/tasks?source=all", TASKS),
    set_response("/nodes/pve1/tasks?vmid=102&source=all", TASKS[:1]),
    set_response("/cluster/tasks", TASKS),
    set_response("/nodes/pve1/disks/list", [{"devpath": "/dev/sda", "health": "FAILED!"}]),
    set_row("/nodes/pve1/disks/zfs", "name", "tank", health="ONLINE"),
    set_response("/nodes/pve1/disks/zfs/tank", {"children": [{"name": "/dev/sda1", "leaf": 1}]}),
    set_row("/storage", "storage", "fast", pool="tank"),
)


class TrackedResponses(dict[str, Row]):
    """A dict of recorded responses that remembers which paths were looked up."""

    paths: set[str]

    def get(self, path: str, default: Any = None) -> Any:
        self.paths.add(path)
        return super().get(path, default)


def measure_call_duration(replay: Replay, method: str, **filters: str) -> float:
    """Call a method of a new ProxmoxClient, and return its duration on the virtual clock."""
    replay.clock.now, replay.zero = 0.0, None
    calls.get_or_create_client.cache_clear()
    getattr(calls.get_current_client(), method)(**filters)
    return replay.clock.now


@pytest.mark.parametrize(
    ("call", "filters"),
    [
        ("get_overview", {}),
        ("get_all_machines", {"node": "pve1"}),
        ("get_all_machines", {"name": "web"}),
        ("get_all_machines", {"status": "stopped"}),
        ("get_all_storage", {}),
    ],
)
def test_each_tool_meets_its_deadline_whichever_endpoint_hangs(
    monkeypatch: Patch, call: str, filters: Row
) -> None:
    replay = Replay(healthy_recording(*PROBLEMS_WITH_FOLLOW_UP_REQUESTS), 0)
    replay.before = responses = TrackedResponses(replay.before)
    responses.paths = set()
    replay.start(monkeypatch)
    assert measure_call_duration(replay, call, **filters) < 1
    paths = responses.paths - {"/nodes"}  # every list depends on /nodes
    kinds = {re.sub(r"\d+", "", path): path for path in sorted(paths)}
    limits = {
        (path,): DETAIL_DEADLINE if DETAIL_PATH_PATTERN.search(path) else DEADLINES[call]
        for path in kinds.values()
    }
    for nodes in ("pve1", "pve2", "pve[23]"):
        hanging = tuple(path for path in paths if re.match(f"/nodes/{nodes}/", path))
        limits[hanging] = DEADLINES[call] + GRACE_SECONDS
    durations = {}
    for hanging in limits:
        replay.before = responses | dict.fromkeys(hanging, HANGING_RESPONSE)
        durations[hanging] = measure_call_duration(replay, call, **filters)
    assert not {hung: durations[hung] for hung in limits if durations[hung] > limits[hung] + 0.5}


@pytest.mark.parametrize("call", ["get_overview", "get_all_storage"])
def test_an_offline_node_is_not_queried_for_storage_growth(monkeypatch: Patch, call: str) -> None:
    offline = set_row("/nodes", "node", "pve3", status="offline")
    full = set_resource(
        "storage/pve3/local", disk=60, maxdisk=100
    )  # last reported five minutes ago
    replay = Replay(healthy_recording(offline, full), 0)
    replay.before["/nodes/pve3/storage/local/rrddata?timeframe=week"] = HANGING_RESPONSE
    replay.start(monkeypatch)
    assert measure_call_duration(replay, call) < 1


def test_nodes_with_full_memory_are_queried_concurrently(monkeypatch: Patch) -> None:
    replay = Replay(healthy_recording(), 0)
    for node in ("pve1", "pve2", "pve3"):
        memory = {"total": 100, "used": 95}
        replay.before[f"/nodes/{node}/status"] = {"status": 200, "data": {"memory": memory}}
        rrd = {"status": 200, "data": [], "seconds": 1}
        replay.before[f"/nodes/{node}/rrddata?timeframe=hour"] = rrd
    replay.start(monkeypatch)
    assert measure_call_duration(replay, "get_overview") < 2


@pytest.mark.parametrize(
    ("path", "subject"),
    [
        ("storage/fast/rrddata?timeframe=week", "storage forecasts"),
        ("qemu/112/config?current=1", "machine configurations"),
    ],
)
def test_list_infrastructure_reports_requests_that_timed_out(
    monkeypatch: Patch, path: str, subject: str
) -> None:
    recorded = healthy_recording(*PROBLEMS_WITH_FOLLOW_UP_REQUESTS)
    recorded["before"][f"/nodes/pve1/{path}"] = HANGING_RESPONSE
    result, _ = run_scenario(Scenario("", recorded, "list_infrastructure", {}, 0), monkeypatch)
    again = call_tool("list_infrastructure")  # while the first request still hangs
    for text in (result.text, again.text):
        assert f"{subject} on pve1: no response in time" in text


def test_a_hanging_request_of_another_tool_call_is_not_reported_as_a_timeout(
    monkeypatch: Patch,
) -> None:
    replay = Replay(healthy_recording(), 0)
    replay.before["/nodes/pve1/disks/list"] = HANGING_RESPONSE
    replay.start(monkeypatch)
    calls.get_or_create_client.cache_clear()
    calls.get_current_client().api.start_get(Endpoint("nodes/pve1/disks/list"))
    assert "some details" not in call_tool("list_infrastructure").text


@pytest.mark.usefixtures("configured")
def test_a_node_gets_at_most_two_concurrent_machine_requests(cluster: Cluster) -> None:
    running, peak, barrier = 0, 0, asyncio.Barrier(2)

    async def config(_: web.Request) -> web.Response:
        nonlocal running, peak
        running += 1
        peak = max(peak, running)
        await barrier.wait()
        await asyncio.sleep(0.01)  # time for a third request to arrive
        running -= 1
        return web.json_response({"data": {}})

    for vm_id in range(100, 110):
        cluster.pve.add_vm(vm_id, f"vm-{vm_id}")
        cluster.raw[f"/nodes/pve1/qemu/{vm_id}/config"] = config
    calls.get_current_client().get_all_machines(node="pve1")
    assert peak == 2  # a node has three API workers


class QueueingCluster(ChangingCluster):
    """A cluster in which all requests to pve1 wait behind its disks, except those sent later."""

    def _look_up_get(self, path):
        entry, age = super()._look_up_get(path)
        is_queued = path.startswith("/nodes/pve1/") and self.clock.now < 1
        return entry | {"seconds": 16 if is_queued else 0}, age


def test_a_node_whose_requests_queued_behind_sleeping_disks_is_not_called_unresponsive(monkeypatch):
    QueueingCluster(healthy_recording()).start(monkeypatch)
    overview = new_client().get_overview()
    assert overview.attention == []
    assert overview.nodes[0].status == "online"
