"""Test that the commands on the pages keep the user's files, and choose the right Python."""

import re
import subprocess

import pytest

from tests.support.pages import PAGES
from tests.support.process import ROOT

CHANGELOG = (ROOT / "src/CHANGELOG.md").read_text(encoding="utf-8")
WRITES_A_FILE = r"(^|[;&|])\s*(cp|mv|rm|tee) |>\s*(?!/dev/null)[\w./~]"


def list_commands(page):
    """Return the lines of a page's shell blocks, and its inline code."""
    text = (ROOT / page).read_text(encoding="utf-8")
    blocks = re.findall(r"(?s)```sh\n(.*?)```", text)
    prose = re.sub(r"(?s)```.*?```", "", text)
    return "".join(blocks).splitlines() + re.findall(r"`([^`]+)`", prose)


def find_commands(pattern):
    commands = [*list_commands(page) for page in PAGES]
    return [command for command in commands if re.search(pattern, command)]


def test_no_command_overwrites_or_deletes_a_file():
    """A second paste could replace `.env`, which has the only copy of the token's secret."""
    assert find_commands(WRITES_A_FILE) == []


def test_a_virtual_environment_is_created_by_a_python_with_its_version_in_its_name():
    """On a stable distribution, `python3` is too old."""
    assert {command.split()[0] for command in find_commands("-m venv")} == {"python3.15"}


def test_pipx_gets_the_name_of_a_command_as_its_python():
    """pipx 1.1 and 1.4 accept a bare version only if the launcher `py` is installed."""
    commands = "\n".join(find_commands("pipx (re)?install"))
    assert set(re.findall(r"--python (\S+)", commands)) == {"python3.15"}


def test_no_command_leads_to_the_unrelated_package_on_pypi():
    """If nothing is new, `pipx upgrade` suggests an installation without the address."""
    pages = "".join((ROOT / page).read_text(encoding="utf-8") for page in PAGES)
    assert pages.count("pipx upgrade") == pages.count("Do not use `pipx upgrade`") > 0
    installations = find_commands(r"(pipx? install|uvx|uv add|uv tool install) .*mcp-proxmox")
    assert any("pipx install --force" in command for command in installations)
    assert [command for command in installations if "git+ADDRESS" not in command] == []


@pytest.mark.parametrize("has_python", [True, False])
def test_pipx_reinstalls_only_if_the_new_python_exists(has_python):
    """pipx 1.1 removes the server before it looks for the Python."""
    (command,) = find_commands("pipx reinstall")
    python = "python3.15() { :; };" if has_python else ""
    script = f'PATH=/nonexistent; pipx() {{ echo "$1"; }}; {python} {command}'
    result = subprocess.run(["bash", "-c", script], capture_output=True, text=True, check=False)
    assert result.stdout == ("reinstall\n" if has_python else "")


def test_mcp_install_sets_the_python_of_its_entry():
    (command,) = find_commands("mcp install src")
    assert "-v UV_PYTHON=3.15" in command


def test_a_program_moves_to_the_new_python_before_uv_updates_the_package():
    steps = ('requires-python = ">=3.15"', "uv python pin 3.15", "uv sync --upgrade-package")
    assert re.search(".*".join(map(re.escape, steps)), CHANGELOG)
