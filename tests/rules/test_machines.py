"""Test that stale locks and unusual machine states are reported."""

import pytest

from tests.support.mcp_client import Patch
from tests.support.overrides import Override, answer, resource
from tests.support.scenarios import NOW, Scenario, overview
from tests.support.transcripts import assert_golden, assert_no_findings


def running_task(kind: str, vm_id: int) -> Override:
    started = {"type": kind, "node": "pve1", "starttime": NOW - 60, "id": str(vm_id)}
    return answer("/cluster/tasks", [started | {"upid": "UPID:pve1:1"}])


SHUT_DOWN_IN_BACKUP = resource("qemu/100", status="shutdown", lock="backup")
SCENARIOS = {
    "locks": [
        overview(
            "a clone lock without a clone task",
            resource("qemu/105", lock="clone"),
            running_task("qmstart", 100),
        ),
        overview(
            "the request for tasks fails",
            *(resource("qemu/105", lock="snapshot"), resource("qemu/112", status="paused")),
            answer("/cluster/tasks", None, 500, "got timeout"),
        ),
    ],
    "states": [
        overview("a VM is in HA state queued", resource("qemu/100", hastate="queued")),
        overview("a start was interrupted", resource("qemu/100", status="prelaunch")),
    ],
    "guest-shutdown": [
        overview(
            "a guest has shut down, but its QEMU is still running",
            resource("qemu/100", status="shutdown"),
        ),
        overview(
            "a guest has shut down during its backup",
            SHUT_DOWN_IN_BACKUP,
            running_task("vzdump", 100),
        ),
    ],
}
HEALTHY_SCENARIOS = [
    overview(
        "locks: a clone is in progress",
        resource("qemu/105", lock="clone"),
        running_task("qmclone", 100),
    ),
    overview("locks: a container is mounted", resource("lxc/204", lock="mounted")),
]


@pytest.mark.parametrize("name", SCENARIOS)
def test_machine_problems_are_reported(monkeypatch: Patch, name: str) -> None:
    assert_golden(f"health/{name}", SCENARIOS[name], monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_harmless_conditions_are_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert_no_findings(scenario, monkeypatch)
