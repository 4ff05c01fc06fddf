"""Formatting of points in time. No other module knows their format."""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime

MINUTE, HOUR, DAY = 60, 3600, 86_400  # seconds


@dataclass(frozen=True)
class TimeFormatter:
    """Formats the times of one call. All times are in seconds since 1970."""

    now: float

    def format(self, time: float) -> str:
        """Format a time. Example: 2026-12-17 20:01 UTC."""
        return f"{datetime.fromtimestamp(time, UTC):%Y-%m-%d %H:%M} UTC"

    def format_with_age(self, time: float) -> str:
        """Format a past time with its age. Example: 2026-12-17 20:01 UTC (5 h ago)."""
        return f"{self.format(time)} ({self._format_ages(time)})"

    def format_range(self, times: Iterable[float]) -> str:
        """Format the first and the last of several past times, with their ages.

        Example: 2026-12-17 20:01 to 20:06 UTC (3 days ago). The last 24 hours need no date.
        """
        ordered = sorted(times)
        first, last = (datetime.fromtimestamp(t, UTC) for t in (ordered[0], ordered[-1]))
        is_one_day = first.date() == last.date()
        is_recent = is_one_day and abs(self.now - ordered[0]) < DAY
        text = f"{first:%H:%M}" if is_recent else f"{first:%Y-%m-%d %H:%M}"
        if ordered[0] // MINUTE != ordered[-1] // MINUTE:
            text += f" to {last:%H:%M}" if is_one_day else f" to {last:%Y-%m-%d %H:%M}"
        return f"{text} UTC ({self._format_ages(ordered[0], ordered[-1])})"

    def _format_ages(self, *times: float) -> str:
        if max(times) > self.now + MINUTE:
            return "by a clock that is ahead"
        ages = dict.fromkeys(_format_age(self.now - time) for time in times)
        return f"{' to '.join(ages)} ago"


def _format_age(seconds: float) -> str:
    """Format an age in its largest unit. Examples: 5 min, 5 h, 3 days."""
    if seconds < HOUR:
        return f"{max(1, int(seconds // MINUTE))} min"
    return f"{seconds / HOUR:.0f} h" if seconds < 2 * DAY else f"{seconds / DAY:.0f} days"
