"""Test what is reported on a real host, 30 hours after a power cut or a reboot.

The `truth` of each file in tests/recordings/power-cut says what happened.
"""

import re

import pytest

from tests.support.overrides import set_response
from tests.support.periods import list_section, replay_state

POWER_CUT = "power-cut/30-hours-later"
FAILED_START = "power-cut/start-failed-at-boot"


def list_ids(text):
    return [int(vm_id) for vm_id in re.findall(r"(?:VM|CT) (\d+)", text)]


@pytest.mark.parametrize("tool", ["list_infrastructure", "list_machines"])
def test_only_the_machines_that_ran_until_the_power_cut_are_reported(monkeypatch, tool):
    (problem,) = list_section(replay_state(monkeypatch, POWER_CUT, tool=tool), "Problems")
    assert list_ids(problem) == [101, 104]


def test_the_finding_and_the_row_give_the_same_time(monkeypatch):
    answer = replay_state(monkeypatch, POWER_CUT, tool="list_machines", name="101")
    (problem,) = list_section(answer, "Problems")
    (machine,) = answer.data["machines"]
    assert "stopped on Tue at about 08:00 (30 h ago), give or take 30 min:" in problem
    assert machine["off_since_time"] == "about Tue 08:00 (30 h ago), give or take 30 min"


def test_a_machine_whose_rrd_request_fails_may_have_run_until_the_power_cut(monkeypatch):
    failure = set_response("/nodes/pve/lxc/202/rrddata?timeframe=week", None, 500, "got timeout")
    answer = replay_state(monkeypatch, POWER_CUT, -1, failure, tool="list_infrastructure")
    (problem,) = answer.data["attention"]
    assert list_ids(problem) == [101, 104, 202]
    assert "CT 202 (builder) on Tue at 08:00 (30 h ago) or earlier" in problem
    assert answer.data["not_seen"][0].startswith("stop times")


@pytest.mark.parametrize("call", [{}, {"tool": "list_machines", "name": "201"}], ids=str)
def test_one_finding_says_that_the_start_at_boot_failed(monkeypatch, call):
    problems = list_section(replay_state(monkeypatch, FAILED_START, **call), "Problems")
    (problem,) = (problem for problem in problems if "CT 201" in problem)
    assert "It is set to start at boot. The last start failed on Tue at 13:19" in problem
    assert problem.count("startup for container '201' failed") == 1
    assert "The container requires directory /mnt/pve/media/films." in problem
