"""Test the server process over stdio, as clients launch it, and how it exits."""

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import anyio
import psutil
import pytest
from mcp import Client
from mcp.client.stdio import StdioServerParameters

from src import server
from tests.support.cluster import Cluster
from tests.support.mcp_client import Patch
from tests.support.outcomes import Outcome
from tests.support.patience.lifted_timeouts import HANG_TIMEOUT
from tests.support.process import COMMAND, ROOT, Server, wait_for

type StartServer = Callable[..., Server]
PVE1, PVE2 = {"node": "pve1"}, {"node": "pve2"}
HANG_SECONDS = 3600  # longer than any test
SLOW_GUESTS = pytest.mark.fakepve(time_scale=HANG_SECONDS / 60)  # an ignored shutdown takes 60 s
# A server that reports a failed task at once, without waiting for the machine's status to settle.
NO_GRACE_SCRIPT = "from src.power import wait; wait.FAILED_TASK_GRACE_SECONDS = 0"


def build_command(script: str) -> list[str]:
    """Return a command that runs `script` and then the server."""
    return [sys.executable, "-c", f"{script}; from src import server; server.main()"]


@pytest.fixture
def start_server(configured: dict[str, str]) -> Iterator[StartServer]:
    """Provide a function that starts a server process, which is killed after the test."""
    with ExitStack() as stack:

        def start_server(
            command: list[str] = COMMAND, stderr: int = subprocess.PIPE, **environ: str
        ) -> Server:
            return stack.enter_context(Server(command, environ, stderr))

        yield start_server


def test_a_real_client_can_use_a_server_started_in_another_directory(
    configured: dict[str, str], sample_cluster: Cluster, tmp_path: Path
) -> None:
    """This test uses the newest MCP version. The demo tests the version that desktop apps use."""
    command = [str(ROOT / "src/server.py")]
    environ = configured | {"PYTHONPATH": os.environ["PYTHONPATH"]}  # for the lifted timeouts
    server = StdioServerParameters(command=sys.executable, args=command, env=environ, cwd=tmp_path)

    async def session() -> list[Any]:
        async with Client(server) as client:
            assert len((await client.list_tools()).tools) == 6
            return [
                await client.call_tool("list_machines", PVE2),
                await client.call_tool("start_machine", {"vm_id": 106} | PVE2),
                await client.call_tool("start_machine", {"vm_id": 9999} | PVE2),
            ]

    machines, started, missing = anyio.run(session)
    assert len(machines.structured_content["machines"]) == 4
    assert started.structured_content["status"] == "running"
    assert missing.is_error
    assert "Machine 9999 was not found" in missing.content[0].text
    assert sample_cluster.posts == ["/pve2/qemu/106/status/start"]


def test_a_watch_only_server_offers_only_the_list_tools(
    start_server: StartServer,
) -> None:
    server = start_server([*COMMAND, "--watch-only"])
    tools = [tool["name"] for tool in server.request("tools/list")["tools"]]
    assert tools == ["list_infrastructure", "list_machines", "list_storage"]
    refused = server.call_tool("start_machine", expect=Outcome.ERROR, vm_id=106, **PVE2)
    assert refused["isError"]
    assert f"Available tools: {', '.join(tools)}." in refused["content"][0]["text"]


@pytest.fixture
def default_sigint() -> Iterator[None]:
    """Let new processes get SIGINT as in a terminal, even if this one ignores or blocks it."""
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    blocked = signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})
    yield
    signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
    signal.signal(signal.SIGINT, handler)


@pytest.mark.usefixtures("default_sigint")
def test_a_server_with_invalid_settings_keeps_running_until_ctrl_c(start_server):
    # The URL is invalid rather than empty, so that a developer's .env cannot supply one.
    server = start_server(PROXMOX_URL="http://pve.lan")
    for _ in range(2):
        result = server.call_tool("list_machines", expect=Outcome.ERROR)
        assert result["isError"]
        assert "Proxmox requires https://" in result["content"][0]["text"]
    server.process.send_signal(signal.SIGINT)
    server.wait()


def test_a_settings_error_is_logged_in_utf_8_even_if_stdin_is_closed(
    configured: dict[str, str],
) -> None:
    environ = os.environ | {"PROXMOX_VERIFY_SSL": "/\u0142.pem"}
    environ["PYTHONIOENCODING"] = "cp1252"  # a Windows code page that cannot encode the path
    options: Any = {"cwd": ROOT, "env": environ, "stdin": subprocess.DEVNULL}
    process_result = subprocess.run(COMMAND, check=True, capture_output=True, **options)
    reason = "The server is not configured. PROXMOX_VERIFY_SSL is /\u0142.pem"
    assert reason in process_result.stderr.decode()


