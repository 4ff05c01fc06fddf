"""Test the forecast of when a storage will be full, and the list of machines that use its space."""

from itertools import pairwise

import pytest

from src.cluster.forecast.growth import find_own_growth
from src.cluster.storage.history import History, Measurement, parse_history
from src.models import Storage
from tests.support.mcp_client import Patch
from tests.support.overrides import (
    Override,
    set_resource,
    set_response,
    set_row,
    use_health_recording,
)
from tests.support.replay import Row
from tests.support.scenarios import healthy_scenario, infrastructure_scenario
from tests.support.transcripts import assert_golden, run_scenario

DAY, GIB = 86_400, 1 << 30
WEEK_OF_GROWTH = use_health_recording("storage-history", "a week")
NAS_STORAGE_FIELDS = {"type": "nfs", "content": "images", "shared": 1, "enabled": 1}
PBS_STORAGE_FIELDS = {
    "type": "pbs",
    "content": "backup",
    "active": 1,
    "total": 4 << 40,
    "used": 15 << 38,
}
TANK_STORAGE_FIELDS = {"node": "pve1", "plugintype": "zfspool", "content": "images,rootdir,backup"}


def add_tank_storage(percent: int) -> Override:
    """Add the storage "tank" to pve1, filled to `percent`. WEEK_OF_GROWTH has its RRD data."""
    total = 2000398934016
    used = total * percent // 100

    def override(recorded: Row) -> None:
        cluster_row = {"type": "storage", "storage": "tank", "status": "available", "shared": 0}
        cluster_row |= TANK_STORAGE_FIELDS | {"maxdisk": total, "disk": used}
        set_resource("storage/pve1/tank", **cluster_row)(recorded)
        node_row = {
            "type": "zfspool",
            "content": TANK_STORAGE_FIELDS["content"],
            "enabled": 1,
            "active": 1,
        }
        node_row |= {"total": total, "used": used, "avail": total - used}
        set_row("/nodes/pve1/storage", "storage", "tank", **node_row)(recorded)

    return override


def add_disks_on_tank(*sizes: str) -> Override:
    """Give VMs 100, 112 and 101 disks on the storage "tank".

    `sizes` are the disk sizes of VMs 100 and 112. Both VMs have a second disk on another storage.
    VM 101 is stopped, and has an unused disk and a snapshot.
    """

    def override(recorded: Row) -> None:
        for vm_id, size in zip((100, 112), sizes, strict=True):
            config = {"scsi0": f"tank:vm-{vm_id}-disk-0,size={size}", "scsi1": "local:9/a,size=9T"}
            set_response(f"/nodes/pve1/qemu/{vm_id}/config?current=1", config)(recorded)
        old = {"virtio0": "tank:vm-101-disk-0,size=300G", "parent": "before-update"}
        old |= {"unused0": "tank:vm-101-disk-1"}
        set_response("/nodes/pve1/qemu/101/config", old)(recorded)

    return override


def add_full_storages(recorded: Row) -> None:
    """Add twelve full storages to pve1, each on its own disk."""
    for n in range(12):
        node_row = {
            "type": "dir",
            "content": "backup",
            "active": 1,
            "total": 100 + n,
            "used": 99 + n,
        }
        set_row("/nodes/pve1/storage", "storage", f"usb{n}", **node_row)(recorded)


SCENARIOS = [
    healthy_scenario(
        "only one storage is filling up", "list_storage", WEEK_OF_GROWTH, add_tank_storage(60)
    ),
    infrastructure_scenario("a storage is filling up", WEEK_OF_GROWTH, add_tank_storage(60)),
    infrastructure_scenario(
        "a storage is nearly full",
        WEEK_OF_GROWTH,
        add_tank_storage(91),
        add_disks_on_tank("500G", "2T"),
    ),
    healthy_scenario(
        "the same state in list_storage",
        "list_storage",
        WEEK_OF_GROWTH,
        add_tank_storage(91),
        add_disks_on_tank("500G", "2T"),
    ),
    infrastructure_scenario(
        "a storage is 99% full",
        WEEK_OF_GROWTH,
        add_tank_storage(99),
        add_disks_on_tank("500G", "2T"),
    ),
    infrastructure_scenario(
        "the storage with the most free space is inactive on this node",
        WEEK_OF_GROWTH,
        add_tank_storage(99),
        add_disks_on_tank("500G", "2T"),
        set_row("/nodes/pve1/storage", "storage", "nas", **NAS_STORAGE_FIELDS, active=0),
        set_row(
            "/nodes/pve2/storage",
            "storage",
            "nas",
            **NAS_STORAGE_FIELDS,
            active=1,
            total=9 << 40,
            avail=8 << 40,
        ),
    ),
    healthy_scenario("twelve storages are full", "list_storage", add_full_storages),
    healthy_scenario(
        "a Proxmox Backup Server is nearly full",
        "list_storage",
        set_row("/nodes/pve1/storage", "storage", "pbs", **NAS_STORAGE_FIELDS | PBS_STORAGE_FIELDS),
    ),
]


