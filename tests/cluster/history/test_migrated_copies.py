"""Test that the source of a migration to another cluster is told to stay off."""

import re

import pytest

from tests.support.events import add_task_at
from tests.support.outcomes import Outcome
from tests.support.overrides import set_machine, set_response
from tests.support.scenarios import healthy_scenario
from tests.support.stopped_vm import (
    LONG_RUN,
    NO_ONBOOT,
    list_problems_of_vm,
    set_metrics_until,
)
from tests.support.tasks import DAY, HOUR
from tests.support.transcripts import run_scenario

STAY_OFF = "may be running on another cluster, and must stay off here"
LOCK = set_machine("qemu/100", lock="migrate")
LOCAL_LOG = ["starting migration of VM 100 to node 'pve2' (10.0.0.12)"]
REMOTE_LOG = ["remote: started tunnel worker 'UPID:pve2:1:1:1:qmtunnel:100:root@pam:'", *LOCAL_LOG]
START_CALL = {"tool": "start_machine", "vm_id": 100, "node": "pve1", "expect": Outcome.ERROR}
CALLS = [
    {},
    {"tool": "list_machines", "name": "100"},
    {"tool": "list_machines", "node": "pve1"},
    START_CALL,
    START_CALL | {"tool": "reboot_machine"},
]


def migrate(age=9 * DAY, log=REMOTE_LOG, **options):
    return add_task_at(-age, "qmigrate", 100, log=log, **options)


def clone_to(vm_id):
    return add_task_at(
        -DAY - vm_id, "qmclone", 900, log=[f"creating a clone of VM 900 with ID {vm_id}"]
    )


@pytest.mark.parametrize("call", CALLS, ids=str)
@pytest.mark.parametrize("lock", [[LOCK], []], ids=["locked", "unlocked"])
@pytest.mark.parametrize("age", [2 * HOUR, 9 * DAY])
def test_no_answer_advises_unlocking_or_starting_a_copy(ask, call, lock, age):
    text = ask(*LONG_RUN, migrate(age), *lock, *set_metrics_until(-age, 8), **call).text
    assert STAY_OFF in text
    assert not re.search("unlock|Start it|start_machine|shutdown from inside|or a crash", text)
    assert ("Nothing was sent" in text) is ("vm_id" in call)


def test_a_long_list_finds_the_old_migration_behind_a_lock(ask):
    recent = set_response("/cluster/tasks", []), add_task_at(0, "aptupdate")
    assert STAY_OFF in ask(*LONG_RUN, migrate(), LOCK, *recent, tool="list_machines").text


@pytest.mark.parametrize("guard", [[], [LOCK], [NO_ONBOOT]], ids=["none", "lock", "no onboot"])
def test_a_copy_is_a_warning_only_if_a_boot_would_start_it(ask, guard):
    answer = ask(*LONG_RUN, migrate(), *guard, tool="list_machines", node="pve1")
    (problem,) = list_problems_of_vm(answer)
    assert problem.startswith("NOTICE" if guard else "WARNING")
    assert ("next boot can start a duplicate" in problem) is (not guard)
    assert ("Before the reboot, turn off Start at boot for VM 100" in answer.text) is (not guard)


OTHER_COPIES = {
    "locked, no log": [migrate(log=()), LOCK],
    "many other clones": [migrate(), *map(clone_to, range(500, 520))],
    "a container's clone": [migrate(), add_task_at(-DAY, "vzclone", 200)],
    "being backed up": [migrate(), add_task_at(-DAY, "vzdump", 100, status=None)],
    "changed before a clone whose log has no ID": [
        migrate(),
        add_task_at(-2 * DAY, "qmconfig", 100),
        add_task_at(-DAY, "qmclone", 900),
    ],
    "another clone": [migrate(), clone_to(101)],
    "locked, a clone whose log has no ID": [migrate(), LOCK, add_task_at(-DAY, "qmclone", 900)],
    "the cleanup failed": [migrate(status="migration problems"), LOCK],
    "a second attempt": [migrate(), LOCK, migrate(DAY, (), status="migration aborted")],
}


