"""Test that the client does not leak sockets, over real connections."""

import psutil

from src.client import ProxmoxClient
from src.settings import Settings
from tests.support.process import wait_for
from tests.support.replay import Clock

IDLE_TIMEOUT = 5  # seconds after which Proxmox closes an idle connection


def count_sockets_to(port):
    sockets = psutil.Process().net_connections("tcp")
    return sum(1 for socket in sockets if socket.raddr and socket.raddr.port == port)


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
