"""Test that failing disks and SAN LUNs are reported."""

from typing import Any

import pytest

from src.transport.api import Api
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.disks import (
    ONE_DISK,
    SMART_PATH,
    build_ssd_row,
    set_disk_list,
    set_smart_attributes,
    set_smart_data,
)
from tests.support.faults import PVE3_OFFLINE, delay_response
from tests.support.mcp_client import Patch, call_tool
from tests.support.overrides import (
    Override,
    set_response,
    set_row,
    set_vm_disks,
    use_health_recording,
)
from tests.support.replay import Row, load_recording
from tests.support.scenarios import (
    Scenario,
    healthy_recording,
    healthy_scenario,
    infrastructure_scenario,
)
from tests.support.transcripts import assert_golden, diff_from_baseline, run_scenario

HOUR = 3600
SAN_STATUS_PATH = "/cluster/san/status"
DISK_LIST_PATH = "/nodes/pve1/disks/list"
MULTIPATHD_HUNG = {"state": "unavailable", "error": "multipathd is not running or does not respond"}
NO_MULTIPATH = {"state": "unavailable", "error": "multipath-tools is not installed"}
LUN_STATES = ("failed", "degraded", "degraded", "degraded", "optimal")  # by number of active paths
UNKNOWN_LUN = {"wwid": "3600a098000f2", "nodes": {"pve2": {"state": "unknown"}}}
MISSING_LUN = {"wwid": "3600a098000f2", "nodes": {"pve2": {"state": "missing"}}}
HEALTHY_MULTIPATH_STATES = {node: {"state": "ok", "time": 1} for node in ("pve1", "pve2", "pve3")}


def set_san_status(*rows: Row, **nodes: Row) -> Override:
    """Make the SAN status endpoint return the given LUN rows.

    A keyword argument sets the multipath state of one node. The default state is "ok".
    """
    return set_response(
        SAN_STATUS_PATH, {"nodes": HEALTHY_MULTIPATH_STATES | nodes, "luns": list(rows)}
    )


def build_lun_row(**active: int) -> Row:
    """Return the row of a LUN that should have four paths on each node.

    A keyword argument sets the number of active paths on one node. Example: pve1=3.
    """
    paths = {
        node: {"state": LUN_STATES[n], "paths-active": n, "paths-expected": 4, "paths-total": n}
        for node, n in (dict.fromkeys(HEALTHY_MULTIPATH_STATES, 4) | active).items()
    }
    fields = {"wwid": "3600a098000f1", "name": "mpatha", "used-by-storage": "san"}
    return fields | {"nodes": paths}


def use_recorded_disk_list(state: str) -> Override:
    """Serve a recorded disk list for pve1 immediately, ignoring the recorded response time."""

    def override(recorded: Row) -> None:
        use_health_recording("disks", state)(recorded)
        recorded["before"][DISK_LIST_PATH]["seconds"] = 0

    return override


def make_disk_list_hang(recorded: Row) -> None:
    """Make the request for pve1's disk list hang, which happens when smartctl hangs."""
    recorded["before"][DISK_LIST_PATH] = {"status": 200, "hangs": True}


def set_nvme_media_errors(recorded: Row) -> None:
    """Give /dev/sda the recorded SMART text of a healthy NVMe disk, but with media errors."""
    responses = load_recording("health/disks")["answers"]
    data = next(row["data"] for row in responses if row["query"].get("disk") == "/dev/nvme0n1")
    text = data["text"].replace("Integrity Errors:    0", "Integrity Errors:    1,204")
    set_smart_data("/dev/sda", data | {"text": text})(recorded)


def set_nvme_warning(bits: str, *reasons: str) -> Override:
    """Give /dev/nvme0n1 a critical warning, with the reasons that smartctl prints for its bits."""
    text = "".join(f"- {reason}\n" for reason in reasons)
    text += f"\nSMART/Health Information (NVMe Log 0x02)\nCritical Warning: {bits:>22}\n"
    return set_smart_data("/dev/nvme0n1", {"health": "FAILED!", "type": "text", "text": text})


