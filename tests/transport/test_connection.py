"""Test connection errors and failover between addresses, over real connections."""

import asyncio
import re
import socket
from collections.abc import Awaitable, Callable, Iterator
from errno import EHOSTUNREACH
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import BaseRequestHandler, TCPServer
from threading import Event, Thread
from typing import Any
from unittest.mock import Mock

import pytest
from aiohttp import web

from src.client import ProxmoxClient
from src.models import ProxmoxError
from src.settings import Settings
from src.transport.connection import REQUESTS_PER_NEW_CONNECTION
from src.transport.failover import select_nodes
from tests.support.certificates import (
    Certificate,
    serve_with_certificate,
    serve_with_certificate_files,
)
from tests.support.cluster import NO_COROSYNC, NO_QUORUM, Cluster, drop_connection
from tests.support.golden import assert_golden_text
from tests.support.mcp_client import Call, Patch
from tests.support.outcomes import Outcome
from tests.support.replay import Clock
from tests.support.secret import SECRET

type Connect = Callable[..., ProxmoxClient]
START_VM_PATH = "nodes/pve1/qemu/100/status/start"
NODE_STATUS_PATH = "nodes/pve1/status"

# The requested path, and the response's status, reason and body.
ERROR_RESPONSES = {
    "a login page": ("nodes", 200, "OK", "<html>Please log in</html>"),
    "a redirect": ("nodes", 302, "Found", ""),
    "another service": ("nodes", 200, "OK", '{"status": "up"}'),
    "another service that sends a JSON array": ("nodes", 200, "OK", "[]"),
    "a wrong secret, or an expired token": ("nodes", 401, "Authentication failed!", ""),
    "one node that rejects the token": (NODE_STATUS_PATH, 401, "Authentication failed!", ""),
    "a proxy that removes the token": ("nodes", 401, "No ticket", ""),
    "a disabled user, before 9.1.5": ("nodes", 401, "user 'mcp@pve' is disabled", ""),
    "an expired token, before 9.1.5": ("nodes", 401, "token 't' access expired", ""),
    "a proxy that requires a login": (
        "nodes",
        401,
        "Unauthorized",
        "<html>401 Unauthorized</html>",
    ),
    "a proxy that requires a login, without a body": (
        "nodes",
        401,
        "Unauthorized",
        "",
        {"Server": "Caddy", "WWW-Authenticate": 'Basic realm="restricted"'},
    ),
    "a proxy that replaces Proxmox's reason": ("nodes", 401, "Unauthorized", ""),
    "Proxmox Backup Server": ("nodes", 401, "Unauthorized", "authentication failed"),
    "a proxy's rate limit": ("nodes", 429, "Too Many Requests", "<html>"),
    "a proxy that repeats the secret": (
        "nodes",
        503,
        f"Unavailable for {SECRET}",
        "",
        {"Server": SECRET},
    ),
    "a missing audit privilege": (
        NODE_STATUS_PATH,
        403,
        "Permission check failed (/nodes/pve1, Sys.Audit)",
        "",
    ),
    "a missing power privilege": (
        START_VM_PATH,
        403,
        "Permission check failed (/vms/100, VM.PowerMgmt)",
        "",
    ),
    "a web application firewall": ("nodes", 403, "Forbidden", "<html>"),
    "a proxy's refusal in plain text": ("nodes", 403, "Forbidden", "Forbidden"),
    "a proxy's refusal without a body": ("nodes", 403, "Forbidden", ""),
    "a missing privilege, through a proxy that replaces the reason": (
        NODE_STATUS_PATH,
        403,
        "Forbidden",
        '{"data": null, "message": "Permission check failed (/nodes/pve1, Sys.Audit)\\n"}',
    ),
    "an invalid parameter": (
        "nodes",
        400,
        "Bad parameter.",
        '{"errors": {"upid": "no such task"}}',
    ),
    "a multi-line error": ("nodes", 500, "got", '{"message": "got\\ntimeout\\n"}'),
    "no quorum": (START_VM_PATH, 500, "cluster not ready - no quorum?", ""),
    "a node that is down": (NODE_STATUS_PATH, 595, "No route to host", ""),
    "a daemon that hangs": ("cluster/status", 596, "Connection timed out", ""),
    "an unknown path": ("nodes", 501, "Method 'GET /nodes' not implemented", ""),
    "a proxy that sends a POST in chunks": (
        START_VM_PATH,
        501,
        "Not Implemented",
        "chunked transfer encoding not supported",
    ),
    "a reverse proxy without Proxmox behind it": ("nodes", 502, "Bad Gateway", "<html>"),
}
CONNECT_ERRORS = {
    "an unknown host name": socket.gaierror(-2, "Name or service not known"),
    "no route": OSError(EHOSTUNREACH, "No route to host"),
    "a firewall that drops everything": TimeoutError(),
}
HANDLERS_THAT_DISCONNECT = {
    "a port without TLS": BaseHTTPRequestHandler,
    "a client that is not in ALLOW_FROM": BaseRequestHandler,
}


