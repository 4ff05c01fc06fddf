"""Test that no start or reboot loads saved memory that may be older than the VM's disks."""

import re
import subprocess

import pytest
from proxmoxer import ResourceException

from tests.support.events import START, add_task_at
from tests.support.faults import delay_response, let_qemu_respond
from tests.support.mock_guest import act as act_on_mock
from tests.support.mock_guest import add_guest
from tests.support.outcomes import Outcome, expect_error_if
from tests.support.overrides import set_machine, set_response
from tests.support.power_states import (
    FAILED_RESUME,
    HIBERNATED,
    LOCKED_AS_HIBERNATED,
    RUNNING,
    SAVED_MEMORY,
    STOPPED,
    STORAGE_LOCK_ERROR,
    VM,
    VM_LOCK_ERROR,
    accept_action,
    load_power_recording,
)
from tests.support.replay import load_recording, record_requests
from tests.support.scenarios import NOW, healthy_scenario, power_scenario
from tests.support.tasks import DAY, HOUR
from tests.support.transcripts import run_scenario

KILLED = "unexpected status"
QEMU_EXITED = "start failed: QEMU exited with code 1"
UNLOCKED = (SAVED_MEMORY, set_machine("qemu/100", lock=None))
RUNNING_WITH_LOCK = (*HIBERNATED, FAILED_RESUME, RUNNING)
LOST_TASKS = set_response("/nodes/pve1/tasks?source=all", None, 596)
CAUSE = (
    "VM 100 (web) on pve1 has saved memory from a hibernation, and there is no proof that it is "
    "current. The next start would load it, and outdated memory can corrupt the disks. Nothing was "
    "sent."
)
DISCARD = (
    "discard the memory: qm set 100 --delete vmstate on pve1. That also removes its lock, whereas "
    "qm unlock keeps the memory."
)
DISCARD_LATER = f"If the VM is still running in a minute, ask an administrator to {DISCARD}"
UNCHECKED = "Not checked, because the VM's configuration could not be read: whether it had saved"


@pytest.fixture
def act(monkeypatch):
    """Return the answer and the replay. A POST's task fails, so each answer is an error."""

    def act(action, *overrides, exit_status="got timeout"):
        arguments = {"vm_id": 100, "node": "pve1"} | ({"force": True} if action == "stop" else {})
        tool = "stop_machine" if action == "shutdown" else f"{action}_machine"
        state = (*overrides, accept_action(action, exit_status))
        scenario = healthy_scenario("", tool, *state, **arguments)
        answer, replay = run_scenario(scenario, monkeypatch, Outcome.ERROR)
        return answer.text, replay

    return act


def add_later_task(task_type, status="OK"):
    return add_task_at(-HOUR, task_type, 100, status=status)


def fail_during_hibernation(task_type):
    return add_task_at(-2 * DAY + 1, task_type, 100, seconds=0, status="VM is locked (suspending)")


UNPROVEN = {
    "a resume timed out": [*HIBERNATED, FAILED_RESUME],
    "a resume task timed out": [*HIBERNATED, add_later_task("qmresume", "got timeout")],
    "a resume was cut off": [*HIBERNATED, add_later_task("qmstart", KILLED)],
    "a start succeeded": [*HIBERNATED, add_later_task("qmstart")],
    "QEMU exited after a resume": [
        *HIBERNATED,
        FAILED_RESUME,
        add_later_task("qmstart", QEMU_EXITED),
    ],
    "a resume could not lock its storage": [
        *HIBERNATED,
        add_later_task("qmstart", STORAGE_LOCK_ERROR),
    ],
    "a task was locked out after a resume": [
        *HIBERNATED,
        FAILED_RESUME,
        add_later_task("qmsuspend", "VM is locked (suspended)"),
    ],
    "a later hibernation was cut off": [*HIBERNATED, add_later_task("qmsuspend", KILLED)],
    "the hibernation is forgotten": LOCKED_AS_HIBERNATED,
    "an earlier VM with its ID hibernated": [*HIBERNATED, add_later_task("qmdestroy")],
    "it was only paused": [*LOCKED_AS_HIBERNATED, add_later_task("qmpause")],
    "it was unlocked": [*HIBERNATED, *UNLOCKED],
    "it was unlocked at once": [STOPPED, add_task_at(NOW - START - 5, "qmsuspend", 100), *UNLOCKED],
    "an unrelated task is running": [*LOCKED_AS_HIBERNATED, add_later_task("qmconfig", None)],
    "it was unlocked after a resume": [*HIBERNATED, FAILED_RESUME, *UNLOCKED],
}


