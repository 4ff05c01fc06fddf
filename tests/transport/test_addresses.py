"""Test the lookup of a host's name, and what a failed connection leaves behind."""

import socket
from unittest.mock import Mock
from urllib.parse import urlsplit

import pytest
from aiohttp import web

from src.client import ProxmoxClient
from src.models import ProxmoxError
from src.transport.addresses import AddressBook
from tests.support.replay import Clock


def test_a_malformed_host_name_is_reported_as_a_connection_error(configured, monkeypatch):
    monkeypatch.setenv("PROXMOX_URL", "https://pve..invalid")  # Python refuses it before any lookup
    with pytest.raises(ProxmoxError, match=r"Cannot reach https://pve\.\.invalid.*PROXMOX_URL"):
        ProxmoxClient().get_version()


def test_a_lookup_that_fails_after_it_was_forgotten_reports_its_own_error(monkeypatch):
    addresses = AddressBook()

    def fail_after_a_pause(*_):
        addresses.forget_all()
        raise socket.gaierror

    monkeypatch.setattr(socket, "getaddrinfo", fail_after_a_pause)
    with pytest.raises(socket.gaierror):
        addresses.connect(("pve.invalid", 8006), None)


def test_a_socket_that_could_not_connect_is_closed(refusing_url, monkeypatch):
    """A cached error's traceback would keep it open."""
    sockets = []

    class RecordedSocket(socket.socket):
        def connect(self, address):
            sockets.append(self)
            super().connect(address)

    monkeypatch.setattr(socket, "socket", RecordedSocket)
    with pytest.raises(ConnectionRefusedError):
        AddressBook().connect(("127.0.0.1", urlsplit(refusing_url).port), None)
    assert [connection.fileno() for connection in sockets] == [-1]


def test_calls_without_a_pause_share_one_lookup(cluster, configured, monkeypatch):
    async def respond_and_close(_):
        response = web.json_response({"data": {"version": "9.1.2"}})
        response.force_close()
        return response

    cluster.raw["/version"] = respond_and_close
    look_up = Mock(wraps=socket.getaddrinfo)
    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setattr("src.transport.connection.time", Clock(0))
    client = ProxmoxClient()
    assert client.get_version() == client.get_version()
    assert look_up.call_count == 1