def respond(
    status: int, reason: str, body: str, headers: dict[str, str] | None = None
) -> Callable[[web.Request], Awaitable[web.Response]]:
    """Return a handler for `Cluster.raw` that sends this response through a reverse proxy."""
    headers = {"Location": "/login", "Server": "nginx"} | (headers or {})

    async def handle(_: web.Request) -> web.Response:
        return web.Response(status=status, reason=reason, text=body, headers=headers)

    return handle


async def hang(_: web.Request) -> web.Response:
    """Never respond."""
    await asyncio.Event().wait()
    raise AssertionError


@pytest.fixture
def other_node(_fakepve_pki: tuple[str, str]) -> Iterator[Cluster]:
    """Provide another node of the same cluster."""
    with serve_with_certificate_files(*_fakepve_pki) as cluster:
        yield cluster


@pytest.fixture
def third_node(_fakepve_pki: tuple[str, str]) -> Iterator[Cluster]:
    with serve_with_certificate_files(*_fakepve_pki) as cluster:
        yield cluster


@pytest.fixture
def connect(configured: dict[str, str]) -> Connect:
    """Provide a function that creates a client for these URLs, or for the fake cluster."""

    def connect(*urls: str, verify: str = "") -> ProxmoxClient:
        changes = {"PROXMOX_URL": ",".join(urls), "PROXMOX_VERIFY_SSL": verify}
        changed = {name: value for name, value in changes.items() if value}
        return ProxmoxClient(Settings.parse(configured | changed))

    return connect


def capture_request_error(client: ProxmoxClient, path: str = "nodes") -> ProxmoxError:
    """Send a request that must fail, and return the error."""
    with pytest.raises(ProxmoxError) as caught:
        (client.api.post if path == START_VM_PATH else client.api.get)(path)
    return caught.value


def test_each_connection_error_says_how_to_fix_it(
    cluster: Cluster, connect: Connect, monkeypatch: Patch, tmp_path: Path, refusing_url: str
) -> None:
    errors = {}
    for title, (path, *answer) in ERROR_RESPONSES.items():
        cluster.raw = {f"/{path}": respond(*answer)}
        errors[title] = capture_request_error(connect(), path)
    for title, error in CONNECT_ERRORS.items():
        with monkeypatch.context() as patch:
            patch.setattr("socket.getaddrinfo", Mock(side_effect=error))
            errors[title] = capture_request_error(connect("https://pve.lan"))
    errors["a closed port"] = capture_request_error(connect(refusing_url))
    for title, handler in HANDLERS_THAT_DISCONNECT.items():
        with TCPServer(("127.0.0.1", 0), handler) as server:
            Thread(target=server.serve_forever).start()
            errors[title] = capture_request_error(
                connect(f"https://127.0.0.1:{server.server_address[1]}")
            )
            server.shutdown()
    with monkeypatch.context() as patch:
        patch.setattr("src.client.READ_TIMEOUT", 0.2)
        cluster.raw = {"/nodes": hang}
        errors["an overloaded node"] = capture_request_error(connect())
    monkeypatch.setenv("HTTPS_PROXY", refusing_url)
    errors["an unreachable proxy"] = capture_request_error(connect())
    monkeypatch.setenv("HTTPS_PROXY", "http://proxy.lan:312B")
    errors["a proxy with a letter in its port"] = capture_request_error(connect())
    titles: dict[str, list[str]] = {}
    for title, error in errors.items():
        text = re.sub(r"(127[.\d]+):\d+", r"\1:8006", str(error))
        titles.setdefault(text, []).append(title)
    assert_golden_text(
        "connection", "\n".join(f"# {'; '.join(t)}\n{text}\n" for text, t in titles.items())
    )


