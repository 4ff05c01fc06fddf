"""Test `details`, and the load that lists with many requests put on a cluster."""

import asyncio
from collections import Counter

import anyio
from aiohttp import web
from mcp import Client

from src import server
from src.rendering.response import MAX_RESPONSE_CHARS
from tests.support.overrides import ETHERNET, answer, disk_on, guest, response_for
from tests.support.rrd import serve_rrd_data
from tests.support.scenarios import NOW, healthy_scenario
from tests.support.tasks import DAY
from tests.support.transcripts import play

GIB = 1024**3
FULL_DISK = {"name": "sda1", "mountpoint": "/var", "used-bytes": 95 * GIB, "total-bytes": 100 * GIB}
OVERRIDES = (
    guest(112, [ETHERNET], [FULL_DISK]),
    answer("/nodes/pve1/qemu/101/snapshot", [{"name": "old", "snaptime": NOW - 200 * DAY}]),
    disk_on("qemu/300", "nas-vm", node="pve2"),
)


def list_machines(patch, *overrides, **arguments):
    return play(healthy_scenario("", "list_machines", *overrides, **arguments), patch)[0]


def test_the_hint_under_a_long_list_names_the_parameter(monkeypatch):
    assert "details=true" in list_machines(monkeypatch).text
    assert "details=true" not in list_machines(monkeypatch, details=True).text


def test_one_call_shows_full_disks_old_snapshots_and_storages(monkeypatch):
    result = list_machines(monkeypatch, *OVERRIDES, details=True)
    machines = {machine["vm_id"]: machine for machine in result.data["machines"]}
    assert len(machines) > 10
    assert machines[112]["fullest_disk"]["mountpoint"] == "/var"
    assert machines[101]["oldest_snapshot"] == NOW - 200 * DAY
    assert machines[300]["storages"] == ["nas-vm"]
    for line in (
        'Fullest guest file systems: VM 112 (agentok) "/var" 95%',
        "Oldest snapshots: VM 101 (ignorer) from 2026-05-31",
        'Disks on storage "nas-vm": VM 300 (db).',
    ):
        assert line in result.text
        assert any(note.startswith(line) for note in result.data["notes"])


def test_details_that_time_out_are_not_reported_as_absent(monkeypatch):
    def hang(recorded):
        response_for(recorded, "/nodes/pve1/qemu/101/snapshot")["hangs"] = True

    text = list_machines(monkeypatch, hang, details=True).text
    assert "Snapshots are unknown for 1 machine." in text
    assert "No listed machine has a snapshot" not in text
    assert "some details on pve1: no response in time" in text


def track_concurrency(cluster, queue_of):
    """Return a counter of the most requests that were open at once in each queue."""
    open_requests, most = Counter(), Counter()
    respond = cluster.pve._answer

    async def tracked(request, *options) -> web.Response:
        queue = queue_of(request.path.split("/")[3:])
        open_requests[queue] += 1
        most[queue] = max(most[queue], open_requests[queue])
        await asyncio.sleep(0.002)
        response = await respond(request, *options)
        open_requests[queue] -= 1
        return response

    cluster.pve._answer = tracked
    return most


def add_machines(cluster, count):
    cluster.pve.add_node("pve2")
    for n in range(count):
        config = {"memory": 4096, "cores": 4, "scsi0": f"local-lvm:vm-{100 + n}-disk-0,size=32G"}
        name = f"application-server-{n:03}.example.com"
        cluster.pve.add_vm(100 + n, name, node=f"pve{n % 2 + 1}", status="running", config=config)
    serve_rrd_data(cluster)


def test_a_long_list_sends_two_requests_at_a_time_per_node_and_for_rrd_data(cluster, call):
    def queue_of(parts):
        if parts[-1] == "rrddata" and "storage" not in parts:
            return "rrddata"
        return parts[1] if len(parts) > 4 and parts[2] == "qemu" else "other"

    add_machines(cluster, 14)
    most = track_concurrency(cluster, queue_of)
    assert not call("list_machines", since="10m", details=True).is_error
    assert {most[queue] for queue in ("pve1", "pve2", "rrddata")} <= {1, 2}


def test_rows_that_do_not_fit_are_counted_and_the_digest_still_covers_them(
    cluster, call, monkeypatch
):
    limit = MAX_RESPONSE_CHARS // 8
    monkeypatch.setattr("src.rendering.response.MAX_RESPONSE_CHARS", limit)
    add_machines(cluster, 12)
    result = call("list_machines", since="10m", details=True)
    assert max(len(result.text), len(str(result.data))) <= limit
    assert len(result.data["machines"]) + result.data["not_shown"] == 12
    assert f"Not shown: {result.data['not_shown']} more rows" in result.text
    assert "VM 111 (application-server-011.example.com)." in result.text


def test_only_calls_with_a_period_or_details_report_progress(demo, configured):
    async def count_reports(tool, arguments):
        reports = []

        async def on_progress(*report):
            reports.append(report)

        async with Client(server.mcp, validate_tool_results=False) as client:
            result = await client.call_tool(tool, arguments, progress_callback=on_progress)
        assert not result.is_error
        return len(reports)

    serve_rrd_data(demo)
    assert anyio.run(count_reports, "list_infrastructure", {"since": "10m"})
    assert anyio.run(count_reports, "list_machines", {"details": True})
    assert not anyio.run(count_reports, "list_machines", {})
