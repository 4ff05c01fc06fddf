"""Test the report and exit status of --check."""

import os
import sys
from io import BytesIO, TextIOWrapper
from pathlib import Path
from subprocess import PIPE, Popen, run
from unittest.mock import Mock

import pytest
from aiohttp import web

from src import server
from src.app.check import run_check
from src.client import ProxmoxClient
from src.settings import VARIABLES, Settings
from tests.support.certificates import Certificate, serve_with_certificate
from tests.support.cluster import NO_COROSYNC, TOKEN, Cluster
from tests.support.golden import assert_golden_text
from tests.support.mcp_client import Patch
from tests.support.process import ROOT

AUDIT_PRIVILEGES = dict.fromkeys(("Datastore.Audit", "Sys.Audit", "VM.Audit"), 1)
POWER_PRIVILEGES = {"VM.PowerMgmt": 1}
# GET /access/permissions for the token of README.md's Quick start: PVEAuditor on /.
QUICK_START_PERMISSIONS = dict.fromkeys(
    ("/", "/access", "/nodes", "/pool", "/storage", "/vms"), AUDIT_PRIVILEGES
)
SEPARATE_HOSTS = "check that all URLs in PROXMOX_URL are nodes of one cluster, and have quorum"
PERMISSIONS = {
    "the Quick start's token": QUICK_START_PERMISSIONS,
    "the Quick start's token with VM.PowerMgmt": QUICK_START_PERMISSIONS
    | {"/vms": AUDIT_PRIVILEGES | POWER_PRIVILEGES},
    "VM.PowerMgmt on one machine": QUICK_START_PERMISSIONS
    | {"/vms/100": AUDIT_PRIVILEGES | POWER_PRIVILEGES},
    "McpPower without PVEAuditor": QUICK_START_PERMISSIONS | {"/vms": POWER_PRIVILEGES},
    "only Sys.Audit on /": {path: {"Sys.Audit": 1} for path in QUICK_START_PERMISSIONS},
    "PVEAuditor on / without propagation": {"/": dict.fromkeys(AUDIT_PRIVILEGES, 0)},
    "VM.PowerMgmt on /vms without propagation": QUICK_START_PERMISSIONS
    | {"/vms": AUDIT_PRIVILEGES | {"VM.PowerMgmt": 0}},
    "no privileges": {},
}


def test_each_setup_mistake_is_reported_with_its_fix(
    sample_cluster: Cluster,
    configured: dict[str, str],
    monkeypatch: Patch,
    capfd: pytest.CaptureFixture[str],
    tmp_path: Path,
    refusing_url: str,
) -> None:
    monkeypatch.setattr(sys, "argv", ["mcp-proxmox", "--check"])
    monkeypatch.setattr(os, "_exit", sys.exit)
    names = {sample_cluster.pve.url: "https://pve1.lan:8006", str(tmp_path): "/here"}
    names[refusing_url] = "https://127.0.0.1:1"
    reports, baseline = [], []

    def check(title: str, **settings: str) -> None:
        """Run --check, and record the lines that differ from the first report."""
        for name, value in configured.items():
            monkeypatch.setenv(name, settings.get(name.removeprefix("PROXMOX_"), value))
        with pytest.raises(SystemExit) as exit_info:
            server.main()
        report = capfd.readouterr().out
        for real, shown in names.items():
            report = report.replace(real, shown)
        lines = [line for line in report.splitlines() if line not in baseline]
        baseline.extend([] if baseline else lines[:-1])
        reports.append("\n".join([f"# {title}: status {exit_info.value.code}", *lines, ""]))

    with monkeypatch.context() as patch:
        client = ProxmoxClient(Settings.parse(configured))
        for name in ("get_overview", "get_all_machines", "get_all_storage"):
            # The fake returns the same data for every token, so fetch it only once.
            patch.setattr(ProxmoxClient, name, Mock(return_value=getattr(client, name)()))
        for title, permissions in PERMISSIONS.items():
            sample_cluster.rows["/access/permissions"] = permissions
            check(title)
        sample_cluster.rows["/access/permissions"] = QUICK_START_PERMISSIONS
        token = {"userid": "mcp@pve", "tokens": [{"tokenid": "t", "expire": 2_000_000_000}]}
        sample_cluster.rows["/access/users"] = [token]
        check("a token that expires")
        sample_cluster.rows["/access/users"] = []
        check("certificate verification disabled", VERIFY_SSL="false")
    sample_cluster.rows |= NO_COROSYNC
    check("a node without corosync")
    for path in NO_COROSYNC:
        del sample_cluster.rows[path]
    check("a wrong secret", TOKEN_SECRET="wrong")
    check("a CA file that does not exist", VERIFY_SSL="/pve-root-ca.pem")
    check("no CA configured", VERIFY_SSL="true")
    check("one of two URLs is wrong", URL=f"{sample_cluster.pve.url},{refusing_url}")
    with serve_with_certificate(Certificate()) as other:
        names[other.pve.url] = "https://other.lan:8006"
        check(
            "one of two URLs belongs to another cluster",
            URL=f"{sample_cluster.pve.url},{other.pve.url}",
        )
    assert_golden_text("check", "\n".join(reports))


