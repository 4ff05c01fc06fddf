"""Test the finding on a guest that has left the node to which its backup job is restricted."""

import pytest

from tests.support.events import ROOT, add_task_at
from tests.support.overrides import (
    ensure_response,
    set_machine,
    set_resource,
    set_response,
    set_row,
)
from tests.support.scenarios import NOW
from tests.support.stopped_vm import list_problems_of_vm
from tests.support.tasks import DAY, HOUR, SCHEDULE_PATH, add_backup_job

MOVED = (
    set_row("/cluster/backup", "id", "backup-nightly", exclude="100,112"),
    set_machine("qemu/100", node="pve2"),
)
SKIPPED = (
    "No enabled backup job covers VM 100 (web) on pve2. Backup job first lists it, but is "
    "restricted to node pve1. In Datacenter > Backup, add it to a job that runs on pve2."
)


def add_job(due=NOW - 2 * HOUR, **options):
    return add_backup_job(due, **{"id": "first", "node": "pve1", "vmid": "100,101"} | options)


def migrate(at):
    return add_task_at(at, "qmigrate", 100)


@pytest.mark.parametrize(
    ("events", "level"),
    [([migrate(-9 * DAY)], "WARNING"), ([], "WARNING"), ([migrate(0)], "NOTICE")],
    ids=["days ago", "at an unknown time", "since the last run"],
)
def test_a_guest_that_its_job_skips_has_its_own_finding(ask, events, level):
    state = *MOVED, add_job(), *events
    assert ask(*state).data["attention"] == [
        f"{level}: {SKIPPED}",
        "NOTICE: 1 machine is not in any enabled backup job: VM 112 (agentok).",
    ]
    lookup = ask(*state, tool="list_machines", name="100")
    assert list_problems_of_vm(lookup) == [f"{level}: {SKIPPED}"]


def test_an_evacuation_is_still_known_once_the_node_is_off(ask):
    offline = set_row("/nodes", "node", "pve1", status="offline")
    assert f"NOTICE: {SKIPPED}" in ask(*MOVED, add_job(), migrate(0), offline).data["attention"]


def test_a_recovery_by_ha_counts_like_a_migration(ask):
    starts = add_task_at(-DAY, "qmstart", 100), add_task_at(0, "qmstart", 100, ROOT, node="pve2")
    answer = ask(*MOVED, add_job(), set_resource("qemu/100", hastate="started"), *starts)
    assert f"NOTICE: {SKIPPED}" in answer.data["attention"]


WRONG_NODE = "Configuration file 'nodes/pve1/qemu-server/100.conf' does not exist"
WEAK_SIGNS = {
    "a start on its former node": add_task_at(0, "qmstart", 100, status=WRONG_NODE),
    "a migration from a third node": add_task_at(0, "qmigrate", 100, node="pve3"),
    "an unknown due time": set_response(SCHEDULE_PATH.format("21:00"), None, 500),
}


@pytest.mark.parametrize("sign", WEAK_SIGNS)
def test_only_a_known_recent_departure_lowers_the_warning(ask, sign):
    answer = ask(*MOVED, add_job(), migrate(-9 * DAY), WEAK_SIGNS[sign])
    assert f"WARNING: {SKIPPED}" in answer.data["attention"]


def test_a_weekly_job_does_not_excuse_the_missed_runs_of_a_daily_one(ask):
    weekly = add_job(NOW - 5 * DAY, every=7 * DAY, id="weekly", schedule="sat")
    (problem,) = list_problems_of_vm(ask(*MOVED, add_job(), weekly, migrate(-3 * DAY)))
    assert problem.startswith("WARNING")
    assert "Backup job weekly lists it" in problem


@pytest.mark.parametrize(
    "options", [{"vmid": "", "all": 1}, {"vmid": "", "pool": "lab"}, {"enabled": 0}]
)
def test_other_jobs_leave_the_plain_notice(ask, options):
    pool = set_resource("qemu/100", pool="lab")
    (problem,) = list_problems_of_vm(ask(*MOVED, pool, add_job(**options), migrate(-9 * DAY)))
    assert problem.startswith("NOTICE")
    assert "not in any enabled backup job" in problem


def test_a_job_on_the_present_node_ends_the_finding(ask):
    assert not list_problems_of_vm(ask(*MOVED, add_job(), add_job(id="second", node="pve2")))


@pytest.mark.parametrize("sees_pools", [False, True])
def test_a_machine_is_in_no_job_only_if_the_jobs_pool_is_visible(ask, sees_pools):
    def set_permissions(recorded):
        if not sees_pools:
            del ensure_response(recorded, "/access/permissions")["data"]["/pool"]

    excluded = set_row("/cluster/backup", "id", "backup-nightly", exclude="100")
    pool_job = add_backup_job(NOW - 2 * HOUR, id="lab", pool="lab")
    text = ask(excluded, pool_job, set_permissions).text
    assert ("not in any enabled backup job: VM 100" in text) is sees_pools
    assert ("selects by pool: the token needs Pool.Audit on /pool" in text) is not sees_pools


@pytest.mark.parametrize(
    "pool_job",
    [
        [add_job(id="lab", node="", vmid="", pool="lab"), set_resource("qemu/103", pool="lab")],
        [add_job(id="lab", node="pve3", vmid="", pool="lab")],
        [add_job(id="lab", node="", vmid="", pool="lab"), set_resource("qemu/100", pool="prod")],
    ],
    ids=["its own pool is visible", "on another node", "the machine is in another pool"],
)
def test_a_pools_job_that_cannot_cover_a_machine_hides_no_finding(ask, pool_job):
    def hide_pools(recorded):
        del ensure_response(recorded, "/access/permissions")["data"]["/pool"]

    lookup = ask(*MOVED, add_job(), *pool_job, hide_pools, tool="list_machines", name="100")
    assert list_problems_of_vm(lookup) == [f"WARNING: {SKIPPED}"]
