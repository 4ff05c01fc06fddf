"""Disks, and what is made of them: ZFS pools, volume groups and Ceph."""

import re
from collections.abc import Collection, Iterator
from dataclasses import replace
from typing import Any, NamedTuple

from ..models import Disk, ProxmoxError
from ..text.sanitize import clean
from ..transport.cache import Ttl
from ..transport.endpoint import DETAIL_TIMEOUT, Cost, Source
from ..transport.reader import View
from ..transport.values import Row, flag, integer, rows_of, text

WORN = 0.85  # share of the rated life of an SSD
HEALTHY = ("PASSED", "OK", "UNKNOWN")
UNKNOWN = ("SMART Disabled", "UNKNOWN!")  # what Proxmox passes on if smartctl could not read it
# SATA SSDs whose wearout is the share of their life that is used. Some of them say 100 for ever.
COUNTING_UP = re.compile(r"(WDC?|SanDisk)[ _]", re.IGNORECASE)
# smartctl wakes sleeping disks, and takes 10 s for one that hangs. If a node is late, the next
# call has its answer. Other lists look SELDOM.
DISKS = Source(
    "nodes/{node}/disks/list",
    "disks",
    12.0,
    keep=Ttl.DISKS,
    max_age=Ttl.LISTED_DISKS,
    cost=Cost.WAKES_DISKS,
    shows_problem=lambda rows: any(is_failing(read_disk("", row)) for row in rows_of(rows)),
)
SELDOM = replace(DISKS, tells="the disks' health", seconds=DETAIL_TIMEOUT, max_age=None)
ZFS_POOLS = Source("nodes/{node}/disks/zfs", "ZFS pools", keep=Ttl.ZFS_POOLS)
GROUPS = Source("nodes/{node}/disks/lvm", seconds=5.0)
CEPH = Source("cluster/ceph/status", keep=Ttl.CEPH_STATUS)  # of the node that answers
CEPH_OF_NODE = Source("nodes/{node}/ceph/status", seconds=8.0)  # a node waits 5 s for Ceph
CEPH_HOSTS = Source(
    "cluster/ceph/metadata?scope=versions", "Ceph", keep=Ttl.CEPH_HOSTS
)  # all nodes know
ABSENT = re.compile("not installed|not initialized")


def read_disks(view: View, nodes: Collection[str]) -> list[Disk]:
    """Return the disks of these nodes: failing ones first, then the most worn."""
    disks = [read_disk(node, row) for node, row in view.node_rows(DISKS, nodes)]
    disks.sort(key=lambda disk: (disk.health in HEALTHY, -(disk.worn or 0), disk.node, disk.device))
    return disks


def read_disk(node: str, row: Row) -> Disk:
    health = clean(row.get("health") or "UNKNOWN", 100)
    return Disk(
        node=node,
        device=clean(row.get("devpath"), 40),
        model=_known(row.get("model")),
        serial=_known(row.get("serial")),
        type=clean(row.get("type"), 20),
        size=integer(row.get("size")),
        health="UNKNOWN" if health in UNKNOWN else health,
        worn=_read_wear(row),
    )


def _read_wear(row: Row) -> float | None:
    """Return the share of its life that an SSD has used, above 1 beyond it, None if unknown.

    Proxmox takes wearout for the percentage that is left, whatever the maker counts.
    """
    wearout = re.fullmatch(r"-?\d+(\.\d+)?", str(row.get("wearout")))  # else N/A
    if not wearout:
        return None
    share = round(float(wearout[0]) / 100, 2)
    if row.get("type") == "ssd" and COUNTING_UP.match(str(row.get("model"))):
        return share if share < 1 else None
    return round(1 - share, 2)


def _known(value: Any) -> str | None:
    return None if value == "unknown" else text(value)


def is_failing(disk: Disk) -> bool:
    return disk.health not in HEALTHY or (disk.worn or 0) >= WORN


class Pool(NamedTuple):
    """A ZFS pool. `details` has its disks and errors, or is the ProxmoxError instead of them."""

    node: str
    name: str
    health: str
    details: Any

    @property
    def disks(self) -> list[Row]:
        return list(find_disks(self.details)) if isinstance(self.details, dict) else []


def get_pools(view: View, nodes: Collection[str]) -> list[Pool]:
    """GET nodes/{node}/disks/zfs/{pool}: a pool may be ONLINE although files are damaged."""
    rows = {
        f"nodes/{node}/disks/zfs/{clean(row.get('name'))}": (node, row)
        for node, row in view.node_rows(ZFS_POOLS, nodes)
    }
    sources = {
        path: Source(
            path, f"errors of ZFS pool {clean(row.get('name'))}", 5.0, Ttl.ZFS_POOL_DETAILS
        )
        for path, (_, row) in rows.items()
    }
    told = view.read(sources)
    return [
        Pool(node, clean(row.get("name")), clean(row.get("health")), told[path])
        for path, (node, row) in rows.items()
    ]


def find_disks(group: Row) -> Iterator[Row]:
    """Yield the disks of a ZFS pool or a volume group, which may have them in groups."""
    if flag(group.get("leaf")):
        yield group
    for child in rows_of(group.get("children")):
        yield from find_disks(child)


def find_group(view: View, node: str, disk: Row) -> tuple[str, str] | None:
    """GET the pools and volume groups of a node: return the kind and the name of a disk's.

    Those call it by its path, or by an id that has its serial number or WWN.
    """
    view.ask(GROUPS, nodes=[node])
    groups = {("ZFS pool", pool.name): pool.disks for pool in get_pools(view, [node])}
    for group in rows_of(view.row(GROUPS, node).get("children")):
        groups["volume group", clean(group.get("name"))] = list(find_disks(group))
    ids = [str(disk[key]) for key in ("serial", "wwn") if disk.get(key, "unknown") != "unknown"]
    path = re.compile(re.escape(str(disk.get("devpath"))) + r"(p?\d+)?")
    for name, parts in groups.items():
        names = [str(part.get("name")) for part in parts]
        if any(path.fullmatch(each) or any(id_ in each for id_ in ids) for each in names):
            return name
    return None


def get_ceph(view: View) -> Any:
    """Return Ceph's status, the ProxmoxError instead of it, or None if no node has Ceph."""
    status = view.answer(CEPH)
    if isinstance(status, ProxmoxError) and ABSENT.search(status.cause):
        hosts = view.row(CEPH_HOSTS).get("node") or {}
        if not (host := next((node for node in view.online if node in hosts), None)):
            return None
        return view.answer(CEPH_OF_NODE, host)
    return status
