"""Test which certificates are trusted, and that each cure for one that is not ends the trouble."""

import re
import ssl
from pathlib import Path
from subprocess import check_call, check_output
from typing import Any, NamedTuple

import pytest
from requests.exceptions import SSLError

from src.ca import CA_BUNDLES
from src.client import ProxmoxClient
from src.models import ProxmoxError
from src.proxmox.failures import no_answer
from src.settings import Settings
from tests.support.certificates import PROXMOX_CA_SUBJECT, Certificate, serving
from tests.support.cluster import SECRET, SETTINGS, variables
from tests.support.golden import assert_golden_text
from tests.support.mcp_client import Patch

PROXMOX = Certificate(PROXMOX_CA_SUBJECT, is_ca=True)
OLD_PROXMOX = Certificate(PROXMOX_CA_SUBJECT, is_ca=True)
COMPANY = Certificate("CN=Example CA", is_ca=True)
INTERMEDIATE = Certificate("CN=Example Intermediate", COMPANY, is_ca=True)
PUBLIC = Certificate("CN=Public CA", is_ca=True)
SELF_SIGNED = Certificate()


class Node(NamedTuple):
    """What a node serves."""

    certificate: Certificate
    chain: tuple[Certificate, ...] = ()


OWN = Node(Certificate(issuer=PROXMOX))
COMPANYS = Node(Certificate(issuer=INTERMEDIATE), (INTERMEDIATE,))
ALONE = Node(COMPANYS.certificate)
PUBLICS = Node(Certificate(issuer=PUBLIC))
# What a node serves, and what PROXMOX_VERIFY_SSL has.
MISTAKES = {
    "Proxmox's own": (OWN, "true"),
    "a new CA of Proxmox": (OWN, OLD_PROXMOX.pem),
    "a company's": (COMPANYS, "true"),
    "a company's instead of Proxmox's": (COMPANYS, PROXMOX.pem),
    "a company's that was uploaded alone": (ALONE, "true"),
    "the same, renewed": (ALONE, Certificate(issuer=INTERMEDIATE).pem),
    "one that signed itself": (Node(SELF_SIGNED), "true"),
    "a public one instead of Proxmox's": (PUBLICS, PROXMOX.pem),
}


def failure(url: str, trusted: str) -> str:
    """Return why an address cannot be used, "" if it can."""
    client = ProxmoxClient(Settings.parse(variables(url, "mcp@pve", "t", SECRET, trusted)))
    try:
        client.get_version()
    except ProxmoxError as error:
        return str(error)
    return ""


@pytest.fixture
def pve(monkeypatch: Patch, tmp_path: Path) -> Path:
    """Provide /etc/pve, and let PUBLIC be the only public CA."""
    (tmp_path / "pve-root-ca.pem").write_text(PROXMOX.pem)
    (tmp_path / "public.pem").write_text(PUBLIC.pem)
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(tmp_path / "public.pem"))
    return tmp_path


@pytest.mark.parametrize("title", MISTAKES)
def test_whoever_follows_the_cure_can_use_the_address(title: str, pve: Path) -> None:
    (own, chain), trusted = MISTAKES[title]
    with serving(own, *chain) as node:
        advice = failure(node.pve.url, trusted)
        (command,) = re.findall(r"run (echo .+\)) on a node, and put the line", advice)
        if own is not OWN.certificate:
            uploaded = "/etc/pve/local/pveproxy-ssl.pem"
            assert f"If you uploaded another one to the node, write {uploaded}" in advice
            (pve / "local").mkdir()
            (pve / "local/pveproxy-ssl.pem").write_text("".join(c.pem for c in (own, *chain)))
            command = command.replace("/etc/pve/pve-root-ca.pem", uploaded)
        command = command.replace("/etc/pve", str(pve))
        line = check_output(["bash", "-c", command], text=True)
        assert not failure(node.pve.url, line.strip().partition("=")[2])
        if own is PUBLICS.certificate:
            assert "if a public CA signed it, set PROXMOX_VERIFY_SSL=true" in advice
            assert not failure(node.pve.url, "true")


def test_each_reason_for_no_trust_is_named_with_its_cure(pve: Path) -> None:
    texts = []

    def add(title: str, trusted: str, own: Certificate, *chain: Certificate) -> None:
        with serving(own, *chain) as node:
            url = node.pve.url.replace("127.0.0.1", "127.1" if "name" in title else "127.0.0.1")
            text = failure(url, trusted).replace(url, "https://pve1.lan:8006")
            texts.append(f"# {title}\n{text}\n")

    old, companys_old = (
        Certificate(subject, is_ca=True, valid_from_days=-60)
        for subject in (PROXMOX_CA_SUBJECT, "CN=Example CA")
    )
    add("Proxmox's own, and no CA is set", "true", OWN.certificate)
    add("Proxmox's own, and another CA is set", COMPANY.pem, OWN.certificate)
    add("an uploaded one, and no CA is set", "true", COMPANYS.certificate)
    add("an uploaded one, and another CA is set", PROXMOX.pem, COMPANYS.certificate)
    add("a public one, and a CA is set", PROXMOX.pem, PUBLICS.certificate)
    add("another name", PROXMOX.pem, OWN.certificate)
    add("an old certificate", PROXMOX.pem, Certificate(issuer=PROXMOX, valid_from_days=-60))
    add("an old CA of Proxmox", old.pem, Certificate(issuer=old))
    add("an old CA of a company", companys_old.pem, Certificate(issuer=companys_old))
    add("a wrong clock", PROXMOX.pem, Certificate(issuer=PROXMOX, valid_from_days=10))
    assert_golden_text("trust", "\n".join(texts))


def test_a_rare_reason_is_told_in_openssls_words() -> None:
    error = ssl.SSLCertVerificationError()
    error.verify_code, error.verify_message = 66, "EE certificate key too weak"
    assert "not trusted: EE certificate key too weak. For" in str(
        no_answer(SSLError(error), "https://pve.lan:8006", "", SETTINGS)
    )


def test_proxmoxs_own_ca_is_trusted_by_the_rules_of_python_3_13(monkeypatch: Patch) -> None:
    create = ssl.create_default_context

    def strict(*args: Any, **options: Any) -> ssl.SSLContext:
        context = create(*args, **options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", strict)
    with serving(OWN.certificate) as node:
        assert not failure(node.pve.url, PROXMOX.pem)


@pytest.mark.parametrize("variable", CA_BUNDLES)
def test_a_companys_ca_bundle_counts_as_public(
    monkeypatch: Patch, tmp_path: Path, variable: str
) -> None:
    (tmp_path / "ca.pem").write_text(COMPANY.pem)
    with serving(COMPANYS.certificate, INTERMEDIATE) as node:
        check_call(["openssl", "rehash", tmp_path])
        for path in (tmp_path / "ca.pem", tmp_path):
            monkeypatch.setenv(variable, str(path))
            assert not failure(node.pve.url, "true")
            # It counts only without a CA in the settings.
            assert "is not trusted" in failure(node.pve.url, PROXMOX.pem)
    monkeypatch.setenv(variable, __file__)
    with pytest.raises(ProxmoxError, match=f"has no certificates.* correct .*{variable}"):
        failure("https://pve.lan", "true")
