"""Test the finding about a node that keeps crashing."""

import pytest

from tests.support.events import ROOT, add_task_at, set_boot_time
from tests.support.periods import list_section
from tests.support.tasks import DAY


def crash(*ages):
    """Let pve1 crash this many days ago."""
    startups = [
        add_task_at(-days * DAY + 20, "startall", user=ROOT, uptime=20) for days in (200, *ages)
    ]
    return *startups, set_boot_time(-min(ages) * DAY)


def list_crashes(answer, section="Problems"):
    return [line for line in list_section(answer, section) if "without a prior shutdown" in line]


@pytest.mark.parametrize("call", [{}, {"tool": "list_machines", "node": "pve1"}], ids=str)
@pytest.mark.parametrize(
    ("age", "severity"), [(0, "WARNING"), (6, "WARNING"), (7, "NOTICE"), (29, "NOTICE")]
)
def test_recurring_crashes_are_one_finding_with_their_dates(ask, call, age, severity):
    (problem,) = list_crashes(ask(*crash(125, 52, 45, 40, 31, age), **call))
    assert problem.startswith(f"{severity}: Node pve1 booted 5 times between 2026-10-26")
    assert "2026-11-16, 2026-11-07, 2026-11-02, 2026-10-26. Run journalctl --list-boots" in problem


@pytest.mark.parametrize(
    ("ages", "observations"), [((50, 40, 30), 0), ((97, 40, 6), 1), ((40, 8), 0)]
)
def test_fewer_or_older_crashes_are_no_problem(ask, ages, observations):
    answer = ask(*crash(*ages))
    assert not list_crashes(answer)
    assert len(list_crashes(answer, "Observations")) == observations


def test_crashes_are_counted_although_the_node_was_switched_off_between_them(ask):
    shutdown = add_task_at(-21 * DAY, "stopall", user=ROOT)
    (problem,) = list_crashes(ask(*crash(50, 40, 20, 6), shutdown))
    assert "booted 3 or more times" in problem


def test_the_finding_does_not_expire_with_the_first_crash(ask):
    (problem,) = list_crashes(ask(*crash(108, 60, 20)))
    assert problem.startswith("NOTICE: Node pve1 booted 3 times")
