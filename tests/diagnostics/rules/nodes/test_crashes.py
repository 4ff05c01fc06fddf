"""Test the finding about a node that has crashed, or keeps crashing."""

import pytest

from tests.support.events import (
    ROOT,
    STARTED_BY_HA_LINE,
    add_task_at,
    forget_tasks_before,
    set_boot_time,
)
from tests.support.faults import PVE3_OFFLINE
from tests.support.periods import list_section
from tests.support.scenarios import put_under_ha
from tests.support.tasks import DAY, HOUR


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


def start_by_ha(at, node):
    return add_task_at(at, "qmstart", 300, ROOT, node=node, log=[STARTED_BY_HA_LINE])


def migrate(at, source, target):
    return (
        add_task_at(at, "qmigrate", 300, node=source, seconds=20),
        add_task_at(at + 2, "qmstart", 300, ROOT, node=target),
    )


@pytest.fixture
def look_up_after_power_cut(ask):
    """Look up HA's VM 300, which is on pve2 now. That node has booted, and pve3 has stayed off."""

    def look_up(*tasks):
        return ask(
            put_under_ha("qemu/300", "pve2"),
            PVE3_OFFLINE,
            forget_tasks_before(2 * HOUR, "pve3"),  # /cluster/tasks is kept only in memory
            add_task_at(-20 * DAY, "startall", user=ROOT, node="pve2", uptime=20),
            add_task_at(20, "startall", user=ROOT, node="pve2", uptime=20),
            set_boot_time(0, "pve2"),
            *tasks,
            tool="list_machines",
            name="300",
        )

    return look_up


@pytest.mark.parametrize(
    "tasks",
    [
        pytest.param([start_by_ha(-DAY, "pve2")], id="started there"),
        pytest.param(
            [start_by_ha(-2 * DAY, "pve1"), *migrate(-DAY, "pve1", "pve2")], id="migrated there"
        ),
        pytest.param(
            [
                start_by_ha(-2 * DAY, "pve2"),
                add_task_at(-DAY, "qmigrate", 300, node="pve2", status="migration aborted"),
            ],
            id="failed to migrate away",
        ),
    ],
)
def test_a_guest_that_ha_started_on_the_same_node_again_has_its_crash(
    look_up_after_power_cut, tasks
):
    answer = look_up_after_power_cut(*tasks, start_by_ha(60, "pve2"))
    (problem,) = list_crashes(answer)
    assert problem.startswith("WARNING: Node pve2 booted at 18:00")


@pytest.mark.parametrize(
    "tasks",
    [
        pytest.param([start_by_ha(-DAY, "pve3"), start_by_ha(180, "pve2")], id="recovered"),
        pytest.param([start_by_ha(180, "pve2")], id="recovered, without earlier tasks"),
        pytest.param(
            [
                start_by_ha(-2 * DAY, "pve2"),
                add_task_at(-DAY, "qmigrate", 300, node="pve2", seconds=20),
                start_by_ha(180, "pve2"),
            ],
            id="migrated away, and recovered",
        ),
        pytest.param(
            [
                start_by_ha(-2 * DAY, "pve2"),
                *migrate(-DAY, "pve2", "pve3"),
                start_by_ha(180, "pve2"),
            ],
            id="started on the target, and recovered",
        ),
        pytest.param(
            [start_by_ha(-DAY, "pve1"), *migrate(HOUR // 2, "pve1", "pve2")], id="migrated there"
        ),
        pytest.param(
            [
                start_by_ha(-2 * DAY, "pve2"),
                *migrate(-DAY, "pve2", "pve1"),
                *migrate(HOUR // 2, "pve1", "pve2"),
            ],
            id="migrated away and back",
        ),
    ],
)
def test_a_guest_that_arrived_after_a_crash_does_not_have_it(look_up_after_power_cut, tasks):
    assert not list_crashes(look_up_after_power_cut(*tasks))
