"""Storages: how each node has them, how full they are, and when they will be full."""

from collections.abc import Collection, Iterable
from dataclasses import replace

from ..models import Storage
from ..text.times import DAY
from ..transport.cache import Ttl
from ..transport.endpoint import DETAIL_TIMEOUT, Cost, Endpoint
from ..transport.endpoints import RESOURCES
from ..transport.reader import ClusterReader
from ..transport.values import Row, parse_bool, parse_number, parse_rows
from .parsing import parse_storage, parse_storage_resource

# A node checks its storages one by one, and needs 4 to 6 s to find out that an NFS server is gone.
NODE_STORAGE = Endpoint(
    "nodes/{node}/storage",
    "the state of storages",
    timeout=7.0,
    cache_ttl=Ttl.STORAGE_STATUS,
    cost=Cost.SLOW,
)
# What the nodes tell the cluster of their storages. With all other rows, it would take longer.
CLUSTER_STORAGE = replace(RESOURCES, path="cluster/resources?type=storage")
STORAGE_RRD_PATH = "nodes/{node}/storage/{storage}/rrddata?timeframe=week"
TREND_DAYS = (1, 6)  # days: the week that Proxmox keeps is half an hour too short for 7
FORECAST_HORIZON_DAYS = 365  # days
FORECAST_MAX_USAGE = (
    0.98  # from here on, writes may fail at any moment: "in 20 days" would calm people
)


def fetch_node_storages(reader: ClusterReader, nodes: Collection[str]) -> list[Storage]:
    """Return every storage, a shared one once for each node that is to use it.

    These nodes are asked. What a node does not tell comes from cluster/resources. That calls a
    storage available until five minutes after the node lost it, so `active` is then unknown.
    """
    live_rows = {
        (node, str(row["storage"])): row
        for node, row in reader.fetch_node_rows(NODE_STORAGE, nodes)
    }
    storages = [
        parse_storage(node, row)
        for (node, _), row in live_rows.items()
        if parse_bool(row.get("enabled", 1))  # else it is disabled, or for other nodes only
    ]
    for row in reader.fetch_list(CLUSTER_STORAGE):
        if row["type"] == "storage" and (row["node"], row["storage"]) not in live_rows:
            storage = parse_storage_resource(row)
            if row.get("status") != "available" and row["node"] in reader.reporting:
                storage.active = False
            storages.append(storage)
    return storages


def fetch_local_storage_names(reader: ClusterReader) -> set[str]:
    """Return the names of the storages that each node has for itself."""
    rows = (row for row in reader.fetch_list(CLUSTER_STORAGE) if row["type"] == "storage")
    return {row["storage"] for row in rows if not parse_bool(row.get("shared"))}


def fetch_shared_storage_names(reader: ClusterReader) -> set[str]:
    """Return the names of the shared storages."""
    return {row["storage"] for row in reader.fetch_list(RESOURCES) if parse_bool(row.get("shared"))}


def fetch_merged_storages(reader: ClusterReader, nodes: Collection[str]) -> list[Storage]:
    """Return every storage by name: a shared one once, a local one for each node.

    The first node of a shared one can use it, if any can.
    """
    storages = fetch_node_storages(reader, nodes)
    groups: dict[tuple[str, str], list[Storage]] = {}
    for storage in sorted(storages, key=lambda storage: (storage.storage, storage.nodes)):
        key = (storage.storage, "" if storage.shared else storage.nodes[0])
        groups.setdefault(key, []).append(storage)
    merged = []
    for group in groups.values():
        group.sort(key=lambda storage: (storage.active is not True, not storage.total))
        inactive_on = [s.nodes[0] for s in group if s.active is False and group[0].active]
        all_nodes = [storage.nodes[0] for storage in group]
        merged.append(replace(group[0], nodes=all_nodes, inactive_on=inactive_on))
    return merged


def fetch_forecasts(reader: ClusterReader, storages: list[Storage]) -> list[Storage]:
    """Return the storages with `full_in_days` filled in from the last week's RRD data."""
    endpoints = {
        index: Endpoint(
            STORAGE_RRD_PATH.format(node=storage.nodes[0], storage=storage.storage),
            "storage forecasts",
            timeout=DETAIL_TIMEOUT,
            cache_ttl=Ttl.STORAGE_GROWTH,
        )
        for index, storage in enumerate(storages)
        if storage.active and storage.used and storage.fullness < FORECAST_MAX_USAGE
    }
    result = list(storages)
    for index, response in reader.fetch_many(endpoints).items():
        storage = storages[index]
        free = (storage.total or 0) - (storage.used or 0)
        days_left = forecast_days_left(parse_rows(response), free)
        result[index] = replace(storage, full_in_days=days_left)
    return result


def forecast_days_left(history: list[Row], free: float) -> int | None:
    """Return in how many days `free` bytes are used up, at the rate of the last day or 6 days.

    The faster one counts. None if neither was steady, or if it takes more than a year.
    """
    samples = []
    for row in history:
        time = parse_number(row.get("time"))
        used = parse_number(row.get("used"))
        if time and used is not None:
            samples.append((time, used))
    rate = max(_steady_growth_rate(samples, days) for days in TREND_DAYS)
    return int(free / rate) if rate * FORECAST_HORIZON_DAYS > free else None


def _steady_growth_rate(samples: list[tuple[float, float]], days: int) -> float:
    """Return how many bytes a day a storage grew in the last days, 0 if it was not steady.

    Halfway, a steady one has a fifth to four fifths of its growth, and a new disk none or all.
    """
    end = samples[-1][0] if samples else 0
    times = (end - days * DAY, end - days * DAY / 2, end)
    first, midpoint, last = (
        next((used for time, used in reversed(samples) if time <= wanted), None) for wanted in times
    )
    if first is None or midpoint is None or last is None:
        return 0
    growth = last - first
    return growth / days if growth / 5 < midpoint - first < growth * 4 / 5 else 0


def group_by_file_system(storages: Iterable[Storage]) -> Iterable[list[Storage]]:
    """Group the storages that lie on one file system: they have the same size, and fill key."""
    groups: dict[tuple[object, ...], list[Storage]] = {}
    for storage in storages:
        key = (*storage.nodes, storage.total, round(storage.fullness, 2))
        groups.setdefault(key, []).append(storage)
    return groups.values()
