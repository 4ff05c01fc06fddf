"""Test the container image that desktop clients launch, using the real docker client."""

import os
import re
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path
from subprocess import check_call, check_output, getstatusoutput
from typing import Any

import anyio
import pytest
from mcp import Client
from mcp.client.stdio import StdioServerParameters

from tests.support.cluster import Cluster
from tests.support.process import ROOT, Server, wait_for

IMAGE = f"mcp-proxmox-test-{os.getpid()}"
MOUNTED_CA_PATH = "/pve-root-ca.pem"
HARDENING_OPTIONS = ["--read-only", "--cap-drop=ALL", "--user=65534:65534"]
COMPOSE_COMMANDS = ("docker compose", "docker-compose")  # the plugin, and the older program
PROJECT_FILES = ("src", "Dockerfile", ".dockerignore", "requirements.txt", "docker-compose.yml")

pytestmark = [
    pytest.mark.build,
    pytest.mark.skipif(
        getstatusoutput("docker info")[0] != 0, reason="there is no container engine"
    ),
]


def run_docker(*arguments: str) -> list[str]:
    """Run a docker command, which must succeed, and return the lines it prints."""
    return check_output(["docker", *arguments], text=True).splitlines()


@pytest.fixture(scope="session")
def project_dir(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Provide a copy of the project, and build the Docker image from that copy.

    Only the owner can read the copied files, as in a checkout made with a strict umask.
    """
    folder = tmp_path_factory.mktemp("project")
    check_call(["cp", "-r", *PROJECT_FILES, folder], cwd=ROOT)
    check_call(["chmod", "-R", "go=", folder])
    base = (folder / "Dockerfile").read_text().split()[1]
    new_images = [IMAGE] if run_docker("images", "--quiet", base) else [IMAGE, base]
    run_docker("build", "-t", IMAGE, str(folder))
    yield folder
    run_docker("rmi", *new_images)


@pytest.fixture
def env_file(project_dir: Path, configured: dict[str, str], fakepve_cafile: str) -> Path:
    """Write a .env with an inline CA certificate and quoted values. Docker keeps the quotes."""
    ca = b64encode(Path(fakepve_cafile).read_bytes()).decode()
    values = configured | {"PROXMOX_VERIFY_SSL": ca}
    path = project_dir / ".env"
    path.write_text("".join(f'{name}="{value}"\n' for name, value in values.items()))
    return path


@pytest.fixture
def docker_run_command(env_file: Path) -> list[str]:
    """Return the README's `docker run` command, plus host networking and security options."""
    words = ["docker", "run", "-i", "--rm", "--env-file", str(env_file)]
    return [*words, "--network=host", *HARDENING_OPTIONS, IMAGE]


def test_a_real_client_works_through_docker_run(
    docker_run_command: list[str], sample_cluster: Cluster
) -> None:
    program, *arguments = docker_run_command
    server = StdioServerParameters(
        command=program, args=[*arguments, "--notes"], env=dict(os.environ)
    )
    sample_cluster.pve.guest(106).config["description"] = "Builds the releases"
    target = {"vm_id": 106, "node": "pve2"}

    async def session() -> list[Any]:
        async with Client(server) as client:
            lookup = await client.call_tool("list_machines", {"name": "106"})
            assert 'Notes: "Builds the releases"' in lookup.content[0].text
            return [
                await client.call_tool(f"{action}_machine", target) for action in ("start", "stop")
            ]

    states = [answer.structured_content["status"] for answer in anyio.run(session)]
    assert states == ["running", "stopped"]


def test_the_container_writes_only_json_rpc_to_stdout(
    docker_run_command: list[str], sample_cluster: Cluster
) -> None:
    with Server(docker_run_command) as server:
        assert len(server.call_tool("list_machines")["structuredContent"]["machines"]) == 11
        server.close()


def test_the_image_has_bytecode_for_every_module_that_a_call_imports(
    docker_run_command, sample_cluster, tmp_path
):
    command = [*docker_run_command[:-1], "-e", "PYTHONVERBOSE=1", IMAGE]
    log = tmp_path / "log"
    with log.open("w") as stderr, Server(command, stderr=stderr.fileno()) as server:
        for tool in ("list_infrastructure", "list_machines"):
            server.call_tool(tool, since="Monday 02:00")
        server.call_tool("list_storage")
        server.call_tool("start_machine", vm_id=106, node="pve2")
        server.close()
    files = re.findall(r"# code object from '?([^'\s]+)", log.read_text())
    assert any("/app/src/__pycache__/client." in file for file in files)
    assert [file for file in files if file.endswith(".py")] == []


def test_docker_stop_ends_a_busy_server_without_sigkill(
    docker_run_command: list[str], sample_cluster: Cluster
) -> None:
    sample_cluster.delay["/cluster/resources"] = 3600
    name = f"mcp-proxmox-{os.getpid()}"
    with Server([*docker_run_command[:-1], "--name", name, IMAGE]) as server:
        server.send_tool_call("start_machine", vm_id=106, node="pve2")
        wait_for(lambda: sample_cluster.sent)
        run_docker("stop", name)
        server.wait()  # the status would be 137 after a kill


def test_the_server_runs_with_docker_compose(project_dir: Path, env_file: Path) -> None:
    installed = [name for name in COMPOSE_COMMANDS if getstatusoutput(f"{name} version")[0] == 0]
    if not installed:
        pytest.skip("compose is not installed")
    compose = installed[0].split()
    compose_file = project_dir / "docker-compose.yml"
    compose_file.write_text(
        compose_file.read_text().replace("image: mcp-proxmox", f"image: {IMAGE}")
    )
    with Server([*compose, "run", "--rm", "-T", "mcp-proxmox"], cwd=project_dir) as server:
        assert len(server.request("tools/list")["tools"]) == 6
        server.close()
    check_call([*compose, "down"], cwd=project_dir)


def test_a_ca_file_can_be_mounted(docker_run_command: list[str], fakepve_cafile: str) -> None:
    Path(fakepve_cafile).chmod(0o644)
    options = [
        "-v",
        f"{fakepve_cafile}:{MOUNTED_CA_PATH}:ro",
        "-e",
        f"PROXMOX_VERIFY_SSL={MOUNTED_CA_PATH}",
    ]
    assert "All checks passed." in run_docker(*docker_run_command[1:-1], *options, IMAGE, "--check")


def test_the_image_does_not_run_as_root(project_dir):
    assert run_docker("run", "--rm", "--entrypoint", "id", IMAGE, "-u") == ["10001"]


def test_the_image_contains_only_the_source_and_its_requirements(project_dir: Path) -> None:
    run_entrypoint = ("run", "--rm", "--entrypoint")
    files = run_docker(
        *run_entrypoint, "find", IMAGE, "/app", "-name", "__pycache__", "-prune", "-o", "-print"
    )
    sources = [path.relative_to(ROOT) for path in (ROOT / "src").rglob("*.py")]
    folders = {*path.parents for path in sources}
    requirements = ("requirements.txt", "src/constraints.txt")
    expected = {Path("/app") / path for path in (*sources, *folders, *requirements)}
    assert set(map(Path, files)) == expected
    compiled = run_docker(*run_entrypoint, "find", IMAGE, "/app", "-name", "*.pyc")
    assert len(compiled) == len(sources)  # otherwise every start recompiles
    # List the top-level packages. cryptography appears because PyJWT needs it only for an extra.
    packages = run_docker(
        *run_entrypoint, "pip", IMAGE, "list", "--not-required", "--format=freeze"
    )
    base = ("pip", "setuptools", "wheel", "cryptography")
    wanted = (ROOT / "requirements.txt").read_text().split()
    assert {package for package in packages if not package.startswith(base)} == set(wanted)
