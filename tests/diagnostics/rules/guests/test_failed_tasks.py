"""Test that failed tasks are reported unless a later task resolved them."""

import pytest

from tests.support.faults import PVE3_OFFLINE, add_finished_task
from tests.support.mcp_client import Patch
from tests.support.overrides import set_response
from tests.support.scenarios import Scenario, infrastructure_scenario
from tests.support.transcripts import assert_golden, assert_no_findings

SCENARIOS = [
    infrastructure_scenario(
        "the start of a machine failed", add_finished_task("qmstart", 108, 30, "no space")
    ),
    infrastructure_scenario(
        "the start also failed on another node",
        add_finished_task("qmstart", 108, 30, "no space"),
        add_finished_task("qmstart", 108, 29, "no space", "pve2"),
    ),
    infrastructure_scenario(
        "three restores failed, one of a running VM, and a disk move failed",
        add_finished_task("vzrestore", 704, 30, "no space"),
        add_finished_task("qmrestore", 108, 30, "no space"),
        add_finished_task("qmrestore", 112, 31, "no space"),
        set_response("/nodes/pve1/qemu/108/config", {"memory": 512}),
        set_response("/nodes/pve1/qemu/112/config?current=1", {"scsi0": "/dev/sdb"}),
        add_finished_task("qmmove", 100, 30, "no space"),
    ),
    infrastructure_scenario(
        "creating a VM and pruning backups failed",
        add_finished_task("qmcreate", 704, 30, "no space"),
        add_finished_task("prunebackups", "nas", 30, "Read-only file system"),
    ),
    infrastructure_scenario(
        "a start and a backup failed on a node that is now offline",
        add_finished_task("qmstart", 400, 30, "no space", "pve3"),
        add_finished_task("vzdump", "", 20, "job errors", "pve3"),
        PVE3_OFFLINE,
    ),
]
HEALTHY_SCENARIOS = [
    infrastructure_scenario(
        "tasks: a failed start succeeded on another node",
        add_finished_task("qmstart", 108, 30, "no space"),
        add_finished_task("qmstart", 108, 29, node="pve2"),
        set_response("/nodes/pve1/qemu/108/config", {"onboot": 0}),  # it has stopped since
    ),
    infrastructure_scenario(
        "tasks: the machine was deleted after the failure",
        add_finished_task("qmstart", 704, 30, "no space"),
        add_finished_task("qmdestroy", 704, 29),
    ),
    infrastructure_scenario(
        "tasks: a start failed because the machine was running",
        add_finished_task("qmstart", 108, 30, "VM 108 already running"),
        add_finished_task("qmshutdown", 108, 10),
    ),
]


def test_task_problems_are_reported(monkeypatch: Patch) -> None:
    assert_golden("health/tasks", SCENARIOS, monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_harmless_conditions_are_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert_no_findings(scenario, monkeypatch)


def test_a_failed_realm_sync_is_a_problem_until_a_real_sync_succeeds(ask):
    failed = add_finished_task("auth-realm-sync", "ad", 30, "Connection refused")
    (problem,) = ask(failed, add_finished_task("auth-realm-sync-test", "ad", 9)).data["attention"]
    assert problem.startswith('WARNING: Realm sync of "ad" failed on pve1')
    retry = add_finished_task("auth-realm-sync", "ad", 9, node="pve2")
    assert not ask(failed, retry).data["attention"]


def test_a_failed_preview_of_a_realm_sync_is_no_problem(ask):
    preview = add_finished_task("auth-realm-sync-test", "ad", 30, "Connection refused")
    assert not ask(preview).data["attention"]
