"""Stop a test run with one message if it needs packages that are not installed."""

from importlib.util import find_spec
from pathlib import Path

import pytest

TESTS = Path(__file__).resolve().parents[1]
EXTRA_PACKAGES = ("aiohttp", "fakepve", "hypothesis", "psutil")


def selects_only_mocked_tests(config: pytest.Config) -> bool:
    """Whether the command names only files at the top of `tests`, where the mocked tests are."""
    paths = (Path(argument.partition("::")[0]).resolve() for argument in config.args)
    return all(path.parent == TESTS and not path.is_dir() for path in paths)


def require_extra_packages() -> None:
    if missing := [name for name in EXTRA_PACKAGES if not find_spec(name)]:
        raise pytest.UsageError(
            f"These tests need {', '.join(missing)}. Run python -m tests.install, which installs "
            "them in .venv, and use that environment's pytest. Without them, you can run: "
            "pytest tests/test_client.py tests/test_server.py"
        )
