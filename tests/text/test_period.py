"""Test the parsing of `since` and `until`."""

from datetime import UTC, datetime, timedelta, timezone
from zoneinfo import ZoneInfo

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from src.models import ProxmoxError
from src.text.period import parse_period
from src.text.times import TimeFormatter
from tests.support.outcomes import Outcome
from tests.support.random_values import HYPOTHESIS_SETTINGS, UNUSUAL_TEXT

PARIS = ZoneInfo("Europe/Paris")
HOUR, DAY = 3600, 86_400
# Lord Howe shifts its clocks by 30 minutes, and Santiago at midnight.
ZONES = st.sampled_from(
    [UTC, PARIS, *map(ZoneInfo, ("Australia/Lord_Howe", "America/Santiago", "Asia/Kathmandu"))]
)
DST_CHANGE_TIMES = (1774746000, 1792890000, 1775314800, 1788667200)
CURRENT_TIMES = st.one_of(
    st.integers(1_700_000_000, 1_900_000_000),
    st.builds(int.__add__, st.sampled_from(DST_CHANGE_TIMES), st.integers(-DAY, 2 * DAY)),
)
ZONES_AND_OFFSETS = ZONES | st.sampled_from([timezone(timedelta(hours=h)) for h in (1, -3.5)])
PRINTED_AGES = st.integers(1, 2 * 24 * 60) | st.integers(1, 400 * 24 * 60)  # in minutes
TIME_WORDS = (
    "on",
    "Thu",
    "today",
    "9999-12-31",
    "2:30",
    "12pm",
    "UTC",
    "+99",
    "CEST",
    "last",
    "1y",
)
CLOCK_TIMES = st.times().map(lambda time: f"{time:%H:%M}")


def parse_paris_time(text):
    return datetime.fromisoformat(text).replace(tzinfo=PARIS).timestamp()


NOW = parse_paris_time("2026-12-25 03:00")


@pytest.mark.parametrize(
    ("since", "until", "start", "end"),
    [
        ("90m", None, "2026-12-25 01:30", "2026-12-25 03:00"),
        ("1.5h", "now", "2026-12-25 01:30", "2026-12-25 03:00"),
        ("24H", "NOW", "2026-12-24 03:00", "2026-12-25 03:00"),
        (" 1w ", "2 days ago", "2026-12-18 03:00", "2026-12-23 03:00"),
        ("2h30m", "1 hour 15 Minutes", "2026-12-25 00:30", "2026-12-25 01:45"),
        ("Today", None, "2026-12-25 00:00", "2026-12-25 03:00"),
        ("yesterday", "yesterday", "2026-12-24 00:00", "2026-12-25 00:00"),
        ("yesterday 22:00", "2026-12-25 2:00", "2026-12-24 22:00", "2026-12-25 02:00"),
        ("7d", "24h", "2026-12-18 03:00", "2026-12-24 03:00"),
        ("2026-12-24", None, "2026-12-24 00:00", "2026-12-25 03:00"),
        ("2026-12-21", "2026-12-23", "2026-12-21 00:00", "2026-12-24 00:00"),
        ("2026-12-24", "2026-12-24", "2026-12-24 00:00", "2026-12-25 00:00"),
        ("2026-12-25", "2026-12-25", "2026-12-25 00:00", "2026-12-25 03:00"),
        ("2026-12-24 02:00", "2026-12-24T04:00:30", "2026-12-24 02:00", "2026-12-24 04:00:30"),
        ("2026-12-24T02:00Z", "2026-12-24T02:00-05:00", "2026-12-24 03:00", "2026-12-24 08:00"),
        ("2h", "2026-12-25T03:00:20+01:00", "2026-12-25 01:00", "2026-12-25 03:00"),
        ("2:00", None, "2026-12-25 02:00", "2026-12-25 03:00"),
        ("10:00", None, "2026-12-24 10:00", "2026-12-25 03:00"),
        ("02:00", "04:00", "2026-12-25 02:00", "2026-12-25 03:00"),
        ("04:00", "05:00", "2026-12-24 04:00", "2026-12-24 05:00"),
        ("22:00", "06:00", "2026-12-24 22:00", "2026-12-25 03:00"),
        ("2026-12-22 02:00", "04:00", "2026-12-22 02:00", "2026-12-22 04:00"),
        ("yesterday 01:00", "02:00", "2026-12-24 01:00", "2026-12-24 02:00"),
        ("yesterday 02:00", "02:00", "2026-12-24 02:00", "2026-12-25 02:00"),
        ("7d", "02:00", "2026-12-18 03:00", "2026-12-25 02:00"),
        ("2h", "2026-12-25 04:00", "2026-12-25 01:00", "2026-12-25 03:00"),
        ("12am", "2 AM", "2026-12-25 00:00", "2026-12-25 02:00"),
        ("12pm", "3:00 PM", "2026-12-24 12:00", "2026-12-24 15:00"),
        ("Monday", "wed", "2026-12-21 00:00", "2026-12-24 00:00"),
        ("Saturday at 3pm", "Fri 01:00", "2026-12-19 15:00", "2026-12-25 01:00"),
        ("last 24 hours", "-2h", "2026-12-24 03:00", "2026-12-25 01:00"),
        ("1 month", "24hrs", "2026-11-25 03:00", "2026-12-24 03:00"),
        ("1y", "1mo", "2025-12-25 03:00", "2026-11-25 03:00"),
        ("23:30 UTC", "2026-12-25 01:00 utc", "2026-12-25 00:30", "2026-12-25 02:00"),
        ("2026-12-24T02:00:00.000+0100", "Thu 03:30 CET", "2026-12-24 02:00", "2026-12-24 03:30"),
        ("22:00", "02:00", "2026-12-24 22:00", "2026-12-25 02:00"),
        ("2026-12-20", "2026-12-21 24:00", "2026-12-20 00:00", "2026-12-22 00:00"),
        ("2026-12-21T24:00:00.000Z", "Wed 24:00", "2026-12-22 01:00", "2026-12-24 00:00"),
        ("22:00", "24:00", "2026-12-24 22:00", "2026-12-25 00:00"),
        ("01h", "02H30", "2026-12-25 01:00", "2026-12-25 02:30"),
        ("yesterday 03h", "22h", "2026-12-24 03:00", "2026-12-24 22:00"),
        ("22h", "02h", "2026-12-24 22:00", "2026-12-25 02:00"),
        ("22h30", "01h", "2026-12-24 22:30", "2026-12-25 01:00"),
        ("22h30", None, "2026-12-24 22:30", "2026-12-25 03:00"),
        ("3h30", None, "2026-12-24 03:30", "2026-12-25 03:00"),
        ("yesterday 22h", "yesterday 23h", "2026-12-24 22:00", "2026-12-24 23:00"),
        ("48h", "02h", "2026-12-23 03:00", "2026-12-25 02:00"),
        ("22h", "2h", "2026-12-24 05:00", "2026-12-25 01:00"),
        ("1d 03h", "02h ago", "2026-12-24 00:00", "2026-12-25 01:00"),
        ("last Friday", "last Monday", "2026-12-18 00:00", "2026-12-22 00:00"),
        ("Noon", "midnight", "2026-12-24 12:00", "2026-12-25 00:00"),
        ("last Tue at noon", "yesterday noon", "2026-12-22 12:00", "2026-12-24 12:00"),
        ("midnight", None, "2026-12-25 00:00", "2026-12-25 03:00"),
    ],
)
def test_each_accepted_time_format_is_parsed(since, until, start, end):
    assert parse_period(since, until, NOW, PARIS) == (
        parse_paris_time(start),
        parse_paris_time(end),
    )


