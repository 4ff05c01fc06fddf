"""Test that a VM whose QEMU process hangs at its start is not reported as started."""

import pytest

from tests.support.faults import add_finished_task
from tests.support.overrides import set_resource, set_row
from tests.support.replay import load_recording
from tests.support.scenarios import Scenario
from tests.support.transcripts import run_scenario

VM = "/nodes/pve3/qemu/105"
TASKS = "/nodes/pve3/tasks?vmid=105&source=all"
UNCONFIRMED = "A process exists, so its status is running, but the guest may never have booted."
START_TIME = 1798309503


def load_hanging_start():
    """Return the recorded start, with a process after 1 s and a failed task after 31 s."""
    rows = load_recording("ceph/power-no-mon-quorum")["api"]
    rows = [row | {"path": f"/{row['path']}"} for row in rows]
    (post,) = [row | {"body": {}} for row in rows if row.get("method")]
    after = [row | {"t": 31 if "UPID" in row["path"] else 1} for row in rows if row["answer"]]
    before = {row["path"]: row for row in rows if not row["answer"] and not row.get("method")}
    return {"before": before, "post": post, "after": after}


def get_task_status(recorded):
    return next(row for row in recorded["after"] if "UPID" in row["path"])


def list_start(recorded, at, status, began=START_TIME):
    """From `at` seconds after the POST on, list a start task of root."""
    upid = f"UPID:pve3:1:1:{began:08X}:qmstart:105:root@pam:"
    task = {"upid": upid, "type": "qmstart", "id": "105", "starttime": began, "status": status}
    task |= {} if status == "RUNNING" else {"endtime": START_TIME + at}
    recorded["after"].append({"t": at, "path": TASKS, "status": 200, "data": [task]})


def call(patch, recorded, tool="start_machine", at=None):
    scenario = Scenario("", recorded, tool, {"vm_id": 105, "node": "pve3"}, at)
    return run_scenario(scenario, patch)


def test_a_failed_start_is_an_error_although_its_process_exists(monkeypatch):
    answer, _ = call(monkeypatch, load_hanging_start())
    assert answer.is_error
    assert "The start of VM 105 (testbox) on pve3 failed." in answer.text
    assert UNCONFIRMED in answer.text


def test_already_running_is_evidence_of_a_start(monkeypatch):
    recorded = load_hanging_start()
    get_task_status(recorded)["data"]["exitstatus"] = "VM 105 already running"
    assert call(monkeypatch, recorded)[0].data["status"] == "running"


@pytest.mark.parametrize(("status", "is_error"), [("OK", False), ("got timeout", True)])
def test_another_start_is_evidence_only_if_it_succeeded(monkeypatch, status, is_error):
    recorded = load_hanging_start()
    get_task_status(recorded)["data"]["exitstatus"] = "can't lock file - got timeout"
    list_start(recorded, 20, status, began=START_TIME - 1)
    assert call(monkeypatch, recorded)[0].is_error is is_error


@pytest.mark.parametrize(("status", "is_error"), [("OK", False), ("got timeout", True)])
@pytest.mark.parametrize("task_type", ["hastart", "qmreboot"])
def test_the_start_that_follows_a_reboot_or_a_request_to_ha_is_awaited(
    monkeypatch, task_type, status, is_error
):
    recorded = load_hanging_start()
    post, task = recorded["post"], get_task_status(recorded)
    post["data"] = post["data"].replace("qmstart", task_type)
    task |= {"t": 1, "path": task["path"].replace("qmstart", task_type)}
    task["data"]["exitstatus"] = "OK"
    before = recorded["before"][f"{VM}/status/current"]["data"]
    after = next(row["data"] for row in recorded["after"] if row["path"].endswith("/current"))
    after["uptime"] = 1
    if task_type == "hastart":
        before["ha"] = after["ha"] = {"managed": 1, "state": "started"}
    else:
        before |= {"status": "running", "qmpstatus": "running", "uptime": 900}
        post["path"] = f"{VM}/status/reboot"
    list_start(recorded, 1, "RUNNING")
    list_start(recorded, 31, status)
    tool = "start_machine" if task_type == "hastart" else "reboot_machine"
    answer, replay = call(monkeypatch, recorded, tool)
    assert replay.clock.now > 31
    assert answer.is_error is is_error
    assert (UNCONFIRMED in answer.text) is is_error


def test_a_second_start_does_not_call_the_process_already_running(monkeypatch):
    recorded = load_hanging_start()
    next(row for row in recorded["after"] if row["path"].endswith("/current"))["data"]["uptime"] = 1
    list_start(recorded, 31, "got timeout")
    answer, replay = call(monkeypatch, recorded, at=120)
    assert answer.text.startswith(
        f"The last start of VM 105 (testbox) on pve3 failed. {UNCONFIRMED}"
    )
    assert not replay.posts


def set_uptime(minutes):
    uptime = {"uptime": int(60 * minutes)}
    return set_resource("qemu/100", **uptime), set_row("/nodes/pve1/qemu", "vmid", 100, **uptime)


def add_start(minutes_ago, status):
    return add_finished_task("qmstart", 100, minutes_ago, status)


HISTORIES = {
    "the process of the failed start": ([*set_uptime(5), add_start(5, "got timeout")], True),
    "days later": ([*set_uptime(4000), add_start(4000, "got timeout")], True),
    "a later start found the process": (
        [*set_uptime(5), add_start(5, "got timeout"), add_start(1, "VM 100 already running")],
        True,
    ),
    "a retry worked": (
        [*set_uptime(5), add_start(5.1, "got timeout"), add_start(5, "OK")],
        False,
    ),
    "a newer process": ([*set_uptime(2), add_start(5, "got timeout")], False),
    "a backup started the VM": ([*set_uptime(5), add_start(5, "VM is locked (backup)")], False),
}


@pytest.mark.parametrize("history", HISTORIES)
@pytest.mark.parametrize(
    "arguments", [{}, {"tool": "list_machines"}, {"tool": "list_machines", "name": "100"}]
)
def test_the_lists_keep_a_failed_start_while_its_process_lasts(ask, history, arguments):
    overrides, is_problem = HISTORIES[history]
    text = ask(*overrides, **arguments).text
    assert ("WARNING: Start of VM 100 (web) on pve1 failed" in text) is is_problem
    assert (UNCONFIRMED in text) is is_problem


def test_a_lost_task_list_is_no_evidence_that_a_start_by_ha_succeeded(monkeypatch):
    recorded = load_hanging_start()
    post, task = recorded["post"], get_task_status(recorded)
    post["data"] = post["data"].replace("qmstart", "hastart")
    task |= {"t": 1, "path": task["path"].replace("qmstart", "hastart")}
    task["data"]["exitstatus"] = "OK"
    recorded["after"].append({"t": 0, "path": TASKS, "status": 200, "hangs": True})
    list_start(recorded, 31, "got timeout")
    answer, _ = call(monkeypatch, recorded)
    assert not answer.data["finished"]
    assert "is not confirmed after 45 s" in answer.text
