"""Test many calls at once, a cancelled list, and input that is far too large."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from mcp.server.mcpserver.exceptions import ToolError

from src import server
from src.app import calls
from src.app.arguments import StrictServer
from src.client import ProxmoxClient
from src.models import ProxmoxError
from src.settings import Settings
from tests.support.mcp_client import call_tool
from tests.support.mock_proxmox import ENVIRON
from tests.support.outcomes import Outcome
from tests.support.process import wait_for


def count_requests(cluster, part):
    return sum(part in path for _, path in cluster.sent)


async def poll(condition):
    await asyncio.to_thread(wait_for, condition)


def test_lists_take_turns_and_a_forced_stop_does_not_wait_for_them(configured, cluster):
    cluster.pve.add_vm(100, "web", status="running")
    cluster.held.add("/nodes")

    async def run():
        threads = threading.active_count()
        lists = [asyncio.create_task(server.list_machines()) for _ in range(40)]
        await poll(lambda: sum(path.endswith("/nodes") for _, path in cluster.sent) >= 8)
        stop = await server.stop_machine(100, "pve1", force=True)
        assert stop.structured_content["status"] == "stopped"
        assert sum(path.endswith("/nodes") for _, path in cluster.sent) == calls.MAX_LISTS
        assert threading.active_count() - threads < 100
        cluster.held.clear()
        return await asyncio.gather(*lists)

    assert {result.structured_content["total"] for result in asyncio.run(run())} == {1}


def test_a_list_that_gets_no_turn_is_refused_and_the_next_one_works(
    configured, cluster, monkeypatch
):
    monkeypatch.setattr(calls, "MAX_LISTS", 1)
    monkeypatch.setattr(calls, "MAX_WAIT_FOR_TURN", 0.05)
    cluster.held.add("/nodes")

    async def run():
        first = asyncio.create_task(server.list_machines())
        await poll(lambda: cluster.sent)
        with pytest.raises(ToolError, match="Nothing was sent to Proxmox: other lists"):
            await server.list_storage()
        cluster.held.clear()
        await first
        return await server.list_storage()

    assert asyncio.run(run()).structured_content["storages"]


def test_a_power_action_has_threads_of_its_own(proxmox, monkeypatch):
    monkeypatch.setattr("src.transport.api.MAX_REQUEST_THREADS", 4)
    proxmox.add_machine(100, "pve1")
    client, released = ProxmoxClient(), threading.Event()
    for _ in range(4):
        client.api.submit(released.wait)
    try:
        assert client.set_machine_state("pve1", 100, "stop").finished
    finally:
        released.set()


def test_a_cancelled_list_sends_nothing_further(configured, cluster, monkeypatch):
    for vm_id in range(100, 130):
        cluster.pve.add_vm(vm_id, f"vm{vm_id}", status="running")
        cluster.held.add(f"/nodes/pve1/qemu/{vm_id}/status/current")
    ended = threading.Event()
    call_and_render = calls._call_and_render

    def call_and_report_end(*arguments):
        try:
            return call_and_render(*arguments)
        finally:
            ended.set()

    monkeypatch.setattr(calls, "_call_and_render", call_and_report_end)

    async def run():
        call = asyncio.create_task(server.list_machines(details=True))
        await poll(lambda: count_requests(cluster, "status/current") > 2)  # one is HA's
        call.cancel()
        await asyncio.wait([call])
        cluster.held.clear()
        await poll(ended.is_set)

    asyncio.run(run())
    assert count_requests(cluster, "/qemu/1") == 2


def test_a_request_that_a_cancelled_list_has_dropped_is_sent_for_another_list(configured, cluster):
    """The second list shares the first one's storage list, which waits for the scan of LVM."""
    cluster.held.add("/nodes/pve1/disks/lvmthin")
    client, cancelled = ProxmoxClient(), threading.Event()
    with ThreadPoolExecutor() as threads:
        first = threads.submit(client.get_all_storage, cancelled=cancelled.is_set)
        wait_for(lambda: count_requests(cluster, "apt/versions"))
        second = threads.submit(client.get_all_storage)
        wait_for(lambda: count_requests(cluster, "access/permissions") == 2)
        cancelled.set()
        cluster.held.clear()
        assert "cancelled" in str(first.exception())
        assert second.result().notes == []


