"""The checks notice a false statement. Otherwise, a change of wording could silence them."""

from random import Random

import pytest

from tests.support.mcp_client import Answer
from tests.support.replay import Row
from tests.truth.calls import find_faults
from tests.truth.checks.case import Case
from tests.truth.cluster import backups, guest_actions, node_actions
from tests.truth.cluster.generator import EARLIEST_NOW
from tests.truth.cluster.history import DAY, HOUR, Burst, History, Node, Span
from tests.truth.cluster.simulation import Simulation
from tests.truth.proxmox.api import Api

MIDNIGHT, NOW = EARLIEST_NOW, EARLIEST_NOW + 12 * HOUR


@pytest.fixture(scope="module")
def api() -> Api:
    """Provide a history in which VM 100 (db-01) replaced the busy VM 100 (web-00) at 03:00.

    bob backed the new VM up at 04:00 and 05:00, and shut it down at 06:00. pve1 rebooted at 08:00.
    """
    node = Node("pve1")
    sim = Simulation(History(9, MIDNIGHT - 2 * DAY, NOW, {"pve1": node}), Random(1))
    node_actions.boot(sim, node)
    old = guest_actions.create(sim, "pve1", "alice@pve", "qemu", starts=True)
    old.cores, old.bursts = 8, [Burst(MIDNIGHT + HOUR, MIDNIGHT + 2 * HOUR, 0.9)]
    sim.time = MIDNIGHT + 3 * HOUR
    guest_actions.stop(sim, old, "alice@pve")
    guest_actions.destroy(sim, old, "alice@pve")
    new = guest_actions.create(sim, "pve1", "bob@pve", "qemu", starts=True)
    new.onboot = False
    for hour in (4, 5):
        sim.schedule(MIDNIGHT + hour * HOUR, backups.back_up_manually, new, "bob@pve")
    sim.schedule(MIDNIGHT + 6 * HOUR, guest_actions.stop, new, "bob@pve")
    sim.schedule(MIDNIGHT + 8 * HOUR, node_actions.shut_down, node, 30)
    sim.run_until(NOW)
    return Api(sim.history)


def note(text: str) -> Row:
    return {"notes": [text]}


def machine(**fields: object) -> Row:
    row = {"vm_id": 100, "name": "db-01", "node": "pve1", "type": "qemu", "status": "stopped"}
    return {"summary": "", "machines": [row | fields]}


def event(hour: int, text: str) -> Row:
    time = MIDNIGHT + hour * HOUR
    row = {"time": time, "end_time": time + 60, "user": None, "vm_ids": [100], "succeeded": True}
    return {"timeline": [row | {"text": f"{hour:02}:00 {text}."}]}


PEAK = "pve1: CPU 91% from 01:00 to 02:00 (1 h)."
TRUE_AND_FALSE = {
    "user": [event(6, f"{user} shut down VM 100 (db-01)") for user in ("bob@pve", "alice@pve")],
    "name": [event(3, f"alice@pve destroyed VM 100 ({name})") for name in ("web-00", "db-01")],
    "count": [event(4, f"bob@pve backed up VM 100 (db-01){count}") for count in ("", " twice")],
    "crash": [event(8, f"pve1 {v}") for v in ("rebooted", "booted without a prior shutdown")],
    "exit": [event(6, f"VM 100 (db-01) {v}") for v in ("was shut down", "stopped without a task")],
    "wording": [event(6, f"bob@pve {verb} VM 100 (db-01)") for verb in ("shut down", "parked")],
    "HA": [note(f"HA {v} VM 100 (db-01) at 03:00.") for v in ("may have restarted", "restarted")],
    "cause": [machine(stopped_by=t) for t in ("shut down by bob@pve", "went down with the node")],
    "stop time": [machine(off_since=MIDNIGHT + hour * HOUR) for hour in (6, 8)],
    "last backup": [machine(last_backup=MIDNIGHT + hour * HOUR) for hour in (5, 4)],
    "no backup": [note(""), note("No backup of VM 100 (db-01) is on record.")],
    "share": [machine(usage={"running_share": share}) for share in (0.33, 1)],
    "peak": [machine(usage={"cpu_peak": cpu}) for cpu in (None, 0.9)],
    "stopped": [note(f"Stopped throughout: {names}.") for names in ("none", "VM 100 (db-01)")],
    "busiest": [note(f"{PEAK} Busiest: VM 100 ({n}), 7.2 cores.") for n in ("web-00", "db-01")],
    "unexplained": [note(f"{PEAK} 7.2 cores are unexplained."), note(PEAK)],
}


def list_reasons(api: Api, data: Row, text: str) -> list[str]:
    answer = Answer(text, False, {"timeline": [], "period": None} | data)
    return [fault.reason for fault in find_faults(Case(api, answer, Span(MIDNIGHT, NOW), None, []))]


@pytest.mark.parametrize("name", TRUE_AND_FALSE)
def test_a_true_statement_passes_and_its_false_twin_fails(api: Api, name: str) -> None:
    true, false = TRUE_AND_FALSE[name]
    omission = "Not listed: 9 more events, including 2 failed or disruptive."
    assert list_reasons(api, true, omission) == []
    assert list_reasons(api, false, omission)


def test_an_empty_timeline_lacks_the_reboot(api: Api) -> None:
    assert any("NODE_SHUTDOWN" in reason for reason in list_reasons(api, {}, ""))