@pytest.mark.parametrize("body", [b'{"data": "\xff"}', b'{"data": "UPID:pve1:'])
def test_a_body_that_cannot_be_decoded_is_a_lost_response(call, sample_cluster, body):
    async def garble(_):
        return web.Response(body=body)

    sample_cluster.raw["/nodes/pve2/qemu/106/status/start"] = garble
    answer = call("start_machine", expect=Outcome.ERROR, vm_id=106, node="pve2")
    assert "was lost, so the outcome is unknown" in answer.text
    assert len(sample_cluster.posts) == 1


def test_the_public_cas_are_not_trusted_beside_the_configured_ca(
    connect: Connect, monkeypatch: Patch, tmp_path: Path
) -> None:
    public_ca = Certificate("CN=Public CA", is_ca=True)
    (tmp_path / "public.pem").write_text(public_ca.pem)
    for module in ("requests.adapters", "src.transport.connection"):
        monkeypatch.setattr(f"{module}.DEFAULT_CA_BUNDLE_PATH", str(tmp_path / "public.pem"))
    with serve_with_certificate(Certificate(issuer=public_ca)) as node:
        error = capture_request_error(connect(node.pve.url))
        assert "not signed by the CA in PROXMOX_VERIFY_SSL" in error.cause
        assert node.sent == []
        assert connect(node.pve.url, verify="true").get_version()


def test_a_wrong_secret_is_not_blamed_on_the_node_in_the_path(
    cluster: Cluster, connect: Connect
) -> None:
    cluster.pve.apitokens.clear()
    error = capture_request_error(connect(), NODE_STATUS_PATH)
    assert error.cause.startswith(f"{cluster.pve.url} rejected the API token")


@pytest.mark.parametrize("bug", [TypeError, KeyError, AttributeError])
@pytest.mark.parametrize("tool", ["list_machines", "start_machine"])
def test_a_bug_in_the_transport_is_logged_with_its_traceback(
    call: Call, monkeypatch: Patch, caplog: pytest.LogCaptureFixture, tool: str, bug: type
) -> None:
    monkeypatch.setattr("src.transport.connection.Connection.send", Mock(side_effect=bug))
    arguments = {"vm_id": 100, "node": "pve1"} if tool == "start_machine" else {}
    expect = Outcome.CRASH if tool == "start_machine" else Outcome.ERROR
    text = call(tool, expect=expect, **arguments).text
    assert "log" in text
    assert "not from the Proxmox VE API" not in text
    assert bug in [record.exc_info[0] for record in caplog.records if record.exc_info]


@pytest.mark.parametrize("variable", ["ALL_PROXY", "all_proxy", "HTTPS_PROXY"])
def test_the_error_for_a_socks_proxy_says_that_socks_is_not_supported(
    cluster, connect, monkeypatch, variable, refusing_url
):
    monkeypatch.setenv(variable, refusing_url.replace("https://", "socks5://me:hunter2@"))
    error = capture_request_error(connect(), START_VM_PATH)
    assert error.cause.endswith("SOCKS proxies are not supported.")
    assert variable.upper() in error.advice
    assert "hunter2" not in str(error)
    assert not error.lost
    assert cluster.sent == []
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")  # as the error advises
    assert connect().get_nodes()


def test_the_no_proxy_variable_is_evaluated_for_each_address(
    cluster: Cluster, connect: Connect, monkeypatch: Patch, refusing_url: str
) -> None:
    monkeypatch.setenv("HTTPS_PROXY", refusing_url)
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    assert connect("https://pve.lan", cluster.pve.url).get_nodes()
    cluster.raw["/cluster/status"] = drop_connection
    with pytest.raises(ProxmoxError, match=r"pve\.lan:8006: the proxy is unreachable"):
        connect(cluster.pve.url, "https://pve.lan").get_nodes()


