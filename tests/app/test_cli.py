"""Test the documented flags of the command line."""

import os
import signal
import sys
from unittest.mock import Mock

import pytest

from src import server
from src.app import cli
from src.version import RELEASE

POWER_TOOLS = ["start_machine", "stop_machine", "reboot_machine"]


@pytest.fixture
def run_main(configured, monkeypatch):
    """Provide a function that returns the exit status, the removed tools and the notes' setting."""
    removed = []
    monkeypatch.setattr(server.mcp, "remove_tool", removed.append)
    monkeypatch.setattr(server.mcp, "run", lambda: None)  # as if stdin had ended
    monkeypatch.setattr(server.mcp, "shows_notes", False)
    monkeypatch.setattr(os, "_exit", sys.exit)
    monkeypatch.setattr(cli, "close_all_and_exit", lambda _: None)  # runs in a thread
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    monkeypatch.setattr(sys, "stderr", sys.stderr)  # main changes it

    def run_main(options):
        monkeypatch.setattr(sys, "argv", ["mcp-proxmox", *options.split()])
        with pytest.raises(SystemExit) as exit_info:
            server.main()
        return exit_info.value.code, removed, server.mcp.shows_notes

    return run_main


@pytest.mark.parametrize(
    ("options", "removed", "shows_notes"),
    [
        ("", [], False),
        ("--watch-only", POWER_TOOLS, False),
        ("--watch-only=true", POWER_TOOLS, False),
        ("--watch-only=false", [], False),
        ("--watch-only --watch-only=false", POWER_TOOLS, False),
        ("--notes", [], True),
        ("--notes=true", [], True),
        ("--notes=false", [], False),
        ("--help", [], False),
        ("--check", [], False),
    ],
)
def test_a_flag_has_its_documented_effect(run_main, options, removed, shows_notes):
    assert run_main(options) == (0, removed, shows_notes)


@pytest.mark.parametrize("options", ["--watch-only=yes", "--notes=yes", "--read-only"])
def test_the_server_does_not_start_with_an_unknown_flag_or_value(run_main, options):
    assert run_main(options)[0] == 2


def test_an_exception_gives_status_1_even_if_the_log_is_blocked(run_main, monkeypatch):
    monkeypatch.setattr(server.mcp, "run", Mock(side_effect=OSError))
    assert run_main("")[0] == 1


def test_the_version_begins_with_the_release(run_main, capfd):
    run_main("--version")
    assert capfd.readouterr().out.startswith(f"mcp-proxmox {RELEASE}+")
