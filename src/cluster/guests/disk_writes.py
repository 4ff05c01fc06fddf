"""Since when a VM has written nothing to its disks, according to its RRD data."""

from itertools import pairwise
from typing import NamedTuple

from ...models import Machine
from ...text.times import MINUTE
from ...transport.endpoint import DETAIL_TIMEOUT, Endpoint
from ...transport.reader import ClusterReader
from ...transport.values import parse_number, parse_rows
from ..history.stretches import REACH_BY_TIMEFRAME

MAX_DATA_AGE = 3 * MINUTE  # the newest row is unfinished, and the one before may be unwritten


class WriteRate(NamedTuple):
    """An RRD row that has `diskwrite`."""

    start: int
    end: int
    bytes_per_second: float


def fetch_start_of_write_pause(reader: ClusterReader, vm: Machine) -> float:
    """Return the time since which the data has neither a write nor a gap. That may be now.

    A coarser timeframe is fetched only if the finer ones do not show where the pause began.
    """
    since = reader.now
    for timeframe in REACH_BY_TIMEFRAME:
        rates = reader.fetch(_build_endpoint(vm, timeframe))
        if not isinstance(rates, list):
            break
        for rate in reversed(rates):
            if rate.start >= since:
                continue
            precedes_gap = rate.end < min(since, reader.now - MAX_DATA_AGE)
            if rate.bytes_per_second or precedes_gap:
                return since
            since = rate.start
        if since == reader.now:  # there is no current data
            break
    return since


def _build_endpoint(vm: Machine, timeframe: str) -> Endpoint[list[WriteRate]]:
    return Endpoint(
        f"{vm.path}/rrddata?timeframe={timeframe}",
        "disk writes of VMs that may not have been thawed",
        DETAIL_TIMEOUT,
        parse=_parse_write_rates,
    )


def _parse_write_rates(data: object) -> list[WriteRate]:
    return [
        WriteRate(earlier["time"], row["time"], rate)
        for earlier, row in pairwise(parse_rows(data))
        if (rate := parse_number(row.get("diskwrite"))) is not None
    ]