def test_the_client_keeps_using_the_address_that_it_failed_over_to(
    cluster: Cluster, other_node: Cluster, connect: Connect, refusing_url: str
) -> None:
    client = connect(refusing_url, cluster.pve.url, other_node.pve.url)
    assert client.get_nodes()
    assert other_node.sent == []
    cluster.raw["/cluster/status"] = drop_connection
    assert client.get_nodes()
    del cluster.raw["/cluster/status"]
    cluster.sent.clear()
    assert client.get_nodes()
    assert cluster.sent == []


@pytest.mark.parametrize(
    ("status", "lost"),
    [(0, True), (307, True), (595, False), (596, True), (502, True), (429, True)],
)
def test_a_post_is_sent_once_to_one_address(
    cluster: Cluster, other_node: Cluster, connect: Connect, status: int, lost: bool
) -> None:
    cluster.raw[f"/{START_VM_PATH}"] = respond(status, "", "") if status else drop_connection
    assert (
        capture_request_error(connect(cluster.pve.url, other_node.pve.url), START_VM_PATH).lost
        == lost
    )
    assert len(cluster.posts) == 1
    assert other_node.sent == []


def test_a_post_is_not_repeated_after_a_redirect_with_a_json_body(
    cluster: Cluster, connect: Connect
) -> None:
    location = {"Location": f"/api2/json/{START_VM_PATH}"}
    cluster.raw[f"/{START_VM_PATH}"] = respond(307, "", '{"data": null}', location)
    assert capture_request_error(connect(), START_VM_PATH).lost
    assert len(cluster.posts) == 1


def test_a_power_request_that_could_not_connect_is_reported_as_not_sent(
    other_node: Cluster, connect: Connect, refusing_url: str
) -> None:
    assert not capture_request_error(connect(refusing_url, other_node.pve.url), START_VM_PATH).lost
    assert not capture_request_error(connect(verify="true"), START_VM_PATH).lost
    assert other_node.sent == []


@pytest.mark.parametrize("method", ["post", "put", "delete"])
def test_only_reads_and_power_actions_are_sent(
    cluster: Cluster, connect: Connect, method: str
) -> None:
    (proxmox,) = connect().api.clients_by_url.values()
    for path in ("nodes/pve1/qemu/100", "nodes/pve1/status", f"{START_VM_PATH}/../../config"):
        with pytest.raises(ProxmoxError, match="never sends"):
            getattr(proxmox(path), method)()
    assert cluster.sent == []


def test_a_post_that_only_resembles_a_power_action_is_not_sent(
    cluster: Cluster, connect: Connect
) -> None:
    (proxmox,) = connect().api.clients_by_url.values()
    for path in (
        f"{START_VM_PATH}/x",
        f"nodes/pve1/qemu/100/config?x=/api2/json/{START_VM_PATH}",
        f"nodes/pve1/qemu/100/config#/api2/json/{START_VM_PATH}",
        "nodes/pve1/x/qemu/100/status/start",
        "nodes/pve1/x/100/status/start",
        "nodes/pve1/qemu/100/x/status/start",
        "nodes/pve1/qemu/100/agent/shutdown",
        "nodes/pve1/qemu/100/status/suspend",
        "nodes/pve1/qemu/100/status/resume",
        "nodes/pve1/qemu/100/status/reset",
        *(f"nodes/pve1/qemu/100/{name}" for name in ("config", "migrate", "snapshot", "template")),
    ):
        with pytest.raises(ProxmoxError, match="never sends"):
            proxmox(path).post()
    assert cluster.sent == []


@pytest.mark.parametrize("method", ["put", "delete"])
def test_the_path_of_a_power_action_allows_only_a_post(
    cluster: Cluster, connect: Connect, method: str
) -> None:
    (proxmox,) = connect().api.clients_by_url.values()
    with pytest.raises(ProxmoxError, match="never sends"):
        getattr(proxmox(START_VM_PATH), method)()
    assert cluster.sent == []