@pytest.mark.parametrize("state", UNPROVEN)
def test_memory_that_is_not_known_to_be_current_is_not_loaded(act, state):
    text, replay = act("start", *UNPROVEN[state])
    assert replay.posts == []
    assert text == (
        f"{CAUSE} Ask an administrator. If the VM has not run since, they can start it in Proxmox. "
        f"Otherwise, they must {DISCARD}"
    )


PROVEN = {
    "hibernated": [],
    "resumed before": [add_task_at(-3 * DAY, "qmstart", 100, status="got timeout")],
    "hibernated again": [FAILED_RESUME, add_later_task("qmsuspend")],
    "a start lacked memory": [add_later_task("qmstart", QEMU_EXITED)],
    "a resume lacked memory": [add_later_task("qmresume", QEMU_EXITED)],
    "a second hibernation was locked out": [fail_during_hibernation("qmsuspend")],
    "a start was locked out": [fail_during_hibernation("qmstart")],
    "a resume was locked out": [fail_during_hibernation("qmresume")],
    "a start timed out on the VM's lock": [add_later_task("qmstart", VM_LOCK_ERROR)],
    "a backup failed": [add_later_task("vzdump", "job errors")],
    "a deletion failed": [add_later_task("qmdestroy", "VM is locked (suspended)")],
    "20 consoles were opened": [add_task_at(n - HOUR, "vncproxy", 100) for n in range(20)],
}


@pytest.mark.parametrize("state", PROVEN)
def test_a_hibernated_vm_is_started_without_reading_a_log(act, state):
    text, replay = act("start", *HIBERNATED, SAVED_MEMORY, *PROVEN[state], exit_status=QEMU_EXITED)
    assert (len(replay.posts), "saved memory" in text) == (1, False)
    assert not [path for path in replay.source_by_path if "/log" in path and "alice" in path]


@pytest.mark.parametrize(
    ("action", "state"),
    [
        ("reboot", RUNNING_WITH_LOCK),
        ("shutdown", RUNNING_WITH_LOCK),
        ("stop", RUNNING_WITH_LOCK),
        ("reboot", (*RUNNING_WITH_LOCK, *UNLOCKED)),
        ("start", (*RUNNING_WITH_LOCK, set_machine("qemu/100", status="paused"))),
    ],
)
def test_a_running_vm_gets_only_the_advice_to_discard_the_memory(act, action, state):
    text, replay = act(action, *state)
    assert (text, replay.posts) == (f"{CAUSE} {DISCARD_LATER}", [])


# Without Sys.Audit, a token sees no task of another user.
MAY_BE_EXITING = {
    "the hibernation is hidden": (*LOCKED_AS_HIBERNATED, RUNNING),
    "QEMU exits slowly": (
        *LOCKED_AS_HIBERNATED,
        RUNNING,
        add_task_at(NOW - START - 45, "qmsuspend", 100),
    ),
    "a start found QEMU exiting": (
        *LOCKED_AS_HIBERNATED,
        RUNNING,
        add_task_at(NOW - START - 9, "qmsuspend", 100),
        add_task_at(NOW - START - 5, "qmstart", 100, status="VM 100 already running"),
    ),
}


@pytest.mark.parametrize("action", ["shutdown", "stop", "reboot"])
@pytest.mark.parametrize("state", MAY_BE_EXITING)
def test_the_memory_of_a_vm_that_may_be_exiting_is_not_discarded_at_once(act, action, state):
    text, replay = act(action, *MAY_BE_EXITING[state])
    assert (text, replay.posts) == (f"{CAUSE} {DISCARD_LATER}", [])


OLD_FAILED_START = add_task_at(-30 * DAY, "qmstart", 100, "mcp@pve!mcp-token", status="got timeout")
HIDDEN_BEHIND_FAILED_START = (*LOCKED_AS_HIBERNATED, RUNNING, OLD_FAILED_START)