TEMPERATURE_REASON = "temperature is above or below threshold"
FAILED_NVME = set_disk_list(build_ssd_row("/dev/nvme0n1", "NVME1", type="nvme", health="FAILED!"))
STORAGES = set_response(
    "/storage",
    [
        {"storage": "fast", "type": "lvmthin", "vgname": "vmdata", "thinpool": "vmdata"},
        {"storage": "fast2", "type": "lvm", "vgname": "vmdata", "nodes": "pve2"},
        {"storage": "local-zfs", "type": "zfspool", "pool": "rpool/data"},
        {"storage": "local", "type": "dir", "path": "/var/lib/vz"},
    ],
)
HDD_PARTITION_PATH = "/dev/disk/by-id/ata-EXAMPLE-HDD-2T_HDD0001-part3"  # as the installer names it
ZFS_PARTITION_ROW = {"name": HDD_PARTITION_PATH, "leaf": 1, "state": "ONLINE"}
FAILING_DISKS = (
    use_recorded_disk_list("played"),
    use_health_recording("lvmthin", "healthy, empty"),
    set_row("/nodes/pve1/disks/zfs", "name", "rpool", health="ONLINE"),
    set_response("/nodes/pve1/disks/zfs/rpool", {"children": [ZFS_PARTITION_ROW]}),
    STORAGES,
    set_vm_disks("qemu/100", "fast"),
    set_vm_disks("qemu/103", "local-zfs", "fast"),
    set_vm_disks("qemu/112", "local"),
)
SCENARIOS = {
    "multipath": [
        infrastructure_scenario(
            "some paths are lost", set_san_status(build_lun_row(pve1=3, pve2=2))
        ),
        infrastructure_scenario(
            "all paths are lost", set_san_status(build_lun_row(pve1=0, pve2=0, pve3=0))
        ),
        infrastructure_scenario(
            "multipathd does not respond on a node",
            set_san_status(UNKNOWN_LUN, pve2=MULTIPATHD_HUNG),
        ),
        infrastructure_scenario(
            "a LUN has no multipath map on a node", set_san_status(MISSING_LUN)
        ),
        infrastructure_scenario(
            "the token lacks Sys.Audit",
            set_response(SAN_STATUS_PATH, None, 403, "Permission check failed (/, Sys.Audit)"),
        ),
    ],
    "disks": [
        infrastructure_scenario("two disks are failing, and one is worn out", *FAILING_DISKS),
        healthy_scenario(
            "the same disks in the list of pve1's machines",
            "list_machines",
            *FAILING_DISKS,
            node="pve1",
        ),
        infrastructure_scenario(
            "the disks hold too many machines to name",
            *FAILING_DISKS,
            *(
                set_response(f"/nodes/pve1/{guest}/config{query}", {"mp0": "fast:disk,size=1G"})
                for guest in (*(f"qemu/{n}" for n in (*range(100, 109), 112)), "lxc/200")
                for query in ("", "?current=1")
            ),
        ),
        infrastructure_scenario(
            "a disk with two paths is beyond its rated life",
            set_disk_list(
                *(
                    build_ssd_row(f"/dev/sd{letter}", "SSD1", wwn="0x5000c500a1b2c3d4", wearout=-4)
                    for letter in "ab"
                )
            ),
        ),
        infrastructure_scenario(
            "a disk hangs on pve1, and a disk is failing on pve2",
            make_disk_list_hang,
            set_disk_list(
                build_ssd_row("/dev/sda", "SSD2", health="FAILED!", osdid=7), node="pve2"
            ),
        ),
    ],
    "smart": [
        infrastructure_scenario(
            "the recorded SMART attributes",
            use_recorded_disk_list("played"),
            use_health_recording("disks", "nvme0n1 reports"),
            *(
                set_smart_data(row["query"]["disk"], row["data"])
                for row in load_recording("health/disks")["answers"]
                if row["state"] == "the same" and list(row["query"]) == ["disk"]
            ),
        ),
        healthy_scenario(
            "an uncorrectable sector",
            "list_storage",
            ONE_DISK,
            set_smart_attributes(Offline_Uncorrectable="1", Reallocated_Sector_Ct="200 (0 8)"),
        ),
        infrastructure_scenario("NVMe media errors", ONE_DISK, set_nvme_media_errors),
        infrastructure_scenario(
            "an NVMe disk is too hot", FAILED_NVME, set_nvme_warning("0x02", TEMPERATURE_REASON)
        ),
        infrastructure_scenario(
            "an NVMe disk is too hot, and has become read-only",
            FAILED_NVME,
            set_nvme_warning("0x0a", TEMPERATURE_REASON, "media has been placed in read only mode"),
        ),
        infrastructure_scenario(
            "an NVMe disk has failed, and smartctl cannot read why",
            FAILED_NVME,
            set_smart_data("/dev/nvme0n1", {"health": "UNKNOWN"}),
        ),
        infrastructure_scenario(
            "the query of one disk hangs",
            set_disk_list(build_ssd_row("/dev/sda", "SSD1"), build_ssd_row("/dev/sdb", "SSD2")),
            set_smart_attributes(Current_Pending_Sector="8"),
            delay_response(f"{SMART_PATH}?disk=/dev/sdb", 60),
        ),
        healthy_scenario(
            "the query fails",
            "list_storage",
            ONE_DISK,
            set_response(f"{SMART_PATH}?disk=/dev/sda", None, 596, "Connection timed out"),
        ),
    ],
}
HEALTHY_SCENARIOS = [
    infrastructure_scenario(
        "a few reallocated sectors, and vendors' own raw values",
        ONE_DISK,
        set_smart_attributes(
            Reallocated_Sector_Ct="8",
            Current_Pending_ECC_Cnt="1",
            Offline_Uncorrectable="8589934592",
            Raw_Read_Error_Rate="117424376",
        ),
    ),
    infrastructure_scenario("a LUN has all its paths", set_san_status(build_lun_row())),
    infrastructure_scenario(
        "a node without LUNs lacks multipath-tools",
        set_san_status(build_lun_row(), pve2=NO_MULTIPATH),
    ),
    infrastructure_scenario(
        "an older Proxmox VE has no SAN endpoint",
        set_response(SAN_STATUS_PATH, None, 501, "not implemented"),
    ),
    infrastructure_scenario(
        "healthy disks",
        use_recorded_disk_list("healthy (all real"),
        set_row(DISK_LIST_PATH, "devpath", "/dev/vda", health="PASSED"),  # virtio has no SMART
    ),
]


