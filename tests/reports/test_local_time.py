"""Test that answers show times in the cluster's time zone, and say which zone that is."""

from datetime import UTC, datetime
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import pytest

from src.text.formatting import format_duration
from src.text.times import DAY, HOUR, TimeFormatter
from tests.support.backup_nights import THIS_MORNING
from tests.support.overrides import NODES, set_response
from tests.support.scenarios import NOW, healthy_scenario
from tests.support.transcripts import run_scenario

PARIS = ZoneInfo("Europe/Paris")
LIST_TOOLS = ("list_infrastructure", "list_machines", "list_storage")


def set_time_zone(node, name, offset=HOUR):
    clock = {"timezone": name, "time": NOW, "localtime": NOW + offset}
    return set_response(f"/nodes/{node}/time", clock)


def parse_paris_time(text, fold=0):
    return datetime.fromisoformat(text).replace(tzinfo=PARIS, fold=fold).timestamp()


def call_on_healthy_cluster(monkeypatch, tool, *overrides, **arguments):
    return run_scenario(healthy_scenario("", tool, *overrides, **arguments), monkeypatch)[0]


ALL_NODES_IN_PARIS = [set_time_zone(node, "Europe/Paris") for node in NODES]


@pytest.mark.parametrize("tool", LIST_TOOLS)
def test_each_read_only_tool_shows_the_local_time_once(monkeypatch, tool):
    result = call_on_healthy_cluster(monkeypatch, tool, *ALL_NODES_IN_PARIS)
    assert result.data["local_time"] == "Thu 2026-12-17 20:03 CET (Europe/Paris)"
    assert result.text.count(f"Local time: {result.data['local_time']}.") == 1
    assert "UTC" not in result.text


def test_the_time_of_a_backup_is_shown_in_the_local_time_zone(monkeypatch):
    (machine,) = call_on_healthy_cluster(
        monkeypatch, "list_machines", *ALL_NODES_IN_PARIS, name="db"
    ).data["machines"]
    assert machine["last_backup_time"] == "18:04 (2 h ago)"


def test_the_time_zone_of_most_nodes_is_used(monkeypatch):
    tokyo = set_time_zone("pve1", "Asia/Tokyo", 9 * HOUR)
    result = call_on_healthy_cluster(
        monkeypatch, "list_machines", *ALL_NODES_IN_PARIS, tokyo, node="pve1"
    )
    expected = "Thu 2026-12-17 20:03 CET (Europe/Paris; pve1 uses Asia/Tokyo)"
    assert result.data["local_time"] == expected


def test_another_time_zone_is_preferred_even_if_most_nodes_use_utc(monkeypatch):
    result = call_on_healthy_cluster(
        monkeypatch, "list_storage", set_time_zone("pve3", "Europe/Paris")
    )
    assert result.data["local_time"].endswith("CET (Europe/Paris; pve1 uses UTC, pve2 uses UTC)")


def test_without_a_zone_database_the_offset_of_the_node_is_used(monkeypatch):
    def missing(name):
        raise ZoneInfoNotFoundError(name)

    monkeypatch.setattr("src.transport.time_zone.ZoneInfo", missing)
    monkeypatch.setattr("src.reports.sections.available_timezones", set)
    india = [set_time_zone(node, "Asia/Kolkata", 5 * HOUR + 1800) for node in NODES]
    result = call_on_healthy_cluster(monkeypatch, "list_storage", *india)
    assert result.data["local_time"].startswith("Fri 2026-12-18 00:33 UTC+05:30 (Asia/Kolkata; ")
    assert "all times use the current offset, even those before a clock change" in result.text
    assert "Python lacks a time zone database" in result.text
    assert "tzdata" in result.text
    on_utc = call_on_healthy_cluster(monkeypatch, "list_storage")
    assert on_utc.data["local_time"] == "Thu 2026-12-17 19:03 UTC"


def test_a_zone_that_the_database_lacks_is_not_blamed_on_a_missing_database(monkeypatch):
    unknown = [set_time_zone(node, "Europe/Atlantis") for node in NODES]
    result = call_on_healthy_cluster(monkeypatch, "list_storage", *unknown)
    assert "20:03 UTC+01:00 (Europe/Atlantis; Python lacks this time zone" in result.text
    assert "tzdata" in result.text


