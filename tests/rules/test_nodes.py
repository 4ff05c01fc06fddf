"""Test that problems with a node's services, boots, load, memory and networks are reported."""

import pytest

from tests.support.faults import PVE1_STATUS, PVE3_OFFLINE, STANDALONE, finished_task
from tests.support.mcp_client import Patch
from tests.support.overrides import Override, answer, health, resource, response_for, row
from tests.support.replay import Row
from tests.support.scenarios import NOW, Scenario, overview
from tests.support.tasks import storage
from tests.support.transcripts import assert_golden, assert_no_findings, play


def network(status: str, node: str = "pve1") -> Override:
    changes = {"type": "network", "network-type": "zone", "network": "evpn", "node": node}
    return resource(f"network/{node}/zone/evpn", status=status, **changes)


def stopped_service(name: str, **changes: str) -> Override:
    """Make a service on pve1 enabled but not running."""
    stopped = {"unit-state": "enabled", "active-state": "inactive", "state": "dead"}
    return row("/nodes/pve1/services", "service", name, **stopped | changes)


def stop_pvestatd(recorded: Row) -> None:
    """Stop pvestatd on pve3: /nodes then lists the node without a status or metrics."""
    nodes = response_for(recorded, "/nodes")
    nodes["data"] = [entry for entry in nodes["data"] if entry["node"] != "pve3"]
    nodes["data"].append({"id": "node/pve3", "node": "pve3", "type": "node", "status": "unknown"})


def load(*averages: str) -> Override:
    """Set the 1, 5 and 15 minute load averages of pve1, which has two cores."""
    return answer(PVE1_STATUS, {"loadavg": averages})


def zfs_arc(size: int | None) -> Override:
    """Set the size of pve1's ZFS ARC. Proxmox VE 8 does not report it."""
    arc = {} if size is None else {"arcsize": size}
    return answer("/nodes/pve1/rrddata?timeframe=hour", [{"time": NOW - 60} | arc, {"time": NOW}])


def healthy_pool(recorded: Row) -> None:
    row("/nodes/pve1/disks/zfs", "name", "rpool", health="ONLINE")(recorded)
    answer("/nodes/pve1/disks/zfs/rpool", {"errors": "No known data errors"})(recorded)


