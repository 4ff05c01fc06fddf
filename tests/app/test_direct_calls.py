"""Test the tools without an MCP session, as a user's own tests call them."""

import asyncio
import json
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from mcp import Client
from mcp.server.mcpserver import Context
from mcp.server.mcpserver.exceptions import ToolError

from src import server
from tests.support.mcp_client import call_tool
from tests.support.outcomes import Outcome

VM = "nodes/pve1/qemu/100"
TARGET = {"vm_id": 100, "node": "pve1"}
PERIOD = {"since": "3h", "until": "1h"}
FILTERS = {"node": "pve1", "status": "running", "name": "web", "tag": "prod", "pool": "lab"}
WAYS_TO_CALL = {
    "function": lambda tool, arguments: getattr(server, tool)(**arguments),
    "call_tool": server.mcp.call_tool,
}


@pytest.fixture(params=WAYS_TO_CALL)
def call_directly(request):
    """Provide a function that returns a tool's structured content."""

    def call_directly(tool, arguments):
        return asyncio.run(WAYS_TO_CALL[request.param](tool, arguments)).structured_content

    return call_directly


def prepare_host(proxmox, status="running"):
    row = {"vmid": 100, "name": "web", "status": status, "tags": "prod", "uptime": 3600}
    proxmox.responses = {
        "nodes": [{"node": "pve1", "status": "online"}],
        "nodes/pve1/qemu": [row],
        "nodes/pve1/storage": [{"storage": "local", "type": "dir", "active": 1}],
        "cluster/status": [{"type": "cluster", "name": "office", "quorate": 1}],
        "cluster/resources": [
            {"type": "node", "node": "pve1", "status": "online"},
            {"type": "qemu", "node": "pve1", "pool": "lab", **row},
        ],
        f"{VM}/status/current": row,
    }


def prepare_action(proxmox, action):
    prepare_host(proxmox, "stopped" if action == "start" else "running")
    task = f"UPID:pve1:0000C350:0A0B0C0D:6B2F4CDD:qm{action}:100:mcp@pve!mcp-token:"
    running = {"status": "running", "uptime": 1, "running-qemu": "10.0.2"}
    proxmox.responses[f"{VM}/status/{action}"] = task
    proxmox.after_post = {
        f"nodes/pve1/tasks/{task}/status": {"status": "stopped", "exitstatus": "OK"},
        f"{VM}/status/current": running if action in ("start", "reboot") else {"status": "stopped"},
    }


@pytest.mark.parametrize(
    ("tool", "arguments", "table"),
    [
        ("list_infrastructure", PERIOD, "nodes"),
        ("list_machines", {"details": True}, "machines"),
        ("list_machines", FILTERS | PERIOD, "machines"),
        ("list_storage", {}, "storages"),
    ],
)
def test_a_list_needs_no_session(proxmox, call_directly, tool, arguments, table):
    prepare_host(proxmox)
    assert len(call_directly(tool, arguments)[table]) == 1
    assert proxmox.posts == []


@pytest.mark.parametrize(
    ("tool", "arguments", "action"),
    [
        ("start_machine", {}, "start"),
        ("stop_machine", {}, "shutdown"),
        ("stop_machine", {"force": True}, "stop"),
        ("reboot_machine", {}, "reboot"),
    ],
)
def test_a_power_tool_needs_no_session(proxmox, call_directly, tool, arguments, action):
    prepare_action(proxmox, action)
    assert call_directly(tool, TARGET | arguments)["finished"]
    assert proxmox.posts == [f"{VM}/status/{action}"]


@pytest.mark.parametrize(("force", "action"), [(True, "stop"), (False, "shutdown")])
def test_force_is_the_third_argument(proxmox, force, action):
    prepare_action(proxmox, action)
    asyncio.run(server.stop_machine(100, "pve1", force))
    assert proxmox.posts == [f"{VM}/status/{action}"]


@pytest.mark.parametrize("force", [Context(), None, 0, 1, "false"])
def test_a_force_that_is_not_a_bool_is_refused(proxmox, force):
    prepare_action(proxmox, "stop")
    with pytest.raises(ToolError, match=r"Nothing was sent to Proxmox: .* Write force=True"):
        asyncio.run(server.stop_machine(100, "pve1", force))
    assert not proxmox.options  # no client was created


@pytest.mark.parametrize("tool", ["list_infrastructure", "list_machines", "list_storage"])
def test_a_direct_call_returns_the_same_plain_json_as_a_session(proxmox, call_directly, tool):
    prepare_host(proxmox)
    content = call_directly(tool, {})
    assert json.loads(json.dumps(content)) == content
    assert content | {"local_time": ""} == call_tool(tool).data | {"local_time": ""}
    assert content["summary"] not in content["notes"]


def test_progress_is_reported_at_the_start_and_then_each_second(configured, cluster):
    cluster.pve.add_vm(100, "web")
    cluster.held.add("/cluster/resources")
    reports = []

    async def record(*report):
        reports.append(report)
        if len(reports) == 2:
            cluster.held.clear()

    asyncio.run(server.start_machine(100, "pve1", ctx=SimpleNamespace(report_progress=record)))
    assert reports[:2] == [(0, 45, "start 100"), (1, 45, "start 100")]


@pytest.mark.parametrize(
    ("tool", "arguments", "message"),
    [
        ("start_machine", TARGET | {"vm_id": 101}, "start 101"),
        ("stop_machine", TARGET, "shutdown 100"),
        ("reboot_machine", TARGET, "reboot 100"),
        ("list_machines", {"details": True}, "machines"),
    ],
)
def test_a_real_client_gets_progress(proxmox, tool, arguments, message):
    proxmox.add_machine(100, "pve1", status="running")
    proxmox.add_machine(101, "pve1", status="stopped")
    record = AsyncMock()

    async def call():
        async with Client(server.mcp, mode="legacy", validate_tool_results=False) as client:
            await client.call_tool(tool, arguments, progress_callback=record)

    asyncio.run(call())
    assert record.call_args.args[2] == message


def test_another_error_of_report_progress_is_not_hidden(proxmox, monkeypatch, caplog):
    prepare_action(proxmox, "start")
    monkeypatch.setattr(Context, "report_progress", AsyncMock(side_effect=ValueError("broken")))
    call_tool("start_machine", expect=Outcome.CRASH, **TARGET)
    assert "ValueError: broken" in caplog.text
    assert proxmox.posts == []


@pytest.mark.parametrize("node", [None, "", " "])
@pytest.mark.parametrize("tool", ["start_machine", "stop_machine", "reboot_machine"])
def test_a_power_tool_needs_the_node(proxmox, tool, node):
    proxmox.add_machine(100, "pve1", status="stopped" if tool == "start_machine" else "running")
    with pytest.raises(ToolError, match="Nothing was sent to Proxmox: node must be"):
        asyncio.run(getattr(server, tool)(100, node))
    assert proxmox.posts == []
