"""Overrides for the pools of the real host in tests/recordings/zfs."""

from typing import Any

from tests.support.overrides import Override, set_row
from tests.support.replay import Row

POOLS = "/nodes/pve/disks/zfs"


def build_disk(serial: str, state: str = "ONLINE") -> Row:
    return {"name": f"/dev/disk/by-id/ata-Example_SSD_{serial}-part3", "leaf": 1, "state": state}


def build_vdev(name: str, *members: Row | str) -> Row:
    """Return a group such as mirror-0. A member is a disk, a group, or only a disk's state."""
    disks = [build_disk(f"D{n}", m) if isinstance(m, str) else m for n, m in enumerate(members)]
    return {"name": name, "leaf": 0, "state": "DEGRADED", "children": disks}


def set_layout(pool: str, *vdevs: Row, **sections: Row) -> Override:
    """Make a pool DEGRADED, with these data disks or groups, and sections such as `logs`."""

    def override(recorded: Row) -> None:
        set_row(POOLS, "name", pool, health="DEGRADED")(recorded)
        recorded["before"][f"{POOLS}/{pool}"]["data"]["children"] = [
            {"name": pool, "state": "DEGRADED", "children": list(vdevs)},
            *({"name": name, "children": [vdev]} for name, vdev in sections.items()),
        ]

    return override


def set_details(pool: str, **fields: Any) -> Override:
    return lambda recorded: recorded["before"][f"{POOLS}/{pool}"]["data"].update(fields)