FULL_MEMORY = answer("/nodes/pve1/status", {"memory": {"used": 95 << 30, "total": 100 << 30}})
CHRONY_FAILED = row("/nodes/pve1/services", "service", "chrony", **{"active-state": "failed"})
PVE3_BOOTED = (
    row("/nodes", "node", "pve3", uptime=600),
    finished_task("startall", "", 9, "OK", "pve3"),
)
STARTALL_TASK = {"type": "startall", "node": "pve3", "id": "", "user": "root@pam", "status": "OK"}
SCENARIOS = {
    "services": [
        overview("pvestatd was killed", health("services", "cron was stopped")),
        overview("pvestatd fails to start", health("services", "pvestatd fails")),
        overview("pvestatd stopped five minutes ago", stop_pvestatd),
        overview(
            "pvescheduler and pvestatd were stopped",
            *(health("pvestatd-stopped"), answer("/cluster/tasks", []), STANDALONE, storage("nas")),
        ),
        overview("the scheduler was stopped", stopped_service("pvescheduler")),
    ],
    "boots": [
        overview("pve3 was reset", *PVE3_BOOTED),
        overview(
            "pve3 was reset after a user's bulk shutdown",
            *(*PVE3_BOOTED, finished_task("stopall", "", 12, "OK", "pve3")),
            row("/cluster/tasks", "type", "stopall", user="ops@pve"),
        ),
        overview(
            "pve3 was rebooted",
            *PVE3_BOOTED,
            finished_task("stopall", "", 12, "broken pipe", "pve3"),
        ),
        overview(
            "pve3 was rebooted, and a user ran a bulk start during the boot",
            row("/nodes", "node", "pve3", uptime=600),
            finished_task("stopall", "", 12, "broken pipe", "pve3"),
            row(
                "/cluster/tasks",
                "upid",
                "1",
                **STARTALL_TASK,
                starttime=NOW - 580,
                endtime=NOW - 60,
            ),
            finished_task("startall", "", 8, "OK", "pve3"),
        ),
        overview(
            "pve3 was shut down",
            finished_task("stopall", "", 12, "broken pipe", "pve3"),
            PVE3_OFFLINE,
        ),
        overview("pve3 is being shut down", finished_task("stopall", "", 1, "RUNNING", "pve3")),
    ],
    "load": [
        overview("the load has been high for 15 minutes", load("9.20", "4.10", "4.10")),
    ],
    "memory": [
        overview(
            "memory is full even without the ZFS cache", FULL_MEMORY, healthy_pool, zfs_arc(1 << 30)
        ),
        overview(
            "memory is full, and Proxmox VE 8 does not report the ZFS cache",
            FULL_MEMORY,
            zfs_arc(None),
        ),
    ],
    "networks": [
        overview("a zone has an error", network("error")),
        overview("a zone change has not been applied", network("pending")),
        overview(
            "a zone had an error when its node went offline", PVE3_OFFLINE, network("error", "pve3")
        ),
    ],
}
HEALTHY_SCENARIOS = [
    overview(
        "services, certificates, packages and users of a real node",
        health("services", "as found"),
        health("certificates", "the certificates that Proxmox made"),
        health("updates", "healthy"),
        health("users", "all users"),
    ),
    overview("services: a service that is disabled has failed", CHRONY_FAILED),
    overview(
        "services: Proxmox VE 8: no mail",
        stopped_service("postfix", **{"unit-state": "enabled-runtime"}),
    ),
    overview(
        "services: enabled and not meant to run",
        stopped_service("postfix", state="success"),
        stopped_service("chrony"),
        stopped_service("systemd-timesyncd", **{"active-state": "active"}, state="running"),
    ),
    overview("load: a peak", load("9.20", "7.10", "4.00")),
    overview("load: back to normal", load("0.70", "4.10", "9.20")),
    overview("memory: full of ZFS's cache", FULL_MEMORY, healthy_pool, zfs_arc(50 << 30)),
    overview("networks: available", network("available")),
]


@pytest.mark.parametrize("name", SCENARIOS)
def test_node_problems_are_reported(monkeypatch: Patch, name: str) -> None:
    assert_golden(f"health/{name}", SCENARIOS[name], monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_harmless_conditions_are_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert_no_findings(scenario, monkeypatch)


def test_disabled_corosync_is_reported_only_on_a_cluster_node(monkeypatch: Patch) -> None:
    disabled = stopped_service("corosync", **{"unit-state": "disabled"})
    (finding,) = play(overview("", disabled), monkeypatch)[0].data["attention"]
    assert finding.startswith("WARNING: Service corosync is disabled on pve1.")
    assert not play(overview("", disabled, STANDALONE), monkeypatch)[0].data["attention"]


def test_an_unreachable_cluster_member_is_not_counted_as_offline(monkeypatch: Patch) -> None:
    timeout = answer("/nodes/pve2/status", None, 595, "Connection timed out")
    data = play(overview("", timeout), monkeypatch)[0].data
    assert "3 of 3 nodes online (1 not responding)" in data["summary"]
    assert "Node pve2 is online in the cluster" in data["attention"][0]
    assert "requests for pve2 to 10.99.0.2." in data["attention"][0]


def test_a_node_that_corosync_has_lost_is_not_counted_as_online(monkeypatch: Patch) -> None:
    timeout = answer("/nodes/pve2/status", None, 595, "Connection timed out")
    lost = row("/cluster/status", "name", "pve2", online=0)
    data = play(overview("", timeout, lost), monkeypatch)[0].data
    assert "2 of 3 nodes online," in data["summary"]
    assert "10.99.0.2" not in data["attention"][0]
