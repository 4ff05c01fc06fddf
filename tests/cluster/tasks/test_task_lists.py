"""Test how the nodes' task lists are merged into a history for each machine."""

import math

import pytest

from src.cluster.backups.search import list_backup_tasks
from src.cluster.history.lifetimes import get_lifetime, owns_backup
from src.cluster.tasks.task_lists import (
    NODE_TASKS,
    TaskHistory,
    fetch_history,
    parse_task_index,
    parse_tasks,
)
from src.models import Machine
from tests.support.cluster import build_stub_reader

VM = Machine(vm_id=100, name="web", node="pve1", type="qemu", status="stopped")


def build_task_row(kind, vm_id, began, ended=None, node="pve1", **fields):
    """Return the row of a successful task. By default, the task ends one second after `began`."""
    times = {"starttime": began, "endtime": began + 1 if ended is None else ended}
    task = {"upid": f"{kind}:{vm_id}:{began}", "type": kind, "id": str(vm_id), "node": node}
    return task | {"status": "OK", "user": "root@pam"} | times | fields


def build_history(recent=(), **lists):
    return TaskHistory(
        build_stub_reader({node: {} for node in lists}, {}),
        parse_tasks(list(recent)),
        {n: parse_task_index(r) for n, r in lists.items()},
    )


def list_task_types_of_vm(history):
    return [task.type for task in get_lifetime(history, VM).current_tasks]


def test_a_machines_tasks_from_all_nodes_are_merged_in_order():
    pve2_tasks = [
        build_task_row("qmigrate", 100, 30),
        build_task_row("qmshutdown", 100, 20),
        build_task_row("qmstart", 100, 10),
    ]
    history = build_history(
        pve1=[build_task_row("qmstart", 100, 40), build_task_row("qmstart", 101, 5)],
        pve2=pve2_tasks,
    )
    assert list_task_types_of_vm(history) == ["qmstart", "qmshutdown", "qmigrate", "qmstart"]


@pytest.mark.parametrize("task_type", ["qmcreate", "qmrestore"])
def test_tasks_from_before_a_machine_was_created_are_dropped(task_type):
    rows = [
        build_task_row("qmstart", 100, 40),
        build_task_row(task_type, 100, 30),
        build_task_row("qmstop", 100, 20),
    ]
    assert list_task_types_of_vm(build_history(pve1=rows)) == [task_type, "qmstart"]
    rows[1]["status"] = "got timeout"
    assert list_task_types_of_vm(build_history(pve1=rows)) == ["qmstop", task_type, "qmstart"]


def test_the_rtime_of_an_upgraded_host_hides_no_earlier_task():
    resources = [{"type": "qemu", "vmid": 100, "rtime": 25_000}]
    lists = {
        NODE_TASKS.for_node("pve1").path: parse_task_index(
            [build_task_row("qmstart", 100, 30), build_task_row("qmstop", 100, 20)]
        )
    }
    cluster = build_stub_reader({"pve1": {}}, {"cluster/resources": resources} | lists)
    assert list_task_types_of_vm(fetch_history(cluster, ["pve1"])) == ["qmstop", "qmstart"]


@pytest.mark.parametrize(
    ("reset_types", "name", "inherits_backup"),
    [
        pytest.param([], "old", True, id="it was renamed"),
        pytest.param(["qmdestroy"], "web", False, id="a clone has the id of a destroyed one"),
        pytest.param(["qmdestroy", "qmcreate"], "web", False, id="it was destroyed and recreated"),
        pytest.param(["qmrestore"], "web", True, id="it was restored in place"),
        pytest.param(["qmdestroy", "qmrestore"], "web", True, id="it was destroyed and restored"),
        pytest.param(["qmdestroy", "qmrestore"], "", True, id="the log does not name it"),
        pytest.param(
            ["qmdestroy", "qmrestore"], "old", False, id="a different machine was restored"
        ),
    ],
)
def test_a_machine_with_a_reused_vm_id_inherits_older_backups_only_if_it_was_restored(
    reset_types, name, inherits_backup
):
    rows = [build_task_row(task_type, 100, 20 + n) for n, task_type in enumerate(reset_types)]
    history = build_history(pve1=[*rows[::-1], build_task_row("qmstart", 101, 5)])
    assert owns_backup(history, VM, name, 10) == inherits_backup
    assert owns_backup(history, VM, name, 30)