@pytest.mark.parametrize(
    ("since", "until", "problem"),
    [
        ("last night", None, 'since "last night" is not in an accepted form'),
        ("24", None, "not in an accepted form"),
        ("1M", None, "not in an accepted form"),
        ("last week", None, "not in an accepted form"),
        ("tomorrow", None, "not in an accepted form"),
        ("Monday 3", None, "not in an accepted form"),
        ("02:00-04:00", None, "not in an accepted form"),
        ("02:00 (UTC)", None, "not in an accepted form"),
        ("02:00 CST", None, "does not end in UTC, an offset or CET"),
        ("2026-07-01 02:00 CET", None, "does not end in UTC, an offset or CEST"),
        ("Mon 2026-12-24", None, "has a weekday that does not match its date"),
        ("15:00 am", None, "is not a valid date or time"),
        ("yesterday evening", None, 'since "yesterday evening" is not in an accepted form'),
        ("03/04/2026", None, "not in an accepted form"),
        ("2026-02-30", None, "is not a valid date or time"),
        ("2h", "25:00", 'until "25:00"'),
        (None, "2h", "until requires since"),
        ("1h", "2h", "(Fri 2026-12-25 02:00 CET) must be before until (Fri 2026-12-25 01:00 CET)"),
        ("Monday", "Saturday", "must be before until (Sat 2026-12-19 23:59 CET)"),
        ("2026-12-21 24:30", None, "is not a valid date or time"),
        ("Monday midnight", None, "not in an accepted form"),
        ("last today", None, "not in an accepted form"),
        ("02:00", "02:00", "must be before"),
        ("Fri 22:00", "Fri 23:00", 'since "Fri 22:00" is in the future'),
        ("2026-12-26", None, "is in the future"),
        ("999999w", None, "is too long ago"),
        ("2026-10-25 02:30", None, "is ambiguous on 2026-10-25"),
        ("2026-03-29 02:30", None, "did not exist on 2026-03-29"),
    ],
)
def test_an_invalid_period_is_refused_with_a_reason_and_advice(since, until, problem):
    with pytest.raises(ProxmoxError) as error:
        parse_period(since, until, NOW, PARIS)
    assert problem in error.value.cause
    assert "90m, 24h, 7d" in error.value.advice
    assert "Fri 2026-12-25 03:00 CET" in error.value.advice


def test_a_clock_time_that_occurred_twice_last_night_is_refused():
    with pytest.raises(ProxmoxError, match="ambiguous"):
        parse_period("02:30", None, parse_paris_time("2026-10-25 09:00"), PARIS)


