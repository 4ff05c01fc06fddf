"""Overrides for physical disks and their SMART data."""

from typing import Any

from tests.support.overrides import Override, set_response
from tests.support.replay import Row

SMART_PATH = "/nodes/pve1/disks/smart"


def build_ssd_row(path: str, serial: str, **changes: Any) -> Row:
    """Return the disk list row of a healthy, new SSD, updated with `changes`."""
    fields = {"devpath": path, "serial": serial, "type": "ssd", "size": 1 << 40, "used": "LVM"}
    return fields | {"health": "PASSED", "wearout": 100} | changes


def set_disk_list(*rows: Row, node: str = "pve1") -> Override:
    return set_response(f"/nodes/{node}/disks/list", list(rows))


def set_smart_data(device: str, data: Row) -> Override:
    return set_response(f"{SMART_PATH}?disk={device}", data)


def set_smart_attributes(**raw_values: str) -> Override:
    """Set the raw values of the ATA attributes of /dev/sda on pve1."""
    attributes = [{"name": name, "raw": raw} for name, raw in raw_values.items()]
    return set_smart_data("/dev/sda", {"health": "PASSED", "attributes": attributes})


ONE_DISK = set_disk_list(build_ssd_row("/dev/sda", "SSD1"))
