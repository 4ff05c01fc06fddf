"""Test how long a guest gets to shut down, and what the answer says about that."""

import time

import pytest
from proxmoxer import ResourceException

from tests.support.mock_guest import TASKS_PATH, act, add_guest, build_task, hand_to_ha

FAILURE = ResourceException(595, "Errors during connection establishment", "No route to host")
WINDOWS = {"ostype": "win11"}
LONG = {"startup": "order=1,down=2400"}
SHORT = {"startup": "down=30"}

TIMEOUTS = {  # the action, the guest, and the timeout that is sent
    "an HA VM's stop": ("shutdown", {"ha": "started"}, 600),
    "an HA container's stop": ("shutdown", {"type": "lxc", "ha": "started"}, 600),
    "an HA VM's stop with Windows": ("shutdown", {"ha": "started", "config": WINDOWS}, 1800),
    "an HA stop with a longer down=": ("shutdown", {"ha": "started", "config": LONG}, 2400),
    "an HA stop with a shorter down=": ("shutdown", {"ha": "started", "config": SHORT}, 600),
    "an HA stop with down=0": ("shutdown", {"ha": "started", "config": {"startup": "down=0"}}, 600),
    "an HA stop just after the start": ("shutdown", {"ha": "started", "uptime": 20}, 600),
    "a VM's stop": ("shutdown", {"config": WINDOWS | LONG}, None),
    "a container's stop": ("shutdown", {"type": "lxc"}, None),
    "a stop that HA ignores": ("shutdown", {"ha": "ignored"}, None),
    "an HA VM's forced stop": ("stop", {"ha": "started"}, None),
    "a VM's reboot": ("reboot", {}, 600),
    "a VM's reboot with Windows": ("reboot", {"config": WINDOWS}, 600),
    "a VM's reboot with a longer down=": ("reboot", {"config": LONG}, 2400),
    "a VM's reboot after 59 s": ("reboot", {"uptime": 59}, None),
    "a VM's reboot after 60 s": ("reboot", {"uptime": 60}, 600),
    "a VM's reboot with an unknown uptime": ("reboot", {"uptime": None}, 600),
    "an HA VM's reboot": ("reboot", {"ha": "started"}, None),
    "a container's reboot": ("reboot", {"type": "lxc"}, 600),
    "a container's reboot after 20 s": ("reboot", {"type": "lxc", "uptime": 20}, 600),
    "a container's reboot with a longer down=": ("reboot", {"type": "lxc", "config": LONG}, 2400),
    "an HA container's reboot": ("reboot", {"type": "lxc", "ha": "started"}, 600),
}


def get_sent_timeout(proxmox):
    (params,) = proxmox.post_params
    assert None not in params.values()
    return params.get("timeout")


@pytest.mark.parametrize("state", TIMEOUTS)
def test_a_guest_gets_time_where_the_default_timeout_would_harm_it(proxmox, state):
    action, guest, timeout = TIMEOUTS[state]
    add_guest(proxmox, **guest)
    act(action)
    assert get_sent_timeout(proxmox) == timeout


@pytest.mark.parametrize(
    ("action", "guest", "timeout"),
    [
        ("shutdown", {"ha": "started"}, 1800),
        ("shutdown", {"type": "lxc", "ha": "started"}, 600),
        ("reboot", {}, 1800),
        ("reboot", {"type": "lxc"}, 600),
    ],
)
def test_a_guest_whose_configuration_cannot_be_read_gets_time(proxmox, action, guest, timeout):
    path = add_guest(proxmox, **guest)
    proxmox.responses[f"{path}/config"] = proxmox.responses[f"{path}/pending"] = FAILURE
    act(action)
    assert get_sent_timeout(proxmox) == timeout


def add_silent_vm(proxmox, action, netout=0):
    """Add a VM whose balloon driver last reported ten minutes ago. HA manages its shutdown."""
    now = int(time.time())
    ha = "started" if action == "shutdown" else None
    balloon = {"total_mem": 1 << 28, "last_update": now - 600}
    path = add_guest(proxmox, ha=ha, slow=True, qmpstatus="running", ballooninfo=balloon)
    proxmox.responses[f"{path}/rrddata"] = [
        {"time": now - 60 * age, "netout": netout, "diskread": 0, "diskwrite": 0}
        for age in range(9, 0, -1)
    ]
    if ha:
        hand_to_ha(proxmox, path, action)
    return path