@pytest.mark.parametrize("action", ["shutdown", "stop", "reboot"])
def test_an_old_failed_start_does_not_rule_out_a_hidden_hibernation(act, action):
    text, replay = act(action, *HIDDEN_BEHIND_FAILED_START)
    assert (text, replay.posts) == (f"{CAUSE} {DISCARD_LATER}", [])


def test_a_needless_start_does_not_rule_out_a_hidden_hibernation(ask):
    text = ask(*HIDDEN_BEHIND_FAILED_START, tool="start_machine", vm_id=100, node="pve1").text
    assert f"can corrupt the disks. {DISCARD_LATER}" in text


@pytest.mark.parametrize("action", ["shutdown", "stop"])
def test_an_unlocked_vm_with_saved_memory_can_be_stopped(act, action):
    _, replay = act(action, *RUNNING_WITH_LOCK, *UNLOCKED)
    assert len(replay.posts) == 1


@pytest.mark.parametrize("state", [RUNNING_WITH_LOCK, (*RUNNING_WITH_LOCK, *UNLOCKED)])
def test_the_start_of_a_running_vm_does_nothing(ask, state):
    answer = ask(*state, tool="start_machine", vm_id=100, node="pve1")
    assert "Nothing was sent." in answer.text
    assert answer.data["changed"] is False


def test_the_start_of_a_vm_that_runs_with_its_saved_memory_warns_of_it(ask, monkeypatch):
    urls = record_requests(monkeypatch)
    resume = add_task_at(NOW - START - 600, "qmstart", 100, status=STORAGE_LOCK_ERROR)
    text = ask(*HIBERNATED, resume, RUNNING, tool="start_machine", vm_id=100, node="pve1").text
    assert text.startswith("VM 100 (web) on pve1 is already running. Nothing was sent.")
    assert f"{DISCARD_LATER} If VM 100 is protected" in text
    assert not [url for url in urls if url.endswith("/pending")]


@pytest.mark.parametrize("state", MAY_BE_EXITING)
def test_the_start_of_a_vm_that_may_be_exiting_does_not_warn(ask, state):
    text = ask(*MAY_BE_EXITING[state], tool="start_machine", vm_id=100, node="pve1").text
    assert text == "VM 100 (web) on pve1 is already running. Nothing was sent."


@pytest.mark.parametrize(("action", "state"), [("start", HIBERNATED), ("stop", RUNNING_WITH_LOCK)])
def test_unread_tasks_are_a_reason_to_try_again_first(act, action, state):
    text, replay = act(action, *state, LOST_TASKS)
    assert replay.posts == []
    assert text.startswith(
        f"{CAUSE} The VM's tasks could not be read, so try again in a minute first."
    )


def run_task(task_type):
    return add_task_at(NOW - START - 5, task_type, 100, status=None)


@pytest.mark.parametrize(
    ("action", "state"),
    [
        ("start", (*HIBERNATED, run_task("qmresume"))),
        ("reboot", (*HIBERNATED, run_task("qmresume"))),
        ("stop", (*HIBERNATED, run_task("qmresume"), RUNNING)),
        ("start", (*LOCKED_AS_HIBERNATED, run_task("qmsuspend"))),
        ("reboot", (RUNNING, set_machine("qemu/100", lock="suspending"), run_task("qmsuspend"))),
        ("stop", (*LOCKED_AS_HIBERNATED, RUNNING, add_task_at(NOW - START - 5, "qmsuspend", 100))),
    ],
    ids=["start", "reboot", "stop", "hibernating", "saving", "QEMU is still exiting"],
)
def test_a_hibernation_or_resume_in_progress_is_an_ordinary_lock(act, action, state):
    text, replay = act(action, SAVED_MEMORY, *state)
    assert replay.posts == []
    assert "is not possible until the lock is released" in text
    assert "vmstate" not in text


@pytest.mark.parametrize("lock", ["suspended", "suspending"])
def test_the_memory_of_a_long_hibernation_that_has_just_ended_is_kept(act, lock):
    hibernation = add_task_at(NOW - START - 125, "qmsuspend", 100, seconds=120)
    state = RUNNING, SAVED_MEMORY, set_machine("qemu/100", lock=lock), hibernation
    text, replay = act("stop", *state)
    assert "is not possible until the lock is released" in text
    assert ("vmstate" in text, replay.posts) == (False, [])


