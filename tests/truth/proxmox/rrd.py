"""Consolidate measurements into `rrddata` rows, as RRDtool does with the files of pmxcfs."""

import json
from bisect import bisect_right
from collections.abc import Iterator
from typing import NamedTuple

from tests.truth.cluster.history import DAY, HOUR, MINUTE

TIMEFRAMES = {  # by major version: the seconds per row, and the number of rows (PVE/RRD.pm)
    8: {
        "hour": (MINUTE, 70),
        "day": (30 * MINUTE, 70),
        "week": (3 * HOUR, 70),
        "month": (12 * HOUR, 70),
        "year": (7 * DAY, 70),
    },
    9: {
        "hour": (MINUTE, 60),
        "day": (MINUTE, 1440),
        "week": (30 * MINUTE, 336),
        "month": (30 * MINUTE, 1440),
        "year": (6 * HOUR, 1440),
    },
}


class Segment(NamedTuple):
    """A time in which no measured value changes. A field that is absent is unknown."""

    start: int
    end: int
    values: dict[str, float]


def find_finest_step(version: int, age: int) -> int:
    """Return the step of the finest timeframe that reaches back `age` seconds."""
    return min(step for step, rows in TIMEFRAMES[version].values() if step * (rows - 1) >= age)


def render_rows(segments: list[Segment], version: int, timeframe: str, cf: str, now: int) -> str:
    """Return the rows of a timeframe as JSON. A row's `time` is its end.

    `segments` must be contiguous and cover all time.
    """
    step, count = TIMEFRAMES[version][timeframe]
    end = now - now % step
    start = end - step * count
    minutes = list(consolidate(segments, start, end, MINUTE, "AVERAGE"))
    last_update = max(segment.end for segment in segments if segment.values)
    rows = []
    for first, last, values in consolidate(minutes, start, end, step, cf):
        if last > last_update:  # a row is written by the first update after its end
            values = {}
        fields = json.dumps(values | {"time": 0}).removesuffix("0}")
        rows += [f"{fields}{time}}}" for time in range(first + step, last + step, step)]
    if version == 9 and not values:  # only version 9 drops an empty last row
        rows.pop()
    return f"[{','.join(rows)}]"


def consolidate(
    segments: list[Segment], start: int, end: int, step: int, cf: str
) -> Iterator[Segment]:
    """Yield segments that begin and end at multiples of `step`."""
    starts = [segment.start for segment in segments]
    while start < end:
        index = bisect_right(starts, start) - 1
        whole_steps = (min(segments[index].end, end) - start) // step
        if whole_steps:
            row = Segment(start, start + whole_steps * step, segments[index].values)
        else:
            parts = segments[index : bisect_right(starts, start + step - 1)]
            row = Segment(start, start + step, _merge(parts, start, start + step, cf))
        yield row
        start = row.end


def _merge(parts: list[Segment], start: int, end: int, cf: str) -> dict[str, float]:
    """Merge the parts of one step. A field that is unknown for more than half of it is lost."""
    readings: dict[str, list[tuple[float, int]]] = {}
    for part in parts:
        seconds = min(part.end, end) - max(part.start, start)
        for name, value in part.values.items():
            readings.setdefault(name, []).append((value, seconds))
    merged = {}
    for name, pairs in readings.items():
        known_seconds = sum(seconds for _, seconds in pairs)
        if 2 * known_seconds >= end - start:
            average = sum(value * seconds for value, seconds in pairs) / known_seconds
            merged[name] = max(pairs)[0] if cf == "MAX" else average
    return merged