def test_a_power_action_is_sent_to_a_node_with_a_hyphen_in_its_name(
    cluster: Cluster, connect: Connect
) -> None:
    cluster.pve.add_node("pve-2")
    cluster.pve.add_vm(100, "web", node="pve-2")
    connect().api.post("nodes/pve-2/qemu/100/status/start")
    assert cluster.posts == ["/pve-2/qemu/100/status/start"]


def test_a_node_name_cannot_inject_anything_into_an_api_path(
    call: Call, cluster: Cluster, connect: Connect
) -> None:
    for node in ("pve1/qemu", "..", "pve1?x=1", "pve1#", "pve%31"):
        for tool, arguments in (("list_machines", {}), ("start_machine", {"vm_id": 100})):
            assert "node must be" in call(tool, expect=Outcome.ERROR, node=node, **arguments).text
        with pytest.raises(ProxmoxError, match="node must be"):
            connect().get_machine_status(node, 100)
        for read in (connect().get_node_resources, connect().get_storage_status):
            with pytest.raises(ProxmoxError, match="node must be"):
                read(node)
    assert cluster.sent == []


def test_a_get_is_repeated_if_proxmox_closed_an_idle_connection(
    cluster: Cluster, connect: Connect
) -> None:
    async def drop_once(request: web.Request) -> web.Response:
        cluster.raw.clear()
        return await drop_connection(request)

    client = connect()
    client.get_nodes()
    cluster.raw["/nodes"] = drop_once
    assert client.get_nodes()


def test_a_connection_that_was_slow_to_open_is_reused(connect: Connect, monkeypatch: Patch) -> None:
    """If a host name's first IP address is unreachable, each new connection takes five seconds."""
    clock, connections = Clock(0), []
    connect_socket = socket.socket.connect

    def connect_slowly(*args: Any) -> None:
        connections.append(args)
        clock.sleep(5)
        connect_socket(*args)

    monkeypatch.setattr(socket.socket, "connect", connect_slowly)
    monkeypatch.setattr("src.transport.connection.time", clock)
    client = connect()
    assert client.get_version() == client.get_version()
    assert len(connections) == 1


def test_one_of_several_requests_to_a_busy_pool_opens_a_connection_without_waiting(
    connect: Connect, monkeypatch: Patch
) -> None:
    acquire = Mock(return_value=False)  # no connection is ever free
    monkeypatch.setattr("src.transport.connection.Semaphore", lambda _: Mock(acquire=acquire))
    api = connect().api
    for _ in range(REQUESTS_PER_NEW_CONNECTION):
        assert api.get("version")
    waits = [attempt for attempt in acquire.call_args_list if "timeout" in attempt.kwargs]
    assert len(waits) == REQUESTS_PER_NEW_CONNECTION - 1


def test_the_current_time_is_taken_from_proxmoxs_clock(cluster: Cluster, connect: Connect) -> None:
    date = {"Date": "Sun, 09 Sep 2001 01:46:40 GMT"}
    cluster.raw["/nodes"] = respond(200, "OK", '{"data": []}', date)
    api = connect().api
    api.get("nodes")
    assert api.now == 1_000_000_000


@pytest.mark.parametrize("status", [NO_QUORUM, NO_COROSYNC])
def test_an_address_with_quorum_is_preferred_to_one_without(
    cluster: Cluster, other_node: Cluster, connect: Connect, status: dict[str, Any]
) -> None:
    cluster.rows |= status
    cluster.pve.add_node("pve2", online=False)
    other_node.pve.add_node("pve2")
    for node in (cluster, other_node):
        node.pve.add_vm(100, "web", node="pve2")
    urls = (cluster.pve.url, other_node.pve.url)
    assert connect(*urls).get_machine_status("pve2", 100).status == "stopped"
    client = connect(*urls)
    assert [note for note in client.get_all_machines().notes if "offline" in note] == []
    assert client.get_overview().quorate