def test_memory_that_a_start_is_loading_is_not_to_be_discarded_behind_a_shutdown(act):
    tasks = add_later_task("qmstart", None), run_task("qmshutdown")
    text, replay = act("stop", *HIBERNATED, SAVED_MEMORY, RUNNING, *tasks)
    assert ("vmstate" in text, replay.posts) == (False, [])


def test_memory_that_a_hibernation_has_just_begun_to_save_is_not_to_be_discarded(act):
    text, replay = act("reboot", RUNNING, SAVED_MEMORY, run_task("qmsuspend"))
    assert (text, replay.posts) == (f'{CAUSE} Call list_machines(name="100") in a minute.', [])


@pytest.mark.parametrize(
    ("state", "is_advised"),
    [
        (HIBERNATED, True),
        ([*HIBERNATED, *PROVEN["a start lacked memory"]], True),
        ([*HIBERNATED, FAILED_RESUME], False),
        (LOCKED_AS_HIBERNATED, False),
    ],
    ids=["hibernated", "a start lacked memory", "resumed", "forgotten"],
)
def test_a_refused_reboot_advises_a_start_only_after_a_proven_hibernation(act, state, is_advised):
    text, _ = act("reboot", *state)
    assert ("start_machine" in text, CAUSE in text) == (is_advised, not is_advised)


def test_a_start_waits_for_the_pending_changes(act):
    text, replay = act("start", STOPPED, SAVED_MEMORY, delay_response(f"{VM}/pending", 2.9))
    assert (CAUSE in text, replay.posts) == (True, [])


def test_a_start_is_sent_after_three_seconds_and_says_what_was_not_checked(monkeypatch):
    recorded = load_recording("vm-start")
    delay_response(f"{VM}/pending", 60)(recorded)
    answer, replay = run_scenario(power_scenario("", recorded), monkeypatch)
    assert (UNCHECKED in answer.text, answer.data["finished"]) == (True, True)
    assert 2.9 < replay.zero < 3.2


@pytest.mark.parametrize(("action", "state"), [("start", STOPPED), ("reboot", RUNNING)])
def test_pending_changes_that_fail_are_not_taken_for_a_check(act, action, state):
    text, replay = act(action, state, set_response(f"{VM}/pending", None, 595))
    assert (UNCHECKED in text, len(replay.posts)) == (True, 1)
    assert ("lacked a storage or disk" in text) == (action == "reboot")


def test_a_container_is_not_checked_for_saved_memory(proxmox):
    path = add_guest(proxmox, "lxc")
    proxmox.responses[f"{path}/pending"] = ResourceException(595, "", "No route to host")
    assert "saved memory" not in act_on_mock("reboot").message


SUSPENDING = set_machine("qemu/100", lock="suspending")
INTERRUPTED_HIBERNATION = (SUSPENDING, SAVED_MEMORY, add_later_task("qmsuspend", KILLED))
DISCARD_AND_UNLOCK = (
    "on the node: qm set 100 --delete vmstate --skiplock 1 && qm unlock 100. If VM 100 is "
    "protected, the memory can be discarded only after qm set 100 --protection 0 --skiplock 1."
)


@pytest.mark.parametrize(("action", "state"), [("start", STOPPED), ("reboot", RUNNING)])
def test_the_memory_of_an_interrupted_hibernation_goes_before_its_lock(act, ask, action, state):
    text, _ = act(action, state, *INTERRUPTED_HIBERNATION)
    assert DISCARD_AND_UNLOCK in text
    assert DISCARD_AND_UNLOCK in ask(state, *INTERRUPTED_HIBERNATION).text


@pytest.mark.parametrize(
    ("action", "state", "step"),
    [
        ("shutdown", (RUNNING, SUSPENDING), "If the VM is still running in a minute, check what"),
        ("start", (STOPPED, SUSPENDING), "Check what"),
        ("shutdown", (RUNNING, set_machine("qemu/100", lock="snapshot")), "Check what"),
    ],
    ids=["a hibernation may be hidden", "the VM is off", "another lock"],
)
def test_only_unlocking_a_vm_that_may_be_saving_its_memory_has_to_wait(act, action, state, step):
    text, replay = act(action, *state, OLD_FAILED_START)
    assert (f". {step} the last task left unfinished" in text, replay.posts) == (True, [])


