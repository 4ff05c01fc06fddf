"""Test that a weekly cycle gets no forecast, and what a storage without a forecast says instead."""

import re

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.overrides import set_response
from tests.support.periods import build_recorded_call, list_section
from tests.support.storage_series import (
    GIB,
    STATE,
    STEPS,
    build_rows,
    count_nights,
    find_storage,
    list_space_problems,
    replay_host,
    set_history,
    set_month,
)
from tests.support.tasks import DAY, HOUR

WEEK = 7 * DAY
MONTH_PATH = "/nodes/pve/storage/local-lvm/rrddata?timeframe=month"


@pytest.fixture(params=STEPS, ids=["version 9", "version 8"])
def list_storage(request, monkeypatch):
    """List a thin pool of 100 GiB. `used_at` maps an age to its usage, `size_at` to its size."""

    def list_storage(used_at, *overrides, size_at=lambda _: 100, days=30):
        def figures_at(age):
            return size_at(age), used_at(age)

        week = set_history("local-lvm", figures_at, request.param)
        month = set_month("local-lvm", figures_at, request.param, days)
        return replay_host(monkeypatch, *week, month, *overrides, tool="list_storage")

    return list_storage


def find_row(answer):
    return next(line for line in list_section(answer, "Storages") if line.startswith("local-lvm"))


def cycle(low, high, days_since_fall):
    return lambda age: low + (high - low) * ((days_since_fall * DAY - age) % WEEK) / WEEK


@pytest.mark.parametrize("days_since_fall", [1.5, 4, 6.9])
@pytest.mark.parametrize(("low", "high"), [(74, 81), (58, 86), (55, 60)])
def test_a_weekly_cycle_has_no_finding_and_no_date(list_storage, low, high, days_since_fall):
    answer = list_storage(cycle(low, high, days_since_fall))
    assert not list_space_problems(answer)
    assert find_storage(answer, "local-lvm")["full_in_days"] is None
    assert "full in" not in find_row(answer)


def test_guests_that_trim_on_different_days_are_a_cycle_too(list_storage):
    first, second = cycle(30, 44, 2), cycle(30, 44, 5.5)
    assert not list_space_problems(list_storage(lambda age: first(age) + second(age)))


def test_a_trim_that_is_an_hour_late_is_no_growth(list_storage):
    usual = cycle(58, 86, 1 / 24)
    assert not list_space_problems(list_storage(lambda age: usual(max(age, HOUR + 1))))


def clean_once(age):
    return 80 - 4 * age / DAY if age < 5 * DAY else 95 - age / DAY


def fill_twice(age):
    """Fill up a month ago, stay there with a nightly pruning, and fill again after a clean-up."""
    if age < 5 * DAY:
        return 80 - 4 * age / DAY
    return 82 - 5 * max(age / DAY - 23, 0) + 2 * (age % DAY > 12 * HOUR)


REAL_GROWTH = {
    "full before its next fall": lambda age: cycle(65, 93, 5)(age) + (2 if age > WEEK else 9),
    "rising peaks": lambda age: cycle(58, 86, 4)(age) - 4.5 * age / WEEK,
    "rising peaks, one deep fall": lambda age: (
        cycle(58, 86, 4)(age) - 4.5 * age / WEEK - (4 if age <= 4 * DAY else 0) + 2
    ),
    "a smaller last fall": lambda age: cycle(58, 86, 4)(age) + (4 if age <= 4 * DAY else 0),
    "faster for two days": lambda age: cycle(74, 81, 4)(age) + 3 * max(2 - age / DAY, 0),
    "slightly faster for two days": lambda age: cycle(60, 67, 4)(age) + 2 * max(2 - age / DAY, 0),
    "runs out every week": lambda age: min(cycle(70, 105, 3.5)(age), 95),
    "the last fall is missing": lambda age: cycle(58, 86, 1)(age) + (28 if age < DAY else 0),
    "cleaned once": clean_once,
    "cleaned once after weeks at its peak": fill_twice,
    "cleaned once, pruned each night": lambda age: clean_once(age) + 2 * (age % DAY > 18 * HOUR),
}


@pytest.mark.parametrize("case", REAL_GROWTH)
def test_real_growth_keeps_its_finding(list_storage, case):
    (problem,) = list_space_problems(list_storage(REAL_GROWTH[case]))
    assert "will be full" in problem


def test_the_forecast_stands_if_the_month_is_too_short(list_storage):
    assert list_space_problems(list_storage(cycle(58, 86, 4), days=14))


def test_the_forecast_stands_if_the_request_for_the_month_fails(list_storage):
    answer = list_storage(cycle(58, 86, 4), set_response(MONTH_PATH, None, 500, "got timeout"))
    assert list_space_problems(answer)
    assert not list_section(answer, "Not checked")