@pytest.mark.parametrize(
    ("action", "sentence"),
    [("shutdown", "HA's default of 60 s"), ("reboot", "by default 60 s, or up to 10 minutes")],
)
def test_a_frozen_vm_keeps_the_default_so_that_it_can_be_forced_off(proxmox, action, sentence):
    add_silent_vm(proxmox, action)
    message = act(action).message
    assert get_sent_timeout(proxmox) is None
    assert sentence in message
    assert "The VM may be frozen" in message


@pytest.mark.parametrize(("task_type", "age"), [("qmresume", 3600), ("qmconfig", 0)])
def test_only_a_recent_resume_excuses_a_frozen_vm(proxmox, task_type, age):
    add_silent_vm(proxmox, "reboot")
    now = int(time.time())
    task = build_task(task_type, "OK") | {"starttime": now - 7200, "endtime": now - age}
    proxmox.responses[TASKS_PATH] = [task]
    act("reboot")
    assert get_sent_timeout(proxmox) is None


@pytest.mark.parametrize("action", ["shutdown", "reboot"])
@pytest.mark.parametrize("state", ["traffic", "no RRD data", "just resumed"])
def test_a_silent_balloon_alone_does_not_cost_a_vm_its_time(proxmox, monkeypatch, action, state):
    path = add_silent_vm(proxmox, action, netout=500 * (state == "traffic"))
    if state == "no RRD data":
        proxmox.responses[f"{path}/rrddata"] = FAILURE
    if state == "just resumed":
        now = int(time.time())
        monkeypatch.setattr("src.transport.api.Api.now", now)
        resume = build_task("qmresume", "OK") | {"starttime": now - 4, "endtime": now - 3}
        proxmox.responses[TASKS_PATH] = [resume]
    act(action)
    assert get_sent_timeout(proxmox) == 600


@pytest.mark.parametrize(
    ("action", "guest", "outlook"),
    [
        ("shutdown", {"ha": "started", "config": WINDOWS}, "30 min. After the timeout, HA forces"),
        ("shutdown", {"type": "lxc", "ha": "started"}, "10 min. HA does not force a container"),
        ("reboot", {"config": LONG}, "40 min. If the VM goes off after the timeout, it stays off"),
        ("reboot", {"type": "lxc"}, "10 min. After the timeout, Proxmox kills the container"),
    ],
)
def test_an_unfinished_action_gives_its_timeout(proxmox, action, guest, outlook):
    path = add_guest(proxmox, slow=True, **guest)
    if action == "shutdown":
        hand_to_ha(proxmox, path, action)
    result = act(action)
    assert not result.finished
    assert "has not finished after 45 s" in result.message
    assert f"The timeout is {outlook}" in result.message


@pytest.mark.parametrize("tasks", [[], [build_task("qmshutdown")]], ids=["queued", "running"])
def test_a_shutdown_that_ha_has_already_accepted_keeps_its_unknown_timeout(proxmox, tasks):
    hand_to_ha(proxmox, add_guest(proxmox, ha="request_stop"), "shutdown")
    proxmox.responses[TASKS_PATH] = tasks
    for task in tasks:
        proxmox.responses[f"{TASKS_PATH}/{task['upid']}/status"] = {"status": "running"}
    message = act("shutdown").message
    assert "An earlier request may have set the timeout" in message
    assert "The timeout is" not in message


@pytest.mark.parametrize("state", ["migrate", "relocate"])
def test_no_power_cut_is_announced_for_a_shutdown_that_ha_may_have_dropped(proxmox, state):
    hand_to_ha(proxmox, add_guest(proxmox, ha=state), "shutdown")
    message = act("shutdown").message
    assert "HA may have dropped the request" in message
    assert message.endswith("see Datacenter > HA.")
    assert "timeout" not in message


def test_a_joined_reboot_of_an_ha_vm_has_proxmoxs_timeout(proxmox):
    add_guest(proxmox, ha="started")
    task = build_task("qmreboot")
    proxmox.responses[TASKS_PATH] = [task]
    proxmox.responses[f"{TASKS_PATH}/{task['upid']}/status"] = {"status": "running"}
    message = act("reboot").message
    assert "up to 10 minutes with a guest agent. If the VM goes off" in message
