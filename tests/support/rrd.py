"""Generate `rrddata` responses as Proxmox does, from a function that gives each minute's values."""

import math
import time
from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial
from typing import NamedTuple

from aiohttp import web

from src.text.period import Span
from tests.support.cluster import Cluster, Row

# Returns the values of the minute that ends at a time, or {} if nothing was measured.
type MetricsFunction = Callable[[int], Row]

MINUTE, HOUR, DAY = 60, 3600, 86_400
MIB = 1024**2
QEMU_OVERHEAD = 60 * MIB
TIMEFRAMES = {  # by major version: the seconds per row, and the number of rows
    8: {"hour": (60, 70), "day": (1800, 70), "week": (3 * HOUR, 70)}
    | {"month": (12 * HOUR, 70), "year": (7 * DAY, 70)},
    9: {"hour": (60, 60), "day": (60, 1440), "week": (1800, 336)}
    | {"month": (1800, 1440), "year": (6 * HOUR, 1440)},
}
MAX_READINGS_PER_ROW = 30  # a coarser row is computed from this many of its minutes
# These are 0 in the recorded rows, which makes a row much shorter than six fractions would.
NO_PRESSURE = {f"pressure{name}": 0 for name in ("iosome", "iofull", "memorysome", "memoryfull")}


class UsageEpisode(NamedTuple):
    """A time span with unusual metrics for a node or guest.

    `values` holds the metrics that differ. If `values` is None, the time span has no RRD data.
    """

    start: float
    end: float
    values: Row | None


def stopped_episode(start: float, end: float = math.inf) -> UsageEpisode:
    """Return a time span in which the RRD data shows a guest as stopped."""
    return UsageEpisode(start, end, {"cpu": None})


def build_node_metrics(
    usage: Row, episodes: Sequence[UsageEpisode] = (), swing: float = 0.2
) -> MetricsFunction:
    """Return a function that maps a Unix time to a node's metrics.

    `usage` is the node's row in /nodes. `swing` is the daily variation of the load: 0.2 means 20%
    up and down.
    """
    fixed = {"maxcpu": usage["maxcpu"], "memtotal": usage["maxmem"], "memused": usage["mem"]}
    fixed |= {"memavailable": usage["maxmem"] - usage["mem"], "arcsize": 0}
    fixed |= {"roottotal": usage["maxdisk"], "rootused": usage["disk"]}
    fixed |= {"swaptotal": 0, "swapused": 0}
    load = {"cpu": usage["cpu"], "iowait": 0.004, "netin": 2 * MIB, "netout": MIB}
    load |= {"loadavg": usage["cpu"] * usage["maxcpu"]}
    load |= {"pressurecpusome": 0.3}
    return _build_metrics_function(fixed | NO_PRESSURE, load, episodes, swing)


def build_guest_metrics(
    usage: Row, episodes: Sequence[UsageEpisode] = (), swing: float = 0.2
) -> MetricsFunction:
    """Return a function that gives a guest's metrics at any time.

    `usage` has the guest's `cpu`, `maxcpu`, `mem` and `maxmem`. A VM can also have `memhost`.
    Disk and network traffic are proportional to the CPU usage.
    """
    fixed = {"maxcpu": usage["maxcpu"], "maxmem": usage["maxmem"], "maxdisk": 32 << 30, "disk": 0}
    cpu = usage["cpu"]
    load = {"cpu": cpu, "diskread": cpu * MIB, "diskwrite": cpu * 3 * MIB}
    load |= {"netin": cpu * MIB, "netout": cpu * 2 * MIB}
    load |= {"pressurecpusome": cpu, "pressurecpufull": cpu}
    memory = {name: usage[name] for name in ("mem", "memhost") if name in usage}
    running = _build_metrics_function(fixed | memory | NO_PRESSURE, load, episodes, swing)

    def values_at(moment: int) -> Row:
        values = running(moment)
        return fixed if values and values["cpu"] is None else values

    return values_at


