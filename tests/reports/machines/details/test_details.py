"""Test the `details` argument of list_machines, and the limits on answer size and requests."""

import asyncio
import json
from collections import Counter
from typing import get_type_hints

import anyio
import pytest
from aiohttp import web
from mcp import Client

from src import server
from src.app.rendering.response import MAX_RESPONSE_CHARS, render
from src.models import FileSystem, Machine, Machines, Period, Usage
from src.reports.machines.details.addresses import describe_missing_addresses
from src.reports.machines.report import summarize_machine_details
from src.reports.machines.selection import MachineFields
from tests.support.overrides import (
    ETHERNET,
    ensure_response,
    set_guest_agent_data,
    set_response,
    set_vm_disks,
)
from tests.support.rrd import serve_rrd_data
from tests.support.scenarios import NOW, healthy_scenario
from tests.support.tasks import DAY
from tests.support.transcripts import run_scenario

GIB = 1024**3
FULL_DISK = {"name": "sda1", "mountpoint": "/var", "used-bytes": 95 * GIB, "total-bytes": 100 * GIB}
FULL_DISK_AND_OLD_SNAPSHOT = (
    set_guest_agent_data(112, [ETHERNET], [FULL_DISK]),
    set_response("/nodes/pve1/qemu/101/snapshot", [{"name": "old", "snaptime": NOW - 200 * DAY}]),
    set_vm_disks("qemu/300", "nas-vm", node="pve2"),
)


def call_list_machines(patch, *overrides, **arguments):
    return run_scenario(healthy_scenario("", "list_machines", *overrides, **arguments), patch)[0]


def test_the_details_argument_is_suggested_if_many_machines_are_listed(monkeypatch):
    assert "details=true" in call_list_machines(monkeypatch).text
    assert "details=true" not in call_list_machines(monkeypatch, details=True).text


def test_the_details_argument_adds_full_disks_old_snapshots_and_storages(monkeypatch):
    result = call_list_machines(monkeypatch, *FULL_DISK_AND_OLD_SNAPSHOT, details=True)
    machines = {machine["vm_id"]: machine for machine in result.data["machines"]}
    assert len(machines) > 10
    assert machines[112]["fullest_disk"]["mountpoint"] == "/var"
    assert machines[101]["oldest_snapshot"] == NOW - 200 * DAY
    assert machines[300]["storages"] == ["nas-vm"]
    (row,) = (line for line in result.text.splitlines() if line.startswith("VM 300 (db) |"))
    assert "| nas-vm (" in row
    assert result.text.count("Disks on") == 1
    for line in (
        'Fullest guest file systems: VM 112 (agentok) "/var" 95%',
        "Oldest snapshots: VM 101 (ignorer) from 2026-05-31",
    ):
        assert line in result.text
        assert any(note.startswith(line) for note in result.data["notes"])


def test_snapshots_are_reported_as_unknown_if_their_request_times_out(monkeypatch):
    def hang(recorded):
        ensure_response(recorded, "/nodes/pve1/qemu/101/snapshot")["hangs"] = True

    text = call_list_machines(monkeypatch, hang, details=True).text
    assert "Snapshots are unknown for 1 machine." in text
    assert "No listed machine has a snapshot" not in text
    assert "snapshots on pve1: no response in time" in text


def track_concurrency(cluster, get_queue_name):
    """Start counting concurrent requests. Return a Counter of the highest count in each queue.

    `get_queue_name` takes the segments of a request's path and returns the request's queue.
    """
    open_requests, most = Counter(), Counter()
    respond = cluster.pve._answer

    async def tracked(request, *options) -> web.Response:
        queue = get_queue_name(request.path.split("/")[3:])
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


def test_each_request_queue_has_at_most_two_concurrent_requests(cluster, call):
    """Each node has a queue for its machines, and one for its agents. RRD data has its own."""

    def get_queue_name(parts):
        if parts[-1] == "rrddata" and "storage" not in parts:
            return "rrddata"
        if "agent" in parts:
            return f"{parts[1]}/agents"
        return parts[1] if len(parts) > 4 and parts[2] == "qemu" else "other"

    add_machines(cluster, 14)
    most = track_concurrency(cluster, get_queue_name)
    assert not call("list_machines", since="10m", details=True).is_error
    assert {most[queue] for queue in ("pve1", "pve2", "pve1/agents", "rrddata")} <= {1, 2}


def test_the_summary_still_covers_machines_that_were_dropped_to_fit_the_size_limit(
    cluster, call, monkeypatch
):
    limit = MAX_RESPONSE_CHARS // 8
    monkeypatch.setattr("src.app.rendering.response.MAX_RESPONSE_CHARS", limit)
    add_machines(cluster, 12)
    result = call("list_machines", since="10m", details=True)
    assert max(len(result.text), len(json.dumps(result.data))) <= limit
    assert len(result.data["machines"]) + result.data["not_shown"] == 12
    assert f"Not shown: {result.data['not_shown']} more rows" in result.data["notes"][-1]
    assert result.data["summary"].startswith("12 machines")
    assert "File system usage is unknown for 12 running machines." in result.data["notes"]


