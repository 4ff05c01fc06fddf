"""Test a forced stop that HA's shutdown or a reboot holds up."""

import pytest
from proxmoxer import ResourceException

from src.client import ProxmoxClient
from src.models import KINDS, ProxmoxError
from tests.support.mock_guest import TASKS_PATH, act, add_guest, build_task, hand_to_ha

STOPPED = {"vmid": 100, "name": "guest100", "status": "stopped"}
KILL_COMMANDS = {
    "qemu": "kill $(cat /var/run/qemu-server/100.pid) on pve1",
    "lxc": "lxc-stop -n 100 --kill on pve1",
}


def add_ha_guest(proxmox, state, tasks=(), type="qemu"):
    path = add_guest(proxmox, type, ha=state)
    hand_to_ha(proxmox, path, "stop")
    proxmox.responses[TASKS_PATH] = list(tasks)
    return path


@pytest.mark.parametrize("type", KINDS)
def test_a_forced_stop_says_that_ha_discards_it_during_a_shutdown(proxmox, type):
    add_ha_guest(proxmox, "request_stop", [build_task(f"{KINDS[type].task}shutdown")], type)
    result = act("stop")
    assert not result.finished
    assert "still shutting the machine down, and meanwhile ignores a forced stop" in result.message
    assert KILL_COMMANDS[type] in result.message
    assert "Do not abort HA's task" in result.message
    assert "minute." not in result.message


def test_a_forced_stop_names_a_shutdown_that_still_waits_for_a_worker(proxmox):
    add_ha_guest(proxmox, "request_stop", [build_task("hastop", "OK", end=-119)])
    message = act("stop").message
    assert "an earlier request to stop the machine, which may be a shutdown" in message
    assert "all HA workers on its node are busy" in message
    assert KILL_COMMANDS["qemu"] in message


def test_a_forced_stop_can_wait_for_the_shutdowns_of_other_guests(proxmox):
    path = add_ha_guest(proxmox, "started")
    status = proxmox.responses[f"{path}/status/current"]
    accepted = status | {"ha": {"managed": 1, "state": "request_stop"}}
    proxmox.after_post[f"{path}/status/current"] = accepted
    message = act("stop").message
    assert "HA has not stopped the machine yet. An action waits while all HA workers" in message
    assert "ignores" not in message


def test_the_advised_kill_names_the_guest_and_its_node(proxmox):
    proxmox.add_machine(205, "pve2", type="lxc")
    status = {"status": "running", "ha": {"managed": 1, "state": "stopped"}}
    proxmox.responses["nodes/pve2/lxc/205/status/current"] = status
    with pytest.raises(ProxmoxError, match="lxc-stop -n 205 --kill on pve2"):
        ProxmoxClient().set_machine_state("pve2", 205, "start")


def test_no_kill_is_advised_while_ha_would_start_the_guest_again(proxmox):
    add_ha_guest(proxmox, "started")
    message = act("stop").message
    assert "see Datacenter > HA" in message
    assert "kill" not in message


@pytest.mark.parametrize(
    ("state", "before", "after", "is_forced"),
    [
        ("request_stop", [build_task("qmshutdown")], [build_task("qmshutdown", "OK")], False),
        ("request_stop", [], [build_task("qmshutdown", "OK", start=2)], False),
        ("request_stop", [], [], False),  # without Sys.Audit, HA's tasks are hidden
        ("started", [], [build_task("qmshutdown", "OK", start=2)], False),
        ("started", [], [build_task("qmstop", "OK", start=2)], True),
        ("started", [], [build_task("qmshutdown", "OK", start=-9000, end=-8990)], True),
    ],
)
def test_only_a_guest_that_ha_has_forced_off_is_said_to_be(
    proxmox, state, before, after, is_forced
):
    path = add_ha_guest(proxmox, state, before)
    proxmox.after_post = {f"{path}/status/current": STOPPED, TASKS_PATH: after}
    result = act("stop")
    assert result.finished
    assert ("it was forced off" in result.message) is is_forced
    assert ("the forced stop may have had no effect" in result.message) is not is_forced


@pytest.mark.parametrize(
    ("task", "exit_status", "ending"),
    [
        ("qmshutdown", "received interrupt", "it was forced off."),
        ("qmshutdown", "OK", "the forced stop may have had no effect."),
        ("qmshutdown", None, "the forced stop may have had no effect."),
        ("qmreboot", "OK", 'the VM may start again. Call list_machines(name="100") in a minute.'),
    ],
)
def test_a_guest_that_finished_its_shutdown_was_not_forced_off(proxmox, task, exit_status, ending):
    add_guest(proxmox)
    proxmox.responses[TASKS_PATH] = [build_task(task)]
    unread = ResourceException(596, "Errors during TLS negotiation", "Connection timed out")
    proxmox.after_post[TASKS_PATH] = (
        [build_task(task, exit_status, end=-1)] if exit_status else unread
    )
    assert act("stop").message.endswith(ending)


@pytest.mark.parametrize("type", KINDS)
def test_the_forced_stop_of_an_ha_guest_is_not_sent_during_its_reboot(proxmox, type):
    add_ha_guest(proxmox, "started", [build_task(f"{KINDS[type].task}reboot")], type)
    with pytest.raises(ProxmoxError, match=r"HA state error\. Nothing was sent.*stop that task"):
        act("stop")
    assert proxmox.posts == []


def test_the_forced_stop_of_an_ha_guest_is_sent_once_its_reboot_has_timed_out(proxmox):
    timed_out = build_task("qmreboot", "VM quit/powerdown failed - got timeout", end=-60)
    path = add_ha_guest(proxmox, "started", [timed_out])
    act("stop")
    assert proxmox.posts == [f"{path}/status/stop"]


@pytest.mark.parametrize(
    ("before", "after", "event"),
    [
        (
            [build_task("qmreboot")],
            [build_task("qmstart", "OK", start=4), build_task("qmreboot", "OK", end=3)],
            "it was rebooted",
        ),
        ([], [], "it went off, but was started again"),  # without Sys.Audit, the tasks are hidden
    ],
)
def test_a_forced_stop_that_loses_the_race_with_a_reboot_is_an_error(proxmox, before, after, event):
    path = add_guest(proxmox, uptime=3600)
    proxmox.responses[TASKS_PATH] = before
    restarted = STOPPED | {"status": "running", "uptime": 1}
    proxmox.after_post = {f"{path}/status/current": restarted, TASKS_PATH: after}
    with pytest.raises(ProxmoxError, match=f"{event}.* The machine's status is running") as caught:
        act("stop")
    assert ":qmstop:" in caught.value.task


def test_a_process_that_outlives_its_forced_stop_was_not_started_again(proxmox):
    add_guest(proxmox, uptime=3600)
    assert "The task has ended" in act("stop").message


def test_the_process_of_a_backup_is_no_new_start(proxmox):
    path = add_guest(proxmox, uptime=3600)
    backup = {"status": "running", "qmpstatus": "prelaunch", "lock": "backup", "uptime": 1}
    proxmox.after_post = {f"{path}/status/current": STOPPED | backup}
    assert "started again" not in act("shutdown").message
