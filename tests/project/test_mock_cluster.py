"""Test the nodes and storages of the fixture `proxmox`, and the examples in its docstring."""

import asyncio
import re
from functools import partial
from itertools import permutations
from textwrap import dedent

import pytest
from mcp.server.mcpserver.exceptions import ToolError
from proxmoxer import ResourceException

from src.client import ProxmoxClient
from src.models import ProxmoxError
from src.server import start_machine
from tests.support import mock_proxmox
from tests.support.mcp_client import call_tool
from tests.support.mock_proxmox import GIB, MockProxmox
from tests.support.outcomes import Outcome

NAS = {"used": GIB, "total": 4 * GIB, "type": "nfs", "shared": True}


@pytest.fixture
def client(proxmox):
    return ProxmoxClient()


def get(proxmox, path):
    return proxmox.connect("pve.lan")(path).get()


def run_example(proxmox, name):
    """Run the example in the mock's docstring that imports `name`."""
    examples = re.findall(r"(?m)^    from .+\n\n(?:    .+\n)+", mock_proxmox.__doc__)
    (example,) = (text for text in examples if f"import {name}\n" in text)
    exec(dedent(example), {"proxmox": proxmox})


def test_a_node_alone_is_healthy_and_has_its_figures_in_every_method(proxmox, client):
    proxmox.add_node("pve1", cpu=0.25, cpus=8, memory_used=12 * GIB, memory_total=64 * GIB)
    overview = client.get_overview()
    for node in (*overview.nodes, *client.get_nodes(), client.get_node_resources("pve1")):
        assert (node.status, node.cpu, node.cpus) == ("online", 0.25, 8)
        assert (node.memory_used, node.memory_total) == (12 * GIB, 64 * GIB)
    assert overview.attention == []
    assert client.get_storage_status("pve1") == []
    assert client.get_all_machines().machines == []


@pytest.mark.parametrize("path", ["nodes", "cluster/resources"])
def test_a_nodes_row_agrees_with_its_status(proxmox, path):
    proxmox.add_node("pve1")
    (row,) = get(proxmox, path)
    assert (row["cpu"], row["maxcpu"], row["mem"], row["maxmem"]) == (0.1, 4, GIB, 16 * GIB)
    assert row["uptime"] == get(proxmox, "nodes/pve1/status")["uptime"]


def test_an_explicit_status_wins_in_the_nodes_row_too(proxmox, client):
    proxmox.add_node("pve1")
    proxmox.responses["nodes/pve1/status"] = {
        "cpu": 0.5,
        "cpuinfo": {"cpus": 32},
        "memory": {"used": 2 * GIB, "total": 8 * GIB},
        "uptime": 9_000_000,
    }
    (row,) = get(proxmox, "nodes")
    assert (row["mem"], row["maxmem"], row["uptime"]) == (2 * GIB, 8 * GIB, 9_000_000)
    (node,) = client.get_nodes()
    assert (node.cpu, node.cpus) == (0.5, 32)


@pytest.mark.parametrize("status", [{"uptime": 60}, ResourceException(403, "Forbidden", "")])
def test_a_node_keeps_the_figures_that_an_explicit_status_lacks(proxmox, client, status):
    proxmox.add_node("pve1", cpus=8)
    proxmox.responses["nodes/pve1/status"] = status
    (node,) = client.get_nodes()
    assert (node.cpus, node.memory_total) == (8, 16 * GIB)


def test_a_node_that_only_a_machine_names_has_no_figures_or_storages(proxmox):
    proxmox.add_machine(100, "pve1")
    assert get(proxmox, "nodes") == [{"type": "node", "node": "pve1", "status": "online"}]
    for path in ("nodes/pve1/status", "nodes/pve1/storage"):
        with pytest.raises(ResourceException, match="not implemented"):
            get(proxmox, path)


@pytest.mark.parametrize("kind", ["dir", "lvmthin", "zfspool", "nfs", "pbs"])
@pytest.mark.parametrize(("percent", "is_full"), [(50, False), (95, True)])
def test_a_storage_alone_is_listed_and_judged(proxmox, client, kind, percent, is_full):
    proxmox.add_storage("data", "pve1", used=percent * GIB, total=100 * GIB, type=kind)
    for storage in (*client.get_all_storage(), *client.get_storage_status("pve1")):
        assert (storage.storage, storage.type, storage.active) == ("data", kind, True)
        assert (storage.used, storage.available) == (percent * GIB, (100 - percent) * GIB)
        assert ("images" in storage.content) is (kind != "pbs")
    problems = client.get_overview().attention
    assert ["95% full" in problem for problem in problems] == ([True] if is_full else [])


def test_a_storages_resource_agrees_with_its_nodes_list(proxmox):
    proxmox.add_storage("nas", "pve1", **NAS)
    _, row = get(proxmox, "cluster/resources")
    assert (row["status"], row["plugintype"], row["shared"]) == ("available", "nfs", 1)
    assert (row["disk"], row["maxdisk"]) == (GIB, 4 * GIB)