@pytest.mark.parametrize(
    ("exit_code", "is_unlocked"), [(255, False), (0, True)], ids=["protected", "without memory"]
)
def test_the_advised_commands_unlock_a_vm_only_if_its_memory_is_gone(ask, exit_code, is_unlocked):
    advice = re.search(r"on the node: (.*?)\.", ask(STOPPED, *INTERRUPTED_HIBERNATION).text)[1]
    qm = f'qm() {{ if [ "$1" = set ]; then return {exit_code}; fi; echo "$@"; }}'
    script = "\n".join([qm, *advice.split(", ")])
    result = subprocess.run(["sh", "-c", script], check=False, capture_output=True, text=True)
    assert result.stdout == ("unlock 100\n" if is_unlocked else "")


def test_a_hibernation_that_ends_during_the_checks_keeps_its_memory(act):
    text, _ = act("reboot", RUNNING, SUSPENDING, add_task_at(NOW - START - 5, "qmsuspend", 100))
    assert "is not possible until the lock is released" in text
    assert "vmstate" not in text


@pytest.mark.parametrize(
    ("status", "may_repeat"),
    [("got timeout", False), (STORAGE_LOCK_ERROR, False), (QEMU_EXITED, True)],
)
def test_a_failed_resume_is_to_be_repeated_only_if_qemu_has_exited(act, status, may_repeat):
    text, _ = act("start", *HIBERNATED, SAVED_MEMORY, exit_status=status)
    assert ("Start the machine again" in text, DISCARD in text) == (may_repeat, not may_repeat)


@pytest.mark.parametrize(("action", "state"), [("start", STOPPED), ("stop", RUNNING)])
def test_the_advice_to_discard_the_memory_of_a_protected_vm_can_be_followed(act, action, state):
    protected = set_response(f"{VM}/pending", [{"key": "protection", "value": 1}])
    text, _ = act(action, *HIBERNATED, FAILED_RESUME, state, protected)
    assert f"{DISCARD} The VM is protected" in text
    assert "only after qm set 100 --protection 0 --skiplock 1." in text


def test_memory_that_a_backup_is_loading_is_not_to_be_discarded(act):
    backup = set_machine("qemu/100", status="prelaunch", lock="backup"), run_task("vzdump")
    text, replay = act("start", SAVED_MEMORY, *backup)
    assert (text, replay.posts) == (f'{CAUSE} Call list_machines(name="100") in a minute.', [])


def test_the_step_for_protection_is_a_condition_if_the_options_are_unread(act):
    text, _ = act("start", *HIBERNATED, FAILED_RESUME, set_response(f"{VM}/pending", None, 595))
    assert f"{DISCARD} If VM 100 is protected" in text


def resume(patch, exit_status, lock="suspended", responds=True):
    """Replay a resume of VM 108, which then runs with `lock`. Return the answer's text."""
    recorded = load_power_recording("vm-start-hibernated")
    for row in recorded["after"]:
        if row["path"].endswith("/status/current"):
            row["data"]["lock"] = lock
        elif row["path"].endswith("/status") and "exitstatus" in row["data"]:
            row["data"]["exitstatus"] = exit_status
    if responds:
        let_qemu_respond(recorded)
    answer, _ = run_scenario(power_scenario("", recorded), patch, expect_error_if(not responds))
    return answer.text


@pytest.mark.parametrize("responds", [True, False])
def test_a_resume_that_leaves_its_memory_behind_says_how_to_discard_it(monkeypatch, responds):
    text = resume(monkeypatch, STORAGE_LOCK_ERROR, responds=responds)
    assert "still has the lock and the saved memory of a hibernation" in text
    assert DISCARD_LATER.replace("100", "108") in text
    assert "protected" not in text
    assert "try again" not in text


@pytest.mark.parametrize(
    ("exit_status", "lock"),
    [
        ("OK", "suspended"),
        (VM_LOCK_ERROR.replace("100", "108"), "suspended"),
        ("got timeout", None),
    ],
    ids=["the status is older than the task's end", "another resume runs", "the memory is gone"],
)
def test_another_resume_gets_no_advice_to_discard_the_memory(monkeypatch, exit_status, lock):
    text = resume(monkeypatch, exit_status, lock)
    assert "is running" in text
    assert "vmstate on" not in text