def build_vm(vm_id, **fields):
    defaults = {"name": f"app-{vm_id}", "node": "pve1", "type": "qemu", "status": "running"}
    defaults |= {"cpu": 0.1234, "cpus": 4, "memory_used": 3 * GIB, "memory_total": 4 * GIB}
    return Machine(vm_id=vm_id, **defaults | {"uptime": 30 * DAY} | fields)


def test_a_guest_on_a_silent_node_is_not_said_to_be_stopped_in_an_address_search():
    machines = [build_vm(100, status="stopped"), build_vm(101, live=False)]
    assert describe_missing_addresses(machines, {}) == [
        "No IP address is known for VM 100 (app-100): not running.",
        "No IP address is known for VM 101 (app-101): the node did not respond.",
    ]


def render_machines(machines, period=None):
    """Render `machines` and 5,000 characters of notes. Assert that the answer is not too large."""
    text, data = render(Machines(summary="", notes=["x" * 5000], machines=machines, period=period))
    assert max(len(text), len(json.dumps(data, default=vars))) <= MAX_RESPONSE_CHARS
    return text, data


@pytest.mark.parametrize(
    ("count", "peak_fields"),
    [(35, 12), (36, 5), (70, 5), (71, 1), (100, 1)],
)
def test_up_to_100_machines_with_usage_fit_within_the_size_limit(count, peak_fields):
    fields = {}
    for metric, value in {"cpu": 0.1234, "memory": 3 * GIB, "disk": 900_000, "network": 1}.items():
        fields |= {f"{metric}_average": value, f"{metric}_peak": 2 * value}
        fields |= {f"{metric}_peak_at": NOW, f"{metric}_peak_time": "Thu 02:10"}
    usage = Usage(running_share=1, coverage=0.9995, **fields)
    period = Period(since=NOW - 86_400, since_time="", until=NOW, until_time="", resolution=60)
    text, data = render_machines([build_vm(100 + n, usage=usage) for n in range(count)], period)
    assert data["not_shown"] == 0
    assert sum("_peak" in key for key in data["machines"][0]["usage"]) == peak_fields
    assert text.count("| 3.0 GiB, peak 6.0 GiB at Thu 02:10 |") == count


def test_the_fields_that_details_can_set_have_the_names_and_types_of_machine():
    assert get_type_hints(MachineFields).items() <= get_type_hints(Machine).items()


def test_only_redundant_fields_are_omitted_from_an_answer_with_100_machines():
    root = {"disk_used": GIB, "disk_total": 9 * GIB, "storages": ("nas",), "last_backup": NOW}
    plain = {"fullest_disk": FileSystem("/", GIB, 9 * GIB), "disks_on": "nas"}
    notable = {"fullest_disk": FileSystem("/var", GIB, 2 * GIB), "disks_on": "nas (not active)"}
    machines = [build_vm(100 + n, **root, **plain, last_backup_time="02:10") for n in range(99)]
    _, data = render_machines([*machines, build_vm(199, **root, **notable)])
    first, *_, last = data["machines"]
    assert data["not_shown"] == 0
    assert first.keys() >= root.keys()
    assert not first.keys() & {*plain, "last_backup_time"}
    assert last.keys() >= notable.keys()


def test_stopped_and_idle_machines_are_dropped_first_from_an_oversized_answer():
    stopped = [build_vm(n, status="stopped", cpu=0) for n in range(100, 110)]
    idle = [build_vm(n, cpu=0.01) for n in range(200, 800)]
    notable = [build_vm(900, cpu=0.9), build_vm(901, status="stopped", cpu=0, lock="backup")]
    text, data = render_machines(stopped + idle + notable)
    vm_ids = [machine["vm_id"] for machine in data["machines"]]
    assert vm_ids == [*range(200, 198 + len(vm_ids)), 900, 901]
    assert "VM 901 " in text
    assert "VM 100 " not in text


def test_the_summary_of_details_names_every_guest_with_a_nearly_full_disk():
    machines = [build_vm(100 + n, disk_used=99 - n, disk_total=100) for n in range(20)]
    fullest = summarize_machine_details(machines)[0]
    assert fullest.endswith('VM 109 (app-109) "/" 90%.')
    assert fullest.count("VM ") == 10


def test_only_calls_with_a_period_or_details_report_progress(sample_cluster, configured):
    async def count_reports(tool, arguments):
        reports = []

        async def on_progress(*report):
            reports.append(report)

        async with Client(server.mcp, validate_tool_results=False) as client:
            result = await client.call_tool(tool, arguments, progress_callback=on_progress)
        assert not result.is_error
        return len(reports)

    serve_rrd_data(sample_cluster)
    assert anyio.run(count_reports, "list_infrastructure", {"since": "10m"})
    assert anyio.run(count_reports, "list_machines", {"details": True})
    assert not anyio.run(count_reports, "list_machines", {})
