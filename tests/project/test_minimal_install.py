"""Test a run of pytest that has only the server's requirements."""

import os
import subprocess
import sys
from types import SimpleNamespace

import pytest

from tests.support.packages import EXTRA_PACKAGES, selects_only_mocked_tests
from tests.support.process import ROOT

MOCKED_TESTS = ("tests/test_client.py", "tests/test_server.py")
# None in sys.modules makes a package count as missing.
SCRIPT = (
    f"import sys, pytest; sys.modules.update(dict.fromkeys({EXTRA_PACKAGES})); "
    "sys.exit(pytest.main())"
)


def run_pytest(*arguments):
    command = [sys.executable, "-c", SCRIPT, "-q", "-p", "no:cacheprovider", *arguments]
    environ = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return subprocess.run(
        command, cwd=ROOT, env=environ, capture_output=True, text=True, check=False
    )


def test_the_mocked_tests_need_no_extra_package():
    # These tests use all imports and shared fixtures of the two files.
    result = run_pytest(*MOCKED_TESTS, "-k", "test_get_version or test_list_storage or directly")
    assert result.returncode == pytest.ExitCode.OK, result.stdout + result.stderr
    assert "3 passed" in result.stdout


def test_a_bare_pytest_fails_with_one_message():
    result = run_pytest()
    assert result.returncode == pytest.ExitCode.USAGE_ERROR
    (message,) = (result.stdout + result.stderr).strip().splitlines()
    assert "python -m tests.install" in message
    assert " ".join(MOCKED_TESTS) in message


@pytest.mark.parametrize(
    ("path", "is_mocked"),
    [
        ("tests/test_example.py::test_a_vm_starts", True),
        ("tests", False),
        ("tests/app", False),
        ("tests/app/test_check.py", False),
    ],
)
def test_only_the_files_at_the_top_run_without_the_extra_packages(monkeypatch, path, is_mocked):
    monkeypatch.chdir(ROOT)
    assert selects_only_mocked_tests(SimpleNamespace(args=[*MOCKED_TESTS, path])) is is_mocked