@pytest.fixture
def report_on_urls(configured, monkeypatch, capfd):
    def report_on_urls(*urls):
        monkeypatch.setenv("PROXMOX_URL", ",".join(urls))
        assert not run_check()
        return capfd.readouterr().out

    return report_on_urls


@pytest.fixture
def separate_host():
    """Provide a host that has its own CA, and its own secret for the token."""
    with serve_with_certificate(Certificate()) as host:
        host.pve.apitokens[TOKEN] = "another secret"
        yield host


@pytest.mark.parametrize("order", [1, -1], ids=["second", "first"])
@pytest.mark.parametrize("error", ["not signed by the CA", "rejected the API token"])
def test_a_separate_host_is_suspected_before_the_ca_or_the_secret(
    cluster, separate_host, report_on_urls, monkeypatch, error, order
):
    if "token" in error:
        monkeypatch.setenv("PROXMOX_VERIFY_SSL", "false")
    report = report_on_urls(*[cluster.pve.url, separate_host.pve.url][::order])
    assert report.count(SEPARATE_HOSTS) == 1
    assert report.index(error) < report.index(SEPARATE_HOSTS)


def test_a_node_that_is_off_does_not_hide_a_separate_host(
    cluster, separate_host, report_on_urls, refusing_url
):
    assert SEPARATE_HOSTS in report_on_urls(cluster.pve.url, separate_host.pve.url, refusing_url)


def test_no_separate_host_is_suspected_for_an_expired_token(
    cluster, separate_host, report_on_urls, monkeypatch
):
    """Only before Proxmox VE 9.1.5 does the error say that the token has expired."""

    async def reject(request):
        return web.Response(status=401, reason="token 't' access expired", text="")

    separate_host.pve.apitokens[TOKEN] = cluster.pve.apitokens[TOKEN]
    separate_host.raw["/version"] = reject
    monkeypatch.setenv("PROXMOX_VERIFY_SSL", "false")
    report = report_on_urls(cluster.pve.url, separate_host.pve.url)
    assert "extend the expiry" in report
    assert SEPARATE_HOSTS not in report


def test_no_separate_host_is_suspected_if_every_url_fails(cluster, separate_host, report_on_urls):
    cluster.pve.apitokens[TOKEN] = "another secret"
    report = report_on_urls(cluster.pve.url, separate_host.pve.url)
    assert report.count("ERROR: ") == 2
    assert SEPARATE_HOSTS not in report


def test_no_separate_host_is_suspected_for_a_node_that_is_off(
    cluster, report_on_urls, refusing_url
):
    report = report_on_urls(refusing_url, cluster.pve.url)
    assert f"Connected to {cluster.pve.url}" in report
    assert SEPARATE_HOSTS not in report


def test_no_separate_host_is_suspected_for_a_name_that_the_certificate_lacks(
    report_on_urls, monkeypatch
):
    certificate = Certificate()
    monkeypatch.setenv("PROXMOX_VERIFY_SSL", certificate.pem)
    with serve_with_certificate(certificate) as node:
        report = report_on_urls(node.pve.url, node.pve.url.replace("127.0.0.1", "localhost"))
    assert "Connected to" in report
    assert "issued for a different host name" in report
    assert SEPARATE_HOSTS not in report


def test_no_separate_host_is_suspected_for_an_expired_certificate(report_on_urls, monkeypatch):
    ca = Certificate("CN=ca", is_ca=True)
    monkeypatch.setenv("PROXMOX_VERIFY_SSL", ca.pem)
    with (
        serve_with_certificate(Certificate(issuer=ca)) as node,
        serve_with_certificate(Certificate(issuer=ca, valid_from_days=-60)) as expired_node,
    ):
        report = report_on_urls(node.pve.url, expired_node.pve.url)
    assert f"Connected to {node.pve.url}" in report
    assert "has expired" in report
    assert SEPARATE_HOSTS not in report


