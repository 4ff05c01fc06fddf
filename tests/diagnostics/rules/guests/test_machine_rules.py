"""Test that stale locks and unusual machine states are reported."""

import pytest

from tests.support.mcp_client import Patch
from tests.support.overrides import Override, set_resource, set_response
from tests.support.scenarios import NOW, Scenario, infrastructure_scenario
from tests.support.transcripts import assert_golden, assert_no_findings


def set_running_task(kind: str, vm_id: int) -> Override:
    started = {"type": kind, "node": "pve1", "starttime": NOW - 60, "id": str(vm_id)}
    return set_response("/cluster/tasks", [started | {"upid": "UPID:pve1:1"}])


VM_SHUT_DOWN_DURING_BACKUP = set_resource("qemu/100", status="shutdown", lock="backup")
SCENARIOS = {
    "locks": [
        infrastructure_scenario(
            "a clone lock without a clone task",
            set_resource("qemu/105", lock="clone"),
            set_running_task("qmstart", 100),
        ),
        infrastructure_scenario(
            "the request for tasks fails",
            set_resource("qemu/105", lock="snapshot"),
            set_resource("qemu/112", status="paused"),
            set_response("/cluster/tasks", None, 500, "got timeout"),
        ),
    ],
    "states": [
        infrastructure_scenario(
            "a VM is in HA state queued", set_resource("qemu/100", hastate="queued")
        ),
        infrastructure_scenario(
            "a start was interrupted", set_resource("qemu/100", status="prelaunch")
        ),
    ],
    "guest-shutdown": [
        infrastructure_scenario(
            "a guest has shut down, but its QEMU is still running",
            set_resource("qemu/100", status="shutdown"),
        ),
        infrastructure_scenario(
            "a guest has shut down during its backup",
            VM_SHUT_DOWN_DURING_BACKUP,
            set_running_task("vzdump", 100),
        ),
    ],
}
HEALTHY_SCENARIOS = [
    infrastructure_scenario(
        "locks: a clone is in progress",
        set_resource("qemu/105", lock="clone"),
        set_running_task("qmclone", 100),
    ),
    infrastructure_scenario(
        "locks: a container is mounted", set_resource("lxc/204", lock="mounted")
    ),
]


@pytest.mark.parametrize("name", SCENARIOS)
def test_machine_problems_are_reported(monkeypatch: Patch, name: str) -> None:
    assert_golden(f"health/{name}", SCENARIOS[name], monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_harmless_conditions_are_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert_no_findings(scenario, monkeypatch)


@pytest.mark.parametrize("state", ["internal-error", "guest-panicked"])
def test_a_crashed_vm_has_a_next_step(ask, state):
    (problem,) = ask(set_resource("qemu/100", status=state)).data["attention"]
    assert problem.endswith("Force it off, then start it.")
