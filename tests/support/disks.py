"""Overrides for physical disks and their SMART data."""

from typing import Any

from tests.support.overrides import Override, set_response
from tests.support.replay import Row
from tests.support.scenarios import NOW
from tests.support.tasks import HOUR, add_backup_job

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


def list_in_backup_job(machine: str, path: str, **options: Any) -> Override:
    """Add a job whose volumes show a guest with a path of its node. Example: "qemu/100"."""
    kind, vm_id = machine.split("/")
    volume = {"id": f"{vm_id}:scsi1", "name": path, "included": 1}
    guest = {"id": int(vm_id), "type": kind, "children": [volume]}
    return add_backup_job(NOW - HOUR, left_out=[guest], id=f"job-{vm_id}", vmid=vm_id, **options)


ONE_DISK = set_disk_list(build_ssd_row("/dev/sda", "SSD1"))
