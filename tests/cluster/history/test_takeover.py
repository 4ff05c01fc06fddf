"""Test why a machine stopped, if HA took it from a lost node and failed to start it.

VM 400 ran on pve3, whose metrics end at 18:10.
"""

import pytest

from tests.support.events import ROOT, START, add_rrd_gap, add_task_at, set_boot_time
from tests.support.faults import PVE3_OFFLINE
from tests.support.overrides import set_machine, set_response
from tests.support.scenarios import NOW
from tests.support.tasks import DAY, HOUR

LOSS = 600
RETURN = 2400
WITH_NODE = "went down with the node, or just before it; pve3 "
BY_ITSELF = "no stop task was found, as after a shutdown from inside or a crash"
ABORTED = "migration aborted"
FAILED_STARTS = [
    add_task_at(at, "qmstart", 400, ROOT, node="pve2", status="QEMU exited with code 1")
    for at in (LOSS + 160, LOSS + 170)
]
RELOCATION = add_task_at(LOSS + 180, "qmigrate", 400, ROOT, node="pve2")
PVE3_RETURNS = [
    add_rrd_gap("pve3", LOSS, RETURN, {}),
    add_task_at(RETURN + 20, "startall", user=ROOT, node="pve3", uptime=20),
    set_boot_time(RETURN, "pve3"),
]


def leave_stopped_on(node):
    rows = [
        {"time": time, "maxcpu": 1} | ({"cpu": 0.1} if time <= START + LOSS else {})
        for time in range(START - 23 * HOUR, NOW, 60)
    ]
    path = f"/nodes/{node}/qemu/400/rrddata?timeframe="
    return (
        add_task_at(-20 * DAY, "startall", user=ROOT, node="pve3", uptime=20),
        add_task_at(-HOUR, "qmstart", 400, node="pve3"),
        set_machine("qemu/400", node=node, status="stopped", uptime=0, hastate="error"),
        set_response(f"{path}hour", rows[-60:]),
        set_response(f"{path}day", rows),
    )


@pytest.mark.parametrize("pve3", [[PVE3_OFFLINE], PVE3_RETURNS], ids=["offline", "back"])
@pytest.mark.parametrize(
    ("node", "tasks"),
    [("pve2", FAILED_STARTS), ("pve1", [*FAILED_STARTS, RELOCATION]), ("pve1", [RELOCATION])],
    ids=["failed starts", "then relocated", "only relocated"],
)
def test_a_machine_that_ha_took_over_went_down_with_its_node(ask, pve3, node, tasks):
    overrides = *leave_stopped_on(node), *tasks, *pve3
    answer = ask(*overrides, tool="list_machines", name="400")
    assert answer.data["machines"][0]["stopped_by"].startswith(WITH_NODE)
    assert "VM 400 (app) stopped without a Proxmox task" not in ask(*overrides).text


@pytest.mark.parametrize("pve3", [[PVE3_OFFLINE], PVE3_RETURNS[1:]], ids=["offline", "back"])
def test_a_stopped_machine_that_left_before_its_node_was_lost_did_not_go_down_with_it(ask, pve3):
    migration = add_task_at(LOSS + 100, "qmigrate", 400, node="pve3")
    overrides = *leave_stopped_on("pve2"), migration, *FAILED_STARTS, *pve3
    answer = ask(*overrides, tool="list_machines", name="400")
    assert answer.data["machines"][0]["stopped_by"] == BY_ITSELF


def test_a_start_on_the_wrong_node_is_no_takeover(ask):
    error = "Configuration file 'nodes/pve2/qemu-server/400.conf' does not exist"
    start = add_task_at(LOSS + 160, "qmstart", 400, ROOT, node="pve2", status=error)
    overrides = *leave_stopped_on("pve3"), start, *PVE3_RETURNS[1:]
    answer = ask(*overrides, tool="list_machines", name="400")
    assert answer.data["machines"][0]["stopped_by"] == BY_ITSELF


@pytest.mark.parametrize(
    "tasks",
    [
        [add_task_at(LOSS + 1200, "qmstart", 400, node="pve2", status="QEMU exited with code 1")],
        [
            add_task_at(LOSS + 150, "qmigrate", 400, node="pve3", seconds=30, status=ABORTED),
            *FAILED_STARTS,
        ],
    ],
    ids=["a start long after the stop", "the steps of a failed migration"],
)
def test_other_failed_starts_on_another_node_are_no_takeover(ask, tasks):
    overrides = *leave_stopped_on("pve3"), *tasks, *PVE3_RETURNS[1:]
    answer = ask(*overrides, tool="list_machines", name="400")
    assert answer.data["machines"][0]["stopped_by"] == BY_ITSELF


def test_a_requested_start_that_works_on_another_node_is_no_takeover(ask):
    start = add_task_at(LOSS + 400, "qmstart", 400, node="pve2")
    stop = add_task_at(LOSS + 900, "qmshutdown", 400, node="pve2", seconds=9)
    overrides = *leave_stopped_on("pve2"), start, stop, *PVE3_RETURNS[1:]
    text = ask(*overrides, tool="list_machines", name="400").text
    assert "About 18:10 VM 400 (app) stopped without a Proxmox task" in text
