"""Test responses that are too large, never end, contain the secret or come from a proxy."""

import asyncio
import gzip
import sys

import pytest
from aiohttp import web

from src.client import ProxmoxClient
from src.models import ProxmoxError
from src.transport.errors import is_dropped
from tests.support.cluster import add_fakepve_task
from tests.support.mock_guest import act, build_task
from tests.support.process import Server
from tests.support.secret import SECRET

VM_LIST = "/nodes/pve1/qemu"
MEBIBYTE = bytes(1 << 20)
# RLIMIT_DATA also counts the threads' stacks, so they are small.
CAPPED_SERVER = """
import resource, threading
resource.setrlimit(resource.RLIMIT_DATA, (600 << 20, 600 << 20))
threading.stack_size(1 << 19)
from src.server import main
main()
"""


def respond(status, reason, body):
    async def handle(_):
        return web.Response(status=status, reason=reason, text=body)

    return handle


async def send_bomb(_):
    return web.Response(body=800 * gzip.compress(MEBIBYTE), headers={"Content-Encoding": "gzip"})


async def send_endlessly(request):
    response = web.StreamResponse()
    await response.prepare(request)
    while request.transport and not request.transport.is_closing():
        await response.write(MEBIBYTE)
        await asyncio.sleep(0)
    return response


@pytest.mark.parametrize("handler", [send_bomb, send_endlessly])
def test_an_oversized_response_is_a_gap_and_the_next_call_works(configured, cluster, handler):
    cluster.pve.add_vm(100, "web")
    cluster.raw[VM_LIST] = handler
    with Server([sys.executable, "-c", CAPPED_SERVER]) as server:
        first = server.call_tool("list_machines")
        cluster.raw.clear()
        second = server.call_tool("list_machines")
    assert "exceeded the limit of 64 MiB" in first["content"][0]["text"].partition("Not checked")[2]
    assert "exceeded" not in second["content"][0]["text"]


def test_an_oversized_response_to_a_post_leaves_its_outcome_unknown(
    configured, cluster, monkeypatch
):
    monkeypatch.setattr("src.transport.responses.MAX_RESPONSE_MIB", 1)
    cluster.pve.add_vm(100, "web")
    cluster.raw[f"{VM_LIST}/100/status/start"] = respond(200, "OK", " " * (len(MEBIBYTE) + 1))
    with pytest.raises(ProxmoxError, match=r"the outcome is unknown.*exceeded the limit"):
        act("start")
    assert len(cluster.posts) == 1


@pytest.mark.parametrize(
    "start",
    [b"HTTP/1.1 200 OK\r\nServer: ", b"HTTP/1.1 200 OK\r\nContent-Length: 99999\r\n\r\n"],
    ids=["headers", "body"],
)
def test_a_response_that_trickles_ends_at_its_deadline(configured, cluster, monkeypatch, start):
    async def trickle(request):
        transport = request.transport
        transport.write(start)
        while not transport.is_closing():
            transport.write(b" ")
            await asyncio.sleep(0.02)
        return web.Response()

    cluster.raw["/version"] = trickle
    monkeypatch.setattr("src.client.READ_TIMEOUT", 0.3)
    with pytest.raises(ProxmoxError, match="the request timed out") as caught:
        ProxmoxClient().get_version()
    assert not is_dropped(caught.value)


def test_the_secret_in_a_tasks_error_is_redacted(call, cluster):
    cluster.pve.add_vm(100, "web")
    status = f"command 'curl -H Authorization:PVEAPIToken=mcp@pve!t={SECRET}' failed: got timeout"
    add_fakepve_task(cluster, "pve1", "qmstart:100", int(ProxmoxClient().api.now), status=status)
    assert "mcp@pve!t=***" in call("list_infrastructure").text


def test_each_copy_of_the_secret_in_a_response_is_redacted(configured, cluster):
    log = "nodes/pve1/tasks/1/log"
    cluster.rows[f"/{log}"] = [{"t": f"token={SECRET}"}] * 2
    assert ProxmoxClient().api.get(log) == [{"t": "token=***"}] * 2


def build_upid(user):
    return build_task("qmstart", user=user)["upid"]


@pytest.mark.parametrize(
    "data",
    [
        None,
        "OK\naudit action=stop",
        f"UPID:{'x' * 5000}",
        f"{build_upid('root@pam')} action=stop",
        build_upid("root@pam action=stop"),
        build_upid("root@pam/../.."),
        build_upid("root@pam\x1b[2J"),
    ],
)
def test_a_response_that_is_no_upid_stays_out_of_the_audit_log(proxmox, caplog, data):
    caplog.set_level("INFO", "mcp-proxmox")
    proxmox.add_machine(100, "pve1", status="stopped")
    proxmox.responses["nodes/pve1/qemu/100/status/start"] = data
    with pytest.raises(ProxmoxError, match=r"outcome is unknown.*names no task"):
        act("start")
    assert [" task=none " in line for line in caplog.messages] == [True, True]


@pytest.mark.parametrize(
    ("response", "reason"),
    [
        ((501, "Not Implemented", "Not Implemented"), "A proxy or another service answered"),
        ((501, "Not Implemented", "<html>"), "A proxy or another service answered"),
        ((501, "Not Implemented", '{"data":null}'), "not supported by this Proxmox VE version"),
        (
            (506, "unable to parse request header", "unable to parse request header"),
            'Proxmox says: "unable to parse request header"',
        ),
    ],
)
def test_an_error_is_attributed_to_its_sender(call, cluster, response, reason):
    cluster.pve.add_vm(100, "web")
    cluster.raw[VM_LIST] = respond(*response)
    lines = call("list_machines").text.splitlines()
    (gap,) = (line for line in lines if "live machine status" in line)
    assert reason in gap


def test_the_log_of_a_user_with_a_number_sign_is_read(call, cluster):
    cluster.pve.add_vm(100, "web")
    user = "guest_example.com#EXT#@entra"
    now = int(ProxmoxClient().api.now)
    add_fakepve_task(
        cluster, "pve1", "qmstart:100", now, user, "start failed: QEMU exited with code 1"
    )
    reason = "kvm: cannot set up guest memory 'pc.ram': Cannot allocate memory"
    log = [{"t": reason}, {"t": "TASK ERROR: start failed: QEMU exited with code 1"}]
    cluster.rows[f"/nodes/pve1/tasks/{cluster.pve.tasklog[-1]['upid']}/log"] = log
    assert reason in call("list_infrastructure").text


def test_proxmoxer_formats_no_body_for_its_debug_log(call, sample_cluster, caplog):
    caplog.set_level("DEBUG", "proxmoxer.core")
    assert "VM 100 (web)" in call("list_machines").text
    outputs = [line.partition("output: ")[2] for line in caplog.messages if "output: " in line]
    assert outputs
    assert all(output.endswith(" bytes>") for output in outputs)
