"""Test that the year of RRD data is not requested where it may have a row for each minute."""

import re
from functools import cache

import pytest

from tests.support.events import START, add_task_at
from tests.support.faults import PVE3_OFFLINE
from tests.support.overrides import ensure_response, set_response, set_row
from tests.support.replay import record_requests
from tests.support.rrd import UsageEpisode, build_node_metrics, build_rrd_rows
from tests.support.scenarios import NOW
from tests.support.tasks import DAY

NODE_USAGE = {"cpu": 0.1, "maxcpu": 4, "mem": 1, "maxmem": 2, "disk": 1, "maxdisk": 2}


def clear_tasks_of_pve3(recorded):
    rows = ensure_response(recorded, "/cluster/tasks")["data"]
    rows[:] = [row for row in rows if row["node"] != "pve3"]


@cache
def end_metrics_of_pve3(days_ago):
    metrics = build_node_metrics(NODE_USAGE, [UsageEpisode(START - days_ago * DAY, NOW, None)], 0)
    return [
        set_response(
            f"/nodes/pve3/rrddata?timeframe={timeframe}",
            build_rrd_rows(metrics, {"timeframe": timeframe}, NOW, version=8),
        )
        for timeframe in ("day", "week", "month", "year")
    ]


def lose_pve3(days_ago, *task_ages):
    tasks = [add_task_at(-days * DAY, "qmstart", 400, node="pve3") for days in task_ages]
    return PVE3_OFFLINE, clear_tasks_of_pve3, *tasks, *end_metrics_of_pve3(days_ago)


def find_years_of_pve3(urls):
    return set(re.findall(r"/nodes/(pve3\S*)/rrddata\S*timeframe=year", " ".join(urls)))


def find_outage(answer):
    (problem,) = (line for line in answer.data["attention"] if "pve3 is offline" in line)
    assert problem.startswith("CRITICAL")
    return problem


@pytest.mark.parametrize("task_ages", [(), (400,)], ids=["no task", "an old task"])
def test_the_year_of_a_node_that_has_long_been_off_is_not_requested(ask, monkeypatch, task_ages):
    urls = record_requests(monkeypatch)
    answer = ask(*lose_pve3(399, *task_ages))
    assert "ended" not in find_outage(answer)
    assert not find_years_of_pve3(urls)


@pytest.mark.parametrize(
    ("state", "reason"),
    [
        (PVE3_OFFLINE, "offline"),
        (set_row("/nodes", "node", "pve3", status="unknown"), "the node reports no metrics"),
    ],
    ids=["offline", "unknown"],
)
def test_a_long_period_has_a_gap_for_that_node_and_its_guests(ask, monkeypatch, state, reason):
    urls = record_requests(monkeypatch)
    answer = ask(*lose_pve3(399), state, tool="list_machines", name="400", since="90d")
    assert re.search(f"past usage, past usage of machines[^:]* on pve3: {reason}", answer.text)
    assert not find_years_of_pve3(urls)


@pytest.mark.parametrize(
    ("state", "date"),
    [((2,), "Tue"), ((299, 299), "2026-02")],
    ids=["two days ago, without tasks", "months ago, with a task"],
)
def test_an_outage_keeps_its_date(ask, state, date):
    assert date in find_outage(ask(*lose_pve3(*state))).partition("The metrics of pve3 ended")[2]


@pytest.mark.parametrize("state", [(2,), (60, 60)], ids=["a row in the month", "a task"])
def test_a_long_period_is_read_for_a_node_that_ran_in_the_last_months(ask, monkeypatch, state):
    urls = record_requests(monkeypatch)
    answer = ask(*lose_pve3(*state), tool="list_machines", name="400", since="90d")
    assert "past usage" not in answer.text
    assert find_years_of_pve3(urls) == {"pve3", "pve3/qemu/400"}


def test_the_tasks_of_a_node_without_metrics_do_not_allow_any_year(ask, monkeypatch):
    urls = record_requests(monkeypatch)
    silent = set_row("/nodes", "node", "pve3", status="unknown")
    answer = ask(*lose_pve3(399, 1), silent, since="90d")
    assert "on pve3: the node reports no metrics" in answer.text
    assert not [url for url in urls if "/pve3/" in url and "timeframe=year" in url]