@pytest.mark.parametrize(("daily_growth", "requests"), [(0, 1), (0.5, 1), (2, 2)])
def test_the_overview_reads_the_month_only_for_a_finding(monkeypatch, daily_growth, requests):
    history = set_history("local-lvm", lambda age: (100, 70 - daily_growth * age / DAY))
    cluster = ChangingCluster(build_recorded_call(STATE, -1, *history).recorded)
    cluster.start(monkeypatch)
    new_client().get_overview()
    assert len(cluster.requests_to("/nodes/pve/storage/local-lvm/rrddata")) == requests


def test_a_single_jump_has_the_usage_of_a_week_ago(list_storage):
    answer = list_storage(lambda age: 76 if age > 2 * DAY else 87)
    assert "free, usage is 11.0 GiB higher than a week ago; for" in find_row(answer)
    assert find_storage(answer, "local-lvm")["past_usage"] == {
        "days_ago": 7,
        "used": 76 * GIB,
        "total": 100 * GIB,
        "lowest": 0.76,
        "highest": 0.87,
    }


@pytest.mark.parametrize(
    ("last_week", "change"), [(80, "4.0 GiB higher than"), (84, "about the same as")]
)
def test_a_moving_usage_has_its_range(list_storage, last_week, change):
    usages = [84, 84, 80, 87, 80, 87, last_week, last_week]
    row = find_row(list_storage(lambda age: usages[min(age // DAY, 7)]))
    assert f"usage is {change} a week ago and has been as low as 80% and as high as 87%" in row


def test_a_backup_before_the_pruning_is_steady(list_storage):
    answer = list_storage(lambda age: 73 if 8 * HOUR < age % DAY < 9 * HOUR else 70)
    assert "usage was steady in the last week" in find_row(answer)
    assert find_storage(answer, "local-lvm")["past_usage"] is None


def test_a_share_whose_size_keeps_shrinking_has_a_date(list_storage):
    answer = list_storage(lambda _: 700, size_at=lambda age: 790 + 60 * ((age + 8 * HOUR) // DAY))
    assert re.search("90.0 GiB free, [^;]+; full in about 1 day", find_row(answer))
    assert find_storage(answer, "local-lvm")["usage_trend"] == "growing"


def test_a_share_whose_size_has_shrunk_once_is_not_steady(list_storage):
    answer = list_storage(lambda _: 700, size_at=lambda age: 1210 if age > 3 * DAY else 790)
    assert "90.0 GiB free, usage was 58% (510.0 GiB free) a week ago" in find_row(answer)
    assert ", and the used space is now about the same;" in find_row(answer)
    assert find_storage(answer, "local-lvm")["usage_trend"] == "irregular"


def test_an_enlarged_storage_is_still_steady(list_storage):
    answer = list_storage(lambda _: 70, size_at=lambda age: 80 if age > DAY else 100)
    assert "usage was steady in the last week" in find_row(answer)


@pytest.mark.parametrize(
    ("nights", "text"),
    [
        (0, "usage is falling"),
        (2, "25.0 GiB lower than a week ago and has been as low as 54% and as high as 95% since"),
        (5, "full in about 3 days"),
    ],
)
def test_usage_is_falling_only_if_it_has_not_grown_since(list_storage, nights, text):
    def used_at(age):
        return 95 if age > 5 * DAY else 70 - 8 * min(count_nights(age), nights)

    assert text in find_row(list_storage(used_at))


@pytest.mark.parametrize(
    ("size", "change", "text"),
    [(100, 0.09, "about the same"), (10_000, 0.9, "about the same"), (10_000, 2, "2.0 GiB higher")],
)
def test_a_change_counts_from_a_thousandth_or_one_gib(list_storage, size, change, text):
    answer = list_storage(lambda age: 10 + change * (age < 3 * DAY), size_at=lambda _: size)
    assert f"usage is {text}" in find_row(answer)


@pytest.mark.parametrize(
    ("used_at", "text"),
    [
        (lambda _: 10, "usage is about the same as a week ago;"),
        (lambda age: 1.2 if age < 3 * DAY else 0.4, "usage is 819.2 MiB higher than a week ago;"),
        (lambda age: 30 if age < 3 * DAY else 10, "usage is 20.0 GiB higher than a week ago;"),
    ],
    ids=["level", "small and tripled", "one copy"],
)
def test_a_storage_under_half_full_has_its_past_usage_and_no_trend(list_storage, used_at, text):
    answer = list_storage(used_at)
    storage = find_storage(answer, "local-lvm")
    assert text in find_row(answer)
    assert storage["past_usage"]["used"] == pytest.approx(used_at(WEEK) * GIB)
    assert storage["usage_trend"] is None
    assert not list_space_problems(answer)


def test_under_a_day_of_data_gives_no_past_usage(list_storage):
    rows = build_rows(lambda _: (100, 10), HOUR // 2, days=1)[4:]
    answer = list_storage(lambda _: 10, set_response(MONTH_PATH.replace("month", "week"), rows))
    assert find_storage(answer, "local-lvm")["past_usage"] is None
    assert "usage" not in find_row(answer)
