"""Test that the nodes' lists of tasks become what happened to each machine."""

import pytest

from src.models import Machine
from src.proxmox.history import ALL, REMEMBERED, History, read_history, read_memory, read_tasks
from tests.support.cluster import view_of

VM = Machine(vm_id=100, name="web", node="pve1", type="qemu", status="stopped")


def row(kind, vm_id, began, ended=None, node="pve1", **more):
    """Return a row of a task that ended well, a second later unless it is said when."""
    times = {"starttime": began, "endtime": began + 1 if ended is None else ended}
    task = {"upid": f"{kind}:{vm_id}:{began}", "type": kind, "id": str(vm_id), "node": node}
    return task | {"status": "OK", "user": "root@pam"} | times | more


def history(recent=(), made=None, **lists):
    return History(read_tasks(list(recent)), {n: read_memory(r) for n, r in lists.items()}, made)


def types(known):
    return [task.type for task in known.of(VM)]


def test_the_tasks_of_a_machine_are_those_of_all_nodes_in_order():
    there = [row("qmigrate", 100, 30), row("qmshutdown", 100, 20), row("qmstart", 100, 10)]
    known = history(pve1=[row("qmstart", 100, 40), row("qmstart", 101, 5)], pve2=there)
    assert types(known) == ["qmstart", "qmshutdown", "qmigrate", "qmstart"]


@pytest.mark.parametrize("maker", ["qmdestroy", "qmcreate", "qmrestore"])
def test_a_machine_has_no_tasks_from_before_it_was_made(maker):
    rows = [row("qmstart", 100, 40), row(maker, 100, 30), row("qmstop", 100, 20)]
    assert types(history(pve1=rows)) == [maker, "qmstart"]
    rows[1]["status"] = "got timeout"
    assert types(history(pve1=rows)) == ["qmstop", maker, "qmstart"]


def test_proxmox_may_say_itself_when_a_machine_was_made():
    resources = [{"type": "qemu", "vmid": 100, "rtime": 25_000}]
    lists = {ALL.of("pve1").path: read_memory([row("qmstart", 100, 30), row("qmstop", 100, 20)])}
    cluster = view_of({"pve1": {}}, {"cluster/resources": resources} | lists)
    assert types(read_history(cluster, ["pve1"])) == ["qmstart"]


@pytest.mark.parametrize(
    ("makers", "name", "is_own"),
    [
        pytest.param([], "old", True, id="it was renamed"),
        pytest.param(["qmdestroy"], "web", False, id="a clone has the id of a destroyed one"),
        pytest.param(["qmdestroy", "qmcreate"], "web", False, id="it was made anew"),
        pytest.param(["qmrestore"], "web", True, id="it was restored in place"),
        pytest.param(["qmdestroy", "qmrestore"], "web", True, id="it was destroyed and restored"),
        pytest.param(["qmdestroy", "qmrestore"], "", True, id="the log does not name it"),
        pytest.param(["qmdestroy", "qmrestore"], "old", False, id="another one was restored"),
    ],
)
def test_a_backup_from_before_a_machine_was_made_is_another_ones(makers, name, is_own):
    rows = [row(maker, 100, 20 + n) for n, maker in enumerate(makers)]
    known = history(pve1=rows[::-1])
    assert known.is_own(VM, name, 10) == is_own
    assert known.is_own(VM, name, 30)


def test_a_restored_machine_may_be_cloned_over_later():
    known = history(made={"100": 50.0}, pve1=[row("qmrestore", 100, 20)])
    assert not known.is_own(VM, "web", 10)


def test_the_cluster_knows_what_is_newer_than_a_nodes_own_list():
    runs = {"status": "RUNNING", "endtime": None}
    own = [row("qmbackup", 100, 20, **runs), row("qmstart", 100, 10)]
    recent = [row("qmstop", 100, 30), row("qmbackup", 100, 20, 25), row("qmstart", 100, 10)]
    known = history(recent, pve1=own)
    assert types(known) == ["qmstart", "qmbackup", "qmstop"]
    assert not known.running


def test_the_cluster_knows_what_an_offline_node_did():
    recent = [
        row("vzdump", "", 40, 0, "pve2", status="RUNNING"),
        row("qmstop", 100, 30, 31, "pve2"),
    ]
    nodes = {"pve1": {"status": "online"}, "pve2": {"status": "offline"}}
    known = read_history(view_of(nodes, {"cluster/tasks": read_tasks(recent)}))
    assert types(known) == ["qmstop"]
    assert not known.running


def test_a_former_node_does_not_tell_what_the_present_one_may_have_forgotten():
    there = [row("qmigrate", 100, 30), row("qmshutdown", 100, 20)]
    for number, told in ((REMEMBERED, ["qmshutdown", "qmigrate"]), (REMEMBERED + 1, [])):
        recent = [row("qmsnapshot", 101, 2000 - n) for n in range(number)]
        assert types(history(pve1=recent, pve2=there)) == told


def test_backups_are_looked_for_wherever_a_machine_was():
    moved = [row("vzdump", "", 50), row("qmigrate", 100, 30), row("vzdump", 100, 20)]
    elsewhere = [row("vzdump", "", 40), row("vzdump", 101, 10)]
    known = history(pve1=[row("vzdump", "", 60)], pve2=moved, pve3=elsewhere)
    assert [task.began for task in known.backups_of(VM)] == [60, 50, 20]
