"""Test that a start which begins during a reboot task is no restart by HA."""

import pytest

from tests.support.periods import replay_state

STATE = "two-nodes/two-nodes-ha-no-qdevice"
REBOOT_START = 1798329859  # of CT 201; HA began its start 4 s later


def edit_reboot(**changes):
    def override(recorded):
        for path, response in recorded["before"].items():
            if path.partition("?")[0].endswith("/tasks"):
                for task in response["data"]:
                    if (task["type"], task["starttime"]) == ("vzreboot", REBOOT_START):
                        task |= changes

    return override


@pytest.mark.parametrize("status", ["OK", "received interrupt"])
@pytest.mark.parametrize("call", [{}, {"tool": "list_machines", "name": "201"}])
def test_a_start_during_a_reboot_belongs_to_the_reboot(monkeypatch, call, status):
    text = replay_state(monkeypatch, STATE, 0, edit_reboot(status=status), **call).text
    assert "HA restarted" not in text
    assert "without a stop task" not in text


def test_the_history_shows_the_reboot_and_its_start_as_one_event(monkeypatch):
    answer = replay_state(monkeypatch, STATE, 0, tool="list_machines", name="201")
    (event,) = [event for event in answer.data["timeline"] if event["time"] >= REBOOT_START]
    assert "rebooted CT 201 (proxy)" in event["text"]


def test_a_start_after_the_end_of_a_reboot_is_a_restart(monkeypatch):
    text = replay_state(monkeypatch, STATE, 0, edit_reboot(endtime=REBOOT_START + 2)).text
    assert "WARNING: HA restarted CT 201 (proxy)" in text
