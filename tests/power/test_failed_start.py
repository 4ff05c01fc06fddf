"""Test that a VM whose QEMU process hangs at its start is not reported as started."""

import pytest

from tests.support.faults import (
    add_finished_task,
    let_qemu_respond,
    silence_guest_agent,
    silence_qemu,
)
from tests.support.outcomes import Outcome, expect_error_if
from tests.support.overrides import set_resource, set_row
from tests.support.power_states import load_power_recording
from tests.support.replay import Replay, load_recording, record_requests
from tests.support.scenarios import Scenario, power_scenario
from tests.support.transcripts import run_scenario

VM = "/nodes/pve3/qemu/105"
TASKS = "/nodes/pve3/tasks?vmid=105&source=all"
UNCONFIRMED = "A process exists, so its status is running, but the guest may never have booted."
TOOL_BY_TASK_TYPE = {"hastart": "start_machine", "qmreboot": "reboot_machine"}
START_TIME = 1798309503


def load_hanging_start():
    """Return the recorded start, with a process after 1 s and a failed task after 31 s."""
    rows = load_recording("ceph/power-no-mon-quorum")["api"]
    rows = [row | {"path": f"/{row['path']}"} for row in rows]
    (post,) = [row | {"body": {}} for row in rows if row.get("method")]
    after = [row | {"t": 31 if "UPID" in row["path"] else 1} for row in rows if row["answer"]]
    before = {row["path"]: row for row in rows if not row["answer"] and not row.get("method")}
    return {"before": before, "post": post, "after": after}


def load_action_with_follow_up(task_type):
    """Return the hanging start as the sequel of a hastart or qmreboot task that ends after 1 s."""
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
    return recorded


def get_task_status(recorded):
    return next(row for row in recorded["after"] if "UPID" in row["path"])


def list_start(recorded, at, status, began=START_TIME):
    """From `at` seconds after the POST on, list a start task of root."""
    upid = f"UPID:pve3:1:1:{began:08X}:qmstart:105:root@pam:"
    task = {"upid": upid, "type": "qmstart", "id": "105", "starttime": began, "status": status}
    task |= {} if status == "RUNNING" else {"endtime": START_TIME + at}
    recorded["after"].append({"t": at, "path": TASKS, "status": 200, "data": [task]})


def call(patch, recorded, tool="start_machine", at=None, expect=Outcome.SUCCESS):
    scenario = Scenario("", recorded, tool, {"vm_id": 105, "node": "pve3"}, at)
    return run_scenario(scenario, patch, expect)


def test_a_failed_start_is_an_error_although_its_process_exists(monkeypatch):
    answer, _ = call(monkeypatch, load_hanging_start(), expect=Outcome.ERROR)
    assert answer.is_error
    assert "The start of VM 105 (testbox) on pve3 failed." in answer.text
    assert UNCONFIRMED in answer.text


@pytest.mark.parametrize("responds", [True, False])
def test_already_running_is_a_success_only_if_qemu_responds(monkeypatch, responds):
    recorded = load_hanging_start()
    get_task_status(recorded)["data"]["exitstatus"] = "VM 105 already running"
    if responds:
        let_qemu_respond(recorded)
    assert call(monkeypatch, recorded)[0].data["finished"] is responds


def test_a_vm_that_responds_after_its_start_timed_out_has_booted(monkeypatch):
    recorded = load_hanging_start()
    let_qemu_respond(recorded)
    answer, _ = call(monkeypatch, recorded)
    assert answer.data["finished"]
    assert answer.text.startswith("VM 105 (testbox) on pve3 is running.")
    assert "got timeout" in answer.text


@pytest.mark.parametrize(("status", "is_error"), [("OK", False), ("got timeout", True)])
def test_another_start_is_evidence_only_if_it_succeeded(monkeypatch, status, is_error):
    recorded = load_hanging_start()
    get_task_status(recorded)["data"]["exitstatus"] = "can't lock file - got timeout"
    list_start(recorded, 20, status, began=START_TIME - 1)
    answer, _ = call(monkeypatch, recorded, expect=expect_error_if(is_error))
    assert answer.is_error is is_error


