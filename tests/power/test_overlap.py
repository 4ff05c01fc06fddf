"""Test power actions that overlap in time, with real threads and a fake cluster."""

import logging
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace
from threading import Event

import pytest

from src.client import ProxmoxClient
from src.models import Action, PowerResult, ProxmoxError
from src.settings import Settings
from tests.support.certificates import serve_with_certificate_files
from tests.support.cluster import Cluster, drop_connection
from tests.support.patience.lifted_timeouts import HANG_TIMEOUT
from tests.support.process import wait_for

SHUTDOWN = "/pve1/qemu/100/status/shutdown"
JOIN_NOTE = "A shutdown was already in progress, so this call sent nothing."


class Calls:
    """Starts power actions in threads. The cluster holds back the shutdown of VM 100."""

    def __init__(self, cluster: Cluster, caplog: pytest.LogCaptureFixture) -> None:
        self.cluster = cluster
        self.caplog = caplog
        self.client = ProxmoxClient(Settings.read())
        self.threads = ThreadPoolExecutor(10)
        self.hold(SHUTDOWN)

    def hold(self, path: str) -> None:
        self.cluster.held.add(f"/nodes{path}")

    def release(self) -> None:
        self.cluster.held.clear()

    def start(
        self,
        action: Action,
        vm_id: int = 100,
        node: str = "pve1",
        cancelled: Callable[[], bool] | None = None,
    ) -> Future[PowerResult]:
        """Start a call, and return once it has logged whether it sends, joins or ends."""
        logged = len(self.caplog.messages)
        set_state = self.client.set_machine_state
        call = self.threads.submit(set_state, node, vm_id, action, cancelled=cancelled)
        wait_for(lambda: len(self.caplog.messages) > logged)
        return call

    def start_and_pause(self, action: Action, resume: Event, cancel: bool) -> Future[PowerResult]:
        """Start a call that pauses after its checks, just before it would send the action."""
        paused = Event()

        def cancelled() -> bool:
            paused.set()
            resume.wait(HANG_TIMEOUT)
            return cancel

        set_state = self.client.set_machine_state
        call = self.threads.submit(set_state, "pve1", 100, action, cancelled=cancelled)
        wait_for(lambda: paused.is_set() or call.done())
        return call


@pytest.fixture
def calls(
    configured: dict[str, str], cluster: Cluster, caplog: pytest.LogCaptureFixture
) -> Iterator[Calls]:
    caplog.set_level(logging.INFO, "mcp-proxmox")
    cluster.pve.add_vm(100, "web", status="running")
    cluster.pve.add_vm(101, "db", status="running")
    calls = Calls(cluster, caplog)
    yield calls
    calls.release()
    calls.threads.shutdown()


def test_simultaneous_reboots_send_one_request_and_share_the_outcome(calls: Calls) -> None:
    calls.cluster.pve.add_ct(200, "dns", status="running").started_at -= 3600
    calls.hold("/pve1/lxc/200/status/reboot")
    reboots = [
        calls.threads.submit(calls.client.set_machine_state, "pve1", 200, "reboot")
        for _ in range(5)
    ]
    wait_for(lambda: len(calls.caplog.messages) == len(reboots))
    calls.release()
    first, *others = sorted((call.result() for call in reboots), key=lambda r: len(r.message))
    assert calls.cluster.posts == ["/pve1/lxc/200/status/reboot"]
    assert first.changed
    note = JOIN_NOTE.replace("shutdown", "reboot")
    assert others == 4 * [replace(first, message=f"{note} {first.message}")]


def test_a_joined_call_gets_the_same_error_and_says_that_it_sent_nothing(calls: Calls) -> None:
    calls.cluster.raw[f"/nodes{SHUTDOWN}"] = drop_connection
    first, second = calls.start("shutdown"), calls.start("shutdown")
    calls.release()
    assert "the outcome is unknown" in str(first.exception())
    assert str(second.exception()) == f"{JOIN_NOTE} {first.exception()}"
    assert second.exception().lost
    assert calls.cluster.posts == [SHUTDOWN]


def test_a_call_joins_an_action_without_checking_the_machine_again(calls: Calls) -> None:
    calls.start("shutdown")
    wait_for(lambda: calls.cluster.posts)
    calls.cluster.sent.clear()
    calls.start("shutdown")
    assert not [path for _, path in calls.cluster.sent if path.endswith("/status/current")]


def test_a_pending_shutdown_refuses_only_conflicting_actions(calls: Calls) -> None:
    shutdown = calls.start("shutdown")
    wait_for(lambda: calls.cluster.posts)
    for action in ("reboot", "start"):
        with pytest.raises(ProxmoxError, match=r"A shutdown .* in progress\. Nothing was sent"):
            calls.start(action).result()
    assert calls.start("shutdown", vm_id=101).result().status == "stopped"
    assert calls.start("stop").result().message.endswith("it was forced off.")
    assert not shutdown.done()
    assert calls.cluster.posts == [
        SHUTDOWN,
        "/pve1/qemu/101/status/shutdown",
        "/pve1/qemu/100/status/stop",
    ]


def test_a_call_with_the_wrong_node_does_not_join(calls: Calls) -> None:
    calls.cluster.pve.add_node("pve2")
    calls.start("shutdown")
    for node, error in (("pve2", "is on pve1, not on pve2"), ("PVE1", "PVE1 does not exist")):
        with pytest.raises(ProxmoxError, match=error):
            calls.start("shutdown", node=node).result()


