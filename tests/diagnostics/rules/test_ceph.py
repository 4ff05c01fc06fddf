"""Test that Ceph's health warnings are reported, whichever node runs Ceph."""

import pytest

from tests.support.mcp_client import Patch
from tests.support.overrides import Override, set_resource, set_response
from tests.support.replay import Row
from tests.support.scenarios import Scenario, infrastructure_scenario
from tests.support.transcripts import assert_golden, assert_no_findings

CEPH_STATUS_PATH = "/cluster/ceph/status"
PVE2_CEPH_STATUS_PATH = "/nodes/pve2/ceph/status"


def set_ceph_health(status: str, *checks: Row, path: str = CEPH_STATUS_PATH) -> Override:
    named = {f"CHECK_{number}": check for number, check in enumerate(checks)}
    return set_response(path, {"health": {"status": status, "checks": named}})


OSD_DOWN = {
    "summary": {"message": "1 osds down"},
    "detail": [{"message": "osd.4 (root=default,host=pve2) is down"}],
}
PG_DEGRADED = {
    "summary": {"message": "Degraded data redundancy: 1 pg undersized"},
    "detail": [{"message": "pg 2.1f is active+undersized+degraded, acting [1,3]"}],
}
MUTED_NOSCRUB = {"summary": {"message": "noscrub flag(s) set"}, "muted": True}
CEPH_VERSIONS_PATH = "/cluster/ceph/metadata?scope=versions"
NO_CEPH = set_response(CEPH_STATUS_PATH, None, 500, "binary not installed: /usr/bin/ceph-mon")
CEPH_ON_PVE2 = (NO_CEPH, set_response(CEPH_VERSIONS_PATH, {"node": {"gone": {}, "pve2": {}}}))
SCENARIOS = [
    infrastructure_scenario(
        "one warning is muted", set_ceph_health("HEALTH_WARN", OSD_DOWN, PG_DEGRADED, MUTED_NOSCRUB)
    ),
    infrastructure_scenario(
        "Ceph does not respond", set_response(CEPH_STATUS_PATH, None, 500, "got timeout")
    ),
    infrastructure_scenario(
        "Ceph runs only on pve2, and has a warning",
        *CEPH_ON_PVE2,
        set_ceph_health("HEALTH_WARN", OSD_DOWN, path=PVE2_CEPH_STATUS_PATH),
    ),
    infrastructure_scenario(
        "Ceph is not on pve1, and the request for its hosts fails",
        NO_CEPH,
        set_response(CEPH_VERSIONS_PATH, None, 500, "got timeout"),
    ),
    infrastructure_scenario(
        "Ceph runs only on pve2, and does not respond",
        *CEPH_ON_PVE2,
        set_response(PVE2_CEPH_STATUS_PATH, None, 500, "got timeout"),
    ),
]
HEALTHY_SCENARIOS = [
    infrastructure_scenario("ceph: healthy", set_ceph_health("HEALTH_OK", MUTED_NOSCRUB)),
    infrastructure_scenario(
        "ceph: outside the cluster", NO_CEPH, set_resource("storage/pve1/local", plugintype="rbd")
    ),
    infrastructure_scenario(
        "ceph: not on pve1, healthy",
        *CEPH_ON_PVE2,
        set_ceph_health("HEALTH_OK", path=PVE2_CEPH_STATUS_PATH),
    ),
]


def test_ceph_problems_are_reported(monkeypatch: Patch) -> None:
    assert_golden("health/ceph", SCENARIOS, monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_harmless_conditions_are_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert_no_findings(scenario, monkeypatch)