@pytest.mark.parametrize(("status", "is_error"), [("OK", False), ("got timeout", True)])
@pytest.mark.parametrize("task_type", ["hastart", "qmreboot"])
def test_the_start_that_follows_a_reboot_or_a_request_to_ha_is_awaited(
    monkeypatch, task_type, status, is_error
):
    recorded = load_action_with_follow_up(task_type)
    list_start(recorded, 1, "RUNNING")
    list_start(recorded, 31, status)
    answer, replay = call(
        monkeypatch, recorded, TOOL_BY_TASK_TYPE[task_type], expect=expect_error_if(is_error)
    )
    assert replay.clock.now > 31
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
    text = ask(*overrides, silence_qemu(100), silence_guest_agent(100), **arguments).text
    assert ("WARNING: Start of VM 100 (web) on pve1 failed" in text) is is_problem
    assert (UNCONFIRMED in text) is is_problem


@pytest.mark.parametrize(
    "evidence", [silence_qemu(100), silence_guest_agent(100)], ids=["agent", "QEMU"]
)
@pytest.mark.parametrize("arguments", [{}, {"tool": "list_machines", "name": "100"}])
def test_the_lists_drop_a_failed_start_once_the_vm_responds(ask, evidence, arguments):
    text = ask(*set_uptime(5), add_start(5, "got timeout"), evidence, **arguments).text
    assert "WARNING" not in text


TASK_LISTS_WITHOUT_START = {
    "hangs": {"status": 200, "hangs": True},
    "HTTP 595": {"status": 595, "reason": "No route to host"},
    "no Sys.Audit": {"status": 200, "data": []},
}


@pytest.mark.parametrize("responds", [True, False])
@pytest.mark.parametrize("task_list", TASK_LISTS_WITHOUT_START)
@pytest.mark.parametrize("task_type", TOOL_BY_TASK_TYPE)
def test_without_a_visible_start_only_a_responding_qemu_confirms_it(
    monkeypatch, task_type, task_list, responds
):
    recorded = load_action_with_follow_up(task_type)
    if responds:
        let_qemu_respond(recorded)
    recorded["after"].append({"t": 0.5, "path": TASKS} | TASK_LISTS_WITHOUT_START[task_list])
    answer, replay = call(monkeypatch, recorded, TOOL_BY_TASK_TYPE[task_type])
    assert answer.data["finished"] is responds
    assert ("is not confirmed after 45 s" in answer.text) is not responds
    assert ("QEMU does not respond" in answer.text) is not responds
    assert replay.clock.now <= 50.1


def test_one_lost_task_list_does_not_turn_a_hanging_reboot_into_a_success(monkeypatch):
    recorded = load_action_with_follow_up("qmreboot")
    list_start(recorded, 1, "RUNNING")
    recorded["after"].append({"t": 10, "path": TASKS} | TASK_LISTS_WITHOUT_START["HTTP 595"])
    list_start(recorded, 12, "RUNNING")
    list_start(recorded, 31, "got timeout")
    answer, _ = call(monkeypatch, recorded, "reboot_machine", expect=Outcome.ERROR)
    assert answer.is_error
    assert UNCONFIRMED in answer.text


@pytest.mark.parametrize("exit_time", [5, 6, 7, 8])
def test_a_start_by_ha_that_works_at_the_second_try_is_a_success(monkeypatch, exit_time):
    """The first QEMU exits while the task list, which takes 2 s, is on its way."""
    recorded = load_action_with_follow_up("hastart")
    running = next(row for row in recorded["after"] if row["path"].endswith("/current"))
    stopped = recorded["before"][f"{VM}/status/current"]
    send = Replay.send

    def delay_task_list(replay, request, *, timeout):
        replay.clock.sleep(2 if "/tasks?" in request.url else 0)
        return send(replay, request, timeout=timeout)

    monkeypatch.setattr(Replay, "send", delay_task_list)
    list_start(recorded, 1, "RUNNING")
    list_start(recorded, exit_time, "start failed: QEMU exited with code 1")
    recorded["after"] += [stopped | {"t": exit_time}, running | {"t": 15}]
    list_start(recorded, 15, "OK", began=START_TIME + 14)
    answer, replay = call(monkeypatch, recorded)
    assert not answer.is_error, answer.text
    assert answer.data["finished"]
    assert replay.clock.now > 15


def test_a_second_start_does_not_take_a_lost_task_list_for_an_empty_one(monkeypatch):
    recorded = load_hanging_start()
    recorded["after"].append({"t": 0, "path": TASKS} | TASK_LISTS_WITHOUT_START["HTTP 595"])
    answer, replay = call(monkeypatch, recorded, at=120)
    assert "Whether it has booted is not confirmed" in answer.text
    assert not replay.posts