def test_a_backup_with_another_name_is_not_inherited_if_tasks_may_be_missing():
    history = build_history(pve1=[])
    assert owns_backup(history, VM, "web", 10)
    assert not owns_backup(history, VM, "old", 10)


def test_a_clone_does_not_inherit_backups_from_a_restored_machine_that_had_its_vm_id():
    history = build_history(
        pve1=[build_task_row("qmdestroy", 100, 50), build_task_row("qmrestore", 100, 20)]
    )
    assert not owns_backup(history, VM, "web", 10)


def test_the_cached_tasks_of_a_node_are_updated_from_the_cluster_task_list():
    running = {"status": "RUNNING", "endtime": None}
    node_tasks = [
        build_task_row("qmbackup", 100, 20, **running),
        build_task_row("qmstart", 100, 10),
    ]
    recent = [
        build_task_row("qmstop", 100, 30),
        build_task_row("qmbackup", 100, 20, 25),
        build_task_row("qmstart", 100, 10),
    ]
    history = build_history(recent, pve1=node_tasks)
    assert list_task_types_of_vm(history) == ["qmstart", "qmbackup", "qmstop"]
    assert not history.running


def test_tasks_of_an_offline_node_come_from_the_cluster_task_list():
    recent = [
        build_task_row("vzdump", "", 40, 0, "pve2", status="RUNNING"),
        build_task_row("qmstop", 100, 30, 31, "pve2"),
    ]
    nodes = {"pve1": {"status": "online"}, "pve2": {"status": "offline"}}
    history = fetch_history(build_stub_reader(nodes, {"cluster/tasks": parse_tasks(recent)}))
    assert list_task_types_of_vm(history) == ["qmstop"]
    assert not history.running


@pytest.mark.parametrize(
    ("count", "status", "is_complete"),
    [(500, "OK", True), (700, "OK", False), (100, "x" * 500, False)],
)
def test_a_node_has_lost_tasks_only_if_its_index_was_large_enough_to_rotate(
    count, status, is_complete
):
    upid = "UPID:pve1:0000C350:0A0B0C0D:{:08X}:qmsnapshot:101:root@pam:"
    rows = [
        build_task_row("qmsnapshot", 101, 2000 - n, upid=upid.format(n), status=status)
        for n in range(count)
    ]
    history = build_history(rows[:25], pve1=rows)
    assert history.find_start_of_record(["pve1"]) == (0 if is_complete else rows[-1]["endtime"])


def test_the_backups_of_a_machine_are_collected_from_every_node_that_hosted_it():
    moved = [
        build_task_row("vzdump", "", 50),
        build_task_row("qmigrate", 100, 30),
        build_task_row("vzdump", 100, 20),
    ]
    elsewhere = [build_task_row("vzdump", "", 40), build_task_row("vzdump", 101, 10)]
    history = build_history(pve1=[build_task_row("vzdump", "", 60)], pve2=moved, pve3=elsewhere)
    assert [task.start_time for task in list_backup_tasks(history, VM)] == [60, 50, 20]


@pytest.mark.parametrize(
    ("ticks", "uptime"),
    [("00000064", 1), ("100000004", 42_949_673), (400 * "F", math.inf)],
    ids=["8 digits", "9 digits", "400 digits"],
)
def test_the_uptime_in_a_upid_has_eight_or_nine_digits(ticks, uptime):
    upid = f"UPID:pve1:0000C350:{ticks}:6B2F4CDD:startall::root@pam:"
    (task,) = parse_tasks([build_task_row("startall", "", 0, upid=upid)])
    assert task.node_uptime == uptime
