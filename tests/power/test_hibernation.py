"""Test that no start loads saved memory that is older than the VM's disks."""

import pytest

from tests.support.events import add_task_at
from tests.support.outcomes import Outcome
from tests.support.overrides import set_response
from tests.support.power_states import (
    FAILED_RESUME,
    HIBERNATED,
    LOCKED_AS_HIBERNATED,
    RESUME_LOG,
    accept_action,
)
from tests.support.scenarios import healthy_scenario
from tests.support.tasks import DAY, HOUR
from tests.support.transcripts import run_scenario

KILLED = "unexpected status"
EARLY_FAILURE = add_task_at(-HOUR, "qmresume", 100, status="got timeout", log=RESUME_LOG[:1])
EARLIER_RESUME = add_task_at(-3 * DAY, "qmstart", 100, log=RESUME_LOG)


@pytest.fixture
def act(monkeypatch):
    def act(tool, *overrides):
        state = (*overrides, accept_action("start"))
        scenario = healthy_scenario("", tool, *state, vm_id=100, node="pve1")
        answer, replay = run_scenario(scenario, monkeypatch, Outcome.ERROR)
        return answer.text, len(replay.posts)

    return act


@pytest.mark.parametrize(
    "state",
    [
        [*HIBERNATED, FAILED_RESUME],
        [*HIBERNATED, FAILED_RESUME, EARLY_FAILURE],
        [*LOCKED_AS_HIBERNATED, FAILED_RESUME],
    ],
    ids=["resumed", "and tried again", "the hibernation is forgotten"],
)
def test_a_vm_that_was_resumed_since_is_not_started(act, state):
    text, posts = act("start_machine", *state)
    assert posts == 0
    assert "running qm set 100 --delete vmstate on pve1" in text


@pytest.mark.parametrize(
    ("state", "has_note"),
    [
        ([*HIBERNATED, EARLIER_RESUME], False),
        ([*HIBERNATED, EARLY_FAILURE], False),
        (LOCKED_AS_HIBERNATED, True),
        ([*LOCKED_AS_HIBERNATED, EARLIER_RESUME], True),
        ([*LOCKED_AS_HIBERNATED, FAILED_RESUME, add_task_at(-HOUR, "qmstart", 100)], True),
        ([*HIBERNATED, FAILED_RESUME, add_task_at(0, "qmsuspend", 100, status=KILLED)], True),
        ([*HIBERNATED, add_task_at(0, "qmstart", 100, status=KILLED)], True),
    ],
    ids=[
        "hibernated",
        "a resume failed early",
        "forgotten",
        "another user's hibernation is hidden",
        "the same after a repair",
        "a later hibernation was cut off",
        "a resume was cut off",
    ],
)
def test_other_vms_with_the_lock_are_started(act, state, has_note):
    text, posts = act("start_machine", *state)
    assert (posts, "loads saved memory of unknown age" in text) == (1, has_note)


def break_log(**fault):
    def override(recorded):
        (path,) = (path for path in recorded["before"] if ":qmresume:" in path)
        recorded["before"][path] |= fault

    return override


def fail_very_often(recorded):
    for second in range(30):
        add_task_at(second, "qmstart", 100, status="got timeout")(recorded)


@pytest.mark.parametrize(
    "fault",
    [
        break_log(hangs=True),
        break_log(status=500),
        fail_very_often,
        set_response("/nodes/pve1/tasks?source=all", None, 596),
    ],
)
def test_a_start_waits_for_the_tasks_and_their_logs(act, fault):
    text, posts = act("start_machine", *HIBERNATED, EARLY_FAILURE, fault)
    assert (posts, "Try again in a minute." in text) == (0, True)


@pytest.mark.parametrize(
    ("state", "is_advised"),
    [(HIBERNATED, True), ([*HIBERNATED, FAILED_RESUME], False), (LOCKED_AS_HIBERNATED, False)],
    ids=["hibernated", "resumed", "forgotten"],
)
def test_a_refused_reboot_advises_a_start_only_after_a_proven_hibernation(act, state, is_advised):
    text, _ = act("reboot_machine", *state)
    assert ("start_machine" in text, "ask an administrator" in text) == (is_advised, not is_advised)
    assert "list_machines" not in text


@pytest.mark.parametrize("task_type", ["qmstop", "qmshutdown", None])
def test_a_vm_that_a_task_has_stopped_is_not_listed_as_hibernated(ask, task_type):
    stop = [FAILED_RESUME, add_task_at(-HOUR, task_type, 100)] if task_type else []
    text = ask(*HIBERNATED, *stop, tool="list_machines", name="100").text
    assert ("locked as hibernated" in text) is (task_type is None)
    assert ("may be outdated, even if unlocked" in text) is (task_type is not None)
