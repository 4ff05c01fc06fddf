"""Find the passed-through disks that a running VM needs for its next start, but its node lacks.

A false alarm would be permanent, so a disk counts as unlisted only if no listed disk may be the
one. That has these limits:

- A lost /dev/sdX is missed once another disk has taken its name, and so is a lost partition of a
  listed disk.
- A lost ID is missed if a listed disk has no serial number. A lost `usb-` ID is missed unless all
  listed disks are NVMe or have the vendor ATA, as SATA disks do. One that begins with `usb-ATA_` is
  missed beside a SATA disk too.
- Proxmox lists neither iSCSI LUNs nor optical drives. So a LUN that is passed through as /dev/sdX
  without `shared=1` looks lost, and so does an optical drive without `media=cdrom`.
- Proxmox VE 9.3 does not list NVMe over TCP or RDMA. A lost local NVMe disk is missed there if it
  has `shared=1` or an `nvme-uuid.` ID. That older versions list such disks is not verified.
- Only a list with details judges a VM whose first passed-through disk is still a pending change.

The gate lets a confirmation pass an unanswered list with SMART. If zpool has just begun to hang,
one call can therefore use both of the gate's attempts.
"""

import re
from dataclasses import replace
from typing import NamedTuple

from ...models import Machine
from ...transport.deadlines import REBOOT_CHECK_TIMEOUT
from ...transport.errors import is_timeout
from ...transport.reader import ClusterReader
from ..disks.device_names import has_device_path
from ..disks.disk_groups import VOLUME_GROUPS
from ..disks.disks import CACHED_DISK_LIST, LIVE_DISK_LIST, PASSED_THROUGH_GAP_LABEL, DiskRow
from ..guests.config_search import fetch_configs_in_pairs
from ..guests.passed_through_disks import USB_ID_PREFIX, may_lead_to
from ..guests.pending_changes import build_pending_changes_endpoint, list_disks_of_next_start
from ..guests.volumes import Device
from .disk_lists import prefetch_disk_lists

# The kinds of path whose disks Proxmox lists (`get_disks` in Diskmanage.pm). The WWN of an ATA or
# SAS disk begins with 5, and that of an iSCSI LUN usually with 6.
KERNEL_PATH = re.compile(r"/dev/(sd|nvme)\w+")
ID_PATH = re.compile(r"/dev/disk/by-id/(ata-|nvme-|usb-|wwn-0x5|scsi-35).+")
NVME_PATH = re.compile(r"/dev/(disk/by-id/)?nvme.+")
NVME_UUID_PREFIX = "/dev/disk/by-id/nvme-uuid."  # typical of a namespace on a network
# An optical drive has an `ata-` or `usb-` ID too, which nearly always has one of these.
OPTICAL_MODEL = re.compile(r"DVD|BD[-_]R|CD[-_]?R|DRW|_BW-|ATAPI|Slimtype")


class NeededDisk(NamedTuple):
    """A passed-through disk or partition without which a VM cannot start."""

    vm: Machine
    device: Device
    may_be_remote: bool = False  # an unlisted NVMe disk, which may work over a network


def fetch_needed_disks(reader: ClusterReader, machines: list[Machine]) -> list[NeededDisk]:
    """Return the disks of the running VMs' next starts, if Proxmox would list them."""
    vms = [m for m in machines if m.type == "qemu" and m.runs and not _is_started_by_backup(m)]
    needed = []
    for vm, config in fetch_configs_in_pairs(reader, vms, PASSED_THROUGH_GAP_LABEL):
        endpoint = build_pending_changes_endpoint(vm)
        if config.passed_through_disks or reader.has_requested(endpoint):
            for disk in list_disks_of_next_start(config, reader.fetch_list(endpoint)):
                if _can_be_judged(disk):
                    needed.append(NeededDisk(vm, disk))
    return needed


def fetch_unlisted_disks(
    reader: ClusterReader, node: str, needed: list[NeededDisk]
) -> list[NeededDisk] | None:
    """Return those of a node's needed disks that it does not list now. This sends no SMART query.

    Returns None if the disks were not checked, because the list is late, has failed or is empty.
    """
    if not needed:
        return []
    reads_full_list = reader.has_requested(CACHED_DISK_LIST, node)
    # `fetch` can return an old list that stands in.
    rows = reader.peek(CACHED_DISK_LIST, node) if reads_full_list else None
    if rows and reader.get_cache_age(CACHED_DISK_LIST, node) is None:
        return _select_unlisted(needed, rows)
    if _needs_live_list(reader, node, needed, reads_full_list):
        return _select_unlisted(needed, _fetch_live_list(reader, node))
    if reads_full_list and not rows:  # record a gap if that list is late or has failed
        reader.fetch(replace(CACHED_DISK_LIST, gap_label=PASSED_THROUGH_GAP_LABEL), node)
        return None
    return []