@pytest.mark.parametrize("second_try", range(14, 20))
def test_the_process_of_the_second_try_is_not_blamed_on_the_first(monkeypatch, second_try):
    """The second try begins after Proxmox has built the task list, which takes 3 s to arrive."""
    recorded = load_action_with_follow_up("hastart")
    running = next(row for row in recorded["after"] if row["path"].endswith("/current"))
    running["t"] = second_try
    list_start(recorded, 2, "start failed: QEMU exited with code 1")
    list_start(recorded, second_try, "RUNNING", began=START_TIME + second_try)
    list_start(recorded, second_try + 6, "OK", began=START_TIME + second_try)
    for row in recorded["after"][-3:]:
        row["seconds"] = 3
    answer, _ = call(monkeypatch, recorded)
    assert not answer.is_error, answer.text
    assert answer.data["finished"]


def test_a_start_just_before_a_reboot_does_not_confirm_it(monkeypatch):
    recorded = load_action_with_follow_up("qmreboot")
    list_start(recorded, 0, "OK", began=START_TIME - 3)
    assert not call(monkeypatch, recorded, "reboot_machine")[0].data["finished"]


def test_a_responding_qemu_does_not_turn_a_failed_reboot_into_a_success(monkeypatch):
    recorded = load_action_with_follow_up("qmreboot")
    get_task_status(recorded)["data"]["exitstatus"] = "VM quit/powerdown failed - got timeout"
    let_qemu_respond(recorded)
    assert call(monkeypatch, recorded, "reboot_machine", expect=Outcome.ERROR)[0].is_error


def test_a_start_that_is_still_running_after_the_wait_may_yet_fail(monkeypatch):
    recorded = load_action_with_follow_up("hastart")
    list_start(recorded, 1, "RUNNING")
    answer, _ = call(monkeypatch, recorded)
    assert "The start task is still running and may yet fail." in answer.text
    assert "QEMU" not in answer.text


def test_a_status_that_the_end_of_the_call_cuts_off_is_not_a_silent_node(monkeypatch):
    recorded = load_action_with_follow_up("qmreboot")
    running = next(row for row in recorded["after"] if row["path"].endswith("/current"))
    recorded["after"].append(running | {"t": 43, "seconds": 4})
    recorded["after"].append({"t": 43, "path": TASKS, "status": 200, "hangs": True})
    answer, replay = call(monkeypatch, recorded, "reboot_machine")
    assert replay.clock.now == pytest.approx(50)
    assert (answer.data["status"], answer.data["finished"]) == ("running", False)


def test_a_responding_qemu_does_not_confirm_a_start_whose_task_is_still_running(monkeypatch):
    recorded = load_action_with_follow_up("hastart")
    let_qemu_respond(recorded)
    list_start(recorded, 1, "RUNNING")
    list_start(recorded, 20, "OK")
    answer, replay = call(monkeypatch, recorded)
    assert answer.data["finished"]
    assert replay.clock.now > 20


def test_the_uptime_of_a_container_confirms_a_start_that_the_token_cannot_see(monkeypatch):
    recorded = load_recording("ha-ct-start")
    vm_id, node = recorded["action"]["vm_id"], recorded["action"]["node"]
    path = f"/nodes/{node}/tasks?vmid={vm_id}&source=all"
    recorded["after"].append({"t": 0, "path": path, "status": 200, "data": []})
    scenario = Scenario("", recorded, "start_machine", {"vm_id": vm_id, "node": node})
    assert run_scenario(scenario, monkeypatch)[0].data["finished"]


def list_start_of_another_user(recorded, began, ended):
    """Add a start that timed out on the lock to each task list from `ended` seconds on."""
    task = {"upid": f"UPID:pve3:2:2:{START_TIME + began:08X}:qmstart:105:anna@pve:", "id": "105"}
    task |= {"type": "qmstart", "starttime": START_TIME + began, "endtime": START_TIME + ended}
    task["status"] = "can't lock file '/var/lock/qemu-server/lock-105.conf' - got timeout"
    for row in recorded["after"]:
        if row["path"] == TASKS and row["t"] >= ended:
            row["data"].insert(0, task)


@pytest.mark.parametrize("status", ["OK", "start failed: QEMU exited with code 1"])
def test_a_start_that_times_out_on_the_lock_does_not_decide_a_slow_reboot(monkeypatch, status):
    recorded = load_action_with_follow_up("qmreboot")
    list_start(recorded, 1, "RUNNING")
    list_start(recorded, 13, "RUNNING")
    list_start(recorded, 25, status)
    list_start_of_another_user(recorded, 3, 13)
    answer, replay = call(
        monkeypatch, recorded, "reboot_machine", expect=expect_error_if(status != "OK")
    )
    assert replay.clock.now > 25
    assert "lock" not in answer.text


