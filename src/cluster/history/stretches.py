"""When a node or machine was running, stopped or not measured, according to its RRD data."""

from collections.abc import Iterator
from itertools import groupby, pairwise
from typing import NamedTuple

from ...text.times import DAY, HOUR
from ...transport.cache import Ttl
from ...transport.connection import parse_node_from_path
from ...transport.endpoint import DETAIL_TIMEOUT, NO_GAP, Endpoint
from ...transport.reader import ClusterReader
from ...transport.values import parse_rows
from ..tasks.task_lists import CLUSTER_TASKS

# How far back each timeframe reaches at least, finest first. Proxmox VE 8 reaches a little further.
REACH_BY_TIMEFRAME = {
    "hour": HOUR,
    "day": DAY,
    "week": 7 * DAY,
    "month": 30 * DAY,
    "year": 365 * DAY,
}
MAX_TASK_AGE_FOR_YEAR = 300 * DAY  # well within the year that the finest RRD archive holds


class Stretch(NamedTuple):
    """Consecutive rows of RRD data with one state. A row has the state of most of its step."""

    start: int
    end: int
    step: int
    is_running: bool | None


def choose_timeframes(now: float, since: float, use_hour: bool = False) -> Iterator[str]:
    """Yield the timeframes that are needed to look back to `since`, finest first.

    The last hour has finer data only in Proxmox VE 8, and costs one more request for each machine.
    """
    for timeframe, reach in REACH_BY_TIMEFRAME.items():
        if timeframe != "hour" or use_hour:
            yield timeframe
            if now - reach <= since:
                return


def probe_safe_to_request(reader: ClusterReader, path: str, timeframe: str) -> bool:
    """Whether the RRD data of the node or guest with an API path may be requested.

    A file that has not been written for a year gives an empty row for each minute of the year. That
    costs a worker of pvedaemon about 490 MiB, which it keeps. The timeframe "decade" is no way to
    find out, because old files serve it as "year".
    """
    node = parse_node_from_path(path)
    if timeframe != "year" or node in reader.reporting:
        return True
    since = reader.now - MAX_TASK_AGE_FOR_YEAR
    # A node whose pvestatd is dead still runs tasks.
    tasks = reader.fetch_list(CLUSTER_TASKS) if node in reader.offline else []
    if any(task.node == node and task.start_time > since for task in tasks):
        return True
    month = reader.fetch_list(build_stretches_endpoint(f"nodes/{node}", "month"))
    return any(stretch.is_running is not None for stretch in month)


def build_stretches_endpoint(path: str, timeframe: str) -> Endpoint[list[Stretch]]:
    return Endpoint(
        f"{path}/rrddata?timeframe={timeframe}",
        NO_GAP,  # without metrics, there is no RRD file
        timeout=DETAIL_TIMEOUT,
        cache_ttl=Ttl.STOP_TIME,
        throttle_per_node=True,
        parse=_parse_stretches,
    )


def _parse_stretches(data: object) -> list[Stretch]:
    """Parse an RRD response. A row has `cpu` while running, and `maxcpu` whenever measured."""
    steps = [
        (earlier["time"], row["time"], "cpu" in row if "cpu" in row or "maxcpu" in row else None)
        for earlier, row in pairwise(parse_rows(data))
        if earlier["time"] < row["time"]  # after an upgrade, new rows overlap the last old one
    ]
    stretches = []
    for (length, is_running), group in groupby(steps, lambda step: (step[1] - step[0], step[2])):
        members = list(group)
        stretches.append(Stretch(members[0][0], members[-1][1], length, is_running))
    return stretches
