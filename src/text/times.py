"""Formatting of points in time."""

import re
from collections.abc import Iterable
from datetime import UTC, datetime

MINUTE, HOUR, DAY = 60, 3600, 86_400  # seconds


def write_time(seconds: float) -> str:
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M} UTC"


def write_age(seconds: float) -> str:
    """Write an age in its largest unit: 5 min, 5 h, 3 days."""
    if seconds < HOUR:
        return f"{max(1, int(seconds // MINUTE))} min"
    return f"{seconds / HOUR:.0f} h" if seconds < 2 * DAY else f"{seconds / DAY:.0f} days"


def write_past(seconds: float, now: float) -> str:
    """Write a time with its age, since no model knows what time it is.

    2026-12-17 20:01 UTC (5 h ago)
    """
    return f"{write_time(seconds)} ({_write_ago(now - seconds)})"


def _write_ago(*ages: float) -> str:
    """Write 5 h ago, or 1 min to 5 h ago."""
    if min(ages) < -MINUTE:
        return "by a clock that is ahead"
    return f"{' to '.join(dict.fromkeys(map(write_age, ages)))} ago"


def write_pasts(times: Iterable[float], now: float) -> str:
    """Write the first and the last of some times, with their age.

    2026-12-17 20:01 to 20:06 UTC (3 days ago). Without the date, it was in the last 24 hours.
    """
    ends = sorted(times)
    first, last = write_time(ends[0]), write_time(ends[-1])
    day = first.partition(" ")[0]
    span = f"{first.removesuffix(' UTC')} to {last.removeprefix(f'{day} ')}"
    if first == last:
        span = first
    if abs(now - ends[0]) < DAY and last.startswith(day):
        span = re.sub(r"\d+-\d+-\d+ ", "", span)
    return f"{span} ({_write_ago(now - ends[0], now - ends[-1])})"
