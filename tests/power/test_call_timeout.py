"""Test that a power call ends before an MCP client gives up, however slow Proxmox is."""

from types import SimpleNamespace

import pytest
import requests

from tests.support.changing_cluster import new_client
from tests.support.outcomes import Outcome
from tests.support.replay import Replay, load_recording
from tests.support.scenarios import Scenario
from tests.support.transcripts import run_scenario

RECORDINGS = {
    "vm-start": "start_machine",
    "vm-start-fails": "start_machine",
    "ha-start-fails": "start_machine",
    "vm-reboot": "reboot_machine",
    "vm-shutdown-ignored": "stop_machine",
}


def call_with_delays(patch, name, choose_delay, expect=Outcome.SUCCESS):
    """`choose_delay` returns the seconds that a request takes, given its method and URL."""
    send = Replay.send

    def send_slowly(replay, request, *, timeout):
        replay.clock.sleep(choose_delay(request.method, request.url))
        return send(replay, request, timeout=timeout)

    patch.setattr(Replay, "send", send_slowly)
    recorded = load_recording(name)
    arguments = {key: recorded["action"][key] for key in ("vm_id", "node")}
    return run_scenario(Scenario("", recorded, RECORDINGS[name], arguments), patch, expect)


@pytest.mark.parametrize("seconds", [2, 4.9, 9, 17, 30])
@pytest.mark.parametrize("name", RECORDINGS)
def test_a_call_ends_after_50_seconds_if_every_response_is_slow(monkeypatch, name, seconds):
    answer, replay = call_with_delays(
        monkeypatch, name, lambda *_: seconds, Outcome.SUCCESS_OR_ERROR
    )
    assert replay.clock.now <= 50.1
    assert len(replay.posts) == (0 if "Nothing was sent" in answer.text else 1)


@pytest.mark.parametrize("seconds", [4.9, 30])
def test_a_reboot_with_a_slow_task_list_ends_in_time(monkeypatch, seconds):
    answer, replay = call_with_delays(
        monkeypatch, "vm-reboot", lambda _, url: seconds if "/tasks?" in url else 0
    )
    assert not answer.is_error
    assert replay.clock.now <= 50.1


def test_a_shutdown_that_cuts_the_connection_names_that_possibility(monkeypatch):
    send = Replay.send

    def send_through_the_guest(replay, request, *, timeout):
        if replay.posts:
            raise requests.ConnectionError
        return send(replay, request, timeout=timeout)

    monkeypatch.setattr(Replay, "send", send_through_the_guest)
    arguments = {"vm_id": 100, "node": "pve1"}
    scenario = Scenario("", load_recording("vm-shutdown"), "stop_machine", arguments)
    answer, replay = run_scenario(scenario, monkeypatch, Outcome.ERROR)
    assert "the outcome is unknown: the machine's status could not be read." in answer.text
    assert "the connection to Proxmox may be lost" in answer.text
    assert replay.clock.now <= 50.1
    assert len(replay.posts) == 1


def test_no_action_is_sent_if_the_checks_leave_too_little_time_for_its_response(monkeypatch):
    answer, replay = call_with_delays(monkeypatch, "vm-start", lambda *_: 19, Outcome.ERROR)
    assert "too slowly. Nothing was sent." in answer.text
    assert not replay.posts


def test_a_call_with_nothing_to_send_minds_neither_slow_checks_nor_a_cancellation(monkeypatch):
    recorded = load_recording("vm-start-running")
    for response in recorded["before"].values():
        response["seconds"] = 21
    replay = Replay(recorded)
    replay.start(monkeypatch)
    node, vm_id = recorded["action"]["node"], recorded["action"]["vm_id"]
    result = new_client().set_machine_state(node, vm_id, "start", cancelled=lambda: True)
    assert "is already running" in result.message
    assert replay.clock.now > 40


def test_a_post_that_is_cut_off_has_an_unknown_outcome(monkeypatch):
    answer, replay = call_with_delays(
        monkeypatch, "vm-start", lambda method, _: 30 if method == "POST" else 12, Outcome.ERROR
    )
    assert "so the outcome is unknown" in answer.text
    assert len(replay.posts) == 1


def test_a_call_does_not_wait_beyond_its_own_deadline_for_the_call_that_it_joined(monkeypatch):
    Replay(load_recording("vm-start"), at=0).start(monkeypatch)
    timeouts = []

    def result(timeout):
        timeouts.append(timeout)
        raise TimeoutError

    def join(_, request):
        request.joined_outcome = SimpleNamespace(result=result)
        request.was_in_progress = True

    monkeypatch.setattr("src.power.execute.PowerCall.join", join)
    action = load_recording("vm-start")["action"]
    outcome = new_client().set_machine_state(action["node"], action["vm_id"], "start")
    assert timeouts == [pytest.approx(50, abs=1)]
    assert (outcome.status, outcome.changed, outcome.finished) == ("unknown", False, False)