def test_storage_growth_and_its_main_consumers_are_reported(monkeypatch: Patch) -> None:
    assert_golden("growth", SCENARIOS, monkeypatch)


def build_usage_history(*days: float, rows: int = 48) -> list[Row]:
    """Return RRD data for a 100 GiB storage, given the GiB used at the end of each day."""
    used = [
        before + (after - before) * part / rows
        for before, after in pairwise(days)
        for part in range(rows)
    ]
    step = DAY // rows
    return [
        {"time": n * step, "used": gib * GIB, "total": 100 * GIB} for n, gib in enumerate(used, 1)
    ]


def forecast_days_left(history: History, free: float) -> int | None:
    storage = Storage(storage="tank", type="dir", nodes=["pve1"])
    current = Measurement(7 * DAY, 100 * GIB, 100 * GIB - free)
    growth = find_own_growth(storage, history, [], current)
    return growth.days if growth else None


@pytest.mark.parametrize("rows", [48, 8])  # rows per day in Proxmox VE 9 and 8
def test_only_recurring_growth_is_a_trend(rows: int) -> None:
    def days_left(*days: float) -> int | None:
        return forecast_days_left(
            parse_history(build_usage_history(*days, rows=rows)), free=(100 - days[-1]) * GIB
        )

    assert days_left(10, 15, 20, 25, 30, 35, 40, 45) in (10, 11)
    assert days_left(10, 15, 20, 25, 30, 35, 35, 35) in (18, 19)  # flat at the weekend
    assert days_left(10, 10, 10, 10, 10, 10, 10, 40) in (1, 2)  # growing since yesterday
    assert days_left(10, 10, 10, 60, 60, 60, 60, 60) is None  # a new disk
    # A new disk, plus 1 GiB a day. With short rows, its last GiB passes for a busy day.
    assert days_left(10, 11, 12, 60, 61, 62, 63, 64) == {48: 30, 8: 36}[rows]
    assert days_left(60, 65, 70, 20, 25, 30, 35, 40) in (11, 12)  # old backups were deleted
    assert days_left(45, 40, 35, 30, 25, 20, 15, 10) is None
    assert days_left(10, 10, 10, 10, 10, 10, 10, 10) is None
    assert days_left(10, 10.01, 10.02, 10.03, 10.04, 10.05, 10.06, 10.07) is None  # lasts for years
    assert days_left(10, 15) is None  # less than a day of data


def test_a_sudden_rise_is_not_a_trend() -> None:
    """Storage usage can rise suddenly when a disk is created or a backup is running."""
    jumped = build_usage_history(10, 10, 10, 10, 10, 10, 10, 10)
    for point in jumped[-2:]:
        point["used"] = 80 * GIB
    assert forecast_days_left(parse_history(jumped), 20 * GIB) is None


def test_missing_rrd_rows_do_not_change_the_forecast() -> None:
    steady = build_usage_history(10, 15, 20, 25, 30, 35, 40, 45)
    with_gap = [
        {"time": point["time"]} if 100 < n < 130 else point for n, point in enumerate(steady)
    ]
    assert (
        forecast_days_left(parse_history(with_gap), GIB)
        == forecast_days_left(parse_history(steady), GIB)
        == 0
    )
    assert forecast_days_left(parse_history([{"time": row["time"]} for row in steady]), GIB) is None


def fill_root_disk(recorded: Row) -> None:
    """Fill pve1's root disk, which holds three storages."""
    usage = {"total": 1000 << 30, "used": 950 << 30}
    set_row("/nodes", "node", "pve1", maxdisk=1000 << 30, disk=(950 << 30) + 4096)(recorded)
    for name in ("local", "backup", "iso"):
        node_row = {"type": "dir", "enabled": 1, "active": 1, "content": "backup"} | usage
        set_row("/nodes/pve1/storage", "storage", name, **node_row)(recorded)


def test_storages_on_one_full_file_system_are_reported_as_one_finding(monkeypatch: Patch) -> None:
    result, _ = run_scenario(infrastructure_scenario("", fill_root_disk), monkeypatch)
    text = 'Storage "backup" on pve1 is 95% full, and its usage trend is unknown. It shares its '
    text += 'file system with storage "iso", storage "local" and the root disk.'
    effect = (
        "If its space runs out, backups to these storages fail, and the node cannot "
        "write its configuration, tasks or logs. Run du -xh -d 3 / on pve1 to see what uses the "
        "space."
    )
    assert result.data["attention"] == [f"WARNING: {text} {effect}"]
