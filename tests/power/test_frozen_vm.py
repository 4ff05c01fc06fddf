"""Test what a shutdown or reboot says about a VM that shows no sign of life."""

import json

import pytest

from tests.support.outcomes import Outcome
from tests.support.periods import build_recorded_call
from tests.support.replay import load_recording
from tests.support.transcripts import run_scenario

STATE = "frozen-vms/reboot-agent"
STATUS = "/nodes/pve/qemu/104/status/current"
RRD_DATA = "/nodes/pve/qemu/104/rrddata"
LAST_REPORT = 1798860019  # 10 minutes before the call
FROZEN = (
    "The VM may be frozen: it has shown no sign of life (a report from its balloon driver, or "
    "disk I/O) for 10 min. Look at its console."
)
SLOW = "may still be shutting down, for example while it installs updates"
MISSING = object()


def build_call(action="reboot", exit_status=None):
    """Return the recorded reboot, or a shutdown that gets the same responses."""
    rows = json.loads(json.dumps(load_recording(STATE)["api"]).replace("reboot", action))
    post, task, *others = (
        row | {"path": f"/{row['path']}", "t": 0} for row in rows if row["answer"]
    )
    if exit_status:
        task["data"] |= {"status": "stopped", "exitstatus": exit_status}
    scenario = build_recorded_call(STATE)
    silent_minutes = [
        {"time": LAST_REPORT + 60 * minute, "netout": 0, "diskread": 0, "diskwrite": 0}
        for minute in range(1, 10)
    ]
    scenario.recorded["before"][f"{RRD_DATA}?timeframe=hour"] = {
        "status": 200,
        "data": silent_minutes,
    }
    scenario.recorded.update(post=post | {"body": {}}, after=[task, *others])
    tool = "reboot_machine" if action == "reboot" else "stop_machine"
    return scenario._replace(tool=tool, at=None)


def reboot(monkeypatch, first, last):
    """Reboot the VM, with changes to its status before and after the POST."""
    scenario = build_call()
    change_status(scenario.recorded["before"][STATUS], first)
    for response in scenario.recorded["after"]:
        if response["path"] == STATUS:
            change_status(response, last)
    return run_scenario(scenario, monkeypatch)


def change_status(response, changes):
    status = response["data"] | changes
    response["data"] = {name: value for name, value in status.items() if value is not MISSING}


def report_at(time):
    return {"ballooninfo": {"total_mem": 1 << 28, "last_update": time}}


@pytest.mark.parametrize("action", ["reboot", "shutdown"])
@pytest.mark.parametrize("exit_status", [None, "VM quit/powerdown failed - got timeout"])
def test_a_frozen_vm_is_not_said_to_be_shutting_down(monkeypatch, action, exit_status):
    expect = Outcome.ERROR if exit_status else Outcome.SUCCESS
    answer, replay = run_scenario(build_call(action, exit_status), monkeypatch, expect)
    assert FROZEN in answer.text
    assert SLOW not in answer.text
    assert "only if the user agrees" in answer.text
    assert replay.posts == [(f"/nodes/pve/qemu/104/status/{action}", {})]


def test_the_check_reads_only_rrd_data_in_addition(monkeypatch):
    _, replay = reboot(monkeypatch, {}, {})
    recorded = {f"/{row['path']}".partition("?")[0] for row in load_recording(STATE)["api"]}
    assert {path.partition("?")[0] for path in replay.source_by_path} - recorded == {RRD_DATA}


def test_an_agent_that_does_not_answer_is_not_promised_ten_minutes(monkeypatch):
    answer, _ = reboot(monkeypatch, {}, {})
    assert "QEMU Guest Agent is not running" in answer.text
    assert "by default 60 s, or up to 10 minutes with a guest agent" in answer.text


NO_RESPONSE = dict.fromkeys(("ballooninfo", "blockstat", "running-qemu"), MISSING)
CHANGES_DURING_THE_WAIT = {
    "disk I/O": {"blockstat": {"scsi0": {"idle_time_ns": 10**9}}},
    "outgoing traffic": {"netout": 50_000},
    "reports on a node whose clock is behind": report_at(LAST_REPORT + 44),
    "the first report after a resume": report_at(LAST_REPORT + 604),
    "paused": {"qmpstatus": "paused"},
    "io-error": {"qmpstatus": "io-error"},
    "QEMU stops responding": NO_RESPONSE,
}


@pytest.mark.parametrize("state", CHANGES_DURING_THE_WAIT)
def test_a_vm_that_changes_during_the_wait_is_not_called_frozen(monkeypatch, state):
    answer, _ = reboot(monkeypatch, {}, CHANGES_DURING_THE_WAIT[state])
    assert SLOW in answer.text
    assert "frozen" not in answer.text


STATUSES_WITHOUT_EVIDENCE = {
    "a recent report": report_at(LAST_REPORT + 400),
    "no balloon": {"ballooninfo": MISSING},
    "no memory figures": {"ballooninfo": {"last_update": LAST_REPORT}},
    "QEMU does not respond": NO_RESPONSE,
    "ballooninfo is null": {"ballooninfo": None},
    "ballooninfo is a list": {"ballooninfo": ["total_mem"]},
    "last_update is text": report_at("never"),
    "blockstat is null": {"blockstat": None},
    "blockstat is a list": {"blockstat": [{}]},
    "a drive is null": {"blockstat": {"scsi0": None}},
}


@pytest.mark.parametrize("state", STATUSES_WITHOUT_EVIDENCE)
def test_a_status_without_evidence_gets_the_usual_advice(monkeypatch, state):
    changes = STATUSES_WITHOUT_EVIDENCE[state]
    answer, _ = reboot(monkeypatch, changes, changes)
    assert SLOW in answer.text
    assert "frozen" not in answer.text


def test_a_vm_that_was_resumed_during_a_joined_reboot_is_not_called_frozen(monkeypatch):
    scenario = build_call()
    before = scenario.recorded["before"]
    task = scenario.recorded["after"][0]["data"] | {"status": "RUNNING"}
    before["/nodes/pve/tasks?vmid=104&source=all&limit=20"]["data"].append(task)
    change_status(before[STATUS], {"qmpstatus": "paused"})
    for response in scenario.recorded["after"]:
        if response["path"] == STATUS:
            response["t"] = 44
    answer, _ = run_scenario(scenario._replace(at=0), monkeypatch)
    assert "already in progress" in answer.text
    assert "status is running" in answer.text
    assert SLOW in answer.text
