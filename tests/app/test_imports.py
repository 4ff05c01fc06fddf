"""Test the ways to load server.py, and a server that is started with `mcp.run()`."""

import logging
import os
import re
import subprocess
import sys
from contextlib import redirect_stderr, suppress
from unittest.mock import AsyncMock, Mock

import pytest

from src.power.audit import PowerActionAudit, close_all
from src.server import mcp
from src.version import RELEASE
from tests.support.mcp_client import call_tool
from tests.support.mock_proxmox import ENVIRON
from tests.support.outcomes import Outcome
from tests.support.patience.lifted_timeouts import HANG_TIMEOUT
from tests.support.process import ROOT, Server, wait_for

SERVER_FILE = str(ROOT / "src/server.py")
# Like the SDK's commands, this loads the file under another name and outside sys.modules.
LOAD_AND_RUN = f"""
from importlib.util import module_from_spec, spec_from_file_location
spec = spec_from_file_location("any_name", {SERVER_FILE!r})
module = module_from_spec(spec)
spec.loader.exec_module(module)
module.mcp.run()
"""
PROGRAM_WITH_OWN_SETUP = """
import logging, signal
from src.server import mcp
logging.basicConfig(format="own: %(message)s")
signal.signal(signal.SIGTERM, print)
mcp.run()
logging.error("returned, with %s", signal.getsignal(signal.SIGTERM).__name__)
"""

# A module that is None in sys.modules cannot be imported, as if its file were missing.
RUN_WITHOUT_MODULE = """
import sys
from src.server import mcp
sys.modules[sys.argv[1]] = None
mcp.run()
"""
RUN_AND_REMOVE_PROXMOXER = """
import sys
from src.app.calls import import_call_modules
from src.server import mcp
import_call_modules()
sys.modules["proxmoxer"].__path__.clear()
mcp.run()
"""
USE_FAKE_PROXMOXER = f"""
import os, sys
from unittest.mock import MagicMock
os.environ.update({ENVIRON!r})
fake = sys.modules["proxmoxer"] = MagicMock()
fake.ProxmoxAPI.return_value.return_value.get.return_value = dict(version="9.2.11")
from src.client import ProxmoxClient
print(ProxmoxClient().get_version())
"""


def run_script(script, *arguments, cwd=ROOT):
    command = [sys.executable, "-W", "error", "-c", script, *arguments]
    return subprocess.check_output(command, cwd=cwd, stdin=subprocess.DEVNULL, text=True)


def test_importing_the_file_without_its_package_only_imports_it():
    script = "import logging, server, sys; print(logging.root.hasHandlers(), '' in sys.path)"
    assert run_script(script, cwd=ROOT / "src") == "False True\n"


def test_the_file_runs_as_a_script(tmp_path):
    command = [sys.executable, "-W", "error", SERVER_FILE, "--version"]
    output = subprocess.check_output(command, cwd=tmp_path, text=True)
    assert output.startswith(f"mcp-proxmox {RELEASE}+")


def test_a_server_that_the_sdk_loads_has_an_audit_log(configured, sample_cluster, tmp_path):
    with Server([sys.executable, "-c", LOAD_AND_RUN, "run", SERVER_FILE], cwd=tmp_path) as server:
        assert len(server.request("tools/list")["tools"]) == 6
        server.call_tool("stop_machine", vm_id=100, node="pve1")
        log = server.close()
    assert re.match(r'\S+ INFO audit action=shutdown machine=100 .* outcome="VM 100', log[-1])


def test_the_end_of_input_completes_the_audit_log_of_such_a_server(configured, sample_cluster):
    sample_cluster.delay["/nodes/pve1/qemu/100/status/shutdown"] = HANG_TIMEOUT
    with Server([sys.executable, "-c", LOAD_AND_RUN]) as server:
        server.send_tool_call("stop_machine", vm_id=100, node="pve1")
        wait_for(lambda: sample_cluster.posts)
        log = server.close()
    assert 'machine=100 node="pve1" task=none outcome="unknown: the request was sent' in log[-1]


