"""Test which certificates are trusted, and that the fix suggested by a TLS error works."""

import re
import ssl
from pathlib import Path
from subprocess import check_call, check_output
from typing import Any, NamedTuple

import pytest
from requests.exceptions import SSLError

from src.client import ProxmoxClient
from src.models import ProxmoxError
from src.settings import Settings
from src.tls import CA_BUNDLE_VARIABLES, load_ca
from src.transport.errors import error_from_exception
from tests.support.certificates import PROXMOX_CA_SUBJECT, Certificate, serve_with_certificate
from tests.support.cluster import SETTINGS, build_environ
from tests.support.golden import assert_golden_text
from tests.support.mcp_client import Patch
from tests.support.secret import SECRET

PROXMOX_CA = Certificate(PROXMOX_CA_SUBJECT, is_ca=True)
OLD_PROXMOX_CA = Certificate(PROXMOX_CA_SUBJECT, is_ca=True)
EXPIRED_COPY = Certificate(PROXMOX_CA_SUBJECT, is_ca=True, valid_from_days=-60, key=PROXMOX_CA.key)
COMPANY_CA = Certificate("CN=Example CA", is_ca=True)
INTERMEDIATE_CA = Certificate("CN=Example Intermediate", COMPANY_CA, is_ca=True)
PUBLIC_CA = Certificate("CN=Public CA", is_ca=True)
SELF_SIGNED = Certificate()


class NodeCertificates(NamedTuple):
    """The certificate and chain that a node serves."""

    certificate: Certificate
    chain: tuple[Certificate, ...] = ()


NODE_WITH_PROXMOX_CA = NodeCertificates(Certificate(issuer=PROXMOX_CA))
NODE_WITH_COMPANY_CA = NodeCertificates(Certificate(issuer=INTERMEDIATE_CA), (INTERMEDIATE_CA,))
NODE_WITHOUT_CHAIN = NodeCertificates(NODE_WITH_COMPANY_CA.certificate)
NODE_WITH_PUBLIC_CA = NodeCertificates(Certificate(issuer=PUBLIC_CA))
# The node's certificates, and the value of PROXMOX_VERIFY_SSL.
MISCONFIGURATIONS = {
    "the default certificate": (NODE_WITH_PROXMOX_CA, "true"),
    "a regenerated Proxmox CA": (NODE_WITH_PROXMOX_CA, OLD_PROXMOX_CA.pem),
    "a Proxmox CA that was renewed with its key": (NODE_WITH_PROXMOX_CA, EXPIRED_COPY.pem),
    "a company certificate": (NODE_WITH_COMPANY_CA, "true"),
    "a company certificate, with the Proxmox CA configured": (NODE_WITH_COMPANY_CA, PROXMOX_CA.pem),
    "a company certificate without its chain": (NODE_WITHOUT_CHAIN, "true"),
    "a renewed company certificate without its chain": (
        NODE_WITHOUT_CHAIN,
        Certificate(issuer=INTERMEDIATE_CA).pem,
    ),
    "a self-signed certificate": (NodeCertificates(SELF_SIGNED), "true"),
    "a public certificate, with the Proxmox CA configured": (NODE_WITH_PUBLIC_CA, PROXMOX_CA.pem),
}


def fetch_tls_error(url: str, trusted: str) -> str:
    """Return the error from connecting to `url`, or "" if the connection works."""
    client = ProxmoxClient(Settings.parse(build_environ(url, "mcp@pve", "t", SECRET, trusted)))
    try:
        client.get_version()
    except ProxmoxError as error:
        return str(error)
    return ""


@pytest.fixture
def etc_pve(monkeypatch: Patch, tmp_path: Path) -> Path:
    """Provide a fake /etc/pve, and make PUBLIC_CA the only public CA."""
    (tmp_path / "pve-root-ca.pem").write_text(PROXMOX_CA.pem)
    (tmp_path / "public.pem").write_text(PUBLIC_CA.pem)
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(tmp_path / "public.pem"))
    return tmp_path


