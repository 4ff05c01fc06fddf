"""Test the stopped VMs for which a backup has started QEMU."""

import pytest

from tests.support.overrides import set_resource, set_response
from tests.support.periods import list_section, replay_state

STOPPED = "vm-backups/during-stopped"
DIED = "vm-backups/died-during-next-backup"
OFF = "prelaunch, the guest is off and QEMU runs only for the backup |"


def set_live_state(vm_id, state):
    def override(recorded):
        recorded["before"][f"/nodes/pve/qemu/{vm_id}/status/current"]["data"]["qmpstatus"] = state

    return override


@pytest.mark.parametrize(
    "filters", [{"name": "103"}, {"status": "off"}, {"status": "prelaunch"}], ids=str
)
def test_the_guest_is_listed_as_off_and_keeps_its_status(monkeypatch, filters):
    answer = replay_state(monkeypatch, STOPPED, tool="list_machines", **filters)
    assert f"VM 103 (old) | pve | {OFF}" in answer.text
    row = answer.data["machines"][0]
    assert (row["status"], row["runs_only_for_backup"]) == ("prelaunch", True)
    assert row["stopped_by"] == "shut down by root@pam"
    assert "WARNING" not in answer.text


@pytest.mark.parametrize("state", ["prelaunch", "running"])
def test_the_cpu_is_called_emulated_only_once_the_guest_runs(monkeypatch, state):
    without_kvm = set_response("/nodes/pve/qemu/103/config?current=1", {"kvm": 0})
    overrides = without_kvm, set_live_state(103, state)
    answer = replay_state(monkeypatch, STOPPED, 1, *overrides, tool="list_machines", name="103")
    assert ("its CPU is emulated" in answer.text) is (state == "running")


def test_the_other_filters_still_apply(monkeypatch):
    answer = replay_state(monkeypatch, STOPPED, tool="list_machines", status="off", name="lab")
    assert [row["vm_id"] for row in answer.data["machines"]] == [104]


def test_the_live_state_of_a_resumed_guest_wins(monkeypatch):
    answer = replay_state(monkeypatch, STOPPED, 1, set_live_state(103, "running"))
    assert "VM 103 (old) | pve | running, up" in answer.text


@pytest.mark.parametrize("filters", [{"name": "101"}, {"status": "off"}, {"node": "pve"}], ids=str)
def test_a_vm_that_stop_mode_is_about_to_resume_is_not_off(monkeypatch, filters):
    state = set_resource("qemu/101", status="prelaunch"), set_live_state(101, "prelaunch")
    answer = replay_state(
        monkeypatch, "vm-backups/stop-mode-during", 1, *state, tool="list_machines", **filters
    )
    assert "1 prelaunch" in answer.data["summary"]
    for claim in (OFF, "WARNING", "stopped now"):
        assert claim not in answer.text


def test_the_advice_on_a_reboot_is_that_for_a_stopped_vm(monkeypatch):
    answer = replay_state(monkeypatch, STOPPED, tool="list_machines", node="pve")
    advice = list_section(answer, "If pve is rebooted")
    assert "Wait for running tasks to finish before rebooting pve: backup." in advice
    (line,) = [line for line in advice if "VM 103" in line]
    assert line.startswith("At boot, pve tries to start VM 103 (old)")


@pytest.mark.parametrize("position", [0, 1])
def test_a_vm_that_died_keeps_its_warning_during_the_next_backup(monkeypatch, position):
    answer = replay_state(monkeypatch, DIED, position)
    assert "WARNING: VM 102 (files) on pve is stopped. It is set to start at boot." in answer.text


@pytest.mark.parametrize("state", ["prelaunch", "shutdown"])
@pytest.mark.parametrize("task_type", ["qmstart", "qmresume"])
@pytest.mark.parametrize(("age", "is_excused"), [(10, True), (60, False)])
def test_a_start_excuses_the_vm_while_its_status_may_lag(
    monkeypatch, state, task_type, age, is_excused
):
    def start(recorded):
        time = recorded["now"] - age
        row = {"upid": f"UPID:pve:{time}", "node": "pve", "type": task_type, "id": "102"}
        row |= {"user": "root@pam", "status": "OK", "starttime": time, "endtime": time}
        recorded["before"]["/cluster/tasks"]["data"].append(row)

    answer = replay_state(monkeypatch, DIED, 0, start, set_resource("qemu/102", status=state))
    assert ("WARNING: VM 102" not in answer.text) is is_excused
