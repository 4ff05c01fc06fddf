"""Test the README's installation step, without installing anything."""

import re
import sys
from unittest.mock import Mock

import pytest

from tests.support.mcp_client import Patch
from tests.tools import install


@pytest.mark.parametrize("is_missing", [False, True])
def test_the_installer_prints_a_message_only_if_a_package_is_missing(
    monkeypatch: Patch, capfd: pytest.CaptureFixture[str], is_missing: bool
) -> None:
    call = Mock(side_effect=[0, int(is_missing), 0, 0])  # two checks, create .venv, install
    monkeypatch.setattr(install, "PYTHON", sys.executable)
    monkeypatch.setattr(install, "subprocess", Mock(call=call))
    install.install_requirements("tests/requirements.txt")
    output = capfd.readouterr().out
    assert output.startswith("Checking the packages")  # the check can take seconds
    assert ("Installing packages" in output) == is_missing
    assert call.call_count == (4 if is_missing else 2)


def test_the_demo_adds_a_time_zone_database_only_on_windows() -> None:
    requirements = (install.PROJECT / "tests/requirements-demo.txt").read_text()
    assert re.search(r'(?m)^tzdata==\S+; sys_platform == "win32"$', requirements)
