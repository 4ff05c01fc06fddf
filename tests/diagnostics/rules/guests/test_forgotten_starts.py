"""Test the findings about stopped machines whose start has left the task lists."""

import re

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import ROOT, START, add_rrd_gap, add_task_at, forget_tasks_before
from tests.support.overrides import set_machine, set_resource, set_response, set_row
from tests.support.periods import list_section
from tests.support.scenarios import healthy_recording
from tests.support.stopped_vm import (
    LONG_RUN,
    NO_ONBOOT,
    TIMEOUT,
    list_problems_of_vm,
    remove_tasks,
    set_metrics_until,
)
from tests.support.tasks import DAY, HOUR, TASK_LIST_PATH

AGES = [2 * HOUR, 3 * DAY, 9 * DAY]
FORGOTTEN_START = (*LONG_RUN, forget_tasks_before(-20 * DAY))
NOTICE = "NOTICE: Set to start at boot, but still stopped: VM 100 (web)"
OFFLINE_NODE = set_row("/nodes", "node", "pve3", status="offline")


@pytest.mark.parametrize("age", AGES)
@pytest.mark.parametrize(
    ("machine", "start", "version"), [("qemu/100", "qmstart", 9), ("lxc/200", "vzstart", 8)]
)
def test_a_death_is_the_same_problem_without_its_start(ask, machine, start, version, age):
    state = (
        set_machine(machine, status="stopped"),
        add_task_at(-25 * DAY, start, machine[-3:]),
        *set_metrics_until(-age, version, machine),
    )
    (problem,) = ask(*state).data["attention"]
    assert problem.startswith("WARNING" if age < 7 * DAY else "NOTICE")
    assert ask(*state, forget_tasks_before(-20 * DAY)).data["attention"] == [problem]


@pytest.mark.parametrize("age", AGES)
def test_a_period_lists_the_death(ask, age):
    metrics = set_metrics_until(-age, 8, timeframes=("day", "week", "month"))
    answer = ask(*FORGOTTEN_START, *metrics, since="10d")
    assert "VM 100 (web) stopped without a Proxmox task" in answer.text


@pytest.mark.parametrize("age", AGES)
@pytest.mark.parametrize("busy_node", ["pve1", "pve2"])
def test_a_stop_before_the_oldest_task_has_no_cause(ask, busy_node, age):
    rotation = forget_tasks_before(-HOUR, busy_node)
    (problem,) = list_problems_of_vm(ask(*FORGOTTEN_START, rotation, *set_metrics_until(-age, 8)))
    assert problem.startswith("WARNING: VM 100 (web) on pve1 stopped" if age < 7 * DAY else NOTICE)
    assert not re.search("no stop task|from inside", problem)


def test_another_nodes_short_history_does_not_keep_the_stop_out_of_a_period(ask):
    rotation = forget_tasks_before(-HOUR, "pve2")
    answer = ask(*FORGOTTEN_START, rotation, *set_metrics_until(-2 * HOUR), since="6h")
    assert "About 16:00 VM 100 (web) stopped; the cause is unknown." in answer.text


@pytest.mark.parametrize("age", AGES)
@pytest.mark.parametrize("node", ["pve1", "pve2"], ids=["reset", "shutdown on its former node"])
def test_an_earlier_task_does_not_excuse_a_death(ask, node, age):
    reset = add_task_at(-15 * DAY, "qmreset", 100)
    shutdown = add_task_at(-25 * DAY, "qmshutdown", 100, node="pve2", seconds=9)
    task = reset if node == "pve1" else shutdown
    (problem,) = list_problems_of_vm(ask(*FORGOTTEN_START, task, *set_metrics_until(-age, 8)))
    assert problem.startswith("WARNING" if age < 7 * DAY else NOTICE)


