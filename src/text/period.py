"""Parsing of the `since` and `until` arguments into a span of time."""

import re
from datetime import date, datetime, time, timedelta, tzinfo
from typing import NamedTuple

from ..models import ProxmoxError
from .sanitize import quote, sanitize
from .times import DAY, HOUR, MINUTE, TimeFormatter

UNIT_SECONDS = {"m": MINUTE, "h": HOUR, "d": DAY, "w": 7 * DAY}  # by the unit's first letter
# A capital M is not accepted, because it often means months.
DURATION_UNIT_PATTERN = r"m|(?ai:min(?:ute)?s?|h(?:ours?)?|d(?:ays?)?|w(?:eeks?)?)"
DURATION_PART = re.compile(rf"([0-9]{{1,6}}(?:\.[0-9]{{1,3}})?) ?({DURATION_UNIT_PATTERN})")
DURATION = re.compile(rf"(?:{DURATION_PART.pattern} ?)+(?:ago)?")
DAYS_AGO_BY_NAME = {"today": 0, "yesterday": 1}
CLOCK_TIME = re.compile(r"([01]?[0-9]|2[0-3]):([0-5][0-9])(?::([0-5][0-9]))?")
DATE = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
DATE_TIME = re.compile(rf"({DATE.pattern})[T ]([0-9]{{1,2}})(:[0-9:.]{{2,}}(?:Z|[+-][0-9:]+)?)")
CLOCK_TOLERANCE = MINUTE  # the caller's clock may be slightly ahead of the cluster's
ACCEPTED_FORMS = (
    "Use a duration before now (90m, 24h, 7d), a local date or date and time (2026-12-24, "
    "2026-12-24 02:00), ISO 8601 with an offset (2026-12-24T02:00+01:00), or a clock time (02:00)."
)


class Span(NamedTuple):
    """A span of time, in seconds since 1970."""

    start: float
    end: float

    @property
    def duration(self) -> float:
        return self.end - self.start

    def overlap(self, start: float, end: float) -> float:
        """Return how many seconds this span has in common with another."""
        return max(0, min(self.end, end) - max(self.start, start))


class _InvalidTimeError(Exception):
    """A time or period that cannot be used. The message says why."""


def parse_period(since: str | None, until: str | None, now: float, zone: tzinfo) -> Span:
    """Parse `since` and `until` into a period in the past. `until` defaults to now.

    A date means the start of that day. If both arguments are the same date, the period is that
    whole day.

    If both arguments are clock times, such as 02:00 and 03:00, the period is the most recent one
    that has already ended.

    Raises ProxmoxError, with the accepted forms and the current time, if the period is invalid.
    """
    try:
        return _parse_period((since or "").strip(), (until or "").strip(), now, zone)
    except _InvalidTimeError as error:
        current_time = TimeFormatter(now, zone).format_now()
        advice = f"{ACCEPTED_FORMS} The cluster's current time is {current_time}."
        raise ProxmoxError(f"Invalid period: {error}", advice) from None


def _parse_period(since: str, until: str, now: float, zone: tzinfo) -> Span:
    if not since:
        raise _InvalidTimeError("until requires since")
    today = datetime.fromtimestamp(now, zone).date()
    since, until = _resolve_day_name(since, today), _resolve_day_name(until, today)
    end = _parse_argument("until", until or "now", now, zone)
    if CLOCK_TIME.fullmatch(since) and CLOCK_TIME.fullmatch(until):
        start = _parse_argument("since", since, end, zone)
    else:
        start = _parse_argument("since", since, now, zone)
    if since == until and DATE.fullmatch(since):
        end = min(now, _find_start_of_day(date.fromisoformat(since) + timedelta(days=1), zone))
    if start >= end:
        times = TimeFormatter(now, zone)
        raise _InvalidTimeError(
            f"since ({times.format(start)}) must be before until ({times.format(end)})"
        )
    return Span(int(start), int(end))


def _resolve_day_name(text: str, today: date) -> str:
    """Replace "today" or "yesterday" with the date, as in "yesterday 02:00"."""
    word, space, rest = text.partition(" ")
    if word.lower() not in DAYS_AGO_BY_NAME or (rest and not CLOCK_TIME.fullmatch(rest)):
        return text
    return f"{today - timedelta(days=DAYS_AGO_BY_NAME[word.lower()])}{space}{rest}"


def _parse_argument(name: str, text: str, now: float, zone: tzinfo) -> float:
    """Parse `since` or `until` into a timestamp. Raises _InvalidTimeError for a future time."""
    subject = f"{name} {quote(sanitize(text, 40))}"
    try:
        timestamp = _parse_time(text, now, zone)
    except _InvalidTimeError as error:
        raise _InvalidTimeError(f"{subject} {error}") from None
    except (ValueError, OverflowError):
        raise _InvalidTimeError(f"{subject} is not a valid date or time") from None
    if timestamp > now + CLOCK_TOLERANCE:
        raise _InvalidTimeError(f"{subject} is in the future")
    if timestamp < DAY:  # Windows cannot convert earlier times to local time
        raise _InvalidTimeError(f"{subject} is too long ago")
    return int(min(timestamp, now))


def _parse_time(text: str, now: float, zone: tzinfo) -> float:
    if text.lower() == "now":
        return now
    if DURATION.fullmatch(text):
        parts = DURATION_PART.findall(text)
        return now - sum(float(count) * UNIT_SECONDS[unit[0].lower()] for count, unit in parts)
    if match := CLOCK_TIME.fullmatch(text):
        hour, minute, second = map(int, match.groups("0"))
        return _find_last_occurrence(time(hour, minute, second), now, zone)
    if DATE.fullmatch(text):
        return _find_start_of_day(date.fromisoformat(text), zone)
    if match := DATE_TIME.fullmatch(text):
        parsed = datetime.fromisoformat(f"{match[1]}T{match[2].zfill(2)}{match[3]}")
        return parsed.timestamp() if parsed.tzinfo else _to_timestamp(parsed.replace(tzinfo=zone))
    raise _InvalidTimeError("is not in an accepted form")


def _find_start_of_day(day: date, zone: tzinfo) -> float:
    """Return the first moment of a day, even if daylight saving time skips or repeats midnight."""
    return datetime.combine(day, time(), zone).timestamp()


def _find_last_occurrence(clock_time: time, now: float, zone: tzinfo) -> float:
    """Return the most recent timestamp whose local time of day is `clock_time`."""
    local = datetime.combine(datetime.fromtimestamp(now, zone).date(), clock_time, zone)
    if local.timestamp() > now:
        local -= timedelta(days=1)
    return _to_timestamp(local)


def _to_timestamp(local: datetime) -> float:
    """Convert a local time to a timestamp.

    Raises _InvalidTimeError if a daylight saving change skips or repeats that time.
    """
    first = local.timestamp()
    second = local.replace(fold=1).timestamp()
    if first > second:
        raise _InvalidTimeError(f"did not exist on {local.date()}, when the clocks went forward")
    if first < second:
        raise _InvalidTimeError(f"is ambiguous on {local.date()}, when the clocks went back")
    return first
