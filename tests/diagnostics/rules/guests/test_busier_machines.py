"""Test the observation that a machine has become busier."""

import re

import pytest

from tests.support.faults import add_finished_task, delay_response
from tests.support.mcp_client import call_tool
from tests.support.overrides import set_machine, set_response, set_row
from tests.support.replay import record_requests
from tests.support.rrd import TIMEFRAMES
from tests.support.scenarios import NOW, healthy_scenario
from tests.support.tasks import DAY, HOUR, TASK_LIST_PATH
from tests.support.transcripts import run_scenario

MONTH_PATH = "/nodes/pve1/{}/rrddata?timeframe=month"
OFF = {"cpu": None}


def set_month(get_values, version=9, machine="qemu/100", end=NOW):
    """Set a machine's rows. `get_values` takes a row's age in days, and returns its changes."""
    step, count = TIMEFRAMES[version]["month"]
    last = end // step * step

    def override(recorded):
        rows = []
        for time in range(last - (count - 1) * step, last + 1, step):
            row = {"time": time, "cpu": 0.04, "maxcpu": 4} | get_values((last - time) / DAY)
            rows.append({name: value for name, value in row.items() if value is not None})
        set_response(MONTH_PATH.format(machine), rows)(recorded)

    return override


def rise(days_ago=5, cpu=0.41, before=(), **changes):
    return lambda age: {"cpu": cpu} | changes if age < days_ago else dict(before)


def run_for_ten_hours(age, cpu):
    return {"cpu": cpu} if age % 1 < 10 / 24 else OFF


BUSY = set_machine("qemu/100", cpu=0.4)


@pytest.fixture
def find_observation(ask):
    def find_observation(*overrides):
        lines = ask(BUSY, *overrides).data["observations"]
        return " ".join(line for line in lines if "busier" in line)

    return find_observation


@pytest.fixture
def list_month_requests(monkeypatch):
    urls = record_requests(monkeypatch)
    pattern = re.compile(r"/(\d+)/rrddata\?timeframe=month")
    return lambda: [int(match[1]) for url in urls if (match := pattern.search(url))]


@pytest.mark.parametrize("version", [8, 9])
def test_a_rise_has_its_date_and_both_averages(find_observation, version):
    assert find_observation(set_month(rise(), version)) == (
        "VM 100 (web) on pve1 has become busier: it has used 41% of its CPUs on average since "
        "about 2026-12-12, and 4% before. For its usage and events by day, use list_machines with "
        "its name and since=30d."
    )


RISES = {
    "one full day": (rise(1), "41% of its CPUs on average since about 2026-12-16, and 4%"),
    "in the middle of a day": (rise(3.5), "41% of its CPUs on average since about 2026-12-13"),
    "after seven days": (lambda age: OFF if age >= 9 else rise(1)(age), "since about 2026-12-16"),
    "twice and 10 points": (rise(cpu=0.201, before={"cpu": 0.1}), "20% of its CPUs"),
    "it pauses on one day": (lambda age: {} if 2 <= age < 3 else rise(7)(age), "2026-12-10"),
    "a short day since is left out": (
        lambda age: run_for_ten_hours(age, 1) if 2 <= age < 3 else rise()(age),
        "41% of its CPUs on average since about 2026-12-12",
    ),
    "uneven earlier days are averaged": (
        lambda age: OFF if age >= 16 else {"cpu": 0.14} if age >= 13 else rise()(age),
        "since about 2026-12-12, and 7% before",
    ),
    "it was off in between": (lambda age: OFF if 3 <= age < 9 else rise()(age), "2026-12-14"),
}


@pytest.mark.parametrize("version", [8, 9])
@pytest.mark.parametrize("state", RISES)
def test_a_rise_is_dated_to_within_a_day(find_observation, state, version):
    get_values, expected = RISES[state]
    assert expected in find_observation(set_month(get_values, version))


@pytest.mark.parametrize(
    ("days", "hours"), [([12], 2), (range(15, 30), 4)], ids=["one day", "a stopped VM's backups"]
)
def test_days_with_a_few_busy_hours_hide_no_rise(find_observation, days, hours):
    def get_values(age):
        if int(age) not in days:
            return rise()(age)
        return {"cpu": 0.9} if round(age % 1 * 24, 1) < hours else OFF

    assert "since about 2026-12-12, and 4% before" in find_observation(set_month(get_values))


