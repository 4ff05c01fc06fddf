"""Test that degraded, damaged or full ZFS and LVM-thin pools are reported."""

import pytest

from tests.support.mcp_client import Patch
from tests.support.overrides import (
    Override,
    ensure_response,
    set_response,
    set_row,
    use_health_recording,
)
from tests.support.periods import replay_state
from tests.support.replay import Row
from tests.support.scenarios import Scenario, healthy_scenario, infrastructure_scenario
from tests.support.transcripts import assert_golden, run_scenario
from tests.support.zfs_layouts import POOLS, build_disk

THIN_POOLS_PATH = "/nodes/pve1/disks/lvmthin"
TANK_DETAILS_PATH = "/nodes/pve1/disks/zfs/tank"


def fill_thin_pool_metadata(recorded: Row) -> None:
    pool = next(
        entry for entry in recorded["before"][THIN_POOLS_PATH]["data"] if entry["lv"] == "vmdata"
    )
    pool["metadata_used"] = pool["metadata_size"]


def add_thin_pool_storage(recorded: Row) -> None:
    """Add a storage on the thin pool "vmdata", so that the storage rule also checks that pool."""
    pool = next(
        entry for entry in recorded["before"][THIN_POOLS_PATH]["data"] if entry["lv"] == "vmdata"
    )
    size = {"maxdisk": pool["lv_size"], "disk": pool["used"]}
    resource_row = {"type": "storage", "storage": "vmdata", "node": "pve1", "status": "available"}
    rows = recorded["before"]["/cluster/resources"]["data"]
    rows.append(resource_row | {"plugintype": "lvmthin", "content": "images"} | size)
    set_row("/storage", "storage", "vmdata", vgname="vmdata", thinpool="vmdata")(recorded)


def add_zfs_data_errors(recorded: Row) -> None:
    """Give the ZFS pool "tank" data errors, while all of its disks show no errors."""
    ensure_response(recorded, TANK_DETAILS_PATH)["data"]["errors"] = (
        "3 data errors, use '-v' for a list"
    )


def unplug_disk(recorded: Row) -> None:
    """Simulate that the only disk of the ZFS pool "backup" was unplugged during writes."""
    set_row("/nodes/pve1/disks/zfs", "name", "backup", health="SUSPENDED")(recorded)
    disk = {"name": "/dev/sde1", "leaf": 1, "state": "FAULTED", "read": 3, "write": 39.5}
    set_response(
        "/nodes/pve1/disks/zfs/backup",
        {
            "name": "backup",
            "state": "SUSPENDED",
            "status": "One or more devices are faulted in response to IO failures.",
            "action": "Make sure the affected devices are connected, then run 'zpool clear'.",
            "errors": "3 data errors, use '-v' for a list",
            "children": [disk],
        },
    )(recorded)


def add_spare_disk(state: str) -> Override:
    """Add a spare disk to the ZFS pool "tank". `state` is the disk's state in `zpool status`."""
    spare = {"name": "/dev/sdg1", "state": state, "leaf": 1, "lvl": 2, "msg": ""}
    group = {"name": "spares", "leaf": 0, "lvl": 1, "msg": "", "children": [spare]}
    return lambda recorded: ensure_response(recorded, TANK_DETAILS_PATH)["data"]["children"].append(
        group
    )


SCRUBBED_ZFS_POOLS, FULL_THIN_POOL = (
    use_health_recording("zfs", "healthy, scrubbed"),
    use_health_recording("lvmthin", "vmdata is full"),
)
PROBLEM_SCENARIOS = [
    *(
        infrastructure_scenario(state.removesuffix(" ("), use_health_recording("zfs", state))
        for state in (
            "one disk of the mirror is offline",
            "one disk of the mirror has lost data",
            "a pool of one disk has lost data (",
            "the disk is being replaced",
            "after a reboot",
        )
    ),
    infrastructure_scenario(
        "a pool has damaged files, but its disks look healthy",
        SCRUBBED_ZFS_POOLS,
        add_zfs_data_errors,
    ),
    infrastructure_scenario(
        "the only disk of a pool is unplugged", SCRUBBED_ZFS_POOLS, unplug_disk
    ),
    infrastructure_scenario("a hot spare is in use", SCRUBBED_ZFS_POOLS, add_spare_disk("INUSE")),
    healthy_scenario(
        "a listed storage is on a pool that has lost a disk",
        "list_storage",
        use_health_recording("zfs", "one disk of the mirror is offline"),
        set_row(
            "/nodes/pve1/storage", "storage", "tank", type="zfspool", active=1, content="images"
        ),
    ),
    healthy_scenario(
        "a pool has lost a disk, and the request for its details fails",
        "list_storage",
        use_health_recording("zfs", "one disk of the mirror is offline"),
        set_response(TANK_DETAILS_PATH, None, 500, "got timeout"),
        set_row(
            "/nodes/pve1/storage", "storage", "tank", type="zfspool", active=1, content="images"
        ),
    ),
    infrastructure_scenario(
        "the metadata of a thin pool is full", FULL_THIN_POOL, fill_thin_pool_metadata
    ),
    infrastructure_scenario(
        "the full thin pool is also a storage",
        FULL_THIN_POOL,
        fill_thin_pool_metadata,
        add_thin_pool_storage,
    ),
]
HEALTHY_SCENARIOS = [
    *(
        infrastructure_scenario("", SCRUBBED_ZFS_POOLS, use_health_recording("zfs", state))
        for state in ("healthy, never", "the disk is back", "replaced", "a scrub runs")
    ),
    infrastructure_scenario("", SCRUBBED_ZFS_POOLS, add_spare_disk("AVAIL")),
    *(
        infrastructure_scenario("", use_health_recording("lvmthin", state))
        for state in ("healthy", "vmdata is not active")
    ),
]


def test_pool_problems_are_reported(monkeypatch: Patch) -> None:
    assert_golden("health/pools", PROBLEM_SCENARIOS, monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS)
def test_a_healthy_pool_is_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert not run_scenario(scenario, monkeypatch)[0].data["attention"]


def test_a_missing_zfs_device_has_its_former_path(ask):
    device = {"name": "1589", "leaf": 1, "state": "UNAVAIL", "msg": "was /dev/sdd1/old"}
    pools = set_response("/nodes/pve1/disks/zfs", [{"name": "tank", "health": "DEGRADED"}])
    details = set_response("/nodes/pve1/disks/zfs/tank", {"children": [device]})
    assert "1589 (was /dev/sdd1/old) is UNAVAIL" in ask(pools, details).text


def test_an_online_pool_gets_no_verdict_beyond_what_it_reports(monkeypatch):
    def use_spare(recorded):
        spares = {"name": "spares", "children": [build_disk("HDD0003", "INUSE")]}
        recorded["before"][f"{POOLS}/tank"]["data"]["children"].append(spares)

    answer = replay_state(monkeypatch, "zfs/healthy", -1, use_spare, tool="list_infrastructure")
    assert 'WARNING: ZFS pool "tank" on pve is ONLINE, but reports: spare ' in answer.text
