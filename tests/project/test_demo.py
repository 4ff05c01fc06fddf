"""Test `python -m tests.demo`, which is the first command in the README."""

import re
import sys
from io import StringIO
from subprocess import check_output
from unittest.mock import Mock
from xml.etree import ElementTree

import anyio
import anyio.to_thread
import pytest
from dotenv import dotenv_values

from src import server
from src.client import ProxmoxClient
from src.settings import Settings
from tests.support.cluster import serve_cluster
from tests.support.mcp_client import Patch
from tests.support.process import ROOT
from tests.tools import demo, install
from tests.tools.demo_cluster import DemoCluster
from tests.tools.picture import DEMO_COMMAND, PICTURE, draw_picture, select_examples


def extract_text_without_durations(picture):
    """Return a picture's text without line breaks and durations, which depend on the CPU."""
    words = " ".join(ElementTree.fromstring(picture).itertext()).split()
    return re.sub(r"took \d+ s", "...", " ".join(words))


def test_the_demo_output_matches_the_readme_picture() -> None:
    output = check_output(DEMO_COMMAND, cwd=ROOT, text=True)
    tools = {tool.name for tool in server.mcp._tool_manager.list_tools()}
    assert set(re.findall(r"(?m)^> (\w+)\(", output)) == tools
    assert "VM 106 (build) on pve2 is running: the start took" in output
    assert "Running: disk move of VM 104 (erp) by anna@pve." in output
    expected = extract_text_without_durations(draw_picture(select_examples(output)))
    actual = extract_text_without_durations(PICTURE.read_text(encoding="utf-8"))
    assert actual == expected, "Redraw the picture with python -m tests.picture."


def test_node_and_machine_metrics_of_the_demo_cluster_are_consistent():
    def fetch_lists(environ):
        client = ProxmoxClient(Settings.parse(environ))
        return client.get_overview(), client.get_all_machines(), client.get_all_storage()

    async def query_cluster():
        async with serve_cluster(DemoCluster()) as environ:
            return await anyio.to_thread.run_sync(fetch_lists, environ)

    overview, machines, storages = anyio.run(query_cluster)
    online_nodes = [node for node in overview.nodes if node.status == "online"]
    assert len(online_nodes) == 2
    for node in online_nodes:
        running = [m for m in machines.machines if m.node == node.node and m.uptime]
        assert max(machine.uptime for machine in running) < node.uptime
        assert sum(m.memory_used for m in running) < node.memory_used < node.memory_total
    assert all(storage.used for storage in storages.storages if storage.active)


def test_the_settings_printed_by_serve_mode_include_the_ca_certificate(
    capfd: pytest.CaptureFixture[str],
) -> None:
    async def query_demo() -> None:
        async with anyio.create_task_group() as group:
            group.start_soon(demo.run, True)
            printed = ""
            while "For a client" not in printed:
                await anyio.sleep(0.01)
                printed += capfd.readouterr().out
            settings = Settings.parse(dotenv_values(stream=StringIO(printed)))
            assert settings.ca.startswith("-----BEGIN CERTIFICATE-----")
            assert await anyio.to_thread.run_sync(ProxmoxClient(settings).get_nodes)
            group.cancel_scope.cancel()

    anyio.run(query_demo)


def test_the_demo_states_the_required_version_if_python_is_too_old(monkeypatch: Patch) -> None:
    monkeypatch.setattr(install, "find_spec", lambda _: None)
    monkeypatch.setattr(install.sys, "version_info", (3, 10, 13))
    with pytest.raises(SystemExit, match=r"needs Python 3\.11 or later"):
        install.install_and_restart_in_venv()


def test_on_windows_the_demo_restarts_as_a_child_process_after_installing(
    monkeypatch: Patch,
) -> None:
    """On Windows, execv splits arguments at spaces, and the shell does not wait for the child."""
    subprocess = Mock(call=Mock(return_value=0))
    monkeypatch.setattr(install, "IS_WINDOWS", True)
    monkeypatch.setattr(install, "find_spec", lambda _: None)
    monkeypatch.setattr(install, "signal", Mock())
    monkeypatch.setattr(install, "subprocess", subprocess)
    with pytest.raises(SystemExit):
        install.install_and_restart_in_venv()
    subprocess.call.assert_called_with((install.PYTHON, *sys.orig_argv[1:]))
