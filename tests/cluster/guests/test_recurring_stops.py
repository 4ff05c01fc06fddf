"""Test the finding on a machine that keeps stopping without a task, and is started again."""

import pytest

from tests.support.events import ROOT, START, add_crashes, add_rrd_gap, add_task_at
from tests.support.overrides import set_machine, set_response
from tests.support.scenarios import NOW, infrastructure_scenario, put_under_ha
from tests.support.stopped_vm import TIMEOUT, list_problems_of_vm, set_metrics_until
from tests.support.tasks import DAY, HOUR
from tests.support.transcripts import run_scenario

DAILY = [-days * DAY - 2 * HOUR for days in (3, 2, 1, 0)]


def restart_at(times):
    """Let VM 100 be started again at these times, each within seconds of a stop."""
    starts = [add_task_at(at, "qmstart", 100) for at in (-20 * DAY, *times)]
    uptime = set_machine("qemu/100", uptime=NOW - START - max(times))
    return [*starts, uptime, *set_metrics_until(DAY)]


@pytest.mark.parametrize(("percent", "severity"), [(50, "NOTICE"), (97, "WARNING")])
def test_recurring_stops_are_counted(ask, percent, severity):
    rows = [{"time": t, "memtotal": 100, "memused": percent} for t in range(NOW - DAY, NOW, 60)]
    state = *restart_at(DAILY), set_response("/nodes/pve1/rrddata?timeframe=day", rows)
    (problem,) = ask(*state).data["attention"]
    assert problem.startswith(
        f"{severity}: VM 100 (web) on pve1 has stopped without a Proxmox task on record (as after "
        "a shutdown from inside or a crash) 4 times since Mon 15:30, most recently at about 16:00 "
        "(3 h ago)."
    )
    assert problem.endswith('journalctl --since "2026-12-17 15:54" --until "2026-12-17 16:05"')
    assert problem in ask(*state, tool="list_machines", name="100").text


def test_a_machine_that_is_off_now_gets_one_finding(ask):
    death = set_machine("qemu/100", status="stopped", uptime=0), *set_metrics_until(-HOUR)
    (problem,) = list_problems_of_vm(ask(*restart_at(DAILY), *death))
    assert problem.startswith("WARNING: VM 100 (web) on pve1 stopped at about 17:00")
    assert "5 times between Mon" in problem


@pytest.mark.parametrize(
    "error", ["unable to get PID for CT 201 (not running?)", "startup for container '201' failed"]
)
def test_the_last_crash_counts_whatever_the_error_of_a_later_start(ask, error):
    answer = ask(
        set_response("/nodes/pve1/lxc/201/config", {"onboot": 1}),
        *(add_task_at(-hours * HOUR, "vzstart", 201) for hours in (48, 36, 30)),
        add_rrd_gap("pve1/lxc/201", -14 * HOUR, 2 * HOUR, {"maxcpu": 1}),
        add_task_at(-9 * HOUR, "vzstart", 201, status=error),
    )
    assert "or a crash) 3 times" in " ".join(answer.data["attention"])


def shut_down_daily(**options):
    return [add_task_at(at - 300, "qmshutdown", 100, **options) for at in DAILY]


HARMLESS_STATES = {
    "twice": (DAILY[2:], []),
    "on one day": ([-4 * HOUR, -3 * HOUR, -2 * HOUR], []),
    "too old": ([at - 5 * DAY for at in DAILY], []),
    "late shutdowns": (DAILY, shut_down_daily(status=TIMEOUT)),
    "crashes of the node": (DAILY, add_crashes(*(at - 60 for at in DAILY[1:]))),
    "HA": (DAILY, [put_under_ha("qemu/100")]),
    "no Start at boot": (DAILY, [set_response("/nodes/pve1/qemu/100/config?current=1", {})]),
}


@pytest.mark.parametrize("state", HARMLESS_STATES)
def test_other_restarts_are_no_problem(ask, state):
    times, overrides = HARMLESS_STATES[state]
    assert not list_problems_of_vm(ask(*restart_at(times), *overrides))


@pytest.mark.usefixtures("no_guest_searches")
def test_a_machine_that_tasks_stop_costs_no_request(monkeypatch):
    scenario = infrastructure_scenario("", *restart_at(DAILY), *shut_down_daily())
    _, replay = run_scenario(scenario, monkeypatch)
    assert not [path for path in replay.source_by_path if "/qemu/100/" in path]


def test_a_merged_event_gives_its_number(ask):
    text = ask(*restart_at([at - DAY for at in DAILY]), since="6d").text
    assert "without a Proxmox task on record 4 times, once a day, as after" in text


def test_starts_within_the_present_uptime_follow_no_stop(ask):
    state = *restart_at(DAILY), set_machine("qemu/100", uptime=NOW - START + 20 * DAY)
    assert not list_problems_of_vm(ask(*state))
    assert "without a Proxmox task" not in ask(*state, since="25d").text


@pytest.mark.parametrize("clock_error", [0, 90])
def test_the_stops_before_that_uptime_still_count(ask, clock_error):
    uptime = set_machine("qemu/100", uptime=NOW - START - DAILY[2] + clock_error)
    (problem,) = list_problems_of_vm(ask(*restart_at(DAILY), uptime))
    assert "3 times" in problem


def test_a_stop_counts_if_the_vm_was_started_again_during_its_backup(ask):
    """The uptime then counts from the backup, which has started QEMU."""
    answer = ask(
        *restart_at([-2 * HOUR]),
        add_rrd_gap("pve1/qemu/100", -9 * HOUR, -3 * HOUR, {"maxcpu": 1}),
        add_task_at(-3 * HOUR, "vzdump", 100, ROOT, seconds=2 * HOUR),
        set_machine("qemu/100", uptime=NOW - START + 3 * HOUR),
    )
    assert "VM 100 (web) stopped without a Proxmox task" in answer.text
