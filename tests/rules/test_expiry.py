"""Test that expiring certificates, users and API tokens are reported."""

import pytest

from tests.support.faults import CUSTOM_CERT, DEFAULT_CERT, certificate
from tests.support.mcp_client import Patch
from tests.support.overrides import Override, answer, health, row
from tests.support.scenarios import NOW, Scenario, overview
from tests.support.tasks import DAY
from tests.support.transcripts import assert_golden, assert_no_findings


def token_expires(days: int) -> Override:
    tokens = [{"tokenid": "mcp-token", "expire": NOW + days * DAY, "privsep": 1}]
    return row("/access/users?full=1", "userid", "mcp@pve", expire=0, tokens=tokens)


IN_TEN_DAYS = NOW + 10 * DAY
SCENARIOS = {
    "certificates": [
        overview("a custom certificate has expired", health("certificates", "pveproxy-ssl.pem")),
        overview("a custom certificate expires in ten days", certificate(CUSTOM_CERT, 10)),
        overview("a one-week certificate was not renewed", certificate(CUSTOM_CERT, 1.5, life=7)),
        overview("Proxmox did not renew its own certificate", certificate(DEFAULT_CERT, 10)),
        overview("the CA expires", certificate("pve-root-ca.pem", 29)),
        overview(
            "the CA and a certificate that it signed expire",
            certificate("pve-root-ca.pem", 9),
            certificate(DEFAULT_CERT, 7),
        ),
    ],
    "expiry": [
        overview(
            "the user expires in ten days",
            row("/access/users?full=1", "userid", "mcp@pve", expire=IN_TEN_DAYS),
        ),
        overview("the token expires in 13 days", token_expires(13)),
    ],
}
HEALTHY_SCENARIOS = [
    overview(
        "certificates: a valid custom one replaces an expired default",
        certificate(CUSTOM_CERT, 80),
        certificate(DEFAULT_CERT, -1),
    ),
    overview(
        "certificates: a one-week certificate will be renewed",
        certificate(CUSTOM_CERT, 2.2, life=7),
    ),
    overview("certificates: Proxmox will renew its own", certificate(DEFAULT_CERT, 13.5)),
    overview("expiry: no permission to list users", answer("/access/users?full=1", [])),
    overview("expiry: the token, in 15 days", token_expires(15)),
]


@pytest.mark.parametrize("name", SCENARIOS)
def test_expiry_problems_are_reported(monkeypatch: Patch, name: str) -> None:
    assert_golden(f"health/{name}", SCENARIOS[name], monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_harmless_conditions_are_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert_no_findings(scenario, monkeypatch)