@pytest.mark.skipif(sys.platform != "linux", reason="other systems refuse such a name")
def test_an_error_can_name_a_path_that_is_not_utf_8(configured, monkeypatch, tmp_path):
    folder = tmp_path / os.fsdecode("jos\u00e9".encode("latin-1"))
    folder.mkdir()
    (folder / ".env").write_text("PROXMOX_TOKEN_SECRET=secret\nPROXMOX_URL=http://pve.lan")
    for name in configured:
        monkeypatch.delenv(name)
    with Server([sys.executable, str(ROOT / "src/server.py")], cwd=folder) as server:
        result = server.call_tool("list_machines", expect=Outcome.ERROR)
        server.close()
    assert r"jos\udce9/.env" in result["content"][0]["text"]


def test_the_exit_status_is_1_after_an_exception(configured):
    command = build_command("from src.server import mcp; mcp.run = lambda: 1 / 0")
    result = subprocess.run(command, capture_output=True, text=True, cwd=ROOT, check=False)
    assert result.returncode == 1
    assert "ZeroDivisionError" in result.stderr


@pytest.mark.parametrize("stdin", [b"", b'{"jsonrpc": "2.0", "id": 1, "method": "ping"}\n'])
def test_the_docker_option_is_named_only_if_stdin_closes_before_any_message(
    configured: dict[str, str], stdin: bytes
) -> None:
    log = subprocess.run(COMMAND, check=True, capture_output=True, cwd=ROOT, input=stdin).stderr
    assert (b"docker run needs -i" in log) == (not stdin)
    assert b"Waiting on stdin for the MCP client that launched this server" in log


def test_a_server_in_a_container_without_stdin_names_the_missing_docker_option(
    monkeypatch: Patch,
) -> None:
    monkeypatch.setattr(sys, "argv", ["mcp-proxmox"])
    monkeypatch.setattr(os, "getpid", lambda: 1)
    monkeypatch.setattr(os, "fstat", lambda _: os.stat(os.devnull))
    with pytest.raises(SystemExit, match="ERROR: docker run needs -i"):
        server.main()


def test_the_server_keeps_working_after_garbage_on_stdin(
    start_server: StartServer, sample_cluster: Cluster
) -> None:
    """Power actions that follow the invalid input must still appear in the audit log."""
    server = start_server(build_command(NO_GRACE_SCRIPT))
    for line in (b"not json", b"\x00\xff\xfe", b"[]", b"null", b"x" * 1_000_000, b"[" * 10_000):
        server.write(line)
        assert len(server.call_tool("list_infrastructure")["structuredContent"]["nodes"]) == 3
    # An invalid request needs an error response, or the client would wait forever.
    call = {"jsonrpc": "2.0", "method": "tools/call", "params": {"name": "list_storage"}}
    for number, mistake in enumerate([{"params": 1}, {"jsonrpc": "1.0"}, {"method": 5}], 100):
        server.write(json.dumps(call | mistake | {"id": number}).encode())
        server.request("ping")
        assert server.answers[number]["error"]["message"] == "Invalid request"
    server.call_tool("start_machine", vm_id=106, **PVE2)
    server.call_tool("start_machine", expect=Outcome.ERROR, vm_id=102, **PVE1)
    *_, sent, task, outcome, _, _, failure = server.close()
    start_106 = r'[\d-]{10}T[\d:]{8}[+-]\d{4} INFO audit action=start machine=106 node="pve2" '
    assert re.fullmatch(start_106 + 'task=none outcome="sending request"', sent)
    assert re.fullmatch(start_106 + r'task=UPID:pve2:\S+ outcome="in progress"', task)
    assert re.match(start_106 + r'task=UPID:pve2:\S+ outcome="VM 106 \(build\) on pve2 is', outcome)
    assert re.search('task=UPID:pve1:.* outcome="error: The start of VM 102 .* failed', failure)


