"""Test that the next steps for frozen VMs, locks, thin pools and lost quorum can be followed."""

import pytest

from tests.support.outcomes import expect_error_if
from tests.support.overrides import set_machine, set_resource, set_response
from tests.support.periods import replay_state

FORCED_QUORUM = "pvecm expected 1 is safe only if the other nodes are powered off"


@pytest.mark.parametrize("call", [{}, {"tool": "reboot_machine", "vm_id": 100, "node": "pve1"}])
@pytest.mark.parametrize("status", ["io-error", "paused"])
def test_a_frozen_vm_is_resumed_in_a_shell_and_not_stopped(ask, status, call):
    live = {"vmid": 100, "name": "web", "status": "running", "qmpstatus": status}
    state = (
        set_resource("qemu/100", status=status),
        set_response("/nodes/pve1/qemu/100/status/current", live),
    )
    text = ask(*state, expect=expect_error_if("vm_id" in call), **call).text
    is_frozen = status == "io-error"
    assert status in text
    assert ("repair the storage, then run qm resume" in text) is is_frozen
    assert ("stopping or resetting the VM loses its unwritten data" in text) is is_frozen


@pytest.mark.parametrize("call", [{}, {"tool": "start_machine", "vm_id": 101, "node": "pve1"}])
@pytest.mark.parametrize("lock", ["create", "clone", "snapshot"])
def test_an_incomplete_machine_is_unlocked_first(ask, lock, call):
    text = ask(
        set_machine("qemu/101", lock=lock), expect=expect_error_if("vm_id" in call), **call
    ).text
    assert "on the node: qm unlock 101." in text
    advice = "repeat the restore. Remove the machine only if it is an incomplete clone"
    assert (advice in text) is (lock != "snapshot")


@pytest.mark.parametrize("state", ["thin-data-full", "root-full"])
def test_a_full_thin_pool_has_a_step_for_a_full_volume_group(monkeypatch, state):
    text = replay_state(monkeypatch, f"default-host/{state}", 0, tool="list_infrastructure").text
    is_thin_pool = state == "thin-data-full"
    assert ("lvextend, also with --poolmetadatasize" in text) is is_thin_pool
    assert ("If vgs on pve shows free space" in text) is is_thin_pool
    assert "vgextend" not in text
    assert ("to another storage, without keeping the source" in text) is is_thin_pool


@pytest.mark.parametrize(
    ("state", "has_warning"), [("qdevice-node-and-qnetd-off", True), ("qnetd-off", False)]
)
def test_a_loss_of_quorum_says_when_it_may_be_forced(monkeypatch, state, has_warning):
    assert (FORCED_QUORUM in replay_state(monkeypatch, f"two-nodes/{state}").text) is has_warning
