"""Formatting of timestamps. The date and time formats are defined only here."""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, tzinfo

MINUTE, HOUR, DAY = 60, 3600, 86_400  # seconds
WEEK = 7 * DAY
WEEKDAYS = ("Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun")  # %a would depend on the locale
MIN_AGE_DIFFERENCE = 0.1  # two times whose ages differ by a smaller fraction get one age


@dataclass(frozen=True)
class TimeFormatter:
    """Formats timestamps (seconds since 1970) in the cluster's local time.

    A time from today is shown without a day. A time from the previous six days includes the
    weekday. Any other time includes the date.
    """

    now: float
    zone: tzinfo = UTC

    def format_now(self) -> str:
        """Format the current time in full. Example: Fri 2026-12-25 19:44 CET."""
        now = self.to_local(self.now)
        return f"{self.format_full_date(self.now)} {now:%H:%M} {now.tzname()}"

    def format(self, time: float) -> str:
        """Format a time. Examples: 18:05, Thu 23:41, 2026-12-10 23:41."""
        return f"{self._format_day(time)} {self.format_clock(time)}".lstrip()

    def format_date(self, time: float) -> str:
        """Format only the date. Example: 2026-12-10."""
        return self.to_local(time).date().isoformat()

    def format_full_date(self, time: float) -> str:
        """Format a date with its weekday. Example: Thu 2026-12-10."""
        return f"{WEEKDAYS[self.to_local(time).weekday()]} {self.format_date(time)}"

    def format_full(self, time: float) -> str:
        """Format a time with its weekday and date. Example: Thu 2026-12-10 23:41."""
        return f"{self.format_full_date(time)} {self.format_clock(time)}"

    def format_clock(self, time: float) -> str:
        """Format the time of day.

        The time zone's name is added if the UTC offset at `time` differs from the current offset,
        or if a clock change repeats that time of day.
        """
        local = self.to_local(time)
        twin = local.replace(fold=1 - local.fold)
        if local.utcoffset() == twin.utcoffset() == self.to_local(self.now).utcoffset():
            return f"{local:%H:%M}"
        return f"{local:%H:%M} {local.tzname()}"

    def format_for_command(self, time: float) -> str:
        """Format a time as an argument of a command. Example: 2026-12-10 23:41."""
        return f"{self.to_local(time):%Y-%m-%d %H:%M}"

    def format_with_day(self, time: float) -> str:
        """Format a time that follows one from another day. Examples: today 18:05, Thu 23:41."""
        return f"{self._format_day(time) or 'today'} {self.format_clock(time)}"

    def format_with_age(self, time: float) -> str:
        """Format a past time with its age. Example: Thu 23:41 (20 h ago)."""
        return self.format_range([time])

    def format_span(self, start: float, end: float, joiner: str = "to") -> str:
        """Format a start and an end time. Examples: Thu 09:00 to 12:00, Wed 23:00 to Thu 01:00."""
        if start // MINUTE == end // MINUTE:
            return self.format(start)
        if self.to_local(start).date() == self.to_local(end).date():
            return f"{self.format(start)} {joiner} {self.format_clock(end)}"
        return f"{self.format_with_day(start)} {joiner} {self.format_with_day(end)}"

    def format_range(self, times: Iterable[float]) -> str:
        """Format the earliest and latest of `times`. Example: 01:01 to 01:44 (7 h ago)."""
        ordered = sorted(times)
        first, last = ordered[0], ordered[-1]
        return f"{self.format_span(first, last)} ({self._format_ages(first, last)})"

    def format_moment(self, time: float, is_estimate: bool = False) -> str:
        """Format a time with its prepositions. Examples: at about 18:05, on 2026-12-27 at 23:41."""
        clock = f"at {'about ' if is_estimate else ''}{self.format_clock(time)}"
        day = self._format_day(time)
        return f"on {day} {clock}" if day else clock

    def format_when(self, *times: float, is_estimate: bool = False) -> str:
        """Say when something happened, as a phrase with its preposition and age.

        Examples: at 18:05 (2 h ago), on Thu at 23:41 (20 h ago), between 01:01 and 01:44 (7 h ago).
        """
        first, last = min(times), max(times)
        ages = self._format_ages(first, last)
        if first // MINUTE == last // MINUTE:
            return f"{self.format_moment(first, is_estimate)} ({ages})"
        span = self.format_span(first, last, "and")
        return f"between {'about ' if is_estimate else ''}{span} ({ages})"

    def format_dates(self, *times: float) -> str:
        """Like `format_when`, but without the time of day. Example: on 2026-12-19 (17 days ago)."""
        first, last = min(times), max(times)
        start, end = self.format_date(first), self.format_date(last)
        dates = f"on {start}" if start == end else f"between {start} and {end}"
        return f"{dates} ({self._format_ages(first, last)})"

    def to_local(self, time: float) -> datetime:
        return datetime.fromtimestamp(time, self.zone)

    def _format_day(self, time: float) -> str:
        """Return the weekday or the date, or an empty string for today."""
        day = self.to_local(time).date()
        days_ago = (self.to_local(self.now).date() - day).days
        if days_ago == 0:
            return ""
        return WEEKDAYS[day.weekday()] if 0 < days_ago < 7 else self.format_date(time)

    def _format_ages(self, first: float, last: float) -> str:
        if last > self.now + MINUTE:
            return "by a clock that is ahead"
        oldest, newest = _format_age(self.now - first), _format_age(self.now - last)
        # Rounding can give two close times different ages.
        if oldest == newest or last - first < max(MINUTE, MIN_AGE_DIFFERENCE * (self.now - last)):
            return f"{newest} ago"
        return f"{oldest} to {newest} ago"


def _format_age(seconds: float) -> str:
    """Format an age in its largest unit, rounded like a duration. Examples: 5 min, 5 h, 3 days."""
    if seconds < MINUTE:
        return "under 1 min"
    if seconds < HOUR:
        return f"{int(seconds // MINUTE)} min"
    return f"{seconds / HOUR:.0f} h" if seconds < 2 * DAY else f"{seconds // DAY:.0f} days"