def test_concurrent_tool_calls_both_use_the_address_that_has_quorum(
    cluster: Cluster, other_node: Cluster, connect: Connect
) -> None:
    requests = []

    async def answer_two_at_once(request: web.Request) -> web.Response:
        requests.append(request)
        while len(requests) % 2:
            await asyncio.sleep(0.01)
        return web.json_response({"data": NO_QUORUM["/cluster/status"]})

    cluster.rows |= NO_QUORUM
    cluster.raw["/cluster/status"] = answer_two_at_once
    cluster.pve.add_node("pve2", online=False)
    other_node.pve.add_node("pve2")
    client = connect(cluster.pve.url, other_node.pve.url)
    futures = [client.api.submit(client.get_all_storage) for _ in range(2)]
    assert [future.result().notes for future in futures] == [[], []]
    cluster.sent.clear()
    assert client.get_overview().quorate
    assert cluster.sent == []


def test_a_power_action_is_polled_through_another_address_if_the_first_loses_quorum(
    cluster: Cluster, other_node: Cluster, connect: Connect
) -> None:
    upid = "UPID:pve1:0000C350:0A0B0C0D:6A86D400:qmstart:100:mcp@pve!t:"
    task, machine = f"/nodes/pve1/tasks/{upid}/status", "/nodes/pve1/qemu/100/status/current"

    async def start_and_cut_off(_: web.Request) -> web.Response:
        cluster.raw = dict.fromkeys((task, machine), respond(595, "No route to host", ""))
        cluster.rows |= NO_QUORUM
        return web.json_response({"data": upid})

    cluster.pve.add_vm(100, "web")
    cluster.raw[f"/{START_VM_PATH}"] = start_and_cut_off
    other_node.pve.add_vm(100, "web", status="running").started_at -= 60
    other_node.raw[task] = respond(200, "", '{"data": {"status": "stopped", "exitstatus": "OK"}}')
    result = connect(cluster.pve.url, other_node.pve.url).set_machine_state("pve1", 100, "start")
    assert (result.status, result.finished) == ("running", True)
    assert [*cluster.posts, *other_node.posts] == [START_VM_PATH.removeprefix("nodes")]


def test_machines_are_listed_while_every_node_waits_for_a_dead_nfs_server(
    cluster: Cluster, connect: Connect
) -> None:
    """The blocked threads simulate three tool calls, each awaiting the storages of 32 nodes."""
    cluster.pve.add_vm(100, "web")
    client, answered = connect(), Event()
    for _ in range(3 * 32):
        client.api.submit(answered.wait)
    try:
        assert len(client.get_all_machines().machines) == 1
    finally:
        answered.set()


@pytest.mark.parametrize(
    "fail",
    [
        drop_connection,
        respond(500, "RPCEnvironment init failed", ""),
        respond(401, "Unauthorized", "<html>401 Unauthorized</html>"),
        respond(429, "Too Many Requests", "<html>"),
        respond(403, "Forbidden", "Forbidden"),
        respond(401, "Authentication failed!", ""),
    ],
    ids=[
        "a dropped connection",
        "a Proxmox error",
        "a proxy's login",
        "a proxy's rate limit",
        "a proxy's refusal",
        "a rejected token",
    ],
)
def test_all_storages_are_listed_although_the_first_address_fails(
    cluster: Cluster, other_node: Cluster, connect: Connect, fail: Any
) -> None:
    client = connect(cluster.pve.url, other_node.pve.url)
    assert client.get_all_storage().storages
    paths = ("/cluster/status", "/nodes", "/cluster/resources", "/nodes/pve1/storage")
    cluster.raw = dict.fromkeys(paths, fail)
    assert client.get_all_storage().notes == []


def test_list_storage_notices_a_node_that_went_offline_since_the_previous_call(
    cluster: Cluster, connect: Connect
) -> None:
    cluster.pve.add_node("pve2")
    client = connect()
    client.get_all_storage()
    cluster.pve.set_node_offline("pve2")
    cluster.raw["/nodes/pve2/storage"] = respond(595, "No route to host", "")
    notes = client.get_all_storage().notes
    assert notes == ["Not checked: disk health, storage status on pve2: offline."]


def test_no_timeout_is_reported_for_a_node_that_went_offline_since_the_previous_call(
    cluster: Cluster, connect: Connect
) -> None:
    cluster.pve.add_node("pve2")
    client = connect()
    client.get_overview()
    cluster.pve.set_node_offline("pve2")
    cluster.raw["/nodes/pve2/status"] = hang
    assert not any("no response in time" in gap for gap in client.get_overview().not_seen)


