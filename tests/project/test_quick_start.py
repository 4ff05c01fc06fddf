"""Test the setup commands and script, which users paste into a root shell on a node."""

import re
import time
from base64 import b64decode
from io import StringIO
from pathlib import Path
from shutil import copy
from subprocess import PIPE, STDOUT, check_call, run

import pytest
from dotenv import dotenv_values

from src.client import ProxmoxClient
from src.settings import Settings
from tests.support.certificates import Certificate, serve_with_certificate
from tests.support.golden import assert_golden_text
from tests.support.process import ROOT

README = (ROOT / "README.md").read_text()
SETUP_PAGE = (ROOT / "src/SETUP.md").read_text()
SETUP_SCRIPT = re.findall(r"(?s)```sh\n(\(\n.*?)```", SETUP_PAGE)[0]
SETUP_COMMANDS = re.findall(r"(?s)```sh\n(pveum user add .*?)```", README)[0]
SECRET = "12345678-1234-1234-1234-1234567890ab"
# Shell functions that imitate the commands of Proxmox VE 9.1.
FAKE_COMMANDS = r"""
fail() { echo "$*" >&2; return 255; }
pveum() {
  if [ "$2" = list ]; then
    sed -n 's/^user add \(.*\)/│ \1 │/p' user.cfg 2> /dev/null
  elif [ "$3" = add ] && [ -e policy ]; then
    fail "$(cat policy)"
  elif [ "$3" = add ] && grep -qs "^user token" user.cfg; then
    fail "tokenid: Token already exists."
  else
    echo "$*" >> user.cfg
    [ "$3" != add ] || echo '{"full-tokenid":"mcp@pve!mcp-token","value":"'$SECRET'"}'
  fi
}
pvesh() {
  echo '[{"id":"cluster","nodes":3},{"id":"node/pve2","ip":"10.0.0.12","level":""},' \
    '{"id":"node/pve1","ip":"10.0.0.11","level":""},{"id":"node/pve3","ip":"fd00::13"}]'
}
"""


@pytest.fixture
def etc_pve(tmp_path: Path) -> Path:
    """Provide a temporary stand-in for /etc/pve of a cluster with three nodes."""
    folder = tmp_path / "pve"
    for node in ("pve1", "pve2", "pve3"):
        (folder / "nodes" / node).mkdir(parents=True)
    (folder / "local").symlink_to("nodes/pve1")
    (folder / "pve-root-ca.pem").write_text("the CA of Proxmox")
    return folder


def run_setup_script(etc_pve: Path, script: str = SETUP_SCRIPT) -> str:
    """Run the script with `etc_pve` as /etc/pve, and return its output."""
    script = script.replace("/etc/pve", str(etc_pve))
    script = script.replace("/usr/share/ca-certificates/mozilla", str(etc_pve / "public"))
    shell = ["bash", "-c", f"SECRET={SECRET}\n{FAKE_COMMANDS}\n{script}"]
    return run(shell, check=False, cwd=etc_pve, stdout=PIPE, stderr=STDOUT, text=True).stdout


def add_certificate(node: Path, names: str) -> None:
    """Give a node's web interface a custom certificate."""
    files = ["-out", str(node / "pveproxy-ssl.pem"), "-keyout", str(node / "pveproxy-ssl.key")]
    command = (
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=x"
    )
    check_call([*command.split(), "-addext", f"subjectAltName={names}", *files])


