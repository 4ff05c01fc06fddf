"""Physical disks, with their health and wear."""

import re
from concurrent.futures import Future
from dataclasses import replace
from typing import TypedDict

from ...models import Disk
from ...text.sanitize import sanitize
from ...transport.cache import Ttl, is_answered
from ...transport.endpoint import DETAIL_TIMEOUT, Cost, Endpoint
from ...transport.values import Flag, Number, parse_int, parse_rows, parse_text
from .smart import (
    RELIABILITY_WARNING,
    TEMPERATURE_WARNING,
    SmartData,
    start_smart_queries,
)

# A row of nodes/{node}/disks/list. Missing attributes have the value "unknown".
DiskRow = TypedDict(
    "DiskRow",
    {
        "devpath": str,
        "vendor": str,  # from SCSI, padded with spaces; ATA for a SATA disk
        "model": str,
        "serial": str,
        "wwn": str,
        "by_id_link": str,  # a path in /dev/disk/by-id; only for ATA, SCSI and NVMe
        "type": str,
        "transport": str,  # since Proxmox VE 9.3, which omits NVMe over TCP or RDMA
        "size": Number,
        "health": str,
        "wearout": Number,
        "used": str,  # of the whole disk, or else of its first partition that has a use
        "mounted": Flag,  # the whole disk, not a partition
        "osdid": Number,  # -1 without a Ceph OSD
        "osdid-list": list[Number] | None,  # a disk can have several
        "db": Number,  # how many OSDs keep their DB on the disk
        "wal": Number,
        "smart_data": Future[SmartData],  # added by `start_smart_queries`
    },
    total=False,
)


WORN_OUT_RATIO = 0.85  # of an SSD's rated life
PASSED_THROUGH_GAP_LABEL = "passed-through disks"
HEALTHY_SMART_STATES = ("PASSED", "OK", "UNKNOWN")
# A SAS disk has many texts for an impending failure, but all end with this SCSI sense code.
SAS_FAILURE_PREDICTION = "[asc=5d,"
UNREADABLE_SMART_STATES = ("SMART Disabled", "UNKNOWN!")  # Proxmox passes these on from smartctl
# These SATA SSDs report the used share of their life as `wearout`, or always 100. The names are
# from smartmontools' drivedb.h. Others, such as the first SanDisk Extreme, report the life left.
INVERTED_WEAROUT_MODELS = re.compile(
    r"WDC?[ _]+(WDS|WDBNCE|Blue|Green|Red)"
    r"|SanDisk[ _](SD[5-9]|SDSSD([AHPR]|XP)|SSD|Ultra|(Extreme.)?Portable)",
    re.IGNORECASE,
)
# smartctl wakes sleeping disks and takes 10 s for a disk that hangs. A late response is cached for
# the next call. Only list_storage needs a recent response; the other tools use CACHED_DISK_LIST.
RECENT_DISK_LIST: Endpoint[list[DiskRow]] = Endpoint(
    "nodes/{node}/disks/list",
    "disk health",
    12.0,
    cache_ttl=Ttl.DISKS,
    max_age=Ttl.RECENT_DISK_LIST,
    cost=Cost.WAKES_DISKS,
    shows_problem=lambda rows: any(
        parse_disk("", row).health not in HEALTHY_SMART_STATES for row in parse_rows(rows)
    ),
    # Wear and bad sectors do not go away, so they are no reason to wake the disks again.
    shows_lasting_problem=lambda rows: any(
        needs_attention(parse_disk("", row)) for row in parse_rows(rows)
    ),
    slow_after=lambda disks: DETAIL_TIMEOUT,
    follow_up=start_smart_queries,
)
CACHED_DISK_LIST = replace(RECENT_DISK_LIST, timeout=DETAIL_TIMEOUT, max_age=None)
# The same rows without smartctl. The request still scans LVM, so it can hang on a dead disk.
# It is always sent anew. The cache keeps the response only for `get_cached_response`.
LIVE_DISK_LIST: Endpoint[list[DiskRow]] = Endpoint(
    "nodes/{node}/disks/list?skipsmart=1",
    PASSED_THROUGH_GAP_LABEL,
    timeout=5.0,
    cache_ttl=Ttl.DISKS,
    max_age=0,
)


def parse_disk(node: str, row: DiskRow) -> Disk:
    health = sanitize(row.get("health") or "UNKNOWN", 100)
    smart = get_smart_data(row)
    return Disk(
        node=node,
        device=sanitize(row.get("devpath"), 40),
        model=parse_disk_attribute(row.get("model")),
        serial=parse_disk_attribute(row.get("serial")),
        type=sanitize(row.get("type"), 20),
        size=parse_int(row.get("size")),
        health="UNKNOWN" if health in UNREADABLE_SMART_STATES else health,
        worn=_parse_wear(row),
        smart_problems=smart.problems if smart else None,
        temperature=smart.temperature if smart else None,
    )


def get_smart_data(row: DiskRow) -> SmartData | None:
    """Return the result of a disk's SMART query, or None if it has not been answered."""
    query = row.get("smart_data")
    return query.result() if query and is_answered(query) else None


def _parse_wear(row: DiskRow) -> float | None:
    """Return the used fraction of an SSD's rated life, or None if unknown. It can exceed 1."""
    wearout = re.fullmatch(r"-?\d+(\.\d+)?", str(row.get("wearout")))  # "N/A" if unknown
    if not wearout:
        return None
    share = round(float(wearout[0]) / 100, 2)
    # `wearout` is normally the percentage of life left, but some models report the percentage used.
    if row.get("type") == "ssd" and INVERTED_WEAROUT_MODELS.match(str(row.get("model"))):
        return share if share < 1 else None
    return round(1 - share, 2)


def parse_disk_attribute(value: str | None) -> str | None:
    return None if value == "unknown" else parse_text(value)


def needs_attention(disk: Disk) -> bool:
    is_worn_out = (disk.worn or 0) >= WORN_OUT_RATIO
    return disk.health not in HEALTHY_SMART_STATES or is_worn_out or bool(disk.smart_problems)


def predicts_own_failure(disk: Disk, smart: SmartData | None) -> bool:
    """Whether a disk's SMART status says that it is failing, unless heat or wear may explain that.

    An NVMe disk has the status FAILED! whenever it has a critical warning.
    """
    if disk.health != "FAILED!":
        return SAS_FAILURE_PREDICTION in disk.health
    if disk.type != "nvme":
        return True
    warnings = set(smart.warnings if smart else ())
    warnings.discard(TEMPERATURE_WARNING)
    if disk.worn is None or disk.worn >= 1:
        warnings.discard(RELIABILITY_WARNING)
    return bool(warnings)