@pytest.mark.parametrize("title", MISCONFIGURATIONS)
def test_the_command_in_a_certificate_error_makes_the_certificate_trusted(
    title: str, etc_pve: Path
) -> None:
    (leaf, chain), trusted = MISCONFIGURATIONS[title]
    with serve_with_certificate(leaf, *chain) as node:
        advice = fetch_tls_error(node.pve.url, trusted)
        (command,) = re.findall(r"run (echo .+\)) on a node and copy", advice)
        if leaf is not NODE_WITH_PROXMOX_CA.certificate:
            uploaded = "/etc/pve/local/pveproxy-ssl.pem"
            assert f"If the node has a custom certificate, use {uploaded}" in advice
            (etc_pve / "local").mkdir()
            (etc_pve / "local/pveproxy-ssl.pem").write_text("".join(c.pem for c in (leaf, *chain)))
            command = command.replace("/etc/pve/pve-root-ca.pem", uploaded)
        command = command.replace("/etc/pve", str(etc_pve))
        line = check_output(["bash", "-c", command], text=True)
        assert not fetch_tls_error(node.pve.url, line.strip().partition("=")[2])
        if leaf is NODE_WITH_PUBLIC_CA.certificate:
            assert "If a public CA signed it, set PROXMOX_VERIFY_SSL=true" in advice
            assert not fetch_tls_error(node.pve.url, "true")


def test_an_outdated_copy_of_the_ca_is_replaced_before_the_node_is_changed() -> None:
    with serve_with_certificate(NODE_WITH_PROXMOX_CA.certificate) as node:
        advice = fetch_tls_error(node.pve.url, EXPIRED_COPY.pem)
    assert "the CA in PROXMOX_VERIFY_SSL has expired" in advice
    assert advice.index("run echo PROXMOX_VERIFY_SSL=") < advice.index("pvecm updatecerts")


def test_an_expired_ca_beside_a_valid_one_is_not_blamed() -> None:
    with serve_with_certificate(Certificate(issuer=PROXMOX_CA, valid_from_days=-60)) as node:
        advice = fetch_tls_error(node.pve.url, EXPIRED_COPY.pem + PROXMOX_CA.pem)
    assert "is not trusted: it has expired" in advice


def test_no_ca_is_blamed_if_the_trusted_certificate_is_the_nodes_own_and_has_expired() -> None:
    expired = Certificate(valid_from_days=-60)
    with serve_with_certificate(expired) as node:
        assert "is not trusted: it has expired" in fetch_tls_error(node.pve.url, expired.pem)


def test_a_certificate_that_lacks_a_whole_line_is_reported_as_damaged() -> None:
    """The rest is valid base64, so only OpenSSL notices the damage."""
    lines = PROXMOX_CA.pem.splitlines()
    del lines[2]
    with pytest.raises(ValueError, match="contains an incomplete or damaged certificate"):
        load_ca("\n".join(lines))