def test_the_report_lists_the_searched_paths_if_no_env_file_exists(monkeypatch, capfd, tmp_path):
    for name in VARIABLES:
        monkeypatch.delenv(name, raising=False)
    project = tmp_path / "project"
    monkeypatch.setattr("src.settings.PROJECT", project)
    assert not run_check()
    expected = f"No .env file exists at {tmp_path / '.env'} or {project / '.env'}. Create one"
    assert expected in capfd.readouterr().out


def test_an_installed_copy_reads_an_env_file_in_site_packages_but_proposes_none(
    monkeypatch, capfd, tmp_path
):
    for name in VARIABLES:
        monkeypatch.delenv(name, raising=False)
    packages = tmp_path / "site-packages"
    packages.mkdir()
    monkeypatch.setattr("src.settings.PROJECT", packages)
    monkeypatch.setattr("src.settings.__file__", str(packages / "mcp_proxmox/settings.py"))
    assert not run_check()
    assert f"No .env file exists at {tmp_path / '.env'}. Create one" in capfd.readouterr().out
    (packages / ".env").write_text("PROXMOX_USER=mcp@pve")
    assert not run_check()
    assert f"Settings were read from {packages / '.env'}" in capfd.readouterr().out


def test_a_closed_stdout_ends_the_report_without_an_error(
    cluster: Cluster, configured: dict[str, str], tmp_path: Path
) -> None:
    """The reader may close the pipe after the first line, as `| head -1` does."""
    command = [sys.executable, str(ROOT / "src" / "server.py"), "--check"]
    with Popen(
        command,
        cwd=tmp_path,
        stdout=PIPE,
        stderr=PIPE,
    ) as process:
        assert process.stdout
        assert process.stderr
        assert b"Settings were read" in process.stdout.readline()
        process.stdout.close()
        assert process.stderr.read() == b""
    assert process.returncode == 0


def test_the_report_is_utf_8_despite_a_windows_code_page(
    configured: dict[str, str], monkeypatch: Patch
) -> None:
    monkeypatch.setenv("PROXMOX_VERIFY_SSL", "/\u0142.pem")
    monkeypatch.setattr(sys, "argv", ["mcp-proxmox", "--check"])
    monkeypatch.setattr(os, "_exit", sys.exit)
    written = BytesIO()
    monkeypatch.setattr(sys, "stdout", TextIOWrapper(written, "cp1252"))  # cannot encode the path
    with pytest.raises(SystemExit):
        server.main()
    assert "PROXMOX_VERIFY_SSL is /\u0142.pem" in written.getvalue().decode()


def test_a_report_piped_to_more_on_windows_uses_the_console_code_page(
    configured: dict[str, str], monkeypatch: Patch
) -> None:
    monkeypatch.setenv("PROXMOX_VERIFY_SSL", "/B\u00fcro-\u0142.pem")  # cp850 lacks the last letter
    console = "import os; os.device_encoding = {2: 'cp850'}.get; from src.app import check"
    command = [sys.executable, "-c", f"{console}; check.run_check()"]
    process = run(command, cwd=ROOT, capture_output=True, check=True)
    assert "/B\u00fcro-\\u0142.pem" in process.stdout.decode("cp850")


@pytest.mark.parametrize("is_online", [False, True])
def test_an_offline_node_is_named_and_the_check_passes(
    sample_cluster, configured, capfd, is_online
):
    sample_cluster.pve.nodes["pve3"]["online"] = is_online
    assert run_check()
    report = capfd.readouterr().out
    assert ("Node pve3 is offline." in report) is not is_online
    assert "Node pve1" not in report


def test_a_node_that_does_not_respond_is_not_called_offline(sample_cluster, configured, capfd):
    async def refuse(request):
        return web.Response(status=595, reason="Connection refused")

    sample_cluster.raw["/nodes/pve2/status"] = refuse
    assert run_check()
    assert "Node pve2 does not report its status." in capfd.readouterr().out


def test_a_token_that_can_delete_backups_is_not_called_read_only(sample_cluster, configured, capfd):
    async def respond(request):
        storage = {"/storage": AUDIT_PRIVILEGES | {"Datastore.Allocate": 1}}
        return web.json_response({"data": QUICK_START_PERMISSIONS | storage})

    sample_cluster.raw["/access/permissions"] = respond
    run_check()
    report = capfd.readouterr().out
    assert "The token cannot start or stop machines." in report
    assert "read-only" not in report
