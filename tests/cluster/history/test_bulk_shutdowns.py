"""Test what a failed task during or after a node's bulk shutdown shows."""

import pytest

from tests.support.events import ROOT, add_task_at, set_boot_time
from tests.support.stopped_vm import LONG_RUN, list_problems_of_vm, set_metrics_until
from tests.support.tasks import HOUR

SHUTDOWN = -2 * HOUR


def reboot_node(boot, seconds=5):
    return (
        add_task_at(SHUTDOWN, "stopall", user=ROOT, seconds=seconds),
        add_task_at(SHUTDOWN + boot + 20, "startall", user=ROOT, uptime=20),
        set_boot_time(SHUTDOWN + boot),
    )


@pytest.mark.parametrize("boot", [150, 900])
@pytest.mark.parametrize(
    ("status", "seconds"), [("VM is locked (snapshot)", 1), ("unexpected status", 60)]
)
def test_a_failed_shutdown_is_not_said_to_have_shut_the_vm_down(ask, boot, status, seconds):
    shutdown = add_task_at(SHUTDOWN + 1, "qmshutdown", 100, ROOT, status=status, seconds=seconds)
    state = *LONG_RUN, *reboot_node(boot, 65), shutdown, *set_metrics_until(SHUTDOWN)
    answer = ask(*state, tool="list_machines", name="100")
    assert answer.data["machines"][0]["stopped_by"].startswith("went off during or after a bulk")
    (problem,) = list_problems_of_vm(answer)
    assert "shut down by" not in problem
    assert "stopped between 16:00 and " in problem


@pytest.mark.parametrize(
    ("status", "is_crash"), [("got timeout", False), ("unexpected status", True), ("OK", True)]
)
def test_a_failed_start_does_not_show_that_the_node_ran_on(ask, status, is_crash):
    by_ha = add_task_at(SHUTDOWN + 10, "qmshutdown", 101, ROOT, seconds=120)
    start = add_task_at(SHUTDOWN + 60, "qmstart", 102, status=status)
    text = ask(*LONG_RUN[1:3], *reboot_node(240), by_ha, start).text
    assert ("without a prior shutdown on record" in text) is is_crash
