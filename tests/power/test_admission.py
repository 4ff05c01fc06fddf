"""Test which action is sent, joined or refused while another call's action is open."""

from contextlib import ExitStack

import pytest

from src.cluster.parsing import parse_machine
from src.cluster.tasks.task import parse_task
from src.models import ProxmoxError
from src.power.overlap import PowerCall
from src.power.request import PowerRequest
from tests.support.mock_guest import build_task

URLS = ("https://pve1.example.com:8006",)
VM = {"vmid": 100, "node": "pve1", "type": "qemu"}
HA = {"managed": 1, "state": "started"}
REBOOT = build_task("qmreboot")
FAILED_REBOOT = build_task("qmreboot", "VM quit/powerdown failed - got timeout")


@pytest.fixture
def arrive():
    """Provide a function that opens a call. The call stays open until the test ends."""
    with ExitStack() as open_calls:

        def arrive(action):
            call = PowerCall(URLS, 100, action)
            open_calls.callback(call.close)
            return call

        yield arrive


@pytest.fixture
def admit(arrive):
    """Provide a function that admits a call whose checks have seen this status and these tasks."""

    def admit(action, status="running", *, tasks=(), **fields):
        machine = parse_machine({"status": status, **fields}, VM)
        request = PowerRequest(action, machine, None, earlier_tasks=[*map(parse_task, tasks)])
        arrive(action).admit(request)
        return request

    return admit


def test_a_vm_that_is_about_to_start_is_not_reported_as_forced_off(admit):
    admit("start", "stopped")
    with pytest.raises(ProxmoxError, match=r"A start .* was already in progress"):
        admit("stop", "stopped")


def test_without_ha_a_shutdown_need_not_yield_to_a_forced_stop_that_is_being_checked(arrive, admit):
    arrive("stop")
    assert admit("shutdown").must_be_sent


def test_without_ha_a_forced_stop_is_sent_during_our_reboot(admit):
    admit("reboot")
    assert admit("stop").must_be_sent


def test_an_ha_guest_is_forced_off_during_our_shutdown(admit):
    admit("shutdown", ha=HA)
    assert admit("stop", ha=HA).must_be_sent


def test_an_ha_guest_is_forced_off_only_once_the_task_of_our_reboot_has_ended(admit):
    admit("reboot", ha=HA).task = REBOOT["upid"]
    with pytest.raises(ProxmoxError, match="holds its lock"):
        admit("stop", ha=HA, tasks=[REBOOT])
    assert admit("stop", ha=HA, tasks=[FAILED_REBOOT]).must_be_sent


def test_a_shutdown_that_has_its_task_still_refuses_a_reboot_after_a_forced_stop(admit):
    admit("shutdown").task = build_task("qmshutdown")["upid"]
    admit("stop")
    with pytest.raises(ProxmoxError, match=r"A shutdown .* was already in progress"):
        admit("reboot")


@pytest.mark.parametrize(
    ("task", "obstacle"), [("", "start"), (build_task("qmstart")["upid"], "forced stop")]
)
def test_a_start_that_was_forced_off_counts_until_its_post_is_answered(admit, task, obstacle):
    admit("start", "stopped").task = task
    admit("stop")
    with pytest.raises(ProxmoxError, match=f"A {obstacle} .* was already in progress"):
        admit("reboot")
