"""Test the bounds on indirect dependencies, without asking a package index."""

import re
import shutil
import tomllib
from importlib import metadata

import pytest
from packaging.markers import Marker
from packaging.requirements import Requirement

from tests.support.process import ROOT
from tests.tools import bundle, constraints
from tests.tools.constraints import (
    FIRST_UNTESTED_PYTHON,
    OLDEST_PYTHON,
    ON_TESTED_PYTHON,
    PYPROJECT,
    SERVER_CONSTRAINTS,
    SERVER_REQUIREMENTS,
    TEST_CONSTRAINTS,
    TEST_REQUIREMENTS,
    UNBOUNDED,
    parse_name,
    read_requirements,
)

RENEW = 'Renew the bounds: see "Maintenance" in src/README.md.'
SERVER_BOUNDS = read_requirements(SERVER_CONSTRAINTS)
ALL_BOUNDS = SERVER_BOUNDS + read_requirements(TEST_CONSTRAINTS)


def select_applicable(lines, **environment):
    markers = {line: Requirement(line).marker for line in lines}
    return [line for line, marker in markers.items() if not marker or marker.evaluate(environment)]


def find_installed_dependencies(pins):
    """Return the names of all that the pins need. An unbounded package can change, so skip it."""
    visited = set()
    pending = select_applicable(pins)
    while pending:
        line = pending.pop()
        if line in visited or parse_name(line) in UNBOUNDED:
            continue
        visited.add(line)
        for extra in ("", *Requirement(line).extras):
            pending += select_applicable(metadata.requires(parse_name(line)) or [], extra=extra)
    return set(map(parse_name, visited)) - set(map(parse_name, pins))


@pytest.mark.parametrize(
    ("requirements", "file"),
    [(SERVER_REQUIREMENTS, SERVER_CONSTRAINTS), (TEST_REQUIREMENTS, TEST_CONSTRAINTS)],
    ids=["server", "tests"],
)
def test_the_bounds_were_generated_for_the_current_pins(requirements, file):
    header = constraints.format_header(read_requirements(requirements))
    assert file.read_text().startswith(header), RENEW


@pytest.mark.skipif(not Marker(ON_TESTED_PYTHON).evaluate(), reason="this Python has no bounds")
@pytest.mark.parametrize(
    ("requirements", "bounds"),
    [(SERVER_REQUIREMENTS, SERVER_BOUNDS), (TEST_REQUIREMENTS, ALL_BOUNDS)],
    ids=["server", "tests"],
)
def test_every_indirect_dependency_is_installed_within_a_bound(requirements, bounds):
    bounds = select_applicable(bounds)
    dependencies = find_installed_dependencies(read_requirements(requirements))
    assert set(map(parse_name, bounds)) == dependencies, RENEW
    for bound in map(Requirement, bounds):
        assert metadata.version(bound.name) in bound.specifier, "Run python3 -m tests.install."


def test_a_newer_python_gets_no_bound():
    build_requirements = tomllib.loads(PYPROJECT.read_text())["build-system"]["requires"]
    lines = ALL_BOUNDS + build_requirements
    assert select_applicable(lines, python_version=FIRST_UNTESTED_PYTHON) == ["setuptools"]


def test_the_plain_dependencies_are_only_the_four_and_the_bounds_are_an_extra():
    """A program that imports the package must be able to choose the indirect dependencies."""
    dynamic = tomllib.loads(PYPROJECT.read_text())["tool"]["setuptools"]["dynamic"]
    files = dynamic["dependencies"]["file"]
    names = [parse_name(line) for file in files for line in read_requirements(ROOT / file)]
    assert names == ["mcp", "proxmoxer", "requests", "python-dotenv"]
    assert dynamic["optional-dependencies"] == {"tested": {"file": ["src/constraints.txt"]}}


@pytest.mark.parametrize("python", [OLDEST_PYTHON, FIRST_UNTESTED_PYTHON])
@pytest.mark.parametrize("system", ["win32", "darwin", "linux"])
def test_the_extra_adds_a_time_zone_database_only_on_windows(system, python):
    lines = select_applicable(SERVER_BOUNDS, python_version=python, sys_platform=system)
    assert ("tzdata" in map(parse_name, lines)) == (system == "win32")


@pytest.mark.parametrize(
    ("system", "machine", "has_wheel"),
    [
        ("darwin", "x86_64", False),
        ("win32", "x86", False),
        ("darwin", "arm64", True),
        ("win32", "AMD64", True),
        ("linux", "x86_64", True),
    ],
)
def test_cryptography_is_held_back_only_where_it_has_no_wheel(system, machine, has_wheel):
    lines = [line for line in SERVER_BOUNDS if parse_name(line) == "cryptography"]
    bounds = select_applicable(
        lines, python_version=OLDEST_PYTHON, sys_platform=system, platform_machine=machine
    )
    assert all("51.0.1" in Requirement(bound).specifier for bound in bounds) == has_wheel


@pytest.mark.parametrize("name", ["README.md", "Dockerfile"])
def test_pip_installs_the_requirements_with_the_bounds(name):
    (command,) = re.findall(r"pip install .*-r requirements\.txt.*", (ROOT / name).read_text())
    assert "-c src/constraints.txt" in command


@pytest.mark.parametrize("start", ['"--from",', "pipx install --python python3.15", "pip install"])
def test_the_setup_page_installs_the_package_with_the_bounds(start):
    """With spaces around the @, a command that has lost its quotes would install from PyPI."""
    assert f'{start} "mcp-proxmox[tested]@git+ADDRESS"' in (ROOT / "src/SETUP.md").read_text()


def test_the_bundle_runs_with_the_bounds():
    arguments = bundle.build_manifest()["server"]["mcp_config"]["args"]
    assert arguments[:3] == ["run", "--extra", "tested"]


def test_the_demo_and_the_tests_are_installed_with_the_bounds():
    lines = (ROOT / "tests/requirements-demo.txt").read_text().splitlines()
    assert {"-c ../src/constraints.txt", "-c constraints.txt"} <= set(lines)


def test_a_renewal_writes_upper_bounds_for_only_the_indirect_dependencies(monkeypatch, tmp_path):
    server = ["mcp==9", "pydantic==9.1", "pywin32==900 ; sys_platform == 'win32'", "urllib3==9"]
    resolutions = iter([server, [*server, "pluggy==9.2", "pytest==99"], ["setuptools==900"]])
    monkeypatch.setattr(constraints, "resolve", lambda _: next(resolutions))
    for name in ("SERVER_CONSTRAINTS", "TEST_CONSTRAINTS", "PYPROJECT"):
        copy = shutil.copy(getattr(constraints, name), tmp_path / name)
        monkeypatch.setattr(constraints, name, copy)
    constraints.main()
    assert read_requirements(constraints.SERVER_CONSTRAINTS) == [
        f"pydantic<=9.1; {ON_TESTED_PYTHON}",
        f"pywin32<=900; {ON_TESTED_PYTHON} and (sys_platform == 'win32')",
        *constraints.WHEEL_BOUNDS,
        constraints.TIME_ZONE_DATA,
    ]
    assert read_requirements(constraints.TEST_CONSTRAINTS) == [f"pluggy<=9.2; {ON_TESTED_PYTHON}"]
    assert f'"setuptools<=900; {ON_TESTED_PYTHON}"' in constraints.PYPROJECT.read_text()
