"""Test the warning on lost writes if a node returns late after the whole cluster was shut down.

HA stops the replicated VM 400 on pve2, and starts it on pve3 two hours later.
"""

import pytest

from tests.support.events import (
    ROOT,
    STARTED_BY_HA_LINE,
    add_task_at,
    forget_tasks_before,
    set_boot_time,
)
from tests.support.overrides import set_response
from tests.support.replication import find_problems
from tests.support.tasks import DAY, HOUR

SHUTDOWN, TAKEOVER = -4 * HOUR, -2 * HOUR
JOB = {"id": "400-0", "guest": 400, "type": "local", "source": "pve3", "target": "pve2"}


def run_by_ha(at, task_type, node):
    return add_task_at(at, task_type, 400, ROOT, node=node, log=[STARTED_BY_HA_LINE])


def shut_down(node, boot):
    return [
        add_task_at(SHUTDOWN, "stopall", user=ROOT, node=node),
        add_task_at(boot + 20, "startall", user=ROOT, node=node, uptime=20),
        set_boot_time(boot, node),
    ]


def build_outage(boot=TAKEOVER + 480, stop=SHUTDOWN + 12, others=("pve1", "pve3"), old_node="pve2"):
    return [
        set_response("/cluster/replication", [JOB]),
        run_by_ha(-3 * DAY, "qmstart", old_node),
        run_by_ha(stop, "qmshutdown", old_node),
        *shut_down("pve2", boot),
        *(override for node in others for override in shut_down(node, TAKEOVER - 150)),
        run_by_ha(TAKEOVER, "qmstart", "pve3"),
    ]


LOST_WRITES = {
    "the node is ten minutes late": build_outage(),
    "it was still booting": build_outage(boot=TAKEOVER - 600),
    "HA was late in a running cluster": build_outage(others=()),
    "a third node has forgotten that time": [*build_outage(), forget_tasks_before(0)],
}


@pytest.mark.parametrize("call", [{}, {"tool": "list_machines", "name": "400"}], ids=str)
@pytest.mark.parametrize("case", LOST_WRITES)
def test_a_late_start_from_a_replica_has_lost_writes(ask, case, call):
    (problem,) = find_problems(ask(*LOST_WRITES[case], **call), "the last sync are lost")
    assert problem.startswith("WARNING: HA")
    assert "started VM 400 (app) on another node" in problem
    assert "after pve2 went offline" in problem


NO_LOST_WRITES = {
    "it stayed off and synced after a reboot": build_outage(boot=TAKEOVER - 601),
    "it was stopped before the shutdown": build_outage(stop=SHUTDOWN - HOUR),
    "it stayed on its node": build_outage(old_node="pve3"),
    "a restore": [*build_outage(), add_task_at(TAKEOVER - 30, "qmrestore", 400, node="pve3")],
    "a migration": [
        *build_outage(boot=TAKEOVER - 150),
        run_by_ha(TAKEOVER - 30, "qmigrate", "pve2"),
    ],
    "a migration from a node whose tasks are gone": [
        *build_outage(others=()),
        forget_tasks_before(0),
    ],
    "the same, long after a reboot of the new node": [
        *build_outage(others=()),
        *shut_down("pve3", SHUTDOWN + 120),
        forget_tasks_before(0),
    ],
    "a restart on a node that has forgotten the takeover": [
        *build_outage(),
        forget_tasks_before(SHUTDOWN + HOUR, "pve3"),
    ],
    "shared storage": [*build_outage(), set_response("/cluster/replication", [])],
}


@pytest.mark.parametrize("case", NO_LOST_WRITES)
def test_other_late_starts_lose_no_writes(ask, case):
    assert not find_problems(ask(*NO_LOST_WRITES[case]), "the last sync are lost")
