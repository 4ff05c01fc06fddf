"""Test over real sockets whether a failure of TLS or of a tunnel counts as sent."""

import os
import socket
from base64 import b64encode
from contextlib import suppress
from select import select
from socketserver import StreamRequestHandler, ThreadingTCPServer
from threading import Thread
from urllib.parse import urlsplit

import pytest

from src.client import ProxmoxClient
from src.models import ProxmoxError
from tests.support.cluster import drop_connection
from tests.support.outcomes import Outcome

REBOOT_PATH = "nodes/pve1/qemu/100/status/reboot"
DAMAGED_RECORD = b"\x17\x03\x03\x00\x20" + bytes(32)  # application data that cannot be decrypted
TUNNEL_ESTABLISHED = b"HTTP/1.1 200 OK\r\n\r\n"
INTACT_PARTS = {
    "status line": b"HTTP/1.1 2",
    "headers": b"HTTP/1.1 200 OK\r\nContent-",
    "body": b'HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n{"data":',
}


class Tunnel(StreamRequestHandler):
    """Answers CONNECT with the server's `reply`, and then relays to its `target`, if it has one."""

    def handle(self):
        while line := self.rfile.readline().strip():
            self.server.lines.append(line)
        self.wfile.write(self.server.reply)
        if self.server.target:
            # Either end may reset its connection instead of closing it.
            with socket.create_connection(self.server.target) as node, suppress(ConnectionError):
                self.relay({self.connection: node, node: self.connection})

    def relay(self, peers):
        while True:
            for source in select(list(peers), [], [])[0]:
                if not (data := source.recv(65536)):
                    return
                peers[source].sendall(data)


@pytest.fixture
def proxy(cluster, monkeypatch):
    with ThreadingTCPServer(("127.0.0.1", 0), Tunnel) as server:
        server.daemon_threads = True
        server.lines = []
        server.reply = TUNNEL_ESTABLISHED
        server.target = ("127.0.0.1", urlsplit(cluster.pve.url).port)
        Thread(target=server.serve_forever, args=[0.01]).start()
        monkeypatch.setenv("HTTPS_PROXY", f"http://127.0.0.1:{server.server_address[1]}")
        yield server
        server.shutdown()


@pytest.fixture(params=[*INTACT_PARTS, "closed tunnel"])
def break_response(request):
    """Provide a handler for `Cluster.raw` whose connection breaks after the request has arrived."""
    if request.param not in INTACT_PARTS:
        request.getfixturevalue("proxy")
        return drop_connection

    async def send_damaged_record(http_request):
        transport = http_request.transport
        transport.write(INTACT_PARTS[request.param])
        os.write(transport.get_extra_info("socket").fileno(), DAMAGED_RECORD)
        return await drop_connection(http_request)

    return send_damaged_record


def test_a_reboot_that_arrived_has_an_unknown_outcome(call, cluster, break_response):
    cluster.pve.add_vm(100, "web", status="running").started_at -= 600
    cluster.raw[f"/{REBOOT_PATH}"] = break_response
    text = call("reboot_machine", expect=Outcome.ERROR, vm_id=100, node="pve1").text
    assert "was lost, so the outcome is unknown" in text
    assert "the proxy is unreachable" not in text
    assert len(cluster.posts) == 1


def test_a_broken_storage_list_is_not_sent_again_at_once(configured, cluster, break_response):
    cluster.raw["/nodes/pve1/storage"] = break_response
    client = ProxmoxClient()
    for _ in range(3):
        client.get_all_storage()
    assert sum(urlsplit(path).path.endswith("/pve1/storage") for _, path in cluster.sent) == 1


@pytest.mark.parametrize(
    ("reply", "advice"),
    [
        (b"HTTP/1.1 403 Forbidden\r\n\r\n", "NO_PROXY"),
        (b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n", "NO_PROXY"),
        (b"", "check the port"),
        (TUNNEL_ESTABLISHED, "check the port"),
    ],
    ids=["refused", "login required", "closed during the set-up", "closed during the handshake"],
)
def test_a_post_without_a_working_tunnel_was_not_sent(configured, proxy, reply, advice):
    proxy.reply = reply
    proxy.target = None
    with pytest.raises(ProxmoxError, match=advice) as caught:
        ProxmoxClient().api.post(REBOOT_PATH)
    assert not caught.value.lost


def test_a_post_to_a_proxy_that_is_down_was_not_sent(configured, monkeypatch, refusing_url):
    monkeypatch.setenv("HTTPS_PROXY", refusing_url)
    with pytest.raises(ProxmoxError, match="the proxy is unreachable") as caught:
        ProxmoxClient().api.post(REBOOT_PATH)
    assert not caught.value.lost


def test_a_proxy_password_that_cannot_be_sent_is_blamed_on_the_proxy(
    configured, monkeypatch, refusing_url
):
    monkeypatch.setenv("HTTPS_PROXY", refusing_url.replace("//", "//user:has\u0142o@"))
    with pytest.raises(ProxmoxError, match="the proxy is unreachable or misconfigured"):
        ProxmoxClient().get_version()


@pytest.mark.parametrize("password", ["se[cret", "se]cret", "[secret]"])
def test_a_proxy_password_can_have_brackets(configured, proxy, monkeypatch, caplog, password):
    url = os.environ["HTTPS_PROXY"].replace("//", f"//user:{password}@")
    monkeypatch.setenv("HTTPS_PROXY", url)
    caplog.set_level("DEBUG")
    assert ProxmoxClient().get_version()
    assert b"Proxy-Authorization: Basic " + b64encode(f"user:{password}".encode()) in proxy.lines
    assert password not in caplog.text


def test_a_get_is_repeated_if_a_tunnel_has_closed(configured, cluster, proxy):
    async def drop_once(request):
        cluster.raw.clear()
        return await drop_connection(request)

    client = ProxmoxClient()
    client.get_version()
    cluster.raw["/version"] = drop_once
    assert client.get_version()
    assert not cluster.raw
