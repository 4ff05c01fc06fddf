"""Test the fixture `proxmox`, with which users write their own tests."""

import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from proxmoxer import ResourceException

from src.client import ProxmoxClient
from src.models import ProxmoxError
from src.power import execute, wait
from src.settings import Settings
from tests.support.mcp_client import call_tool
from tests.support.mock_proxmox import ENVIRON, MockProxmox
from tests.support.patience.lifted_timeouts import HANG_TIMEOUT, REPLACEMENTS_BY_MODULE
from tests.support.process import ROOT

VM = "nodes/pve1/qemu/100"
TASK = "UPID:pve1:0000C350:0A0B0C0D:6B2F4CDD:qmstart:100:mcp@pve!mcp-token:"
TASK_STATUS = f"nodes/pve1/tasks/{TASK}/status"
MISSING_ISO = "volume 'local:iso/gone.iso' does not exist"
LOCK_TIMEOUT = "can't lock file '/var/lock/qemu-server/lock-100.conf' - got timeout"
USERS_TESTS = """
import pytest

from src.client import ProxmoxClient
from src.models import ProxmoxError


@pytest.mark.parametrize("passes", [True, False])
def test_a_start_without_a_response_to_its_post(proxmox, passes):
    proxmox.responses = {
        "cluster/resources": [
            {"type": "node", "node": "pve1", "status": "online"},
            {"type": "qemu", "node": "pve1", "vmid": 100},
        ],
        "nodes/pve1/qemu/100/status/current": {"status": "stopped"},
    }
    with pytest.raises(ProxmoxError):
        ProxmoxClient().set_machine_state("pve1", 100, "start")
    assert passes


def test_without_the_mock():
    assert False
"""


@pytest.fixture
def client(proxmox):
    return ProxmoxClient()


def test_an_action_that_never_finishes_gets_the_products_answer(proxmox):
    proxmox.add_machine(100, "pve1", status="stopped")
    proxmox.responses = {f"{VM}/status/start": TASK, TASK_STATUS: {"status": "running"}}
    answer = call_tool("start_machine", vm_id=100, node="pve1")
    assert "has not finished after 45 s" in answer.text
    assert (answer.data["status"], answer.data["finished"]) == ("stopped", False)


def test_the_wait_passes_on_a_virtual_clock_that_each_thread_has_for_itself(proxmox, client):
    proxmox.add_machine(100, "pve1", ignores_shutdown=True)
    clock = wait.time
    assert execute.time is clock

    def shut_down():
        start = clock.monotonic()
        client.set_machine_state("pve1", 100, "shutdown")
        return clock.monotonic() - start

    before = clock.monotonic()
    with ThreadPoolExecutor(1) as executor:
        assert 45 < executor.submit(shut_down).result() <= 46
    assert clock.monotonic() == before


def test_a_second_action_has_its_whole_time(proxmox, client):
    proxmox.add_machine(100, "pve1", ignores_shutdown=True)
    proxmox.add_machine(101, "pve1")
    assert not client.set_machine_state("pve1", 100, "shutdown").finished
    assert client.set_machine_state("pve1", 101, "reboot").message.endswith("the reboot took 1 s.")


def test_no_lifted_timeout_is_longer_than_that_for_a_hanging_test():
    values = [*table.values() for table in REPLACEMENTS_BY_MODULE.values()]
    assert {value for value in values if isinstance(value, int | float)} == {HANG_TIMEOUT}


def test_the_lists_show_the_added_machines(proxmox, client):
    proxmox.add_machine(100, "pve1", status="stopped", name="web")
    proxmox.add_machine(200, "pve2", type="lxc")
    machines = client.get_all_machines().machines
    assert [(m.vm_id, m.name, m.type, m.node, m.status, m.live) for m in machines] == [
        (100, "web", "qemu", "pve1", "stopped", True),
        (200, "guest200", "lxc", "pve2", "running", True),
    ]
    assert "2 of 2 nodes online, quorate" in call_tool("list_infrastructure").text


@pytest.mark.parametrize("kind", ["qemu", "lxc"])
def test_all_four_actions_succeed_and_change_the_list(proxmox, client, kind):
    proxmox.add_machine(100, "pve1", type=kind)
    steps = [
        ("reboot", "running"),
        ("shutdown", "stopped"),
        ("start", "running"),
        ("reboot", "running"),
        ("stop", "stopped"),
    ]
    upids = set()
    for action, status in steps:
        result = client.set_machine_state("pve1", 100, action)
        upids.add(result.task)
        assert (result.status, result.changed, result.finished) == (status, True, True)
        assert client.get_all_machines().machines[0].status == status
    assert proxmox.posts == [f"nodes/pve1/{kind}/100/status/{action}" for action, _ in steps]
    assert len(upids) == len(steps)


@pytest.mark.parametrize("kind", ["qemu", "lxc"])
@pytest.mark.parametrize("action", ["start", "shutdown", "stop", "reboot"])
def test_a_failed_task_is_an_error_and_changes_nothing(proxmox, client, kind, action):
    status = "stopped" if action == "start" else "running"
    proxmox.add_machine(100, "pve1", status, type=kind, task_error=LOCK_TIMEOUT)
    before = client.get_machine_status("pve1", 100)
    with pytest.raises(ProxmoxError, match=f'failed. Proxmox says: "{LOCK_TIMEOUT}"'):
        client.set_machine_state("pve1", 100, action)
    assert client.get_machine_status("pve1", 100) == before


