"""Finds how full a container's root disk was at the start and at the end of a period.

Proxmox records 0 bytes for a stopped container (`vmstatus` in LXC.pm), so an RRD row that includes
a start or a stop has too low an average. Such rows are skipped. That fails if every row has a stop,
as the weekly rows of Proxmox VE 8 do for a container that is off each night. The rows' maxima are
no substitute, because one peak would reverse the trend.
"""

from typing import NamedTuple

from ...cluster.parsing import RrdRow
from ...models import DiskMeasurement
from ...text.period import Span
from ...text.times import TimeFormatter
from ...transport.values import parse_int, parse_rows

MAX_SHORT_STOP_ROWS = 2  # a stop can lower two rows, and leave `cpu` in both
MIN_DIP_RATIO = 1.02


class RootDisk(NamedTuple):
    """The first and the last usable RRD row of a period."""

    first: RrdRow
    last: RrdRow


def parse_root_disk(data: object, period: Span, created: float) -> RootDisk | None:
    """Return None if no row is usable. The rows before `created` are another machine's."""
    rows: list[RrdRow] = [row for row in parse_rows(data) if isinstance(row.get("time"), int)]
    positions = [
        position
        for position in range(1, len(rows))
        if rows[position].get("disk") and rows[position]["time"] > period.start
        if created <= rows[position - 1]["time"] < period.end
    ]
    first = _find_usable_row(rows, positions)
    last = _find_usable_row(rows, positions[::-1])
    return RootDisk(first, last) if first and last else None


def build_measurement(row: RrdRow, times: TimeFormatter) -> DiskMeasurement:
    total = parse_int(row["maxdisk"]) or 0
    return DiskMeasurement(_parse_used(row), total, row["time"], times.format_with_day(row["time"]))


def _find_usable_row(rows: list[RrdRow], positions: list[int]) -> RrdRow | None:
    for position in positions:
        touches_stop = any(map(_is_stopped, rows[position - 1 : position + 2]))
        if rows[position].get("maxdisk") and not (touches_stop or _is_dip(rows, position)):
            return rows[position]
    return None


def _is_stopped(row: RrdRow) -> bool:
    return "maxcpu" in row and "cpu" not in row


def _is_dip(rows: list[RrdRow], position: int) -> bool:
    """Whether the usage is higher on each side that has data, as around a reboot."""
    before = rows[max(position - MAX_SHORT_STOP_ROWS, 0) : position]
    after = rows[position + 1 : position + 1 + MAX_SHORT_STOP_ROWS]
    levels = (max(map(_parse_used, side), default=0) for side in (before, after))
    return all(level > MIN_DIP_RATIO * _parse_used(rows[position]) for level in levels if level)


def _parse_used(row: RrdRow) -> int:
    return parse_int(row.get("disk")) or 0
