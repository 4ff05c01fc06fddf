"""What uses CPU, memory and disks, machine by machine, and how large ZFS's cache is."""

import re
from collections import defaultdict
from collections.abc import Iterable
from enum import StrEnum

from ..models import KINDS, Machine
from ..tasks.history import fetch_history
from ..tasks.task import Operation
from ..transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ..transport.endpoints import RESOURCES
from ..transport.reader import ClusterReader
from ..transport.values import Row, parse_int, parse_number, parse_rows
from .guest_config import fetch_configs
from .storages import fetch_shared_storage_names

NODE_RRD_HOUR = Endpoint(
    "nodes/{node}/rrddata?timeframe=hour", "ZFS cache size", timeout=DETAIL_TIMEOUT
)
METRICS = "cluster/metrics/export?history=1&start-time={since}"
READINGS = 30  # seconds; there is one every 10 s
CANDIDATES = 20  # machines whose disks are looked up
NEW_DISK = re.compile("new volume ID is '([^:]+):")  # in the log of a restore: its storage


class Resource(StrEnum):
    """Something that machines compete for. The values are the keys of `Machine.waits`."""

    CPU = "CPU"
    MEMORY = "memory"
    DISK = "disk"


def fetch_current_usage(reader: ClusterReader) -> dict[Resource, dict[int, float]]:
    """Return what each running machine uses of CPU, memory and disk, by vm_id.

    These are cores, bytes, and bytes a second, as cluster/resources has them.
    """
    use: dict[Resource, dict[int, float]] = {resource: {} for resource in Resource}
    for row in reader.fetch_list(RESOURCES):
        if row["type"] in KINDS and row.get("uptime"):
            vm_id, uptime = int(row["vmid"]), parse_number(row["uptime"]) or 1
            moved = (parse_number(row.get("diskread")) or 0) + (
                parse_number(row.get("diskwrite")) or 0
            )
            use[Resource.CPU][vm_id] = (parse_number(row.get("cpu")) or 0) * (
                parse_number(row.get("maxcpu")) or 0
            )
            use[Resource.MEMORY][vm_id] = parse_number(row.get("memhost") or row.get("mem")) or 0
            use[Resource.DISK][vm_id] = moved / uptime
    return use


def fetch_disk_rates(reader: ClusterReader, node: str | None) -> dict[int, float]:
    """GET cluster/metrics/export: how many bytes a second each machine reads and writes now.

    Returns nothing if that is unknown. Containers on ZFS have no figures. Pass `node` if only the
    machines on that node matter.
    """
    counted: dict[int, dict[int, float]] = defaultdict(lambda: defaultdict(float))
    for row in _fetch_metrics(reader, node):
        if row.get("metric") in ("disk_read", "disk_write"):  # counters
            vm_id = int(row["id"].partition("/")[2])
            counted[vm_id][int(row["timestamp"])] += parse_number(row["value"]) or 0
    # A machine that was started meanwhile counts from 0 again: its rate is below 0, and not shown.
    return {
        vm_id: (readings[max(readings)] - readings[min(readings)]) / (max(readings) - min(readings))
        for vm_id, readings in counted.items()
        if len(readings) > 1
    }


def _fetch_metrics(reader: ClusterReader, node: str | None) -> list[Row]:
    """Fetch the latest metrics of one node, or of all nodes if `node` is None.

    Without `node-list`, one pveproxy worker queries every node in turn and waits up to 20 s for
    each node that hangs. A standalone host rejects `node-list`, but has no other node to query.
    """
    path = METRICS.format(since=int(reader.now) - READINGS)
    endpoint = Endpoint(path, timeout=DETAIL_TIMEOUT)
    if node and len(reader.nodes) > 1:
        filtered = Endpoint(f"{path}&node-list={node}", timeout=DETAIL_TIMEOUT)
        error = reader.fetch_error(filtered)
        if not error or error.status != 400:  # the parameter is unknown before Proxmox VE 9.0.8
            endpoint = filtered
    return parse_rows(reader.fetch_dict(endpoint).get("data"))


def fetch_storage_neighbours(
    reader: ClusterReader, machines: list[Machine], waiting: Machine, rates: dict[int, float]
) -> tuple[list[str], list[Machine]]:
    """Return the storages of a machine's disks, and who has disks there of those that are busy.

    `rates` has what machines read and write now. Also busy is what a task runs on.
    """
    busy = sorted(rates, key=lambda vm_id: -rates[vm_id])[:CANDIDATES]
    some = [
        each for each in machines if each.vm_id == waiting.vm_id or each.vm_id in busy or each.task
    ]
    found = fetch_configs(reader, some)
    if waiting.vm_id not in found:
        return [], []
    storages = found[waiting.vm_id].storages
    shared = fetch_shared_storage_names(reader)
    restores = {
        t.id: t.path for t in fetch_history(reader).running if t.operation is Operation.RESTORE
    }
    near = []
    for machine in some:
        # A local storage has the same name on each node.
        common = {*storages} if machine.node == waiting.node else shared.intersection(storages)
        own = found[machine.vm_id].storages if machine.vm_id in found else []
        if path := restores.get(str(machine.vm_id)):  # the configuration has no disks until it ends
            log = reader.fetch_list(Endpoint(f"{path}/log?limit=0", timeout=DETAIL_TIMEOUT))
            own = own + [new[1] for row in log if (new := NEW_DISK.match(str(row.get("t"))))]
        if common.intersection(own):
            near.append(machine)
    return storages, near


def fetch_arc_sizes(reader: ClusterReader, nodes: Iterable[str]) -> dict[str, int | None]:
    """GET nodes/{node}/rrddata: how large ZFS's cache is, None if unknown, as before Proxmox VE 9.

    Proxmox counts it as used, but it shrinks when machines need memory.
    """
    told = reader.fetch_many({node: NODE_RRD_HOUR.for_node(node) for node in nodes})
    return {node: _read_cache(parse_rows(answer)) for node, answer in told.items()}


def _read_cache(figures: list[Row]) -> int | None:
    sizes = (parse_int(row.get("arcsize")) for row in reversed(figures))
    return next((cache for cache in sizes if cache is not None), None)