@pytest.mark.parametrize("name", SCENARIOS)
def test_disk_and_multipath_problems_are_reported(monkeypatch: Patch, name: str) -> None:
    assert_golden(f"health/{name}", SCENARIOS[name], monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_healthy_disks_and_luns_are_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert not diff_from_baseline(scenario, monkeypatch)


@pytest.mark.parametrize(
    "overrides", [(), (make_disk_list_hang,)], ids=["disks respond", "one hangs"]
)
def test_list_infrastructure_wakes_disks_at_most_once_in_six_hours(
    monkeypatch: Patch, overrides: tuple[Override, ...]
) -> None:
    """This also holds if list_storage refreshes the shared disk cache in between."""
    waking_tools: list[str] = []
    tool, get = "list_infrastructure", Api._request

    def record_disk_requests(self: Api, method: str, path: str) -> Any:
        waking_tools.extend([tool] if f"/{path}" == DISK_LIST_PATH else [])
        return get(self, method, path)

    monkeypatch.setattr(Api, "_request", record_disk_requests)
    _, replay = run_scenario(infrastructure_scenario("", *overrides), monkeypatch)
    for half_hours in range(1, 12):
        replay.clock.now = half_hours * HOUR / 2
        tool = "list_storage" if half_hours % 4 == 0 else "list_infrastructure"
        call_tool(tool)
    assert waking_tools == ["list_infrastructure", "list_storage", "list_storage"]


@pytest.mark.parametrize("sectors", ["8", "0"])
def test_the_gap_says_if_an_old_disk_list_is_shown(monkeypatch: Patch, sectors: str) -> None:
    disks = ONE_DISK, set_smart_attributes(Current_Pending_Sector=sectors)
    cluster = ChangingCluster(healthy_recording(*disks))
    cluster.start(monkeypatch)
    client = new_client()
    assert "figures shown" not in " ".join(client.get_all_storage().notes)
    cluster.change_to(healthy_recording(*disks, delay_response(DISK_LIST_PATH, 20)))
    for days, age in ((1, "24 h"), (30, "29 days")):  # the late response of day 1 has arrived
        cluster.clock.now = days * 24 * HOUR
        result = client.get_all_storage()
        (gap,) = (note for note in result.notes if note.startswith("Not checked: disk health"))
        assert (f"any figures shown are {age} old" in gap) is bool(result.disks) is (sectors == "8")


def test_smart_attributes_are_read_only_after_a_new_disk_list(monkeypatch: Patch) -> None:
    """A result that is too late for one call serves the next, without waking the disk again."""
    slow = delay_response(f"{SMART_PATH}?disk=/dev/sda", 5)
    pending = set_smart_attributes(Current_Pending_Sector="8")
    cluster = ChangingCluster(healthy_recording(ONE_DISK, pending, slow))
    cluster.start(monkeypatch)
    client = new_client()
    assert not client.get_overview().attention
    for hours, queries in ((1, 1), (5, 1), (7, 2)):
        cluster.clock.now = hours * HOUR
        if queries == 2:
            cluster.change_to(healthy_recording(ONE_DISK, pending))
        assert "8 pending sectors" in client.get_overview().attention[0]
        assert len(cluster.requests_to(SMART_PATH)) == queries
        assert len(cluster.requests_to(DISK_LIST_PATH)) == queries


@pytest.mark.parametrize("is_listed_offline", [False, True])
def test_the_failure_of_a_dying_node_does_not_hide_its_disk_health(monkeypatch, is_listed_offline):
    dying = [
        set_response(f"/nodes/pve3/{path}", None, 596, "Connection timed out")
        for path in ("disks/list", "disks/zfs", "status")
    ]
    cluster = ChangingCluster(healthy_recording())
    cluster.start(monkeypatch)
    client = new_client()
    client.get_all_machines()
    cluster.clock.sleep(7 * HOUR)
    cluster.change_to(healthy_recording(*dying, *[PVE3_OFFLINE] * is_listed_offline))
    client.get_overview()
    cluster.clock.sleep(60)
    disk = {"devpath": "/dev/sda", "health": "FAILED!"}
    cluster.change_to(healthy_recording(set_response("/nodes/pve3/disks/list", [disk])))
    assert "Disk /dev/sda on pve3" in client.get_overview().attention[0]


@pytest.mark.parametrize(
    ("attributes", "problems"),
    [
        ({"Uncorrectable_Error_Cnt": "2886"}, ["2,886 uncorrectable errors"]),
        ({"Uncorrectable_Error_Cnt": "0"}, []),
        ({"Reported_Uncorrect": "2886"}, []),
    ],
)
def test_the_uncorrectable_errors_of_an_ssd_are_a_warning(ask, attributes, problems):
    smart = set_smart_attributes(Reallocated_Sector_Ct="22", **attributes)
    answer = ask(ONE_DISK, smart, tool="list_storage")
    assert answer.data["disks"][0]["smart_problems"] == problems
    assert ("WARNING: Disk /dev/sda" in answer.text) is bool(problems)


def test_disks_in_use_without_a_smart_status_are_listed_as_not_checked(ask):
    hidden = [build_ssd_row(f"/dev/sd{letter}", letter, health="UNKNOWN") for letter in "ab"]
    unused = build_ssd_row("/dev/sdc", "c", health="UNKNOWN", used=None)
    state = (
        set_disk_list(*hidden, unused, build_ssd_row("/dev/sdd", "d")),
        set_disk_list(hidden[0], node="pve2"),
    )
    overview = ask(*state).data
    assert not overview["attention"]
    (gap,) = (line for line in overview["not_seen"] if "SMART" in line)
    assert gap.startswith("health of /dev/sda, /dev/sdb on pve1, /dev/sda on pve2: Proxmox cannot")
    assert "SMART" not in ask(*state, tool="list_machines", name="100").text


def test_the_errors_of_a_worn_disk_come_before_its_wear(ask):
    worn = set_disk_list(build_ssd_row("/dev/sda", "SSD1", wearout=6))
    (problem,) = ask(worn, set_nvme_media_errors).data["attention"]
    assert "on pve1 has 1,204 media errors and has used 94% of its rated life. " in problem


def test_a_finding_from_an_old_list_identifies_its_disk_and_gives_its_age(monkeypatch):
    worn, new = build_ssd_row("/dev/sda", "OLD1", wearout=3), build_ssd_row("/dev/sda", "NEW1")
    cluster = ChangingCluster(healthy_recording(set_disk_list(worn)))
    cluster.start(monkeypatch)
    client = new_client()
    (problem,) = client.get_overview().attention
    assert "97% of its rated life. Its serial number is OLD1." in problem
    assert "reading" not in problem
    cluster.change_to(healthy_recording(set_disk_list(new)))
    cluster.clock.sleep(1200)
    assert client.get_overview().attention == [
        f"{problem} This reading is 20 min old, and list_storage reads it anew."
    ]
    assert len(cluster.requests_to("/nodes/pve1/disks/list")) == 1
    client.get_all_storage()
    assert client.get_overview().attention == []