def _build_metrics_function(
    fixed: Row, load: Row, episodes: Sequence[UsageEpisode], swing: float
) -> MetricsFunction:
    @cache
    def usual_values_at(second_of_day: int) -> Row:
        angle = 2 * math.pi * (second_of_day - 2 * HOUR) / DAY  # the load is lowest at 02:00 UTC
        factor = 1 - swing * math.cos(angle)
        return fixed | {name: value * factor for name, value in load.items()}

    def values_at(moment: int) -> Row:
        values = usual_values_at(moment % DAY if swing else 0)
        for episode in episodes:
            if episode.start < moment <= episode.end:
                if episode.values is None:
                    return {}
                values = values | episode.values
        return values

    return values_at


def build_rrd_rows(
    metrics_at: MetricsFunction, query: Mapping[str, str], now: float, version: int = 9
) -> list[Row]:
    """Return the rows of an `rrddata` response. `query` has `timeframe` and optionally `cf`."""
    step, count = TIMEFRAMES[version][query["timeframe"]]
    last = int(now) // step * step
    interval = max(MINUTE, step // MAX_READINGS_PER_ROW)
    rows = []
    for end in range(last - (count - 1) * step, last + 1, step):
        readings = [metrics_at(moment) for moment in range(end, end - step, -interval)]
        row = _consolidate(readings, use_maximum=query.get("cf") == "MAX")
        if version < 9:
            new_fields = ("pressure", "arcsize", "memhost", "memavailable")
            row = {name: value for name, value in row.items() if not name.startswith(new_fields)}
        rows.append({"time": end} | row)
    return rows


def _consolidate(readings: list[Row], use_maximum: bool) -> Row:
    """Combine per-minute readings into one RRD row, by average or by maximum.

    Like RRDtool, omit a metric that is missing from more than half of the readings.
    """
    if readings.count(readings[0]) == len(readings):
        return readings[0]
    row = {}
    for name in max(readings, key=len):
        values = [reading[name] for reading in readings if name in reading]
        if 2 * len(values) >= len(readings):
            row[name] = max(values) if use_maximum else sum(values) / len(values)
    return row


def serve_rrd_data(
    cluster: Cluster, episodes: Mapping[str | int, Sequence[UsageEpisode]] | None = None
) -> None:
    """Make a fake cluster serve RRD data for every node and guest.

    The data follows the current usage of each node or guest. `episodes` maps a node name or VMID to
    time spans with different usage. RRD data that is already in `cluster.rows` is kept.
    """
    pve, episodes = cluster.pve, episodes or {}
    metrics_by_path = {
        f"/nodes/{node}": build_node_metrics(cluster.node_usage(node), episodes.get(node, ()))
        for node in pve.nodes
    }
    for kind, guests in (("qemu", pve.vms), ("lxc", pve.cts)):
        for guest in guests:
            memory = int(guest.config.get("memory", 512)) * MIB
            usage = {"cpu": 0.02, "mem": memory // 2} | guest.stats
            usage |= {"maxcpu": int(guest.config.get("cores", 1)), "maxmem": memory}
            if kind == "qemu":
                usage.setdefault("memhost", usage["mem"] + QEMU_OVERHEAD)
            # A stopped guest without episodes has always been stopped.
            default = [] if guest.status == "running" else [stopped_episode(0)]
            metrics_at = build_guest_metrics(usage, episodes.get(guest.vmid, default))
            metrics_by_path[f"/nodes/{guest.node}/{kind}/{guest.vmid}"] = metrics_at
    for path, metrics_at in metrics_by_path.items():
        if f"{path}/rrddata" not in cluster.rows:
            cluster.raw[f"{path}/rrddata"] = partial(_respond, metrics_at)


async def _respond(metrics_at: MetricsFunction, request: web.Request) -> web.Response:
    return web.json_response({"data": build_rrd_rows(metrics_at, request.query, time.time())})


UNLIMITED_SPAN = Span(0, 2**31)


def build_minute_rows(*values, field="cpu", **fixed):
    """Return an RRD row for each value, one minute apart.

    The value "off" means that the guest was stopped. None means that the row has no data.
    """
    rows = []
    for minute, value in enumerate(values, 1):
        row = {} if value is None else {"maxcpu": 4}
        if value not in (None, "off"):
            row |= {"cpu": 0.1} | fixed | {field: value}
        rows.append({"time": 60 * minute} | row)
    return rows
