"""Test the package outside the checkout, in clean environments created by uv."""

import json
import os
import re
import shutil
import sys
import tarfile
from pathlib import Path
from subprocess import check_call, check_output, run
from typing import Any
from zipfile import ZipFile

import pytest
from packaging.markers import Marker

from src.version import compute_version
from tests.support.cluster import Cluster
from tests.support.process import ROOT, Server
from tests.tools import bundle
from tests.tools.constraints import ON_TESTED_PYTHON

SEARCH_PATH = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
UVX = shutil.which("uvx", path=SEARCH_PATH) or ""
MCPB_NPM_PACKAGE = "@anthropic-ai/mcpb@2.1.2"
GIT = ("git", "-c", "user.name=test", "-c", "user.email=test@example.com")

pytestmark = [pytest.mark.build, pytest.mark.skipif(not UVX, reason="uv is not installed")]


@pytest.fixture(scope="session")
def download_cache_dir(tmp_path_factory: pytest.TempPathFactory) -> str:
    return str(tmp_path_factory.mktemp("downloads"))


@pytest.fixture(autouse=True)
def _temporary_caches(monkeypatch: pytest.MonkeyPatch, download_cache_dir: str) -> None:
    """Give uv and npm a cache for this test session, and let Python write bytecode."""
    monkeypatch.setenv("UV_CACHE_DIR", download_cache_dir)
    monkeypatch.setenv("npm_config_cache", download_cache_dir)
    monkeypatch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)


def exercise_server(command: list[str], folder: Path, environ: dict[str, str]) -> list[str]:
    """Run a server in `folder`, call list_machines and start_machine, and return all tool names."""
    with Server(command, environ, cwd=folder) as server:
        assert len(server.call_tool("list_machines")["structuredContent"]["machines"]) == 11
        assert server.call_tool("start_machine", vm_id=106, node="pve2")["structuredContent"][
            "changed"
        ]
        return [tool["name"] for tool in server.request("tools/list")["tools"]]


@pytest.fixture
def repository(tmp_path: Path) -> Path:
    """Provide a git repository with a copy of this checkout's package files."""
    folder = tmp_path / "repository"
    for name in ("src", "tests"):
        shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "requirements.txt", "README.md"):
        shutil.copy(ROOT / name, folder)
    check_call([*GIT, "init", "-q"], cwd=folder)
    commit_all(folder)
    return folder


def commit_all(folder: Path) -> None:
    check_call([*GIT, "add", "."], cwd=folder)
    check_call([*GIT, "commit", "-q", "-m", "all"], cwd=folder)


def append_comment(file: Path) -> None:
    file.write_text(file.read_text() + "\n# changed\n")


def read_version(checkout: Path) -> str:
    script = "from src.version import compute_version; print(compute_version())"
    return check_output([sys.executable, "-c", script], cwd=checkout, text=True).strip()


def test_the_version_changes_with_the_source_and_its_requirements(repository: Path) -> None:
    versions = [read_version(repository)]
    for name in ("src/diagnostics/rules/nodes/ha.py", "requirements.txt", "src/constraints.txt"):
        append_comment(repository / name)
        versions.append(read_version(repository))
    assert versions[0] == compute_version()
    assert len(set(versions)) == 4


def write_broken_wheel(folder: Path, name: str, version: str) -> None:
    info = f"{name}-{version}.dist-info"
    files = {
        f"{name}/__init__.py": f"raise ImportError('{name} {version} is not tested')\n",
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n",
        f"{info}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        f"{info}/RECORD": "",
    }
    with ZipFile(folder / f"{name}-{version}-py3-none-any.whl", "w") as wheel:
        for path, text in files.items():
            wheel.writestr(path, text)


