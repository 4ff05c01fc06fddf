"""Test the power actions on a guest that HA is stopping, or has given up on."""

import pytest

from src.models import KINDS, ProxmoxError
from tests.support.mock_guest import TASKS_PATH, act, add_guest, build_task, hand_to_ha

KILL_CONTAINER = "lxc-stop -n 100 --kill on pve1"
STOPPED = {"vmid": 100, "name": "guest100", "status": "stopped"}


@pytest.mark.parametrize("type", KINDS)
@pytest.mark.parametrize("state", ["request_stop", "stopped"])
@pytest.mark.parametrize("action", ["start", "reboot"])
def test_a_running_guest_that_ha_is_stopping_is_refused(proxmox, action, state, type):
    add_guest(proxmox, type, ha=state)
    proxmox.responses[TASKS_PATH] = [build_task("hastop", "OK", end=-119)]
    step = "HA state to started" if (state, type) == ("stopped", "lxc") else "once it is off"
    with pytest.raises(ProxmoxError, match=rf"HA is stopping it .* Nothing was sent.*{step}"):
        act(action)
    assert proxmox.posts == []


@pytest.mark.parametrize("state", ["request_stop", "stopped"])
@pytest.mark.parametrize(
    "status",
    [{"status": "stopped"}, {"qmpstatus": "prelaunch", "lock": "backup"}],
    ids=["off", "off during its backup"],
)
def test_a_guest_that_is_off_is_still_started(proxmox, state, status):
    path = add_guest(proxmox, ha=state, **status)
    act("start")
    assert proxmox.posts == [f"{path}/status/start"]


@pytest.mark.parametrize(
    ("type", "phrase"), [("lxc", "set its HA state to started"), ("qemu", "cuts the power")]
)
def test_a_start_during_the_shutdown_of_a_disabled_guest_says_how_that_ends(proxmox, type, phrase):
    add_guest(proxmox, type, ha="stopped")
    proxmox.responses[TASKS_PATH] = [build_task(f"{KINDS[type].task}shutdown")]
    with pytest.raises(ProxmoxError, match=phrase):
        act("start")


def test_a_guest_that_ha_keeps_running_is_already_running(proxmox):
    add_guest(proxmox, ha="started")
    assert "is already running" in act("start").message


@pytest.mark.parametrize("action", ["stop", "shutdown"])
@pytest.mark.parametrize(
    "tasks", [[], [build_task("vzshutdown", "container did not stop", end=-5)]]
)
def test_a_disabled_container_that_ignores_its_shutdown_gets_the_kill(proxmox, action, tasks):
    hand_to_ha(proxmox, add_guest(proxmox, "lxc", ha="stopped"), action)
    proxmox.responses[TASKS_PATH] = tasks
    message = act(action).message
    assert "does not force the container off, and ignores a forced stop" in message
    assert KILL_CONTAINER in message
    for falsehood in ("accepted", "workers", "state error"):
        assert falsehood not in message


def test_a_failed_shutdown_of_a_disabled_container_promises_no_state_error(proxmox):
    add_guest(proxmox, "lxc", ha="stopped")
    task = build_task("vzshutdown")
    proxmox.responses[TASKS_PATH] = [task]
    failed = {"status": "stopped", "exitstatus": "container did not stop"}
    proxmox.responses[f"{TASKS_PATH}/{task['upid']}/status"] = failed
    proxmox.responses[f"{TASKS_PATH}/{task['upid']}/log"] = []
    with pytest.raises(ProxmoxError, match=KILL_CONTAINER) as caught:
        act("shutdown")
    assert "state error" not in str(caught.value)


def test_a_forced_stop_in_state_error_gets_the_kill_and_no_promise(proxmox):
    hand_to_ha(proxmox, add_guest(proxmox, "lxc", ha="error"), "stop")
    message = act("stop").message
    assert "HA then tries to shut it down" in message
    assert KILL_CONTAINER in message


def test_a_shutdown_in_state_error_gets_no_command_that_kills_the_guest(proxmox):
    hand_to_ha(proxmox, add_guest(proxmox, "lxc", ha="error"), "shutdown")
    message = act("shutdown").message
    assert "HA then tries to shut it down" in message
    assert "kill" not in message


def test_a_disabled_guest_that_went_off_is_not_said_to_be_forced_off(proxmox):
    path = add_guest(proxmox, ha="stopped")
    hand_to_ha(proxmox, path, "stop")
    proxmox.after_post = {f"{path}/status/current": STOPPED}
    assert act("stop").message.endswith("the forced stop may have had no effect.")


@pytest.mark.parametrize("action", ["stop", "shutdown"])
def test_a_disabled_vm_is_said_to_lose_its_power_after_a_minute(proxmox, action):
    hand_to_ha(proxmox, add_guest(proxmox, ha="stopped"), action)
    message = act(action).message
    assert "cuts the power 60 s after it has begun" in message
    assert ("kill $(cat" in message) is (action == "stop")
    assert "30 minutes" not in message


def test_the_refused_start_of_a_disabled_container_says_how_to_get_it_off(proxmox):
    add_guest(proxmox, "lxc", ha="stopped")
    with pytest.raises(ProxmoxError, match=KILL_CONTAINER):
        act("start")
