"""Compare the public interface, on which scripts rely, with tests/answers/surface.txt.

Everything in that file has been released, so changing or removing a line is a breaking change.
UPDATE_ANSWERS=1 can therefore only add lines, and optional parameters at the end of a signature.
Giving a parameter a default breaks nothing either, but its line must be edited by hand.
tests/answers/schemas.txt covers the tools and the fields of the results.
"""

import os
import signal
import sys

import anyio
import pytest

from src import server
from src.app import cli
from src.client import ProxmoxClient
from src.models import ProxmoxError
from src.settings import VARIABLES, Settings
from src.tls import CA_BUNDLE_VARIABLES
from src.version import RELEASE
from tests.support.cluster import Cluster
from tests.support.golden import ANSWERS, assert_golden_text
from tests.support.mcp_client import Patch
from tests.support.process import ROOT
from tests.support.public_names import list_lost_lines, list_public_definitions

PUBLIC_MODULES = ("server", "client", "settings", "models")
COMMAND_LINE_ARGUMENTS = (
    "",
    "--watch-only",
    "--watch-only=true",
    "--watch-only=false",
    "--read-only",
    "--read-only=true",
    "--read-only=false",
    "--watch-only --read-only=false",
    "--notes",
    "--notes=true",
    "--notes=false",
    "--version",
    "--help",
    "--check",
    "--read-only=yes",
    "--notes=yes",
    "--verbose",
)


def test_the_public_interface_of_released_versions_is_unchanged(
    configured: dict[str, str],
    sample_cluster: Cluster,
    monkeypatch: Patch,
    capfd: pytest.CaptureFixture[str],
) -> None:
    removed: list[str] = []
    monkeypatch.setattr(server.mcp, "remove_tool", removed.append)
    monkeypatch.setattr(server.mcp, "run", lambda: None)  # as if stdin had ended
    monkeypatch.setattr(os, "_exit", sys.exit)
    monkeypatch.setattr(cli, "close_all_and_exit", lambda: None)  # runs in a thread
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    monkeypatch.setattr(sys, "stderr", sys.stderr)  # main changes it

    lines = ["# Command lines: the status, and what the server does not offer"]
    for options in COMMAND_LINE_ARGUMENTS:
        removed.clear()
        monkeypatch.setattr(server.mcp, "shows_notes", False)
        monkeypatch.setattr(sys, "argv", ["mcp-proxmox", *options.split()])
        with pytest.raises(SystemExit) as exit_info:
            server.main()
        hidden = f", without {', '.join(removed)}" if removed else ""
        notes = ", with notes" if server.mcp.shows_notes else ""
        lines.append(f"mcp-proxmox {options}".rstrip() + f": {exit_info.value.code}{hidden}{notes}")
    assert f"mcp-proxmox {RELEASE}+" in capfd.readouterr().out

    lines += ["", "# Variables", *VARIABLES, *CA_BUNDLE_VARIABLES]
    for module in PUBLIC_MODULES:
        source = (ROOT / "src" / f"{module}.py").read_text()
        lines += ["", f"# Module {module}", *list_public_definitions(source)]
    text = "\n".join([*lines, ""])
    assert not list_lost_lines((ANSWERS / "surface.txt").read_text(), text)
    assert_golden_text("surface", text)


@pytest.mark.parametrize(
    ("old", "new", "is_breaking"),
    [
        ("get_node_resources", "get_node_usage", True),
        ("    cpu: float | None = None\n", "", True),  # another class has the same line
        ("get_nodes(self)", "get_nodes(self, online: bool)", True),
        ("get_nodes(self)", "get_nodes(self, *, online: bool)", True),
        ("get_nodes(self)", "get_nodes(self, *, online: bool=False)", False),
        ("    vm_id: int\n", "    vm_id: int\n    owner: str = ''\n", False),
    ],
)
def test_an_update_may_only_add_to_the_released_interface(old, new, is_breaking):
    released = (ANSWERS / "surface.txt").read_text()
    assert old in released
    assert bool(list_lost_lines(released, released.replace(old, new, 1))) is is_breaking


def test_set_machine_state_supports_progress_and_cancellation_callbacks(
    configured: dict[str, str], sample_cluster: Cluster
) -> None:
    client, reports = ProxmoxClient(Settings.read()), []
    client.set_machine_state("pve2", 106, "start", lambda *report: reports.append(report))
    assert reports[:2] == [(0, 45, "start 106"), (1, 45, "start 106")]
    with pytest.raises(ProxmoxError, match="was cancelled"):
        client.set_machine_state("pve2", 106, "stop", None, lambda: True)
    with pytest.raises(ProxmoxError, match='"reset" is not one of start, stop'):
        client.set_machine_state("pve2", 106, "reset")  # type: ignore[arg-type]
    assert sample_cluster.posts == ["/pve2/qemu/106/status/start"]


def test_a_script_can_call_the_list_tools_as_plain_functions(configured, sample_cluster):
    overview = anyio.run(server.list_infrastructure).structured_content
    machines = anyio.run(server.list_machines, "pve2", "stopped").structured_content
    assert overview["cluster"] == "demo"
    assert [machine["vm_id"] for machine in machines["machines"]] == [106, 201]