def test_a_full_log_pipe_blocks_neither_a_call_nor_the_exit(configured, sample_cluster):
    read_end, write_end = os.pipe()
    os.set_blocking(write_end, False)
    with suppress(BlockingIOError):
        while True:
            os.write(write_end, b" ")
    os.set_blocking(write_end, True)
    with Server([sys.executable, "-c", LOAD_AND_RUN], stderr=write_end) as server:
        result = server.call_tool("stop_machine", vm_id=100, node="pve1")
        server.close()
    for end in (read_end, write_end):
        os.close(end)
    assert result["structuredContent"]["changed"]


def test_a_process_without_stderr_gets_no_log_handler(monkeypatch):
    logger = logging.getLogger("mcp-proxmox")
    monkeypatch.setattr(logger, "propagate", False)  # hides pytest's handlers
    monkeypatch.setattr(logger, "handlers", [])
    monkeypatch.setattr(mcp, "run_stdio_async", AsyncMock())
    with redirect_stderr(None):
        mcp.run()
    assert logger.handlers == []


def test_a_program_keeps_its_logging_and_signal_handlers(configured, sample_cluster):
    with Server([sys.executable, "-c", PROGRAM_WITH_OWN_SETUP]) as server:
        server.call_tool("stop_machine", vm_id=100, node="pve1")
        log = server.close()
    assert all(line.startswith("own: ") for line in log)
    assert log[-2].startswith("own: audit action=shutdown")
    assert log[-1] == "own: returned, with print"


@pytest.mark.parametrize("transport", ["sse", "streamable-http"])
def test_a_program_keeps_its_transport(monkeypatch, transport):
    received = []

    async def serve(**options):
        received.append(options)

    monkeypatch.setattr(mcp, f"run_{transport.replace('-', '_')}_async", serve)
    mcp.run(transport, port=8123)
    assert received == [{"port": 8123}]


def test_no_step_follows_the_final_audit_line_at_exit(caplog):
    audit = PowerActionAudit("start", 100, "pve1")
    audit.write("sending request")
    close_all()
    audit.write("in progress", "UPID")
    assert 'outcome="unknown: the request was sent' in caplog.messages[-1]


@pytest.mark.parametrize("module", ["proxmoxer.backends.https", "src.app.rendering.response"])
def test_a_missing_module_means_that_nothing_was_sent(configured, sample_cluster, module):
    with Server([sys.executable, "-c", RUN_WITHOUT_MODULE, module]) as server:
        stop = server.call_tool("stop_machine", Outcome.ERROR, vm_id=100, node="pve1")
        listing = server.call_tool("list_machines", Outcome.ERROR)
    for result in (stop, listing):
        assert "Nothing was sent to Proxmox" in result["content"][0]["text"]
        assert "Restart the MCP client." in result["content"][0]["text"]
    assert not sample_cluster.posts


def test_the_first_call_needs_no_further_module_of_proxmoxer(configured, sample_cluster):
    with Server([sys.executable, "-c", RUN_AND_REMOVE_PROXMOXER]) as server:
        result = server.call_tool("stop_machine", vm_id=100, node="pve1")
    assert result["structuredContent"]["status"] == "stopped"


def test_the_client_works_with_a_fake_in_place_of_the_proxmoxer_package():
    assert run_script(USE_FAKE_PROXMOXER) == "9.2.11\n"


def test_an_import_error_after_the_post_leaves_the_outcome_unknown(
    configured, sample_cluster, monkeypatch
):
    monkeypatch.setattr("src.power.execute.wait_for_outcome", Mock(side_effect=ImportError))
    text = call_tool("stop_machine", expect=Outcome.CRASH, vm_id=100, node="pve1").text
    assert len(sample_cluster.posts) == 1
    assert "the outcome is unknown" in text
    assert "Nothing was sent" not in text
