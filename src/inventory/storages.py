"""Storages: how each node has them, how full they are, and when they will be full."""

from collections.abc import Collection, Iterable
from dataclasses import replace

from ..models import Storage
from ..text.times import DAY
from ..transport.cache import Ttl
from ..transport.endpoint import DETAIL_TIMEOUT, Cost, Source
from ..transport.endpoints import RESOURCES
from ..transport.reader import View
from ..transport.values import Row, flag, number, rows_of
from .parsing import read_storage, read_storage_resource

# A node checks its storages one by one, and needs 4 to 6 s to find out that an NFS server is gone.
ON_NODES = Source(
    "nodes/{node}/storage",
    "the state of storages",
    seconds=7.0,
    keep=Ttl.STORAGE_STATUS,
    cost=Cost.SLOW,
)
# What the nodes tell the cluster of their storages. With all other rows, it would take longer.
LAST_KNOWN = replace(RESOURCES, path="cluster/resources?type=storage")
HISTORY = "nodes/{node}/storage/{storage}/rrddata?timeframe=week"
PERIODS = (1, 6)  # days: the week that Proxmox keeps is half an hour too short for 7
FAR = 365  # days
BRIM = 0.98  # from here on, writes may fail at any moment: "in 20 days" would calm people


def node_storages(view: View, nodes: Collection[str]) -> list[Storage]:
    """Return every storage, a shared one once for each node that is to use it.

    These nodes are asked. What a node does not tell comes from cluster/resources. That calls a
    storage available until five minutes after the node lost it, so `active` is then unknown.
    """
    own = {(node, str(row["storage"])): row for node, row in view.node_rows(ON_NODES, nodes)}
    found = [
        read_storage(node, row)
        for (node, _), row in own.items()
        if flag(row.get("enabled", 1))  # else it is disabled, or for other nodes only
    ]
    for row in view.rows(LAST_KNOWN):
        if row["type"] == "storage" and (row["node"], row["storage"]) not in own:
            storage = read_storage_resource(row)
            if row.get("status") != "available" and row["node"] in view.reporting:
                storage.active = False
            found.append(storage)
    return found


def find_local(view: View) -> set[str]:
    """Return the names of the storages that each node has for itself."""
    rows = (row for row in view.rows(LAST_KNOWN) if row["type"] == "storage")
    return {row["storage"] for row in rows if not flag(row.get("shared"))}


def find_shared(view: View) -> set[str]:
    """Return the names of the shared storages."""
    return {row["storage"] for row in view.rows(RESOURCES) if flag(row.get("shared"))}


def merge_storages(view: View, nodes: Collection[str]) -> list[Storage]:
    """Return every storage by name: a shared one once, a local one for each node.

    The first node of a shared one can use it, if any can.
    """
    same: dict[tuple[str, str], list[Storage]] = {}
    for storage in sorted(node_storages(view, nodes), key=lambda each: (each.storage, each.nodes)):
        key = (storage.storage, "" if storage.shared else storage.nodes[0])
        same.setdefault(key, []).append(storage)
    merged = []
    for group in same.values():
        group.sort(key=lambda each: (each.active is not True, not each.total))
        off = [each.nodes[0] for each in group if each.active is False and group[0].active]
        on = [storage.nodes[0] for storage in group]
        merged.append(replace(group[0], nodes=on, inactive_on=off))
    return merged


def add_days_left(view: View, storages: Iterable[Storage]) -> None:
    """GET the last week of active storages, and add when those with room left are full."""
    paths = {
        HISTORY.format(node=storage.nodes[0], storage=storage.storage): storage
        for storage in storages
        if storage.active and storage.used and storage.fullness < BRIM
    }
    sources = {
        path: Source(path, "storage forecasts", seconds=DETAIL_TIMEOUT, keep=Ttl.STORAGE_GROWTH)
        for path in paths
    }
    told = view.read(sources)
    for path, storage in paths.items():
        free = (storage.total or 0) - (storage.used or 0)
        storage.full_in_days = read_days_left(rows_of(told[path]), free)


def read_days_left(history: list[Row], free: float) -> int | None:
    """Return in how many days `free` bytes are used up, at the rate of the last day or 6 days.

    The faster one counts. None if neither was steady, or if it takes more than a year.
    """
    figures = [
        (time, used)
        for row in history
        if (time := number(row.get("time"))) and (used := number(row.get("used"))) is not None
    ]
    rate = max(_read_rate(figures, days) for days in PERIODS)
    return int(free / rate) if rate * FAR > free else None


def _read_rate(figures: list[tuple[float, float]], days: int) -> float:
    """Return how many bytes a day a storage grew in the last days, 0 if it was not steady.

    Halfway, a steady one has a fifth to four fifths of its growth, and a new disk none or all.
    """
    end = figures[-1][0] if figures else 0
    times = (end - days * DAY, end - days * DAY / 2, end)
    before, halfway, now = (
        next((used for time, used in reversed(figures) if time <= wanted), None) for wanted in times
    )
    if before is None or halfway is None or now is None:
        return 0
    growth = now - before
    return growth / days if growth / 5 < halfway - before < growth * 4 / 5 else 0


def group_by_disk(storages: Iterable[Storage]) -> Iterable[list[Storage]]:
    """Group the storages that lie on one file system: they have the same size, and fill alike."""
    groups: dict[tuple[object, ...], list[Storage]] = {}
    for storage in storages:
        alike = (*storage.nodes, storage.total, round(storage.fullness, 2))
        groups.setdefault(alike, []).append(storage)
    return groups.values()
