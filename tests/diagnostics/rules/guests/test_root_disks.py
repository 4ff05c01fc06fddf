"""Test the overview's line on containers whose root disk is 80% to 90% full."""

import pytest

from tests.support.events import add_task_at, forget_tasks_before
from tests.support.faults import delay_response
from tests.support.overrides import set_machine, set_resource, set_response
from tests.support.periods import list_section
from tests.support.scenarios import NOW
from tests.support.tasks import DAY, HOUR

SIZE = 8 << 30
PATH = "/nodes/pve1/lxc/200/rrddata?timeframe=week"


def fill(ratio, **changes):
    return set_machine("lxc/200", disk=int(ratio * SIZE), maxdisk=SIZE, **changes)


def set_week(ratio_at):
    """`ratio_at` maps an age to the usage, or to 0 while the container is stopped."""
    rows = [
        {"time": NOW - age, "maxcpu": 1, "maxdisk": SIZE, "disk": ratio_at(age) * SIZE}
        | ({"cpu": 0.1} if ratio_at(age) else {})
        for age in range(7 * DAY - HOUR, 0, -3 * HOUR)
    ]
    return set_response(PATH, rows)


def find_line(answer):
    return next((s for s in list_section(answer, "Observations") if "root disk" in s), "")


GROWTH = set_week(lambda age: 0.76 if age > 3 * DAY else 0.86)


def test_the_line_has_the_usage_now_and_a_week_ago(ask):
    answer = ask(fill(0.87), GROWTH)
    assert find_line(answer) == (
        "Containers whose root disk is 80% to 90% full: CT 200 (ct) at 87% of 8.0 GiB (was 76% "
        "of 8.0 GiB 7 days ago). An unprivileged container on ext4 is full at about 94%."
    )
    assert find_line(answer) in answer.data["observations"]


@pytest.mark.parametrize("ratio", [0.79, 0.91])
def test_other_containers_are_not_in_it(ask, ratio):
    assert not find_line(ask(fill(ratio), GROWTH))


def test_only_the_five_fullest_are_named(ask):
    fields = {"type": "lxc", "node": "pve1", "status": "running", "maxdisk": 100, "name": "ct"}
    containers = [set_resource(f"lxc/{n}", vmid=n, disk=n - 800, **fields) for n in range(881, 888)]
    line = find_line(ask(*containers, set_response("/nodes/pve1/lxc", status=500)))
    assert ": CT 887 (ct) at 87%" in line
    assert "CT 883 (ct) at 83% of 0.0 MiB and 2 more." in line


@pytest.mark.parametrize(
    ("overrides", "past"),
    [
        (
            [set_week(lambda age: 0 if age > 4 * DAY else 0.4 if age > 3.9 * DAY else 0.86)],
            "4 days",
        ),
        ([GROWTH, add_task_at(-2 * DAY - 9 * HOUR, "vzcreate", 200)], "2 days"),
        ([GROWTH, forget_tasks_before(-2 * DAY - 9 * HOUR)], "2 days"),
    ],
    ids=["a stop", "a reused ID", "forgotten tasks"],
)
def test_the_past_figure_is_of_the_same_running_container(ask, overrides, past):
    assert f"(was 86% of 8.0 GiB {past} ago)" in find_line(ask(fill(0.87, uptime=60), *overrides))


def test_a_long_run_makes_up_for_forgotten_tasks(ask):
    answer = ask(fill(0.87, uptime=9 * DAY), GROWTH, forget_tasks_before(-2 * DAY))
    assert "(was 76% of 8.0 GiB 7 days ago)" in find_line(answer)


def test_a_late_past_figure_is_left_out(ask):
    answer = ask(fill(0.87), GROWTH, delay_response(PATH, 20))
    assert "at 87% of 8.0 GiB. An" in find_line(answer)
    assert answer.data["not_seen"] == ask().data["not_seen"]
