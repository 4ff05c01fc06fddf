"""Test that failing and overdue replication jobs are reported."""

import pytest

from src.cluster.backups.replication import fetch_job_statuses
from src.cluster.guests.replication_jobs import REPLICATION_STATUS
from src.transport.reader import ClusterReader
from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.faults import REPLICATION_JOBS
from tests.support.mcp_client import Patch
from tests.support.overrides import (
    set_resource,
    set_response,
    set_row,
    set_vm_disks,
    use_health_recording,
)
from tests.support.periods import replay_everyday
from tests.support.scenarios import NOW, Scenario, healthy_recording, infrastructure_scenario
from tests.support.tasks import DAY, HOUR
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


JOB = {"id": "100-0", "guest": 100, "target": "pve2"}
SYNCED = JOB | {"last_sync": NOW - 300, "next_sync": NOW + 600}
STATUS = "/nodes/pve1/replication"
SKIPPED_DISK = {"scsi0": "local:a", "scsi1": "local:b,replicate=0"}
LAST_SYNC = "to pve2, last synced at 18:58 (5 min ago)"


@pytest.mark.parametrize(
    ("name", "overrides", "expected"),
    [
        ("100", [], LAST_SYNC),
        ("101", [], "local disks not replicated"),
        ("100", [set_response(STATUS, [JOB | {"last_sync": 0}])], "to pve2, no sync on record"),
        ("100", [set_response(STATUS, None, 500)], "to pve2, last sync unknown"),
        (
            "100",
            [set_response("/nodes/pve1/qemu/100/config?current=1", SKIPPED_DISK)],
            f"{LAST_SYNC}, and scsi1 not replicated",
        ),
        (
            "100",
            [set_response("/cluster/replication", [JOB | {"disable": 1}])],
            "local disks not replicated",
        ),
        ("101", [set_response("/cluster/replication", [])], None),
        (
            "112",
            [set_vm_disks("qemu/112", "nas"), set_resource("storage/pve1/nas", shared=1)],
            None,
        ),
    ],
)
def test_the_details_say_whether_a_machine_is_replicated(ask, name, overrides, expected):
    job = set_response("/cluster/replication", [JOB]), set_response(STATUS, [SYNCED])
    answer = ask(*job, *overrides, tool="list_machines", name=name)
    assert answer.data["machines"][0].get("replication") == expected
    assert (f"Replication: {expected}" in answer.text) is bool(expected)


@pytest.mark.parametrize(("status", "is_warned"), [(200, True), (500, False)])
def test_a_disk_is_called_unreplicated_only_if_the_jobs_are_known(monkeypatch, status, is_warned):
    jobs = set_response("/cluster/replication", [], status, "got timeout")
    disk = set_vm_disks("qemu/101", "local", node="pve2")
    answer = replay_everyday(
        monkeypatch, "failed-back", -1, jobs, disk, tool="list_machines", node="pve2"
    )
    assert ("not replicated" in answer.text) is is_warned


def test_a_recovery_from_a_replica_has_the_lost_writes_and_the_outage(monkeypatch):
    loss = (
        "The disks of CT 200 (pihole) are replicated, so the writes after the last sync are lost."
    )
    assert loss in replay_everyday(monkeypatch, "failed-over-to-a-replica", 0).text
    text = replay_everyday(monkeypatch, "failed-over-to-a-replica", 1).text
    assert loss in text
    assert (
        "About 07:24 the metrics of pve1 ended, and it is now offline without a shutdown on "
        "record; CT 200 (pihole) stopped" in text
    )


def set_last_try(age, every=900, **fields):
    """Give VM 100 a job whose last sync began `age` seconds ago, and is running if it has a pid."""
    start = NOW - age
    last_sync = start - every if "pid" in fields else start
    status = JOB | {"last_sync": last_sync, "last_try": start, "next_sync": start + every} | fields
    return set_response("/cluster/replication", [JOB]), set_response(STATUS, [status])


OVERDUE_JOBS = {
    "Schedule now did not help": set_last_try(5 * DAY, last_try=0, next_sync=900),
    "hanging for a day": set_last_try(25 * HOUR, pid=1234),
    "hanging for five days": set_last_try(5 * DAY, pid=1234),
    "weekly and hanging": set_last_try(5 * DAY, 7 * DAY, pid=1234),
    "not started": set_last_try(40 * DAY),
}
OTHER_JOBS = {
    "Schedule now": set_last_try(300, last_try=0, next_sync=900),
    "late by hours": set_last_try(23 * HOUR, pid=1234),
    "disabled": set_last_try(5 * DAY, disable=1),
    "weekly": set_last_try(5 * DAY, 7 * DAY),
    "first sync": set_last_try(5 * DAY, pid=1234, last_sync=0),
    "being removed": set_last_try(60, remove_job="full", next_sync=1),
    "no further run": set_last_try(5 * DAY, next_sync=0),
}


