"""Test that Ceph's health warnings are reported, whichever node runs Ceph."""

import pytest

from tests.support.mcp_client import Patch
from tests.support.overrides import Override, answer, resource
from tests.support.replay import Row
from tests.support.scenarios import Scenario, overview
from tests.support.transcripts import assert_golden, assert_no_findings

CEPH_STATUS = "/cluster/ceph/status"
PVE2_CEPH_STATUS = "/nodes/pve2/ceph/status"


def ceph(status: str, *checks: Row, path: str = CEPH_STATUS) -> Override:
    named = {f"CHECK_{number}": check for number, check in enumerate(checks)}
    return answer(path, {"health": {"status": status, "checks": named}})


OSD_DOWN = {"summary": {"message": "1 osds down"}}
MUTED_NOSCRUB = {"summary": {"message": "noscrub flag(s) set"}, "muted": True}
CEPH_VERSIONS = "/cluster/ceph/metadata?scope=versions"
NO_CEPH = answer(CEPH_STATUS, None, 500, "binary not installed: /usr/bin/ceph-mon")
CEPH_ON_PVE2 = (NO_CEPH, answer(CEPH_VERSIONS, {"node": {"gone": {}, "pve2": {}}}))
SCENARIOS = [
    overview("one warning is muted", ceph("HEALTH_WARN", OSD_DOWN, MUTED_NOSCRUB)),
    overview("Ceph does not respond", answer(CEPH_STATUS, None, 500, "got timeout")),
    overview(
        "Ceph runs only on pve2, and has a warning",
        *CEPH_ON_PVE2,
        ceph("HEALTH_WARN", OSD_DOWN, path=PVE2_CEPH_STATUS),
    ),
    overview(
        "Ceph is not on pve1, and the request for its hosts fails",
        NO_CEPH,
        answer(CEPH_VERSIONS, None, 500, "got timeout"),
    ),
    overview(
        "Ceph runs only on pve2, and does not respond",
        *CEPH_ON_PVE2,
        answer(PVE2_CEPH_STATUS, None, 500, "got timeout"),
    ),
]
HEALTHY_SCENARIOS = [
    overview("ceph: healthy", ceph("HEALTH_OK", MUTED_NOSCRUB)),
    overview(
        "ceph: outside the cluster", NO_CEPH, resource("storage/pve1/local", plugintype="rbd")
    ),
    overview("ceph: not on pve1, healthy", *CEPH_ON_PVE2, ceph("HEALTH_OK", path=PVE2_CEPH_STATUS)),
]


def test_ceph_problems_are_reported(monkeypatch: Patch) -> None:
    assert_golden("health/ceph", SCENARIOS, monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_harmless_conditions_are_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert_no_findings(scenario, monkeypatch)
