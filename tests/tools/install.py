"""Install the dependencies of the tests, the demo and the bundle, using only the stdlib."""

import os
import signal
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path
from subprocess import DEVNULL

PROJECT = Path(__file__).resolve().parents[2]
IS_WINDOWS = os.name == "nt"
PYTHON = str(PROJECT / ".venv" / ("Scripts/python.exe" if IS_WINDOWS else "bin/python"))


def install_and_restart_in_venv() -> None:
    """If the demo's packages are missing, install them in .venv and restart with its Python."""
    if find_spec("fakepve"):
        return
    install_requirements("tests/requirements-demo.txt")
    command = [PYTHON, *sys.orig_argv[1:]]
    if IS_WINDOWS:  # there, execv splits arguments at spaces, and the shell does not wait
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # only the child handles Ctrl+C
        _run(*command)
        sys.exit()
    os.execv(PYTHON, command)


def install_requirements(requirements: str) -> None:
    """Install any missing requirements in .venv."""
    pip = [PYTHON, "-m", "pip", "install", "--quiet", "--requirement", str(PROJECT / requirements)]
    if os.path.lexists(PYTHON) and not _can_run_project(PYTHON):
        sys.exit(
            f"{PROJECT / '.venv'} was made with a Python that is too old or no longer installed. "
            "Delete that folder, and run this command again."
        )
    if os.path.exists(PYTHON):
        print("Checking the packages in .venv ...", flush=True)
        # Without an index, pip succeeds only if nothing is missing.
        if not subprocess.call([*pip, "--no-index"], stderr=DEVNULL):
            return
    print("Installing packages in .venv (a minute, or several on a slow line) ...", flush=True)
    if not (IS_WINDOWS and os.path.exists(PYTHON)):  # Windows cannot replace it while it runs
        _run(sys.executable, "-m", "venv", str(PROJECT / ".venv"))
    _run(*pip)


def _can_run_project(python: str) -> bool:
    command = [python, "-c", "import src"]  # which checks Python's version
    return os.path.exists(python) and not subprocess.call(command, cwd=PROJECT, stderr=DEVNULL)


def _run(*command: str) -> None:
    """Run a command, and exit with its status if it fails."""
    if status := subprocess.call(command):
        sys.exit(status)


def main() -> None:
    install_requirements("tests/requirements.txt")