def test_each_certificate_error_says_how_to_fix_it(etc_pve: Path) -> None:
    texts = []

    def add(title: str, trusted: str, leaf: Certificate, *chain: Certificate) -> None:
        with serve_with_certificate(leaf, *chain) as node:
            url = node.pve.url.replace("127.0.0.1", "127.1" if "name" in title else "127.0.0.1")
            text = fetch_tls_error(url, trusted).replace(url, "https://pve1.lan:8006")
            texts.append(f"# {title}\n{text}\n")

    expired_ca, expired_company_ca = (
        Certificate(subject, is_ca=True, valid_from_days=-60)
        for subject in (PROXMOX_CA_SUBJECT, "CN=Example CA")
    )
    add("the default certificate, no CA configured", "true", NODE_WITH_PROXMOX_CA.certificate)
    add(
        "the default certificate, wrong CA configured",
        COMPANY_CA.pem,
        NODE_WITH_PROXMOX_CA.certificate,
    )
    add("a custom certificate, no CA configured", "true", NODE_WITH_COMPANY_CA.certificate)
    add(
        "a custom certificate, wrong CA configured",
        PROXMOX_CA.pem,
        NODE_WITH_COMPANY_CA.certificate,
    )
    add(
        "a public certificate, Proxmox CA configured",
        PROXMOX_CA.pem,
        NODE_WITH_PUBLIC_CA.certificate,
    )
    add("a different host name", PROXMOX_CA.pem, NODE_WITH_PROXMOX_CA.certificate)
    add(
        "an expired certificate",
        PROXMOX_CA.pem,
        Certificate(issuer=PROXMOX_CA, valid_from_days=-60),
    )
    add("an expired Proxmox CA", expired_ca.pem, Certificate(issuer=expired_ca))
    add("an expired company CA", expired_company_ca.pem, Certificate(issuer=expired_company_ca))
    add("a wrong clock", PROXMOX_CA.pem, Certificate(issuer=PROXMOX_CA, valid_from_days=10))
    assert_golden_text("trust", "\n".join(texts))


def test_an_address_that_the_certificate_lacks_gets_a_step_that_keeps_verification() -> None:
    error = ssl.SSLCertVerificationError()
    error.verify_code = 64  # X509_V_ERR_IP_ADDRESS_MISMATCH
    text = str(error_from_exception(SSLError(error), "https://100.64.0.5:8006", "", SETTINGS))
    assert "listed name in the URL, and add --add-host=NAME:ADDRESS after docker run" in text
    assert "also in the MCP client" in text
    assert "updatecerts" not in text


def test_a_rare_certificate_error_quotes_openssl() -> None:
    error = ssl.SSLCertVerificationError()
    error.verify_code, error.verify_message = 66, "EE certificate key too weak"
    assert "not trusted: EE certificate key too weak. To trust" in str(
        error_from_exception(SSLError(error), "https://pve.lan:8006", "", SETTINGS)
    )


def test_the_proxmox_ca_is_trusted_despite_the_strict_checks_of_python_3_13(
    monkeypatch: Patch,
) -> None:
    create = ssl.create_default_context

    def strict(*args: Any, **options: Any) -> ssl.SSLContext:
        context = create(*args, **options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", strict)
    with serve_with_certificate(NODE_WITH_PROXMOX_CA.certificate) as node:
        assert not fetch_tls_error(node.pve.url, PROXMOX_CA.pem)


@pytest.mark.parametrize("variable", CA_BUNDLE_VARIABLES)
def test_a_ca_bundle_from_the_environment_replaces_the_public_cas(
    monkeypatch: Patch, tmp_path: Path, variable: str
) -> None:
    (tmp_path / "ca.pem").write_text(COMPANY_CA.pem)
    with serve_with_certificate(NODE_WITH_COMPANY_CA.certificate, INTERMEDIATE_CA) as node:
        check_call(["openssl", "rehash", tmp_path])
        for path in (tmp_path / "ca.pem", tmp_path):
            monkeypatch.setenv(variable, str(path))
            assert not fetch_tls_error(node.pve.url, "true")
            # The bundle applies only if the settings have no CA.
            assert "is not trusted" in fetch_tls_error(node.pve.url, PROXMOX_CA.pem)
    monkeypatch.setenv(variable, __file__)
    with pytest.raises(ProxmoxError, match=f"has no certificates.* Correct .*{variable}"):
        fetch_tls_error("https://pve.lan", "true")


def test_a_ca_bundle_that_does_not_exist_is_skipped(monkeypatch: Patch, tmp_path: Path) -> None:
    (tmp_path / "ca.pem").write_text(PUBLIC_CA.pem)
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(tmp_path / "removed.pem"))
    monkeypatch.setenv("CURL_CA_BUNDLE", str(tmp_path / "ca.pem"))
    with serve_with_certificate(NODE_WITH_PUBLIC_CA.certificate) as node:
        assert not fetch_tls_error(node.pve.url, "true")