QUIET_USAGE = {
    "under twice": rise(cpu=0.39, before={"cpu": 0.2}),
    "under 10 points": rise(cpu=0.13),
    "a weekly rhythm": lambda age: {"cpu": 0.5} if age % 7 < 2 else {},
    "one earlier day was as busy": lambda age: {"cpu": 0.4} if age < 5 or 20 <= age < 21 else {},
    "it is now off at night": lambda age: rise()(age) | (OFF if age < 5 and age % 1 >= 0.5 else {}),
    "it ran for half of the last day": lambda age: OFF if 0.5 <= age < 1 else rise()(age),
    "fewer CPUs": rise(cpu=0.16, maxcpu=1),
    "it has calmed down": lambda age: {} if age < 1 else rise()(age),
    "most days since were calm": lambda age: {"cpu": 0.4} if age < 1 or 4 <= age < 6 else {},
    "the first day since was calm": lambda age: (
        OFF if age >= 11 else {} if 2 <= age < 3 else rise(4)(age)
    ),
    "it was as busy for ten hours a day": lambda age: (
        run_for_ten_hours(age, 0.5) if 7 <= age < 21 else rise(7, 0.5)(age)
    ),
    "the earlier days were short": lambda age: (
        run_for_ten_hours(age, 0.04) if age >= 8 else rise(1)(age)
    ),
    "six earlier days": lambda age: OFF if age >= 8 else rise(1)(age),
}


@pytest.mark.parametrize("version", [8, 9])
@pytest.mark.parametrize("state", QUIET_USAGE)
def test_usage_without_a_lasting_rise_is_quiet(find_observation, state, version):
    assert not find_observation(set_month(QUIET_USAGE[state], version))


QUIET_STATES = {
    "under 25% now": set_machine("qemu/100", cpu=0.24),
    "a lock": set_machine("qemu/100", lock="backup"),
    "a reused ID": add_finished_task("qmcreate", 100, 6 * 24 * 60),
    "an offline node": set_row("/nodes", "node", "pve1", status="offline"),
    "the clock has stepped forward": set_month(rise(), end=NOW - 2 * DAY),
    "the clock has stepped back": set_month(rise(), end=NOW + 2 * DAY),
}


@pytest.mark.parametrize("state", QUIET_STATES)
def test_a_rise_that_may_not_describe_the_machine_now_is_quiet(find_observation, state):
    assert not find_observation(set_month(rise()), QUIET_STATES[state])


@pytest.mark.parametrize(("uptime", "may_be_former"), [(5 * DAY, True), (20 * DAY, False)])
def test_without_the_tasks_only_the_uptime_rules_out_a_reused_id(
    find_observation, uptime, may_be_former
):
    observation = find_observation(
        set_month(rise()),
        set_machine("qemu/100", uptime=uptime),
        set_response(TASK_LIST_PATH.format("pve2"), status=500),
    )
    assert "has become busier" in observation
    assert ("may be that of a former machine with this ID" in observation) is may_be_former


def test_only_the_three_busiest_machines_are_requested(ask, list_month_requests):
    usage = {"qemu/100": 0.3, "qemu/101": 0.6, "lxc/200": 0.5, "lxc/201": 0.4}
    ask(*(set_machine(name, cpu=cpu, status="running") for name, cpu in usage.items()))
    assert list_month_requests() == [101, 200, 201]


@pytest.mark.parametrize(
    "arguments",
    [
        {"since": "24h"},
        {"tool": "list_machines", "name": "100"},
        {"tool": "list_machines", "node": "pve1"},
        {"tool": "list_storage"},
    ],
    ids=str,
)
def test_other_calls_request_no_month(ask, list_month_requests, arguments):
    ask(BUSY, **arguments)
    assert not list_month_requests()


def test_the_rows_are_cached_for_an_hour(monkeypatch, list_month_requests):
    scenario = healthy_scenario("", "list_infrastructure", BUSY, set_month(rise(), version=8))
    _, replay = run_scenario(scenario, monkeypatch)
    for seconds, requests in ((HOUR - 60, [100]), (60, [100, 100])):
        replay.clock.sleep(seconds)
        assert "has become busier" in call_tool("list_infrastructure").text
        assert list_month_requests() == requests


@pytest.mark.parametrize(
    ("fault", "requests"),
    [
        (set_response(MONTH_PATH.format("qemu/100"), status=500), [100, 200]),
        (delay_response(MONTH_PATH.format("qemu/100"), 3600), [100]),
    ],
    ids=["an error", "a hang"],
)
def test_a_failed_request_is_no_gap_and_costs_at_most_3_s(
    monkeypatch, list_month_requests, fault, requests
):
    state = BUSY, set_machine("lxc/200", cpu=0.3)
    answer, replay = run_scenario(
        healthy_scenario("", "list_infrastructure", *state, fault), monkeypatch
    )
    assert list_month_requests() == requests
    assert replay.clock.now < 3.2
    assert (
        answer == run_scenario(healthy_scenario("", "list_infrastructure", *state), monkeypatch)[0]
    )


def test_a_machine_that_began_late_on_the_last_calm_day_may_have_a_reused_id(find_observation):
    observation = find_observation(
        set_month(rise(5.1)),
        set_machine("qemu/100", uptime=int(5.1 * DAY)),
        set_response(TASK_LIST_PATH.format("pve2"), status=500),
    )
    assert "may be that of a former machine with this ID" in observation


def test_a_call_that_has_used_up_its_time_requests_no_month(ask, list_month_requests):
    ask(BUSY, delay_response("/nodes", 9.5))
    assert not list_month_requests()
