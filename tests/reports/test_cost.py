"""Test that many jobs and rules cause little work. The tests count, and time nothing."""

import cProfile
import pstats
import re

from src.client import ProxmoxClient
from tests.support.backup_nights import LAST_NIGHT, THIS_MORNING, build_backup_recording
from tests.support.faults import delay_response
from tests.support.overrides import ensure_response, set_response
from tests.support.replay import Replay
from tests.support.scenarios import NOW, Scenario, infrastructure_scenario
from tests.support.tasks import DAY, add_backup_job, add_backup_task
from tests.support.transcripts import run_scenario

VM_IDS = range(1000, 1200)
SYNC_ERROR = (
    "command '/usr/bin/ssh root@10.0.2.16 -- pvesr prepare-local-job' failed: exit code 255"
)


def add_vms(**fields):
    def override(recorded):
        ensure_response(recorded, "/cluster/resources")["data"] += [
            {"id": f"qemu/{vm_id}", "vmid": vm_id, "type": "qemu", "node": "pve1"}
            | {"name": f"app-{vm_id}", "status": "running", "uptime": DAY, **fields}
            for vm_id in VM_IDS
        ]

    return override


def count_calls(monkeypatch, scenario):
    """Return the number of function calls for an overview. The replay uses only one thread."""
    Replay(scenario.recorded, at=0).start(monkeypatch)
    client = ProxmoxClient()
    with cProfile.Profile() as profile:
        client.get_overview()
    return pstats.Stats(profile).total_calls


def test_all_of_200_failing_replication_jobs_are_named_in_time(monkeypatch):
    jobs = [{"id": f"{vm_id}-0", "guest": vm_id, "target": "pve2"} for vm_id in VM_IDS]
    failure = {"error": SYNC_ERROR, "fail_count": 9, "last_sync": NOW - DAY, "last_try": NOW - 60}
    logs = [f"/nodes/pve1/replication/{job['id']}/log" for job in jobs]
    scenario = infrastructure_scenario(
        "",
        add_vms(),
        set_response("/cluster/replication", jobs),
        set_response("/nodes/pve1/replication", [job | failure for job in jobs]),
        *(set_response(path, []) for path in logs),
        *(delay_response(path, 0.2) for path in logs),
    )
    answer, replay = run_scenario(scenario, monkeypatch)
    (problem,) = (line for line in answer.data["attention"] if "replication jobs are" in line)
    assert set(map(int, re.findall(r"\d+", problem))) >= set(VM_IDS)
    assert len(replay.source_by_path.keys() & logs) == 10
    assert "task logs: only the first 10 of 200 were read" in answer.text


def test_ha_rules_at_most_double_the_work(monkeypatch):
    rules = [
        {"type": "node-affinity", "nodes": "pve1:2,pve2"}
        | {"resources": ",".join(f"vm:{vm_id}" for vm_id in VM_IDS[start::100])}
        for start in range(100)
    ]
    with_rules, without_rules = (
        count_calls(
            monkeypatch,
            infrastructure_scenario(
                "", add_vms(hastate="started"), set_response("/cluster/ha/rules", rows)
            ),
        )
        for rows in (rules, [])
    )
    assert with_rules < 2 * without_rules


def test_the_work_grows_no_faster_than_the_jobs_that_start_together(monkeypatch):
    def build_scenario(count):
        overrides = [add_vms()]
        for vm_id in VM_IDS[:count]:
            overrides.append(add_backup_job(LAST_NIGHT, id=f"job-{vm_id}", vmid=str(vm_id)))
            for start in (LAST_NIGHT - days * DAY for days in range(3, 8)):
                upid = f"UPID:pve1:{vm_id}:{start}:vzdump::root@pam:"
                options = f"{vm_id} --storage nas"
                overrides.append(add_backup_task(start, vm_id, options=options, upid=upid))
        recorded = build_backup_recording(THIS_MORNING, *overrides)
        return Scenario("", recorded, "list_infrastructure", {}, 0)

    few, many = (count_calls(monkeypatch, build_scenario(count)) for count in (5, 50))
    assert many < 10 * few
