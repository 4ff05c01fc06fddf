"""The current CPU, memory and disk usage of machines, and the nodes' free memory and ZFS ARC."""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable
from dataclasses import replace
from enum import StrEnum
from itertools import pairwise
from typing import NamedTuple, TypedDict

from ...models import KINDS, Machine
from ...text.times import MINUTE
from ...transport.cache import Ttl
from ...transport.endpoint import DETAIL_TIMEOUT, NO_GAP, Endpoint
from ...transport.endpoints import RESOURCES
from ...transport.reader import ClusterReader
from ...transport.values import parse_int, parse_number, parse_rows
from ..guests.config import fetch_configs
from ..parsing import RrdRow, parse_memory_on_node, parse_node
from ..storage.storages import fetch_shared_storage_names, fetch_zfs_node_names
from ..tasks.logs import build_log_endpoint
from ..tasks.task import Task, parse_log_lines
from ..tasks.task_lists import fetch_history
from ..tasks.task_types import Operation


class MetricSample(TypedDict):
    """One value in the response of cluster/metrics/export."""

    id: str  # Example: qemu/100
    metric: str
    timestamp: int
    value: float


class MetricsExport(TypedDict, total=False):
    """The response of cluster/metrics/export."""

    data: list[MetricSample]


NODE_RRD_HOUR: Endpoint[list[RrdRow]] = Endpoint(
    "nodes/{node}/rrddata?timeframe=hour", "ZFS cache size", DETAIL_TIMEOUT, Ttl.NODE_METRICS
)
NODE_RRD_DAY: Endpoint[list[RrdRow]] = Endpoint(
    "nodes/{node}/rrddata?timeframe=day", NO_GAP, DETAIL_TIMEOUT, Ttl.NODE_METRICS
)
MEMORY_LOOKBACK = 2 * MINUTE  # the row in which a VM stops already has some of its memory as free
METRICS_WINDOW = 30  # seconds; Proxmox takes a sample every 10 s
MAX_BUSY_MACHINES = 20  # each costs one request for the machine's configuration
RESTORED_VOLUME_LINE = re.compile(r"^new volume ID is '([^:\n]+):", re.MULTILINE)


class NodeResource(StrEnum):
    """CPU, memory or disk I/O: a node resource that machines compete for.

    The values are the keys of `Machine.waits`.
    """

    CPU = "CPU"
    MEMORY = "memory"
    DISK = "disk"


def fetch_current_usage(
    reader: ClusterReader, machines: Iterable[Machine], resource: NodeResource
) -> dict[int, float]:
    """Return the CPU or memory usage of running machines, by vm_id.

    CPU usage is in cores. Memory usage is in bytes on the node. It is never understated: if it was
    not measured, the machine counts with its full size.
    """
    if resource is NodeResource.MEMORY:
        sizes = {m.vm_id: max(m.memory_total or 0, m.memory_used or 0) for m in machines}
        return {**sizes, **fetch_measured_memory(reader, sizes)}
    usage = {}
    for row in reader.fetch_list(RESOURCES):
        if row["type"] in KINDS and row.get("uptime"):
            cpu = parse_number(row.get("cpu")) or 0
            usage[int(row["vmid"])] = cpu * (parse_number(row.get("maxcpu")) or 0)
    return usage


def fetch_measured_memory(reader: ClusterReader, vm_ids: Collection[int]) -> dict[int, int]:
    """Return the bytes that machines occupy on their nodes, by vm_id. Omits unknown figures."""
    guests = (row for row in reader.fetch_list(RESOURCES) if row["type"] in KINDS)
    rows = (row for row in guests if int(row["vmid"]) in vm_ids)
    return {int(row["vmid"]): size for row in rows if (size := parse_memory_on_node(row))}


def fetch_guest_memory(reader: ClusterReader) -> dict[int, int]:
    """Return the bytes that guests use, by vm_id. On its node, a VM can occupy much more."""
    rows = (row for row in reader.fetch_list(RESOURCES) if row["type"] in KINDS)
    return {int(row["vmid"]): parse_int(row.get("mem")) or 0 for row in rows}


def fetch_disk_rates(reader: ClusterReader, node: str | None) -> dict[int, float]:
    """Return each machine's current disk I/O rate in bytes per second, by vm_id.

    The rate is the sum of reads and writes. A machine without metrics is omitted, for example a
    container on ZFS. Pass `node` if only that node's machines are needed.
    """
    byte_counters: dict[int, dict[int, float]] = defaultdict(lambda: defaultdict(float))
    for row in _fetch_metrics(reader, node):
        if row.get("metric") in ("disk_read", "disk_write"):
            vm_id = int(row["id"].partition("/")[2])
            byte_counters[vm_id][int(row["timestamp"])] += parse_number(row["value"]) or 0
    rates = {}
    for vm_id, counters in byte_counters.items():
        first, last = min(counters), max(counters)
        if first < last:
            # A restart resets the counters. The rate is then negative, and is never shown.
            rates[vm_id] = (counters[last] - counters[first]) / (last - first)
    return rates