@pytest.mark.parametrize("tool", ["list_infrastructure", "list_machines"])
def test_until_now_without_since_asks_for_the_present(monkeypatch, tool):
    result = call_on_healthy_cluster(monkeypatch, tool, until="Now")
    assert result.text == call_on_healthy_cluster(monkeypatch, tool).text


def test_times_are_in_utc_if_the_token_may_not_read_the_time_zone(monkeypatch):
    refusal = "Permission check failed (/nodes/pve1, Sys.Audit)"
    refused = [set_response(f"/nodes/{node}/time", None, 403, refusal) for node in NODES]
    assert call_on_healthy_cluster(monkeypatch, "list_storage", *refused).data["local_time"] == (
        "Thu 2026-12-17 19:03 UTC (the cluster's time zone is unknown: the token needs Sys.Audit)"
    )


def test_the_time_zone_is_known_if_only_one_node_responds(monkeypatch):
    failing = [
        set_response(f"/nodes/{node}/time", None, 595, "No route to host") for node in NODES[:2]
    ]
    result = call_on_healthy_cluster(monkeypatch, "list_storage", *ALL_NODES_IN_PARIS, *failing)
    assert result.data["local_time"].endswith("CET (Europe/Paris)")


def test_a_time_before_a_daylight_saving_change_is_shown_with_its_zone():
    times = TimeFormatter(parse_paris_time("2026-10-25 09:00"), PARIS)
    first, second = (
        parse_paris_time("2026-10-25 02:30"),
        parse_paris_time("2026-10-25 02:30", fold=1),
    )
    assert times.format_when(first) == "at 02:30 CEST (8 h ago)"
    assert times.format_when(second) == "at 02:30 CET (6 h ago)"
    assert times.format_span(first, second) == "02:30 CEST to 02:30 CET"
    assert times.format(second + HOUR) == "03:30"


@pytest.mark.parametrize(
    ("age", "expected"),
    [
        (5, "at 00:29 (under 1 min ago)"),
        (HOUR / 4, "at 00:15 (15 min ago)"),
        (HOUR, "on Thu at 23:30 (1 h ago)"),
        (6 * DAY, "on Sat at 00:30 (6 days ago)"),
        (7 * DAY, "on 2026-12-18 at 00:30 (7 days ago)"),  # "Fri" would mean today
    ],
)
def test_a_formatted_time_omits_the_day_only_for_the_current_local_day(age, expected):
    times = TimeFormatter(parse_paris_time("2026-12-25 00:30"), PARIS)
    assert times.format_when(times.now - age) == expected


def test_two_times_in_the_same_minute_are_shown_as_one_time():
    first = parse_paris_time("2026-12-25 01:01")
    times = TimeFormatter(first + 6.5 * HOUR + 20, PARIS)
    assert times.format_when(first, first + 40) == "at 01:01 (6 h ago)"


@pytest.mark.parametrize(
    ("oldest", "newest", "expected"),
    [
        (9.5 * DAY + 180, 9.5 * DAY - 180, "(9 days ago)"),
        (7.5 * HOUR + 180, 7.5 * HOUR - 180, "(7 h ago)"),
        (10 * DAY, 7 * DAY, "(10 days to 7 days ago)"),
    ],
)
def test_a_short_range_has_only_one_age(oldest, newest, expected):
    times = TimeFormatter(NOW, PARIS)
    assert times.format_range([NOW - oldest, NOW - newest]).endswith(expected)


def test_the_times_of_a_period_can_be_passed_back(monkeypatch):
    def call(since, until):
        arguments = {"since": since, "until": until}
        result = call_on_healthy_cluster(monkeypatch, "list_infrastructure", **arguments)
        return result.data["period"]

    period = call("yesterday 02:00", "today 04:00")
    assert call(period["since_time"], period["until_time"]) == period
    assert call(period["since"], period["until"]) == period


@pytest.mark.parametrize("hours", [10.7, 47.6, 71, 92])
def test_an_age_is_rounded_like_an_uptime(hours):
    seconds = int(hours * HOUR)
    times = TimeFormatter(THIS_MORNING, UTC)
    assert times.format_with_age(THIS_MORNING - seconds).endswith(
        f"({format_duration(seconds)} ago)"
    )
