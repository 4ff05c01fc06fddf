"""Test that expiring certificates, users and API tokens are reported."""

import pytest

from tests.support.faults import CUSTOM_CERT, DEFAULT_CERT, set_node_certificate
from tests.support.mcp_client import Patch
from tests.support.overrides import Override, set_response, set_row, use_health_recording
from tests.support.scenarios import NOW, Scenario, infrastructure_scenario
from tests.support.tasks import DAY
from tests.support.transcripts import assert_golden, assert_no_findings


def set_token_expiry(days: int) -> Override:
    tokens = [{"tokenid": "mcp-token", "expire": NOW + days * DAY, "privsep": 1}]
    return set_row("/access/users?full=1", "userid", "mcp@pve", expire=0, tokens=tokens)


IN_TEN_DAYS = NOW + 10 * DAY
SCENARIOS = {
    "certificates": [
        infrastructure_scenario(
            "a custom certificate has expired",
            use_health_recording("certificates", "pveproxy-ssl.pem"),
        ),
        infrastructure_scenario(
            "a custom certificate expires in ten days", set_node_certificate(CUSTOM_CERT, 10)
        ),
        infrastructure_scenario(
            "a one-week certificate was not renewed", set_node_certificate(CUSTOM_CERT, 1.5, life=7)
        ),
        infrastructure_scenario(
            "Proxmox did not renew its own certificate", set_node_certificate(DEFAULT_CERT, 10)
        ),
        infrastructure_scenario("the CA expires", set_node_certificate("pve-root-ca.pem", 29)),
        infrastructure_scenario(
            "the CA and a certificate that it signed expire",
            set_node_certificate("pve-root-ca.pem", 9),
            set_node_certificate(DEFAULT_CERT, 7),
        ),
    ],
    "expiry": [
        infrastructure_scenario(
            "the user expires in ten days",
            set_row("/access/users?full=1", "userid", "mcp@pve", expire=IN_TEN_DAYS),
        ),
        infrastructure_scenario("the token expires in 13 days", set_token_expiry(13)),
    ],
}
HEALTHY_SCENARIOS = [
    infrastructure_scenario(
        "certificates: a valid custom one replaces an expired default",
        set_node_certificate(CUSTOM_CERT, 80),
        set_node_certificate(DEFAULT_CERT, -1),
    ),
    infrastructure_scenario(
        "certificates: a one-week certificate will be renewed",
        set_node_certificate(CUSTOM_CERT, 2.2, life=7),
    ),
    infrastructure_scenario(
        "certificates: Proxmox will renew its own", set_node_certificate(DEFAULT_CERT, 13.5)
    ),
    infrastructure_scenario(
        "expiry: no permission to list users", set_response("/access/users?full=1", [])
    ),
    infrastructure_scenario("expiry: the token, in 15 days", set_token_expiry(15)),
]


@pytest.mark.parametrize("name", SCENARIOS)
def test_expiry_problems_are_reported(monkeypatch: Patch, name: str) -> None:
    assert_golden(f"health/{name}", SCENARIOS[name], monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_harmless_conditions_are_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert_no_findings(scenario, monkeypatch)