@pytest.mark.parametrize("case", OVERDUE_JOBS)
def test_a_job_that_is_a_day_overdue_is_a_warning(ask, case):
    answer = ask(*OVERDUE_JOBS[case])
    (problem,) = answer.data["attention"]
    assert problem.startswith("WARNING: A replication job is more than a day overdue: VM 100")
    assert "from pve1 to pve2, last synced on " in problem
    assert "synced successfully" not in answer.text


@pytest.mark.parametrize("case", OTHER_JOBS)
def test_other_jobs_are_not_overdue(ask, case):
    assert not ask(*OTHER_JOBS[case]).data["attention"]


@pytest.mark.parametrize("name", ["100", "101"])
def test_a_lookup_has_only_its_own_overdue_job(ask, name):
    jobs = set_response("/cluster/replication", [JOB, JOB | {"id": "101-0", "guest": 101}])
    answer = ask(*set_last_try(5 * DAY), jobs, tool="list_machines", name=name)
    assert ("overdue" in answer.text) is (name == "100")


def test_a_failing_job_is_not_also_called_overdue(ask):
    (problem,) = ask(*set_last_try(5 * DAY, error="got timeout")).data["attention"]
    assert "is failing" in problem


def put_under_ha(recorded):
    """Let HA run VM 100, with a rule that prefers the node with its replica."""
    set_resource("qemu/100", hastate="started")(recorded)
    set_response("/cluster/ha/rules", [{"resources": "vm:100", "nodes": "pve1,pve2"}])(recorded)


DISABLED = set_row("/cluster/replication", "id", "100-0", disable=1)
FAILOVER = "In a failover, HA may try to start VM 100 (web) on pve2 with"


def list_replication_problems(answer):
    return [problem for problem in answer.data["attention"] if "replication job" in problem]


@pytest.mark.parametrize(
    ("state", "severity", "age"),
    [
        (set_last_try(23 * HOUR, error="got timeout"), "WARNING", "23 h"),
        (set_last_try(25 * HOUR, error="got timeout"), "CRITICAL", "25 h"),
        (set_last_try(57 * DAY, error="got timeout"), "CRITICAL", "57 days"),
        (set_last_try(5 * DAY, pid=1234), "CRITICAL", "5 days"),
        ((*set_last_try(HOUR, disable=1), DISABLED), "WARNING", "1 h"),
        ((*set_last_try(57 * DAY, disable=1), DISABLED), "WARNING", "57 days"),
    ],
)
def test_a_stale_replica_under_ha_has_the_age_of_its_data(ask, state, severity, age):
    answer = ask(*state, put_under_ha)
    (problem,) = answer.data["attention"]
    assert problem.startswith(severity)
    assert f"{FAILOVER} data that is {age} old" in problem
    assert "HA is active" not in answer.text


NO_FAILOVER = {
    "no HA": set_resource("qemu/100", hastate=None),
    "ignored": set_resource("qemu/100", hastate="ignored"),
    "HA keeps it stopped": set_resource("qemu/100", hastate="stopped"),
    "HA is disarmed": set_row(
        "/cluster/ha/status/current", "id", "fencing", resource_mode="ignore"
    ),
}
NO_USABLE_REPLICA = {
    "HA state error": set_resource("qemu/100", hastate="error"),
    "offline target": set_row("/nodes", "node", "pve2", status="offline"),
    "forbidden target": set_response(
        "/cluster/ha/rules", [{"resources": "vm:100", "nodes": "pve1,pve3", "strict": 1}]
    ),
}


@pytest.mark.parametrize("case", NO_FAILOVER | NO_USABLE_REPLICA)
def test_a_replica_that_ha_cannot_start_stays_a_warning(ask, case):
    state = *set_last_try(57 * DAY, error="got timeout"), put_under_ha
    (problem,) = list_replication_problems(ask(*state, (NO_FAILOVER | NO_USABLE_REPLICA)[case]))
    assert problem.startswith("WARNING")
    assert "HA" not in problem


