"""Test that an action is reported as refused, failed or running only if that is known."""

import pytest
from aiohttp import web

from src.models import ProxmoxError
from tests.support.mock_guest import TASKS_PATH, act, add_guest, build_task
from tests.support.outcomes import Outcome
from tests.support.replay import Replay, load_recording
from tests.support.scenarios import power_scenario
from tests.support.transcripts import run_scenario

STOP_PATH = "/nodes/pve1/qemu/100/status/stop"


def force_off(cluster, status, reason, body):
    async def respond(_):
        return web.Response(status=status, reason=reason, text=body)

    cluster.pve.add_vm(100, "web", status="running")
    cluster.raw[STOP_PATH] = respond
    with pytest.raises(ProxmoxError) as caught:
        act("stop")
    return caught.value


@pytest.mark.parametrize(
    "response",
    [
        (400, "Bad Request", "<html>400 Bad Request</html>"),
        (400, "Bad Request", "Bad Request"),
        (400, "Bad request", ""),
        (401, "Unauthorized", ""),
        (403, "Forbidden", "<html>Blocked</html>"),
        (404, "Not Found", "404 page not found"),
        (429, "Too Many Requests", ""),
        (500, "Internal Server Error", "upstream failed"),
        (500, "Proxy Error", "Proxy Error"),
        (500, "Internal Server Error", '{"message": "An unexpected error occurred"}'),
        (501, "Not Implemented", "Not Implemented"),
    ],
)
def test_a_response_that_may_be_a_proxys_leaves_the_outcome_unknown(configured, cluster, response):
    error = force_off(cluster, *response)
    assert "so the outcome is unknown" in error.cause
    assert error.lost
    assert len(cluster.posts) == 1


@pytest.mark.parametrize(
    ("response", "detail"),
    [
        ((500, "VM 100 not running", ""), "VM 100 not running"),
        ((500, "Internal Server Error", '{"message":"no quorum!\\n","data":null}'), "no quorum!"),
        ((595, "No route to host", ""), "No route to host"),
    ],
)
def test_proxmoxs_own_error_proves_that_nothing_happened(configured, cluster, response, detail):
    error = force_off(cluster, *response)
    assert error.cause.startswith("Proxmox did not carry out")
    assert (error.lost, error.task, error.detail) == (False, "", detail)
    assert len(cluster.posts) == 1


def test_the_error_of_a_failed_task_has_its_upid_and_its_message(proxmox):
    message = "storage 'nas' is not online"
    proxmox.add_machine(100, "pve1", status="stopped", task_error=message)
    with pytest.raises(ProxmoxError) as caught:
        act("start")
    assert ":qmstart:100:" in caught.value.task
    assert caught.value.detail == message


@pytest.mark.parametrize("exit_status", ["received interrupt", "OK"])
def test_a_task_that_ends_in_the_last_round_is_not_said_to_be_running(monkeypatch, exit_status):
    look_up = Replay._look_up_get

    def end_task_late(replay, path):
        """End the task in the round that begins after 45 s, and cut that round's status off."""
        if replay.clock.now < 45:
            return look_up(replay, path)
        if path.endswith(":/status"):
            return {"status": 200, "data": {"status": "stopped", "exitstatus": exit_status}}, 0
        return {"status": 200, "hangs": True}, 0

    monkeypatch.setattr(Replay, "_look_up_get", end_task_late)
    scenario = power_scenario("", load_recording("vm-shutdown-ignored"))
    answer, replay = run_scenario(scenario, monkeypatch, Outcome.ERROR)
    assert replay.clock.now >= 50
    assert ("status could not be read" if exit_status == "OK" else exit_status) in answer.text


def end_task_of_token(proxmox, token, task_type, action, status):
    path = add_guest(proxmox, slow=True)
    upid = build_task(task_type, start=0, user=f"mcp@pve!{token}")["upid"]
    proxmox.responses[f"{path}/status/{action}"] = upid
    proxmox.responses[f"{TASKS_PATH}/{upid}/status"] = status
    proxmox.responses[f"{TASKS_PATH}/{upid}/log"] = []


def test_a_tokens_name_does_not_turn_a_shutdown_into_a_start(proxmox):
    timeout = {"status": "stopped", "exitstatus": "VM quit/powerdown failed - got timeout"}
    end_task_of_token(proxmox, "mcp-restart", "qmshutdown", "shutdown", timeout)
    with pytest.raises(ProxmoxError, match="may still be shutting down") as caught:
        act("shutdown")
    assert "booted" not in str(caught.value)


def test_a_tokens_name_does_not_turn_a_forced_stop_into_a_reboot(proxmox):
    end_task_of_token(proxmox, "mcp-reboot", "qmstop", "stop", {"status": "running"})
    assert "The task is still running and may yet fail" in act("stop").message
