"""Test that failed tasks are reported unless a later task resolved them."""

import pytest

from tests.support.faults import PVE3_OFFLINE, finished_task
from tests.support.mcp_client import Patch
from tests.support.overrides import answer
from tests.support.scenarios import Scenario, overview
from tests.support.transcripts import assert_golden, assert_no_findings

SCENARIOS = [
    overview("the start of a machine failed", finished_task("qmstart", 108, 30, "no space")),
    overview(
        "the start also failed on another node",
        finished_task("qmstart", 108, 30, "no space"),
        finished_task("qmstart", 108, 29, "no space", "pve2"),
    ),
    overview(
        "three restores failed, one of a running VM, and a disk move failed",
        finished_task("vzrestore", 704, 30, "no space"),
        finished_task("qmrestore", 108, 30, "no space"),
        finished_task("qmrestore", 112, 31, "no space"),
        answer("/nodes/pve1/qemu/108/config", {"memory": 512}),
        answer("/nodes/pve1/qemu/112/config?current=1", {"scsi0": "/dev/sdb"}),
        finished_task("qmmove", 100, 30, "no space"),
    ),
    overview(
        "creating a VM and pruning backups failed",
        finished_task("qmcreate", 704, 30, "no space"),
        finished_task("prunebackups", "nas", 30, "Read-only file system"),
    ),
    overview(
        "a start and a backup failed on a node that is now offline",
        finished_task("qmstart", 400, 30, "no space", "pve3"),
        finished_task("vzdump", "", 20, "job errors", "pve3"),
        PVE3_OFFLINE,
    ),
]
HEALTHY_SCENARIOS = [
    overview(
        "tasks: a failed start succeeded on another node",
        finished_task("qmstart", 108, 30, "no space"),
        finished_task("qmstart", 108, 29, node="pve2"),
    ),
    overview(
        "tasks: the machine was deleted after the failure",
        finished_task("qmstart", 704, 30, "no space"),
        finished_task("qmdestroy", 704, 29),
    ),
    overview(
        "tasks: a start failed because the machine was running",
        finished_task("qmstart", 108, 30, "VM 108 already running"),
        finished_task("qmshutdown", 108, 10),
    ),
]


def test_task_problems_are_reported(monkeypatch: Patch) -> None:
    assert_golden("health/tasks", SCENARIOS, monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_harmless_conditions_are_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert_no_findings(scenario, monkeypatch)