@pytest.fixture
def other_cluster(_fakepve_pki: tuple[str, str]) -> Iterator[Cluster]:
    with serve_with_certificate_files(*_fakepve_pki) as cluster:
        yield cluster


def test_a_call_to_another_cluster_does_not_join(calls: Calls, other_cluster: Cluster) -> None:
    other_cluster.pve.add_vm(100, "mail", status="running")
    calls.start("shutdown")
    calls.client = ProxmoxClient(replace(calls.client.settings, urls=(other_cluster.pve.url,)))
    shutdown = calls.start("shutdown")
    calls.release()
    assert shutdown.result().name == "mail"
    assert other_cluster.posts == [SHUTDOWN]


def test_a_new_client_joins_the_action_even_if_its_sender_is_cancelled(calls: Calls) -> None:
    cancelled = Event()
    calls.start("shutdown", cancelled=cancelled.is_set)
    calls.client = ProxmoxClient(replace(calls.client.settings, verify_ssl=False, ca=""))
    joined = [calls.start("shutdown", cancelled=cancelled.is_set), calls.start("shutdown")]
    cancelled.set()
    calls.release()
    for call in joined:
        assert call.result().message.startswith(f"{JOIN_NOTE} VM 100 (web) on pve1 is stopped")
    assert calls.cluster.posts == [SHUTDOWN]


def test_a_call_that_is_cancelled_before_sending_holds_up_no_other_call(calls: Calls) -> None:
    calls.release()
    resume = Event()
    cancelled = calls.start_and_pause("shutdown", resume, cancel=True)
    assert JOIN_NOTE not in calls.start("shutdown").result().message
    resume.set()
    assert "was cancelled. Nothing was sent" in str(cancelled.exception())
    assert calls.cluster.posts == [SHUTDOWN]


def test_slow_calls_notice_an_action_that_has_finished_since_they_arrived(calls: Calls) -> None:
    calls.release()
    resume = Event()
    shutdown = calls.start_and_pause("shutdown", resume, cancel=False)
    reboot = calls.start_and_pause("reboot", resume, cancel=False)
    calls.start("shutdown").result()
    resume.set()
    assert shutdown.result().message.startswith(JOIN_NOTE)
    assert "A shutdown of VM 100 (web) on pve1 was already" in str(reboot.exception())
    assert calls.cluster.posts == [SHUTDOWN]


def test_an_action_that_finished_before_a_call_arrived_is_not_joined(calls: Calls) -> None:
    calls.release()
    resume = Event()
    calls.start_and_pause("reboot", resume, cancel=True)  # keeps the machine's state alive
    for _ in range(2):
        calls.cluster.pve.guest(100).status = "running"
        assert JOIN_NOTE not in calls.start("shutdown").result().message
    resume.set()
    assert calls.cluster.posts == 2 * [SHUTDOWN]


def test_a_pending_shutdown_still_refuses_a_start_after_a_forced_stop(calls: Calls) -> None:
    shutdown = calls.start("shutdown")
    wait_for(lambda: calls.cluster.posts)
    assert calls.start("stop").result().status == "stopped"
    with pytest.raises(ProxmoxError, match=r"A shutdown .* in progress\. Nothing was sent"):
        calls.start("start").result()
    assert not shutdown.done()
    assert calls.cluster.posts == [SHUTDOWN, "/pve1/qemu/100/status/stop"]


def put_under_ha(cluster: Cluster) -> None:
    status = {"vmid": 100, "name": "web", "status": "running", "uptime": 600}
    ha = {"ha": {"managed": 1, "state": "started"}}
    cluster.rows["/nodes/pve1/qemu/100/status/current"] = status | ha


def test_an_ha_guest_is_not_forced_off_while_our_reboot_is_on_its_way(calls: Calls) -> None:
    reboot_path = "/pve1/qemu/100/status/reboot"
    put_under_ha(calls.cluster)
    calls.cluster.raw[f"/nodes{reboot_path}"] = drop_connection
    calls.hold(reboot_path)
    calls.start("reboot")
    with pytest.raises(ProxmoxError, match=r"HA state error\. Nothing was sent"):
        calls.start("stop").result()
    wait_for(lambda: calls.cluster.posts)
    assert calls.cluster.posts == [reboot_path]


@pytest.mark.parametrize("action", ["reboot", "shutdown"])
def test_an_action_that_would_block_a_forced_stop_yields_to_it(calls: Calls, action) -> None:
    """The forced stop has only arrived, and is still being checked too."""
    put_under_ha(calls.cluster)
    resume_action, resume_stop = Event(), Event()
    blocking = calls.start_and_pause(action, resume_action, cancel=False)
    calls.start_and_pause("stop", resume_stop, cancel=True)
    resume_action.set()
    assert "A forced stop of VM 100 (web) on pve1 was already" in str(blocking.exception())
    resume_stop.set()
    assert calls.cluster.posts == []


def test_a_forced_stop_does_not_wait_for_the_checks_of_a_reboot(calls: Calls) -> None:
    pending_path = "/pve1/qemu/100/pending"
    calls.hold(pending_path)
    reboot = calls.threads.submit(calls.client.set_machine_state, "pve1", 100, "reboot")
    wait_for(lambda: any(path.endswith("/cluster/status") for _, path in calls.cluster.sent))
    assert calls.start("stop").result().status == "stopped"
    calls.release()
    assert "Nothing was sent" in str(reboot.exception())
    assert calls.cluster.posts == ["/pve1/qemu/100/status/stop"]