@SLOW_GUESTS
def test_sixty_machines_can_be_shut_down_at_once(
    start_server: StartServer, cluster: Cluster
) -> None:
    """Pending shutdowns must not block other shutdowns, other tools or the server's exit."""
    machines = range(100, 160)
    for vm_id in machines:
        cluster.pve.add_vm(vm_id, f"lab-{vm_id}", status="running")
        cluster.delay[f"/nodes/pve1/qemu/{vm_id}/status/shutdown"] = HANG_SECONDS
    cluster.pve.add_vm(160, "ignores-it", status="running").acpi = False
    server = start_server()
    stops = [
        server.send(
            "tools/call",
            name="stop_machine",
            arguments={"vm_id": vm_id} | PVE1,
            _meta={"progressToken": vm_id},
        )
        for vm_id in (*machines, 160)
    ]
    server.read_until(lambda: len(cluster.posts) == len(stops))
    server.read_until(lambda: any("/tasks/" in path for _, path in cluster.sent))
    assert server.call_tool("list_infrastructure")["structuredContent"]["nodes"]
    assert len(server.call_tool("list_machines")["structuredContent"]["machines"]) == len(stops)
    assert server.answers[None]["method"] == "notifications/progress"
    assert server.answers.keys().isdisjoint(stops)
    log = "\n".join(server.close())
    assert log.count('outcome="unknown: the request was sent') == len(machines)
    assert re.search('machine=160 .* task=UPID.* outcome="unknown: this server exited', log)


def wrap_as_pid_1(command: list[str]) -> list[str]:
    """Wrap a command so that it runs as PID 1, if the system allows that.

    A server in a container is PID 1, and PID 1 ignores signals for which it has no handler.
    """
    wrapper = "unshare --fork --pid --kill-child"
    is_allowed = subprocess.getstatusoutput(f"{wrapper} true")[0] == 0
    return [*wrapper.split(), *command] if is_allowed else command


@SLOW_GUESTS
def test_unfinished_power_actions_are_logged_when_sigterm_stops_the_server(
    start_server: StartServer, sample_cluster: Cluster
) -> None:
    sample_cluster.pve.guest(105).acpi = False  # it ignores a shutdown
    sample_cluster.delay["/nodes/pve1/qemu/100/status/shutdown"] = HANG_SECONDS
    server = start_server(wrap_as_pid_1(COMMAND))
    for vm_id in (105, 100):
        server.send_tool_call("stop_machine", vm_id=vm_id, **PVE1)
    # Wait until one task is running and the other POST is still unanswered.
    wait_for(
        lambda: (
            len(sample_cluster.posts) == 2
            and any("/tasks/" in path for _, path in sample_cluster.sent)
        )
    )
    process = psutil.Process(server.process.pid)
    (process.children() or [process])[0].send_signal(signal.SIGTERM)
    log = server.wait()
    pattern = 'machine=(.*) node="pve1" task=(.{4}).* outcome="([^",.]*)'
    entries = re.findall(pattern, "\n".join(log))
    assert sorted(entries[:3]) == [
        ("100", "none", "sending request"),
        ("105", "UPID", "in progress"),
        ("105", "none", "sending request"),
    ]
    assert sorted(entries[3:]) == [
        ("100", "none", "unknown: the request was sent"),
        ("105", "UPID", "unknown: this server exited while waiting"),
    ]


def test_the_server_answers_and_exits_even_if_its_log_pipe_is_full(
    start_server: StartServer, sample_cluster: Cluster
) -> None:
    """The server must also leave stderr in blocking mode.

    The MCP client writes to the same pipe. In non-blocking mode, the client would lose log lines.
    """
    sample_cluster.delay["/nodes/pve1/qemu/105/status/shutdown"] = HANG_SECONDS
    read_end, write_end = os.pipe()
    server = start_server(stderr=write_end)
    server.send_tool_call("stop_machine", vm_id=105, **PVE1)
    wait_for(lambda: sample_cluster.posts)
    assert os.get_blocking(write_end)
    os.set_blocking(write_end, False)
    with suppress(BlockingIOError):
        while True:
            os.write(write_end, b" ")
    os.set_blocking(write_end, True)  # the server's next log line will block
    server.call_tool("list_machines", expect=Outcome.ERROR, node="pve9")
    assert server.call_tool("stop_machine", vm_id=100, **PVE1)["structuredContent"]["changed"]
    server.close()
    assert os.get_blocking(write_end)
    for end in (read_end, write_end):
        os.close(end)


def test_the_server_works_if_stderr_is_closed(
    start_server: StartServer, sample_cluster: Cluster
) -> None:
    server = start_server(["sh", "-c", 'exec "$@" 2>&-', "sh", *COMMAND])
    assert server.call_tool("stop_machine", vm_id=100, **PVE1)["structuredContent"]["changed"]
    server.close()


def test_the_timeouts_of_a_server_that_a_test_starts_are_lifted(patience: None) -> None:
    script = "from src import client; print(client.CONNECT_TIMEOUT)"
    assert int(subprocess.check_output([sys.executable, "-c", script], cwd=ROOT)) == HANG_TIMEOUT