@pytest.mark.parametrize(
    ("days", "expected"), [(9, NOTICE), (6, "WARNING: VM 100 (web) on pve1 stopped on Fri")]
)
def test_a_forgotten_backup_of_a_stopped_vm_is_not_taken_for_its_last_run(ask, days, expected):
    rows = [
        {"time": START + at, "maxcpu": 1}
        | ({"cpu": 0.1} if at < -days * DAY or at == -3 * DAY else {})
        for at in range(-7 * DAY, HOUR, HOUR // 2)
    ]
    metrics = set_response("/nodes/pve1/qemu/100/rrddata?timeframe=week", rows)
    (problem,) = list_problems_of_vm(ask(*LONG_RUN, forget_tasks_before(-2 * DAY), metrics))
    assert problem.startswith(expected)


@pytest.mark.parametrize("age", AGES)
@pytest.mark.parametrize("busy_node", [[], [forget_tasks_before(-HOUR, "pve2")]])
def test_a_list_that_shows_todays_death_has_a_notice_without_start_at_boot(ask, busy_node, age):
    state = (*FORGOTTEN_START, *busy_node, NO_ONBOOT, *set_metrics_until(-age, 8))
    problems = list_problems_of_vm(ask(*state, tool="list_machines", name="100"))
    assert [problem[:6] for problem in problems] == (["NOTICE"] if age < DAY else [])


def shut_down_and_migrate(at):
    return [
        add_task_at(at, "qmshutdown", 100, node="pve2", seconds=9),
        add_task_at(at + 60, "qmigrate", 100, node="pve2"),
    ]


QUIET_STATES = {
    "shutdown": lambda at: [add_task_at(at, "qmshutdown", 100)],
    "shutdown, a node offline": lambda at: [add_task_at(at, "qmshutdown", 100), OFFLINE_NODE],
    "shutdown elsewhere, a node offline": lambda at: [*shut_down_and_migrate(at), OFFLINE_NODE],
    "obeyed late": lambda at: [add_task_at(at - 300, "qmshutdown", 100, status=TIMEOUT)],
    "template": lambda at: [set_machine("qemu/100", template=1)],
    "hibernated": lambda at: [set_machine("qemu/100", lock="suspended"), forget_tasks_before(0)],
    "migrated copy": lambda at: [
        set_machine("qemu/100", lock="migrate"),
        add_task_at(at, "qmigrate", 100, ROOT),
    ],
    "copy without its task": lambda at: [set_machine("qemu/100", lock="migrate")],
    "HA": lambda at: [set_resource("qemu/100", hastate="stopped")],
    "no Start at boot": lambda at: [NO_ONBOOT],
    "unread task list": lambda at: [set_response(TASK_LIST_PATH.format("pve1"), None, 500)],
}


@pytest.mark.parametrize("age", AGES)
@pytest.mark.parametrize("state", QUIET_STATES)
def test_other_stopped_machines_stay_quiet(ask, state, age):
    answer = ask(*FORGOTTEN_START, *QUIET_STATES[state](-age), *set_metrics_until(-age, 8))
    assert not [problem for problem in list_problems_of_vm(answer) if "stopped" in problem]


def test_the_end_of_a_run_after_a_gap_in_the_metrics_is_no_backup(ask):
    def lose_an_hour(recorded):
        rows = recorded["before"]["/nodes/pve1/qemu/100/rrddata?timeframe=day"]["data"]
        gap = range(START - 5 * HOUR, START - 4 * HOUR)
        rows[:] = [{"time": row["time"]} if row["time"] in gap else row for row in rows]

    answer = ask(*LONG_RUN, forget_tasks_before(0), *set_metrics_until(-2 * HOUR), lose_an_hour)
    assert "VM 100 (web) on pve1 stopped at about 16:00" in answer.text


def test_a_token_that_sees_no_tasks_still_gets_the_end_of_a_short_run(ask):
    metrics = add_rrd_gap("pve1/qemu/100", -22 * HOUR, DAY, {"maxcpu": 1})
    state = *LONG_RUN, *remove_tasks("pve1", "pve2", "pve3"), metrics
    (machine,) = ask(*state, tool="list_machines", name="100").data["machines"]
    assert machine["off_since"] == START - 22 * HOUR


def test_task_lists_that_are_full_of_consoles_are_not_taken_for_hidden(ask):
    rotations = [forget_tasks_before(0, node) for node in ("pve1", "pve2", "pve3")]
    assert list_problems_of_vm(ask(*LONG_RUN, *rotations, *set_metrics_until(-2 * HOUR)))


def test_a_clone_that_is_being_created_is_no_problem(ask):
    clone = set_machine("qemu/100", lock="clone"), add_task_at(0, "qmclone", 900, status=None)
    assert not list_problems_of_vm(ask(*FORGOTTEN_START, *clone))


@pytest.mark.parametrize("new_id", [100, 500])
def test_a_fresh_clone_is_no_problem(ask, new_id):
    log = [f"creating a clone of VM 900 with ID {new_id}"]
    earlier_machine = *LONG_RUN, *set_metrics_until(-3 * DAY, 8), forget_tasks_before(-2 * DAY)
    answer = ask(*earlier_machine, add_task_at(HOUR, "qmclone", 900, log=log))
    assert bool(list_problems_of_vm(answer)) is (new_id != 100)


@pytest.mark.parametrize("age", [2 * HOUR, 3 * DAY])
@pytest.mark.parametrize("busy_node", [[], [forget_tasks_before(-HOUR, "pve2")]])
def test_a_rollback_is_not_taken_for_a_crash(ask, busy_node, age):
    rollback = add_task_at(-age, "qmrollback", 100)
    answer = ask(*FORGOTTEN_START, *busy_node, rollback, *set_metrics_until(-age))
    assert "left stopped after a rollback by alice@pve" in answer.text
    assert "crash" not in answer.text


def add_stopped_lab(onboot_ids):
    for vm_id in range(1000, 1100):
        row = {"vmid": vm_id, "name": "lab", "type": "qemu", "node": "pve1", "status": "stopped"}
        yield set_row("/cluster/resources", "id", f"qemu/{vm_id}", **row)
        yield set_row("/nodes/pve1/qemu", "vmid", vm_id, **row)
        yield set_response(f"/nodes/pve1/qemu/{vm_id}/config", {"onboot": int(vm_id in onboot_ids)})
    yield forget_tasks_before(-20 * DAY)


def test_the_last_of_100_stopped_machines_is_found_with_only_its_rrd_data(monkeypatch):
    metrics = set_metrics_until(-2 * HOUR, 8, "qemu/1099")
    cluster = ChangingCluster(healthy_recording(*add_stopped_lab([1099]), *metrics))
    cluster.start(monkeypatch)
    (problem,) = new_client().get_overview().attention
    assert problem.startswith("WARNING: VM 1099")
    paths = [e.path for e in cluster.exchanges if re.search(r"/\d+/rrddata", e.path)]
    assert paths == ["/nodes/pve1/qemu/1099/rrddata"]


def test_too_many_machines_to_date_are_all_named_with_a_gap(ask):
    answer = ask(*add_stopped_lab(range(1000, 1100)))
    (problem,) = answer.data["attention"]
    assert len(re.findall(r"\d{4}", problem)) == 100
    assert list_section(answer, "Not checked")[0].startswith("stop times: they are read for only")