def fetch_missing_disk_ids(
    reader: ClusterReader, machine: Machine, disks: list[Device]
) -> list[Device]:
    """Return those of a guest's disks in /dev/disk/by-id that a new list without SMART lacks.

    Returns [] if LVM hangs, or if that list is late, withheld or empty. A path such as /dev/sdb
    is not judged, because it may be an iSCSI LUN, and neither is an ID that names an optical drive.
    """
    needed = [
        NeededDisk(machine, disk)
        for disk in disks
        if _can_be_judged(disk) and ID_PATH.match(disk.name) and not OPTICAL_MODEL.search(disk.name)
    ]
    # If a disk blocks LVM, the list hangs too, and the gate would then withhold the ZFS pools.
    volume_groups = replace(VOLUME_GROUPS, timeout=REBOOT_CHECK_TIMEOUT)
    if not needed or is_timeout(reader.fetch(volume_groups, machine.node)):
        return []
    disk_list = replace(LIVE_DISK_LIST, timeout=REBOOT_CHECK_TIMEOUT)
    rows = reader.peek(disk_list, machine.node, disk_list.timeout)
    unlisted = _select_unlisted(needed, rows or []) or []
    return [disk.device for disk in unlisted if not disk.may_be_remote]


def get_cached_disk_lists(reader: ClusterReader, node: str) -> list[list[DiskRow]]:
    """Return a node's last lists of disks, with and without SMART. This sends no request."""
    responses = (reader.get_cached_response(e, node) for e in (CACHED_DISK_LIST, LIVE_DISK_LIST))
    return [rows for rows in responses if rows is not None]


def _is_started_by_backup(vm: Machine) -> bool:
    """Like `Machine.runs_only_for_backup`, but without the tasks, which list_storage lacks.

    A backup in stop mode passes through the same state, but only after a start with all disks.
    """
    return vm.status == "prelaunch" and vm.lock == "backup"


def _can_be_judged(disk: Device) -> bool:
    if disk.option.startswith("unused"):  # a start does not open it
        return False
    if disk.is_shared and disk.name.startswith("/dev/sd"):  # it may be an iSCSI LUN
        return False
    return bool(KERNEL_PATH.fullmatch(disk.name) or ID_PATH.fullmatch(disk.name))


def _needs_live_list(
    reader: ClusterReader, node: str, needed: list[NeededDisk], reads_full_list: bool
) -> bool:
    """A cached list that lacks a disk only raises the suspicion, because the disk may be newer."""
    if cached_lists := get_cached_disk_lists(reader, node):
        return any(_select_unlisted(needed, rows) for rows in cached_lists)
    return not reads_full_list  # if the full list is late or has failed, a second could hang too


def _fetch_live_list(reader: ClusterReader, node: str) -> list[DiskRow]:
    if reader.has_requested(CACHED_DISK_LIST, node) and reader.peek(CACHED_DISK_LIST, node) is None:
        # The full list may be hanging in LVM. If so, this query hangs too, and the gate holds back
        # the live list. Two lost lists would make it withhold the ZFS pools until a restart.
        reader.peek(VOLUME_GROUPS, node)
    prefetch_disk_lists(reader, {node: LIVE_DISK_LIST})
    return reader.fetch_list(LIVE_DISK_LIST, node)


def _select_unlisted(needed: list[NeededDisk], rows: list[DiskRow]) -> list[NeededDisk] | None:
    if not rows:  # an empty list proves nothing
        return None
    omits_remote_nvme = any("transport" in row for row in rows)
    unlisted = []
    for disk in needed:
        path = disk.device.name
        may_be_remote = omits_remote_nvme and bool(NVME_PATH.fullmatch(path))
        looks_remote = may_be_remote and (
            disk.device.is_shared or path.startswith(NVME_UUID_PREFIX)
        )
        if not (looks_remote or any(_may_be(path, row) for row in rows)):
            unlisted.append(disk._replace(may_be_remote=may_be_remote))
    return unlisted


def _may_be(path: str, disk: DiskRow) -> bool:
    """Whether a path may lead to a listed disk, or to a partition of it."""
    if KERNEL_PATH.fullmatch(path):
        return has_device_path(path, disk)
    # A `usb-` ID begins with the SCSI vendor, which the row has too (`usb_id` in udev).
    if path.startswith(USB_ID_PREFIX) and str(disk.get("vendor")).strip() == "ATA":
        return path.startswith(f"{USB_ID_PREFIX}ATA_")
    serial = _normalise(disk.get("serial"))
    if not serial or may_lead_to(path, disk):
        return True
    wwn = _normalise(disk.get("wwn"))
    # A `scsi-3` ID has the WWN without its "0x". `by_id_link` is only one of a disk's IDs.
    ids = serial, wwn, wwn.replace("0x", "scsi3"), _normalise(disk.get("by_id_link"))
    return any(disk_id in _normalise(path) for disk_id in ids if disk_id)


def _normalise(name: str | None) -> str:
    """Keep the letters and digits, because udev replaces other characters in a link's name."""
    return "" if name in (None, "unknown") else re.sub("[^0-9a-z]", "", str(name).lower())
