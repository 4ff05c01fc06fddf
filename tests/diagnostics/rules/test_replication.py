"""Test that failing replication jobs are reported."""

import pytest

from tests.support.faults import REPLICATION_JOBS
from tests.support.mcp_client import Patch
from tests.support.overrides import set_response, use_health_recording
from tests.support.scenarios import Scenario, infrastructure_scenario
from tests.support.transcripts import assert_golden, assert_no_findings

NO_VM_AUDIT = "Permission check failed (/vms/104, VM.Audit)"
SCENARIOS = [
    infrastructure_scenario(
        "all jobs fail", REPLICATION_JOBS, use_health_recording("replication", "failing")
    ),
    infrastructure_scenario(
        "one job has recovered", REPLICATION_JOBS, use_health_recording("replication", "105-0")
    ),
    infrastructure_scenario(
        "one job fails", REPLICATION_JOBS, use_health_recording("replication", "100-0")
    ),
    infrastructure_scenario(
        "one job fails because its target is offline",
        REPLICATION_JOBS,
        use_health_recording("replication", "quorate"),
    ),
    infrastructure_scenario(
        "the token may not see a replicated machine",
        REPLICATION_JOBS,
        set_response("/nodes/pve1/replication", None, 403, NO_VM_AUDIT),
    ),
]
HEALTHY_SCENARIOS = [
    infrastructure_scenario(
        "replication: new jobs", REPLICATION_JOBS, use_health_recording("replication", "new")
    ),
]


def test_replication_problems_are_reported(monkeypatch: Patch) -> None:
    assert_golden("health/replication", SCENARIOS, monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_harmless_conditions_are_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert_no_findings(scenario, monkeypatch)