@pytest.mark.parametrize("case", OTHER_COPIES)
def test_other_tasks_and_missing_logs_do_not_hide_a_copy(ask, case):
    assert STAY_OFF in ask(*LONG_RUN, *OTHER_COPIES[case]).text


OTHER_MACHINES = {
    "failed": [migrate(status="migration problems")],
    "no log": [migrate(log=())],
    "a container had its ID": [add_task_at(-DAY, "vzmigrate", 100, log=REMOTE_LOG)],
    "a clone whose log has no ID": [migrate(), add_task_at(-DAY, "qmclone", 900)],
    "a late clone has taken its ID": [migrate(), *map(clone_to, range(100, 120))],
    "too many clones to read": [migrate(), *map(clone_to, range(100, 201))],
    "arrived": [migrate(log=(), node="pve2")],
    "there and back": [migrate(log=()), migrate(DAY, log=(), node="pve2")],
    "the way back has expired": [migrate(log=LOCAL_LOG)],
    "HA moved it back": [
        migrate(log=()),
        set_machine("qemu/100", hastate="stopped", ha={"managed": 1, "state": "stopped"}),
    ],
    "started since": [migrate(), add_task_at(-DAY, "qmstart", 100)],
    "restored since": [migrate(), add_task_at(-DAY, "qmrestore", 100)],
    "back from the other cluster": [migrate(), add_task_at(-DAY, "qmtunnel", 100)],
    "a clone has taken its ID": [migrate(), clone_to(100)],
}


@pytest.mark.parametrize("case", OTHER_MACHINES)
def test_other_migrated_machines_are_no_copies(ask, monkeypatch, case):
    state = *LONG_RUN, *OTHER_MACHINES[case]
    assert STAY_OFF not in ask(*state).text
    start = healthy_scenario("", "start_machine", *state, vm_id=100, node="pve1")
    _, replay = run_scenario(start, monkeypatch, Outcome.ERROR)  # the POST has no recorded response
    assert len(replay.posts) == 1


@pytest.mark.parametrize("call", [{}, START_CALL], ids=str)
@pytest.mark.parametrize("task", [migrate(status="unexpected status"), migrate(log=LOCAL_LOG)])
def test_the_lock_of_a_local_or_interrupted_migration_may_be_removed(ask, task, call):
    text = ask(*LONG_RUN, task, LOCK, **call).text
    assert "qm unlock 100" in text
    assert "another cluster" not in text


@pytest.mark.parametrize("call", [{}, START_CALL], ids=str)
def test_a_lock_whose_migration_has_expired_may_be_that_of_a_copy(ask, call):
    text = ask(*LONG_RUN, LOCK, **call).text
    assert "must stay off and locked here, so rule that out first" in text
    assert "Start it" not in text


def test_nobody_is_told_to_start_what_may_be_a_copy_or_a_clone(ask):
    clone = add_task_at(-DAY, "qmclone", 900)
    answer = ask(*LONG_RUN, migrate(), clone, tool="list_machines", node="pve1")
    assert "Before the reboot, turn off Start at boot for VM 100" in answer.text
    (problem,) = list_problems_of_vm(answer)
    assert problem.startswith("WARNING: Either a new clone, or the copy")


@pytest.mark.parametrize("failure", [{"hangs": True}, {"status": 596}])
def test_a_log_that_does_not_arrive_does_not_let_a_copy_start(ask, failure):
    def lose_log(recorded):
        (path,) = (path for path in recorded["before"] if ":qmigrate:" in path)
        recorded["before"][path] |= failure

    state = *LONG_RUN, migrate(), lose_log
    assert ask(*state, **START_CALL).text.endswith("Nothing was sent. Try again in a minute.")
    assert not re.search("Start it|from inside", ask(*state, tool="list_machines", name="100").text)
    assert "Nothing was sent" not in ask(*state, clone_to(100), **START_CALL).text
