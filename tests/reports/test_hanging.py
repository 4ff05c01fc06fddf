"""Test that no list takes long if something does not answer, and that none overloads a node."""

import asyncio
import re
from typing import Any

import pytest
from aiohttp import web

from src import calls
from src.proxmox.source import Source
from tests.support.cluster import Cluster
from tests.support.mcp_client import Patch, call_tool
from tests.support.overrides import Override, answer, disk_on, resource, row
from tests.support.replay import Replay, Row
from tests.support.scenarios import Scenario, healthy_recording
from tests.support.transcripts import play

NOON = 1795699800  # when the cluster at rest was recorded
HANGS = {"status": 200, "hangs": True}
# The seconds after which a list ends. What it then still has to ask gets a second each time.
LIMITS = {"get_overview": 10, "get_all_machines": 10, "get_all_storage": 31}
AFTERWARDS = 3
DETAIL, DETAIL_LIMIT = re.compile(r"/\d+/|/UPID|rrddata"), 6  # of one machine, task or storage


def task(kind: str, vm_id: int, status: str, ago: int) -> Row:
    upid = f"UPID:pve1:0000C350:0A0B0C0D:{NOON - ago:08X}:{kind}:{vm_id}:root@pam:"
    times = {"starttime": NOON - ago, "endtime": NOON - ago + 2}
    about = {"type": kind, "id": str(vm_id), "node": "pve1", "user": "root@pam"}
    return {"upid": upid, "status": status} | about | times


FAILED = task("qmstart", 102, "start failed: QEMU exited with code 1", 600)
TASKS = [FAILED, task("qmstart", 101, "OK", 7200)]
TROUBLE: tuple[Override, ...] = (  # of all kinds for which a list asks more
    resource("qemu/112", status="io-error"),
    disk_on("qemu/112", "fast"),
    disk_on("qemu/100", "fast"),
    row("/nodes/pve1/qemu", "vmid", 100, pressureiosome=40),
    row("/nodes/pve1/qemu", "vmid", 104, lock="snapshot"),
    row("/nodes/pve1/storage", "storage", "fast", type="lvmthin", active=1, used=97, total=100),
    row("/nodes", "node", "pve1", mem=23 << 30),
    answer("/nodes/pve1/tasks?source=all", TASKS),
    answer("/nodes/pve1/tasks?vmid=102&source=all", TASKS[:1]),
    answer("/cluster/tasks", TASKS),
    answer("/nodes/pve1/disks/list", [{"devpath": "/dev/sda", "health": "FAILED!"}]),
    row("/nodes/pve1/disks/zfs", "name", "tank", health="ONLINE"),
    answer("/nodes/pve1/disks/zfs/tank", {"children": [{"name": "/dev/sda1", "leaf": 1}]}),
    row("/storage", "storage", "fast", pool="tank"),
)


class Asked(dict[str, Row]):
    """The recorded answers, which remember the paths that were asked."""

    paths: set[str]

    def get(self, path: str, default: Any = None) -> Any:
        self.paths.add(path)
        return super().get(path, default)


def seconds(replay: Replay, call: str, **filters: str) -> float:
    """Return how long a call of a new client takes."""
    replay.clock.now, replay.zero = 0.0, None
    calls.client_with.cache_clear()
    getattr(calls.client(), call)(**filters)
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
def test_whatever_hangs_a_list_ends_in_time(monkeypatch: Patch, call: str, filters: Row) -> None:
    replay = Replay(healthy_recording(*TROUBLE), 0)
    replay.before = known = Asked(replay.before)
    known.paths = set()
    replay.start(monkeypatch)
    assert seconds(replay, call, **filters) < 1
    paths = known.paths - {"/nodes"}  # without which there is no list
    kinds = {re.sub(r"\d+", "", path): path for path in sorted(paths)}
    limits = {
        (path,): DETAIL_LIMIT if DETAIL.search(path) else LIMITS[call] for path in kinds.values()
    }
    for nodes in ("pve1", "pve2", "pve[23]"):
        hanging = tuple(path for path in paths if re.match(f"/nodes/{nodes}/", path))
        limits[hanging] = LIMITS[call] + AFTERWARDS
    taken = {}
    for hanging in limits:
        replay.before = known | dict.fromkeys(hanging, HANGS)
        taken[hanging] = seconds(replay, call, **filters)
    assert not {each: taken[each] for each in limits if taken[each] > limits[each] + 0.5}


@pytest.mark.parametrize("call", ["get_overview", "get_all_storage"])
def test_a_node_that_is_off_is_not_asked_how_its_storages_grow(
    monkeypatch: Patch, call: str
) -> None:
    off = row("/nodes", "node", "pve3", status="offline")
    full = resource("storage/pve3/local", disk=60, maxdisk=100)  # as it told five minutes ago
    replay = Replay(healthy_recording(off, full), 0)
    replay.before["/nodes/pve3/storage/local/rrddata?timeframe=week"] = HANGS
    replay.start(monkeypatch)
    assert seconds(replay, call) < 1


def test_nodes_that_are_full_are_asked_at_once_what_fills_them(monkeypatch: Patch) -> None:
    replay = Replay(healthy_recording(), 0)
    for node in ("pve1", "pve2", "pve3"):
        memory = {"total": 100, "used": 95}
        replay.before[f"/nodes/{node}/status"] = {"status": 200, "data": {"memory": memory}}
        figures = {"status": 200, "data": [], "seconds": 1}
        replay.before[f"/nodes/{node}/rrddata?timeframe=hour"] = figures
    replay.start(monkeypatch)
    assert seconds(replay, "get_overview") < 2


@pytest.mark.parametrize(
    ("path", "subject"),
    [
        ("storage/fast/rrddata?timeframe=week", "storage forecasts"),
        ("qemu/112/config?current=1", "some causes and forecasts"),
    ],
)
def test_list_infrastructure_says_that_it_gave_up(
    monkeypatch: Patch, path: str, subject: str
) -> None:
    recorded = healthy_recording(*TROUBLE)
    recorded["before"][f"/nodes/pve1/{path}"] = HANGS
    found, _ = play(Scenario("", recorded, "list_infrastructure", {}, 0), monkeypatch)
    again = call_tool("list_infrastructure")  # while the first request still hangs
    for text in (found.text, again.text):
        assert f"{subject} on pve1 (no answer in time)" in text


def test_list_infrastructure_does_not_speak_of_what_another_list_waits_for(
    monkeypatch: Patch,
) -> None:
    replay = Replay(healthy_recording(), 0)
    replay.before["/nodes/pve1/disks/list"] = HANGS
    replay.start(monkeypatch)
    calls.client_with.cache_clear()
    calls.client().api.ask(Source("nodes/pve1/disks/list"))
    assert "some causes and forecasts" not in call_tool("list_infrastructure").text


@pytest.mark.usefixtures("configured")
def test_a_node_gets_two_questions_about_its_machines_at_a_time(cluster: Cluster) -> None:
    running, most, two = 0, 0, asyncio.Barrier(2)

    async def config(_: web.Request) -> web.Response:
        nonlocal running, most
        running += 1
        most = max(most, running)
        await two.wait()
        await asyncio.sleep(0.01)  # in which a third one would come
        running -= 1
        return web.json_response({"data": {}})

    for vm_id in range(100, 110):
        cluster.pve.add_vm(vm_id, f"vm-{vm_id}")
        cluster.raw[f"/nodes/pve1/qemu/{vm_id}/config"] = config
    calls.client().get_all_machines(node="pve1")
    assert most == 2  # of its three workers