@pytest.mark.parametrize(("kind", "action"), [("lxc", "shutdown"), ("qemu", "reboot")])
def test_a_guest_that_ignores_a_shutdown_runs_until_it_is_forced_off(proxmox, client, kind, action):
    proxmox.add_machine(100, "pve1", type=kind, ignores_shutdown=True)
    before = client.get_machine_status("pve1", 100)
    result = client.set_machine_state("pve1", 100, action)
    assert (result.changed, result.finished) == (False, False)
    assert "force: true" in result.message  # a guest that has just booted gets other advice
    assert client.get_machine_status("pve1", 100) == before
    assert client.set_machine_state("pve1", 100, "stop").status == "stopped"


def test_an_explicit_response_wins_and_does_not_remove_the_machine(proxmox, client):
    proxmox.add_machine(100, "pve1")
    proxmox.responses = {"cluster/status": [{"type": "cluster", "name": "office", "quorate": 0}]}
    with pytest.raises(ProxmoxError, match=r"no quorum, so VM 100 \(guest100\)"):
        client.set_machine_state("pve1", 100, "reboot")


@pytest.mark.parametrize(
    ("post", "task"),
    [
        (ResourceException(500, "Internal Server Error", "cluster not ready - no quorum?"), {}),
        (TASK, {"status": "stopped", "exitstatus": MISSING_ISO}),
    ],
)
def test_a_machine_does_not_start_if_the_test_fails_its_post_or_task(proxmox, client, post, task):
    proxmox.add_machine(100, "pve1", status="stopped")
    proxmox.responses = {f"{VM}/status/start": post}
    proxmox.after_post = {TASK_STATUS: task}
    with pytest.raises(ProxmoxError, match=r"no quorum|gone\.iso"):
        client.set_machine_state("pve1", 100, "start")
    assert client.get_machine_status("pve1", 100).status == "stopped"


def test_a_task_whose_status_cannot_be_read_leaves_the_action_unconfirmed(proxmox, client):
    proxmox.add_machine(100, "pve1", status="stopped")
    error = ResourceException(596, "Connection timed out", "")
    proxmox.responses = {f"{VM}/status/start": TASK, TASK_STATUS: error}
    assert "is not confirmed after 45 s" in client.set_machine_state("pve1", 100, "start").message


def test_without_a_machine_the_mock_has_no_responses_of_its_own(client):
    with pytest.raises(ProxmoxError, match="'GET /nodes' not implemented"):
        client.get_nodes()


@pytest.mark.parametrize(
    ("argument", "choices"),
    [({"type": "ct"}, '"qemu" .* or "lxc"'), ({"status": "off"}, '"running" or "stopped"')],
)
def test_a_wrong_type_or_status_is_refused_with_the_choices(proxmox, argument, choices):
    with pytest.raises(ValueError, match=choices):
        proxmox.add_machine(100, "pve1", **argument)


def test_unanswered_paths_are_listed_once_with_posts_and_frequent_ones_first(proxmox):
    proxmox.responses = {"nodes": ResourceException(403, "Forbidden", ""), "unused": []}
    api = proxmox.connect("pve.lan")
    gets = ["cluster/tasks", "nodes", "nodes/pve1/tasks?vmid=100", "nodes/pve1/tasks?vmid=101"]
    for send in [*(api(path).get for path in gets), api(f"{VM}/status/stop").post]:
        with pytest.raises(ResourceException):
            send()
    assert proxmox.list_unanswered_requests() == [
        f"POST {VM}/status/stop",
        "GET nodes/pve1/tasks",
        "GET cluster/tasks",
    ]


def test_only_a_failed_test_reports_the_unanswered_paths(tmp_path):
    (file := tmp_path / "test_example.py").write_text(USERS_TESTS)
    # -rA also prints the sections of the tests that pass.
    options = ["-rA", "-p", "tests.conftest", "-p", "no:cacheprovider"]
    result = subprocess.run(
        [sys.executable, "-m", "pytest", *options, str(file)],
        cwd=ROOT,
        env=os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert "2 failed, 1 passed" in result.stdout, result.stdout + result.stderr
    _, section = result.stdout.split(" Paths that the mock could not answer ")
    _, *requests, hint = re.split(r"(?m)^[-_=]{3}", section.lstrip("-"))[0].splitlines()
    assert requests[0] == f"POST {VM}/status/start"
    assert all(request.startswith(("GET ", "POST ")) for request in requests)
    assert re.findall(r"add_\w+", hint) == ["add_machine", "add_node", "add_storage"]


@pytest.mark.parametrize("name", ["proxmoxer.ProxmoxAPI", "src.client.ProxmoxAPI"])
def test_a_patch_of_either_name_replaces_proxmoxer(monkeypatch, patience, name):
    mock = MockProxmox()
    mock.add_node("pve1")
    monkeypatch.setattr(name, mock.connect)
    settings = Settings.parse(ENVIRON | {"PROXMOX_URL": "https://127.0.0.1:1"})
    assert [node.node for node in ProxmoxClient(settings).get_nodes()] == ["pve1"]


def test_exported_settings_do_not_reach_a_test():
    command = [sys.executable, "-m", "pytest", f"{__file__}::test_a_test_starts_without_settings"]
    subprocess.run(command, cwd=ROOT, env=os.environ | ENVIRON, capture_output=True, check=True)


def test_a_test_starts_without_settings():
    assert [name for name in os.environ if name.startswith("PROXMOX_")] == []