def test_a_failing_ceph_request_does_not_cause_a_failover(
    cluster: Cluster, other_node: Cluster, connect: Connect
) -> None:
    cluster.raw["/cluster/ceph/status"] = drop_connection
    assert connect(cluster.pve.url, other_node.pve.url).get_overview().attention == []
    assert other_node.sent == []


def set_membership(cluster: Cluster, name: str, *nodes: str) -> None:
    """Make a fake report this cluster and its nodes. Without a name, it is a standalone host."""
    rows = [{"type": "cluster", "name": name, "quorate": 1}] if name else []
    rows += [{"type": "node", "name": node, "online": 1} for node in nodes]
    cluster.rows["/cluster/status"] = rows


@pytest.fixture
def two_urls(cluster: Cluster, other_node: Cluster, connect: Connect, monkeypatch: Patch):
    """Provide a client for two fakes, in which VM 100 is "test-vm" and "prod-db"."""
    for fake, name in ((cluster, "test-vm"), (other_node, "prod-db")):
        fake.pve.add_vm(100, name, status="running").started_at -= 600
        set_membership(fake, "lab", "pve1", "pve2")
    return connect(cluster.pve.url, other_node.pve.url)


def list_names(client: ProxmoxClient) -> list[str | None]:
    return [machine.name for machine in client.get_all_machines().machines]


@pytest.mark.parametrize("other_name", ["prod", "lab"], ids=["another cluster", "a clone"])
def test_a_reboot_is_sent_to_the_url_at_which_it_was_checked(
    cluster: Cluster, other_node: Cluster, two_urls: ProxmoxClient, monkeypatch: Patch, other_name
) -> None:
    set_membership(other_node, other_name, "pve1", "pve2")

    async def answer_slowly_from_now_on(_: web.Request) -> web.Response:
        monkeypatch.setattr("src.transport.failover.HEAD_START", 0.01)
        cluster.delay["/cluster/status"] = 0.5
        return web.json_response({"data": cluster.rows["/cluster/status"]})

    cluster.raw["/cluster/status"] = answer_slowly_from_now_on
    for fake in (cluster, other_node):
        fake.raw["/nodes/pve1/qemu/100/status/reboot"] = respond(500, "VM 100 not running", "")
    with pytest.raises(ProxmoxError, match="test-vm"):
        two_urls.set_machine_state("pve1", 100, "reboot")
    assert (cluster.posts, other_node.posts) == (["/pve1/qemu/100/status/reboot"], [])


OTHER_CLUSTERS = {"another cluster": ("prod", "pve1", "pve2"), "a standalone host": ("", "pve2")}


@pytest.mark.parametrize("other", OTHER_CLUSTERS)
def test_the_url_of_another_cluster_is_never_used_for_failover(
    cluster: Cluster, other_node: Cluster, two_urls: ProxmoxClient, monkeypatch: Patch, other: str
) -> None:
    set_membership(other_node, *OTHER_CLUSTERS[other])
    assert list_names(two_urls) == ["test-vm"]
    monkeypatch.setattr("src.transport.failover.HEAD_START", 0.01)
    cluster.delay["/cluster/status"] = 0.3
    assert list_names(two_urls) == ["test-vm"]

    cluster.raw["/cluster/status"] = drop_connection
    with pytest.raises(ProxmoxError, match=f"{other_node.pve.url} was not used: .* to {other}"):
        two_urls.set_machine_state("pve1", 100, "stop")
    assert other_node.posts == []


def test_a_node_without_corosync_is_neither_used_nor_said_to_be_in_another_cluster(
    cluster: Cluster, other_node: Cluster, two_urls: ProxmoxClient
) -> None:
    for fake, name in ((cluster, "pve1"), (other_node, "pve2")):
        fake.rows |= NO_COROSYNC
        set_membership(fake, "", name)
    assert two_urls.get_version()
    cluster.raw["/cluster/status"] = drop_connection
    with pytest.raises(ProxmoxError) as caught:
        two_urls.set_machine_state("pve1", 100, "stop")
    assert f"{other_node.pve.url} was not used: this server could not confirm" in str(caught.value)
    assert "it belongs to another cluster" not in str(caught.value)
    assert "Try again" in caught.value.advice  # for the URL that has failed
    assert f"If {other_node.pve.url} belongs to another cluster" in caught.value.advice
    assert other_node.posts == []


