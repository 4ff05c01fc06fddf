"""A host whose faults affect each request that runs a command, as pve-storage's handlers do."""

import re
from copy import deepcopy

from tests.support.changing_cluster import new_client
from tests.support.dead_mount import LISTS_WITH_BACKUPS, REPORT_LIFETIME, TIMEOUT, DeadMountHost
from tests.support.overrides import set_response, set_row, set_storage

PACKAGES = "/nodes/pve/apt/versions"
SILENCE = {"status": 200, "hangs": True}
PATHS_BY_COMMAND = {
    "mount": LISTS_WITH_BACKUPS,
    "lvs": "/disks/(lvm|list)",
    "zpool": "/disks/(zfs|list)",
    "zpool status": "/disks/zfs/",
    "smartctl": "/disks/(list$|smart.*sdb)",
}
LVM_STATUS_TIMEOUT = 15
SLEEPING_DISKS = "/disks/list$"  # each disk alone responds in time
OVERLOAD = "/disks/|/pve/storage($|[?])"
DISKS = [{"devpath": f"/dev/sd{letter}", "health": "PASSED"} for letter in "ab"]
POOLS = [{"name": name, "health": "ONLINE"} for name in ("rpool", "tank")]


class FaultyHost(DeadMountHost):
    """A host with two disks and two ZFS pools. It gets its workers back when it recovers.

    With `has_lvm_timeout`, pvestatd and the storage list give up on LVM, as in Proxmox VE 9.3.
    """

    def __init__(self, *overrides, has_lvm=True, has_lvm_timeout=False):
        version = "9.1.20" if has_lvm_timeout else "9.1.7"
        storage_package = {"OldVersion": version, "Version": version}
        super().__init__(
            set_response("/nodes/pve/disks/list", DISKS),
            set_response("/nodes/pve/disks/list?skipsmart=1", DISKS),
            set_response("/nodes/pve/disks/zfs", POOLS),
            set_storage("local-lvm", type="lvmthin" if has_lvm else "zfspool"),
            set_row(PACKAGES, "Package", "libpve-storage-perl", **storage_package),
            *overrides,
        )
        self.has_lvm = has_lvm
        self.has_lvm_timeout = has_lvm_timeout

    def hang(self, command, response=TIMEOUT):
        paths = PATHS_BY_COMMAND[command]
        blocks_storages = command == "lvs" and self.has_lvm
        if blocks_storages and self.has_lvm_timeout:
            self.lvm_report = self.clock.now
            blocks_storages = False
        if blocks_storages:
            paths += "|/storage($|[?])"
        self.fail(paths, response, stalls_pvestatd=blocks_storages or command == "mount")

    def lose(self, paths, response=TIMEOUT):
        """Lose the responses to these paths, which by itself costs no worker."""
        self.lost_paths = paths
        self.lost_response = response

    def recover(self):
        super().recover()
        self.hung = []
        self.lvm_report = float("inf")  # when pvestatd last found an LVM storage active
        self.lose(None)

    def _look_up_get(self, path):
        if self.lost_paths and re.search(self.lost_paths, path):
            return self.lost_response, 0
        entry, age = super()._look_up_get(path)
        is_list = path.partition("?")[0] == "/nodes/pve/storage" and entry.get("data")
        if is_list and self.clock.now >= self.lvm_report:
            entry = deepcopy(entry)
            for row in entry["data"]:
                if row["type"] in ("lvm", "lvmthin"):
                    row |= {"active": 0, "total": 0, "used": 0, "avail": 0}
                    entry["seconds"] = LVM_STATUS_TIMEOUT
        return entry, age

    def _update_row(self, row):
        super()._update_row(row)
        is_lvm = row.get("plugintype") in ("lvm", "lvmthin")
        if is_lvm and self.clock.now - self.lvm_report > REPORT_LIFETIME:
            row["status"] = "unknown"


def start_faulty_host(patch, *overrides, **options):
    """Return a running host, and a client of it."""
    host = FaultyHost(*overrides, **options)
    host.start(patch)
    return host, new_client()