def test_a_machine_with_thousands_of_tags_shortens_only_its_own_row(call, cluster):
    tags = ";".join(f"customer-{number}" for number in range(5000))
    cluster.pve.add_vm(100, "tagged", config={"tags": tags})
    cluster.pve.add_vm(101, "plain")
    answer = call("list_machines")
    tagged, plain = answer.data["machines"]
    assert (len(tagged["tags"]), tagged["more_tags"], plain["name"]) == (100, 4900, "plain")
    assert "customer-99 and 4,900 more" in answer.text
    assert "plain" in answer.text
    assert call("list_machines", tag="customer-4999").data["total"] == 1


def test_many_unknown_arguments_get_a_short_error(proxmox):
    arguments = {f"option{number}": 1 for number in range(1000)}
    text = call_tool("list_machines", expect=Outcome.ERROR, **arguments).text
    assert "and 990 more are not parameters" in text
    assert len(text) < 400


@pytest.mark.parametrize("parameter", ["since", "until", "name"])
def test_the_client_refuses_a_very_long_argument(proxmox, parameter):
    with pytest.raises(ProxmoxError, match=f"Nothing was sent to Proxmox: {parameter} must have"):
        ProxmoxClient().get_all_machines(**{parameter: "1" * 100_000})


@pytest.mark.parametrize("name", [".env", "ca.pem"])
def test_a_huge_file_is_refused_by_name(tmp_path, name):
    (tmp_path / ".env").write_text("PROXMOX_TOKEN_SECRET=x\nPROXMOX_VERIFY_SSL=ca.pem")
    with (tmp_path / name).open("wb") as file:
        file.truncate(3 << 30)  # sparse
    with pytest.raises(ProxmoxError, match=rf"{name}.* larger than the limit of 1 MiB"):
        Settings.read()


def test_an_added_tool_can_have_plain_types():
    mcp = StrictServer("test", log_level=None)

    @mcp.tool()
    def add(first: int, others: list[float], note: str | None = None) -> float:
        return first + sum(others)

    @mcp.tool()
    def ping():
        return "pong"

    async def run():
        assert [tool.name for tool in await mcp.list_tools()] == ["add", "ping"]
        return await mcp.call_tool("add", {"first": 1, "others": [2, 0.5]})

    assert asyncio.run(run()).structured_content == {"result": 3.5}


def test_an_added_tool_can_take_any_text():
    mcp = StrictServer("test", log_level=None)

    @mcp.tool()
    def echo(name: str) -> str:
        return name

    result = asyncio.run(mcp.call_tool("echo", {"name": "hello, world"}))
    assert result.structured_content == {"result": "hello, world"}


def test_a_list_that_has_returned_does_not_cancel_its_background_requests(proxmox):
    """Sleeping disks can take longer than a list waits, and the next call uses the response."""
    proxmox.add_node("pve1")
    flags = []

    def call(client, cancelled):
        flags.append(cancelled)
        return client.get_all_storage()

    asyncio.run(calls.run_list_tool(call))
    assert [cancelled() for cancelled in flags] == [False]


def test_a_huge_env_file_is_refused_instead_of_using_another_cluster(tmp_path, monkeypatch):
    project = tmp_path / "project"
    project.mkdir()
    monkeypatch.setattr("src.settings.PROJECT", project)
    (project / ".env").write_text("\n".join(map("=".join, ENVIRON.items())))
    (tmp_path / ".env").write_bytes(bytes(2 << 20))
    with pytest.raises(ProxmoxError, match="1 MiB"):
        Settings.read()
