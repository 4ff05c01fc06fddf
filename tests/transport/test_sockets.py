"""Test that the client opens few sockets and leaks none, over real connections."""

import asyncio
import socket
from threading import Event
from unittest.mock import Mock

import psutil
import pytest
from aiohttp import web

from src.client import ProxmoxClient
from src.models import ProxmoxError
from src.settings import Settings
from src.transport.connection import INITIAL_CONNECTIONS
from tests.support.patience.lifted_timeouts import HANG_TIMEOUT
from tests.support.process import wait_for
from tests.support.replay import Clock

IDLE_TIMEOUT = 5  # seconds after which Proxmox closes an idle connection
MAX_WAIT = "src.transport.connection.MAX_WAIT_FOR_CONNECTION"


def count_sockets_to(port):
    sockets = psutil.Process().net_connections("tcp")
    return sum(1 for item in sockets if item.raddr and item.raddr.port == port)


def test_idle_connections_are_closed_although_errors_are_cached(cluster, configured, monkeypatch):
    clock = Clock(0)
    monkeypatch.setattr("src.transport.connection.time", clock)
    names = {vm_id: f"vm-{vm_id}" for vm_id in (100, 101, 102)}
    for vm_id, name in names.items():
        cluster.pve.add_vm(vm_id, name, status="running")  # no guest agent: its requests fail
    client = ProxmoxClient(Settings.parse(configured))

    for name in names.values():
        assert client.get_all_machines(name=name).total == 1
        clock.sleep(IDLE_TIMEOUT)

    def only_the_newest_socket_is_open():
        clock.sleep(IDLE_TIMEOUT)
        client.get_version()
        return count_sockets_to(cluster.pve.port) == 1

    wait_for(only_the_newest_socket_is_open)  # on a busy machine, requests may still be running


def test_concurrent_requests_share_a_few_connections_after_each_pause(
    cluster, configured, monkeypatch
):
    clock, client_ports = Clock(0), set()
    monkeypatch.setattr("src.transport.connection.time", clock)
    monkeypatch.setattr(MAX_WAIT, HANG_TIMEOUT)

    async def respond(request):
        client_ports.add(request.transport.get_extra_info("peername")[1])
        await asyncio.sleep(0.05)
        return web.json_response({"data": []})

    cluster.raw["/nodes"] = respond
    api = ProxmoxClient(Settings.parse(configured)).api
    for _ in range(3):
        requests = [api.submit(api.get, "nodes") for _ in range(32)]
        assert [request.result() for request in requests] == [[]] * 32
        assert len(client_ports) <= 12
        client_ports.clear()
        clock.sleep(IDLE_TIMEOUT)


def test_requests_to_a_hung_node_do_not_block_other_requests(cluster, configured, monkeypatch):
    monkeypatch.setattr("src.transport.connection.time", Clock(0))
    cluster.held.add("/nodes/pve1/qemu")
    api = ProxmoxClient(Settings.parse(configured)).api
    hung = [api.submit(api.get, "nodes/pve1/qemu") for _ in range(2 * INITIAL_CONNECTIONS)]
    wait_for(lambda: len(cluster.sent) == len(hung))

    assert api.get("nodes")
    monkeypatch.setattr(MAX_WAIT, HANG_TIMEOUT)  # from now on, a connection is free
    assert api.get("nodes")

    assert not any(request.done() for request in hung)
    cluster.held.clear()
    assert [request.result() for request in hung] == [[]] * len(hung)


def test_all_connections_of_a_call_share_one_lookup(sample_cluster, configured, monkeypatch):
    look_up = Mock(wraps=socket.getaddrinfo)
    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    client = ProxmoxClient(Settings.parse(configured))
    client.get_overview()
    assert count_sockets_to(sample_cluster.pve.port) > look_up.call_count == 1


def test_a_name_is_looked_up_again_after_a_failure_or_a_pause(cluster, configured, monkeypatch):
    clock = Clock(0)
    monkeypatch.setattr("src.transport.connection.time", clock)
    found = socket.getaddrinfo("127.0.0.1", cluster.pve.port, type=socket.SOCK_STREAM)
    look_up = Mock(side_effect=[socket.gaierror(), found, found])
    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    client = ProxmoxClient(Settings.parse(configured))
    with pytest.raises(ProxmoxError, match="does not resolve"):
        client.get_version()
    for pause, count in ((0, 2), (1, 2), (IDLE_TIMEOUT, 3)):
        clock.sleep(pause)
        client.get_version()
        assert look_up.call_count == count
    clock.sleep(60)
    client.api.get("version")  # a pause within a call
    assert look_up.call_count == 3


def test_a_call_after_a_pause_does_not_join_a_hung_lookup(cluster, configured, monkeypatch):
    clock, has_begun, may_end = Clock(0), Event(), Event()
    monkeypatch.setattr("src.transport.connection.time", clock)
    found = socket.getaddrinfo("127.0.0.1", cluster.pve.port, type=socket.SOCK_STREAM)

    def hang_once(*_):
        if not has_begun.is_set():
            has_begun.set()
            may_end.wait(HANG_TIMEOUT)
        return found

    monkeypatch.setattr(socket, "getaddrinfo", hang_once)
    client = ProxmoxClient(Settings.parse(configured))
    first = client.api.submit(client.get_version)
    assert has_begun.wait(HANG_TIMEOUT)
    clock.sleep(IDLE_TIMEOUT)
    assert client.get_version()
    assert not first.done()
    may_end.set()
    assert first.result()


def test_an_old_urllib3_is_named_as_the_cause(configured, monkeypatch):
    error = ValueError("check_hostname requires server_hostname")  # from the ssl module
    monkeypatch.setattr("requests.adapters.HTTPAdapter.send", Mock(side_effect=error))
    with pytest.raises(ProxmoxError, match="Install urllib3 2 or later"):
        ProxmoxClient(Settings.parse(configured)).get_nodes()


def test_the_next_address_of_a_name_is_tried(cluster, configured, refusing_url, monkeypatch):
    ports = (int(refusing_url.rpartition(":")[2]), cluster.pve.port)
    found = [socket.getaddrinfo("127.0.0.1", port, type=socket.SOCK_STREAM)[0] for port in ports]
    monkeypatch.setattr(socket, "getaddrinfo", Mock(return_value=found))
    assert ProxmoxClient(Settings.parse(configured)).api.get("version")
