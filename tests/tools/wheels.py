"""Check that the server's packages have wheels on each platform and each tested Python.

An installer prefers the newest version within the bounds, even if it has to compile that version.
So a wheel is missing if the versions change once only wheels are allowed.
"""

import subprocess
import sys
from itertools import product

from tests.tools.constraints import (
    FIRST_UNTESTED_PYTHON,
    OLDEST_PYTHON,
    SERVER_CONSTRAINTS,
    SERVER_REQUIREMENTS,
)

PLATFORMS = (  # as uv names them
    "x86_64-apple-darwin",
    "aarch64-apple-darwin",
    "i686-pc-windows-msvc",
    "x86_64-pc-windows-msvc",
    "aarch64-pc-windows-msvc",
    "x86_64-manylinux_2_28",
    "aarch64-manylinux_2_28",
    "x86_64-unknown-linux-musl",
    "aarch64-unknown-linux-musl",
)
NEXT_STEP = (
    "For each of these packages, add a bound to WHEEL_BOUNDS in tests/tools/constraints.py. Then "
    "renew the bounds again."
)


def list_tested_pythons() -> list[str]:
    first = int(OLDEST_PYTHON.removeprefix("3."))
    end = int(FIRST_UNTESTED_PYTHON.removeprefix("3."))
    return [f"3.{minor}" for minor in range(first, end)]


def resolve(platform: str, python: str, *options: str) -> set[str]:
    """Return what the extra `tested` would install there, as lines such as `anyio==4.17.0`."""
    command = [sys.executable, "-m", "uv", "pip", "compile", *options]
    command += [str(SERVER_REQUIREMENTS), str(SERVER_CONSTRAINTS)]
    command += ["--python-platform", platform, "--python-version", python]
    command += ["--python", sys.executable, "--no-python-downloads"]
    command += ["--no-header", "--no-annotate", "--color", "never"]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode:
        sys.exit(f"{result.stderr}The versions for {platform}, Python {python} did not resolve.")
    return set(result.stdout.splitlines())


def main() -> None:
    pythons = list_tested_pythons()
    print(f"Checking {len(PLATFORMS)} platforms with Python {', '.join(pythons)} ...", flush=True)
    problems = []
    for platform, python in product(PLATFORMS, pythons):
        newest = resolve(platform, python)
        with_wheels = resolve(platform, python, "--only-binary", ":all:")
        if newest != with_wheels:
            problems.append(
                f"{platform}, Python {python}: gets {', '.join(sorted(newest - with_wheels))}, but "
                f"with only wheels it would get {', '.join(sorted(with_wheels - newest))}."
            )
    if problems:
        sys.exit("\n".join([*problems, NEXT_STEP]))
    print("Every package has a wheel.")


if __name__ == "__main__":
    main()