def test_a_shared_storage_can_be_inactive_on_one_node(proxmox, client):
    proxmox.add_storage("nas", "pve1", **NAS)
    proxmox.add_storage("nas", "pve2", **NAS, active=False)
    (storage,) = client.get_all_storage()
    assert (storage.nodes, storage.inactive_on) == (["pve1", "pve2"], ["pve2"])
    assert get(proxmox, "nodes/pve2/storage")[0]["total"] == 0
    assert get(proxmox, "cluster/resources")[-1]["status"] == "unknown"


@pytest.fixture
def offline_node(proxmox):
    proxmox.add_node("pve1")
    proxmox.add_node("pve2", status="offline")
    proxmox.add_machine(100, "pve1")
    proxmox.add_machine(200, "pve2", status="stopped")
    proxmox.add_storage("local", "pve2", used=GIB, total=4 * GIB)


@pytest.mark.usefixtures("offline_node")
def test_an_offline_nodes_machines_and_storages_are_unknown(proxmox, client):
    assert [machine.status for machine in client.get_all_machines()] == ["running", "unknown"]
    (storage,) = client.get_all_storage()
    assert (storage.active, storage.used) == (None, None)
    rows = [row for row in get(proxmox, "cluster/resources") if row["node"] == "pve2"]
    assert [row["status"] for row in rows] == ["offline", "unknown", "unknown"]
    assert [row["online"] for row in get(proxmox, "cluster/status")[1:]] == [1, 0]
    assert client.get_nodes()[1].memory_used is None


@pytest.mark.usefixtures("offline_node")
@pytest.mark.parametrize("tool", ["start_machine", "stop_machine", "reboot_machine"])
def test_a_power_action_on_an_offline_node_is_refused(proxmox, tool):
    answer = call_tool(tool, vm_id=200, node="pve2", expect=Outcome.ERROR)
    assert "VM 200 (guest200) is on pve2, which is offline" in answer.text
    assert proxmox.posts == []


@pytest.mark.usefixtures("offline_node")
def test_the_cluster_keeps_quorum_with_an_offline_node(client):
    assert client.get_overview().quorate is True
    assert client.set_machine_state("pve1", 100, "reboot").finished


@pytest.mark.usefixtures("offline_node")
@pytest.mark.parametrize("path", ["status", "storage", "qemu", "qemu/200/status/current"])
def test_an_offline_node_cannot_be_reached(proxmox, path):
    with pytest.raises(ResourceException, match=r"595 .* No route to host"):
        get(proxmox, f"nodes/pve2/{path}")


@pytest.mark.parametrize("status", ["online", "offline"])
def test_the_order_of_the_calls_does_not_matter(status):
    calls = (
        partial(MockProxmox.add_node, node="pve1", status=status),
        partial(MockProxmox.add_machine, vm_id=100, node="pve1"),
        partial(MockProxmox.add_storage, storage="nas", node="pve1", **NAS),
    )
    results = []
    for order in permutations(calls):
        proxmox = MockProxmox()
        for call in order:
            call(proxmox)
        results.append(get(proxmox, "cluster/resources"))
    assert [row["type"] for row in results[0]] == ["node", "qemu", "storage"]
    assert all(result == results[0] for result in results)


def test_a_repeated_call_replaces_the_first(proxmox, client):
    proxmox.add_node("pve1", status="offline", cpus=8)
    proxmox.add_storage("local", "pve1", used=GIB, total=4 * GIB)
    proxmox.add_node("pve1")
    proxmox.add_storage("local", "pve1", used=2 * GIB, total=4 * GIB)
    assert [(node.status, node.cpus) for node in client.get_nodes()] == [("online", 4)]
    assert [storage.used for storage in client.get_all_storage()] == [2 * GIB]


@pytest.mark.parametrize(
    ("argument", "message"),
    [
        ({"status": "down"}, '"online" or "offline"'),
        ({"cpu": 25}, "0.25 for 25%"),
        ({"memory_used": 17 * GIB}, "memory_used must be from 0 to memory_total"),
    ],
)
def test_a_wrong_status_or_figure_of_a_node_is_refused(proxmox, argument, message):
    with pytest.raises(ValueError, match=message):
        proxmox.add_node("pve1", **argument)


def test_a_storage_can_be_full_but_not_more(proxmox):
    proxmox.add_storage("local", "pve1", used=GIB, total=GIB)
    with pytest.raises(ValueError, match="used must be from 0 to total"):
        proxmox.add_storage("local", "pve1", used=GIB + 1, total=GIB)


def test_the_example_of_an_unreachable_host_fails_the_lists_and_the_power_tools(proxmox):
    proxmox.add_machine(100, "pve1", status="stopped")
    run_example(proxmox, "ConnectTimeout")
    for tool in ("list_infrastructure", "list_machines", "list_storage"):
        assert "the host is unreachable" in call_tool(tool, expect=Outcome.ERROR).text
    with pytest.raises(ToolError, match="the host is unreachable"):
        asyncio.run(start_machine(100, "pve1"))
    assert proxmox.posts == []


def test_the_example_of_a_denied_start_names_the_privilege(proxmox, client):
    run_example(proxmox, "ResourceException")
    with pytest.raises(ProxmoxError, match=r"VM\.PowerMgmt"):
        client.set_machine_state("pve1", 100, "start")
