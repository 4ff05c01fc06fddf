"""Test that failing replication jobs are reported."""

import pytest

from tests.support.faults import REPLICATION_JOBS
from tests.support.mcp_client import Patch
from tests.support.overrides import answer, health
from tests.support.scenarios import Scenario, overview
from tests.support.transcripts import assert_golden, assert_no_findings

NO_VM_AUDIT = "Permission check failed (/vms/104, VM.Audit)"
SCENARIOS = [
    overview("all jobs fail", REPLICATION_JOBS, health("replication", "failing")),
    overview("one job has recovered", REPLICATION_JOBS, health("replication", "105-0")),
    overview("one job fails", REPLICATION_JOBS, health("replication", "100-0")),
    overview(
        "one job fails because its target is offline",
        REPLICATION_JOBS,
        health("replication", "quorate"),
    ),
    overview(
        "the token may not see a replicated machine",
        REPLICATION_JOBS,
        answer("/nodes/pve1/replication", None, 403, NO_VM_AUDIT),
    ),
]
HEALTHY_SCENARIOS = [
    overview("replication: new jobs", REPLICATION_JOBS, health("replication", "new")),
]


def test_replication_problems_are_reported(monkeypatch: Patch) -> None:
    assert_golden("health/replication", SCENARIOS, monkeypatch)


@pytest.mark.parametrize("scenario", HEALTHY_SCENARIOS, ids=lambda scenario: scenario.title)
def test_harmless_conditions_are_not_reported(monkeypatch: Patch, scenario: Scenario) -> None:
    assert_no_findings(scenario, monkeypatch)