@pytest.mark.parametrize(
    "change",
    [
        *NO_FAILOVER.values(),
        set_row("/cluster/replication", "id", "100-1", guest=100, target="pve3"),
    ],
    ids=[*NO_FAILOVER, "another job is enabled"],
)
def test_other_disabled_jobs_are_no_problem(ask, change):
    answer = ask(*set_last_try(57 * DAY, disable=1), DISABLED, put_under_ha, change)
    assert not list_replication_problems(answer)


def test_a_failed_request_does_not_hide_a_disabled_job(ask):
    answer = ask(*set_last_try(DAY), DISABLED, put_under_ha, set_response(STATUS, None, 500))
    assert f"last sync unknown. {FAILOVER} the data of its last sync" in answer.text


def test_the_details_have_the_replica_of_a_disabled_job(ask):
    state = *set_last_try(300, disable=1), DISABLED, put_under_ha
    (machine,) = ask(*state, tool="list_machines", name="100").data["machines"]
    assert machine["replication"] == "to pve2 (job disabled), last synced at 18:58 (5 min ago)"
    assert "cannot recover VM 100" not in ask(*state, tool="list_machines", node="pve1").text


def test_a_disabled_job_that_never_synced_has_left_no_replica(ask):
    state = *set_last_try(300, disable=1, last_sync=0), DISABLED, put_under_ha
    assert "HA cannot recover" in ask(*state, tool="list_machines", name="100").text


@pytest.mark.parametrize(
    ("age", "fields", "severity"),
    [
        (60, {"fail_count": 1}, "WARNING"),
        (60, {"fail_count": 1, "last_try": 0}, "WARNING"),
        (60, {"fail_count": 3}, "WARNING"),
        (60, {"fail_count": 4}, "CRITICAL"),
        (25 * HOUR, {"fail_count": 1, "pid": 1234}, "CRITICAL"),
    ],
    ids=["failed once", "Schedule now", "one retry left", "retries failed", "a retry hangs"],
)
def test_a_nightly_sync_is_critical_only_after_its_retries(ask, age, fields, severity):
    job = set_last_try(age, last_sync=NOW - DAY - age, error="got timeout", **fields)
    (problem,) = ask(*job, put_under_ha).data["attention"]
    assert problem.startswith(severity)


@pytest.mark.parametrize("ha", [[put_under_ha], []], ids=["HA", "no HA"])
def test_a_job_that_has_failed_since_a_failover_leaves_old_data_or_none(ask, ha):
    job = set_last_try(60, last_sync=0, fail_count=960, error="No common base snapshot")
    (problem,) = ask(*job, *ha).data["attention"]
    assert problem.startswith("WARNING")
    assert "never" not in problem
    assert ("HA would find old data or none for VM 100 (web) on pve2" in problem) is bool(ha)


def test_a_sync_that_hung_for_a_day_stays_critical_during_its_retries(ask):
    job = set_last_try(60, last_sync=NOW - 30 * HOUR, fail_count=1, error="got timeout")
    (problem,) = ask(*job, put_under_ha).data["attention"]
    assert problem.startswith("CRITICAL")


def test_a_retry_of_a_frequent_job_is_critical_once_it_has_hung_for_a_day(ask):
    job = set_last_try(25 * HOUR, pid=1234, fail_count=1, error="got timeout")
    (problem,) = ask(*job, put_under_ha).data["attention"]
    assert problem.startswith("CRITICAL")


def test_a_stale_replica_is_not_called_the_best_case_beside_a_current_one(ask):
    second = {"id": "100-1", "guest": 100, "target": "pve3"}
    answer = ask(
        *set_last_try(5 * DAY, error="got timeout"),
        put_under_ha,
        set_row("/cluster/replication", "id", "100-1", **second),
        set_row(STATUS, "id", "100-1", **SYNCED | second),
    )
    (problem,) = list_replication_problems(answer)
    assert f"{FAILOVER} data that is 5 days old. If that works, all later writes" in problem


FAILING = {"error": "no tunnel IP received", "fail_count": 1, "last_try": NOW - 60}


def list_findings_days_into_an_outage(patch, first_job, second_job, *overrides):
    """Return the findings on replication when pve1's last status is three days old."""
    second = {"id": "102-0", "guest": 102}
    jobs = set_response("/cluster/replication", [JOB, JOB | second])
    statuses = set_response(STATUS, [SYNCED | first_job, SYNCED | second | second_job])
    cluster = ChangingCluster(healthy_recording(jobs, statuses, *overrides))
    cluster.start(patch)
    client = new_client()
    client.get_overview()
    cluster.clock.sleep(3 * DAY)
    cluster.before[STATUS] = {"status": 595, "reason": "Connection refused"}
    overview = client.get_overview()
    assert "any figures shown are 3 days old" in " ".join(overview.not_seen)
    return [line for line in overview.attention if "replication job" in line]


