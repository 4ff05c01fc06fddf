"""Test that a live migration of an HA machine is not mistaken for a restart by HA."""

import pytest

from tests.support.scenarios import NOW, infrastructure_scenario
from tests.support.tasks import DAY, add_task
from tests.support.transcripts import run_scenario


def add_vm_400_task(kind, node, start, end=None):
    """Add a task for the HA-managed VM 400. If `end` is None, the task is still running."""
    fields = {"upid": f"UPID:{node}:{start}:{kind}:400:", "node": node, "type": kind, "id": "400"}
    fields |= {"user": "root@pam", "starttime": start}
    return add_task(fields | ({"endtime": end, "status": "OK"} if end else {}), [])


FIRST_START = add_vm_400_task("qmstart", "pve3", NOW - 3 * DAY, NOW - 3 * DAY + 2)
START_ON_TARGET_NODE = add_vm_400_task("qmstart", "pve2", NOW - 57, NOW - 54)


def fetch_findings(monkeypatch, *tasks):
    return run_scenario(infrastructure_scenario("", FIRST_START, *tasks), monkeypatch)[0].data[
        "attention"
    ]


@pytest.mark.parametrize("end", [None, NOW - 10], ids=["running", "finished"])
def test_the_start_task_of_a_live_migration_is_not_reported_as_a_restart(monkeypatch, end):
    migration = add_vm_400_task("qmigrate", "pve3", NOW - 60, end)
    assert not fetch_findings(monkeypatch, migration, START_ON_TARGET_NODE)


def test_a_restart_before_a_running_migration_is_reported(monkeypatch):
    restart = add_vm_400_task("qmstart", "pve3", NOW - 600, NOW - 598)
    migration = add_vm_400_task("qmigrate", "pve3", NOW - 60)
    (finding,) = fetch_findings(monkeypatch, restart, migration, START_ON_TARGET_NODE)
    assert finding.startswith("WARNING")
    assert "VM 400" in finding