def test_a_whole_day_has_25_hours_when_the_clocks_go_back():
    assert parse_period("2026-10-25", "2026-10-25", NOW, PARIS).duration == 25 * HOUR


def parse_period_or_return_error(since, until, now, zone):
    try:
        return parse_period(since, until, now, zone)
    except ProxmoxError as error:
        return str(error)


TIME_ARGUMENT_STRATEGY = st.one_of(
    st.none(),
    UNUSUAL_TEXT,
    CLOCK_TIMES,
    st.text("0123456789:-+TZ .mhd"),
    st.lists(st.sampled_from(TIME_WORDS), max_size=4).map(" ".join),
    st.dates().map(str),
    st.datetimes().map(str),
    st.datetimes(timezones=st.just(UTC)).map(str),
    st.builds("{}{}".format, st.integers(0, 10**7), st.sampled_from("mhdw")),
)


@HYPOTHESIS_SETTINGS
@given(TIME_ARGUMENT_STRATEGY, TIME_ARGUMENT_STRATEGY, CURRENT_TIMES, ZONES)
def test_any_input_gives_a_past_period_or_a_printable_error(since, until, now, zone):
    period = parse_period_or_return_error(since, until, now, zone)
    if isinstance(period, str):
        assert period.isprintable()
    else:
        assert 0 < period.start < period.end <= now


@HYPOTHESIS_SETTINGS
@given(
    st.integers(1, 5000),
    st.sampled_from([("m", 60), ("h", HOUR), ("d", DAY)]),
    CURRENT_TIMES,
    ZONES,
)
def test_a_duration_does_not_depend_on_the_time_zone(count, unit, now, zone):
    name, seconds = unit
    assert parse_period(f"{count}{name}", None, now, zone) == (now - count * seconds, now)


@HYPOTHESIS_SETTINGS
@given(st.integers(1, 400 * DAY), st.integers(-12 * 60, 14 * 60), CURRENT_TIMES, ZONES)
def test_a_time_with_an_offset_does_not_depend_on_the_zone(age, offset, now, zone):
    text = datetime.fromtimestamp(now - age, timezone(timedelta(minutes=offset))).isoformat()
    assert parse_period(text, None, now, zone).start == now - age


@HYPOTHESIS_SETTINGS
@given(st.integers(1, DAY), CURRENT_TIMES, ZONES)
def test_a_local_time_is_accepted_unless_daylight_saving_makes_it_ambiguous(age, now, zone):
    def wall_clock(time):
        return f"{datetime.fromtimestamp(time, zone):%Y-%m-%d %H:%M:%S}"

    start = now - age
    shifts = (-HOUR, -HOUR // 2, HOUR // 2, HOUR)
    if any(wall_clock(start + shift) == wall_clock(start) for shift in shifts):
        with pytest.raises(ProxmoxError, match="ambiguous"):
            parse_period(wall_clock(start), None, now, zone)
    else:
        assert parse_period(wall_clock(start), None, now, zone).start == start


@HYPOTHESIS_SETTINGS
@given(CLOCK_TIMES, CLOCK_TIMES, CURRENT_TIMES, ZONES)
def test_two_clock_times_select_the_period_that_began_last(since, until, now, zone):
    period = parse_period_or_return_error(since, until, now, zone)
    if isinstance(period, str):
        assert "when the clocks went" in period or "must be before" in period
        return
    start, end, current = (
        datetime.fromtimestamp(time, zone).replace(tzinfo=None) for time in (*period, now)
    )
    assert f"{start:%H:%M}" == since
    assert f"{end:%H:%M}" == until or period.end == now
    assert end - start <= timedelta(days=1)
    assert current - start < timedelta(days=1)


@HYPOTHESIS_SETTINGS
@given(PRINTED_AGES, PRINTED_AGES, CURRENT_TIMES, ZONES_AND_OFFSETS)
def test_every_printed_time_is_accepted_and_means_the_same(first_age, second_age, now, zone):
    assume(first_age != second_age)
    start, end = sorted((now // 60 - age) * 60 for age in (first_age, second_age))
    times = TimeFormatter(now, zone)
    for text in (
        str(start),
        times.format(start),
        times.format_with_day(start),
        times.format_with_age(start),
        times.format_when(start, is_estimate=True),
        TimeFormatter(start, zone).format_now(),
        f"{TimeFormatter(start, zone).format_now()} ({zone})",
    ):
        assert parse_period(text, None, now, zone).start == start, text
    since, until = times.format_span(start, end).split(" to ")
    assert parse_period(since, until, now, zone) == (start, end)


@pytest.mark.parametrize(
    ("since", "until", "hint"),
    [
        ("3h", "5h", " 3h means 3 hours ago, and 03h or 3:00 is a time of day."),
        ("14h", "16h", " 14h means 14 hours ago, and 14h00 or 14:00 is a time of day."),
        ("3d", "5d", ""),
    ],
)
def test_hours_in_the_wrong_order_may_have_been_meant_as_times_of_day(ask, since, until, hint):
    assert f"UTC).{hint} Use a duration" in ask(expect=Outcome.ERROR, since=since, until=until).text
