"""Set the upper bounds of the indirect dependencies to the newest versions that the pins allow.

This writes both constraints files, and the bound on setuptools in pyproject.toml. "Maintenance" in
src/README.md gives the reasons.
"""

import re
import subprocess
import sys
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.tools.install import PROJECT

OLDEST_PYTHON = "3.15"
FIRST_UNTESTED_PYTHON = "3.16"
ON_TESTED_PYTHON = f"python_version < '{FIRST_UNTESTED_PYTHON}'"
# requests talks to Proxmox with these packages, so their fixes must not wait for a renewal.
UNBOUNDED = {"certifi", "charset-normalizer", "idna", "urllib3"}
# Later versions have no wheels for Intel Macs or 32-bit Windows.
WHEEL_BOUNDS = [
    f"cryptography<49; {ON_TESTED_PYTHON} and {platform}"
    for platform in (
        "sys_platform == 'darwin' and platform_machine == 'x86_64'",
        "sys_platform == 'win32' and platform_machine == 'x86'",
    )
]
# Windows has no time zone database that Python can use. The data must stay current, so no bound.
TIME_ZONE_DATA = "tzdata; sys_platform == 'win32'"

SERVER_REQUIREMENTS = PROJECT / "requirements.txt"
SERVER_CONSTRAINTS = PROJECT / "src/constraints.txt"
TEST_REQUIREMENTS = PROJECT / "tests/requirements.txt"
TEST_CONSTRAINTS = PROJECT / "tests/constraints.txt"
PYPROJECT = PROJECT / "pyproject.toml"


def read_requirements(file: Path) -> list[str]:
    """Return the requirements in a file and in those that it includes, without its `-c` lines."""
    requirements = []
    for line in file.read_text("utf-8-sig").splitlines():
        line = line.partition("#")[0].strip()
        if line.startswith("-r "):
            requirements += read_requirements(file.parent / line.removeprefix("-r "))
        elif line and not line.startswith("-c "):
            requirements.append(line)
    return requirements


def parse_name(requirement: str) -> str:
    return canonicalize_name(Requirement(requirement).name)


def resolve(requirements: list[str]) -> list[str]:
    """Return a line for each package on any platform, such as `pywin32==312 ; MARKER`."""
    command = [sys.executable, "-m", "uv", "pip", "compile", "-", "--no-header", "--no-annotate"]
    command += ["--universal", "--python-version", OLDEST_PYTHON, "--color", "never"]
    # By default, a newer Python would get newer versions than those that CI tests.
    command += ["--fork-strategy", "fewest"]
    result = subprocess.run(
        command, input="\n".join(requirements), capture_output=True, text=True, check=False
    )
    if result.returncode:
        sys.exit(f"{result.stderr}The versions could not be resolved, so no file was changed.")
    return result.stdout.splitlines()


def format_bound(version: str) -> str:
    """Turn a line from `resolve` into an upper bound.

    The line's marker must stay, because the extra `tested` installs what the server's bounds name.
    """
    pin, _, marker = version.partition(" ; ")
    bound = f"{pin.replace('==', '<=')}; {ON_TESTED_PYTHON}"
    return f"{bound} and ({marker})" if marker else bound


def list_bounds(versions: list[str], pins: list[str]) -> list[str]:
    omitted = UNBOUNDED.union(map(parse_name, pins))
    return [format_bound(version) for version in versions if parse_name(version) not in omitted]


def format_header(pins: list[str]) -> str:
    """Record the pins, so that a test can tell without the network whether they have changed."""
    lines = ['Generated for these pins. To renew it, see "Maintenance" in src/README.md.', *pins]
    return "".join(f"# {line}\n" for line in lines) + "\n"


def write_constraints(file: Path, pins: list[str], bounds: list[str]) -> None:
    file.write_text(format_header(pins) + "".join(f"{bound}\n" for bound in bounds), "utf-8")


def write_setuptools_bound(bound: str) -> None:
    text = PYPROJECT.read_text("utf-8")
    PYPROJECT.write_text(re.sub(r'setuptools<=[^"]+', bound, text), "utf-8")


def main() -> None:
    server_pins = read_requirements(SERVER_REQUIREMENTS)
    test_pins = read_requirements(TEST_REQUIREMENTS)
    server_versions = resolve(server_pins)
    all_versions = resolve(test_pins + server_versions)  # the tests must run on the same versions
    test_versions = [version for version in all_versions if version not in server_versions]
    (setuptools,) = resolve(["setuptools"])

    server_bounds = [*list_bounds(server_versions, server_pins), *WHEEL_BOUNDS, TIME_ZONE_DATA]
    write_constraints(SERVER_CONSTRAINTS, server_pins, server_bounds)
    write_constraints(TEST_CONSTRAINTS, test_pins, list_bounds(test_versions, test_pins))
    write_setuptools_bound(format_bound(setuptools))
    print(
        "Renewed the bounds. Check their wheels with .venv/bin/python -m tests.tools.wheels. "
        "Then delete .venv, and run bash .ci/run to test the new versions."
    )


if __name__ == "__main__":
    main()
