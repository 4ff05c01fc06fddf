"""Test the demo, which is the README's first command, in the test environment."""

import re
import sys
from html import unescape
from io import StringIO
from subprocess import check_output
from unittest.mock import Mock

import anyio
import anyio.to_thread
import pytest
from dotenv import dotenv_values

from src import server
from src.client import ProxmoxClient
from src.settings import Settings
from tests.support.mcp_client import Patch
from tests.support.process import ROOT
from tests.tools import demo, install
from tests.tools.picture import PICTURE, select_calls

DEMO = [sys.executable, "-m", "tests.demo"]


def without_times(text: str) -> str:
    """Remove times, digits and whitespace. The picture wraps lines differently."""
    return re.sub(r"\([^()]*ago\)|\d", "", "".join(text.split()))


def test_the_demo_calls_every_tool_and_matches_the_readme_picture() -> None:
    output = check_output(DEMO, cwd=ROOT, text=True)
    tools = {tool.name for tool in server.mcp._tool_manager.list_tools()}
    assert set(re.findall(r"(?m)^> (\w+)\(", output)) == tools
    assert "VM 106 (build) on pve2 is running: the start took" in output
    picture_text = unescape("".join(re.findall("([^<>]*)</text>", PICTURE.read_text())))
    redraw = "python -m tests.picture draws it again"
    assert without_times(select_calls(output)) in without_times(picture_text), redraw


def test_the_demo_serves_settings_that_need_no_local_file(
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


def test_the_demo_names_the_python_that_it_needs_before_it_installs(monkeypatch: Patch) -> None:
    monkeypatch.setattr(install, "find_spec", lambda _: None)
    monkeypatch.setattr(install.sys, "version_info", (3, 10, 13))
    with pytest.raises(SystemExit, match=r"needs Python 3\.11 or later"):
        install.install()


def test_on_windows_the_demo_runs_as_a_child_after_its_installation(monkeypatch: Patch) -> None:
    """On Windows, execv splits arguments at spaces, and the shell does not wait for the child."""
    subprocess = Mock(call=Mock(return_value=0))
    monkeypatch.setattr(install, "IS_WINDOWS", True)
    monkeypatch.setattr(install, "find_spec", lambda _: None)
    monkeypatch.setattr(install, "signal", Mock())
    monkeypatch.setattr(install, "subprocess", subprocess)
    with pytest.raises(SystemExit):
        install.install()
    subprocess.call.assert_called_with((install.PYTHON, *sys.orig_argv[1:]))