def test_a_reboot_fails_if_its_only_start_times_out_on_the_lock(monkeypatch):
    recorded = load_action_with_follow_up("qmreboot")
    list_start(recorded, 11, "can't lock file '/var/lock/qemu-server/lock-105.conf' - got timeout")
    answer, _ = call(monkeypatch, recorded, "reboot_machine", expect=Outcome.ERROR)
    assert answer.is_error
    assert "can't lock file" in answer.text


@pytest.mark.parametrize(
    ("task_type", "ended"), [("qmshutdown", 14), ("qmstart", 2)], ids=["no start", "ended earlier"]
)
def test_only_a_start_that_held_the_lock_excuses_a_timeout(monkeypatch, task_type, ended):
    recorded = load_action_with_follow_up("qmreboot")
    recorded["after"] = [row for row in recorded["after"] if not row["path"].endswith("/current")]
    list_start(recorded, 14, "got timeout")
    recorded["after"][-1]["data"][0] |= {"type": task_type, "endtime": START_TIME + ended}
    list_start_of_another_user(recorded, 3, 13)
    answer, _ = call(monkeypatch, recorded, "reboot_machine", expect=Outcome.ERROR)
    assert answer.is_error
    assert "can't lock file" in answer.text


def test_an_attempt_that_ha_will_repeat_leaves_the_start_unfinished(monkeypatch):
    recorded = load_action_with_follow_up("hastart")
    recorded["after"] = [row for row in recorded["after"] if not row["path"].endswith("/current")]
    list_start(recorded, 8, "start failed: QEMU exited with code 1")
    answer, _ = call(monkeypatch, recorded)
    assert not answer.is_error
    assert not answer.data["finished"]
    assert "QEMU exited with code 1" in answer.text


LOAD_ERROR = "kvm: Error while loading VM state: Invalid argument"  # savevm-async.c in pve-qemu


def resume_hibernated_vm(patch, qemu_state):
    """Replay a start whose task logs an error and ends with OK, with the VM in `qemu_state`."""
    recorded = load_power_recording("vm-start-hibernated")
    for row in recorded["after"]:
        if row["path"].endswith("/status/current"):
            row["data"]["qmpstatus"] = qemu_state
        elif "/log" in row["path"] and row["data"][-1]["t"] == "TASK OK":
            row["data"].insert(-2, {"t": LOAD_ERROR})
    return run_scenario(power_scenario("", recorded), patch)[0]


def test_a_start_that_ends_in_prelaunch_quotes_the_end_of_its_log(monkeypatch):
    answer = resume_hibernated_vm(monkeypatch, "prelaunch")
    assert (answer.data["status"], answer.data["finished"]) == ("prelaunch", False)
    assert f'{LOAD_ERROR} / Resumed VM, removing state".' in answer.text


def test_memory_that_fails_to_load_needs_a_forced_stop_and_a_start(monkeypatch):
    assert (
        "If its saved memory has failed to load, qm resume can leave it hung. In that case, call "
        "stop_machine with force: true, then start_machine, but only if the user agrees"
    ) in resume_hibernated_vm(monkeypatch, "prelaunch").text


@pytest.mark.parametrize("qemu_state", ["running", "inmigrate"])
def test_a_start_that_ends_in_another_state_does_not_quote_its_log(monkeypatch, qemu_state):
    answer = resume_hibernated_vm(monkeypatch, qemu_state)
    assert answer.data["status"] == qemu_state
    assert "Proxmox says" not in answer.text
    assert "saved memory" not in answer.text


@pytest.mark.parametrize("task_type", ["hastart", "qmreboot"])
def test_a_task_that_only_requests_a_start_is_not_quoted_in_prelaunch(monkeypatch, task_type):
    recorded = load_action_with_follow_up(task_type)
    for row in recorded["after"]:
        if row["path"].endswith("/status/current"):
            row["data"]["qmpstatus"] = "prelaunch"
    urls = record_requests(monkeypatch)
    answer, _ = call(monkeypatch, recorded, TOOL_BY_TASK_TYPE[task_type])
    assert (answer.data["status"], answer.data["finished"]) == ("prelaunch", False)
    assert "saved memory" not in answer.text
    assert not [url for url in urls if "/log" in url]
