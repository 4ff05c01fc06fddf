"""Test the history and the problems of guests whose HA actions wait, or are discarded."""

import pytest

from tests.support.events import (
    ALICE,
    ROOT,
    START,
    STARTED_BY_HA_LINE,
    add_rrd_gap,
    add_task_at,
    set_boot_time,
)
from tests.support.overrides import set_machine, set_row
from tests.support.scenarios import NOW, put_under_ha
from tests.support.tasks import DAY, HOUR

BOB = "bob@pve"
MINUTE = 60
AT_NOW = NOW - START
TIMEOUT = "VM quit/powerdown failed - got timeout"
STOPPED_ROW = {"maxcpu": 1}
FIRST_START = add_task_at(-3 * DAY, "qmstart", 100)


def add_ha_task(at, type_, **options):
    return add_task_at(at, type_, 100, ROOT, log=[STARTED_BY_HA_LINE], **options)


def stop_vm(ha_state):
    row = {"type": "service", "node": "pve1", "state": ha_state}
    return (
        FIRST_START,
        put_under_ha("qemu/100"),
        set_machine("qemu/100", status="stopped", uptime=0, hastate=ha_state),
        set_row("/cluster/ha/status/current", "id", "service:vm:100", **row),
    )


STOPS = {  # the tasks before HA's shutdown at second 900, and who is credited with it
    "one user": ([add_task_at(890, "hastop", 100, BOB)], BOB),
    "one user twice": ([add_task_at(at, "hastop", 100, BOB) for at in (800, 890)], BOB),
    "two users": (
        [add_task_at(100, "hastop", 100, ALICE), add_task_at(890, "hastop", 100, BOB)],
        "HA or root@pam",
    ),
    "another user before the last start": (
        [
            add_task_at(100, "hastop", 100, ALICE),
            add_ha_task(110, "qmshutdown", seconds=9),
            add_task_at(200, "hastart", 100, ALICE),
            add_ha_task(210, "qmstart"),
            add_task_at(890, "hastop", 100, BOB),
        ],
        BOB,
    ),
    "a request that was discarded before the last start": (
        [
            add_task_at(500, "hastop", 100, ALICE),
            add_ha_task(510, "qmshutdown", seconds=60),
            add_task_at(540, "hastop", 100, BOB),
            add_task_at(600, "hastart", 100, ALICE),
            add_ha_task(610, "qmstart"),
        ],
        "HA or root@pam",
    ),
    "a failed shutdown": (
        [add_ha_task(700, "qmshutdown", status=TIMEOUT), add_task_at(890, "hastop", 100, BOB)],
        "HA or root@pam",
    ),
}


@pytest.mark.parametrize("case", STOPS)
def test_a_stop_by_ha_is_credited_only_to_a_certain_request(ask, case):
    tasks, user = STOPS[case]
    shutdown = add_ha_task(900, "qmshutdown", seconds=9)
    answer = ask(*stop_vm("stopped"), *tasks, shutdown, tool="list_machines", name="100")
    assert answer.data["machines"][0]["stopped_by"].endswith(f"by {user}")
    assert (f"{BOB} shut down" in answer.text) is (user == BOB)


def test_a_stop_for_two_users_during_a_backup_job_is_no_crash(ask):
    answer = ask(
        FIRST_START,
        put_under_ha("qemu/100"),
        add_task_at(0, "vzdump", user=ROOT, seconds=1200),
        *STOPS["two users"][0],
        add_ha_task(900, "qmshutdown", seconds=9),
        add_ha_task(1800, "qmstart"),
        set_machine("qemu/100", uptime=AT_NOW - 1800),
    )
    assert "HA restarted" not in answer.text


def ask_after_late_reboot(ask, *starts):
    """The reboot times out at second 60 of the period, which began two hours before START."""
    origin = -2 * HOUR
    return ask(
        FIRST_START,
        put_under_ha("qemu/100"),
        add_task_at(origin, "qmreboot", 100, seconds=60, status=TIMEOUT),
        *(add_ha_task(origin + start, "qmstart") for start in starts),
        set_machine("qemu/100", uptime=AT_NOW - origin - starts[-1]),
        add_rrd_gap("pve1/qemu/100", 0, 0, {}),
    )


