"""Test that list_storage reports storage status and disks."""

from collections.abc import Iterable

import pytest

from src.cluster.disks.disks import parse_disk
from src.cluster.storage.storages import NODE_STORAGE
from src.diagnostics.explanations.storages import fetch_storage_problems
from src.transport.endpoints import RESOURCES
from src.transport.reader import ClusterReader
from tests.support.cluster import Cluster, build_stub_reader
from tests.support.disks import ONE_DISK, build_ssd_row, set_disk_list, set_smart_attributes
from tests.support.mcp_client import Call, Patch
from tests.support.overrides import Override, set_response, set_row, use_health_recording
from tests.support.replay import Row, load_recording
from tests.support.scenarios import build_scenarios_by_recording, healthy_scenario
from tests.support.transcripts import assert_golden, run_scenario

TOOL = "list_storage"
SCENARIOS = build_scenarios_by_recording(TOOL, "daemon-hung", "9.2/lists-none", "9.2/node-dies")
SCENARIOS["9.2/node-dies"] = SCENARIOS["9.2/node-dies"][:2]
SMART_RESULTS = (
    {"health": "OK"},
    {"health": "SMART Disabled"},
    {"health": "UNKNOWN!"},
    {"health": "Warning - background self-test failed [asc=b, ascq=3]"},
    {"health": "Hardware impending failure general hard drive failure [asc=5d, ascq=10]"},
)
SSDS_WITH_INVERTED_WEAROUT = (
    {"model": "WDC_WDS100T1R0A-68A4W0", "wearout": 1},
    {"model": "WD Blue SA510 2.5 1000GB", "wearout": 40},
    {"model": "SanDisk SDSSDH3 1T00", "wearout": 95},
    {"model": "WDC WDS240G2G0A-00JH30", "wearout": 100},
    {"model": "WDC WDS100T2B0C-00PXH0", "wearout": 99, "type": "nvme"},
)


def set_five_ssds(changes: Iterable[Row]) -> Override:
    """Give pve1 five SSDs. `changes` has one dict per SSD, which overrides the healthy defaults."""
    disk = {"type": "ssd", "size": 1 << 40, "health": "PASSED", "wearout": 98}
    names = [{"devpath": f"/dev/sd{letter}", "serial": f"SSD-{letter}"} for letter in "abcde"]
    rows = [disk | name | change for name, change in zip(names, changes, strict=True)]
    return set_response("/nodes/pve1/disks/list", rows)


HDD_PARTITION_PATH = "/dev/disk/by-id/ata-EXAMPLE-HDD-2T_HDD0001-part3"  # as the installer names it
NFS_STORAGE_FIELDS = {"type": "nfs", "content": "images", "shared": 1}
SCENARIOS["9.2/lists"] = [
    healthy_scenario(
        "the request for /cluster/resources fails",
        TOOL,
        set_response("/cluster/resources", None, 500),
    ),
    healthy_scenario(
        "one storage is disabled on pve1, and another is inactive there",
        TOOL,
        set_row("/nodes/pve1/storage", "storage", "local", enabled=0, active=0),
        set_row("/nodes/pve1/storage", "storage", "nfs", **NFS_STORAGE_FIELDS, active=0),
        set_row(
            "/nodes/pve2/storage", "storage", "nfs", **NFS_STORAGE_FIELDS, active=1, total=4 << 40
        ),
    ),
    healthy_scenario(
        "the disks are healthy", TOOL, use_health_recording("disks", "healthy (all real")
    ),
    healthy_scenario(
        "two disks are failing, and one is worn out",
        TOOL,
        use_health_recording("disks", "played"),
        use_health_recording("lvmthin", "healthy, empty"),
        set_row("/nodes/pve1/disks/zfs", "name", "rpool", health="ONLINE"),
        set_response(
            "/nodes/pve1/disks/zfs/rpool",
            {"children": [{"name": HDD_PARTITION_PATH, "leaf": 1, "state": "ONLINE"}]},
        ),
    ),
    healthy_scenario(
        "SMART results of SAS disks, and disks without SMART data",
        TOOL,
        set_five_ssds(SMART_RESULTS),
    ),
    healthy_scenario(
        "SSDs with an inverted wear value: new, used, worn out and unreported",
        TOOL,
        set_five_ssds(SSDS_WITH_INVERTED_WEAROUT),
    ),
]


@pytest.mark.parametrize("name", SCENARIOS)
def test_storages_and_disks_are_listed_with_their_state(monkeypatch: Patch, name: str) -> None:
    assert_golden(f"{TOOL}/{name}", SCENARIOS[name], monkeypatch)