def _fetch_metrics(reader: ClusterReader, node: str | None) -> list[MetricSample]:
    """Fetch the latest metrics of one node, or of all nodes if `node` is None."""
    path = f"cluster/metrics/export?history=1&start-time={int(reader.now) - METRICS_WINDOW}"
    endpoint: Endpoint[MetricsExport] = Endpoint(path, "disk I/O of machines", DETAIL_TIMEOUT)
    # `node-list` limits the request to one node. Without it, one pveproxy worker queries every node
    # in turn, and waits up to 20 s for each node that hangs. A standalone host rejects the
    # parameter.
    if node and len(reader.nodes) > 1:
        filtered = replace(endpoint, path=f"{path}&node-list={node}")
        error = reader.fetch_error(replace(filtered, gap_label=NO_GAP))
        if not error or error.status != 400:  # the parameter is unknown before Proxmox VE 9.0.8
            endpoint = filtered
    return parse_rows(reader.fetch_dict(endpoint).get("data"))


def fetch_machines_sharing_storage(
    reader: ClusterReader,
    machines: list[Machine],
    node: str,
    storages: list[str],
    rates: dict[int, float],
) -> list[Machine]:
    """Return the busy machines that use any of the `storages` of `node`.

    A machine is busy if it has a running task, or if its disk I/O rate is among the highest in
    `rates`.
    """
    busiest = sorted(rates, key=lambda vm_id: -rates[vm_id])[:MAX_BUSY_MACHINES]
    candidates = [machine for machine in machines if machine.vm_id in busiest or machine.task]
    configs = fetch_configs(reader, candidates)
    shared = fetch_shared_storage_names(reader)
    running_tasks = fetch_history(reader).running
    restores = {task.vm_id: task for task in running_tasks if task.operation is Operation.RESTORE}
    neighbours = []
    for machine in candidates:
        # Local storages on different nodes have the same name, but are different storages.
        reachable = {*storages} if machine.node == node else shared.intersection(storages)
        used = configs[machine.vm_id].storages if machine.vm_id in configs else []
        if restore := restores.get(machine.vm_id):
            used += _fetch_restore_storages(reader, restore)
        if reachable.intersection(used):
            neighbours.append(machine)
    return neighbours


def _fetch_restore_storages(reader: ClusterReader, restore: Task) -> list[str]:
    """Return the storages that a running restore task writes to, according to the task's log.

    The log is the only source, because the machine's configuration lists no disks until the restore
    ends.
    """
    log = build_log_endpoint(restore, parse_log_lines)
    return RESTORED_VOLUME_LINE.findall("\n".join(reader.fetch_list(log)))


class NodeMemory(NamedTuple):
    """A node's memory in bytes."""

    total: int
    free: int  # without the ZFS cache
    zfs_cache: int | None  # None if the node has a cache of unknown size


def fetch_node_memory(reader: ClusterReader, nodes: set[str]) -> dict[str, NodeMemory]:
    """Return the memory of each node that reports it, sorted by name."""
    arc_sizes = fetch_arc_sizes(reader, nodes & fetch_zfs_node_names(reader))
    memory = {}
    for name in sorted(nodes):
        node = parse_node(reader.nodes[name])
        if node.memory_total and node.memory_used:  # unknown without Sys.Audit
            free = node.memory_total - node.memory_used
            memory[name] = NodeMemory(node.memory_total, free, arc_sizes.get(name, 0))
    return memory


def fetch_memory_before(reader: ClusterReader, node: str, time: float) -> NodeMemory | None:
    """Return a node's memory in the fullest minute just before a time of the last day.

    Returns None without such data. In Proxmox VE 8, the day's rows are too coarse.
    """
    readings = []
    for previous, row in pairwise(parse_rows(reader.peek(NODE_RRD_DAY, node))):
        if time - MEMORY_LOOKBACK <= previous["time"] and row["time"] <= time:
            total = parse_int(row.get("memtotal"))
            used = parse_int(row.get("memused"))
            if total and used:
                readings.append(NodeMemory(total, total - used, parse_int(row.get("arcsize"))))
    return min(readings, key=lambda memory: memory.free, default=None)


def fetch_arc_sizes(reader: ClusterReader, nodes: Iterable[str]) -> dict[str, int | None]:
    """Return the size in bytes of each node's ZFS cache (ARC), or None where it is unknown.

    Proxmox counts the ARC as used memory, although the ARC shrinks when machines need memory.
    Proxmox VE 8 does not report the size.
    """
    responses = reader.fetch_many({node: NODE_RRD_HOUR.for_node(node) for node in nodes})
    return {node: _parse_arc_size(parse_rows(response)) for node, response in responses.items()}


def _parse_arc_size(rows: list[RrdRow]) -> int | None:
    sizes = (parse_int(row.get("arcsize")) for row in reversed(rows))
    return next((size for size in sizes if size is not None), None)