def test_the_step_for_a_url_that_is_not_confirmed_has_its_condition(
    cluster: Cluster, other_node: Cluster, two_urls: ProxmoxClient
) -> None:
    assert two_urls.get_version()
    for fake in (cluster, other_node):
        fake.rows |= NO_COROSYNC
        set_membership(fake, "", "pve3")
    with pytest.raises(ProxmoxError, match=r"If \S+ belongs to another cluster or host, list only"):
        two_urls.get_version()


def test_a_token_without_sys_audit_tells_clusters_apart_by_their_nodes(
    cluster: Cluster, other_node: Cluster, two_urls: ProxmoxClient
) -> None:
    denied = respond(403, "Permission check failed (/, Sys.Audit)", "")
    other_node.raw["/cluster/status"] = cluster.raw["/cluster/status"] = denied
    cluster.pve.add_node("pve2")
    assert list_names(two_urls) == ["test-vm"]
    cluster.raw["/cluster/status"] = drop_connection
    with pytest.raises(ProxmoxError, match="was not used: this server could not confirm that"):
        list_names(two_urls)
    other_node.pve.add_node("pve2")
    assert list_names(two_urls) == ["prod-db"]


def test_a_fresh_server_prefers_the_first_url_to_a_quicker_standalone_host(
    cluster: Cluster, other_node: Cluster, two_urls: ProxmoxClient, monkeypatch: Patch
) -> None:
    monkeypatch.setattr("src.transport.failover.HEAD_START", 0.01)
    set_membership(other_node, "", "pve2")
    cluster.delay["/cluster/status"] = 0.3
    assert list_names(two_urls) == ["test-vm"]


def test_failover_within_a_cluster_does_not_wait_for_a_silent_url(
    cluster: Cluster, two_urls: ProxmoxClient, monkeypatch: Patch
) -> None:
    monkeypatch.setattr("src.transport.failover.HEAD_START", 0.01)
    cluster.raw["/cluster/status"] = hang
    assert list_names(two_urls) == ["prod-db"]


def test_a_standalone_host_keeps_its_second_address_and_may_create_a_cluster(
    cluster: Cluster, other_node: Cluster, two_urls: ProxmoxClient
) -> None:
    set_membership(other_node, "", "pve1")
    cluster.raw["/cluster/status"] = drop_connection
    assert list_names(two_urls) == ["prod-db"]
    set_membership(other_node, "lab", "pve1")
    assert list_names(two_urls) == ["prod-db"]


def test_a_fresh_server_uses_a_standalone_host_if_it_is_the_first_url(
    cluster: Cluster, other_node: Cluster, two_urls: ProxmoxClient
) -> None:
    set_membership(cluster, "", "pve1")
    assert list_names(two_urls) == ["test-vm"]
    assert other_node.sent == []


def test_the_second_address_of_the_standalone_host_in_use_is_chosen_without_asking_the_third(
    cluster: Cluster, other_node: Cluster, third_node: Cluster, connect: Connect
) -> None:
    fakes = (cluster, other_node, third_node)
    for fake in fakes:
        set_membership(fake, "", "pve1")
    client = connect(*(fake.pve.url for fake in fakes))
    assert client.get_version()
    cluster.raw["/cluster/status"] = drop_connection
    assert client.get_version()
    assert third_node.sent == []


def test_the_first_address_that_responds_is_used_if_none_has_quorum(
    cluster: Cluster, other_node: Cluster, two_urls: ProxmoxClient
) -> None:
    for fake in (cluster, other_node):
        fake.rows |= NO_QUORUM
    assert list_names(two_urls) == ["test-vm"]


def test_a_node_filter_limits_the_prefetching_to_that_node() -> None:
    assert select_nodes(["pve1", "pve2"], "PVE2.lan") == ["pve2"]
