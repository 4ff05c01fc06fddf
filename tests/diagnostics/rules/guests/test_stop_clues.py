"""Test what the finding on a stop without a task says about the node's memory and journal."""

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import START, add_task_at, forget_tasks_before
from tests.support.overrides import set_machine, set_response
from tests.support.scenarios import healthy_recording
from tests.support.stopped_vm import LONG_RUN, list_problems_of_vm, set_metrics_until
from tests.support.tasks import HOUR, add_backup_task, format_log_time

GIB = 1024**3
STOP = -2 * HOUR
DEATH = (*LONG_RUN, *set_metrics_until(STOP))
NODE_RRD = "/nodes/pve1/rrddata?timeframe=day"
BACKUP_UPID = f"UPID:pve1:{START + STOP - 600}:vzdump::root@pam:"
FAILED_BACKUP_LOG = [
    {"t": "INFO: Starting Backup of VM 100 (qemu)"},
    {"t": f"INFO: Backup started at {format_log_time(START + STOP - 600)}"},
    {"t": "ERROR: Backup of VM 100 failed - VM 100 not running"},
    {"t": f"INFO: Failed at {format_log_time(START + STOP)}"},
]


def set_memory(percent, until=STOP, **fields):
    rows = [
        {"time": START + at, "memtotal": 100 * GIB, **fields}
        | {"memused": (percent if at <= until else 50) * GIB}
        for at in range(STOP - HOUR, STOP + HOUR, 60)
    ]
    return set_response(NODE_RRD, rows)


def test_the_warning_gives_the_memory_and_ends_with_the_command(ask):
    (problem,) = list_problems_of_vm(ask(*DEATH, set_memory(90)))
    assert problem.endswith(
        "It is set to start at boot. Just before the stop, the memory of pve1 was 90% used. To "
        "look for a kill or an exit of its process, run on pve1: "
        'journalctl --since "2026-12-17 15:54" --until "2026-12-17 16:06"'
    )


def test_the_zfs_cache_is_named_as_part_of_the_figure(ask):
    answer = ask(*DEATH, set_memory(97, arcsize=8 * GIB))
    assert "97% used, including 8.0 GiB of ZFS cache." in answer.text


@pytest.mark.parametrize(
    "memory", [set_memory(89), set_memory(99, STOP - 600), set_response(NODE_RRD, None, 500)]
)
def test_without_a_high_figure_the_answer_is_unchanged(ask, memory):
    assert ask(*DEATH, memory).text == ask(*DEATH).text


def test_a_coarse_time_gets_no_figure(ask):
    assert "99%" not in ask(*LONG_RUN, *set_metrics_until(STOP, 8), set_memory(99)).text


def test_two_deaths_share_one_request_and_one_command(monkeypatch):
    second = set_machine("qemu/112", status="stopped"), add_task_at(-9 * HOUR, "qmstart", 112)
    metrics = set_metrics_until(STOP - 600, 9, "qemu/112")
    cluster = ChangingCluster(healthy_recording(*DEATH, *second, *metrics, set_memory(97)))
    cluster.start(monkeypatch)
    (problem,) = new_client().get_overview().attention
    assert (problem.count("97% used"), problem.count("journalctl")) == (2, 1)
    assert len(cluster.requests_to("/nodes/pve1/rrddata")) == 1


@pytest.mark.parametrize(("node", "until"), [("pve1", "17:06"), ("pve2", "16:06 UTC")])
def test_the_command_fits_the_time_zone_of_the_node(ask, node, until):
    zone = set_response(f"/nodes/{node}/time", {"timezone": "Europe/Paris"})
    (problem,) = list_problems_of_vm(ask(*DEATH, zone))
    assert problem.endswith(f'--until "2026-12-17 {until}"')


def test_a_machine_that_has_moved_since_gets_the_clues_of_its_former_node(ask):
    migration = add_task_at(STOP + HOUR, "qmigrate", 100, node="pve2")
    answer = ask(*DEATH, forget_tasks_before(-99 * HOUR), migration, set_memory(97))
    (problem,) = list_problems_of_vm(answer)
    assert "run on pve2: journalctl" in problem
    assert "memory of pve1" not in problem


def test_a_vm_that_died_during_its_backup_gets_the_memory_too(ask):
    backup = add_backup_task(
        START + STOP - 600, 100, endtime=START + STOP + 30, status="job errors"
    )
    backup_log = set_response(f"/nodes/pve1/tasks/{BACKUP_UPID}/log", FAILED_BACKUP_LOG)
    problems = list_problems_of_vm(ask(*DEATH, backup, backup_log, set_memory(98)))
    (problem,) = (problem for problem in problems if "start at boot" in problem)
    assert "stopped between" in problem
    assert "Just before the process ended, the memory of pve1 was 98% used." in problem
