"""Parsing of the `since` and `until` arguments into a span of time."""

import re
from datetime import date, datetime, time, timedelta, tzinfo
from typing import NamedTuple

from ..models import ProxmoxError
from .formatting import pluralize
from .sanitize import quote, sanitize
from .times import DAY, HOUR, MINUTE, TimeFormatter

SECONDS_BY_UNIT_PATTERN = {
    "mo(?:nth)?s?": 30 * DAY,
    "min(?:ute)?s?|(?-i:m)": MINUTE,  # a capital M is not accepted, because it often means months
    "h(?:ours?|rs?)?": HOUR,
    "d(?:ays?)?": DAY,
    "w(?:eeks?)?": 7 * DAY,
    "y(?:ears?|rs?)?": 365 * DAY,
}
DURATION_PART = rf"(\d{{1,6}}(?:\.\d{{1,3}})?) ?({'|'.join(SECONDS_BY_UNIT_PATTERN)})"
DURATION = re.compile(rf"(?ai)(?:-|last |past )?(?:{DURATION_PART} ?)+(?:ago)?")
# French notation, such as 06h or 22h30, after an optional day. Alone, 3h or 22h is a duration.
FRENCH_TIME = re.compile(r"(?ai)(?!last \d|past )(\D+ |[\d-]{10} )?([01]?\d|2[0-3]) ?h(\d\d)?")
CLOCK_BY_PATTERN = {
    r"\bnoon\b": "12:00",
    "^midnight$": "00:00",  # with a day, it could mean that day's start or its end
}
UNIX_TIME = re.compile(r"[0-9]{9,10}")
# A day, a clock time or both. The optional words and remarks are those that our answers print.
CALENDAR_TIME = re.compile(
    r"""(?aix)
    (?:on\ | (?P<last>last)\ (?=mon|tue|wed|thu|fri|sat|sun))?
    (?:(?P<day_name>[a-z]{3,9}) (?:,?\ |$))?
    (?:(?P<date>\d{4}-\d\d-\d\d) (?:[T\ ]|$))?
    (?:
        (?:at\ (?:about\ )?)?
        (?P<hour>\d\d?) (?=:|\ ?[ap]m) (?P<minutes>:[\d:.]{2,})? (?:\ ?(?P<half>[ap]m))?
        (?:
            (?:
                \ ?(?P<utc>UTC|GMT|Z)
                # Without a date, 02:00-04:00 is a range and not a time with an offset.
                | (?:\ (?:UTC|GMT)?|(?(date)|(?!))) (?P<offset>[+-][\d:]+)
                | \ (?P<zone_name>[a-z]{3,5})
            )
            (?:\ \(.+\))?
        )?
        (?:\ \(.+\ ago\))?
    )?
    """
)
WEEKDAY_NAMES = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
ONE_DAY = timedelta(days=1)
UNKNOWN_FORM = "is not in an accepted form"
CLOCK_TOLERANCE = MINUTE  # the caller's clock may be slightly ahead of the cluster's
ACCEPTED_FORMS = (
    "Use a duration before now (90m, 24h, 7d), a local day (yesterday, Monday, 2026-12-24), a "
    "clock time (02:00, 3pm), both (Thu 02:00, 2026-12-24 02:00), ISO 8601 with an offset "
    "(2026-12-24T02:00+01:00), or Unix time."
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

    A day without a clock time is included in full. A clock time without a day means its most recent
    occurrence in `since`, and its first occurrence after `since` in `until`. An `until` in the
    future means now.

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
    since, until = _translate_french_times(since, until)
    start = _parse_argument("since", since, now, zone)
    # A duration names no day that `until` could refer to: 7d until 02:00 ends in the last night.
    after = max(start, now - DAY) if DURATION.fullmatch(since) else start
    if until == since:
        after -= 1  # equal clock times are one moment, and not a day apart
    end = _parse_argument("until", until or "now", now, zone, after)
    if start >= end:
        # A whole day ends at the next midnight, but the error must name the day that was given.
        match = CALENDAR_TIME.fullmatch(until)
        last = end - 1 if match and not match["hour"] else end
        first, second = (TimeFormatter(moment, zone).format_now() for moment in (start, last))
        hint = _describe_hours_as_duration(since) or _describe_hours_as_duration(until)
        raise _InvalidTimeError(f"since ({first}) must be before until ({second}){hint}")
    return Span(start, end)


def _describe_hours_as_duration(text: str) -> str:
    """Return a further sentence if a duration such as 3h may have been meant as a time of day."""
    match = FRENCH_TIME.fullmatch(text)
    if not match:
        return ""
    hour = int(match[2])
    french = f"{hour:02}h" if hour < 10 else f"{hour}h00"
    return (
        f". {hour}h means {pluralize(hour, 'hour')} ago, and {french} or {hour}:00 is a time of day"
    )


def _translate_french_times(*texts: str) -> list[str]:
    """Rewrite times such as 22h30 as 22:30, if one of them cannot be a duration."""
    matches = list(map(FRENCH_TIME.fullmatch, texts))
    is_french = any(m and (m[1] or m[3] or re.fullmatch(r"0\d", m[2])) for m in matches)
    return [
        f"{match[1] or ''}{match[2]}:{match[3] or '00'}" if match and is_french else text
        for text, match in zip(texts, matches, strict=True)
    ]


def _parse_argument(name: str, text: str, now: float, zone: tzinfo, after: float = 0) -> int:
    """Parse `since`, or `until` if `after` is given, into a timestamp that is not in the future."""
    subject = f"{name} {quote(sanitize(text, 40))}"
    try:
        timestamp = _parse_time(text, now, zone, after)
    except _InvalidTimeError as error:
        raise _InvalidTimeError(f"{subject} {error}") from None
    except ValueError, OverflowError:
        raise _InvalidTimeError(f"{subject} is not a valid date or time") from None
    if timestamp > now + CLOCK_TOLERANCE and not after:
        raise _InvalidTimeError(f"{subject} is in the future")
    if timestamp < DAY:  # Windows cannot convert earlier times to local time
        raise _InvalidTimeError(f"{subject} is too long ago")
    return int(min(timestamp, now))


def _parse_time(text: str, now: float, zone: tzinfo, after: float) -> float:
    if text.lower() == "now":
        return now
    if UNIX_TIME.fullmatch(text):
        return int(text)
    if DURATION.fullmatch(text):
        return now - sum(
            float(count) * seconds
            for count, unit in re.findall(DURATION_PART, text, re.IGNORECASE)
            for pattern, seconds in SECONDS_BY_UNIT_PATTERN.items()
            if re.fullmatch(pattern, unit, re.IGNORECASE)
        )
    for pattern, replacement in CLOCK_BY_PATTERN.items():
        text = re.sub(pattern, replacement, text, flags=re.IGNORECASE)
    match = CALENDAR_TIME.fullmatch(text)
    if not match:
        raise _InvalidTimeError(UNKNOWN_FORM)
    day = _parse_day(match, datetime.fromtimestamp(now, zone).date())
    if day and not match["hour"]:
        # This is the first moment of a day even if a clock change skips or repeats midnight.
        return datetime.combine(day + ONE_DAY if after else day, time(), zone).timestamp()
    clock = _parse_clock(match, zone)
    if day and match["hour"] == "24":
        day += ONE_DAY
    local = datetime.combine(day, clock) if day else _choose_occurrence(clock, now, after)
    return _to_timestamp(local, match["zone_name"])


def _parse_day(match: re.Match[str], today: date) -> date | None:
    """Return the day of a calendar time, if it has one. A weekday is within the last seven days."""
    day = date.fromisoformat(match["date"]) if match["date"] else None
    if not match["day_name"]:
        return day
    days_ago_by_name = {"today": 0, "yesterday": 1}
    for weekday, name in enumerate(WEEKDAY_NAMES):
        days_ago_by_name[name] = days_ago_by_name[name[:3]] = (today.weekday() - weekday) % 7
    days_ago = days_ago_by_name.get(match["day_name"].lower())
    if days_ago is None:
        raise _InvalidTimeError(UNKNOWN_FORM)
    if match["last"] and not days_ago:
        days_ago = 7
    named_day = today - days_ago * ONE_DAY
    if day and day.weekday() != named_day.weekday():
        raise _InvalidTimeError("has a weekday that does not match its date")
    return day or named_day


def _parse_clock(match: re.Match[str], zone: tzinfo) -> time:
    """Return the time of day, with the given UTC offset or else with the cluster's zone."""
    hour = int(match["hour"])
    if match["half"]:
        if hour > 12:
            raise ValueError(hour)
        hour = hour % 12 + (12 if match["half"].lower() == "pm" else 0)
    offset = "Z" if match["utc"] else match["offset"] or ""
    clock = time.fromisoformat(f"{hour:02}{match['minutes'] or ''}{offset}")
    return clock.replace(tzinfo=clock.tzinfo or zone)


def _choose_occurrence(clock: time, now: float, after: float) -> datetime:
    """Return the first occurrence of a time of day after `after`, or else the most recent one."""
    local = datetime.combine(datetime.fromtimestamp(after or now, clock.tzinfo), clock)
    if after:
        return local if local.replace(fold=1).timestamp() > after else local + ONE_DAY
    return local if local.timestamp() <= now else local - ONE_DAY


def _to_timestamp(local: datetime, zone_name: str | None) -> float:
    """Convert a local time to a timestamp. `zone_name` is an abbreviation such as CEST.

    Raises _InvalidTimeError if a clock change skips that time, or repeats it and `zone_name` does
    not say which one is meant.
    """
    repeated = local.replace(fold=1)
    if local.timestamp() > repeated.timestamp():
        raise _InvalidTimeError(f"did not exist on {local.date()}, when the clocks went forward")
    timestamps = {
        candidate.timestamp()
        for candidate in (local, repeated)
        if not zone_name or zone_name.lower() == str(candidate.tzname()).lower()
    }
    if not timestamps:
        raise _InvalidTimeError(f"does not end in UTC, an offset or {local.tzname()}")
    if len(timestamps) > 1:
        raise _InvalidTimeError(f"is ambiguous on {local.date()}, when the clocks went back")
    return timestamps.pop()
