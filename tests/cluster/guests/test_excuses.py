"""Test that a machine with Start at boot may be off only with evidence for an excuse."""

from random import Random

import pytest

from src.cluster.guests.excuses import REQUESTS_TO_STAY_OFF
from src.cluster.tasks.task_types import MACHINE_SUBJECT, TASK_TYPES
from tests.support.events import ALICE, ROOT, START, add_task_at, forget_tasks_before, set_boot_time
from tests.support.overrides import set_machine, set_response, set_row
from tests.support.periods import list_section
from tests.support.stopped_vm import (
    LONG_RUN,
    NO_ONBOOT,
    TIMEOUT,
    list_problems_of_vm,
    set_metrics_until,
)
from tests.support.tasks import DAY, HOUR

STOPPED = set_machine("qemu/100", status="stopped")
LOOKUP = {"tool": "list_machines", "name": "100"}
NOTICE = "NOTICE: Set to start at boot, but still stopped: VM 100 (web)."
ARRIVALS = ["qmcreate", "qmrestore", "qmtunnel"]


def set_runs(timeframe, days, *runs):
    """Give VM 100 half-hourly RRD data for some days, in which it ran only during `runs`."""
    rows = [
        {"time": START + at, "maxcpu": 1}
        | ({"cpu": 0.1} if any(start < at <= end for start, end in runs) else {})
        for at in range(-days * DAY, HOUR, HOUR // 2)
    ]
    return set_response(f"/nodes/pve1/qemu/100/rrddata?timeframe={timeframe}", rows)


@pytest.mark.parametrize("arrival", [*ARRIVALS, "vzmtunnel"])
def test_a_guest_that_arrived_running_and_died_gets_the_usual_warning(ask, arrival):
    machine = "qemu/100" if arrival in ARRIVALS else "lxc/200"
    state = (
        set_machine(machine, status="stopped"),
        add_task_at(-12 * DAY, arrival, machine[-3:]),
        *set_metrics_until(-2 * DAY, 8, machine),
    )
    (problem,) = ask(*state).data["attention"]
    assert problem.startswith("WARNING")
    lookup = ask(*state, tool="list_machines", name=machine[-3:])
    assert problem in lookup.text
    assert lookup.data["machines"][0]["stopped_by"].startswith("no stop task")


def test_an_offline_node_does_not_hide_that_death(ask):
    offline = set_row("/nodes", "node", "pve3", status="offline")
    arrival = add_task_at(-12 * DAY, "qmrestore", 100)
    assert list_problems_of_vm(ask(STOPPED, offline, arrival, *set_metrics_until(-2 * DAY, 8)))


@pytest.mark.parametrize("days", [3, 40])
@pytest.mark.parametrize("arrival", ARRIVALS)
def test_an_arrival_excuses_a_vm_while_the_data_shows_no_run_since(ask, arrival, days):
    task = add_task_at(-days * DAY, arrival, 100)
    answer = ask(STOPPED, task, *set_metrics_until(-days * DAY, 8), **LOOKUP)
    assert [p.startswith(NOTICE) for p in list_problems_of_vm(answer)] == [True] * (days > 7)
    assert ("no successful start since" in answer.text) is (arrival == "qmrestore" and days < 7)


@pytest.mark.parametrize(("at", "count"), [(HOUR - 300, 0), (-5 * HOUR, 1)])
def test_only_a_new_vm_needs_no_data(ask, at, count):
    assert len(list_problems_of_vm(ask(STOPPED, add_task_at(at, "qmcreate", 100)))) == count


def test_the_creation_of_a_container_cannot_hide_a_start(ask):
    state = set_machine("lxc/200", status="stopped"), add_task_at(-9 * DAY, "vzcreate", 200)
    assert not ask(*state).data["attention"]


def test_the_backup_of_a_restored_vm_is_no_run(ask):
    tasks = add_task_at(-3 * DAY, "qmrestore", 100), add_task_at(-DAY, "vzdump", 100, seconds=HOUR)
    assert not list_problems_of_vm(ask(STOPPED, *tasks, set_runs("week", 7, (-DAY, HOUR - DAY))))


@pytest.mark.parametrize("days", [2, 9])
@pytest.mark.parametrize("arrival", ARRIVALS)
def test_a_vm_that_arrived_running_may_be_stopped(ask, arrival, days):
    tasks = add_task_at(-12 * DAY, arrival, 100), add_task_at(-days * DAY, "qmstop", 100, seconds=0)
    answer = ask(STOPPED, *tasks, *set_metrics_until(-days * DAY, 8), **LOOKUP)
    assert not list_problems_of_vm(answer)
    assert "no stop task" not in answer.text


@pytest.mark.parametrize(("days", "levels"), [(2, ["WARNING"]), (9, ["NOTICE"]), (13, [])])
def test_a_shutdown_does_not_excuse_a_vm_that_a_rollback_has_resumed(ask, days, levels):
    tasks = add_task_at(-13 * DAY, "qmshutdown", 100), add_task_at(-12 * DAY, "qmrollback", 100)
    metrics = set_metrics_until(-days * DAY, 8, timeframes=("day", "week", "month"))
    problems = list_problems_of_vm(ask(*LONG_RUN, *tasks, *metrics))
    assert [problem.partition(":")[0] for problem in problems] == levels


def test_another_rollback_does_not_hide_that_death(ask):
    tasks = [add_task_at(-days * DAY, "qmrollback", 100) for days in (12, 1)]
    shutdown = add_task_at(-13 * DAY, "qmshutdown", 100)
    assert list_problems_of_vm(ask(*LONG_RUN, shutdown, *tasks, *set_metrics_until(-2 * DAY, 8)))


def test_the_rollback_that_resumed_a_vm_did_not_stop_it(ask):
    rollback = add_task_at(-3 * HOUR - 60, "qmrollback", 100)
    metrics = set_metrics_until(-3 * HOUR + 1920, 8)
    assert "no stop task" in list_problems_of_vm(ask(*LONG_RUN, rollback, *metrics))[0]


GUEST_TASK_TYPES = sorted(
    name for name in TASK_TYPES if TASK_TYPES[name].subject == MACHINE_SUBJECT
)
FAILURES = ["unexpected status", TIMEOUT, "VM is locked (backup)"]


@pytest.mark.parametrize("seed", range(45))
def test_a_guest_that_ran_for_days_after_its_last_task_is_named(ask, seed):
    random = Random(seed)
    machine, other_prefix = random.choice([("qemu/100", "vz"), ("lxc/200", "qm")])
    vm_id = machine[-3:]
    types = [name for name in GUEST_TASK_TYPES if not name.startswith(other_prefix)]
    requests = [name for name in types if TASK_TYPES[name].operation in REQUESTS_TO_STAY_OFF]
    death = -random.choice([2 * HOUR, 3 * DAY, 9 * DAY])
    state = [
        set_machine(machine, status="stopped"),
        *set_metrics_until(death, 8, machine, ("day", "week", "month")),
    ]
    history = random.choices([*types, "vzdump", "qmfuture"], k=random.randrange(6))
    for task_type in history + random.choices(requests, k=random.randrange(4)):
        at = death - random.randrange(2 * DAY, 15 * DAY)
        status = random.choice(["OK", random.choice(FAILURES)])
        state.append(add_task_at(at, task_type, vm_id, random.choice([ALICE, ROOT]), status=status))
        if task_type in requests and status == "OK" and not task_type.startswith("ha"):
            # The guest was off, and Proxmox records the start that let it run on.
            state.append(add_task_at(at + 60, f"{task_type[:2]}start", vm_id))
    rotation = forget_tasks_before(-random.randrange(20 * DAY), random.choice(["pve1", "pve2"]))
    for answer in ask(*state), ask(*state, rotation):
        problems = answer.data["attention"]
        assert sum(f" {vm_id} (" in text and "start at boot" in text for text in problems) == 1


def hang_at_boot(at):
    for vm_id in (100, 112):
        yield set_machine(f"qemu/{vm_id}", status="stopped")
        yield add_task_at(-20 * DAY, "qmstart", vm_id)
    yield set_boot_time(at)
    yield add_task_at(at + 20, "startall", user=ROOT, uptime=20, status=None)


@pytest.mark.parametrize("at", [0, -26 * HOUR, -9 * DAY])
def test_machines_that_wait_for_a_boots_task_are_one_warning_after_an_hour(ask, at):
    (problem,) = list_problems_of_vm(ask(*hang_at_boot(at)))
    assert problem.startswith("WARNING: Set to start at boot, but still stopped: VM 100 (web), VM")
    assert "They wait for the bulk start (startall) on pve1" in problem
    assert problem.endswith("ago).")
    (problem,) = list_problems_of_vm(ask(*hang_at_boot(at), **LOOKUP))
    assert "It waits for the bulk start" in problem


@pytest.mark.parametrize(
    ("hours", "config", "count"), [(3, [], 1), (3, [NO_ONBOOT], 0), (20, [], 0)]
)
def test_a_shutdown_just_before_that_boot_is_no_request_to_stay_off(ask, hours, config, count):
    shutdown = add_task_at(-hours * HOUR, "qmshutdown", 100)
    problems = list_problems_of_vm(ask(*hang_at_boot(-2 * HOUR), shutdown, *config))
    assert ["wait for" in problem for problem in problems] == [True] * count


def test_a_failed_start_after_that_shutdown_is_the_only_finding(ask):
    shutdown = add_task_at(-3 * HOUR, "qmshutdown", 100)
    start = add_task_at(0, "qmstart", 100, status="cluster not ready - no quorum?")
    (problem,) = list_problems_of_vm(ask(*hang_at_boot(-2 * HOUR), shutdown, start))
    assert problem.startswith("WARNING: Start of VM 100")


def test_a_boots_task_excuses_them_for_an_hour(ask):
    assert not list_problems_of_vm(ask(*hang_at_boot(600)))


@pytest.mark.parametrize("change", [NO_ONBOOT, add_task_at(-25 * HOUR, "qmstart", 100)])
def test_a_machine_that_the_task_will_not_start_does_not_wait(ask, change):
    (problem,) = list_problems_of_vm(ask(*hang_at_boot(-26 * HOUR), change))
    assert "wait" not in problem


@pytest.mark.parametrize("has_short_run", [True, False])
def test_no_stop_is_dated_to_before_a_short_run(ask, has_short_run):
    runs = [(-40 * DAY, -25 * DAY)] + [(-20 * DAY, -20 * DAY + 2 * HOUR)] * has_short_run
    state = STOPPED, NO_ONBOOT, forget_tasks_before(-9 * DAY), set_runs("month", 30, *runs)
    answer = ask(*state, **LOOKUP)
    assert ("Stopped since" in answer.text) is not has_short_run
    assert not list_section(answer, "Problems")


def test_a_warning_allows_for_a_later_short_run(ask):
    metrics = set_runs("week", 7, (-9 * DAY, -6 * DAY), (-3 * DAY, -3 * DAY + HOUR))
    (problem,) = list_problems_of_vm(ask(STOPPED, forget_tasks_before(-2 * DAY), metrics))
    assert "(6 days ago) or later" in problem


def test_a_long_list_points_to_the_overview(ask):
    assert "such as stopped machines that should be running" in ask(tool="list_machines").text


@pytest.mark.parametrize(
    ("arrival", "words"),
    [
        ("qmcreate", "no successful start is on record"),
        ("qmrestore", "no successful start since it was restored"),
    ],
)
def test_a_failed_first_start_is_not_denied(ask, arrival, words):
    failure = add_task_at(0, "qmstart", 100, status="start failed: QEMU exited with code 1")
    state = STOPPED, add_task_at(-DAY, arrival, 100), failure, *set_metrics_until(-DAY, 8)
    answer = ask(*state, **LOOKUP)
    assert answer.data["machines"][0]["stopped_by"] == words
    assert "WARNING: Start of VM 100 (web)" in answer.text