def test_a_healthy_job_in_an_old_status_does_not_become_overdue(monkeypatch):
    (finding,) = list_findings_days_into_an_outage(monkeypatch, FAILING, {})
    assert finding.startswith("WARNING: A replication job is failing")
    assert "VM 102" not in finding


def test_the_failing_and_overdue_jobs_of_an_old_status_stay(monkeypatch):
    overdue = {"last_sync": NOW - 2 * DAY, "next_sync": NOW - 2 * DAY + 900}
    findings = " ".join(list_findings_days_into_an_outage(monkeypatch, FAILING, overdue))
    assert "Affected: VM 100 (web) from pve1" in findings
    assert "A replication job is more than a day overdue: VM 102" in findings


@pytest.mark.parametrize(("age", "level"), [(300, "WARNING"), (2 * DAY, "CRITICAL")])
def test_a_failing_job_in_an_old_status_keeps_its_level(monkeypatch, age, level):
    job = FAILING | {"last_sync": NOW - age}
    findings = list_findings_days_into_an_outage(monkeypatch, job, {}, put_under_ha)
    (finding,) = (line for line in findings if "is failing" in line)
    assert finding.startswith(f"{level}: ")


def test_an_old_status_gives_only_the_greatest_age_of_a_replica(monkeypatch):
    (finding,) = list_findings_days_into_an_outage(monkeypatch, FAILING, {}, put_under_ha)
    assert f"{FAILOVER} data that is up to 3 days old." in finding


def start_client_with_old_status(patch):
    """Return a cluster, and a client that has read the status of a failing job three days ago."""
    jobs = set_response("/cluster/replication", [JOB]), set_response(STATUS, [SYNCED | FAILING])
    cluster = ChangingCluster(healthy_recording(*jobs, put_under_ha))
    cluster.start(patch)
    client = new_client()
    client.get_overview()
    cluster.clock.sleep(3 * DAY)
    return cluster, client


def test_an_old_status_stays_old_if_another_call_gets_a_new_one_meanwhile(monkeypatch):
    cluster, client = start_client_with_old_status(monkeypatch)
    cluster.before[STATUS] = {"status": 595, "reason": "Connection refused"}

    def fetch_before_other_call(reader, machines):
        statuses = fetch_job_statuses(reader, machines)
        synced = SYNCED | {"last_sync": int(cluster.clock.time()) - 60}
        cluster.before[STATUS] = {"status": 200, "data": [synced]}
        assert ClusterReader(client.api).fetch(REPLICATION_STATUS, "pve1") == [synced]
        return statuses

    name = "src.cluster.nodes.stale_replicas.fetch_job_statuses"
    monkeypatch.setattr(name, fetch_before_other_call)
    (finding,) = (line for line in client.get_overview().attention if "is failing" in line)
    assert finding.startswith("WARNING: ")
    assert f"{FAILOVER} data that is up to 3 days old." in finding


def test_an_old_status_stays_old_if_the_calls_own_response_arrives_late(monkeypatch):
    cluster, client = start_client_with_old_status(monkeypatch)
    synced = SYNCED | {"last_sync": int(cluster.clock.time()) - 60}
    cluster.before[STATUS] = {"status": 200, "data": [synced], "seconds": 6}

    def fetch_before_response(reader, machines):
        statuses = fetch_job_statuses(reader, machines)
        cluster.clock.sleep(2)
        assert fetch_job_statuses(reader, machines) == statuses
        return statuses

    name = "src.cluster.nodes.stale_replicas.fetch_job_statuses"
    monkeypatch.setattr(name, fetch_before_response)
    (finding,) = (line for line in client.get_overview().attention if "is failing" in line)
    assert finding.startswith("WARNING: ")
    assert f"{FAILOVER} data that is up to 3 days old." in finding
    assert not any("is failing" in line for line in client.get_overview().attention)


def test_a_new_status_with_an_old_replica_is_critical_and_gives_the_exact_age(monkeypatch):
    _, client = start_client_with_old_status(monkeypatch)
    (finding,) = (line for line in client.get_overview().attention if "is failing" in line)
    assert finding.startswith("CRITICAL: ")
    assert f"{FAILOVER} data that is 3 days old." in finding