def test_the_setup_script_prints_the_right_settings_for_each_node_configuration(
    etc_pve: Path,
) -> None:
    texts = []

    def add(title: str) -> None:
        printed = run_setup_script(etc_pve)
        for line in re.findall("(?m)VERIFY_SSL=(.{9,})", printed):
            text = b64decode(line, validate=True).decode()
            count = text.count("BEGIN CERTIFICATE")
            printed = printed.replace(line, f"<{count} certificates>" if count else f"<{text}>")
        texts.append(f"# {title}\n{printed}")

    add("a cluster")
    add("pasted again")
    texts.append(f"# what Proxmox has now\n{(etc_pve / 'user.cfg').read_text()}")
    (etc_pve / "user.cfg").unlink()
    (etc_pve / "policy").write_text("a token needs an expiration date")
    add("a policy that refuses the token")
    (etc_pve / "policy").unlink()
    add_certificate(etc_pve / "nodes/pve1", "DNS:*.example.com,DNS:example.com")
    add_certificate(etc_pve / "nodes/pve2", "IP:10.0.0.12")
    (etc_pve / "public").mkdir()
    (etc_pve / "public" / "other.crt").write_text(
        (etc_pve / "nodes/pve2/pveproxy-ssl.pem").read_text()
    )
    add("certificates that no public CA signed")
    (etc_pve / "user.cfg").unlink()
    (etc_pve / "public" / "this.crt").write_text(
        (etc_pve / "nodes/pve1/pveproxy-ssl.pem").read_text()
    )
    add("certificates that a public CA signed")
    (etc_pve / "user.cfg").unlink()
    (etc_pve / "nodes/pve1/pveproxy-ssl.pem").unlink()
    add("another node's certificate is not Proxmox's")
    (etc_pve / "user.cfg").unlink()
    (etc_pve / "public" / "this.crt").unlink()
    add_certificate(etc_pve / "nodes/pve1", "DNS:example.com,DNS:*.example.com")
    for number in range(2, 21):
        (etc_pve / f"nodes/pve{number}").mkdir(exist_ok=True)
        copy(etc_pve / "nodes/pve1/pveproxy-ssl.pem", etc_pve / f"nodes/pve{number}")
    add("one wildcard certificate on twenty nodes")
    assert_golden_text("quick-start", "\n".join(texts))


def test_the_short_setup_commands_have_the_same_effect_as_the_setup_script(etc_pve):
    certificate_line = run_setup_script(etc_pve, SETUP_COMMANDS).splitlines()[-1]
    changes = (etc_pve / "user.cfg").read_text()
    (etc_pve / "user.cfg").unlink()
    assert certificate_line.startswith("PROXMOX_VERIFY_SSL=")
    assert certificate_line in run_setup_script(etc_pve).splitlines()
    assert changes == (etc_pve / "user.cfg").read_text().replace(" --output-format json", "")


def test_the_expire_option_creates_a_token_for_30_days(etc_pve: Path) -> None:
    ((option, place),) = re.findall(r"add `(--expire .+)` after `(.+?)`", SETUP_PAGE)
    began = int(time.time())
    assert "PROXMOX_URL" in run_setup_script(
        etc_pve, SETUP_SCRIPT.replace(f" {place} ", f" {place} {option} ")
    )
    (end,) = re.findall(
        r"token add mcp@pve mcp-token --expire (\d+)", (etc_pve / "user.cfg").read_text()
    )
    assert began <= int(end) - 30 * 86_400 <= time.time()


def test_the_settings_work_with_a_certificate_whose_ca_is_unknown(etc_pve: Path) -> None:
    certificate = Certificate(issuer=Certificate("CN=Example CA", is_ca=True))
    (etc_pve / "nodes/pve1/pveproxy-ssl.pem").write_text(certificate.pem)
    printed = dotenv_values(stream=StringIO(run_setup_script(etc_pve)))
    with serve_with_certificate(certificate) as cluster:
        cluster.pve.apitokens["mcp@pve!mcp-token"] = SECRET
        assert printed["PROXMOX_URL"] == "https://127.0.0.1:8006"
        settings = Settings.parse(printed | {"PROXMOX_URL": cluster.pve.url})
        assert ProxmoxClient(settings).get_nodes()


@pytest.mark.parametrize("heading", ["Replacing the secret", "Revoking access"])
def test_the_removal_of_a_token_is_followed_by_a_command_that_drops_its_acl_rows(heading):
    section = SETUP_PAGE.partition(f"## {heading}\n")[2].partition("\n## ")[0]
    _, after_removal = section.split("`pveum user token remove mcp@pve mcp-token`")
    assert "`pveum user modify mcp@pve`" in after_removal
