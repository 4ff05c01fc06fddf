"""Test the usage and peaks of a real node against what really happened there."""

import re

import pytest

from tests.support.periods import build_period_scenarios
from tests.support.transcripts import run_scenario


@pytest.fixture
def replay_call(monkeypatch):
    return lambda name, position: run_scenario(build_period_scenarios(name)[position], monkeypatch)[
        0
    ]


def test_a_machine_does_not_inherit_the_usage_of_an_earlier_one_with_its_id(replay_call):
    result = replay_call("id-reused", 0)
    assert result.data["machines"][0]["usage"]["cpu_peak"] < 0.02
    peak = next(line for line in result.text.splitlines() if "10-06 09:00 to 15:00" in line)
    assert "destroyed since: CT 120." in peak
    assert "newblog" not in peak


def test_a_peak_says_how_much_load_is_unexplained_and_who_was_destroyed(replay_call):
    (peak,) = replay_call("busy-guest-destroyed", 0).data["peaks"]
    assert "3.1 of 4.0 busy CPUs. Also running then, and destroyed since: CT 121." in peak
    assert "Busiest" not in peak


def test_a_machine_that_explains_a_peak_is_called_the_busiest(replay_call):
    (peak,) = replay_call("burst-in-one-guest", 3).data["peaks"]
    assert peak.endswith(
        "Busiest: CT 102 (jellyfin), 3.6 cores. Apart from any consoles and shells, no task was "
        "running."
    )


def test_the_running_time_is_unknown_if_the_node_was_off(replay_call):
    text = replay_call("node-off-for-hours", 1).text
    assert "no data for 62% of the period; running time unknown" in text


def test_ten_minutes_in_coarse_data_show_their_peak_and_the_time_of_the_figures(replay_call):
    result = replay_call("short-peak-days-ago", 2)
    (peak,) = result.data["peaks"]
    assert "CPU 100% for part of the time between Mon 03:00 and 03:30" in peak
    assert "CT 104 (postgres)" in peak
    assert "CT 105 (ci-runner)" in peak
    assert result.data["nodes"][0]["usage"]["covers"] == "Mon 03:00 to 03:30"
    assert re.search("CPU average 40%.*; figures for Mon 03:00 to 03:30, because no", result.text)
