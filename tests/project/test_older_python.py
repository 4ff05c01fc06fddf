"""Test that an older Python gets one sentence instead of a SyntaxError."""

import ast
import subprocess
import sys

import pytest

from tests.support.process import ROOT
from tests.tools import install

COMMANDS = ("src.server", "tests.demo", "tests.install", "tests.bundle")
FILES_BEFORE_THE_CHECK = ("src/__init__.py", "src/version.py", "tests/__init__.py")
PRETEND = "import runpy, sys; sys.version_info = (3, 14, 0)"


@pytest.mark.parametrize("file", [*FILES_BEFORE_THE_CHECK, "src/server.py"])
def test_the_files_that_are_read_before_the_check_parse_on_an_older_python(file):
    assert ast.parse((ROOT / file).read_text(), feature_version=(3, 8)).body


@pytest.mark.parametrize(
    "start",
    [
        *(f"runpy.run_module({module!r}, run_name='__main__')" for module in COMMANDS),
        "runpy.run_path('src/server.py', run_name='__main__')",
        "import src.client",
    ],
)
def test_an_older_python_is_stopped_before_any_other_file_is_read(start):
    report = "print(*sorted(m for m in sys.modules if m.startswith(('src.', 'tests.', 'mcp'))))"
    script = f"{PRETEND}\ntry: {start}\nfinally: {report}"
    command = [sys.executable, "-c", script]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    (message,) = result.stderr.splitlines()
    assert message.startswith("mcp-proxmox needs Python 3.15 or later, not 3.14: ")
    assert "--python python3.15 " in message  # pipx 1.1 takes "3.15" for a command's name
    assert (result.returncode, result.stdout) == (1, "\n")


@pytest.mark.parametrize("is_installed", [True, False])
def test_the_venv_of_an_older_python_is_not_reused(monkeypatch, tmp_path, is_installed):
    older = tmp_path / "python3.14"
    if is_installed:
        older.write_text(f'#!/bin/sh\nexec "{sys.executable}" -c "{PRETEND}; $2"\n')
        older.chmod(0o755)
    (tmp_path / "python").symlink_to(older)
    monkeypatch.setattr(install, "PYTHON", str(tmp_path / "python"))
    with pytest.raises(SystemExit, match=r"\.venv was made with .* Delete that folder"):
        install.install_requirements("tests/requirements.txt")
