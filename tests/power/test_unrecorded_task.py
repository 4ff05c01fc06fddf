"""Test the errors that Proxmox raises if it cannot record the task of a power action."""

import pytest
from proxmoxer import ResourceException

from src.models import ProxmoxError
from tests.support.mock_guest import act
from tests.support.outcomes import Outcome
from tests.support.periods import build_recorded_call
from tests.support.replay import load_recording
from tests.support.scenarios import power_scenario
from tests.support.transcripts import run_scenario

STATE = "default-host/root-full"
START = "nodes/pve/qemu/102/status/start"


def start_vm(patch, **changes):
    (response,) = (row for row in load_recording(STATE)["api"] if row["path"] == START)
    scenario = build_recorded_call(STATE)
    scenario.recorded["post"] = response | {"path": f"/{START}", "body": {}} | changes
    answer, replay = run_scenario(scenario, patch, Outcome.ERROR)
    assert len(replay.posts) == 1
    return answer.text


def test_a_start_without_room_for_the_task_list_has_an_unknown_outcome(monkeypatch, caplog):
    caplog.set_level("INFO", "mcp-proxmox")
    text = start_vm(monkeypatch)
    assert "so the outcome is unknown: Proxmox may still carry it out" in text
    assert text.endswith(
        "Node pve cannot write its task logs. Log in to it over SSH or at its console, and run "
        'df -h /var/log and dmesg. Call list_machines(name="102") before you try again.'
    )
    assert "root disk" not in text  # /var/log can be a file system of its own
    audit_lines = [line for line in caplog.messages if line.startswith("audit ")]
    assert "the outcome is unknown" in audit_lines[-1]


def test_a_program_is_told_that_an_unrecorded_task_may_be_running(proxmox):
    proxmox.add_machine(100, "pve1", status="stopped")
    failure = ResourceException(500, "", "write to '/var/log/pve/tasks/active' failed")
    proxmox.responses["nodes/pve1/qemu/100/status/start"] = failure
    with pytest.raises(ProxmoxError, match="began but was not recorded") as caught:
        act("start")
    assert caught.value.lost


@pytest.mark.parametrize("reason", ["Internal Server Error", ""])
def test_an_error_whose_reason_a_proxy_replaced_has_an_unknown_outcome(monkeypatch, reason):
    text = start_vm(monkeypatch, reason=reason, body_of_answer={"data": None})
    assert "got an error without a reason, so the outcome is unknown" in text


def test_a_request_that_never_reached_the_node_needs_no_reason(monkeypatch):
    text = start_vm(monkeypatch, status=595, reason="")
    assert text.startswith("Proxmox did not carry out the start")


@pytest.mark.parametrize(
    ("reason", "has_begun"),
    [  # from the sources of pve-common
        ("can't lock file '/var/log/pve/tasks/.active.lock' - got timeout", True),
        ("write to '/var/log/pve/tasks/active' failed", True),
        ("got no worker upid - start worker failed", False),
        (
            (
                "starting worker failed: unable to create output file '/var/log/pve/tasks/B/UPID:"
                "pve:000027A6:000519D1:6B3179DB:qmstart:102:root@pam:' - No space left on device"
            ),
            False,
        ),
    ],
)
def test_only_an_error_about_the_task_list_follows_the_start(monkeypatch, reason, has_begun):
    text = start_vm(monkeypatch, reason=reason)
    assert ("the outcome is unknown" in text) is has_begun
    assert text.startswith("Proxmox did not carry out the start") is not has_begun
    assert "root disk" not in text
    assert ("df -h /var/log" in text) is ("No space left" in reason)


@pytest.mark.parametrize("words", ["output file", "file"], ids=["before 9.0.12", "since 9.0.12"])
@pytest.mark.parametrize(
    "cause", ["Read-only file system", "No space left on device", "No such file or directory"]
)
def test_a_node_that_cannot_create_the_task_log_gets_a_check_instead_of_a_retry(
    monkeypatch, words, cause
):
    path = "/var/log/pve/tasks/B/UPID:pve:000027A6:000519D1:6B3179DB:qmstart:102:mcp@pve!mcp-token:"
    reason = f"starting worker failed: unable to create {words} '{path}' - {cause}"
    text = start_vm(monkeypatch, reason=reason)
    assert text.startswith("Proxmox did not carry out the start")
    assert text.endswith(
        f'{cause}". Node pve cannot write its task logs. Log in to it over SSH or at its console, '
        "and run df -h /var/log and dmesg."
    )


def test_the_advice_on_task_logs_names_the_guests_node(monkeypatch):
    recorded = load_recording("ct-start-fails")
    path = "/var/log/pve/tasks/B/UPID:pve1:000027A6:000519D1:6B3179DB:vzstart:203:root@pam:"
    reason = f"starting worker failed: unable to create file '{path}' - Read-only file system"
    recorded["post"] |= {"status": 500, "reason": reason, "data": None}
    answer, _ = run_scenario(power_scenario("", recorded), monkeypatch, Outcome.ERROR)
    assert "Node pve1 cannot write its task logs." in answer.text


def test_another_error_of_the_worker_keeps_the_general_advice(monkeypatch):
    text = start_vm(monkeypatch, reason="got no worker upid - start worker failed")
    assert "Try again in a minute" in text
