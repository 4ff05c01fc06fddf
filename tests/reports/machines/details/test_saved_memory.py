"""Test that lists judge a VM's saved memory as a start does, and warn of leftover memory."""

import re

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import START, add_task_at, forget_tasks_before
from tests.support.overrides import NODES, set_machine, set_resource, set_response, set_row
from tests.support.power_states import (
    FAILED_RESUME,
    HIBERNATED,
    LOCKED_AS_HIBERNATED,
    RUNNING,
    SAVED_MEMORY,
    STORAGE_LOCK_ERROR,
    VM,
)
from tests.support.replay import record_requests
from tests.support.scenarios import NOW, healthy_recording
from tests.support.tasks import HOUR, TASK_LIST_PATH

CONFIG = {"vmstate": "local:100/vm-100-state-suspend-2026-12-30.raw"}
UNLOCKED = set_machine("qemu/100", lock=None), SAVED_MEMORY, set_response(f"{VM}/config", CONFIG)
QEMU_EXITED = add_task_at(-HOUR, "qmstart", 100, status="start failed: QEMU exited with code 1")
UNPROVEN = {
    "a resume timed out": [*HIBERNATED, FAILED_RESUME],
    "it was stopped after that": [*HIBERNATED, FAILED_RESUME, add_task_at(-HOUR, "qmstop", 100)],
    "the hibernation is forgotten": LOCKED_AS_HIBERNATED,
    "it was unlocked": [*HIBERNATED, *UNLOCKED],
    "it runs with the lock": [*HIBERNATED, FAILED_RESUME, RUNNING],
    "it runs without the lock": [*HIBERNATED, FAILED_RESUME, RUNNING, *UNLOCKED],
}


@pytest.mark.parametrize("state", UNPROVEN)
def test_a_lookup_says_once_that_unproven_memory_may_be_outdated(ask, state):
    text = ask(*UNPROVEN[state], tool="list_machines", name="100").text
    assert text.count("may be outdated") == 1
    assert "locked as hibernated" not in text


@pytest.mark.parametrize("tasks", [[], [QEMU_EXITED]], ids=["hibernated", "a start lacked memory"])
def test_a_proven_hibernation_gets_no_warning(ask, tasks):
    text = ask(*HIBERNATED, *tasks, tool="list_machines", name="100").text
    assert "locked as hibernated" in text
    assert "outdated" not in text


def test_a_resume_that_is_running_gets_no_warning(ask):
    resume = add_task_at(NOW - START - 5, "qmresume", 100, status=None)
    assert "outdated" not in ask(*HIBERNATED, resume, tool="list_machines", name="100").text


@pytest.mark.parametrize(("tasks", "is_outdated"), [([], False), ([FAILED_RESUME], True)])
def test_a_long_list_of_stopped_machines_uses_the_same_test(ask, tasks, is_outdated):
    answer = ask(*HIBERNATED, *tasks, tool="list_machines", status="stopped")
    assert len(answer.data["machines"]) > 10
    assert ("may be outdated" in answer.text) is is_outdated


def test_a_configuration_from_before_the_resume_causes_no_warning(monkeypatch):
    cached = set_response(f"{VM}/config?current=1", CONFIG)
    cluster = ChangingCluster(healthy_recording(*HIBERNATED, cached))
    cluster.start(monkeypatch)
    client = new_client()
    client.get_all_machines(name="100")
    cluster.change_to(healthy_recording(RUNNING))
    assert "outdated" not in " ".join(client.get_all_machines(name="100").notes)


def add_stopped_vms(recorded):
    """Give pve1 more machines than a list shows details for."""
    for vm_id in range(900, 911):
        row = {"vmid": vm_id, "name": f"lab{vm_id}", "status": "stopped"}
        set_resource(f"qemu/{vm_id}", node="pve1", type="qemu", **row)(recorded)
        set_row("/nodes/pve1/qemu", "vmid", vm_id, **row)(recorded)


@pytest.mark.parametrize("status", [None, "running"])
@pytest.mark.parametrize("state", [name for name in UNPROVEN if not name.startswith("it runs")])
def test_the_advice_on_a_reboot_names_a_stopped_vm_with_unproven_memory(ask, state, status):
    filters = {"node": "pve1"} | ({"status": status} if status else {})
    text = ask(add_stopped_vms, *UNPROVEN[state], tool="list_machines", **filters).text
    assert "If pve1 is rebooted" in text
    assert text.count("may be outdated") == 1
    assert "locked as hibernated" not in text


