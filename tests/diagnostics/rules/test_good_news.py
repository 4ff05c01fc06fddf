"""Test that a feature such as HA is reported as healthy only if it is used and fully checked."""

import pytest

from src.reports.infrastructure.report import NEVER_SEEN
from tests.support.faults import DEFAULT_CERT, PVE3_OFFLINE, set_node_certificate
from tests.support.overrides import (
    apply_to_all_nodes,
    set_resource,
    set_response,
    set_row,
    use_health_recording,
)
from tests.support.scenarios import NOW, infrastructure_scenario
from tests.support.tasks import DAY
from tests.support.transcripts import run_scenario

HA_STATUS_PATH = "/cluster/ha/status/current"
REPLICATION_JOB = {"id": "100-0", "guest": 100, "target": "pve2"}
HEALTHY_ZFS_POOLS = use_health_recording("zfs", "healthy, scrubbed")


def fail_request(path):
    return set_response(path, None, 500, "got timeout")


def add_replication_job(**changes):
    status = REPLICATION_JOB | {"last_sync": NOW - 300, "next_sync": NOW + 600} | changes
    return set_response("/cluster/replication", [REPLICATION_JOB]), set_response(
        "/nodes/pve1/replication", [status]
    )


def fetch_good_news_lines(monkeypatch, feature, *overrides):
    """Call list_infrastructure, and return the lines of `good_news` that contain `feature`."""
    lines = run_scenario(infrastructure_scenario("", *overrides), monkeypatch)[0].data["good_news"]
    return [line for line in lines if feature in line]


def test_each_healthy_feature_is_reported_in_one_line(monkeypatch):
    lines = fetch_good_news_lines(monkeypatch, "", HEALTHY_ZFS_POOLS, *add_replication_job())
    assert [line for line in lines if "backed up" not in line] == [
        (
            'Backup job "backup-nightly": storage "nas", schedule "21:00", sets no retention (its '
            "storage may)."
        ),
        (
            "HA is active and manages 4 machines. Its own status has no errors, which does not "
            "show whether a machine could start on another node."
        ),
        "Ceph reports HEALTH_OK.",
        "All 2 ZFS pools on pve1 report ONLINE and no errors.",
        "Replication covers only VM 100 (web), and synced successfully at 18:58 (5 min ago).",
        (
            "Package lists of unknown age show no updates on pve1, pve2, pve3 "
            "(Proxmox's packages only)."
        ),
    ]


def test_the_heading_of_good_news_gives_no_verdict(ask):
    sections = ask(HEALTHY_ZFS_POOLS).text.split("\n\n")
    (section,) = (section for section in sections if "ZFS pools" in section.replace(NEVER_SEEN, ""))
    assert section.startswith("Other checks\n")


CASES_WITHOUT_GOOD_NEWS = {
    "HA is not in use": [set_response(HA_STATUS_PATH, [{"type": "quorum", "quorate": 1}])],
    "HA status is missing": [fail_request(HA_STATUS_PATH)],
    "HA is disarmed": [set_row(HA_STATUS_PATH, "id", "fencing", **{"armed-state": "disarmed"})],
    "HA has a dead daemon": [
        set_row(HA_STATUS_PATH, "id", "lrm:pve2", status="old timestamp - dead?")
    ],
    "HA has a resource in error": [set_resource("qemu/400", hastate="error")],
    "HA has lost a node": [PVE3_OFFLINE],
    "HA has two nodes in maintenance": [
        set_resource(f"node/{node}", hastate="maintenance") for node in ("pve1", "pve2")
    ],
    "Ceph is not installed": [
        set_response("/cluster/ceph/status", None, 500, "binary not installed")
    ],
    "Ceph sends no health": [set_response("/cluster/ceph/status", {})],
    "ZFS is not in use": [],
    "ZFS pool details are missing": [HEALTHY_ZFS_POOLS, fail_request("/nodes/pve1/disks/zfs/tank")],
    "ZFS pools of one node are missing": [HEALTHY_ZFS_POOLS, fail_request("/nodes/pve2/disks/zfs")],
    "ZFS has a degraded pool": [use_health_recording("zfs", "one disk of the mirror is offline")],
    "replication is not in use": [],
    "replication status is missing": [
        *add_replication_job(),
        fail_request("/nodes/pve1/replication"),
    ],
    "replication has never run": add_replication_job(last_sync=0),
    "replication is overdue": add_replication_job(next_sync=NOW - DAY),
    "replication is failing": add_replication_job(error="dataset is busy"),
}


@pytest.mark.parametrize("case", CASES_WITHOUT_GOOD_NEWS)
def test_an_unused_unchecked_or_failing_feature_is_not_reported_as_healthy(monkeypatch, case):
    feature = case.split()[0]
    assert not fetch_good_news_lines(monkeypatch, feature, *CASES_WITHOUT_GOOD_NEWS[case])


def test_the_first_expiry_of_a_certificate_is_healthy_news_if_all_are_known(ask):
    def set_certificates(recorded):
        set_node_certificate("pve-root-ca.pem", 3000)(recorded)
        set_node_certificate(DEFAULT_CERT, 300)(recorded)

    everywhere = apply_to_all_nodes("certificates/info", set_certificates)
    line = "The first TLS certificate expires on 2027-10-13 at 19:03."
    assert line in ask(everywhere).data["good_news"]
    assert "certificate" not in ask(set_certificates).text