@pytest.fixture
def broken_releases(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Offer uv a newer pydantic and setuptools that raise on import, if this Python has bounds."""
    if Marker(ON_TESTED_PYTHON).evaluate():
        folder = tmp_path / "releases"
        folder.mkdir()
        write_broken_wheel(folder, "pydantic", "2.999")
        write_broken_wheel(folder, "setuptools", "999")
        monkeypatch.setenv("UV_FIND_LINKS", str(folder))
        monkeypatch.setenv("UV_PYTHON", sys.executable)


def read_uvx_command(repository: Path, folder: Path) -> list[str]:
    """Return the command in SETUP.md's configuration for uvx, with its placeholders filled in."""
    texts = re.findall(r"(?s)```json\n(.*?)```", (ROOT / "src/SETUP.md").read_text())
    (text,) = (text for text in texts if '"uvx"' in text)
    text = text.replace("/path/to", str(folder)).replace("ADDRESS", f"file://{repository}")
    return [UVX, *json.loads(text)["mcpServers"]["proxmox"]["args"]]


@pytest.mark.usefixtures("broken_releases")
def test_uvx_runs_the_newest_commit_with_the_tested_dependencies(
    repository: Path, sample_cluster: Cluster, fakepve_cafile: str, tmp_path: Path
) -> None:
    folder = tmp_path / "My Proxmox"
    folder.mkdir()
    settings = sample_cluster.environ(fakepve_cafile)
    settings["PROXMOX_URL"] += f", {settings['PROXMOX_URL']}"
    lines = "".join(f"{name}={value}\n" for name, value in settings.items())
    (folder / ".env").write_text(lines, "utf-8-sig")  # as Windows saves it, with a BOM
    command = read_uvx_command(repository, folder)
    assert "All checks passed." in check_output([*command, "--check"], text=True)
    assert len(exercise_server(command, tmp_path, {})) == 6
    append_comment(repository / "src/diagnostics/rules/nodes/ha.py")
    commit_all(repository)
    newest = read_version(repository)
    assert check_output([*command, "--version"], text=True) == f"mcp-proxmox {newest}\n"


def test_the_build_fails_at_once_on_an_older_python(repository):
    """pip 23.2 does not stop at `requires-python`, but tries old dependencies for many minutes."""
    version_file = repository / "src/version.py"
    version_file.write_text(version_file.read_text().replace("< (3, 15)", "< (4,)"))
    command = [str(Path(UVX).with_name("uv")), "build", "--wheel"]
    result = run(command, cwd=repository, capture_output=True, text=True, check=False)
    assert result.returncode
    assert "mcp-proxmox needs Python 3.15 or later" in result.stderr


def test_the_wheel_built_from_the_sdist_has_every_source_file(repository: Path) -> None:
    uv = str(Path(UVX).with_name("uv"))
    check_call([uv, "build", "--quiet"], cwd=repository)  # builds the wheel from the sdist
    [wheel], [sdist] = ((repository / "dist").glob(f"*.{end}") for end in ("whl", "tar.gz"))
    files = {path.relative_to(ROOT / "src") for path in (ROOT / "src").rglob("*.py")}
    packed = {Path(name) for name in ZipFile(wheel).namelist() if "dist-info" not in name}
    assert packed == {"mcp_proxmox" / file for file in (*files, Path("py.typed"))}
    with tarfile.open(sdist) as source:
        tests = {Path(name).name for name in source.getnames() if "/tests/" in name}
    # setuptools adds tests/test*.py unless there is a MANIFEST.in. The recordings must stay out.
    assert tests == {"test_client.py", "test_server.py"}


@pytest.fixture
def unpacked_bundle(tmp_path: Path) -> Path:
    """Provide the unpacked bundle, in a directory with a space in its name."""
    folder = tmp_path / "an extension"
    bundle.write_bundle(tmp_path / bundle.FILE_NAME)
    ZipFile(tmp_path / bundle.FILE_NAME).extractall(folder)
    return folder


@pytest.mark.usefixtures("broken_releases")
def test_the_bundle_runs_with_the_values_from_its_settings_form(
    unpacked_bundle: Path,
    configured: dict[str, str],
    sample_cluster: Cluster,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    manifest: Any = json.loads((unpacked_bundle / "manifest.json").read_text())
    fields = manifest["user_config"]
    assert [name for name in fields if fields[name].get("sensitive")] == ["proxmox_token_secret"]
    form = {name: field.get("default") for name, field in fields.items()}
    form |= {name.lower(): value for name, value in configured.items()}
    assert form["notes"] is False
    form |= {"read_only": "false", "notes": "false"}
    text = json.dumps(manifest["server"]["mcp_config"])
    for name, value in form.items():
        text = text.replace(f"${{user_config.{name}}}", value)
    config = json.loads(text.replace("${__dirname}", str(unpacked_bundle)))
    assert config["env"] == configured
    for name in configured:
        monkeypatch.delenv(name)
    uv = str(Path(UVX).with_name(config["command"]))
    command = [uv, *config["args"]]
    check_call([*command, "--version"])  # the installation is slow, so do it first
    assert exercise_server(command, unpacked_bundle.parent, config["env"]) == [
        t["name"] for t in manifest["tools"]
    ]


@pytest.mark.skipif(not shutil.which("npx"), reason="npx is not installed")
def test_the_mcpb_packer_accepts_the_manifest(unpacked_bundle: Path) -> None:
    check_call(["npx", "--yes", MCPB_NPM_PACKAGE, "validate", "manifest.json"], cwd=unpacked_bundle)
