"""Test that lookups judge a VM's saved memory as a start does."""

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import START, add_task_at
from tests.support.overrides import set_machine, set_response
from tests.support.power_states import (
    FAILED_RESUME,
    HIBERNATED,
    LOCKED_AS_HIBERNATED,
    RUNNING,
    SAVED_MEMORY,
    VM,
)
from tests.support.scenarios import NOW, healthy_recording
from tests.support.tasks import HOUR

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