def test_ha_completes_a_reboot_that_was_obeyed_late_without_a_warning(ask):
    answer = ask_after_late_reboot(ask, 5 * MINUTE)
    assert answer.data["attention"] == []
    assert f"VM 100 (web) went off after a reboot by {ALICE} had timed out" in answer.text
    assert "HA restarted" not in answer.text


@pytest.mark.parametrize("starts", [[65 * MINUTE], [5 * MINUTE, 20 * MINUTE]])
def test_a_later_or_second_start_by_ha_is_still_a_warning(ask, starts):
    (problem,) = ask_after_late_reboot(ask, *starts).data["attention"]
    assert problem.startswith("WARNING: HA restarted VM 100 (web) at")


def reboot(minutes_ago):
    return add_task_at(AT_NOW - minutes_ago * MINUTE - 9, "qmreboot", 100, seconds=9)


def crash(minutes_ago, row_in_gap=STOPPED_ROW):
    """The rows of the day and of the hour are one minute long."""
    day = add_rrd_gap("pve1/qemu/100", AT_NOW - minutes_ago * MINUTE, AT_NOW, row_in_gap)

    def override(recorded):
        day(recorded)
        path = "/nodes/pve1/qemu/100/rrddata?timeframe="
        rows = recorded["before"][f"{path}day"]["data"]
        recorded["before"][f"{path}hour"] = {"status": 200, "data": rows[-60:]}

    return override


LEFT_OFF = "WARNING: HA wants VM 100 (web) on pve1 running, but has not started it"


@pytest.mark.parametrize("stop", [reboot(13), crash(6), crash(30 * 60)])
@pytest.mark.parametrize("arguments", [{}, {"tool": "list_machines", "name": "100"}])
def test_a_guest_that_ha_leaves_off_is_a_problem(ask, stop, arguments):
    text = ask(*stop_vm("started"), stop, **arguments).text
    assert LEFT_OFF in text
    assert "workers may be busy" in text
    assert "Its own status has no errors" not in text


@pytest.mark.parametrize("minutes", [20, 5 * 60])
@pytest.mark.parametrize("arguments", [{}, {"tool": "list_machines", "name": "100"}])
def test_a_guest_that_is_off_for_an_unknown_time_gets_a_notice(ask, minutes, arguments):
    text = ask(*stop_vm("started"), crash(minutes, row_in_gap={}), **arguments).text
    assert "NOTICE: HA wants VM 100 (web) on pve1 running, but it is stopped. If HA" in text
    assert LEFT_OFF not in text
    assert "Its own status has no errors" not in text


def test_five_proven_minutes_are_a_warning_although_the_metrics_are_missing(ask):
    text = ask(*stop_vm("started"), crash(5 * 60, row_in_gap={}), reboot(13)).text
    assert LEFT_OFF in text
    assert "NOTICE: HA wants" not in text


QUIET = {
    "just rebooted": [reboot(4)],
    "just crashed": [crash(3)],
    "a running task": [reboot(13), add_ha_task(AT_NOW - 9, "qmstart", status=None)],
    "just started": [reboot(13), add_ha_task(AT_NOW - 9, "qmstart")],
    "its node is shutting down": [reboot(13), add_task_at(AT_NOW - 60, "stopall", user=ROOT)],
    "its node has just booted": [reboot(13), set_boot_time(AT_NOW - 4 * MINUTE)],
    "HA should not run it": [reboot(13), *stop_vm("stopped")[-2:]],
}


@pytest.mark.parametrize("case", QUIET)
def test_a_guest_that_ha_may_be_about_to_start_is_no_problem(ask, case):
    assert "HA wants" not in ask(*stop_vm("started"), *QUIET[case]).text


def test_a_guest_in_state_starting_has_only_its_own_warning(ask):
    text = ask(*stop_vm("starting"), reboot(13)).text
    assert "(HA state starting)" in text
    assert LEFT_OFF not in text
