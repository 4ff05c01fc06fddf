"""Test that an answer with complete evidence is plain, and says each thing once."""

import re

import pytest

from tests.support.events import add_task_at
from tests.support.faults import DEFAULT_CERT, PVE3_OFFLINE, set_node_certificate
from tests.support.overrides import (
    NODES,
    apply_to_all_nodes,
    set_machine,
    set_resource,
    set_response,
)
from tests.support.periods import replay_everyday
from tests.support.scenarios import NOW
from tests.support.tasks import DAY, HOUR, add_backup_task

QUALIFIER = re.compile(
    r"at least|counting|of \d+ backups|per node|vzdump.conf|Not every|job errors"
)


@pytest.mark.parametrize(
    "state", ["moved-then-backup-storage-full", "after-reboot-of-pve2", "failed-back"]
)
@pytest.mark.parametrize("position", range(4))
def test_complete_records_need_no_qualifier(monkeypatch, state, position):
    assert not QUALIFIER.findall(replay_everyday(monkeypatch, state, position).text)


def test_one_failure_on_all_nodes_is_one_warning(monkeypatch):
    warning, *others = replay_everyday(monkeypatch, "first-backup-job-fails", 0).data["attention"]
    assert [line.partition(":")[0] for line in others] == ["NOTICE", "NOTICE"]
    assert warning.startswith("WARNING: A backup task failed on pve1, pve2, pve3 at 06:46")


def test_a_week_of_the_same_failure_on_all_nodes_is_one_line(ask):
    failures = [
        add_backup_task(NOW - HOUR - day * DAY, node=node, status="no sendmail")
        for day in range(7)
        for node in NODES
    ]
    (line,) = (line for line in ask(*failures, since="7d").data["done"] if "sendmail" in line)
    assert line.endswith('on pve1, pve2, pve3 failed 7 times: "no sendmail".')


def test_a_weeks_view_names_the_machines_whose_backups_failed(ask):
    failures = [
        add_backup_task(
            NOW - HOUR - day * DAY, vm_id, node=node, **{f"_{vm_id}": f"VM {vm_id} hung"}
        )
        for day in range(7)
        for node, vm_id in zip(NODES, (100, 300, 400), strict=True)
    ]
    text = ask(*failures, since="7d").text
    assert "failed to back up VM 100 (web), VM 300 (db), VM 400 (app) repeatedly" in text
    assert "job errors" not in text


@pytest.mark.parametrize("filters", [{"name": "301"}, {"node": "pve2"}])
def test_a_stopped_ha_machine_has_its_last_backup(ask, filters):
    other_jobs = [add_backup_task(NOW - HOUR + n, 100) for n in range(3)]
    stop = add_task_at(-2 * DAY, "hastop", 301, node="pve2")
    managed = set_resource("qemu/301", hastate="stopped")
    answer = ask(*other_jobs, stop, managed, tool="list_machines", **filters)
    (machine,) = (row for row in answer.data["machines"] if row["vm_id"] == 301)
    assert machine["last_backup"] == NOW - 2 * HOUR + 120
    assert "under the ID" not in answer.text


def test_the_tasks_of_an_offline_node_are_not_mentioned_for_an_unrelated_machine(ask):
    without_job = set_response("/cluster/backup", [])
    text = ask(PVE3_OFFLINE, without_job, tool="list_machines", name="web").text
    assert "task" not in text


def test_a_failure_of_more_than_ten_machines_gives_their_number(ask):
    vm_ids = (*range(100, 109), 112, 200, 201)
    failure = add_backup_task(NOW - HOUR, *vm_ids, **{f"_{vm_id}": "no space" for vm_id in vm_ids})
    text = ask(failure).text
    assert 'WARNING: Backup of 12 machines to storage "nas" failed' in text
    assert 'Backup job "backup-nightly" failed to back up 12 machines.' in text


def test_the_first_expiry_of_a_certificate_is_healthy_news_if_all_are_known(ask):
    def set_certificates(recorded):
        set_node_certificate("pve-root-ca.pem", 3000)(recorded)
        set_node_certificate(DEFAULT_CERT, 300)(recorded)

    everywhere = apply_to_all_nodes("certificates/info", set_certificates)
    line = "The first TLS certificate expires on 2027-10-13 at 19:03."
    assert line in ask(everywhere).data["good_news"]
    assert "certificate" not in ask(set_certificates).text


def test_an_estimate_names_its_day_first(ask):
    start = add_task_at(-20 * HOUR, "qmstart", 102)
    rows = [{"time": NOW // 60 * 60 - 60 * n, "maxcpu": 1} for n in range(1400, 0, -1)]
    for row in rows[:-60]:
        row["cpu"] = 0
    rrd = set_response("/nodes/pve1/qemu/102/rrddata?timeframe=day", rows)
    assert "- Today at about 18:02 VM 102 (broken) stopped" in ask(start, rrd).text


def test_a_vague_start_error_points_to_the_node_where_it_happened(ask):
    error = "start failed: QEMU exited with code 1"
    failure = add_task_at(0, "qmstart", 100, node="pve2", status=error)
    text = ask(failure, set_machine("qemu/100", status="stopped", uptime=0)).text
    assert "Run journalctl -e on pve2 for details." in text


def test_an_old_backup_belongs_to_the_machine_if_no_task_is_missing(ask):
    later = [add_backup_task(NOW - hours * HOUR, 103) for hours in range(2, 40)]
    text = ask(
        add_backup_task(NOW - 2 * DAY, 100, id="100"), *later, tool="list_machines", name="web"
    ).text
    assert "A backup of VM 100 (web) ended" in text