@pytest.mark.parametrize(
    ("model", "worn"),
    [
        ("SanDisk SDSSDX240GG25", 0.03),
        ("SanDisk_SDSSDX120GG25", 0.03),
        ("WDC  WDS500G2B0A-00SM50", 0.97),
        ("SanDisk SSD PLUS 1000GB", 0.97),
    ],
)
def test_wear_is_inverted_only_for_the_models_known_to_need_it(model: str, worn: float) -> None:
    assert parse_disk("pve1", {"type": "ssd", "model": model, "wearout": 97}).worn == worn


def test_the_fullest_storage_comes_first(monkeypatch: Patch) -> None:
    full = {"type": "dir", "content": "images", "active": 1, "used": 8 << 30, "total": 10 << 30}
    tank = set_row("/nodes/pve3/storage", "storage", "tank", **full)
    result, _ = run_scenario(healthy_scenario("", TOOL, tank), monkeypatch)
    assert result.data["storages"][0]["storage"] == "tank"


@pytest.mark.parametrize(
    ("overrides", "problems"),
    [
        ([set_smart_attributes(Current_Pending_Sector="8")], ["8 pending sectors"]),
        ([set_smart_attributes(Pending_Sector_Count="16")], ["16 pending sectors"]),
        ([set_smart_attributes(Current_Pending_Sector="0")], []),
        ([set_response("/nodes/pve1/disks/smart?disk=/dev/sda", {"health": "UNKNOWN"})], None),
        ([set_response("/nodes/pve1/disks/smart?disk=/dev/sda", None, 500)], None),
    ],
    ids=["pending sectors", "Intel", "healthy", "smartctl fails", "unreadable"],
)
def test_a_disk_that_passes_smart_has_its_serial_number_and_any_bad_sectors(
    monkeypatch: Patch, overrides: list[Override], problems: list[str] | None
) -> None:
    result, _ = run_scenario(healthy_scenario("", TOOL, ONE_DISK, *overrides), monkeypatch)
    (disk,) = (disk for disk in result.data["disks"] if disk["serial"] == "SSD1")
    assert (disk["health"], disk["smart_problems"]) == ("PASSED", problems)
    assert "serial SSD1" in result.text


def test_many_problems_are_all_shown_and_do_not_displace_the_storages(monkeypatch: Patch) -> None:
    rows = [
        {"storage": f"tank{n}", "type": "lvmthin", "active": 1, "used": n << 40, "total": n << 40}
        for n in range(1, 61)
    ]
    scenario = healthy_scenario("", TOOL, set_response("/nodes/pve1/storage", rows))
    result, _ = run_scenario(scenario, monkeypatch)
    for form in (result.text, "\n".join(result.data["notes"])):
        assert form.count("is 100% full") == 60
    assert result.data["not_shown"] == 0


def test_a_second_call_of_list_storage_does_not_query_the_disks_again(
    call: Call, sample_cluster: Cluster
) -> None:
    """To list the disks, Proxmox runs SMART queries, which wake sleeping disks."""
    call(TOOL)
    call(TOOL)
    requests = [path for _, path in sample_cluster.sent if path.endswith("/disks/list")]
    assert len(requests) == len(set(requests)) == 2  # pve3 is offline


def build_recorded_reader(name: str) -> ClusterReader:
    """Return a ClusterReader that serves the responses of a recorded two-node cluster."""
    responses = {
        answer["path"].strip("/"): answer["data"] for answer in load_recording(name)["answers"]
    }
    return build_stub_reader({node: {"status": "online"} for node in ("pve1", "pve2")}, responses)


def test_a_storage_whose_server_is_down_is_inactive_on_each_node() -> None:
    reader = build_recorded_reader("health/nas-off")
    expected = {("pve1", "nas"): "not active", ("pve2", "nas"): "not active"}
    expected["pve2", "tiny"] = "not enabled on this node"
    assert fetch_storage_problems(reader, set(expected), NODE_STORAGE) == expected
    for resource_row in reader.fetch_list(RESOURCES):
        # Proxmox reports this for five minutes after the outage
        resource_row["status"] = "available"
    assert fetch_storage_problems(reader, set(expected), NODE_STORAGE) == expected
    assert fetch_storage_problems(reader, set(), NODE_STORAGE) == {}


def test_the_row_of_a_healthy_disk_has_its_serial_number_if_that_is_known(ask):
    disks = set_disk_list(build_ssd_row("/dev/sda", "SSD1"), build_ssd_row("/dev/sdb", "unknown"))
    text = ask(disks, tool="list_storage").text
    assert "/dev/sda on pve1: ssd, serial SSD1, 1.0 TiB, SMART PASSED" in text
    assert "/dev/sdb on pve1: ssd, 1.0 TiB, SMART PASSED" in text
