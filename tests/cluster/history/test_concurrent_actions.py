"""Test that an action between any two responses of a call is not taken for a problem."""

import re

import pytest

from tests.support.changing_cluster import ChangingCluster, new_client
from tests.support.events import ROOT, START, add_task_at, forget_tasks_before
from tests.support.overrides import ensure_response, set_resource, set_row
from tests.support.scenarios import NOW, healthy_recording
from tests.support.tasks import HOUR, add_backup_task

JUST_NOW = NOW - START - 2
FALSE_ALARMS = "no stop task|without a Proxmox task|[Nn]o task"
STARTED = add_task_at(-5 * HOUR, "qmstart", 100)
STOPPED = add_task_at(-HOUR, "qmshutdown", 100, seconds=9)
# The VM's RRD data, which dates a stop that has no task.
RRD_ROWS = [{"time": NOW // 60 * 60 - 60 * n, "maxcpu": 1, "cpu": 0.1} for n in range(99, -1, -1)]


def set_vm(status, uptime=0, node="pve1", lock=None):
    """Set the state of VM 100 in /cluster/resources and in its node's list."""

    def override(recorded):
        fields = {"status": status, "uptime": uptime, "lock": lock}
        set_resource("qemu/100", node=node, **fields)(recorded)
        guests = ensure_response(recorded, "/nodes/pve1/qemu")
        guests["data"] = [row for row in guests["data"] if row["vmid"] != 100]
        set_row(f"/nodes/{node}/qemu", "vmid", 100, name="web", **fields)(recorded)
        for timeframe in ("hour", "day"):
            path = f"/nodes/pve1/qemu/100/rrddata?timeframe={timeframe}"
            ensure_response(recorded, path)["data"] = RRD_ROWS

    return override


RUNNING = set_vm("running", NOW - START + 5 * HOUR)
LOCKED = set_vm("running", NOW - START + 5 * HOUR, lock="backup")
ACTIONS = {  # the cluster before and after
    "a start": (
        [STOPPED, set_vm("stopped")],
        [STOPPED, add_task_at(JUST_NOW, "qmstart", 100), set_vm("running", 1)],
    ),
    "a stop": ([RUNNING], [add_task_at(JUST_NOW, "qmstop", 100), set_vm("stopped")]),
    "a stop after a forgotten start": (
        [forget_tasks_before(-2 * HOUR), RUNNING],
        [forget_tasks_before(-2 * HOUR), add_task_at(JUST_NOW, "qmstop", 100), set_vm("stopped")],
    ),
    "a reboot": (
        [RUNNING],
        [
            add_task_at(JUST_NOW - 2, "qmreboot", 100),
            add_task_at(JUST_NOW, "qmstart", 100, ROOT),
            set_vm("running", 1),
        ],
    ),
    "the end of a migration": (
        [add_task_at(JUST_NOW - 20, "qmigrate", 100, status=""), set_vm("stopped", lock="migrate")],
        [
            add_task_at(JUST_NOW - 20, "qmigrate", 100, seconds=22),
            add_task_at(JUST_NOW - 15, "qmstart", 100, ROOT, node="pve2"),
            set_vm("running", 15, "pve2"),
        ],
    ),
    "the end of an offline migration": (
        [
            STOPPED,
            add_task_at(JUST_NOW - 5, "qmigrate", 100, status=""),
            set_vm("stopped", lock="migrate"),
        ],
        [
            STOPPED,
            add_task_at(JUST_NOW - 5, "qmigrate", 100, seconds=6),
            set_vm("stopped", node="pve2"),
        ],
    ),
    "the start of a backup": (
        [RUNNING],
        [
            add_task_at(JUST_NOW, "vzdump", "", ROOT, status=""),
            LOCKED,
        ],
    ),
    "the end of a backup": (
        [
            add_task_at(JUST_NOW - 60, "vzdump", "", ROOT, status=""),
            LOCKED,
        ],
        [add_backup_task(NOW - 62, 100), RUNNING],
    ),
}
CALLS = {
    "overview": lambda client: client.get_overview(),
    "one machine": lambda client: client.get_all_machines(name="web"),
}
READS = ("/cluster/resources", "/cluster/tasks", "/nodes/pve1/qemu", "/nodes/pve1/tasks")


class RacingCluster(ChangingCluster):
    """A cluster whose first response to each of the `early` paths is from before an action."""

    def __init__(self, before, after, early):
        super().__init__(after)
        self._earlier = ChangingCluster(before)
        self._early = set(early)

    def _look_up_get(self, path):
        if (read := path.partition("?")[0]) in self._early and "type=" not in path:
            self._early.remove(read)
            return self._earlier._look_up_get(path)
        return super()._look_up_get(path)


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("action", ACTIONS)
def test_an_action_between_two_responses_is_no_crash_and_no_stale_lock(monkeypatch, action, call):
    before, after = (healthy_recording(STARTED, *overrides) for overrides in ACTIONS[action])
    for mask in range(2 ** len(READS)):
        early = [path for bit, path in enumerate(READS) if mask >> bit & 1]
        RacingCluster(before, after, early).start(monkeypatch)
        answer = str(CALLS[call](new_client()))
        assert "lock_without_task=True" not in answer, early
        assert not re.search(FALSE_ALARMS, answer), early


def test_a_machine_that_exits_just_after_its_start_is_still_reported(monkeypatch):
    recorded = healthy_recording(add_task_at(JUST_NOW - 10, "qmstart", 100), set_vm("stopped"))
    ChangingCluster(recorded).start(monkeypatch)
    (machine,) = new_client().get_all_machines(name="web").machines
    assert machine.stopped_by.startswith("no stop task was found")


def test_tasks_read_again_for_another_machine_do_not_turn_a_start_into_a_crash(monkeypatch):
    other = set_resource("lxc/200", lock="snapshot")
    before, after = (healthy_recording(STARTED, other, *state) for state in ACTIONS["a start"])
    RacingCluster(before, after, READS).start(monkeypatch)
    assert "no stop task" not in str(new_client().get_overview())