def test_the_long_list_of_a_node_does_not_warn_of_a_proven_hibernation(ask):
    answer = ask(add_stopped_vms, *HIBERNATED, tool="list_machines", node="pve1")
    assert len(answer.data["machines"]) > 10
    assert "locked as hibernated" in answer.text
    assert "outdated" not in answer.text


def test_the_long_list_of_a_node_requests_nothing_for_saved_memory(ask, monkeypatch):
    urls = record_requests(monkeypatch)
    ask(add_stopped_vms, *UNPROVEN["it was unlocked"], tool="list_machines", node="pve1")
    assert len([url for url in urls if f"{VM}/config" in url]) == 1
    assert not [url for url in urls if url.endswith("/pending")]


# Without Sys.Audit, Proxmox lists no task of another user.
HIDDEN_TASKS = [
    set_response(path, []) for path in ("/cluster/tasks", *map(TASK_LIST_PATH.format, NODES))
]
RUNS_WITH_LOCK = (*LOCKED_AS_HIBERNATED, RUNNING)


def test_a_row_does_not_deny_a_resume_that_the_token_cannot_see(ask):
    text = ask(*RUNS_WITH_LOCK, *HIDDEN_TASKS, tool="list_machines", name="100").text
    assert "locked (suspended), and a start loads saved memory that may be outdated" in text
    assert "no task is running" not in text


def add_resume(task_type, status):
    return add_task_at(NOW - START - 600, task_type, 100, status=status)


def add_recent_task(task_type, status="OK", age=5):
    return add_task_at(NOW - START - age, task_type, 100, status=status)


UNDELETED = (*HIBERNATED, add_resume("qmstart", STORAGE_LOCK_ERROR), RUNNING)
LEFT_OVER = {
    "a start failed": UNDELETED,
    "a resume task failed": (*HIBERNATED, add_resume("qmresume", STORAGE_LOCK_ERROR), RUNNING),
    "the start is forgotten": (*RUNS_WITH_LOCK, forget_tasks_before(0)),
    "a second start did nothing": (
        *UNDELETED,
        add_recent_task("qmstart", "VM 100 already running"),
    ),
    "a hibernation was locked out": (
        *UNDELETED,
        add_recent_task("qmsuspend", "VM is locked (suspended)"),
    ),
}
NOT_LEFT_OVER = {
    "a resume is running": (*HIBERNATED, RUNNING, add_recent_task("qmstart", None)),
    "a resume has just ended": (*HIBERNATED, RUNNING, add_recent_task("qmstart")),
    "a resume is not listed yet": (*RUNS_WITH_LOCK, set_machine("qemu/100", uptime=1)),
    "a resume may be hidden": (*RUNS_WITH_LOCK, *HIDDEN_TASKS),
    "a hibernation is running": (*UNDELETED, add_recent_task("qmsuspend", None)),
    "another task is running": (*UNDELETED, add_recent_task("qmconfig", None)),
    "QEMU is exiting": (*UNDELETED, add_recent_task("qmsuspend")),
    "QEMU exits slowly": (*RUNS_WITH_LOCK, add_recent_task("qmsuspend", age=120)),
    "the memory was discarded": (*UNDELETED, set_machine("qemu/100", lock=None)),
}
LISTS = {
    "overview": {},
    "long list": {"tool": "list_machines"},
    "node": {"tool": "list_machines", "node": "pve1"},
    "lookup": {"tool": "list_machines", "name": "100"},
}


@pytest.mark.parametrize("kind", LISTS)
@pytest.mark.parametrize("state", LEFT_OVER)
def test_a_vm_that_runs_with_its_saved_memory_is_a_warning(ask, state, kind):
    (line,) = re.findall(".*vmstate.*", ask(*LEFT_OVER[state], **LISTS[kind]).text)
    assert "WARNING: VM 100 (web) on pve1 still has the lock and the saved memory" in line
    assert "can corrupt the disks. Ask an administrator to discard" in line
    assert "discard the memory: qm set 100 --delete vmstate on pve1." in line
    assert "If VM 100 is protected" in line


@pytest.mark.parametrize("kind", LISTS)
@pytest.mark.parametrize("state", NOT_LEFT_OVER)
def test_memory_that_may_be_in_use_is_not_to_be_discarded(ask, state, kind):
    assert "vmstate" not in ask(*NOT_LEFT_OVER[state], **LISTS[kind]).text


NO_SYS_AUDIT = set_response("/access/permissions", {"/vms": {"VM.Audit": 1, "VM.PowerMgmt": 1}})
UNREAD_PRIVILEGES = set_response("/access/permissions", None, 596)


def add_own_start(vm_id, status, age=600):
    return add_task_at(NOW - START - age, "qmstart", vm_id, "mcp@pve!mcp-token", status=status)


@pytest.mark.parametrize("kind", LISTS)
@pytest.mark.parametrize("privileges", [NO_SYS_AUDIT, UNREAD_PRIVILEGES], ids=["few", "unread"])
def test_a_token_that_may_miss_a_hibernation_is_not_told_to_discard_memory(ask, privileges, kind):
    state = *RUNS_WITH_LOCK, *HIDDEN_TASKS, add_own_start(102, "OK"), privileges
    assert "vmstate" not in ask(*state, **LISTS[kind]).text


@pytest.mark.parametrize("kind", LISTS)
def test_a_token_that_sees_only_its_own_tasks_is_warned_after_its_failed_resume(ask, kind):
    state = *RUNS_WITH_LOCK, *HIDDEN_TASKS, add_own_start(100, STORAGE_LOCK_ERROR), NO_SYS_AUDIT
    assert "qm set 100 --delete vmstate" in ask(*state, **LISTS[kind]).text


@pytest.mark.parametrize(("uptime", "is_warned"), [(HOUR, False), (5 * HOUR - 240, True)])
def test_a_tokens_failed_start_says_nothing_about_a_later_process(ask, uptime, is_warned):
    failed = add_own_start(100, STORAGE_LOCK_ERROR, age=5 * HOUR)
    state = *RUNS_WITH_LOCK, *HIDDEN_TASKS, failed, set_machine("qemu/100", uptime=uptime)
    assert ("--delete vmstate" in ask(*state, NO_SYS_AUDIT).text) is is_warned


def test_a_vm_in_prelaunch_may_not_boot_when_resumed(ask):
    text = ask(set_machine("qemu/100", status="prelaunch")).text
    assert "It boots when resumed, unless the saved memory of a hibernation has failed" in text
    assert "needs a forced stop and a start" in text


# The node's own list does not arrive, and /cluster/resources is from before the VM went off.
OLD_STATUS = (*RUNS_WITH_LOCK, set_response("/nodes/pve1/qemu", None, 596))


@pytest.mark.parametrize("kind", LISTS)
@pytest.mark.parametrize(("uptime", "is_warned"), [(55, False), (65, True)])
def test_a_process_counts_only_if_it_has_outlived_its_failed_start(ask, kind, uptime, is_warned):
    resume = add_task_at(NOW - START - 70, "qmstart", 100, seconds=60, status="got timeout")
    text = ask(*OLD_STATUS, resume, set_resource("qemu/100", uptime=uptime), **LISTS[kind]).text
    assert ("vmstate" in text) == is_warned


@pytest.mark.parametrize(("kind", "is_warned"), [("long list", False), ("lookup", True)])
def test_an_old_status_needs_the_older_tasks_which_may_have_a_hibernation(ask, kind, is_warned):
    text = ask(*OLD_STATUS, forget_tasks_before(0), **LISTS[kind]).text
    assert "last known" in text
    assert ("--delete vmstate" in text) is is_warned


def test_the_warning_ends_at_once_when_the_memory_is_discarded(monkeypatch):
    cluster = ChangingCluster(healthy_recording(*UNDELETED))
    cluster.start(monkeypatch)
    client = new_client()
    assert "vmstate" in str(client.get_overview().attention)
    cluster.change_to(healthy_recording(*NOT_LEFT_OVER["the memory was discarded"]))
    assert "vmstate" not in str(client.get_overview().attention)
